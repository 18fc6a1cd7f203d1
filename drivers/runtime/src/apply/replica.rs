//! The state machine of one group. It is fed by an ordered queue of commits, installs, reads and
//! snapshots, so that consensus never waits for applying.
//!
//! [`crate::apply::pool`] calls `serve` with the queue of [`crate::apply::work`]. Next: `core/replica`
//! calls the service's [`StateMachine::apply`], and each outcome goes to its caller's [`Reply`].
//! [`crate::apply::snapshots`] writes the snapshots.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Instant;

use synod_consensus::{Batch, Epoch, Index, Outcome, Refusal, Snapshot, StateMachine, Task};
use synod_engine::{TaskId, Violation};
use synod_io::panic::{Explained, explain, tolerate};
use synod_replica::Duties;
use synod_replica::Work::{Commit, Install, Lead, Read};

use crate::api::bounds::{HostedDuties, HostedState};
use crate::api::duties::Waker;
use crate::api::freeze::{self, Frozen};
use crate::api::groups::GroupSlot;
use crate::apply::duties_port::{DutyRequests, Port};
use crate::apply::snapshots::GroupSnapshots;
use crate::apply::work::Work;
use crate::blobs::file;
use crate::compare::lane::CompareLane;
use crate::core::inbox::{Control, Inbox, Stop};
use crate::resources::budget::StateSize;
use crate::{Answer, MemoryQuota, Reply};

/// Answers are delivered in runs of at most this many.
const RUN: usize = 512;

/// The port of interactive duties, and the waker that their senders use.
type ConnectedPort<S, D> = (Box<dyn Port<S, D>>, Arc<Waker>);

/// The state machine and what it needs.
pub(crate) struct Replica<S: StateMachine, R, D: Duties<S>> {
    pub(crate) slot: GroupSlot,
    pub(crate) machine: synod_replica::Replica<S, D>,
    /// The highest epoch among the applied entries.
    pub(crate) epoch: Epoch,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) memory: MemoryQuota,
    pub(crate) answers: Vec<(R, Answer<S>)>,
    /// The callers whose entries of the current batch are not applied yet. They outlive a panic.
    pub(crate) writers: VecDeque<R>,
    pub(crate) snapshots: GroupSnapshots,
    pub(crate) schedule: DutySchedule,
    pub(crate) compare: CompareLane,
    /// The connection to the server, if the duties are interactive.
    pub(crate) port: Option<ConnectedPort<S, D>>,
}

pub(crate) struct DutySchedule {
    begun: Instant,
    /// The deadline last reported to the core.
    next: Option<synod_engine::Instant>,
}

impl DutySchedule {
    pub(crate) fn new() -> Self {
        Self { begun: Instant::now(), next: None }
    }

    fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.begun.elapsed()
    }
}

impl<S: HostedState, R: Reply<S>, D: HostedDuties<S>> Replica<S, R, D> {
    /// Runs `works` in order and replies. After a failure, the remaining work was not done.
    pub(crate) fn serve(&mut self, works: &mut VecDeque<Work<S, R>>) -> Result<(), Stop> {
        if D::EXIST {
            self.machine.set_time(self.schedule.now());
        }

        // Work stops at the first failure, because later entries build on the missing state.
        let mut done = Ok(());
        while done.is_ok()
            && let Some(work) = works.pop_front()
        {
            done = self.perform(work);
        }

        // Settle before replying, so that a caller with an answer can observe its effect elsewhere.
        self.machine.settle();
        R::all(self.answers.drain(..));

        // The duties run once per batch and after the replies, so that they do not delay those.
        if D::EXIST && done.is_ok() {
            self.attend();
        }
        done
    }

    /// Lets the leader's duties do what is due, and hands on what they propose.
    fn attend(&mut self) {
        let now = self.schedule.now();
        let mut requests = DutyRequests::new::<S, D>();
        let next = match &mut self.port {
            Some((port, waker)) => port.attend(&mut self.machine, now, waker, &mut requests),
            None => self.machine.attend(now, |command| requests.commands.push(command)),
        };

        // The core owns the log and the timers. It is woken only if one of them is affected.
        if !requests.is_empty() || next != self.schedule.next {
            self.schedule.next = next;

            // The core's clock has another origin, so the deadline is sent as a delay.
            let after = next.map(|next| next.since(now));
            let duties = Control::Duties { slot: self.slot, requests, after };
            self.inbox.control(duties);
        }
    }

    pub(crate) fn report_applied(&self) {
        self.inbox.applied(self.slot, self.machine.applied().max(self.compare.skipped).0);
    }

    /// Disconnects the duties, and waits for the snapshot writer so that the directory can be
    /// unlocked.
    pub(crate) fn finish(&mut self) {
        self.port = None;
        self.snapshots.finish();
    }

    fn perform(&mut self, work: Work<S, R>) -> Result<(), Stop> {
        let Some(work) = self.filter_while_rejected(work) else { return Ok(()) };

        match work {
            Work::Log(Commit { batch, own }, _) => self.commit_with_digest(&batch, own),
            Work::Log(Read { index, reads }, _) => {
                // A read never waits here: the commits up to its index precede it in the queue.
                self.machine.reaches(index).unwrap_or_else(|violation| self.fail(&violation));
                self.read_all(reads, synod_replica::Replica::read);
            }
            Work::Local(reads) => {
                self.read_all(reads, |machine, query| machine.state().read(query));
            }
            Work::Consult(look, reply) => {
                // A panic drops the reply, which its receiver notices.
                tolerate(AssertUnwindSafe(|| look(self.machine.state(), reply))).ok();
            }
            Work::Log(Install(snapshot), claim) => {
                let claim = claim.expect("a snapshot comes with a claim on its bytes");

                // The new state is built beside the old one, and replaces it only if the whole file
                // is intact.
                let stopped = self.snapshots.stopped();
                let state = match self.machine.state().resume_disk_state(snapshot.index) {
                    Some(state) => state,
                    None => file::read(self.machine.state(), &claim, snapshot.blob, stopped)
                        .map_err(|why| Stop::Damaged(why.to_string()))?,
                };
                self.install(snapshot, state);
            }
            Work::Compare(step) => self.compare(step),
            Work::Log(Lead(epoch), _) => self.machine.lead(epoch),
            Work::Snapshot(id) => self.snapshot(id),
            Work::Freeze(freeze_reply) => {
                // A state that rejects the duties of earlier epochs needs a restored log to start
                // above its epoch. Any other state can be restored in any epoch.
                let is_fenced = D::begin(self.epoch).is_some();
                let epoch = if is_fenced { self.epoch } else { Epoch(0) };
                let frozen = Frozen::of(self.machine.state(), self.machine.applied(), epoch);
                freeze::answer(freeze_reply, Ok(Some(frozen)));
            }
            // The core's timer may have fired. Forgetting the deadline makes `attend` report the
            // next one even if it is unchanged.
            Work::Attend => self.schedule.next = None,
            Work::Confirmed(confirmation) => {
                if let Some((port, _)) = &mut self.port {
                    port.confirmed(self.schedule.now(), confirmation);
                }
            }
        }
        Ok(())
    }

    fn snapshot(&mut self, id: TaskId) {
        let state = self.machine.state();
        let applied = self.machine.applied();

        // A state on disk is durable without a snapshot, and is written only when a peer needs it.
        let is_empty = state.has_disk_state() && id != Task::REWRITE;

        // Only the freeze delays later work. Another thread encodes and writes the copy.
        let freeze = || {
            state.sync_disk_state(applied);
            if is_empty {
                Frozen::of(&(), applied, self.epoch)
            } else {
                Frozen::of(state, applied, self.epoch)
            }
        };
        let frozen = catch_unwind(AssertUnwindSafe(freeze)).unwrap_or_else(|panic| {
            // The task must end, or it would keep the place of another group's snapshot.
            self.snapshots.refuse(id);
            resume_unwind(panic)
        });
        self.snapshots.write(id, frozen, is_empty);
    }

    /// Applies a batch and answers the callers in `own`.
    pub(crate) fn commit(&mut self, batch: &Batch, own: Vec<(Index, R)>) {
        self.epoch = self.epoch.max(batch.epoch());
        self.snapshots.applied(batch.size_bytes());
        let _explained = explain_panic(&self.memory, batch);
        let Self { machine, answers, writers, .. } = self;
        let indexes = own.iter().map(|(index, _)| (*index, ())).collect();
        writers.extend(own.into_iter().map(|(_, reply)| reply));
        let done = machine.commit(batch, indexes, |(), answer| {
            answers.push((writers.pop_front().expect("each index has its caller"), answer));

            // The first callers of a large batch need not wait for its last entry.
            if answers.len() >= RUN {
                R::all(answers.drain(..));
            }
        });
        done.unwrap_or_else(|violation| self.fail(&violation));
        self.memory.report(self.machine.state().memory_bytes());
    }

    /// Replaces the state by `state`, which was restored from `snapshot`.
    pub(crate) fn install(&mut self, snapshot: Snapshot, state: S) {
        let done = self.machine.install(snapshot, state);
        done.unwrap_or_else(|violation| self.fail(&violation));

        self.epoch = self.epoch.max(snapshot.epoch);
        self.snapshots.installed(snapshot);
        let state_bytes = self.machine.state().memory_bytes();
        // The history in the snapshot is reported later, and must not count as growth then.
        let size_bytes = snapshot.blob.size_bytes;
        let data_bytes = state_bytes as u64;
        let history_bytes = size_bytes.saturating_sub(data_bytes);
        self.memory.report_snapshot(size_bytes, StateSize { data_bytes, history_bytes });
        self.memory.report(state_bytes);
        self.memory.account().budget().forget_baselines();
        self.digest_if_reached();
    }

    /// Stops the whole node: the log has broken its contract, which is no bug of this service.
    fn fail(&self, violation: &Violation) -> ! {
        self.inbox.stop(Stop::Fatal(format!("{violation}: a bug")));
        panic!("{violation}")
    }

    fn read_all(
        &mut self,
        reads: Vec<(S::Query, R)>,
        read: impl Fn(&mut synod_replica::Replica<S, D>, &S::Query) -> S::Answer,
    ) {
        for (query, reply) in reads {
            // Answers must not pile up in memory for a client that does not read them.
            if !reply.has_room() {
                reply.postponed(query);
                continue;
            }

            let Ok(answer) = tolerate(AssertUnwindSafe(|| read(&mut self.machine, &query))) else {
                self.answer(reply, Answer::Read(Outcome::Refused(Refusal::Cancelled)));

                // A read cannot change the state, but may have left the duties half changed.
                if let Some(run) = self.machine.run() {
                    self.machine.restart_duties(run);
                }
                continue;
            };
            let is_large = R::is_large(&answer);
            self.answer(reply, Answer::Read(Outcome::Done(answer)));

            // A large answer is delivered at once, so that the next `has_room` accounts for it.
            if is_large {
                R::all(self.answers.drain(..));
            }
        }
    }

    fn answer(&mut self, reply: R, answer: Answer<S>) {
        self.answers.push((reply, answer));
        if self.answers.len() >= RUN {
            R::all(self.answers.drain(..));
        }
    }
}

/// Explains a panic during `batch` to the operator. `memory` knows the name of the service.
fn explain_panic(memory: &MemoryQuota, batch: &Batch) -> Explained {
    let memory = memory.clone();
    let (first, last) = (batch.first().0, batch.last().0);
    explain(move || {
        format!(
            "{} was applying the committed entries {first} to {last}. If one of them is the cause, \
             every replica stops at it, also after a restart. The log is intact: keep the data \
             directories, and start a corrected program",
            memory.account().name()
        )
    })
}
