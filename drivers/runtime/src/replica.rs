//! The state machine of one group. It is fed by an ordered queue of commits, installs, reads and
//! snapshots, so that consensus never waits for applying.
//!
//! Next: [`crate::work`], the queue; [`crate::apply`], the threads that run it;
//! [`crate::blobs::file`], which writes snapshots.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use synod_consensus::{Epoch, Outcome, Output, StateMachine};
use synod_engine::TaskId;
use synod_replica::Duties;
use synod_replica::Work::{Commit, Install, Lead, Read};
use tracing::{error, info, warn};

use crate::blobs::{Store, file};
use crate::duties::Waker;
use crate::duties_port::{DutyRequests, Port};
use crate::freeze::{self, Frozen};
use crate::groups::GroupSlot;
use crate::hosted::{HostedDuties, HostedState};
use crate::inbox::{Control, Inbox};
use crate::metrics::Metrics;
use crate::work::Work;
use crate::{Answer, Reply};

/// Pause before a snapshot is retried on a full disk.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// Answers are delivered in runs of at most this many.
const RUN: usize = 512;

/// The nice value of snapshot threads. Each step costs a fifth of a thread's CPU share.
#[cfg(target_os = "linux")]
const SNAPSHOT_NICENESS: i32 = 5;

/// The port of interactive duties, and the waker that their senders use.
type ConnectedPort<S, D> = (Box<dyn Port<S, D>>, Arc<Waker>);

/// The state machine and what it needs.
pub(crate) struct Replica<S: StateMachine, R, D: Duties<S>> {
    pub(crate) slot: GroupSlot,
    pub(crate) machine: synod_replica::Replica<S, D>,
    /// The highest epoch among the applied entries.
    pub(crate) epoch: Epoch,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) store: Store,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) answers: Vec<(R, Answer<S>)>,
    /// The thread that writes the newest snapshot.
    pub(crate) writer: Option<JoinHandle<()>>,
    /// Set when the node stops, to abort a running snapshot.
    pub(crate) stopped: Arc<AtomicBool>,
    pub(crate) schedule: DutySchedule,
    /// The connection to the server, if the duties are interactive.
    pub(crate) port: Option<ConnectedPort<S, D>>,
}

/// The schedule of the leader's duties.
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
    pub(crate) fn serve(&mut self, works: &mut VecDeque<Work<S, R>>) -> Result<(), String> {
        if D::EXIST {
            self.machine.set_time(self.schedule.now());
        }
        let mut done = Ok(());
        while done.is_ok()
            && let Some(work) = works.pop_front()
        {
            done = self.perform(work);
        }
        // Settle before replying, so that a caller with an answer can observe its effect elsewhere.
        self.machine.settle();
        R::all(self.answers.drain(..));
        if D::EXIST && done.is_ok() {
            self.attend();
        }
        done
    }

    /// Lets the leader's duties do what is due, and hands on what they propose.
    fn attend(&mut self) {
        let now = self.schedule.now();
        let mut requests = DutyRequests::new(D::USES_DISK_RESERVE);
        let next = match &mut self.port {
            Some((port, waker)) => port.attend(&mut self.machine, now, waker, &mut requests),
            None => self.machine.attend(now, |command| requests.commands.push(command)),
        };
        if !requests.is_empty() || next != self.schedule.next {
            self.schedule.next = next;
            let (slot, after) = (self.slot, next.map(|next| next.since(now)));
            let duties = Control::Duties { slot, requests, after };
            self.inbox.put(|arrivals| arrivals.control.push_back(duties));
        }
    }

    /// Reports the applied index to the core.
    pub(crate) fn report_applied(&self) {
        self.inbox.applied(self.slot, self.machine.applied().0);
    }

    /// Disconnects the duties, and waits for the snapshot writer so that the directory can be
    /// unlocked.
    pub(crate) fn finish(&mut self) {
        self.port = None;
        if let Some(Err(_)) = self.writer.take().map(JoinHandle::join) {
            warn!("the thread that wrote a snapshot panicked");
        }
    }

    fn perform(&mut self, work: Work<S, R>) -> Result<(), String> {
        match work {
            Work::Log(Commit { batch, own }, _) => {
                self.epoch = self.epoch.max(batch.epoch());
                let Self { machine, answers, .. } = self;
                let done = machine.commit(&batch, own, |reply, answer| {
                    answers.push((reply, answer));
                    if answers.len() >= RUN {
                        R::all(answers.drain(..));
                    }
                });
                done.unwrap_or_else(|violation| panic!("{violation}"));
            }
            Work::Log(Read { index, reads }, _) => {
                self.machine.reaches(index).unwrap_or_else(|violation| panic!("{violation}"));
                self.read_all(reads, synod_replica::Replica::read);
            }
            Work::Local(reads) => {
                self.read_all(reads, |machine, query| machine.state().read(query));
            }
            Work::Consult(look, reply) => look(self.machine.state(), reply),
            Work::Log(Install(snapshot), claim) => {
                let claim = claim.expect("a snapshot comes with a claim on its bytes");
                let state = file::read(self.machine.state(), &claim, snapshot.blob)?;
                let done = self.machine.install(snapshot, state);
                done.unwrap_or_else(|violation| panic!("{violation}"));
                self.epoch = self.epoch.max(snapshot.epoch);
                self.metrics.installs.inc();
                info!(%snapshot, "installed");
            }
            Work::Log(Lead(epoch), _) => self.machine.lead(epoch),
            Work::Snapshot(id) => self.snapshot(id),
            Work::Freeze(freeze_reply) => {
                let is_fenced = D::begin(self.epoch).is_some();
                let epoch = if is_fenced { self.epoch } else { Epoch(0) };
                let frozen = Frozen::of(self.machine.state(), self.machine.applied(), epoch);
                freeze::answer(freeze_reply, Ok(Some(frozen)));
            }
            Work::Attend => self.schedule.next = None,
            Work::Confirmed(confirmation) => {
                if let Some((port, _)) = &mut self.port {
                    port.confirmed(self.schedule.now(), confirmation);
                }
            }
        }
        Ok(())
    }

    fn read_all(
        &mut self,
        reads: Vec<(S::Query, R)>,
        read: impl Fn(&mut synod_replica::Replica<S, D>, &S::Query) -> S::Answer,
    ) {
        for (query, reply) in reads {
            if !reply.has_room() {
                reply.postponed(query);
                continue;
            }
            let answer = read(&mut self.machine, &query);
            let is_large = R::is_large(&answer);
            self.answer(reply, Answer::Read(Outcome::Done(answer)));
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

    /// Freezes the state here, writes it on a thread of its own.
    fn snapshot(&mut self, id: TaskId) {
        let (frozen, index) = (self.machine.state().freeze(), self.machine.applied());
        let (inbox, store, metrics) =
            (self.inbox.clone(), self.store.clone(), self.metrics.clone());
        let (slot, stopped) = (self.slot, self.stopped.clone());
        let write = move || {
            yield_to_others();
            let (output, claim) = match file::write::<S>(&store, &frozen, &stopped) {
                Ok((blob, claim)) => {
                    metrics.snapshots.inc();
                    info!(%index, %blob, "snapshot written");
                    (Output::Snapshot { index, blob }, Some(claim))
                }
                Err(error) => {
                    warn!("cannot write a snapshot: {error}; the log is not compacted");
                    if error.kind() == io::ErrorKind::StorageFull {
                        thread::sleep(FULL_PAUSE);
                    }
                    (Output::SnapshotFailed, None)
                }
            };
            inbox.put(|arrivals| {
                arrivals.control.push_back(Control::TaskDone { slot, id, output, claim });
            });
        };
        match thread::Builder::new().name("synod-snapshot".into()).spawn(write) {
            Ok(writer) => self.writer = Some(writer),
            Err(error) => {
                error!("no thread for a snapshot: {error}");
                let output = Output::SnapshotFailed;
                let done = Control::TaskDone { slot, id, output, claim: None };
                self.inbox.put(|arrivals| arrivals.control.push_back(done));
            }
        }
    }
}

/// Lowers this thread to a third of a competing thread's CPU share (Linux only), since requests are
/// more urgent than snapshots. With less, a busy machine's log would reach its limit before the
/// snapshot is written.
fn yield_to_others() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::setpriority_process(None, SNAPSHOT_NICENESS) {
        warn!("cannot lower the priority of the snapshot thread: {error}");
    }
}
