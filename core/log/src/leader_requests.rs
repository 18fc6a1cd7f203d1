//! The requests that a leader serves: proposals, linearizable reads and leadership transfers.
//!
//! The protocol decides when proposals are appended, when its commit index is current, and how a
//! successor takes over. "Thesis" refers to Ongaro's thesis on Raft.

use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Event, Index, Refusal};
use synod_engine::{Instant, NodeId, Token};

use crate::confirmers::Confirmers;
use crate::{
    Effects, Followers, Forwarded, Lanes, Numbered, Owner, Promise, Promises, Proposals,
    ReadAnswer, ReadId, ReadRound, Reads, Replica, SharedMessage, SharedTimer, Successor, Takeover,
    TakeoverTarget, Transfer,
};

/// The pending requests of the leader of one epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct LeaderRequests {
    epoch: Epoch,
    /// Proposals that wait to be appended or committed.
    pub proposals: Proposals,
    /// Bytes of entries that are appended but not committed, or not durable locally.
    pub open_bytes: usize,
    /// Reads that wait for a confirmation of the leadership.
    pub reads: Reads,
    /// The followers' lease promises.
    pub promises: Promises,
    /// The transfer in progress. The engine appends no proposals until it ends.
    pub transfer: Option<Transfer>,
    confirmers: Confirmers,
    lanes: Lanes,
    takeover: Takeover,
}

impl LeaderRequests {
    pub fn new(replica: &Replica, epoch: Epoch) -> Self {
        Self {
            epoch,
            proposals: Proposals::default(),
            open_bytes: 0,
            reads: Reads::default(),
            promises: Promises::new(&replica.settings.timing),
            transfer: None,
            confirmers: Confirmers::default(),
            lanes: Lanes::default(),
            takeover: Takeover::default(),
        }
    }

    /// Queues a command to append at the next flush.
    pub fn propose(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        token: Token,
        command: Bytes,
    ) {
        match self.admit(replica, &command) {
            Ok(()) => self.proposals.gather(Owner::User(token), command),
            Err(refusal) => effects.emit_now(Event::Refused { token, refusal }),
        }
    }

    /// Queues the proposals that a follower forwarded, or refuses them all with `refusal`.
    pub fn forwarded(
        &mut self,
        replica: &Replica,
        from: NodeId,
        commands: Numbered<Bytes>,
        refusal: Option<Refusal>,
    ) {
        let Numbered { lane, first, items } = commands;

        // A duplicate must not be appended. It must not be refused either, because the first copy
        // may take effect.
        let is_new = self.lanes.take(from, lane, first, items.len() as u64);
        if !is_new && replica.settings.rules.forwarded_once {
            return;
        }

        for (number, command) in (first..).zip(items) {
            let forwarded = Forwarded { from, lane, number };
            match refusal.or_else(|| self.admit(replica, &command).err()) {
                None => self.proposals.gather(Owner::Peer(forwarded), command),
                Some(refusal) => self.lanes.refuse(forwarded, refusal),
            }
        }
    }

    /// Checks whether a command can be accepted now.
    fn admit(&self, replica: &Replica, command: &[u8]) -> Result<(), Refusal> {
        let bounds = &replica.settings.bounds;
        bounds.admit(command)?;

        // Replication, the state machine and snapshots can each stall. Without these limits, the
        // entries that wait for them would fill the memory or the disk.
        let pending_bytes = self.open_bytes + self.proposals.gathered_bytes();
        let replication_lags = pending_bytes > bounds.max_uncommitted_bytes;
        if replication_lags || replica.applying_lags() || replica.is_log_full() {
            return Err(Refusal::Busy);
        }
        Ok(())
    }

    /// Answers the forwarded proposals that were appended or refused. Call it before sending the
    /// entries: a follower must know a proposal's index before it commits that index.
    pub fn answer_forwarded(&mut self, effects: &mut dyn Effects) {
        for (follower, lane, first, items) in self.lanes.receipts(self.proposals.placed()) {
            let answers = Numbered { lane, first, items };
            effects.send_now(follower, self.epoch, SharedMessage::Forwarded(answers));
        }
    }

    /// Queues a linearizable read for the next round.
    pub fn read(&mut self, replica: &Replica, effects: &mut dyn Effects, token: Token) {
        if let Err(refusal) = self.reads.ask(token, replica.settings.bounds.max_pending_reads) {
            effects.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Queues a follower's read-index request for the next round.
    pub fn read_asked(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        from: NodeId,
        id: ReadId,
    ) {
        let max_pending = replica.settings.bounds.max_pending_reads;
        if let Err(result) = self.reads.ask_for(from, id, max_pending) {
            effects.send_now(from, self.epoch, SharedMessage::ReadIndexReply(id, result));
        }
    }

    /// Answers the waiting reads that need no round, and returns a round for followers to confirm.
    /// The commit index must cover everything that earlier leaders committed. Call
    /// [`answer_reads`](Self::answer_reads) after sending the round.
    pub fn start_reads(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
    ) -> Option<ReadRound> {
        let opened = self.open_round(replica, effects);
        self.confirmers.next(replica, &self.reads, opened)
    }

    fn open_round(&mut self, replica: &Replica, effects: &mut dyn Effects) -> Option<u64> {
        if !self.reads.has_waiting() {
            return None;
        }

        // While the lease holds, no other leader exists that could have committed more (thesis
        // §6.4.1).
        if self.promises.hold(replica.settings.node, replica.members.quorum(), effects.now()) {
            answer(effects, self.epoch, self.reads.without_round(replica.commit));
            return None;
        }

        // A follower sends its request after its reads arrived, and names its epoch in it. For those
        // reads, the request proves as much as a confirmation from that follower.
        let completes_quorum = |asker: NodeId| {
            let confirms = |node| node == replica.settings.node || node == asker;
            replica.members.quorum().is_quorum(confirms)
        };
        let confirmed = self.reads.confirmed_by_asker(replica.commit, completes_quorum);
        answer(effects, self.epoch, confirmed);

        // This leader may have been deposed without knowing it. Only answers to a round that starts
        // after the reads arrived can rule that out (thesis §6.4).
        let round = self.reads.open_round(replica.commit)?;
        self.promises.asked(round, effects.now());
        Some(round)
    }

    /// Handles [`SharedTimer::Read`]: the followers that were asked first are late.
    pub fn read_timeout(&mut self) {
        self.confirmers.timeout();
    }

    /// The round that a heartbeat asks to confirm.
    pub fn heartbeat_round(&mut self, now: Instant) -> u64 {
        // Repeating the newest round makes up for lost requests and confirmations.
        if !self.promises.are_used() {
            return self.reads.newest_round();
        }

        // Promises count from when their round was sent, so only a new round extends the lease.
        let round = self.reads.open_empty_round();
        self.promises.asked(round, now);
        round
    }

    /// Records a follower's promise, in answer to `round`, to elect no other leader for `promise_ms`.
    pub fn promised(
        &mut self,
        replica: &Replica,
        now: Instant,
        node: NodeId,
        round: u64,
        promise_ms: u64,
    ) {
        let promise = Promise { node, round, lasting: Duration::from_millis(promise_ms) };
        self.promises.promised(replica.settings.rules.lease, now, promise);
    }

    /// Answers the reads of every round that a majority confirmed.
    pub fn answer_reads(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        followers: &dyn Followers,
    ) {
        // The leader confirms every round itself: it would have stepped down on joining a later
        // epoch.
        let round = |node| {
            if node == replica.settings.node || !replica.settings.rules.read_is_confirmed {
                u64::MAX
            } else {
                followers.round(node)
            }
        };
        if let Some(confirmed) = replica.members.quorum().reached(round) {
            answer(effects, self.epoch, self.reads.confirmed(confirmed));
            self.confirmers.confirmed(replica, effects, followers, &self.reads, confirmed);
        }
    }

    /// Transfers leadership to `successor`, or to the best eligible member: see
    /// [`Transfer::choose`]. The leader's log ends at `last`.
    pub fn transfer_asked(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        followers: &dyn Followers,
        last: Index,
        token: Token,
        successor: Option<NodeId>,
    ) {
        if successor == Some(replica.settings.node) {
            return effects.emit_now(Event::Transferred { token });
        }

        let eligible = replica.successors(followers);
        match Transfer::choose(self.transfer.as_ref(), successor, eligible, last) {
            Ok(successor) => self.begin_transfer(replica, effects, successor, Some(token)),
            Err(refusal) => effects.emit_now(Event::Refused { token, refusal }),
        }
    }

    /// Starts a transfer. `token` is the user's request, or `None` if the leader starts it.
    pub fn begin_transfer(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        successor: NodeId,
        token: Option<Token>,
    ) {
        assert_ne!(successor, replica.settings.node, "a leader does not succeed itself");
        let is_asked = self.transfer.as_ref().is_some_and(Transfer::is_asked);
        assert!(!is_asked, "a user's transfer ends before the next one begins");

        // Proposals wait during a transfer, so a failed successor must not block them for longer
        // than an election would (thesis §3.10).
        effects.set_timer(SharedTimer::Transfer, replica.settings.timing.election_timeout_min());
        self.transfer = Some(Transfer::to(successor, token));
    }

    /// Handles [`SharedTimer::Transfer`]: abandons the transfer. This node remains leader.
    pub fn give_up_transfer(&mut self, effects: &mut dyn Effects) {
        effects.emit_all_now(self.transfer.take().and_then(Transfer::give_up));
    }

    /// Counts a heartbeat. Starts a transfer if a voter of higher priority has waited long enough.
    pub fn heartbeat(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        followers: &dyn Followers,
    ) {
        // The heartbeat has taken the newest round to all followers. Choosing again finds one that
        // has become faster.
        self.confirmers.reset(effects, &self.reads);

        // The request to take over has no reply, so it is repeated in case it was lost.
        if let Some(transfer) = &mut self.transfer {
            transfer.call_again();
        }

        let Some(wait_ms) = replica.settings.priority_takeover_ms else { return };
        let heartbeats = wait_ms.div_ceil(replica.settings.timing.heartbeat_ms);
        let target = replica.takeover_target(followers);
        if let Some(target) = self.takeover.heartbeat(target, heartbeats, self.transfer.as_ref()) {
            self.begin_transfer(replica, effects, target, None);
        }
    }

    /// Cancels a request. A proposal that is not appended yet never takes effect. An appended one
    /// ends normally.
    pub fn cancel(&mut self, effects: &mut dyn Effects, token: Token) {
        if let Some(transfer) = self.transfer.take_if(|transfer| transfer.is_for(token)) {
            effects.cancel_timer(SharedTimer::Transfer);
            effects.emit_all_now(transfer.cancel());
        } else if self.proposals.cancel(token) || self.reads.cancel(token) {
            effects.emit_now(Event::Refused { token, refusal: Refusal::Cancelled });
        }
    }

    /// Ends all requests when leadership ends. Refusals name `leader`. A pending transfer is
    /// returned instead, since it may have succeeded.
    pub fn retire(mut self, effects: &mut dyn Effects, leader: Option<NodeId>) -> Option<Transfer> {
        self.confirmers.reset(effects, &self.reads);

        // Queued proposals and reads have had no effect, so the user can safely retry them.
        effects.emit_all_now(self.proposals.refuse(leader));
        effects.emit_all_now(self.reads.refuse(leader));

        // The next leader may commit an appended proposal or replace it.
        effects.emit_all_now(self.proposals.lose());
        self.transfer
    }
}

impl Replica {
    /// The members that are eligible to succeed this node as leader.
    pub fn successors(&self, followers: &dyn Followers) -> impl Iterator<Item = Successor> + Clone {
        self.members.successors(self.settings.node, move |node| followers.standing(node))
    }

    /// The best voter of a higher priority than this node's, if takeovers are enabled.
    pub fn takeover_target(&self, followers: &dyn Followers) -> Option<TakeoverTarget> {
        self.settings.priority_takeover_ms?;
        TakeoverTarget::among(self.successors(followers), self.members.priority(self.settings.node))
    }
}

/// Delivers read results to the local user and to followers.
fn answer(effects: &mut dyn Effects, epoch: Epoch, answers: impl Iterator<Item = ReadAnswer>) {
    answers.for_each(|answer| match answer {
        ReadAnswer::User(event) => effects.emit_now(event),
        ReadAnswer::Node { node, id, result } => {
            effects.send_now(node, epoch, SharedMessage::ReadIndexReply(id, result));
        }
    });
}
