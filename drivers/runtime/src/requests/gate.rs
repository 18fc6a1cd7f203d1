//! The gate keeps a [gated](crate::AnySeed::gated) group from serving until the program opens it.
//!
//! | | `Holding` | `Closed` | `Compacting` | `Open` |
//! |---|---|---|---|---|
//! | replication, changes of members, exempt commands | run | run | run | run |
//! | other proposals, the leader's duties | wait | wait | wait | run |
//! | snapshots | wait | wait | run | run |
//! | reads | wait | run | run | run |
//! | ports | accept requests | refuse them: [`Unfit::Gated`](crate::Unfit::Gated) | refuse them | serve |
//!
//! Calls wait instead of being refused, because a service may take a refusal at the leader for the
//! end of its term, and wait for the next one.

use std::collections::VecDeque;

use synod_consensus::{Epoch, Refusal, StateMachine};
use synod_engine::TaskId;

use crate::Call;

/// Limits on the calls that wait at the gate of one group.
const MAX_CALLS: usize = 1_024;
const MAX_BYTES: usize = 8 << 20;

/// The state of a group's gate. It only advances.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Gate {
    /// The gate is expected to open in a moment. Only a group with an empty log starts here.
    Holding,
    /// Clients are sent away. Reads run, because probes and the logins of operators need them.
    Closed,
    /// Like `Closed`, but snapshots run, because the log has no room for an exempt command.
    Compacting,
    Open,
}

/// The work of one group that waits for its gate.
pub(crate) struct Waiting<S: StateMachine, R> {
    pub(crate) calls: VecDeque<Call<S, R>>,
    pub(crate) snapshots: Vec<TaskId>,
    /// The epoch that this node leads, and whose duties have not begun.
    pub(crate) leading: Option<Epoch>,
}

impl<S: StateMachine, R> Waiting<S, R> {
    pub(crate) fn new() -> Self {
        Self { calls: VecDeque::new(), snapshots: Vec::new(), leading: None }
    }

    /// The reason why a call cannot wait, if any.
    pub(crate) fn refusal(&self, has_leader: bool) -> Option<Refusal> {
        // Without a leader the wait may never end, and the caller should learn that nothing changed.
        if !has_leader {
            return Some(Refusal::NotLeader { leader: None });
        }
        let bytes: usize = self.calls.iter().map(Call::size_bytes).sum();
        (self.calls.len() >= MAX_CALLS || bytes >= MAX_BYTES).then_some(Refusal::Busy)
    }
}

impl Gate {
    /// Whether `call` may not pass.
    pub(crate) fn stops<S: StateMachine, R>(
        self,
        call: &Call<S, R>,
        is_exempt: fn(&[u8]) -> bool,
        has_leader: bool,
    ) -> bool {
        match call {
            _ if self == Self::Open => false,
            Call::Propose { command, .. } => !is_exempt(command),
            // A group that has never had a leader has no state to show.
            Call::Read { .. } | Call::Local { .. } => self == Self::Holding && has_leader,
            Call::Consult { .. } | Call::Operate { .. } => false,
        }
    }
}
