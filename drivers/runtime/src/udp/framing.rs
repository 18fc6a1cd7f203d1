//! A datagram as one frame: a header that names the sender, then a message or a notice.

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::{decode, encode, frame};

#[derive(PartialEq, Eq, Debug)]
pub enum Content<M, N> {
    /// A message of the engine.
    Message(M),
    /// A message between hosts, which the engine does not see.
    Notice(N),
}

/// A protocol's kinds of frames, and the maximum size of its datagrams.
#[derive(Clone, Copy)]
pub struct Framing {
    pub message: u8,
    pub notice: u8,
    pub max_bytes: usize,
}

impl Framing {
    /// Replaces the contents of `out` with a datagram. Returns whether it is short enough to send.
    pub fn write(
        self,
        header: &impl Serialize,
        message: &impl Serialize,
        out: &mut Vec<u8>,
    ) -> bool {
        out.clear();
        frame::write(self.message, 0, out, |out| encode(&(header, message), out));
        out.len() <= self.max_bytes
    }

    pub fn notice(self, header: &impl Serialize, notice: &impl Serialize) -> Vec<u8> {
        let mut out = Vec::new();
        frame::write(self.notice, 0, &mut out, |out| encode(&(header, notice), out));
        out
    }

    /// `None` if the bytes are too many, or not exactly one frame of this protocol.
    pub fn read<H: DeserializeOwned, M: DeserializeOwned, N: DeserializeOwned>(
        self,
        bytes: &[u8],
    ) -> Option<(H, Content<M, N>)> {
        if bytes.len() > self.max_bytes {
            return None;
        }
        match frame::exactly(bytes)? {
            (kind, 0, payload) if kind == self.message => {
                decode(payload).ok().map(|(header, message)| (header, Content::Message(message)))
            }
            (kind, 0, payload) if kind == self.notice => {
                decode(payload).ok().map(|(header, notice)| (header, Content::Notice(notice)))
            }
            _ => None,
        }
    }
}
