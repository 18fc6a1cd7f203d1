//! The leader's knowledge of the chunk servers that is not in the log.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::Range;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};

use crate::chunks::Handle;
use crate::monitor::TAKEOVER_MS;
use crate::packs::{Losses, is_lost};
use crate::survey::RUNNING_MS;
use crate::tables::{Servers, Stored};
use crate::{Heartbeat, Roster};

/// Time for which the refused copy of a disk is reported. It has exited by then.
const DUPLICATE_REPORTED_MS: u64 = 600_000;

/// A process whose reports were refused, because another serves its disk.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Duplicate {
    instance: u64,
    address: String,
    refused_ms: Range<u64>,
}

/// The heartbeats and the [`Roster`] that the current leader has received.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Reports {
    /// Time since the leader began. It is counted in timer events, so that a leader that was
    /// paused does not take all servers for dead.
    pub(crate) now_ms: u64,
    pub(crate) last_heartbeat_ms: SmallMap<NodeId, u64>,
    /// Replicas that are damaged, stale or missing.
    pub(crate) damaged: SmallMap<NodeId, BTreeSet<Handle>>,
    pub(crate) roster: Roster,
    /// Servers that may have more damage than they have reported. The value is the end of their
    /// reports since handle 0, and `None` if one was lost.
    #[serde(skip)]
    pub(crate) unfinished: SmallMap<NodeId, Option<Handle>>,
    /// The time at which each of those servers last became unfinished.
    #[serde(skip)]
    unfinished_at_ms: SmallMap<NodeId, u64>,
    /// `None` if nobody reads damaged chunks. All their bytes then count as lost.
    #[serde(skip)]
    losses: Option<Arc<Losses>>,
    /// Whether a damaged chunk that nobody has read yet counts as lost.
    #[serde(skip)]
    counts_unread: bool,
    #[serde(skip)]
    duplicates: SmallMap<NodeId, Duplicate>,
}

impl Reports {
    /// Adds the results of reading the [damaged chunks](crate::Namespace::damaged_chunks). Only the files
    /// with bytes in these ranges are then reported as lost to damage.
    pub fn with_losses(self, losses: Arc<Losses>) -> Self {
        Self { losses: Some(losses), ..self }
    }

    /// Counts all bytes of a damaged chunk as lost, unless the losses have a result for it.
    pub fn counting_unread(self, counts_unread: bool) -> Self {
        Self { counts_unread, ..self }
    }

    /// Whether a damaged chunk counts as readable only because nobody has read it yet.
    pub fn awaits_reading(&self, handle: Handle) -> bool {
        !self.counts_unread && self.is_unread(handle)
    }

    fn is_unread(&self, handle: Handle) -> bool {
        self.losses.as_ref().is_some_and(|losses| !losses.contains_key(&handle))
    }

    /// Whether a byte in this range of a chunk whose copies are all damaged is lost.
    pub(crate) fn has_lost(&self, handle: Handle, range: &Range<u32>) -> bool {
        self.counts_unread && self.is_unread(handle)
            || self.losses.as_ref().is_none_or(|losses| is_lost(losses, handle, range))
    }

    /// Records one page of a server's damaged replicas.
    pub(crate) fn receive_damage(
        &mut self,
        server: NodeId,
        range: &Range<Handle>,
        damaged: BTreeSet<Handle>,
    ) {
        let known = self.damaged.entry(server).or_default();
        if !damaged.is_subset(known) || range.end == Heartbeat::UNAUDITED_END {
            self.unfinished.entry(server).or_insert_with(|| {
                self.unfinished_at_ms.insert(server, self.now_ms);
                None
            });
        }
        known.retain(|handle| !range.contains(handle));
        known.extend(damaged);

        // The doubt ends with a round of reports that has no gap.
        if let Some(end) = self.unfinished.get_mut(&server) {
            let follows = range.start == Handle::default() || *end == Some(range.start);
            *end = follows.then_some(range.end);
            if *end == Some(Handle(u64::MAX)) {
                self.unfinished.remove(&server);
            }
        }
    }

    pub(crate) fn note_duplicate(&mut self, disk: NodeId, instance: u64, address: String) {
        let known = self.duplicates.get(&disk).filter(|known| known.instance == instance);
        let refused_ms = known.map_or(self.now_ms, |known| known.refused_ms.start)..self.now_ms;
        self.duplicates.insert(disk, Duplicate { instance, address, refused_ms });
    }

    /// The disks of which a copy was recently refused, each with the address that the copy has named.
    pub fn duplicates(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.duplicates.iter().filter_map(|(disk, Duplicate { address, refused_ms, .. })| {
            // The successor of a killed process is refused too, but only briefly.
            let is_copy = refused_ms.end - refused_ms.start > TAKEOVER_MS;
            let is_recent = self.now_ms < refused_ms.end + DUPLICATE_REPORTED_MS;
            (is_copy && is_recent).then_some((*disk, address.as_str()))
        })
    }

    /// Time since the server's last heartbeat, or since the leader began.
    pub(crate) fn silent_ms(&self, server: NodeId) -> u64 {
        self.now_ms - self.last_heartbeat_ms.get(&server).unwrap_or(&0)
    }

    /// The time for which it has been unclear whether the server runs, or has reported all its damage.
    /// `None` if that is clear.
    pub(crate) fn doubt_ms(&self, server: NodeId) -> Option<u64> {
        if self.unfinished.contains_key(&server) {
            return Some(self.now_ms - self.unfinished_at_ms[&server]);
        }
        let silent_ms = self.silent_ms(server);
        let is_running = self.last_heartbeat_ms.contains_key(&server) && silent_ms <= RUNNING_MS;
        (!is_running).then_some(silent_ms)
    }

    pub(crate) fn is_restarting(&self, server: NodeId) -> bool {
        self.roster.restarting.contains(&server)
    }

    /// Whether the server, up or down, holds the chunk and has reported no damage to it.
    pub(crate) fn is_intact(&self, server: NodeId, handle: Handle, chunk: &Stored) -> bool {
        chunk.holders.contains(&server)
            && self.damaged.get(&server).is_none_or(|damaged| !damaged.contains(&handle))
    }

    /// The number of intact copies on servers that are up.
    pub(crate) fn available(&self, servers: &Servers, handle: Handle, chunk: &Stored) -> usize {
        let up = chunk.holders.iter().filter(|id| servers.is_up(**id));
        up.filter(|id| self.is_intact(**id, handle, chunk)).count()
    }

    /// The number of copies on servers that are down for a planned restart.
    pub(crate) fn awaited(&self, servers: &Servers, chunk: &Stored) -> usize {
        chunk.holders.iter().filter(|id| self.is_restarting(**id) && !servers.is_up(**id)).count()
    }
}
