//! The disks of storage nodes, and the hosts and capacities of all chunk servers.
//!
//! Each disk is a chunk server with an id of its own, and no member of the cluster. Its state is
//! therefore kept by the master. [`Maintenance`](crate::Maintenance) merges it into the
//! [`Roster`](crate::Roster), so that disks drain, restart and leave as members do.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::chunks::Lease;
use crate::quotas::Room;
use crate::{Drain, Heartbeat, Load, Path, Server};

/// Maximum number of disks that are not removed.
pub const MAX_DISKS: usize = 10_000;
/// The ids that the master gives to disks. None is used twice.
pub(crate) const DISK_IDS: RangeInclusive<u64> = 1_000_001..=1_999_999;
/// Maximum length of a host, rack or address.
const MAX_NAME_BYTES: usize = 261;

/// Whether the id is in the range of disks. Clients use this, since they lack the master's table.
pub fn is_disk(id: NodeId) -> bool {
    DISK_IDS.contains(&id.0)
}

/// The facts about a chunk server that placement needs beside its [`Server`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Profile {
    /// Servers of one host may fail together.
    pub host: String,
    /// The bytes that the server offers for chunks. A server that offers none is drained. Every
    /// change is written to the log, so the value must not follow the free space.
    pub capacity_bytes: u64,
}

impl Server {
    /// The word with which commands and the console describe the server.
    pub fn state(&self, lifecycle: Option<DiskState>) -> &'static str {
        match lifecycle {
            Some(DiskState::Removed) => "removed",
            Some(DiskState::Restarting) if !self.is_up => "restarting",
            _ if !self.is_up => "down",
            Some(DiskState::Draining) => "draining",
            _ if self.is_full => "full",
            _ => "up",
        }
    }
}

impl Profile {
    pub fn new(host: &str, capacity_bytes: u64) -> Self {
        Self { host: host.into(), capacity_bytes }
    }
}

/// The place of a chunk server in its lifecycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskState {
    /// The server takes chunks.
    Active,
    /// The server is down for a planned restart, and its copies are not replaced. The next process's
    /// first report ends this state, and so do 10 minutes without one.
    Restarting,
    /// The server's chunks move elsewhere.
    Draining,
    /// The server's chunks move elsewhere, and then it leaves the list of servers.
    Removed,
}

/// A change of the table of disks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskCommand {
    /// Allocates the id of a new disk. Fails with [`Error::Full`](crate::Error::Full) at [`MAX_DISKS`].
    Add,
    /// Sets the state of all these disks, or of none if one is [`Error::NotFound`](crate::Error::NotFound).
    /// [`DiskState::Restarting`] affects only those that are active.
    Set(SmallSet<NodeId>, DiskState),
    /// Removes these disks even if they hold last copies. The server writes [`Set`](Self::Set) to
    /// the log in its place.
    Abandon(SmallSet<NodeId>),
    /// Skips a number of chunk handles that these random bits decide. Only a member's own server
    /// proposes this. The first such command begins feature level 7.
    SkipHandles(u64),
    /// Records the hash of the place at which a disk is mounted.
    Mount(NodeId, u64),
}

/// A change that the leader proposes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskDuty {
    /// Records the profile of a disk or member.
    Describe(NodeId, Profile),
    /// Makes a disk active, if it is restarting.
    EndRestart(NodeId),
}

/// A query about chunk servers. Only the leader answers, with the [`DiskAnswer`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskQuery {
    /// The heartbeat of a disk or a member. Fails with [`Error::NotFound`](crate::Error::NotFound)
    /// if the id is unknown or the state is not [extended](crate::Namespace::is_extended), and with
    /// [`Error::Malformed`](crate::Error::Malformed) if a name is too long.
    Report(Box<Report>),
    /// The space of each chunk server.
    Space,
    /// The damaged files at or below this path, without this many at the start. The leader's server
    /// computes the answer with [`Namespace::check`](crate::Namespace::check).
    Check(Path, u64),
    /// The work that is left before these servers can be removed. The leader's server computes the
    /// answer with [`Namespace::departure`](crate::Namespace::departure).
    Departure(SmallSet<NodeId>),
    /// The disk that was last [mounted](DiskCommand::Mount) at this place. Any member answers.
    DiskAt(u64),
    /// A server's report of its unaccounted replicas.
    Keeping(NodeId, Kept),
    /// The unaccounted replicas of each running server.
    Unaccounted,
    /// Has these servers delete their unaccounted replicas, if they still report these amounts. The
    /// answer is [`DiskAnswer::Unaccounted`].
    Release(SmallMap<NodeId, Kept>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskAnswer {
    /// The leader has accepted the report.
    Report(Receipt),
    /// The leader has ignored the report, because a process at this address has reported for the same
    /// disk in the last second.
    Duplicate(String),
    /// The space of each chunk server.
    Space(Space),
    /// One page of damaged files.
    Check(Check),
    /// `None` for the few seconds in which it is unclear whether another server is running.
    Departure(Option<Drain>),
    /// The answer to a report while the disk's previous process is silent, but may still be running.
    /// Each new leader begins this wait again.
    TakeoverPending,
    /// The disk, unless it was removed.
    DiskAt(Option<NodeId>),
    /// The leader has recorded the report.
    Keeping {
        /// Whether the server is to delete the replicas.
        is_released: bool,
    },
    /// The servers that have unaccounted replicas.
    Unaccounted(SmallMap<NodeId, Kept>),
}

/// The replicas that a server keeps because the master cannot account for their deletion.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Kept {
    /// The number of replicas.
    pub chunks: u64,
    /// The disk space that they take.
    pub bytes: u64,
}

impl Kept {
    pub fn new(chunks: u64, bytes: u64) -> Self {
        Self { chunks, bytes }
    }
}

/// A chunk server's periodic report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The disk or member.
    pub id: NodeId,
    /// The server's address and damaged replicas.
    pub heartbeat: Heartbeat,
    /// The server's host and capacity.
    pub profile: Profile,
    /// The bytes that the server can still write, above its reserve.
    pub available_bytes: u64,
    /// A random number that the process draws when it opens the disk.
    pub instance: u64,
    /// The number of certificates that the server knows to be revoked.
    pub revoked: u64,
}

impl Report {
    /// A report with these fields, and no revocations.
    pub fn new(
        id: NodeId,
        heartbeat: Heartbeat,
        profile: Profile,
        available_bytes: u64,
        instance: u64,
    ) -> Self {
        Self { id, heartbeat, profile, available_bytes, instance, revoked: 0 }
    }

    pub(crate) fn is_valid(&self) -> bool {
        let Server { address, rack, .. } = &self.heartbeat.server;
        [address, rack, &self.profile.host].iter().all(|name| name.len() <= MAX_NAME_BYTES)
    }
}

/// The leader's answer to a [`Report`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Receipt {
    /// Leases of repairs, of which the server is the primary.
    pub repairs: Vec<Lease>,
    /// The bytes of the chunks that the server holds.
    pub used_bytes: u64,
    /// Changes whenever the server loses a chunk, so that an audit would find garbage.
    pub releases: u64,
    /// Whether the disk was removed and holds no chunk any more. Its server should stop.
    pub is_removed: bool,
}

/// The space of all chunk servers.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Space {
    /// The members and disks that have reported, until they are removed and hold no chunk.
    pub servers: SmallMap<NodeId, ServerSpace>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServerSpace {
    /// The server's address and state.
    pub server: Server,
    /// Whether the server is a disk of a storage node, and no member.
    pub is_disk: bool,
    /// `None` until the server has sent a [`Report`].
    pub profile: Option<Profile>,
    /// The server's place in its lifecycle.
    pub state: DiskState,
    /// The chunks that the server holds.
    pub load: Load,
    /// The bytes that the server can still write. Zero if it is down or full.
    pub available_bytes: u64,
    /// The number of replicas that the server reports as damaged, stale or missing.
    pub damaged: u64,
}

/// Sums over the servers that are up or in a planned restart. Every copy of a chunk counts.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Totals {
    /// The capacity. A draining server counts only with the bytes that it holds.
    pub capacity_bytes: u64,
    /// The bytes of chunks.
    pub used_bytes: u64,
    /// The bytes that active servers can still write.
    pub available_bytes: u64,
}

impl Space {
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for space in self.servers.values() {
            let is_restarting = space.state == DiskState::Restarting;
            if !space.server.is_up && !is_restarting {
                continue;
            }
            let stays = is_restarting || space.state == DiskState::Active;
            let profile = space.profile.as_ref().filter(|_| stays);
            let capacity =
                profile.map_or(0, |profile| profile.capacity_bytes).max(space.load.bytes);
            let available = if stays { space.available_bytes } else { 0 };
            totals.capacity_bytes = totals.capacity_bytes.saturating_add(capacity);
            totals.used_bytes += space.load.bytes;
            totals.available_bytes = totals.available_bytes.saturating_add(available);
        }
        totals
    }

    /// The space for files with this number of copies.
    pub fn room(&self, copies: u8) -> Room {
        let active = self.servers.values().filter(|space| space.state != DiskState::Removed);
        let copies = u64::from(copies).clamp(1, active.count().max(1) as u64);
        let Totals { capacity_bytes, available_bytes, .. } = self.totals();

        // A write needs a second server, however much room the emptiest one has.
        let staying = self.servers.values().filter(|space| space.state == DiskState::Active);
        let largest = staying.map(|space| space.available_bytes).max().filter(|_| copies > 1);
        let beside_largest = available_bytes.saturating_sub(largest.unwrap_or(0));
        Room::of_disks(capacity_bytes / copies, beside_largest.min(available_bytes / copies))
    }
}

/// The state of the files in a tree. The counts cover the whole tree, and `damaged` one page.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Check {
    pub files: u64,
    pub chunks: u64,
    /// The number of files with a lost chunk.
    pub lost_files: u64,
    /// The number of other files with a chunk that has too few copies.
    pub under_replicated_files: u64,
    /// Files of both kinds, in the order of a listing.
    pub damaged: Vec<DamagedFile>,
    /// The number of files to skip for the next page; `None` if this is the last.
    pub next: Option<u64>,
}

/// A file that lacks copies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DamagedFile {
    pub path: String,
    pub chunks: u64,
    /// Chunks without an intact copy on a server that is up or in a planned restart.
    pub lost: u64,
    /// The other chunks that have too few copies.
    pub under_replicated: u64,
}
