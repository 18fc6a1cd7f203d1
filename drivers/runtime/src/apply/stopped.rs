//! A state machine after a panic. Its state may be half changed, so nothing reads, saves or sends it.
//!
//! The applied index stays before the failed batch. The log therefore keeps all later entries, and
//! the next start tries them again. Next: `core/stopped.rs`, the core's part.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use synod_consensus::Outcome;
use synod_io::panic::tolerate;
use tracing::error;

use crate::api::bounds::{HostedDuties, HostedState};
use crate::apply::replica::Replica;
use crate::apply::work::Work;
use crate::compare::Input;
use crate::compare::lane::Step;
use crate::core::inbox::Control;
use crate::{Answer, Reply};

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Replica<S, R, D> {
    /// Ends the duties, and notifies the machine and the core. Returns false if the machine panics
    /// again, and so may not have withdrawn what it has published.
    pub(super) fn stop(&mut self) -> bool {
        self.port = None;
        self.inbox.control(Control::StopService { slot: self.slot });
        error!(
            service = self.memory.account().name(),
            applied = %self.machine.applied(),
            "a bug has stopped the service on this node; its log is intact"
        );
        tolerate(AssertUnwindSafe(|| self.machine.stop())).is_ok()
    }

    /// Gives an outcome to the callers of the failed batch, and to those of `works`.
    pub(super) fn refuse_all(&mut self, works: &mut VecDeque<Work<S, R>>) {
        // The entries are committed, and another replica may apply them.
        let unknown = |reply| (reply, Answer::Written(Outcome::Unknown));
        self.answers.extend(self.writers.drain(..).map(unknown));

        for work in works.drain(..) {
            match work {
                // An unfinished snapshot would keep the place of another group's.
                Work::Snapshot(id) => self.snapshots.refuse(id),
                Work::Compare(Step::Digest { round, .. }) => {
                    let slot = self.slot;
                    let input = Input::Digested { slot, round, digest: None, took: Duration::ZERO };
                    self.inbox.control(Control::Compare(input));
                }
                // The log must still catch up, because it counts in quorums.
                Work::Compare(Step::Receive(handover, arrived)) if !handover.reads_state() => {
                    self.compare(Step::Receive(handover, arrived));
                }
                work => work.abandon(&mut self.answers),
            }
        }
        R::all(self.answers.drain(..));
    }
}
