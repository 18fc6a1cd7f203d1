//! The election of a vacant shard: which copy may stand and when, and the votes.

use alloc::vec::Vec;

use synod_engine::quorum::Voters;
use synod_engine::{Instant, NodeId, Random, SmallSet};

use super::message::Holding;
use super::primary::Primary;
use super::shard::{Shard, Shared};
use super::{Config, Loss, Message, Role, Rules, Stamp, Term};
use crate::failover::ballot::{self, Ballot};
use crate::failover::{Cause, Progress, Rules as VoteRules};

/// Factor by which the random delay grows after a failed election. Turns are noticed only at the
/// next input, so the usual delay may not separate candidates whose timers run in step.
const RETRY_FACTOR: u32 = 4;

/// The state of a copy that may be elected.
#[derive(Clone, Hash)]
pub(super) enum Candidacy {
    /// Waits until this time, plus a delay for its rank.
    Waiting { turn_at: Instant },
    /// Asks for votes.
    Standing { epoch: u64, votes: SmallSet<NodeId>, deadline: Instant },
}

/// Whether a copy may be elected.
enum Eligibility {
    No,
    /// Electing the copy would accept this loss.
    Yes(Option<Loss>),
}

impl Shard {
    /// Stands for election when this copy's turn has come, and takes over once elected.
    pub(super) fn campaign<R: Rules + VoteRules>(
        &mut self,
        shared: &mut Shared<R>,
        random: &mut Random,
    ) {
        let Eligibility::Yes(loss) = self.eligibility(shared) else {
            self.candidacy = None;
            return;
        };
        let (now, stand) = (shared.now, shared.config.stand());
        let mut wait =
            |stand| Candidacy::Waiting { turn_at: now + ballot::first_turn(stand, random) };
        let mut candidacy = match self.candidacy.take() {
            None if self.first_candidate() == Some(shared.config.node) => {
                Candidacy::Waiting { turn_at: now }
            }
            Some(Candidacy::Standing { deadline, .. }) if now >= deadline => {
                wait(RETRY_FACTOR * stand)
            }
            Some(candidacy) => candidacy,
            None => wait(stand),
        };
        if let Candidacy::Waiting { turn_at } = candidacy
            && now >= turn_at + ballot::rank_delay(stand, self.rank(shared))
        {
            let voted =
                self.peers.values().map(|peer| peer.voted).fold(self.memory.voted, u64::max);
            let epoch = voted.max(self.memory.term.stamp.epoch) + 1;
            let deadline = now + shared.config.timeout();
            candidacy = Candidacy::Standing { epoch, votes: SmallSet::new(), deadline };
            shared.must_beat = true;
        }
        if let Candidacy::Standing { epoch, votes, .. } = &candidacy
            && self.wins(shared, *epoch, votes)
        {
            return self.take_over(shared, *epoch, loss);
        }
        self.candidacy = Some(candidacy);
    }

    /// The host that should stand first.
    fn first_candidate(&self) -> Option<NodeId> {
        let term = &self.memory.term;
        if term.primary.is_none() { self.placed.first().copied() } else { term.successor }
    }

    /// The number of live hosts that should stand before this one.
    fn rank<R>(&self, shared: &Shared<R>) -> u32 {
        let (node, own) = (shared.config.node, self.holding());
        let is_equal = |host: &NodeId| self.peers.get(host).is_some_and(|peer| peer.holding == own);
        let favoured = match self.first_candidate() {
            Some(successor) => usize::from(successor != node),
            // Equal copies take turns in the order of their ids.
            None => self.placed.iter().filter(|host| **host < node && is_equal(host)).count(),
        };
        (self.better_copies().count() + favoured) as u32
    }

    /// The live hosts that have reported more data than this host has.
    fn better_copies(&self) -> impl Iterator<Item = NodeId> + '_ {
        let progress = |holding| match holding {
            Holding::At(progress) => Some::<Progress>(progress),
            Holding::Changing | Holding::Empty => None,
        };
        let own = progress(self.holding());
        let better = self.peers.iter().filter(move |(_, peer)| progress(peer.holding) > own);
        better.map(|(host, _)| *host)
    }

    /// The data on `host`, if it has reported about the current term.
    fn holding_of<R>(&self, shared: &Shared<R>, host: NodeId) -> Holding {
        if host == shared.config.node {
            return self.holding();
        }
        let peer = self.peers.get(&host).filter(|peer| peer.stamp == self.memory.term.stamp);
        peer.map_or(Holding::Changing, |peer| peer.holding)
    }

    /// Whether `host` has every acknowledged write, if it has this data.
    fn is_in_sync(&self, host: NodeId, holding: Holding) -> bool {
        let term = &self.memory.term;
        let Holding::At(progress) = holding else { return false };
        term.primary == Some(host)
            || term.in_sync.contains(&host) && progress.epoch.0 == term.stamp.epoch
    }

    fn eligibility<R: Rules + VoteRules>(&self, shared: &Shared<R>) -> Eligibility {
        let Config { node, rules, .. } = shared.config;
        let (term, own) = (&self.memory.term, self.holding());
        if self.assignment.role != Role::Idle
            || own == Holding::Changing
            || !self.is_vacant(shared)
            || !term.electorate(&shared.layout).is_quorum(|voter| shared.is_alive(voter))
        {
            return Eligibility::No;
        }
        let has_reported = |host| self.holding_of(shared, host) != Holding::Changing;
        if term.primary.is_none() {
            // A host that replaces the shard's last founder knows no term either. It must not
            // found the shard again, so a majority of today's hosts must agree that it is new.
            let hosts = Voters::new(shared.layout.hosts.iter().copied());
            return if hosts.is_quorum(has_reported) {
                Eligibility::Yes(None)
            } else {
                Eligibility::No
            };
        }
        let is_empty = own == Holding::Empty;
        let needs_sync = rules.candidate_is_in_sync();
        if self.is_in_sync(node, own)
            || if is_empty { !rules.empty_copy_waits() } else { !needs_sync }
        {
            return Eligibility::Yes(None);
        }
        // Electing this copy loses data, so every host that may have a better one must be heard.
        // Outside safe mode, a host is also given up once the layout has taken its copy away.
        let may_give_up = !term.is_safe && shared.layout.version >= term.layout_version;
        let is_lost = |holder| {
            term.has_left(holder, &shared.layout)
                || may_give_up && !self.placed.contains(&holder)
                || has_reported(holder) && !self.is_in_sync(holder, self.holding_of(shared, holder))
        };
        if self.placed.iter().chain(self.peers.keys()).all(|host| has_reported(*host))
            && term.holders().all(is_lost)
            && self.better_copies().next().is_none()
        {
            Eligibility::Yes(Some(if is_empty { Loss::Everything } else { Loss::RecentWrites }))
        } else {
            Eligibility::No
        }
    }

    /// Asks the voters that have not voted for this host yet, if it stands.
    pub(super) fn request_votes<R>(&self, shared: &mut Shared<R>) {
        let Some(Candidacy::Standing { epoch, votes, .. }) = &self.candidacy else { return };
        let (shard, term) = (self.memory.shard, &self.memory.term);
        for voter in term.electorate(&shared.layout).iter() {
            if voter != shared.config.node && !votes.contains(&voter) {
                let request = Message::AuthRequest { shard, epoch: *epoch, term: term.clone() };
                shared.outbox.push((voter, request));
            }
        }
    }

    pub(super) fn answer_candidate<R: VoteRules>(
        &mut self,
        shared: &mut Shared<R>,
        candidate: NodeId,
        epoch: u64,
        term: Term,
    ) {
        let stamp = term.stamp;
        self.learn(shared, term);
        if self.ballot(shared, epoch, stamp).is_granted(shared.config.vote_rules) {
            self.memory.voted = epoch;
            shared.must_persist |= shared.config.vote_rules.vote_is_durable();
            let vote = Message::AuthAck { shard: self.memory.shard, epoch, stamp };
            shared.outbox.push((candidate, vote));
        }
    }

    fn ballot<R: VoteRules>(&self, shared: &Shared<R>, epoch: u64, stamp: Stamp) -> Ballot {
        let term = &self.memory.term;
        Ballot {
            is_voter: term.electorate(&shared.layout).contains(shared.config.node),
            round: epoch,
            last_round: self.memory.voted,
            is_current: stamp == term.stamp,
            cause: if term.has_ended { Cause::HandOver } else { Cause::Failed },
            agrees_on_failure: self.suspects(shared) && self.is_vacant(shared),
        }
    }

    pub(super) fn count_vote(&mut self, from: NodeId, voted: u64, stamp: Stamp) {
        if let Some(Candidacy::Standing { epoch, votes, .. }) = &mut self.candidacy
            && (voted, stamp) == (*epoch, self.memory.term.stamp)
        {
            votes.insert(from);
        }
    }

    /// Whether these votes, and this host's own, elect it. A candidate votes for itself only when
    /// that wins the election, so an isolated candidate does not disturb the primary later.
    fn wins<R: VoteRules>(&self, shared: &Shared<R>, epoch: u64, votes: &SmallSet<NodeId>) -> bool {
        let (term, rules) = (&self.memory.term, shared.config.vote_rules);
        let mut votes = votes.clone();
        if self.ballot(shared, epoch, term.stamp).is_granted(rules) {
            votes.insert(shared.config.node);
        }
        self.memory.voted <= epoch
            && ballot::is_elected(&term.electorate(&shared.layout), &votes, rules)
    }

    fn take_over<R>(&mut self, shared: &mut Shared<R>, epoch: u64, loss: Option<Loss>) {
        let (term, layout) = (&self.memory.term, &shared.layout);
        self.memory.term = Term {
            stamp: Stamp { epoch, version: 0 },
            primary: Some(shared.config.node),
            has_ended: false,
            successor: None,
            is_safe: layout.is_safe,
            in_sync: Vec::new(),
            voters: term.electorate(layout).into_owned(),
            layout_version: layout.version.max(term.layout_version),
            loss,
        };
        self.memory.voted = epoch;
        self.primary = Some(Primary::new(shared));
        shared.must_persist = true;
        shared.must_beat = true;
    }
}
