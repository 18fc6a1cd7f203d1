//! The work items of one group's state machine, and their queue.
//!
//! Next: [`crate::apply::replica`], which performs them; [`crate::apply::pool`], whose threads serve the queues
//! of all groups.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use synod_consensus::{Index, Outcome, Payload, Refusal, StateMachine};
use synod_engine::TaskId;
use synod_io::panic::tolerate;
use synod_io::sync::lock;
use synod_replica::Work::{Commit, Install, Lead, Read};
use synod_replica::{Confirmation, Duties};

use crate::api::bounds::{HostedDuties, HostedState};
use crate::api::freeze::FreezeReply;
use crate::apply::pool::{ApplyLane, PIECE};
use crate::apply::replica::Replica;
use crate::blobs::BlobPin;
use crate::compare::lane::Step;
use crate::core::inbox::Stop;
use crate::{Answer, Look, Reply};

/// A work item for a state machine. Items run in order.
pub(crate) enum Work<S: StateMachine, R> {
    /// Work from the log. The claim keeps a snapshot's blob until it is installed.
    Log(synod_replica::Work<S, R>, Option<BlobPin>),
    /// Answer these from the state as it is.
    Local(Vec<(S::Query, R)>),
    /// Run this function on the state. It is responsible for the reply.
    Consult(Look<S, R>, R),
    /// Freeze the state and write it in the background.
    Snapshot(TaskId),
    /// Freeze the state and give it away.
    Freeze(FreezeReply),
    /// Let the leader's duties do what is due.
    Attend,
    /// Release the outputs of the duties that waited for this confirmation.
    Confirmed(Confirmation),
    /// Take a step in comparing or replacing the state.
    Compare(Step),
}

impl<S: StateMachine, R> Work<S, R> {
    /// Entries and reads.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Log(Commit { batch, .. }, _) => batch.len(),
            Self::Log(Read { reads, .. }, _) | Self::Local(reads) => reads.len(),
            Self::Log(Install(_) | Lead(_), _)
            | Self::Consult(..)
            | Self::Snapshot(_)
            | Self::Freeze(_)
            | Self::Attend
            | Self::Compare(_)
            | Self::Confirmed(_) => 1,
        }
    }

    /// Whether `state` does it in some microseconds for each entry or read.
    fn is_brief(&self, state: &S) -> bool {
        match self {
            Self::Log(Commit { batch, .. }, _) => batch.iter().all(|(_, payload)| match payload {
                Payload::Command(command) => state.is_brief(command),
                Payload::Noop | Payload::Members(_) => true,
            }),
            Self::Log(Read { reads, .. }, _) | Self::Local(reads) => {
                reads.iter().all(|(query, _)| state.is_brief_query(query))
            }
            Self::Log(Install(_) | Lead(_), _)
            | Self::Consult(..)
            | Self::Snapshot(_)
            | Self::Freeze(_)
            | Self::Attend
            | Self::Compare(_)
            | Self::Confirmed(_) => false,
        }
    }

    /// Replies to the callers of work that will not be done.
    pub(crate) fn abandon(self, answers: &mut Vec<(R, Answer<S>)>) {
        match self {
            Self::Log(work, _) => work.abandon(answers),
            Self::Local(reads) => {
                // Local reads are refused like any other read. The index is not used.
                let index = Index::ZERO;
                Read { index, reads }.abandon(answers);
            }
            Self::Consult(_, reply) => {
                let refusal = Refusal::NotLeader { leader: None };
                answers.push((reply, Answer::Written(Outcome::Refused(refusal))));
            }
            Self::Snapshot(_)
            | Self::Freeze(_)
            | Self::Attend
            | Self::Confirmed(_)
            | Self::Compare(_) => {}
        }
    }
}

/// The part that a panic in a state machine stops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PanicScope {
    Node,
    Group,
}

/// The work that waits for a state machine, and the machine with the work that is being done.
pub(crate) struct Works<S: StateMachine, R, D: Duties<S>> {
    waiting: Mutex<VecDeque<Work<S, R>>>,
    /// Locked by the one thread that serves the lane.
    applier: Mutex<Applier<S, R, D>>,
    panic_scope: PanicScope,
    /// Set by the core or after a panic, and never cleared.
    pub(crate) is_stopped: AtomicBool,
}

struct Applier<S: StateMachine, R, D: Duties<S>> {
    replica: Replica<S, R, D>,
    works: VecDeque<Work<S, R>>,
    /// Whether the replica was notified of its stop.
    has_stopped: bool,
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Works<S, R, D> {
    pub(crate) fn new(replica: Replica<S, R, D>, panic_scope: PanicScope) -> Self {
        let applier = Applier { replica, works: VecDeque::new(), has_stopped: false };
        Self {
            waiting: Mutex::default(),
            applier: Mutex::new(applier),
            panic_scope,
            is_stopped: false.into(),
        }
    }

    /// Adds `works` to those that wait.
    pub(crate) fn append(&self, works: &mut Vec<Work<S, R>>) {
        lock(&self.waiting).extend(works.drain(..));
    }

    /// Takes `works` if all of them are [brief](StateMachine::is_brief). The lane must be idle.
    pub(crate) fn take_brief(&self, works: &mut Vec<Work<S, R>>) -> bool {
        let applier = &mut *lock(&self.applier);

        // The caller is the core. One slow item would delay the heartbeats of all groups.
        let state = applier.replica.machine.state();
        let are_brief = AssertUnwindSafe(|| works.iter().all(|work| work.is_brief(state)));
        let is_brief = !self.is_stopped.load(Relaxed) && tolerate(are_brief).unwrap_or(false);
        if is_brief {
            applier.works.extend(works.drain(..));
        }
        is_brief
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> ApplyLane for Works<S, R, D> {
    fn take(&self, all: bool) -> usize {
        let works = &mut lock(&self.applier).works;
        assert!(works.is_empty(), "the work that was taken before is done");

        // The work moves to a second queue, so that the core can append while it runs.
        let mut waiting = lock(&self.waiting);
        if all {
            std::mem::swap(&mut *waiting, works);
        } else {
            let piece = piece(&waiting);
            works.extend(waiting.drain(..piece));
        }
        works.iter().map(Work::size).sum()
    }

    fn serve(&self) -> Result<(), Stop> {
        let Applier { replica, works, has_stopped } = &mut *lock(&self.applier);
        if !self.is_stopped.load(Relaxed) {
            let serve = AssertUnwindSafe(|| replica.serve(works));
            let served = match self.panic_scope {
                PanicScope::Node => catch_unwind(serve),
                PanicScope::Group => tolerate(serve),
            };

            // Report the applied index before the work stops counting as pending.
            replica.report_applied();
            match served {
                Ok(served) => return served,
                Err(_) => self.is_stopped.store(true, Relaxed),
            }
        }

        let is_contained = self.panic_scope == PanicScope::Group
            && (std::mem::replace(has_stopped, true) || replica.stop());
        replica.refuse_all(works);
        let why = "the state machine panicked while it applied a command: a bug; the log is intact";
        if is_contained { Ok(()) } else { Err(Stop::Fatal(why.into())) }
    }

    fn has_more(&self) -> bool {
        !lock(&self.waiting).is_empty()
    }

    fn drop_in_hand(&self) {
        let works = std::mem::take(&mut lock(&self.applier).works);
        abandon(works);
    }

    fn drop_waiting(&self) {
        let works = std::mem::take(&mut *lock(&self.waiting));
        abandon(works);
    }

    fn finish(&self) {
        lock(&self.applier).replica.finish();
    }
}

/// The number of items from the front that make one batch.
fn piece<S: StateMachine, R>(works: &VecDeque<Work<S, R>>) -> usize {
    let mut size = 0;
    for (index, work) in works.iter().enumerate() {
        size += work.size();
        // The item that crosses the limit is included, so that a batch is never empty.
        if size >= PIECE {
            return index + 1;
        }
    }
    works.len()
}

/// Replies to the callers of `works`, which will not be done.
fn abandon<S: StateMachine, R: Reply<S>>(works: impl IntoIterator<Item = Work<S, R>>) {
    let mut answers = Vec::new();
    works.into_iter().for_each(|work| work.abandon(&mut answers));
    R::all(answers.drain(..));
}
