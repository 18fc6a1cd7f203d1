//! A host's state for one shard: failure detection, leases to the primary, and the local role.

use alloc::vec::Vec;

use synod_engine::{Instant, NodeId, Random, SmallMap};

use super::candidate::Candidacy;
use super::message::Holding;
use super::primary::Primary;
use super::term::ShardMemory;
use super::{
    Assignment, Config, CopyReport, Grant, Layout, Message, Role, Rules, Stamp, Status, Term,
};
use crate::failover::{Rules as VoteRules, ballot};

/// The state that all shards of a host share.
#[derive(Clone)]
pub(super) struct Shared<R> {
    pub(super) config: Config<R>,
    pub(super) layout: Layout,
    /// The time of the current step.
    pub(super) now: Instant,
    /// The user's clock at its last report.
    pub(super) user_now: Instant,
    /// The time of the last message from each host that was heard within the timeout.
    pub(super) heard: SmallMap<NodeId, Instant>,
    /// Messages that are sent at the next flush.
    pub(super) outbox: Vec<(NodeId, Message)>,
    pub(super) must_persist: bool,
    pub(super) must_beat: bool,
}

impl<R> Shared<R> {
    pub(super) fn new(config: Config<R>) -> Self {
        Self {
            config,
            layout: Layout::default(),
            now: Instant::START,
            user_now: Instant::START,
            heard: SmallMap::new(),
            outbox: Vec::new(),
            must_persist: false,
            must_beat: false,
        }
    }

    /// Whether `host` is this host, or was heard within the timeout.
    pub(super) fn is_alive(&self, host: NodeId) -> bool {
        host == self.config.node || self.heard.contains_key(&host)
    }
}

/// Another host's last heartbeat about a shard.
#[derive(Clone, Copy, Hash)]
pub(super) struct Peer {
    pub(super) stamp: Stamp,
    pub(super) voted: u64,
    pub(super) suspects: bool,
    pub(super) holding: Holding,
}

#[derive(Clone, Hash)]
pub(super) struct Shard {
    pub(super) memory: ShardMemory,
    /// The hosts that should hold a copy, the preferred primary first.
    pub(super) placed: Vec<NodeId>,
    /// The latest time at which this host may have granted a lease.
    granted_at: Instant,
    pub(super) peers: SmallMap<NodeId, Peer>,
    pub(super) report: Option<CopyReport>,
    pub(super) primary: Option<Primary>,
    pub(super) candidacy: Option<Candidacy>,
    pub(super) assignment: Assignment,
    /// The suspicion and holding at the last review. A change is announced without delay.
    announced: (bool, Holding),
}

impl Shard {
    pub(super) fn new(memory: ShardMemory, now: Instant) -> Self {
        Self {
            assignment: Assignment { shard: memory.shard, ..Assignment::default() },
            memory,
            placed: Vec::new(),
            granted_at: now,
            peers: SmallMap::new(),
            report: None,
            primary: None,
            candidacy: None,
            announced: (false, Holding::Changing),
        }
    }

    /// Handles a restart, in which the data and the times of granted leases were lost.
    pub(super) fn restart<R: Rules>(&mut self, shared: &mut Shared<R>) {
        self.granted_at = shared.now;
        let term = &self.memory.term;
        if term.primary != Some(shared.config.node) || term.has_ended {
            return;
        }
        if shared.config.rules.restart_ends_the_term() {
            self.end_term(shared, None);
        } else {
            self.primary = Some(Primary::new(shared));
        }
    }

    /// Handles a heartbeat, and grants the lease that it requests.
    pub(super) fn on_status<R>(
        &mut self,
        shared: &mut Shared<R>,
        from: NodeId,
        status: Status,
    ) -> Option<Grant> {
        let Status { shard, term, voted, suspects, holding, lease_start_ns } = status;
        let stamp = term.stamp;
        self.peers.insert(from, Peer { stamp, voted, suspects, holding });
        self.learn(shared, term);
        let lease_start_ns = lease_start_ns?;
        let ShardMemory { term, voted, .. } = &self.memory;
        if term.stamp.epoch != stamp.epoch || term.has_ended || *voted > stamp.epoch {
            return None;
        }
        self.granted_at = shared.now;
        Some(Grant { shard, stamp, lease_start_ns })
    }

    /// Adopts a term if it is newer.
    pub(super) fn learn<R>(&mut self, shared: &mut Shared<R>, term: Term) {
        if term.stamp <= self.memory.term.stamp {
            return;
        }
        if term.stamp.epoch > self.memory.term.stamp.epoch {
            self.granted_at = shared.now;
        }
        self.memory.term = term;
        self.primary = None;
        self.candidacy = None;
        shared.must_persist = true;
        // Copies decide whether to stand from each other's reports about the same term.
        shared.must_beat |= self.memory.term.has_ended;
    }

    /// Whether this host suspects the primary. If so, all leases that it granted have expired.
    pub(super) fn suspects<R>(&self, shared: &Shared<R>) -> bool {
        self.primary.is_none() && shared.now.since(self.granted_at) >= shared.config.timeout()
    }

    /// Whether the primary has ended its term, or a majority suspects it.
    pub(super) fn is_vacant<R: VoteRules>(&self, shared: &Shared<R>) -> bool {
        let Config { node, vote_rules, .. } = shared.config;
        let term = &self.memory.term;
        let suspects = |voter| {
            if voter == node {
                return self.suspects(shared);
            }
            let peer = self.peers.get(&voter).filter(|peer| peer.stamp.epoch == term.stamp.epoch);
            peer.is_some_and(|peer| peer.suspects) && shared.is_alive(voter)
        };
        term.has_ended
            || self.primary.is_none()
                && ballot::has_failed(&term.electorate(&shared.layout), node, suspects, vote_rules)
    }

    /// The user's report, if it reflects the current assignment.
    pub(super) fn current_report(&self) -> Option<&CopyReport> {
        self.report.as_ref().filter(|report| report.serial == self.assignment.serial)
    }

    /// The data on this host.
    pub(super) fn holding(&self) -> Holding {
        match (self.assignment.role, self.current_report()) {
            (Role::None, _) => Holding::Empty,
            (Role::Idle, Some(report)) => report.progress.map_or(Holding::Empty, Holding::At),
            (Role::Idle | Role::Replica | Role::Primary, _) => Holding::Changing,
        }
    }

    pub(super) fn status<R>(&self, shared: &Shared<R>) -> Status {
        let is_leading = self.assignment.role == Role::Primary;
        Status {
            shard: self.memory.shard,
            term: self.memory.term.clone(),
            voted: self.memory.voted,
            suspects: self.suspects(shared),
            holding: self.holding(),
            lease_start_ns: is_leading.then(|| shared.user_now.as_nanos()),
        }
    }

    /// Acts on the inputs since the last review. Returns whether the assignment has changed.
    pub(super) fn review<R: Rules + VoteRules>(
        &mut self,
        shared: &mut Shared<R>,
        random: &mut Random,
    ) -> bool {
        self.peers.retain(|host, _| shared.is_alive(*host));
        let is_assigned = self.assignment.epoch == self.memory.term.stamp.epoch;
        // The reports and the holding describe the published assignment, so a new epoch is
        // published before anything is concluded from them.
        if is_assigned && self.assignment.serial > 0 {
            self.lead(shared);
            self.campaign(shared, random);
        }
        let has_changed = self.assign(shared);
        let announced = (self.suspects(shared), self.holding());
        shared.must_beat |= announced != self.announced;
        self.announced = announced;
        has_changed
    }

    fn role<R>(&self, shared: &Shared<R>, is_vacant: bool) -> Role {
        if let Some(primary) = &self.primary {
            return if primary.is_resigning() { Role::Idle } else { Role::Primary };
        }
        let node = shared.config.node;
        let has_data = self.assignment.role != Role::None
            && self.report.as_ref().is_some_and(|report| report.progress.is_some());
        let is_listed =
            self.placed.contains(&node) || self.memory.term.holders().any(|host| host == node);
        match (is_listed, is_vacant) {
            (true, false) => Role::Replica,
            (true, true) => Role::Idle,
            // Without a primary, this copy may be the last one.
            (false, true) if has_data => Role::Idle,
            (false, _) => Role::None,
        }
    }

    /// Updates the assignment, and returns whether it has changed.
    fn assign<R: VoteRules>(&mut self, shared: &Shared<R>) -> bool {
        let is_vacant = self.is_vacant(shared);
        let role = self.role(shared, is_vacant);
        let Self { memory: ShardMemory { term, .. }, assignment: old, placed, .. } = &*self;
        let leading = self.primary.as_ref().filter(|_| role == Role::Primary);
        let handover_to = leading.and_then(Primary::handover_to);
        let epoch = term.stamp.epoch;
        let is_same_job =
            old.serial > 0 && (old.role, old.epoch, old.handover_to) == (role, epoch, handover_to);
        let primary = term.primary.filter(|_| !is_vacant && role != Role::Idle);
        let lease = leading.and_then(Primary::lease);
        let recorded = leading.map_or(0, Primary::recorded);
        let unplaced = term.primary.filter(|primary| !placed.contains(primary));
        let copies = placed.iter().copied().chain(unplaced);
        if is_same_job
            && (old.primary, old.lease, old.recorded) == (primary, lease, recorded)
            && old.in_sync == term.in_sync
            && old.copies.iter().copied().eq(copies.clone())
            && old.voters.iter().copied().eq(term.voters.iter())
        {
            return false;
        }
        self.assignment = Assignment {
            shard: old.shard,
            serial: old.serial + u64::from(!is_same_job),
            epoch,
            primary,
            role,
            lease,
            copies: copies.collect(),
            in_sync: term.in_sync.clone(),
            recorded,
            handover_to,
            loss: term.loss,
            voters: term.voters.iter().collect(),
        };
        true
    }
}
