//! The replicated state of the guest's connections, and the log inputs that change it.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Station;
use crate::{Inbound, Outbound, StreamId, WINDOW_BYTES};

/// The parameters that a handshake fixes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Handshake {
    pub client: Station,
    pub guest: Station,
    /// The sequence number of the client's SYN.
    pub client_syn: u32,
    /// The sequence number of the guest's SYN.
    pub guest_syn: u32,
    /// The largest segment that the client accepts, in bytes.
    pub client_mss: u16,
    /// The scale of the client's window. `None` if neither side scales.
    pub client_scale: Option<u8>,
    /// The index of the guest's listener.
    pub listener: u32,
}

/// An observation of the network, as the log stores it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Input {
    /// A new endpoint asks for the journal. The world answers with [`Outbound::Journal`].
    Start {
        /// Whether the connections continue. They do not if the guest starts again from a stored
        /// log, which may lack bytes that were acknowledged.
        is_takeover: bool,
    },
    /// A client has sent a SYN.
    Handshake(StreamId, Handshake),
    /// The client has completed the handshake.
    Connected(StreamId),
    /// The client has sent these bytes.
    Data(StreamId, Bytes),
    /// The client has sent a FIN.
    End(StreamId),
    /// The client has acknowledged everything before this position.
    Acknowledged(StreamId, u64),
    /// The connection has ended after the client's FIN. In the logs of earlier releases, it may
    /// also have ended before.
    Gone(StreamId),
    /// Changes nothing. A backup that receives this input has not replaced the primary.
    Fence,
    /// The connection was reset or has timed out before the client's FIN.
    Reset(StreamId),
}

/// Everything that a new primary needs to continue the guest's connections.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    /// Number of handshakes so far.
    pub(super) handshakes: u64,
    pub(super) records: BTreeMap<StreamId, Record>,
    /// Connections that are gone, and that the guest has not closed yet.
    pub(super) abandoned: BTreeSet<StreamId>,
}

/// The replicated state of one connection. All numbers are positions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) handshake: Handshake,
    pub(super) is_connected: bool,
    /// The end of the client's data, including its FIN.
    pub(super) received: u64,
    pub(super) has_client_ended: bool,
    /// The end of the guest's credit.
    pub(super) limit: u64,
    /// The end of the guest's data, without its FIN.
    pub(super) written: u64,
    /// The client's last logged acknowledgement.
    pub(super) acknowledged: u64,
    /// The guest's data between `acknowledged` and `written`.
    pub(super) unacknowledged: VecDeque<u8>,
    /// Whether a FIN follows the guest's data.
    pub(super) is_shut: bool,
    pub(super) is_closed: bool,
}

impl Record {
    pub(super) fn new(handshake: Handshake) -> Self {
        Self {
            handshake,
            is_connected: false,
            received: 1,
            has_client_ended: false,
            limit: 1 + u64::from(WINDOW_BYTES),
            written: 1,
            acknowledged: 1,
            unacknowledged: VecDeque::new(),
            is_shut: false,
            is_closed: false,
        }
    }

    /// Advances the positions for an output of the guest. The caller keeps the data.
    pub(super) fn send(&mut self, output: &Outbound) {
        match output {
            Outbound::Data(_, data) => self.written += data.len() as u64,
            Outbound::Credit(_, bytes) => self.limit += u64::from(*bytes),
            Outbound::End(_) => self.is_shut = true,
            Outbound::Close(_) => (self.is_shut, self.is_closed) = (true, true),
            _ => {}
        }
    }
}

pub(super) fn connection_of(output: &Outbound) -> Option<StreamId> {
    match *output {
        Outbound::Data(id, _)
        | Outbound::Credit(id, _)
        | Outbound::End(id)
        | Outbound::Close(id) => Some(id),
        _ => None,
    }
}

impl Journal {
    /// The connections that are not gone.
    pub(crate) fn connections(&self) -> Vec<StreamId> {
        self.records.keys().copied().collect()
    }

    /// Records an input. Returns the input that it implies for one of the guest's streams.
    pub(crate) fn receive(&mut self, input: &Input) -> Option<Inbound> {
        match *input {
            Input::Start { .. } | Input::Fence => None,
            Input::Handshake(id, handshake) => {
                self.handshakes += 1;
                self.records.insert(id, Record::new(handshake));
                None
            }
            Input::Connected(id) => {
                let record = self.records.get_mut(&id)?;
                record.is_connected = true;
                Some(Inbound::Connected(id, record.handshake.listener))
            }
            Input::Data(id, ref data) => {
                self.records.get_mut(&id)?.received += data.len() as u64;
                Some(Inbound::Data(id, data.clone()))
            }
            Input::End(id) => {
                let record = self.records.get_mut(&id)?;
                (record.received, record.has_client_ended) = (record.received + 1, true);
                Some(Inbound::End(id))
            }
            Input::Acknowledged(id, position) => {
                let record = self.records.get_mut(&id)?;
                let bytes = position.saturating_sub(record.acknowledged) as usize;
                let bytes = bytes.min(record.unacknowledged.len());
                record.unacknowledged.drain(..bytes);
                record.acknowledged = position;
                Some(Inbound::Credit(id, bytes as u32))
            }
            Input::Gone(id) | Input::Reset(id) => {
                let record = self.records.remove(&id)?;
                if record.is_connected && !record.is_closed {
                    self.abandoned.insert(id);
                }
                Some(Inbound::Broken(id))
            }
        }
    }

    /// Records an output of the guest, if it is for one of these connections.
    pub(crate) fn send(&mut self, output: &Outbound) {
        let Some(id) = connection_of(output) else { return };
        match (self.records.get_mut(&id), output) {
            (Some(record), output) => {
                record.send(output);
                if let Outbound::Data(_, data) = output {
                    record.unacknowledged.extend(&data[..]);
                }
            }
            (None, Outbound::Close(_)) => drop(self.abandoned.remove(&id)),
            (None, _) => {}
        }
    }

    /// Whether every client has acknowledged the guest's FIN.
    pub(crate) fn is_drained(&self) -> bool {
        self.records
            .values()
            .all(|record| !record.is_connected || record.acknowledged > record.written)
    }
}
