//! The hello, with which the two ends of a connection agree on the version of their protocol.
//!
//! Each end sends the range of versions that it speaks, and both choose the newest one in both
//! ranges. A hello is the text `OLDEST-NEWEST`, and never changes.
//!
//! | connection | the hello is |
//! |---|---|
//! | frames over TCP | the first frame in each direction |
//! | upgraded from HTTP | the header `synod-hello` of the request and of the response |
//!
//! A [`named`](crate::named) message gains a field without a new version, if a peer may ignore that
//! field. Any other change needs a new version, and is sent only where that version was agreed on.

use std::fmt;

#[cfg(feature = "http")]
use hyper::{HeaderMap, header::HeaderValue};
use synod_codec::frame::{self, Frame};

/// The kind of a hello's frame. No protocol uses it for another message.
pub(crate) const FRAME_KIND: u8 = 0xff;
#[cfg(feature = "http")]
const HEADER: &str = "synod-hello";

/// A version of one protocol. Each protocol counts its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version(pub u16);

impl Version {
    /// The version of a peer that sends no hello, as those of release 0.1.6.
    pub const WITHOUT_HELLO: Self = Self(0);
}

/// The versions that one end speaks, including both bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hello {
    pub oldest: Version,
    pub newest: Version,
}

impl Hello {
    /// Chooses the version of a connection. Both ends get the same result.
    pub fn agree(self, peer: Option<Self>) -> Result<Version, Mismatch> {
        let without = Self { oldest: Version::WITHOUT_HELLO, newest: Version::WITHOUT_HELLO };
        let peer = peer.unwrap_or(without);
        let version = self.newest.min(peer.newest);
        if version < self.oldest.max(peer.oldest) {
            return Err(Mismatch { own: self, peer });
        }
        Ok(version)
    }

    pub fn write_frame(self, out: &mut Vec<u8>) {
        frame::write(FRAME_KIND, 0, out, |out| out.extend_from_slice(self.to_string().as_bytes()));
    }

    /// `None` if the frame is another message.
    pub fn from_frame(frame: &Frame) -> Option<Self> {
        if frame.kind != FRAME_KIND {
            return None;
        }
        Self::parse(&frame.payload)
    }

    /// Adds the hello to a response. A request takes it with [`Request::hello`](crate::http::Request::hello).
    #[cfg(feature = "http")]
    pub fn write_header(self, headers: &mut HeaderMap) {
        let value = HeaderValue::try_from(self.to_string()).expect("a hello is printable ASCII");
        headers.insert(HEADER, value);
    }

    /// `None` if the request or response has no hello.
    #[cfg(feature = "http")]
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers.get(HEADER)?.as_bytes())
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let (oldest, newest) = str::from_utf8(text).ok()?.split_once('-')?;
        Some(Self { oldest: Version(oldest.parse().ok()?), newest: Version(newest.parse().ok()?) })
    }
}

impl fmt::Display for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.oldest.0, self.newest.0)
    }
}

/// The two ends have no version in common. The text is true at either end, so a server may send it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "one side speaks versions {own} of the protocol, and the other {peer}; upgrade the older program"
)]
pub struct Mismatch {
    own: Hello,
    peer: Hello,
}
