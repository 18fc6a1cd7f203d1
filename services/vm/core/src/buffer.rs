//! The log buffer, between a guest and the engine of its replica.
//!
//! The guest runs at its own pace and never waits for the network. The engine leaves [`Order`]s
//! here and fetches [`Progress`]. The guest's [`Need`]s are served from the log or, once the
//! replica is live, from its host.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use synod_engine::Without;

use crate::clock::Clocks;
use crate::entry::BATCH_BYTES;
use crate::{Divergence, Entry, Inbound, Need, Outbound, Position, Rules, Time, World};

/// A command from the engine to the guest's buffer.
#[derive(Clone, Debug)]
pub enum Order {
    /// Appends these log entries for replay.
    Replay(Vec<Entry>),
    /// Stops replaying. The guest produces the log from now on.
    GoLive,
    /// Queues these inputs for a live guest.
    Deliver(Vec<Inbound>),
    /// Pauses or resumes a live guest.
    Pause(bool),
}

/// A guest's progress since the engine last fetched it.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The entries that the guest consumed.
    pub entries: Vec<Entry>,
    /// The outputs that the guest produced. They depend on no later entries.
    pub outputs: Vec<Outbound>,
    /// The guest's position after these entries and outputs.
    pub position: Position,
    /// Whether the guest has synced. The driver then syncs the stored log before it reports this.
    pub has_synced: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Served {
    /// The world has consumed an entry. Repeat the call.
    Entry,
    /// No entry is available. Retry after the engine next uses the buffer, or after this time.
    Wait(Option<Duration>),
}

/// The buffer of log entries, inputs and progress between a guest and its engine. It starts in
/// replay mode.
#[derive(Clone, Debug, Default)]
pub struct Buffer {
    rules: Without,
    unread: VecDeque<Entry>,
    inputs: VecDeque<Inbound>,
    is_live: bool,
    is_paused: bool,
    /// Whether a waiting guest gets an entry even without an input.
    is_entry_due: bool,
    clocks: Clocks,
    progress: Progress,
    progress_bytes: usize,
}

impl Buffer {
    /// A buffer with rules disabled, for simulations and tests.
    pub fn with_rules(rules: Without) -> Self {
        Self { rules, ..Self::default() }
    }

    pub fn order(&mut self, order: Order) {
        match order {
            Order::Replay(entries) => self.unread.extend(entries),
            Order::GoLive => self.is_live = true,
            Order::Deliver(inputs) => self.inputs.extend(inputs),
            Order::Pause(is_paused) => self.is_paused = is_paused,
        }
    }

    /// Makes a live guest log the time, even if it waits. A backup that has just caught up has
    /// replayed old entries, which do not show how long the guest has been idle.
    pub fn log_time(&mut self) {
        self.is_entry_due = true;
    }

    /// Whether the guest produces the log instead of replaying it.
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    pub fn has_progress(&self) -> bool {
        self.progress_bytes > 0
    }

    /// Whether the guest gets no more entries until its progress is taken.
    pub fn is_full(&self) -> bool {
        self.progress_bytes >= BATCH_BYTES
    }

    /// Takes the guest's progress since the last call.
    pub fn take(&mut self) -> Option<Progress> {
        (mem::take(&mut self.progress_bytes) > 0).then(|| mem::take(&mut self.progress))
    }

    /// Moves the world's new outputs into the buffer.
    pub fn collect(&mut self, world: &mut World) {
        if world.take_sync() {
            self.progress.has_synced = true;
            self.progress_bytes += 1;
        }
        for output in world.take_outputs() {
            self.progress_bytes += output.size_bytes();
            self.progress.outputs.push(output);
        }
        self.progress.position = world.position();
    }

    /// Gives the world the entry that it needs, if one is available. `host` is the current time on
    /// this machine, also in a replay, and `random` fills a slice with random bytes.
    ///
    /// # Errors
    /// [`Divergence`] if the guest's calls differ from the log.
    pub fn serve(
        &mut self,
        world: &mut World,
        need: Need,
        host: Time,
        random: impl FnOnce(&mut [u8]),
    ) -> Result<Served, Divergence> {
        self.collect(world);
        let entry = if self.is_full() || self.is_live && self.is_paused {
            Err(None)
        } else if self.is_live {
            self.observe(world, need, host, random)
        } else {
            let entry = self.unread.pop_front().ok_or(None);
            entry.inspect(|entry| self.clocks.follow(entry.time, host))
        };
        let entry = match entry {
            Ok(entry) => entry,
            Err(at_most) => return Ok(Served::Wait(at_most)),
        };
        world.take_in(&entry)?;
        self.progress_bytes += entry.size_bytes();
        self.progress.entries.push(entry);
        // An input can cause outputs, which the position already counts.
        self.collect(world);
        Ok(Served::Entry)
    }

    /// Creates a new entry, or returns how long to wait for one.
    fn observe(
        &mut self,
        world: &World,
        need: Need,
        host: Time,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<Entry, Option<Duration>> {
        let time = match self.rules.clocks_go_on_from_the_log() {
            true => self.clocks.read(world.time(), host),
            false => host,
        };
        let is_due = mem::take(&mut self.is_entry_due);
        let mut random = Vec::new();
        match need {
            Need::Random(bytes) => {
                random = vec![0; bytes as usize];
                fill(&mut random);
            }
            Need::Input { until_ns } if self.inputs.is_empty() && !is_due => {
                let left_ns = until_ns.ok_or(None)?.saturating_sub(time.monotonic_ns);
                if left_ns > 0 {
                    return Err(Some(Duration::from_nanos(left_ns)));
                }
            }
            Need::Now | Need::Input { .. } => {}
        }
        let (mut inputs, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(input) = self.inputs.pop_front()
        {
            bytes += input.size_bytes();
            inputs.push(input);
        }
        Ok(Entry { checks: world.checks(), time, inputs, random: random.into() })
    }
}
