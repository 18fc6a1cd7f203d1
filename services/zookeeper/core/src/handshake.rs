//! The first message of a connection, and its answer.

use alloc::vec::Vec;

use crate::Error;
use crate::jute::{Reader, Writer};

/// The secret with which a client resumes its session.
pub type Password = [u8; 16];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Handshake {
    /// The highest zxid in any answer that the client has received.
    pub last_zxid: i64,
    /// The requested session timeout.
    pub timeout_ms: i32,
    /// The session to resume, or 0 for a new one.
    pub session: i64,
    /// The password of that session.
    pub password: Password,
    /// Whether the client accepts a read-only server. Old clients leave the field out.
    pub read_only: Option<bool>,
}

/// The answer to a [`Handshake`]. A timeout of 0 means that the session has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Welcome {
    /// The granted session timeout.
    pub timeout_ms: i32,
    pub session: i64,
    pub password: Password,
    /// Whether the server is read-only. Present only if the handshake had the field.
    pub read_only: Option<bool>,
}

impl Handshake {
    /// Decodes the contents of a frame.
    /// Fails if they are cut off.
    pub fn read(frame: &[u8]) -> Result<Self, Error> {
        let input = &mut Reader(frame);
        let _protocol_version = input.int()?;
        Ok(Self {
            last_zxid: input.long()?,
            timeout_ms: input.int()?,
            session: input.long()?,
            // A new session may come with a password of any length.
            password: input.bytes()?.try_into().unwrap_or_default(),
            read_only: input.boolean().ok(),
        })
    }

    /// Appends the handshake as a frame.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.frame(|out| {
            out.int(0).long(self.last_zxid).int(self.timeout_ms).long(self.session);
            out.bytes(&self.password).extend(self.read_only.map(u8::from));
        });
    }
}

impl Welcome {
    pub(crate) fn read(frame: &[u8]) -> Result<Self, Error> {
        let input = &mut Reader(frame);
        let _protocol_version = input.int()?;
        Ok(Self {
            timeout_ms: input.int()?,
            session: input.long()?,
            password: input.bytes()?.try_into().unwrap_or_default(),
            read_only: input.boolean().ok(),
        })
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.frame(|out| {
            out.int(0).int(self.timeout_ms).long(self.session);
            out.bytes(&self.password).extend(self.read_only.map(u8::from));
        });
    }
}
