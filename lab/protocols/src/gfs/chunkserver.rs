//! A chunkserver of the GFS model: the primary of some chunks, and a secondary of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{Instant, NodeId, SmallSet, Without};

use super::Rules;
use super::message::{CHUNK_UNITS, Handle, Id, Message, Mutation, Outcome, units};
use super::node::{Context, MASTER, Record, SERVERS, Timer};

/// The primary's wait for its secondaries. Longer than a round trip at the highest latency.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) type Chunks = BTreeMap<Handle, Vec<Cell>>;

/// One unit of a chunk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Cell {
    /// This replica has missed the mutation that wrote here, or nothing was written.
    Hole,
    Padding,
    Data {
        request: u64,
        value: String,
    },
    /// The second unit of a long value.
    Rest,
}

#[derive(Clone, Debug)]
pub(super) struct Chunkserver {
    node: NodeId,
    rules: Without,
    pub(super) chunks: Chunks,
    /// Data that was pushed and not yet applied. It is lost in a crash (§3.1, step 3).
    buffer: BTreeMap<Id, String>,
    /// The end of each lease that this server holds.
    leases: BTreeMap<Handle, Instant>,
    last_serial: u64,
    /// The mutations that this primary has forwarded, with the secondaries that have not answered.
    forwarded: BTreeMap<Id, (Mutation, SmallSet<NodeId>)>,
    /// The revocations that wait for forwarded mutations.
    revoking: BTreeSet<Handle>,
}

impl Cell {
    /// The request that wrote this value.
    pub(super) fn request(&self) -> Option<u64> {
        if let Self::Data { request, .. } = self { Some(*request) } else { None }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hole => "(hole)",
            Self::Padding => "(padding)",
            Self::Data { value, .. } => value,
            Self::Rest => "…",
        })
    }
}

impl Chunkserver {
    pub(super) fn new(node: NodeId, rules: Without) -> Self {
        let (chunks, buffer, leases, forwarded, revoking) = Default::default();
        Self { node, rules, chunks, buffer, leases, last_serial: 0, forwarded, revoking }
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.forwarded.is_empty()
    }

    pub(super) fn view(&self) -> Value {
        let spell = |cells: &Vec<Cell>| cells.iter().map(ToString::to_string).collect::<Vec<_>>();
        let chunks = self.chunks.iter().map(|(handle, cells)| (handle, spell(cells)));
        json!({
            "role": "chunkserver",
            "chunks": chunks.collect::<BTreeMap<_, _>>(),
            "buffer": self.buffer.values().collect::<Vec<_>>(),
        })
    }

    pub(super) fn receive(&mut self, context: &mut Context<'_>, from: NodeId, message: Message) {
        match message {
            Message::Grant { handle, until } => {
                self.leases.insert(handle, until);
            }
            Message::Push(id, value) => {
                if let Some(next) = SERVERS.into_iter().find(|server| *server > self.node) {
                    context.send(next, Message::Push(id, value.clone()));
                }
                context.send(id.client, Message::Pushed(id));
                context.emit(format!("kept {value} in its buffer"));
                // A client has one attempt at a time, so its earlier data is no longer needed.
                self.buffer.retain(|other, _| other.client != id.client);
                self.buffer.insert(id, value);
            }
            Message::Write { id, handle, offset } => self.order(context, id, handle, offset),
            Message::Forward(mutation) => {
                let has_data = self.apply(context, mutation);
                context.send(from, Message::Applied { id: mutation.id, has_data });
            }
            Message::Applied { id, has_data } => self.count(context, from, id, has_data),
            Message::Revoke(handle) => {
                self.leases.remove(&handle);
                self.revoking.insert(handle);
                context.emit(format!("gave up its lease on chunk {handle}"));
            }
            Message::Copy { from: old, to: new } => {
                // Each server copies its own replica, so no data crosses the network (§3.4).
                let copy = self.chunks.get(&old).cloned().unwrap_or_default();
                self.chunks.entry(new).or_insert(copy);
                context.persist(Record::Chunks(self.chunks.clone()));
                context.send(MASTER, Message::Copied(new));
                context.emit(format!("copied chunk {old} to chunk {new} on its own disk"));
            }
            Message::Poll => {
                context.send(MASTER, Message::Report(self.chunks.keys().copied().collect()));
            }
            _ => {}
        }
        self.confirm_revocations(context);
    }

    /// Reports the failure of the mutations that a secondary has not confirmed.
    pub(super) fn timeout(&mut self, context: &mut Context<'_>) {
        for id in std::mem::take(&mut self.forwarded).into_keys() {
            context
                .send(id.client, Message::Reply(id, Outcome::Failed("a secondary did not answer")));
            context.emit("got no answer from a secondary, and reported an error".into());
        }
        self.confirm_revocations(context);
    }

    /// Steps 4 and 5: gives a mutation its serial number and its offset, applies and forwards it.
    fn order(&mut self, context: &mut Context<'_>, id: Id, handle: Handle, offset: Option<usize>) {
        // The master relies on the end of a lease without any message, so the primary must too.
        let is_valid =
            |until: &Instant| context.now() < *until || !self.rules.expired_leases_are_not_used();
        let has_lease = self.leases.get(&handle).is_some_and(is_valid);
        let Some(value) = self.buffer.get(&id).filter(|_| has_lease) else {
            let reason =
                if has_lease { "the primary lacks the data" } else { "the primary has no lease" };
            if !has_lease {
                context.emit(format!("had no lease on chunk {handle}, and refused the mutation"));
            }
            return context.send(id.client, Message::Reply(id, Outcome::Failed(reason)));
        };

        // A record never spans two chunks, so the rest of a chunk that is too full is padded (§3.3).
        let end = self.chunks.get(&handle).map_or(0, Vec::len);
        let is_padding = offset.is_none() && end + units(value) > CHUNK_UNITS;
        self.last_serial += 1;
        let offset = offset.unwrap_or(end);
        let mutation = Mutation { id, handle, serial: self.last_serial, offset, is_padding };
        self.apply(context, mutation);

        // Links keep their order, so the secondaries apply mutations by rising serial number.
        let secondaries: SmallSet<_> = SERVERS.into_iter().filter(|it| *it != self.node).collect();
        secondaries.iter().for_each(|server| context.send(*server, Message::Forward(mutation)));
        self.forwarded.insert(id, (mutation, secondaries));
        context.set_timer(Timer::Timeout, FORWARD_TIMEOUT);
    }

    /// Changes this replica. Returns false if the data is not in the buffer.
    fn apply(&mut self, context: &mut Context<'_>, mutation: Mutation) -> bool {
        let Mutation { id, handle, serial, offset, is_padding } = mutation;
        let Some(value) = self.buffer.remove(&id) else { return false };
        let (new, contents) = if is_padding {
            (vec![Cell::Padding; CHUNK_UNITS - offset], "padding".into())
        } else {
            let mut new = vec![Cell::Data { request: id.request, value: value.clone() }];
            new.resize(units(&value), Cell::Rest);
            (new, value)
        };

        // A replica that has missed a mutation still writes at the primary's offset.
        let cells = self.chunks.entry(handle).or_default();
        cells.resize(cells.len().max(offset + new.len()), Cell::Hole);
        cells[offset..offset + new.len()].clone_from_slice(&new);
        context.persist(Record::Chunks(self.chunks.clone()));
        context.emit(format!(
            "applied serial number {serial}: {contents} at offset {offset} of chunk {handle}"
        ));
        true
    }

    /// Steps 6 and 7: answers the client once all secondaries have answered, or one has failed.
    fn count(&mut self, context: &mut Context<'_>, from: NodeId, id: Id, has_data: bool) {
        let Some((mutation, awaited)) = self.forwarded.get_mut(&id) else { return };
        awaited.remove(&from);
        let outcome = match *mutation {
            _ if !has_data => Outcome::Failed("a secondary lacks the data"),
            _ if !awaited.is_empty() => return,
            Mutation { is_padding: true, handle, .. } => Outcome::Full(handle),
            Mutation { handle, offset, .. } => Outcome::Stored { handle, offset },
        };
        self.forwarded.remove(&id);
        if self.forwarded.is_empty() {
            context.cancel_timer(Timer::Timeout);
        }
        context.emit(format!("answered {}: {outcome}", id.client));
        context.send(id.client, Message::Reply(id, outcome));
    }

    /// Confirms revocations once no mutation is running, so that a snapshot contains no half of one.
    fn confirm_revocations(&mut self, context: &mut Context<'_>) {
        if self.forwarded.is_empty() {
            for handle in std::mem::take(&mut self.revoking) {
                context.send(MASTER, Message::Revoked(handle));
            }
        }
    }
}
