//! The guest's world: WASI as a deterministic machine over a slice of memory.
//!
//! No call blocks. A call that needs outside input returns a [`Need`], and is repeated when the
//! world has consumed an entry. Repeating it without an entry changes nothing, so a snapshot can be
//! taken at any need.

mod abi;
mod descriptors;
mod direct;
mod dispatch;
pub mod format1;
mod memory;
mod paths;
mod poll;
mod relay;
mod rewind;
mod streams;
mod write_back;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::hash_chained;

pub use abi::{Dialect, Errno, Function};
use descriptors::{Descriptor, Target};
use memory::Memory;
pub use rewind::Rewind;
use streams::Stream;
use write_back::WriteBack;

use crate::disk::Disk;
use crate::{
    Change, Divergence, Ending, Entry, Folder, Need, Outbound, Outcome, Position, StreamId, Time,
};

/// Maximum number of calls between entries. An entry is then forced, so that the calls are compared
/// and the guest can be stopped.
const MAX_UNCHECKED_CALLS: usize = 1024;

/// The initial state of a guest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Setup {
    /// The arguments, starting with the program's name.
    pub args: Vec<String>,
    /// The environment, as `NAME=VALUE` strings.
    pub env: Vec<String>,
    /// The preopened folders, from descriptor 3 on.
    pub folders: Vec<Folder>,
    /// Number of listening sockets. Their descriptors follow the folders.
    pub listeners: u32,
    /// For each standard stream, whether it is a terminal.
    pub terminals: [bool; 3],
    /// The size of the virtual disk.
    pub disk_bytes: u64,
}

/// The result of an attempt at a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// The call returns this code.
    Return(Errno),
    /// The call must be repeated once this need is served.
    Need(Need),
    /// The call never returns: [finish](World::finish) the run.
    End(Ending),
}

/// The reason why a call does not succeed now.
enum Stop {
    Error(Errno),
    Need(Need),
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Error(errno)
    }
}

/// All of a guest's state but its memory, its globals and its stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct World {
    args: Vec<String>,
    env: Vec<String>,
    terminals: [bool; 3],
    disk: Disk,
    descriptors: Vec<Option<Descriptor>>,
    streams: BTreeMap<StreamId, Stream>,
    /// For each listener, the connections that were not accepted yet; `None` once it is closed.
    backlogs: Vec<Option<VecDeque<StreamId>>>,
    tcp: crate::tcp::Journal,
    /// After a stop: the time until which the clients of the guest's own address may read.
    drain_until_ns: Option<u64>,
    time: Time,
    is_stopped: bool,
    attempt: Attempt,
    calls: u64,
    hash: u64,
    /// The calls since the last entry, each with the hash after it.
    unchecked: Vec<(Option<Function>, u32)>,
    position: Position,
    outputs: Vec<Outbound>,
    write_back: WriteBack,
    outcome: Option<Outcome>,
    /// The unsent part of the final changes, in the replay of a log of [format 1](format1).
    #[serde(skip)]
    format_1_changes: Bytes,
    /// A rewind whose call has not come. No snapshot is taken before it has.
    #[serde(skip)]
    rewind: Option<Rewind>,
    /// The value of `calls` before the last call that read a stream or accepted a connection.
    #[serde(skip)]
    last_input_at: Option<u64>,
    /// The value of `calls` before the last call that closed a working connection.
    #[serde(skip)]
    last_close_at: Option<u64>,
}

/// The state of the current call, kept across its repetitions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Attempt {
    has_entry: bool,
    /// The time at which the call began to wait.
    began: Option<Time>,
    /// Number of bytes written so far.
    done: u64,
    random: Bytes,
    /// The code and the memory digest of a call that has run, and waits only for its sync.
    result: Option<(Errno, u64)>,
}

impl World {
    /// The world before the guest's first call.
    pub fn new(setup: &Setup) -> Self {
        Self::on_disk(setup, Disk::new(setup.disk_bytes))
    }

    fn on_disk(setup: &Setup, mut disk: Disk) -> Self {
        let standard = [StreamId::STDIN, StreamId::STDOUT, StreamId::STDERR];
        let mut targets = Vec::from(standard.map(Target::Stream));
        for folder in &setup.folders {
            let inode = disk.mount(folder);
            disk.open(inode);
            targets.push(Target::Directory { inode, preopened_as: Some(folder.name.clone()) });
        }
        targets.extend((0..setup.listeners).map(Target::Listener));
        Self {
            args: setup.args.clone(),
            env: setup.env.clone(),
            terminals: setup.terminals,
            disk,
            descriptors: targets
                .into_iter()
                .map(|target| Some(Descriptor::new(target, 0)))
                .collect(),
            streams: standard.map(|id| (id, Stream::new(id))).into(),
            backlogs: (0..setup.listeners).map(|_| Some(VecDeque::new())).collect(),
            tcp: crate::tcp::Journal::default(),
            drain_until_ns: None,
            // Go's runtime takes a monotonic clock at zero for a broken one.
            time: Time { wall_ns: 0, monotonic_ns: 1_000_000_000 },
            is_stopped: false,
            attempt: Attempt::default(),
            calls: 0,
            hash: 0,
            unchecked: Vec::new(),
            position: Position::default(),
            outputs: Vec::new(),
            write_back: WriteBack::default(),
            outcome: None,
            format_1_changes: Bytes::new(),
            rewind: None,
            last_input_at: None,
            last_close_at: None,
        }
    }

    /// Makes a call. Arguments of 32 bits are extended with zeros.
    ///
    /// # Panics
    /// If there are not as many arguments as the function has parameters.
    pub fn call(
        &mut self,
        dialect: Dialect,
        function: Function,
        args: &[u64],
        memory: &mut [u8],
    ) -> Step {
        assert_eq!(args.len(), function.parameters().len(), "the linker checks signatures");
        // The first entry sets the clocks, and the guest waits here until it may start.
        if self.position.entries == 0 || self.unchecked.len() >= MAX_UNCHECKED_CALLS {
            return Step::Need(Need::Now);
        }
        if self.is_stopped {
            return Step::End(Ending::Stopped);
        }
        if function == Function::ProcExit {
            return Step::End(Ending::Exited(args[0] as u32));
        }
        self.rewind_if_due();
        let (errno, digest) = match self.execute(dialect, function, args, memory) {
            Ok(result) => result,
            Err(need) => return Step::Need(need),
        };
        args.iter().for_each(|arg| self.mix(*arg));
        self.mix((function as u64) << 16 | errno as u64);
        self.mix(digest);
        self.calls += 1;
        self.complete(Some(function));
        Step::Return(errno)
    }

    /// Runs a call and the sync that it asks for. Returns its code and its memory digest.
    fn execute(
        &mut self,
        dialect: Dialect,
        function: Function,
        args: &[u64],
        memory: &mut [u8],
    ) -> Result<(Errno, u64), Need> {
        // The disk must not change during a transfer, which an input can begin at any call.
        self.write_back()?;
        if let Some(result) = self.attempt.result {
            return Ok(result);
        }
        let mut memory = Memory::new(memory);
        let mut padded = [0; 9];
        padded[..args.len()].copy_from_slice(args);
        let errno = match self.dispatch(dialect, function, padded, &mut memory) {
            Ok(()) => Errno::Success,
            Err(Stop::Error(errno)) => errno,
            Err(Stop::Need(need)) => return Err(need),
        };
        self.attempt.result = Some((errno, memory.digest));
        self.schedule_sync();
        self.write_back().map(|()| (errno, memory.digest))
    }

    /// Ends the run: has the final state compared, then sends the disk changes and the outcome.
    /// Call it again each time the need is served, and never after it has succeeded.
    /// Errors: the [`Need`], while it is not done.
    pub fn finish(&mut self, ending: &Ending, memory: &[u8]) -> Result<Outcome, Need> {
        if self.outcome.is_none() {
            self.hash = hash_chained(self.hash, memory);
            if self.disk.is_format_1() {
                self.format_1_changes = self.encode_format_1_changes();
                self.hash = hash_chained(self.hash, &self.format_1_changes);
            }
            self.mix(if let Ending::Exited(code) = ending { u64::from(*code) } else { u64::MAX });
            self.complete(None);
            let outcome = Outcome { ending: ending.clone(), calls: self.calls, hash: self.hash };
            self.outcome = Some(outcome);
            self.schedule_final_transfer();
        }
        if !self.attempt.has_entry {
            return Err(Need::Now);
        }
        if self.disk.is_format_1() {
            self.send_format_1_changes()?;
        } else {
            self.drain_direct_streams()?;
            self.write_back()?;
        }
        let outcome = self.outcome.clone().expect("the outcome was set above");
        self.emit(Outbound::Exit(outcome.clone()));
        Ok(outcome)
    }

    /// Consumes the next entry of the log.
    /// Fails with [`Divergence`] if the calls since the last entry do not match this entry's checks. The world
    /// is then unchanged.
    pub fn take_in(&mut self, entry: &Entry) -> Result<(), Divergence> {
        let (logged, _) = entry.checks.as_chunks();
        let pairs = logged.iter().zip(&self.unchecked);
        let same = pairs.take_while(|(logged, (_, own))| **logged == own.to_le_bytes()).count();
        if same < logged.len().max(self.unchecked.len()) {
            let made = self.unchecked.iter().filter(|(function, _)| function.is_some()).count();
            let function = self.unchecked.get(same).and_then(|(function, _)| *function);
            return Err(Divergence { call: self.calls - made as u64 + same as u64 + 1, function });
        }
        self.unchecked.clear();
        (self.time, self.disk.now_ns) = (entry.time, entry.time.wall_ns);
        self.attempt.has_entry = true;
        self.attempt.random = entry.random.clone();
        self.position.entries += 1;
        self.position.inputs += entry.inputs.len() as u64;
        entry.inputs.iter().for_each(|input| self.receive(input));
        Ok(())
    }

    pub fn has_outputs(&self) -> bool {
        self.write_back.must_sync_log || !self.outputs.is_empty()
    }

    /// Whether the guest has synced since the last call. The log up to here must then reach the
    /// disk before later outputs are released.
    pub(crate) fn take_sync(&mut self) -> bool {
        mem::take(&mut self.write_back.must_sync_log)
    }

    pub fn take_outputs(&mut self) -> impl Iterator<Item = Outbound> {
        self.outputs.drain(..)
    }

    /// The position in the log up to which the guest program has executed.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The way the guest has ended, from the first call of [`finish`](Self::finish) on.
    pub fn ending(&self) -> Option<&Ending> {
        self.outcome.as_ref().map(|outcome| &outcome.ending)
    }

    /// The number of calls that have returned.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// The rolling hash of all calls: their arguments, results, and the memory that they read and
    /// wrote.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The clocks, as of the last entry.
    pub fn time(&self) -> Time {
        self.time
    }

    /// The changes that fill empty folders with the guest's files. `None` if they exceed twice the
    /// size of the disk.
    pub fn changes(&self) -> Option<Vec<Change>> {
        self.disk.contents()
    }

    /// The check values for the next entry, one per call since the last.
    pub(crate) fn checks(&self) -> Bytes {
        let mut checks = Vec::with_capacity(4 * self.unchecked.len());
        self.unchecked.iter().for_each(|(_, check)| checks.extend(check.to_le_bytes()));
        checks.into()
    }

    fn mix(&mut self, word: u64) {
        self.hash = hash_chained(self.hash, &word.to_le_bytes());
    }

    fn complete(&mut self, function: Option<Function>) {
        self.unchecked.push((function, self.hash as u32));
        mem::take(&mut self.attempt);
    }

    fn emit(&mut self, output: Outbound) {
        self.position.outputs += u64::from(output.is_relayed());
        self.tcp.send(&output);
        self.outputs.push(output);
    }

    /// Requires an entry for the current call, so that it sees the current time and inputs.
    fn require_entry(&self) -> Result<(), Stop> {
        if self.attempt.has_entry { Ok(()) } else { Err(Stop::Need(Need::Now)) }
    }
}
