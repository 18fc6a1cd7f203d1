//! The wire format: datagrams, and the encoding of names in the engines' opaque bytes.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{frame, hash};
use synod_engine::NodeId;
use synod_gossip::anti_entropy;

use crate::member::check_name;

/// Fits the smallest packet that IPv6 guarantees, also with the overhead of a key, so no
/// datagram is fragmented.
const MAX_DATAGRAM_BYTES: usize = 1200;

/// The kind of frame. A change to an existing message needs a new one.
const KIND: u8 = b'G';

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Datagram {
    pub(crate) from: NodeId,
    /// Keeps a process that took over an address from answering for its predecessor. `None` for a seed.
    pub(crate) to: Option<NodeId>,
    pub(crate) body: Body,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    Membership(synod_detector::Message),
    Facts(anti_entropy::Message),
    /// No supported release sends this. It keeps the number of `Age`.
    Retired,
    /// Between two processes of one name: the younger one stops.
    Age {
        started_us: u64,
        age_us: u64,
        is_reply: bool,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it has {0} bytes, and at most {MAX_DATAGRAM_BYTES} are allowed")]
    Oversized(usize),
    #[error("it is damaged, or from another program or version")]
    Malformed,
    #[error("it belongs to another group")]
    OtherGroup,
}

impl Datagram {
    pub(crate) fn write(&self, group: &str) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(MAX_DATAGRAM_BYTES);
        frame::write(KIND, hash(group.as_bytes()) as u32, &mut bytes, |out| {
            synod_codec::encode(self, out);
        });
        bytes
    }

    pub(crate) fn read(bytes: &[u8], group: &str) -> Result<Self, Unreadable> {
        if bytes.len() > MAX_DATAGRAM_BYTES {
            return Err(Unreadable::Oversized(bytes.len()));
        }
        let Some((KIND, theirs, payload)) = frame::exactly(bytes) else {
            return Err(Unreadable::Malformed);
        };
        if theirs != hash(group.as_bytes()) as u32 {
            return Err(Unreadable::OtherGroup);
        }
        synod_codec::decode(payload).map_err(|_| Unreadable::Malformed)
    }
}

pub(crate) fn node_id(name: &str) -> NodeId {
    NodeId(hash(name.as_bytes()))
}

/// A member's name with its socket address, or with the key of a fact. Names have no spaces.
pub(crate) fn qualify(name: &str, rest: impl Display) -> Bytes {
    format!("{name} {rest}").into()
}

/// The inverse of [`qualify`].
pub(crate) fn split<T: FromStr>(bytes: &[u8]) -> Option<(&str, T)> {
    let (name, rest) = str::from_utf8(bytes).ok()?.split_once(' ')?;
    check_name("name", name).ok()?;
    Some((name, rest.parse().ok()?))
}
