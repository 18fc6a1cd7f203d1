//! Replays logs of format 1, which the first release of the virtual machine wrote.
//!
//! A replay must give the guest the results that it got then. A [`World`] of this format therefore
//! differs from a current one:
//!
//! - A directory reports all rights, and a mounted one has the time of its last entry.
//! - A hard link may be named with a trailing slash.
//! - A sync does nothing. All changes are sent at the end, and the final hash covers them.
//!
//! Such a world is for replays only. A snapshot of it would lose these differences.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::Deserialize;
use synod_codec::to_vec;

use super::streams::Tail;
use super::{Attempt, Descriptor, Function, Setup, Stream, World};
use crate::disk::{Disk, StoredDisk};
use crate::{Folder, Item, Need, Outbound, Outcome, Position, StreamId, Time};

/// The [`Setup`] in a log of format 1.
#[derive(Debug, Deserialize)]
pub struct StoredSetup {
    args: Vec<String>,
    env: Vec<String>,
    folders: Vec<StoredFolder>,
    listeners: u32,
    terminals: [bool; 3],
    disk_bytes: u64,
}

#[derive(Debug, Deserialize)]
struct StoredFolder {
    name: String,
    items: BTreeMap<String, (Item, u64)>,
}

impl From<StoredSetup> for Setup {
    fn from(stored: StoredSetup) -> Self {
        let StoredSetup { args, env, folders, listeners, terminals, disk_bytes } = stored;
        let convert = |StoredFolder { name, items }| Folder { name, items, modes: BTreeMap::new() };
        let folders = folders.into_iter().map(convert).collect();
        Self { args, env, folders, listeners, terminals, disk_bytes }
    }
}

/// The [`World`] in a snapshot of format 1.
#[derive(Debug, Deserialize)]
pub struct StoredWorld {
    args: Vec<String>,
    env: Vec<String>,
    terminals: [bool; 3],
    disk: StoredDisk,
    descriptors: Vec<Option<Descriptor>>,
    streams: BTreeMap<StreamId, StoredStream>,
    backlogs: Vec<Option<VecDeque<StreamId>>>,
    time: Time,
    is_stopped: bool,
    attempt: (bool, Option<Time>, u64, Bytes),
    calls: u64,
    hash: u64,
    unchecked: Vec<(Option<Function>, u32)>,
    position: (u64, u64, u64),
    outputs: Vec<Outbound>,
    final_outputs: Option<(Outcome, Bytes)>,
}

#[derive(Debug, Deserialize)]
struct StoredStream {
    unread: VecDeque<u8>,
    has_ended: bool,
    is_shut: bool,
    owed_bytes: u32,
    in_flight_bytes: u32,
}

impl From<StoredWorld> for World {
    fn from(stored: StoredWorld) -> Self {
        let stream = |StoredStream { unread, has_ended, is_shut, owed_bytes, in_flight_bytes }| {
            let tail = if has_ended { Tail::Ended } else { Tail::Open };
            Stream { unread, tail, is_shut, owed_bytes, in_flight_bytes, is_lossy: false }
        };
        let (has_entry, began, done, random) = stored.attempt;
        let (entries, inputs, outputs) = stored.position;
        let (outcome, unsent_changes) = stored.final_outputs.unzip();
        Self {
            args: stored.args,
            env: stored.env,
            terminals: stored.terminals,
            disk: stored.disk.into(),
            descriptors: stored.descriptors,
            streams: stored.streams.into_iter().map(|(id, old)| (id, stream(old))).collect(),
            backlogs: stored.backlogs,
            time: stored.time,
            is_stopped: stored.is_stopped,
            attempt: Attempt { has_entry, began, done, random, result: None },
            calls: stored.calls,
            hash: stored.hash,
            unchecked: stored.unchecked,
            position: Position { entries, inputs, outputs, relay: 0, relayed: inputs },
            outputs: stored.outputs,
            outcome,
            format_1_changes: unsent_changes.unwrap_or_default(),
            ..Self::new(&Setup::default())
        }
    }
}

impl World {
    /// The world before the first call of a guest whose log has format 1.
    pub fn of_format_1(setup: &Setup) -> Self {
        let mut world = Self::on_disk(setup, Disk::of_format_1(setup.disk_bytes, &setup.folders));
        world.streams.insert(StreamId::CHANGES, Stream::new(StreamId::CHANGES));
        world
    }

    pub(super) fn encode_format_1_changes(&self) -> Bytes {
        to_vec(&self.disk.format_1_changes()).into()
    }

    /// Sends as much of the changes as the window allows. Succeeds when all are sent.
    pub(super) fn send_format_1_changes(&mut self) -> Result<(), Need> {
        let room = self.streams[&StreamId::CHANGES].room() as usize;
        let piece = self.format_1_changes.split_to(room.min(self.format_1_changes.len()));
        self.send(StreamId::CHANGES, piece);
        if self.format_1_changes.is_empty() { Ok(()) } else { Err(Need::Input { until_ns: None }) }
    }
}
