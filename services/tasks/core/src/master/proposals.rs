//! The master's changes on their way into the log.
//!
//! # Invariants
//!
//! 1. The pending proposals form a chain that starts at the applied one: each names its predecessor
//!    and has the next sequence number.
//! 2. An output that is held leaves only when all earlier changes are applied, and in its order.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_codec::encode;
use synod_consensus::Epoch;

use super::Output;
use crate::Link;
use crate::duty::{Command, Mark};
use crate::registry::Change;

/// Time after which an unapplied proposal is repeated.
const PROPOSAL_RETRY_MS: u64 = 500;
/// Size at which a proposal takes no further change.
pub(super) const PROPOSAL_BYTES: usize = 512 << 10;

/// A proposal that is not applied yet, and the outputs that wait for it.
struct Proposal {
    mark: Mark,
    command: Bytes,
    since_ms: u64,
    retry_ms: u64,
    held: Vec<(Link, Output)>,
}

pub(super) struct Proposals {
    epoch: Epoch,
    incarnation: u64,
    /// This master's last applied proposal, or the registry's mark when the master started.
    applied: Mark,
    pending: VecDeque<Proposal>,
}

impl Proposals {
    pub(super) fn new(epoch: Epoch, incarnation: u64, applied: Mark) -> Self {
        Self { epoch, incarnation, applied, pending: VecDeque::new() }
    }

    /// Notes that the registry has applied `mark`, and returns the outputs that have waited for
    /// that. `None` means that the registry has followed another master.
    pub(super) fn confirm(&mut self, mark: Mark) -> Option<Vec<(Link, Output)>> {
        let mut outputs = Vec::new();
        while self.applied != mark {
            let proposal = self.pending.pop_front()?;
            self.applied = proposal.mark;
            outputs.extend(proposal.held);
        }
        Some(outputs)
    }

    /// The sequence number of the last applied proposal.
    pub(super) fn applied(&self) -> u64 {
        self.applied.1
    }

    /// The sequence number of the last proposal, whether it is applied or not.
    pub(super) fn latest(&self) -> u64 {
        self.applied.1 + self.pending.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn pending_since_ms(&self) -> Option<u64> {
        self.pending.front().map(|oldest| oldest.since_ms)
    }

    /// Proposes `changes`, and repeats the earlier proposals if they seem lost.
    pub(super) fn propose(
        &mut self,
        changes: Vec<Change>,
        now_ms: u64,
        mut send: impl FnMut(Bytes),
    ) {
        // Options stay with the change that creates their app. Without its schedule, the next
        // master would run the app at once.
        let is_option = |next: &Change| matches!(next, Change::Options(..) | Change::Limits(..));
        let mut rest = changes.into_iter().peekable();
        while rest.peek().is_some() {
            let mut changes = Vec::new();
            let mut bytes = Vec::new();
            while let Some(change) =
                rest.next_if(|next| bytes.len() < PROPOSAL_BYTES || is_option(next))
            {
                encode(&change, &mut bytes);
                changes.push(change);
            }
            let after = self.pending.back().map_or(self.applied, |last| last.mark);
            let mark = (self.incarnation, after.1 + 1);
            let command = Command::Write { epoch: self.epoch, after, mark, changes }.encoded();
            let held = Vec::new();
            self.pending.push_back(Proposal { mark, command, since_ms: now_ms, retry_ms: 0, held });
        }

        // Proposals after a lost one had no effect, so all are repeated together.
        let is_lost = self.pending.front().is_some_and(|oldest| oldest.retry_ms <= now_ms);
        for proposal in self.pending.iter_mut().filter(|pending| is_lost || pending.retry_ms == 0) {
            proposal.retry_ms = now_ms + PROPOSAL_RETRY_MS;
            send(proposal.command.clone());
        }
    }

    /// Takes all `outputs`, if a proposal is pending.
    pub(super) fn hold(&mut self, outputs: &mut Vec<(Link, Output)>) {
        if let Some(last) = self.pending.back_mut() {
            last.held.append(outputs);
        }
    }

    pub(super) fn assert_invariants(&self) {
        let chain = (self.applied() + 1..=self.latest()).map(|number| (self.incarnation, number));
        assert!(
            self.pending.iter().map(|pending| pending.mark).eq(chain),
            "proposals form a chain"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_wait_for_their_proposal_and_lost_proposals_are_repeated_together() {
        let mut proposals = Proposals::new(Epoch::default(), 7, (3, 10));
        let mut sent = 0;
        for now_ms in [1, 2] {
            proposals.propose([Change::Extend].into(), now_ms, |_| sent += 1);
        }
        proposals.hold(&mut [(Link(1), Output::Close)].into());
        proposals.propose(Vec::new(), 1 + PROPOSAL_RETRY_MS, |_| sent += 1);
        assert_eq!(sent, 4);
        proposals.assert_invariants();

        assert_eq!(proposals.confirm((7, 11)).unwrap().len(), 0);
        assert_eq!(proposals.confirm((7, 12)).unwrap().len(), 1);
        assert!(proposals.confirm((8, 13)).is_none());
    }
}
