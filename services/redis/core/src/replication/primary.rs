//! The primary's side: the stream to each replica, the in-sync set, and the gate for replies.

use alloc::vec::Vec;

use synod_engine::{NodeId, Without};

use super::backlog::Backlog;
use super::{Ack, Batch, History, InSync, Position, Replica, Rules, Start};

/// Maximum time that one tick counts. A primary that was paused must not blame its replicas.
const MAX_TICK_MS: u64 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Settings {
    /// A replica that is further behind needs a full copy. The default covers a broken link of
    /// several seconds at 100,000 small writes per second.
    pub backlog_bytes: u64,
    /// A replica that is at most this far behind starts to join the in-sync set. Replies wait for it
    /// from then on, so the default is what a replica applies in some milliseconds.
    pub join_lag_bytes: u64,
    /// A replica that is silent for this long is lost. Replies that wait for it stall for this time
    /// when its host fails.
    pub replica_timeout_ms: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { backlog_bytes: 64 << 20, join_lag_bytes: 1 << 20, replica_timeout_ms: 1500 }
    }
}

/// The replication state of a shard's primary, for one epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Primary {
    rules: Without,
    settings: Settings,
    history: History,
    /// The position of the data at promotion.
    inherited: Option<Position>,
    backlog: Backlog,
    followers: Vec<Follower>,
    is_safe: bool,
    released: u64,
    wanted: InSync,
    /// The newest version of `wanted` that the election has recorded.
    recorded: u64,
    map_version: u64,
    last_tick_ms: u64,
}

/// The primary's knowledge of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Follower {
    host: NodeId,
    link: Link,
    sync: SyncState,
    /// The version of the in-sync set that last removed this replica, or 0.
    removed_in: u64,
    /// Whether the map has stopped listing this replica.
    is_retired: bool,
    /// The offset at which the next batch begins.
    sent: u64,
    /// The offset from which the backlog is kept for this replica.
    retained: Option<u64>,
    /// The highest offset that the replica confirmed with complete data.
    confirmed: Option<u64>,
    map_version: u64,
    silent_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Link {
    Down,
    Copying,
    Streaming,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum SyncState {
    OutOfSync,
    /// Replies wait for the replica. It is in sync once it has confirmed this offset, which covers
    /// the replies that did not wait.
    Joining(u64),
    InSync,
}

impl Primary {
    pub(super) fn new(
        rules: Without,
        history: History,
        inherited: Option<Position>,
        backlog: Option<Backlog>,
        settings: Settings,
        now_ms: u64,
    ) -> Self {
        let offset = inherited.map_or(0, |position| position.offset);
        Self {
            rules,
            settings,
            history,
            inherited,
            backlog: backlog.unwrap_or_else(|| Backlog::new(offset)),
            followers: Vec::new(),
            is_safe: false,
            released: offset,
            wanted: InSync::default(),
            recorded: 0,
            map_version: 0,
            last_tick_ms: now_ms,
        }
    }

    /// Ends the role. Replies that are still held must never be sent.
    pub fn demote(self) -> Replica {
        Replica::demoted(self.rules, self.position(), self.backlog, self.map_version)
    }

    /// The end of the stream.
    pub fn position(&self) -> Position {
        Position { history: self.history, offset: self.backlog.end() }
    }

    pub fn set_safe(&mut self, is_safe: bool) {
        self.is_safe = is_safe;
    }

    /// Sets the hosts of the shard's other copies. Call it first after promotion, because the backlog
    /// is kept only for them.
    pub fn set_replicas(&mut self, hosts: &[NodeId]) {
        for index in 0..self.followers.len() {
            let is_retired = !hosts.contains(&self.followers[index].host);
            self.followers[index].is_retired = is_retired;
            if is_retired {
                self.abandon(index);
            }
        }
        for &host in hosts {
            if self.index(host).is_none() {
                self.followers.push(Follower {
                    host,
                    link: Link::Down,
                    sync: SyncState::OutOfSync,
                    removed_in: 0,
                    is_retired: false,
                    sent: self.backlog.end(),
                    retained: Some(self.backlog.start()),
                    confirmed: None,
                    map_version: 0,
                    silent_ms: 0,
                });
            }
        }
        self.settle();
    }

    /// Notes that this primary acts on `version` of the map.
    pub fn observe_map(&mut self, version: u64) {
        self.map_version = self.map_version.max(version);
    }

    /// The newest version of the map that this primary or an earlier one has acted on. A host whose
    /// map is older must not serve the shard: its slots may have moved.
    pub fn map_version(&self) -> u64 {
        self.map_version
    }

    /// Appends the effects of one command, transaction or script, which are empty for a read.
    /// In safe mode, returns the [offset that the reply waits for](Self::unreleased).
    pub fn commit(&mut self, effects: &[u8]) -> Option<u64> {
        let waits = if effects.is_empty() {
            self.rules.reads_wait_for_the_replica()
        } else {
            self.append(effects);
            self.rules.replies_wait_for_the_replica()
        };
        self.unreleased().filter(|_| waits && self.is_safe)
    }

    /// The end of the stream, unless it is [released](Self::released). The reply to a conditional
    /// write waits for this offset in either mode.
    pub fn unreleased(&self) -> Option<u64> {
        Some(self.backlog.end()).filter(|end| *end > self.released)
    }

    /// The offset up to which the replies that wait may leave.
    pub fn released(&self) -> u64 {
        self.released
    }

    /// Whether writes should wait, so that a replica that is working does not fall out of the backlog.
    pub fn is_backlogged(&self) -> bool {
        self.backlog_bytes() > self.settings.backlog_bytes / 2
            && self.followers.iter().any(|follower| {
                let is_working = follower.link != Link::Down
                    && follower.silent_ms < self.settings.replica_timeout_ms / 3;
                (is_working || self.is_safe && self.is_gating(follower))
                    && self.lag(follower) > self.settings.backlog_bytes / 2
            })
    }

    pub fn backlog_bytes(&self) -> u64 {
        self.backlog.end() - self.backlog.start()
    }

    /// Opens a link to a replica that is at `position`, in place of any earlier link. Returns `None`
    /// if the host has no copy of this shard.
    pub fn attach(
        &mut self,
        replica: NodeId,
        position: Option<Position>,
        now_ms: u64,
    ) -> Option<Start> {
        self.tick(now_ms);
        let index = self.index(replica).filter(|index| !self.followers[*index].is_retired)?;
        let resumed = position.filter(|position| self.can_resume(*position));
        let offset = resumed.map_or(self.backlog.end(), |position| position.offset);
        if resumed.is_none() {
            self.exclude(index);
            self.followers[index].confirmed = None;
        }
        let follower = &mut self.followers[index];
        follower.link = if resumed.is_some() { Link::Streaming } else { Link::Copying };
        (follower.sent, follower.retained, follower.silent_ms) = (offset, Some(offset), 0);
        self.settle();
        let position = Position { history: self.history, offset };
        Some(Start { position, is_full: resumed.is_none() })
    }

    /// Notes that the link to a replica has ended. The replica may resume. It has only a third of
    /// the timeout to stay in sync, because the usual cause is that its process has ended.
    pub fn detach(&mut self, replica: NodeId) {
        if let Some(index) = self.index(replica) {
            let follower = &mut self.followers[index];
            follower.link = Link::Down;
            follower.silent_ms = follower.silent_ms.max(self.settings.replica_timeout_ms / 3 * 2);
        }
    }

    /// Whether a replica has a link. The primary ends the link of a replica that is too far behind.
    pub fn is_attached(&self, replica: NodeId) -> bool {
        self.linked(replica).is_some()
    }

    /// Takes the next effects for a replica. Returns `None` if it has been sent everything.
    pub fn next_batch(&mut self, replica: NodeId) -> Option<Batch> {
        let index = self.linked(replica)?;
        let effects = self.backlog.read(self.followers[index].sent);
        if effects.is_empty() {
            return None;
        }
        self.followers[index].sent += effects.len() as u64;
        Some(Batch { effects: effects.to_vec(), ..self.heartbeat(replica)? })
    }

    /// An empty batch, which the replica acknowledges. Returns `None` if it has no link.
    pub fn heartbeat(&self, replica: NodeId) -> Option<Batch> {
        let offset = self.followers[self.linked(replica)?].sent;
        let (history, map_version) = (self.history, self.map_version);
        Some(Batch { history, offset, map_version, effects: Vec::new() })
    }

    /// Notes that the last chunk of a full copy has been sent.
    pub fn finish_copy(&mut self, replica: NodeId) {
        if let Some(index) = self.linked(replica) {
            self.followers[index].link = Link::Streaming;
        }
    }

    pub fn acknowledge(&mut self, replica: NodeId, ack: Ack, now_ms: u64) {
        self.tick(now_ms);
        let (Some(index), Some(applied)) = (self.linked(replica), ack.applied) else { return };
        let follower = &mut self.followers[index];
        if applied.history != self.history || applied.offset > follower.sent {
            return;
        }
        follower.retained = follower.retained.max(Some(applied.offset));
        follower.silent_ms = 0;
        if ack.is_complete && follower.link == Link::Streaming {
            follower.confirmed = follower.confirmed.max(Some(applied.offset));
            follower.map_version = follower.map_version.max(ack.map_version);
            self.include(index, applied.offset);
        }
        self.settle();
    }

    /// Removes silent replicas from the wanted in-sync set. Call it about every 100 ms.
    pub fn tick(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.last_tick_ms).min(MAX_TICK_MS);
        self.last_tick_ms = self.last_tick_ms.max(now_ms);
        for index in 0..self.followers.len() {
            self.followers[index].silent_ms += elapsed_ms;
            if self.is_lost(&self.followers[index]) {
                self.exclude(index);
            }
        }
        self.settle();
    }

    /// The in-sync set that the election is asked to record.
    pub fn wanted(&self) -> &InSync {
        &self.wanted
    }

    /// Notes that the election will use no version of the in-sync set that is older than `version`.
    pub fn recorded(&mut self, version: u64) {
        self.recorded = self.recorded.max(version.min(self.wanted.version));
        self.settle();
    }

    /// Whether a replica has confirmed the whole stream.
    pub fn has_everything(&self, replica: NodeId) -> bool {
        self.confirmed(replica) == Some(self.backlog.end())
    }

    /// The highest offset that a connected replica has confirmed with complete data.
    pub fn confirmed(&self, replica: NodeId) -> Option<u64> {
        self.followers[self.linked(replica)?].confirmed
    }

    /// The number of replicas that have confirmed `offset`, as `WAIT` reports it.
    pub fn count_confirmed(&self, offset: u64) -> usize {
        let connected = self.followers.iter().filter(|follower| follower.link != Link::Down);
        connected.filter(|follower| follower.confirmed >= Some(offset)).count()
    }

    /// Whether `offset` and `map_version` have reached every replica that is alive or may be
    /// elected as in sync. Slots change their owner only then.
    pub fn is_replicated(&self, offset: u64, map_version: u64) -> bool {
        self.followers
            .iter()
            .filter(|follower| self.is_gating(follower) || !self.is_lost(follower))
            .all(|follower| {
                follower.confirmed >= Some(offset) && follower.map_version >= map_version
            })
    }

    /// Whether the shard has replicas, but the election has recorded none as in sync.
    pub fn is_degraded(&self) -> bool {
        !self.followers.is_empty()
            && (self.wanted.replicas.is_empty() || self.recorded < self.wanted.version)
    }

    fn append(&mut self, effects: &[u8]) {
        let mut is_needed = false;
        for index in 0..self.followers.len() {
            if self.lag(&self.followers[index]) > self.settings.backlog_bytes {
                self.abandon(index);
                self.trim();
            }
            is_needed |= self.followers[index].retained.is_some();
        }
        match is_needed {
            true => self.backlog.append(effects),
            false => self.backlog.skip(effects),
        }
        self.release();
    }

    fn can_resume(&self, position: Position) -> bool {
        let is_ancestor = position.history == self.history
            || self.inherited.is_some_and(|inherited| {
                position.history == inherited.history && position.offset <= inherited.offset
            });
        (is_ancestor || !self.rules.histories_must_agree())
            && (self.backlog.start()..=self.backlog.end()).contains(&position.offset)
    }

    /// Moves a replica that has confirmed `offset` towards the in-sync set.
    fn include(&mut self, index: usize, offset: u64) {
        let (follower, end) = (&mut self.followers[index], self.backlog.end());
        if follower.sync == SyncState::OutOfSync && end - offset <= self.settings.join_lag_bytes {
            follower.sync = SyncState::Joining(end);
        }
        if let SyncState::Joining(required) = follower.sync
            && (offset >= required || !self.rules.replica_joins_without_a_gap())
        {
            follower.sync = SyncState::InSync;
            self.wanted.version += 1;
            self.wanted.replicas.push(follower.host);
        }
    }

    /// Takes a replica out of the wanted in-sync set.
    fn exclude(&mut self, index: usize) {
        let follower = &mut self.followers[index];
        if follower.sync == SyncState::InSync {
            self.wanted.version += 1;
            self.wanted.replicas.retain(|host| *host != follower.host);
            follower.removed_in = self.wanted.version;
        }
        follower.sync = SyncState::OutOfSync;
    }

    /// Ends a replica's link, and stops keeping the backlog for it.
    fn abandon(&mut self, index: usize) {
        self.exclude(index);
        (self.followers[index].link, self.followers[index].retained) = (Link::Down, None);
    }

    /// Whether replies wait for this replica, if they wait at all.
    fn is_gating(&self, follower: &Follower) -> bool {
        follower.sync != SyncState::OutOfSync
            || follower.removed_in > self.recorded && self.rules.removal_is_recorded_first()
    }

    fn is_lost(&self, follower: &Follower) -> bool {
        follower.silent_ms >= self.settings.replica_timeout_ms
    }

    fn lag(&self, follower: &Follower) -> u64 {
        follower.retained.map_or(0, |offset| self.backlog.end() - offset)
    }

    /// Updates everything that follows from the replicas' states.
    fn settle(&mut self) {
        let recorded = self.recorded;
        self.followers.retain(|follower| !follower.is_retired || follower.removed_in > recorded);
        self.trim();
        self.release();
    }

    fn trim(&mut self) {
        let needed = self.followers.iter().filter_map(|follower| follower.retained).min();
        self.backlog.trim(needed.unwrap_or(u64::MAX));
    }

    fn release(&mut self) {
        let followers = self.followers.iter();
        let gating = followers.filter(|follower| self.is_gating(follower));
        let lowest = gating.map(|follower| follower.confirmed.unwrap_or(0)).min();
        self.released = self.released.max(lowest.unwrap_or(self.backlog.end()));
    }

    fn index(&self, replica: NodeId) -> Option<usize> {
        self.followers.iter().position(|follower| follower.host == replica)
    }

    fn linked(&self, replica: NodeId) -> Option<usize> {
        self.index(replica).filter(|index| self.followers[*index].link != Link::Down)
    }
}
