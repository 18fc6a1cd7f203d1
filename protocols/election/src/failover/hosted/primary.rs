//! The primary's work: its lease, changes of its term, and handing over.

use core::time::Duration;

use synod_engine::quorum::Voters;
use synod_engine::{Instant, NodeId, SmallMap};

use super::shard::{Shard, Shared};
use super::{Grant, Rules, Term};

/// Number of heartbeats without a renewed lease after which a primary no longer changes its term.
/// A primary that can send but not receive must not declare its successor out of sync.
const MAX_BEATS_TO_CHANGE: u64 = 3;

/// The state of a host that has won the current epoch.
#[derive(Clone, Hash)]
pub(super) struct Primary {
    phase: Phase,
    elected_at: Instant,
    /// The highest version and lease start that each host has granted.
    grants: SmallMap<NodeId, (u64, u64)>,
    /// The latest lease start that a majority has granted, in the user's clock.
    lease_start_ns: Option<u64>,
    /// The end of the lease that the user may use.
    lease: Option<Instant>,
    /// Heartbeats since the lease was renewed. Unlike time, they do not pass while the host stalls.
    unanswered_beats: u64,
    /// The version of the user's in-sync set that the term holds.
    proposed: u64,
    /// The version of the user's in-sync set that a majority holds.
    recorded: u64,
    next_handover_at: Instant,
}

#[derive(Clone, Copy, Hash)]
enum Phase {
    Leading,
    /// Writes are paused until the successor has all of them.
    HandingOver {
        successor: NodeId,
        deadline: Instant,
    },
    /// The term ends once the user confirms that its copy is idle.
    Resigning {
        successor: Option<NodeId>,
    },
}

impl Primary {
    pub(super) fn new<R>(shared: &Shared<R>) -> Self {
        Self {
            phase: Phase::Leading,
            elected_at: shared.now,
            grants: SmallMap::new(),
            lease_start_ns: None,
            lease: None,
            unanswered_beats: 0,
            proposed: 0,
            recorded: 0,
            next_handover_at: shared.now + shared.config.pause(),
        }
    }

    pub(super) fn is_resigning(&self) -> bool {
        matches!(self.phase, Phase::Resigning { .. })
    }

    pub(super) fn handover_to(&self) -> Option<NodeId> {
        match self.phase {
            Phase::HandingOver { successor, .. } => Some(successor),
            Phase::Leading | Phase::Resigning { .. } => None,
        }
    }

    pub(super) fn lease(&self) -> Option<Instant> {
        self.lease
    }

    pub(super) fn recorded(&self) -> u64 {
        self.recorded
    }
}

impl Shard {
    /// Counts a heartbeat interval.
    pub(super) fn tick(&mut self) {
        if let Some(primary) = &mut self.primary {
            primary.unanswered_beats += 1;
        }
    }

    pub(super) fn count_grant(&mut self, from: NodeId, grant: Grant) {
        let epoch = self.memory.term.stamp.epoch;
        if let Some(primary) = self.primary.as_mut().filter(|_| grant.stamp.epoch == epoch) {
            let (version, lease_start_ns) = primary.grants.entry(from).or_default();
            *version = grant.stamp.version.max(*version);
            *lease_start_ns = grant.lease_start_ns.max(*lease_start_ns);
        }
    }

    /// Ends this host's term. The user must have stopped running commands.
    pub(super) fn end_term<R>(&mut self, shared: &mut Shared<R>, successor: Option<NodeId>) {
        self.change_term(shared, |term| (term.has_ended, term.successor) = (true, successor));
    }

    fn change_term<R>(&mut self, shared: &mut Shared<R>, change: impl FnOnce(&mut Term)) {
        change(&mut self.memory.term);
        self.memory.term.stamp.version += 1;
        shared.must_persist = true;
        shared.must_beat = true;
    }

    /// Does the primary's work, if this host is the primary.
    pub(super) fn lead<R: Rules>(&mut self, shared: &mut Shared<R>) {
        let Some(mut primary) = self.primary.take() else { return };
        if let Phase::Resigning { successor } = primary.phase {
            if self.current_report().is_some() {
                return self.end_term(shared, successor);
            }
        } else {
            let is_committed = self.renew_lease(shared, &mut primary);
            let is_stable = is_committed && primary.unanswered_beats <= MAX_BEATS_TO_CHANGE;
            primary.phase = self.next_phase(shared, &mut primary, is_stable);
            if is_stable || !shared.config.rules.majority_records_in_sync() {
                self.update_term(shared, &mut primary);
            }
        }
        self.primary = Some(primary);
    }

    /// Evaluates the grants. Returns whether the current term is committed.
    fn renew_lease<R: Rules>(&self, shared: &Shared<R>, primary: &mut Primary) -> bool {
        let (config, term) = (&shared.config, &self.memory.term);
        // The assignment is held until the term is durable here, so this host counts at once.
        primary.grants.insert(config.node, (term.stamp.version, shared.user_now.as_nanos()));
        let voters = term.electorate(&shared.layout);
        let granted = |voter| primary.grants.get(&voter).copied();
        let start_ns = voters.reached(|voter| granted(voter).map(|(_, start)| start)).flatten();
        let version = voters.reached(|voter| granted(voter).map(|(version, _)| version)).flatten();
        // The user answers a new lease with a report, which is all that a sole voter needs for the
        // next lease. Without waiting for a heartbeat, the two would keep a processor busy.
        let must_wait = voters.is_quorum(|voter| voter == config.node)
            && primary.lease_start_ns.is_some()
            && primary.unanswered_beats == 0;
        if start_ns > primary.lease_start_ns && !must_wait {
            primary.lease_start_ns = start_ns;
            primary.unanswered_beats = 0;
        }
        let is_committed = version == Some(term.stamp.version);
        if is_committed || !config.rules.majority_records_in_sync() {
            primary.recorded = primary.proposed;
        }
        // Each epoch starts without in-sync replicas. A live replica gets time to
        // join before the first write, which would otherwise exist on this host only.
        let awaits_replica = primary.lease.is_none()
            && (term.in_sync.is_empty() || !is_committed)
            && self.placed.iter().any(|host| *host != config.node && shared.is_alive(*host))
            && shared.now.since(primary.elected_at) < config.pause();
        if !awaits_replica {
            let length_ms = if config.rules.lease_expires() { config.lease_ms } else { 1 << 32 };
            let end = |start_ns| Instant::from_nanos(start_ns) + Duration::from_millis(length_ms);
            primary.lease = primary.lease_start_ns.map(end);
        }
        is_committed
    }

    fn next_phase<R>(&self, shared: &Shared<R>, primary: &mut Primary, is_stable: bool) -> Phase {
        let (config, term) = (&shared.config, &self.memory.term);
        // A host that has voted in a later epoch grants no more leases in this one. A new election
        // makes it count again.
        let is_outvoted = self.peers.values().any(|peer| peer.voted > term.stamp.epoch);
        if is_outvoted || primary.unanswered_beats * config.heartbeat_ms > config.timeout_ms {
            return Phase::Resigning { successor: Some(config.node) };
        }
        let ready = self.current_report().and_then(|report| report.handover_ready);
        match primary.phase {
            Phase::Leading if is_stable && shared.now >= primary.next_handover_at => {
                let deadline = shared.now + config.pause();
                self.successor(shared)
                    .map_or(Phase::Leading, |successor| Phase::HandingOver { successor, deadline })
            }
            Phase::HandingOver { successor, .. } if ready == Some(successor) => {
                Phase::Resigning { successor: Some(successor) }
            }
            Phase::HandingOver { deadline, .. } if shared.now >= deadline => {
                primary.next_handover_at = shared.now + 2 * config.timeout();
                Phase::Leading
            }
            phase => phase,
        }
    }

    /// A replica that the layout prefers to this host, and that could take over now.
    fn successor<R>(&self, shared: &Shared<R>) -> Option<NodeId> {
        let (report, term) = (self.current_report()?, &self.memory.term);
        let mut preferred =
            self.placed.iter().copied().take_while(|host| *host != shared.config.node);
        preferred.find(|host| {
            report.caught_up.contains(host)
                && self.peers.get(host).is_some_and(|peer| !peer.suspects)
                && term.in_sync.contains(host)
        })
    }

    /// Makes one change that brings the term closer to the user's report and to the layout.
    fn update_term<R>(&mut self, shared: &mut Shared<R>, primary: &mut Primary) {
        let (version, is_safe) = (shared.layout.version, shared.layout.is_safe);
        let wanted = self.current_report().map(|report| &report.wanted);
        if let Some(wanted) = wanted.filter(|wanted| wanted.version > primary.proposed).cloned() {
            primary.proposed = wanted.version;
            self.change_term(shared, |term| {
                term.in_sync = wanted.replicas;
                term.layout_version = version.max(term.layout_version);
            });
        } else if version < self.memory.term.layout_version {
            // An earlier primary knew a later layout.
        } else if self.memory.term.is_safe != is_safe {
            self.change_term(shared, |term| {
                (term.is_safe, term.layout_version) = (is_safe, version);
            });
        } else if let Some(voters) = self.next_voters(shared, primary) {
            self.change_term(shared, |term| (term.voters, term.layout_version) = (voters, version));
        }
    }

    /// The voters without one that has left the cluster, or with one more of its hosts.
    fn next_voters<R>(&self, shared: &Shared<R>, primary: &Primary) -> Option<Voters> {
        let hosts = &shared.layout.hosts;
        let voters = self.memory.term.electorate(&shared.layout);
        let is_active = |host: NodeId| primary.grants.contains_key(&host) && shared.is_alive(host);
        let has_left = |voter: &NodeId| !hosts.contains(voter) && *voter != shared.config.node;
        let next: Voters = if let Some(leaver) = voters.iter().find(has_left) {
            voters.iter().filter(|voter| *voter != leaver).collect()
        } else if let Some(new) =
            hosts.iter().find(|new| !voters.contains(**new) && is_active(**new))
        {
            voters.iter().chain([*new]).collect()
        } else if *voters != self.memory.term.voters {
            voters.into_owned()
        } else {
            return None;
        };
        next.is_quorum(is_active).then_some(next)
    }
}
