//! The local user of a replicated log: a state machine, and the clients that wait for it.
//!
//! A [`LogHost`] runs both halves of `synod_replica` on one node, so the simulator tests the
//! production code. A service with its own server builds its app on that. [`Replica`] is the app for
//! all others: it adds clients, and a delay between the halves. [`Fronted`] adds a simulated server
//! for duties that have inputs and outputs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{
    Event, Index, LogRecord, MemberRole, Membership, Outcome, Output, Refusal, Request, Role,
    StateMachine, Task,
};
use synod_engine::{Blob, Engine, Instant, TaskId, Token};
use synod_replica::{Action, Answer as Ended, Asked, Duties, Leadership, Work};

use crate::{App, AppContext, Caller, Pieces};

mod calls;
mod digests;
mod front;
mod host;
mod log_host;

use calls::Requester;
pub use calls::{Answer, Call};
pub use front::{Front, Fronted, FrontedAnswer, FrontedCall, Port};
use host::ClientHost;
pub use host::Host;
pub use log_host::LogHost;
use log_host::broken;

/// The configuration of a [`Replica`].
#[derive(Clone, Debug)]
pub struct Replicated<S> {
    /// The state before all entries.
    pub empty: S,
    /// Maximum random delay before each event is applied. Zero applies events immediately.
    pub lag: Duration,
    /// Share of calls that the caller cancels unless answered first, in parts per million.
    pub cancel_ppm: u32,
}

impl<S> Replicated<S> {
    /// A configuration without apply delay and without cancellations.
    pub fn new(empty: S) -> Self {
        Self { empty, lag: Duration::ZERO, cancel_ppm: 0 }
    }
}

/// One node's copy of a replicated state machine, with the duties `D` that it has while it leads.
pub struct Replica<S: StateMachine, D: Duties<S> = ()> {
    log: LogHost<S, D, Requester>,
    members: Arc<Membership>,
    /// The tokens of requests that will be cancelled unless answered first, by call number.
    cancellations: BTreeMap<u64, Token>,
    /// Work that waits for the apply delay, with the bytes of a snapshot to install.
    delayed: VecDeque<(Work<S, Requester>, Option<Pieces>)>,
    /// The number of pieces of work that are done.
    performed: usize,
    lag: Duration,
    cancel_ppm: u32,
    /// The next scheduled run of the duties.
    attended: Option<Instant>,
}

/// The timer tag for the next delayed work.
const DELAYED: u64 = 0;
/// The timer tag for the duties. All other tags are numbers of calls to cancel.
const DUTIES: u64 = u64::MAX;
/// Maximum time to read old log entries. The constant below is the share of reads that fail.
const READ_TIME: Duration = Duration::from_millis(20);
const READ_FAILS_PPM: u32 = 30_000;
/// Maximum delay before a caller cancels.
const MAX_CANCEL_DELAY: Duration = Duration::from_millis(500);

/// The engine types that a replica requires of its log.
pub trait Log:
    Engine<Request = Request, Event = Event, Task = Task, Output = Output, Record: LogRecord>
{
}

impl<E> Log for E where
    E: Engine<Request = Request, Event = Event, Task = Task, Output = Output, Record: LogRecord>
{
}

impl<S: StateMachine, D: Duties<S>> Replica<S, D> {
    pub fn state(&self) -> &S {
        self.log.replica.state()
    }

    pub fn applied(&self) -> Index {
        self.log.replica.applied()
    }

    pub fn role(&self) -> Role {
        self.log.leadership.role
    }
}

impl<S, D, E> App<E> for Replica<S, D>
where
    S: StateMachine + Clone,
    D: Duties<S>,
    E: Log,
{
    type Config = Replicated<S>;
    type Call = Call<S::Query>;
    type Answer = Answer<S::Response, S::Answer>;

    fn start(config: &Self::Config, _: &mut AppContext<'_, E, Self>) -> Self {
        Self::new(config)
    }

    fn event(&mut self, context: &mut AppContext<'_, E, Self>, event: Event) {
        self.on_event(context, event);
        self.attend(context);
    }

    fn task(&mut self, context: &mut AppContext<'_, E, Self>, id: TaskId, task: Task) {
        self.on_task(context, id, task);
    }

    fn abort(&mut self, _: &mut AppContext<'_, E, Self>, id: TaskId) {
        self.log.abort(id);
    }

    fn written(&mut self, context: &mut AppContext<'_, E, Self>, blob: Blob) {
        self.log.written(context, blob);
    }

    fn call(&mut self, context: &mut AppContext<'_, E, Self>, caller: Caller, call: Self::Call) {
        self.on_call(context, caller, call);
    }

    fn alarm(&mut self, context: &mut AppContext<'_, E, Self>, tag: u64) {
        self.on_alarm(context, tag);
        self.attend(context);
    }

    fn leads(&self) -> bool {
        self.log.leads()
    }
}

/// The handlers that [`Replica`] and [`Fronted`] share. Their callers run the duties afterwards.
impl<S: StateMachine + Clone, D: Duties<S>> Replica<S, D> {
    fn new(config: &Replicated<S>) -> Self {
        Self {
            log: LogHost::new(config.empty.clone()),
            members: Arc::default(),
            cancellations: BTreeMap::new(),
            delayed: VecDeque::new(),
            performed: 0,
            lag: config.lag,
            cancel_ppm: config.cancel_ppm,
            attended: None,
        }
    }

    fn on_event(&mut self, context: &mut dyn ClientHost<S>, event: Event) {
        let (action, pieces) = self.log.accept(context, event);
        match action {
            Action::Work(work) => self.schedule(context, work, pieces),
            Action::Answer(requester, answer) => self.answer(context, requester, answer),
            Action::Members(members) => {
                context.contacts(&mut members.iter().filter_map(|member| {
                    Some((member.node, member.contact.as_ref()?.incarnation))
                }));
                self.members = members;
            }
            Action::Leadership(leadership) if D::EXIST => {
                self.schedule(context, Work::Lead(leadership.leading_epoch()), None);
            }
            Action::Leadership(_) | Action::Nothing => {}
        }
    }

    fn on_task(&mut self, context: &mut dyn ClientHost<S>, id: TaskId, task: Task) {
        match task {
            Task::Snapshot if context.disk_is_full() => {
                context.finish_task(id, Output::SnapshotFailed);
            }
            Task::Snapshot => {
                if self.log.task(context, id, task) {
                    let chunks = Vec::from_iter(S::chunks(&self.state().freeze()));
                    digests::check(self.state(), self.applied(), &chunks)
                        .unwrap_or_else(|violation| broken(context, violation));
                    self.log.write_snapshot(context, chunks);
                }
            }
            Task::ReadLog { first, last } => {
                let fails = context.rng().chance(READ_FAILS_PPM);
                let output = if fails { Output::LogFailed } else { context.read_log(first, last) };
                let failed = output == Output::LogFailed;
                context.reached(if failed { "old log not read" } else { "old log read" });
                let after = context.rng().duration(Duration::ZERO, READ_TIME);
                context.finish_task_after(after, id, output);
            }
        }
    }

    fn on_call(&mut self, context: &mut dyn ClientHost<S>, caller: Caller, call: Call<S::Query>) {
        let (asked, transfers) = match call {
            Call::Write(command) if context.disk_is_full() && !S::uses_disk_reserve(&command) => {
                context.reached("write refused by a full disk");
                let refusal = Refusal::DiskFull { node: context.node(), reserve_bytes: 0 };
                return context.answer(caller, Answer::Written(Outcome::Refused(refusal)));
            }
            Call::Write(command) => (Asked::Write(command), false),
            Call::Read(query) => (Asked::Read(query), false),
            Call::Change(changes) => (Asked::Change(changes), false),
            Call::Transfer(to) => (Asked::Transfer(to), true),
            Call::Stale(query) => {
                let (start_count, applied) = (context.start_count(), self.applied());
                let answer = self.state().read(&query);
                return context.answer(caller, Answer::Stale { start_count, applied, answer });
            }
            Call::Ask => {
                let Leadership { role, leader, epoch } = self.log.leadership;
                let members = self.members.clone();
                return context.answer(caller, Answer::Status { role, leader, epoch, members });
            }
        };
        let requester = Requester { caller, since: context.now(), transfers };
        let token = self.log.ask(context, asked, requester);
        if context.rng().chance(self.cancel_ppm) {
            let after = context.rng().duration(Duration::ZERO, MAX_CANCEL_DELAY);
            self.cancellations.insert(caller.call, token);
            context.alarm(after, caller.call);
        }
    }

    fn on_alarm(&mut self, context: &mut dyn ClientHost<S>, tag: u64) {
        match tag {
            DELAYED => {
                if let Some((work, pieces)) = self.delayed.pop_front() {
                    self.perform(context, work, pieces);
                }
                if !self.delayed.is_empty() {
                    self.schedule_delayed(context);
                }
            }
            DUTIES => self.attended = None,
            call => {
                if let Some(token) = self.cancellations.remove(&call) {
                    context.cancel(token);
                }
            }
        }
    }

    fn schedule_delayed(&mut self, context: &mut dyn ClientHost<S>) {
        let after = context.rng().duration(Duration::ZERO, self.lag);
        context.alarm(after, DELAYED);
    }

    /// Performs work now, or queues it behind earlier work if there is an apply delay.
    fn schedule(
        &mut self,
        context: &mut dyn ClientHost<S>,
        work: Work<S, Requester>,
        pieces: Option<Pieces>,
    ) {
        if self.lag.is_zero() {
            return self.perform(context, work, pieces);
        }
        self.delayed.push_back((work, pieces));
        if self.delayed.len() == 1 {
            self.schedule_delayed(context);
        }
    }

    fn perform(
        &mut self,
        context: &mut dyn ClientHost<S>,
        work: Work<S, Requester>,
        pieces: Option<Pieces>,
    ) {
        self.performed += 1;
        for (requester, answer) in self.log.perform(context, work, pieces) {
            match answer {
                Ended::Written(_) if !self.log.leads() => {
                    context.reached("forwarded write committed");
                }
                Ended::Read(_) => self.reach_reader(context, requester.since),
                Ended::Written(_) | Ended::Operated(_) => {}
            }
            self.answer(context, requester, answer);
        }
    }

    /// Runs the due work of the leader duties.
    fn attend(&mut self, context: &mut dyn ClientHost<S>) {
        let now = Instant::START + context.now();
        let mut commands = Vec::new();
        let next = self.log.replica.attend(now, |command| commands.push(command));
        commands.into_iter().for_each(|command| self.propose(context, command));
        self.attend_at(context, next);
    }

    /// Passes a proposal of the duties to the log.
    fn propose(&mut self, context: &mut dyn ClientHost<S>, command: Bytes) {
        if D::USES_DISK_RESERVE || !context.disk_is_full() || S::uses_disk_reserve(&command) {
            self.log.propose(context, command);
        }
    }

    /// Sets a timer for the duties at `next`, unless an earlier one is set.
    fn attend_at(&mut self, context: &mut dyn ClientHost<S>, next: Option<Instant>) {
        if let Some(next) = next
            && self.attended.is_none_or(|at| next < at)
        {
            self.attended = Some(next);
            context.alarm(next.since(Instant::START + context.now()), DUTIES);
        }
    }

    fn answer(&mut self, context: &mut dyn ClientHost<S>, requester: Requester, answer: Ended<S>) {
        self.cancellations.remove(&requester.caller.call);
        context.answer(requester.caller, requester.convert(answer));
    }

    /// Counts coverage points for a read that arrived at `asked`. A leader of several voters that
    /// answers in the same instant must have used a lease.
    fn reach_reader(&self, context: &mut dyn ClientHost<S>, asked: Duration) {
        let seat = self.members.member(context.node()).map(|member| member.seat);
        match (self.role(), seat) {
            (Role::Leader, _) if asked < context.now() => {}
            (Role::Leader, _) => {
                if self.members.quorum().incoming().len() > 1 {
                    context.reached("read answered by lease");
                }
            }
            (_, Some(MemberRole::Learner)) => context.reached("read answered by a learner"),
            (_, _) => context.reached("read answered by a follower"),
        }
    }
}
