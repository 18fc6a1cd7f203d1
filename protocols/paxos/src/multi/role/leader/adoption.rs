//! A new leader first proposes the values that earlier ballots may have chosen (*Paxos Made Simple*
//! §2.2, §3).
//!
//! For each instance it takes the value accepted in the highest ballot. Gaps before a reported
//! value are filled with no-ops. Adoption stops at a membership change, because the new members
//! decide the later instances (`membership.rs`).

use alloc::sync::Arc;
use alloc::vec;

use synod_consensus::{Batch, Index, Payload};

use crate::multi::role::Leader;
use crate::multi::role::candidate::{Keep, gather};
use crate::multi::slots::Slots;
use crate::multi::state::{Context, State};
use crate::multi::{Config, Rules};

/// Maximum number of no-ops in one batch.
const MAX_NOOPS: u64 = 1024;

/// Upper bound on a leader's open instances. Reported values beyond it are invalid.
const MAX_OPEN: u64 = (Config::<()>::MAX_UNCOMMITTED_BYTES / 4) as u64;

impl Leader {
    /// Proposes again, in this ballot, the values that phase 1 `gathered` and those that this node
    /// accepted.
    pub(super) fn adopt<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        mut gathered: Slots,
    ) {
        assert_eq!(self.last, state.replica.commit, "adoption precedes all new proposals");

        let rules = state.rules();
        let epoch = state.promised.epoch();

        // This node is one of the acceptors, but its promise to itself carried no values.
        for batch in state.slots.range(state.replica.commit.next(), state.slots.last()) {
            gather(&mut gathered, &batch, Keep::under(rules));
        }

        let mut next = state.replica.commit.next();
        let end = gathered.last().min(Index(state.replica.commit.0 + MAX_OPEN));
        let noops: Arc<[Payload]> = vec![Payload::Noop; MAX_NOOPS as usize].into();
        while self.closed.is_none() && next <= end {
            let Some(run) = gathered.range(next, end).next() else { break };
            let run = run.head(state.config.bounds.max_append_bytes);
            let behind = run.last().next();
            let missing = run.first().0 - next.0;
            let batch = if missing == 0 {
                // The value may be chosen already, so no other may be proposed (§2.2, P2c).
                run.proposed_in(epoch)
            } else if rules.gaps_are_noops() {
                // No acceptor of the majority has a value here, so none is chosen. No-ops let the
                // state machine reach the later values (§3).
                let missing = next..=Index(next.0 + missing - 1);
                let noops = Batch::new(next, epoch, noops.clone());
                noops.slice(missing).expect("some are missing")
            } else {
                // The injected bug closes the gap by moving later values to other instances.
                Batch::new(next, epoch, run.payloads())
            };

            next = batch.last().next();
            if !rules.gaps_are_noops() {
                gathered.compact(Index(behind.0 - 1));
            }
            self.propose_again(state, context, &batch);
        }

        self.adopted = Index(next.0 - 1);

        // Values remain only after a membership change. The new members must be asked about them.
        self.is_cut = gathered.range(next, end).next().is_some();
    }

    fn propose_again<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        batch: &Batch,
    ) {
        self.store(state, context, batch);
        if batch.members().is_some() {
            self.close(state, batch.first());
        }
    }
}
