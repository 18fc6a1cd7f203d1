//! Values in frames: on connections, and in stored logs.

mod connection;
mod tls;

use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_engine::NodeId;
use synod_vm_core::{Config, Message, Outcome};

use crate::arbiter::Members;
use crate::control::Command;
use crate::mesh::Condition;
use crate::restart::{Restart, Summary};
use crate::{Arbiter, Image};
pub(crate) use connection::{Connection, Link, LinkEvent, admit, connect};
pub(crate) use tls::Rejection;

/// The format version, in every frame. Stored logs of released versions must still replay. The
/// messages on connections have a version of their own, in `tls`.
const VERSION: u32 = 2;
/// The kinds of frames: a piece of a value, and its last piece.
pub(crate) const MORE: u8 = b'v';
pub(crate) const LAST: u8 = b'V';
pub(crate) const FRAME_BYTES: usize = 4 << 20;
/// Room for most values, so that encoding them does not grow a buffer step by step.
const USUAL_VALUE_BYTES: usize = 4 << 10;
/// Maximum size of the first message on a connection.
const HELLO_BYTES: usize = 4 << 10;
/// Maximum size of a value: enough for a snapshot of the largest memory and the largest disk.
pub(crate) const VALUE_BYTES: usize = (u32::MAX as usize).saturating_mul(4);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The identity and address of a relay or replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Contact {
    /// See [`Run::id`].
    pub(crate) run: u64,
    pub(crate) id: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) pid: u32,
    /// For a relay: the addresses to which the guest's clients connect. `None` for a replica.
    pub(crate) listeners: Option<Vec<SocketAddr>>,
}

/// The first value on a connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Hello {
    /// To any member; answered by an [`Admission`] and a [`Welcome`].
    Join,
    /// To any member; answered by its own [`Contact`]. The connection becomes a [`Link`].
    Link(Contact),
    /// To any member; answered by a report.
    Command(Command),
    /// To the primary; answered by a [`Start`].
    Backup { id: NodeId, heartbeat_port: u16 },
    /// To `synod vm up`; answered by the state of its host.
    Presence,
}

/// The id of a new member, and the members that it should link to.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Admission {
    pub(crate) id: NodeId,
    pub(crate) contacts: Vec<Contact>,
    pub(crate) run: Run,
    /// The newcomer may reach none of the addresses with which the guest was created.
    pub(crate) arbiter: Members,
}

/// The facts about one start or restart of a guest. They are not stored with its settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Run {
    /// A random number. Each run numbers its members from 0, so members of different runs never link.
    pub(crate) id: u64,
    /// The addresses on which the first relay listens for clients.
    pub(crate) ports: Vec<SocketAddr>,
    /// The generation of the marker in the arbiter, once the first relay has checked it.
    pub(crate) generation: Option<u64>,
}

/// All that a member needs to run the guest, or to admit another member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// The id of the member that holds this value.
    pub(crate) id: NodeId,
    pub(crate) name: String,
    /// A random id of the guest. A restart keeps it.
    pub(crate) machine: u64,
    pub(crate) config: Config,
    pub(crate) arbiter: Arbiter,
    pub(crate) image: Image,
    /// `Some` if the guest was started again from a stored log.
    pub(crate) restart: Option<Restart>,
    /// `Some` if the guest has its own address.
    pub(crate) address: Option<crate::address::Address>,
    /// Sent in the [`Admission`], because the other fields are also the format of a file.
    #[serde(skip)]
    pub(crate) run: Run,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) heartbeat_port: u16,
    pub(crate) snapshot: Option<Bytes>,
}

/// A message on a link.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LinkMessage {
    Engine(Message),
    /// At regular intervals: the sender's linked members, the highest id that it has seen, and its
    /// condition.
    Gossip(Vec<Contact>, NodeId, Condition),
    /// After a rehearsal: the nodes of the arbiter that have answered the sender.
    Arbiter(Members),
    /// A line for the user, which a relay prints.
    Warning(String),
    /// The user wants the receiver to end as if it had crashed.
    Kill,
    /// The machine has ended.
    End(Closure),
    /// From the relay of a restart: report the stored logs on your host.
    Survey,
    /// The answer to [`Survey`](Self::Survey).
    Stored(Vec<Summary>),
    /// From the relay of a restart, before it appoints the receiver: continue this log.
    Chosen(Summary),
}

/// The state in which a machine's processes leave its guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Closure {
    /// The guest has succeeded or was killed, and its folders are written. No host needs its logs.
    Saved,
    /// The guest was stopped, has failed, or has files that only the logs hold. There is no outcome
    /// if it did not notice its stop.
    Kept(Option<Outcome>),
    /// No replica has the guest any more. A restart can continue it.
    Lost,
}

/// Appends a value, in as many frames as it takes.
pub(crate) fn put(value: &impl Serialize, out: &mut Vec<u8>) {
    // Nearly every value fits into one frame, and is encoded in its place.
    out.reserve(USUAL_VALUE_BYTES);
    let start = frame::begin(LAST, VERSION, out);
    let payload_at = out.len();
    encode(value, out);
    if out.len() - payload_at <= FRAME_BYTES {
        return frame::end(start, out);
    }

    let bytes = out.split_off(payload_at);
    out.truncate(start);
    let mut pieces = bytes.chunks(FRAME_BYTES).peekable();
    while let Some(piece) = pieces.next() {
        let kind = if pieces.peek().is_some() { MORE } else { LAST };
        frame::write(kind, VERSION, out, |out| out.extend_from_slice(piece));
    }
}

/// Joins frames into values.
pub(crate) struct Decoder {
    version: u32,
    pieces: Vec<u8>,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::of_version(VERSION)
    }
}

impl Decoder {
    /// A decoder that accepts only frames of this version.
    pub(crate) fn of_version(version: u32) -> Self {
        Self { version, pieces: Vec::new() }
    }

    /// Consumes frames from `buffer`, and returns the next value if it is complete.
    pub(crate) fn take<T: DeserializeOwned>(
        &mut self,
        buffer: &mut BytesMut,
        max_bytes: usize,
    ) -> Result<Option<T>, Box<dyn std::error::Error + Send + Sync>> {
        while let Some(frame) = frame::read(buffer, FRAME_BYTES.min(max_bytes))? {
            if !matches!(frame.kind, MORE | LAST) {
                return Err("a frame does not belong to a virtual machine".into());
            }
            if frame.group != self.version {
                let (found, wanted) = (frame.group, self.version);
                return Err(format!("the data has version {found}, not {wanted}; use the synod release that wrote it").into());
            }
            if self.pieces.len() + frame.payload.len() > max_bytes {
                return Err(format!("a value exceeds {max_bytes} bytes").into());
            }
            if frame.kind == LAST && self.pieces.is_empty() {
                return Ok(Some(decode(&frame.payload)?));
            }
            self.pieces.extend_from_slice(&frame.payload);
            if frame.kind == LAST {
                return Ok(Some(decode(&mem::take(&mut self.pieces))?));
            }
        }
        Ok(None)
    }
}

/// The address of another port on the same host. An IPv6 zone is kept.
pub(crate) fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

/// Gives a received address the IPv6 zone of a local one. A zone has meaning on one host only and
/// is not sent, and all members with link-local addresses share one link.
pub(crate) fn with_zone_of(mut address: SocketAddr, local: SocketAddr) -> SocketAddr {
    if let (SocketAddr::V6(address), SocketAddr::V6(local)) = (&mut address, local) {
        address.set_scope_id(local.scope_id());
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_many_frames_comes_back_unless_it_is_beyond_the_bound() {
        let (value, mut bytes) = (Bytes::from(vec![7; 2 * FRAME_BYTES + 1]), Vec::new());
        put(&value, &mut bytes);
        let (most, last) = bytes.split_at(bytes.len() - 1);
        let (mut decoder, mut buffer) = (Decoder::default(), BytesMut::from(most));
        assert!(decoder.take::<Bytes>(&mut buffer, VALUE_BYTES).unwrap().is_none());
        buffer.extend_from_slice(last);
        assert!(decoder.take(&mut buffer, VALUE_BYTES).unwrap() == Some(value));
        for bound in [HELLO_BYTES, FRAME_BYTES] {
            assert!(Decoder::default().take::<Bytes>(&mut bytes[..].into(), bound).is_err());
        }
    }
}
