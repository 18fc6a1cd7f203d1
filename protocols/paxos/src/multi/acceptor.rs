//! The acceptor, which runs on every node in any role. It promises ballots, reports accepted
//! values, and accepts new ones (*Paxos Made Simple* §2.2).
//!
//! Next: `ballots.rs` for when a ballot is promised, `role/follower.rs` for accepting a leader's
//! values.

use alloc::vec::Vec;

use synod_consensus::{Batch, Index};
use synod_engine::NodeId;

use crate::Ballot;
use crate::multi::record::Record;
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules};

impl<R: Rules> State<R> {
    /// Promises to accept nothing below `ballot`.
    pub(crate) fn promise(&mut self, context: &mut Context<'_, R>, ballot: Ballot) {
        assert!(
            ballot >= self.promised || !self.rules().promises_are_kept(),
            "the promised ballot never decreases"
        );
        self.promised = ballot;

        // One record serves two purposes (§2.5): an acceptor remembers its promise, and a proposer
        // never reuses its ballot.
        let is_durable = if ballot.proposer == self.me() {
            self.rules().ballot_is_unique_across_restarts()
        } else {
            self.rules().promise_is_durable()
        };
        if is_durable {
            self.persist(context, Record::Promise(ballot));
        }
    }

    /// Sends a proposer the accepted values from instance `from` on that are not known to be
    /// chosen, as many as fit into one message.
    pub(crate) fn report(&self, context: &mut Context<'_, R>, proposer: NodeId, from: Index) {
        let mut accepted = Vec::new();
        let mut next = None;
        let mut size_bytes = 0;

        // Chosen values are left out, since they may be compacted. The candidate sees the chosen
        // index, and learns them separately.
        for run in self.slots.range(from.max(self.replica.commit.next()), self.slots.last()) {
            if size_bytes >= self.config.bounds.max_append_bytes {
                next = Some(run.first());
                break;
            }
            let head = run.head(self.config.bounds.max_append_bytes - size_bytes);
            size_bytes += head.size_bytes();
            let is_whole = head.last() == run.last();
            let after = head.last().next();
            accepted.push(head);
            if !is_whole {
                next = Some(after);
                break;
            }
        }

        let ballot = self.promised;
        let chosen = self.replica.commit;
        let promise = Message::Promise { ballot, from, accepted, next, chosen };

        // An acceptor that forgot this promise could accept a lower ballot's value, which the
        // report does not show (§2.5).
        if self.rules().promise_is_durable() {
            context.send(proposer, promise);
        } else {
            context.send_now(proposer, promise);
        }
    }

    /// Accepts the values of `batch` that are not yet accepted in the promised ballot. Values known
    /// to be chosen are left unchanged.
    pub(crate) fn accept(&mut self, context: &mut Context<'_, R>, batch: &Batch) {
        assert_eq!(
            batch.epoch(),
            self.promised.epoch(),
            "values are accepted in the promised ballot"
        );

        // A ballot has one value per instance, so a duplicate needs no second record.
        let mut from = batch.first().max(self.replica.commit.next());
        while let Some(part) = self.slots.lacking(batch, from) {
            from = part.last().next();
            self.replica.fresh_bytes += part.size_bytes();
            self.slots.put(part.clone());
            self.persist(context, Record::Accept { batch: part, chosen: self.replica.commit });
        }
    }

    /// Stores consecutive chosen values as if accepted in the promised ballot. This is safe because
    /// no proposer of that or a higher ballot can propose other values. Returns the last instance
    /// now known to be chosen.
    pub(crate) fn learn(&mut self, context: &mut Context<'_, R>, values: Vec<Batch>) -> Index {
        let mut known = self.replica.commit;
        for batch in values {
            // The chosen index describes a prefix, so values after a gap cannot advance it.
            if batch.first() > known.next() {
                break;
            }
            let last = batch.last();
            self.accept(context, &batch.proposed_in(self.promised.epoch()));
            known = known.max(last);
        }
        known
    }
}
