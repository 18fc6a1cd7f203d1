//! The wiring between a replicated log and a state machine, which all simulated nodes share.

use bytes::Bytes;
use synod_consensus::{Event, Index, Outcome, Output, Role, StateMachine, Task};
use synod_engine::{Blob, Instant, TaskId, Token, Violation};
use synod_replica::{Action, Answer, Asked, Callers, Duties, Leadership, Replica, Work};

use super::Host;
use crate::Pieces;

/// Runs both halves of `synod_replica` on one node, and writes and installs its snapshots. The run
/// ends if the log breaks a guarantee to its user.
///
/// `D` is the duties of a leader, and `C` identifies the origin of a request.
pub struct LogHost<S: StateMachine, D: Duties<S>, C> {
    /// The state machine and its duties.
    pub replica: Replica<S, D>,
    pub(super) callers: Callers<S, C>,
    pub(super) leadership: Leadership,
    writing: Option<Writing>,
}

/// A snapshot that is being written.
struct Writing {
    task: TaskId,
    index: Index,
    /// Set once the chunks are complete.
    blob: Option<Blob>,
}

impl<S: StateMachine, D: Duties<S>, C> LogHost<S, D, C> {
    /// Creates a host whose state has applied no entry.
    pub fn new(state: S) -> Self {
        Self {
            replica: Replica::new(state, Index::ZERO),
            callers: Callers::default(),
            leadership: Leadership::default(),
            writing: None,
        }
    }

    pub fn leads(&self) -> bool {
        self.leadership.role == Role::Leader
    }

    /// Passes a request to the log. Its answer will carry `caller`.
    pub fn ask(&mut self, context: &mut dyn Host, asked: Asked<S::Query>, caller: C) -> Token {
        let (token, request) = self.callers.ask(asked, caller);
        context.request(token, request);
        token
    }

    /// Passes a proposal of the duties to the log. It gets no answer.
    pub fn propose(&mut self, context: &mut dyn Host, command: Bytes) {
        let (token, request) = self.callers.propose(command);
        context.request(token, request);
    }

    /// Handles an event of the log without delay. Returns the requests that it ends.
    pub fn event(&mut self, context: &mut dyn Host, event: Event) -> Vec<(C, Answer<S>)> {
        match self.accept(context, event) {
            (Action::Work(work), pieces) => self.perform(context, work, pieces),
            (Action::Leadership(leadership), _) => {
                self.perform(context, Work::Lead(leadership.leading_epoch()), None)
            }
            (Action::Answer(caller, answer), _) => vec![(caller, answer)],
            (Action::Members(_) | Action::Nothing, _) => Vec::new(),
        }
    }

    /// Turns an event into an action. A snapshot to install comes with its bytes, because a newer
    /// snapshot may delete its blob before the action is performed.
    pub(super) fn accept(
        &mut self,
        context: &mut dyn Host,
        event: Event,
    ) -> (Action<S, C>, Option<Pieces>) {
        let action = self.callers.handle_event(event).unwrap_or_else(|violation| {
            broken(context, violation);
            Action::Nothing
        });
        match &action {
            Action::Leadership(leadership) => self.leadership = *leadership,
            Action::Work(Work::Install(snapshot)) => {
                if let Some(pieces) = context.blob(snapshot.blob).cloned() {
                    return (action, Some(pieces));
                }
                let invariant = "the bytes of a snapshot are durable before it is";
                let detail = format!("{snapshot} in {}", snapshot.blob);
                broken(context, Violation { invariant, detail });
                return (Action::Nothing, None);
            }
            Action::Work(_) | Action::Answer(..) | Action::Members(_) | Action::Nothing => {}
        }
        (action, None)
    }

    /// Performs work on the state machine. Returns the requests that it ends.
    pub(super) fn perform(
        &mut self,
        context: &mut dyn Host,
        work: Work<S, C>,
        pieces: Option<Pieces>,
    ) -> Vec<(C, Answer<S>)> {
        self.replica.set_time(Instant::START + context.now());
        let mut answers = Vec::new();
        let done = match work {
            Work::Commit { batch, own } => {
                answers.reserve_exact(own.len());
                let done = self
                    .replica
                    .commit(&batch, own, |caller, answer| answers.push((caller, answer)));
                done.map(|()| context.report_applied(self.replica.applied()))
            }
            Work::Read { index, reads } => {
                for (query, caller) in reads {
                    answers.push((caller, Answer::Read(Outcome::Done(self.replica.read(&query)))));
                }
                self.replica.reaches(index)
            }
            Work::Install(snapshot) => {
                let pieces = pieces.expect("a snapshot waits with its bytes");
                let restored = self.replica.state().restore(pieces.iter().cloned());
                let restored = restored.map_err(|error| Violation {
                    invariant: "a snapshot can be restored",
                    detail: format!("{snapshot}: {error}"),
                });
                let done = restored.and_then(|state| self.replica.install(snapshot, state));
                done.map(|()| {
                    context.reached("snapshot installed");
                    context.report_applied(self.replica.applied());
                })
            }
            Work::Lead(epoch) => {
                self.replica.lead(epoch);
                Ok(())
            }
        };
        done.unwrap_or_else(|violation| broken(context, violation));
        answers
    }

    /// Starts a task of the log. Returns whether it is a snapshot of the current state, whose chunks
    /// the caller must pass to [`write_snapshot`](Self::write_snapshot).
    pub fn task(&mut self, context: &mut dyn Host, id: TaskId, task: Task) -> bool {
        let output = match (task, self.replica.applied()) {
            (Task::Snapshot, Index::ZERO) => Output::SnapshotFailed,
            (Task::Snapshot, index) => {
                self.writing = Some(Writing { task: id, index, blob: None });
                return true;
            }
            // The leader sends a snapshot instead.
            (Task::ReadLog { .. }, _) => Output::LogFailed,
        };
        context.finish_task(id, output);
        false
    }

    /// Writes the chunks of the snapshot that was started last, unless it was aborted.
    pub fn write_snapshot(&mut self, context: &mut dyn Host, chunks: Vec<Bytes>) {
        if let Some(writing) = &mut self.writing {
            writing.blob = Some(context.write_blob(chunks));
        }
    }

    /// Aborts a task. Returns whether that ends the snapshot.
    pub fn abort(&mut self, id: TaskId) -> bool {
        self.writing.take_if(|writing| writing.task == id).is_some()
    }

    /// Handles a blob that has become durable. Returns whether that ends the snapshot.
    pub fn written(&mut self, context: &mut dyn Host, blob: Blob) -> bool {
        let ended = self.writing.take_if(|writing| writing.blob == Some(blob));
        let Some(Writing { task, index, .. }) = ended else { return false };
        context.reached("snapshot taken");
        context.finish_task(task, Output::Snapshot { index, blob });
        true
    }
}

/// Ends the run because the log broke a guarantee to its user.
pub(super) fn broken(context: &mut dyn Host, violation: Violation) {
    let Violation { invariant, detail } = violation;
    let detail = format!("{}: {detail}", context.node());
    context.violated(invariant, detail);
}
