//! The requests of a follower's user: linearizable reads and forwarded proposals.
//!
//! For a read, the leader supplies the read index and the local state machine answers (Raft's thesis
//! §6.4; ZooKeeper's `sync`). The read is ready once all entries up to that index are reported as
//! committed. It is refused if the leader refuses it, is lost, or stays silent.
//!
//! A proposal ends in one of three ways. It is committed when this node reports its
//! entry. It is refused if the leader refuses it or it was never sent. Its outcome is unknown if the
//! leader or the answer is lost.

use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Epoch, Event, Index, Refusal};
use synod_engine::{NodeId, Token};

use crate::{
    Answer, Effects, FollowerReads, Forwards, Numbered, ReadId, ReadResult, Replica, SharedMessage,
    SharedTimer, Transfer,
};

/// A follower's pending requests. The engine passes on answers only from its current leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FollowerRequests {
    /// A transfer that this node started as leader, pending until the next leader is known.
    pub transfer: Option<Transfer>,
    reads: FollowerReads,
    forwards: Forwards,
}

impl FollowerRequests {
    /// Queues a linearizable read. The next flush requests its index from the leader.
    pub fn read(&mut self, replica: &Replica, effects: &mut dyn Effects, token: Token) {
        if let Err(refusal) = self.reads.ask(token, replica.settings.bounds.max_pending_reads) {
            effects.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Queues a command for the next flush to forward, or redirects the user to `leader`.
    pub fn forward(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        leader: Option<NodeId>,
        token: Token,
        command: Bytes,
    ) {
        let queued = if replica.settings.forward_proposals && leader.is_some() {
            self.forwards.gather(token, command, &replica.settings.bounds)
        } else {
            Err(Refusal::NotLeader { leader })
        };
        if let Err(refusal) = queued {
            effects.emit_now(Event::Refused { token, refusal });
        }
    }

    /// Sends the queued reads and proposals to the leader of `epoch`.
    pub fn flush(
        &mut self,
        replica: &mut Replica,
        effects: &mut dyn Effects,
        leader: NodeId,
        epoch: Epoch,
    ) {
        // One read index serves all reads that arrived before it was requested.
        if let Some(id) = self.reads.next(&mut replica.read_ids, effects.random()) {
            effects.send_now(leader, epoch, SharedMessage::ReadIndex(id));
            self.time_reads(replica, effects);
        }

        let max_bytes = replica.settings.bounds.max_append_bytes;
        while let Some((lane, first, items)) = self.forwards.parcel(effects.random(), max_bytes) {
            let commands = Numbered { lane, first, items };
            effects.send_now(leader, epoch, SharedMessage::Forward(commands));
        }
        self.time_forwards(replica, effects);
    }

    pub fn reads_answered(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        id: ReadId,
        result: ReadResult,
    ) {
        let fresh_only = replica.settings.rules.read_answer_is_fresh;
        effects.emit_all_now(self.reads.answered(id, result, fresh_only));

        // The read index may be committed here already. An idle group would bring no later commit.
        self.answer_reads(replica, effects);
    }

    /// Completes the reads whose index is committed.
    pub fn answer_reads(&mut self, replica: &Replica, effects: &mut dyn Effects) {
        effects.emit_all_now(self.reads.ready(replica.commit));
    }

    pub fn forwards_answered(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        answers: Numbered<Answer>,
    ) {
        let Numbered { lane, first, items } = answers;
        effects.emit_all_now(self.forwards.answered(lane, first, items, replica.commit));
    }

    pub fn has_proposals(&self) -> bool {
        !self.forwards.is_empty()
    }

    /// Removes and returns the proposals up to `last`, which are committed.
    pub fn committed(&mut self, last: Index) -> Vec<(Index, Token)> {
        self.forwards.committed(last)
    }

    /// Ends the proposals that an installed snapshot covers. This node never applies their entries,
    /// so it has no results for them.
    pub fn snapshot_installed(&mut self, replica: &Replica, effects: &mut dyn Effects) {
        effects.emit_all_now(self.forwards.passed(replica.commit));
    }

    /// Handles [`SharedTimer::Read`]: schedules a retry, or refuses the reads and names `leader`.
    pub fn read_timeout(
        &mut self,
        replica: &Replica,
        effects: &mut dyn Effects,
        leader: Option<NodeId>,
    ) {
        let timing = &replica.settings.timing;
        let timeout_heartbeats = timing.election_timeout_max_ms.div_ceil(timing.heartbeat_ms);
        effects.emit_all_now(self.reads.heartbeat_passed(timeout_heartbeats, leader));
        self.time_reads(replica, effects);
    }

    /// Handles [`SharedTimer::Forward`]: ends the proposals whose answer has timed out.
    pub fn forward_timeout(&mut self, replica: &Replica, effects: &mut dyn Effects) {
        effects.emit_all_now(self.forwards.heartbeat_passed());
        self.time_forwards(replica, effects);
    }

    /// Handles a broken link to the leader. Refusals name `leader`.
    pub fn link_closed(&mut self, effects: &mut dyn Effects, leader: Option<NodeId>) {
        // A read has no effect, so refusing it is always correct. An unanswered proposal may have
        // been appended, so its outcome is unknown.
        effects.emit_all_now(self.reads.refuse(leader));
        effects.emit_all_now(self.forwards.lose());
    }

    /// Cancels a request. A proposal that was already sent ends normally.
    pub fn cancel(&mut self, effects: &mut dyn Effects, token: Token) {
        if let Some(transfer) = self.transfer.take_if(|transfer| transfer.is_for(token)) {
            effects.emit_all_now(transfer.cancel());
        } else if self.reads.cancel(token) || self.forwards.cancel(token) {
            effects.emit_now(Event::Refused { token, refusal: Refusal::Cancelled });
        }
    }

    /// Ends all reads and proposals, because the leader or its epoch changed. Refusals name `leader`.
    pub fn end(&mut self, effects: &mut dyn Effects, leader: Option<NodeId>) {
        effects.emit_all_now(self.reads.refuse(leader));

        // Even a proposal with a known index ends: the next leader may commit another entry there.
        if self.forwards.is_timed() {
            effects.cancel_timer(SharedTimer::Forward);
        }
        effects.emit_all_now(self.forwards.end(leader));
    }

    /// Ends all requests when the node leaves the role. A pending transfer is returned instead,
    /// since it may have succeeded.
    pub fn retire(mut self, effects: &mut dyn Effects, leader: Option<NodeId>) -> Option<Transfer> {
        if self.reads.is_timed() {
            effects.cancel_timer(SharedTimer::Read);
        }
        self.end(effects, leader);
        self.transfer
    }

    fn time_reads(&mut self, replica: &Replica, effects: &mut dyn Effects) {
        if self.reads.starts_timer() {
            effects.set_timer(SharedTimer::Read, replica.settings.timing.heartbeat());
        }
    }

    fn time_forwards(&mut self, replica: &Replica, effects: &mut dyn Effects) {
        if self.forwards.starts_timer() {
            effects.set_timer(SharedTimer::Forward, replica.settings.timing.heartbeat());
        }
    }
}
