//! The nodes of the lab's cluster: the production duties on a log that commits at once, and the
//! production workers. Neither is an engine, so they run as the application of an [`Endpoint`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Batch, Epoch, Index, Payload};
use synod_engine::{Class, Instant, Message, NodeId, SmallMap, TaskId, Token, Violation, Without};
use synod_mapreduce_core::cluster::{
    Activity, Answer, Assignment, Command, DutyInput, Effect, FetchError, Grant, JobId, Jobs,
    Orders, Query, Report, Stage, Step, StepId, Submission, Worker, WorkerId, WorkerInfo,
};
use synod_mapreduce_core::{Attempt, Failure, Output, Phase, Task, Tasks};
use synod_replica::{Outbox, Replica};
use synod_sim::{App, Caller};

use crate::cluster::leader::CheckedDuty;
use crate::cluster::steps::{Disk, Files};
use crate::machine::Script;
use crate::trial::COORDINATOR;

type Context<'a> = synod_sim::AppContext<'a, Endpoint, Host>;

pub(super) const JOB: JobId = JobId(1);
/// Interval between a worker's reports, as with the local coordinator.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The tag of a node's first alarm, and of a worker's heartbeats. A worker's other tags end steps.
const PERIODIC: u64 = 0;

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    Report(Report),
    Orders(Orders),
}

impl Packet {
    pub(super) fn kind(&self) -> &'static str {
        let has_ended = |activity| matches!(activity, &Activity::Ended(..));
        match self {
            Self::Report(report) if report.work.is_empty() => "idle",
            Self::Report(report) if report.work.values().any(has_ended) => "done",
            Self::Report(_) => "progress",
            Self::Orders(orders) if orders.start.is_empty() => "orders",
            Self::Orders(_) => "run",
        }
    }
}

impl Message for Packet {
    fn class(&self) -> Class {
        Class::Ordered { lane: 0 }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        let Self::Orders(orders) = self else { return Ok(()) };
        orders.start.iter().try_for_each(|assignment| write!(f, " {}", name(&assignment.step)))
    }
}

fn name(step: &Step) -> String {
    match step {
        Step::Task(work) => work.attempt.task.to_string(),
        Step::Commit { .. } => "the publication of the result".into(),
        Step::Clean => "the cleanup".into(),
    }
}

pub(crate) type Endpoint = synod_sim::Endpoint<Packet>;

/// The state that survives a crash, or that several nodes use.
pub(crate) struct Shared {
    rules: Without,
    submission: Submission,
    /// A lone leader has no successor, so its orders need no confirmation of its leadership.
    replica: Replica<Jobs, CheckedDuty<false>>,
    epoch: Epoch,
    files: Files,
    /// The disk of each running worker, by its address.
    disks: BTreeMap<String, Disk>,
    pub(super) script: Script,
    /// The worker of each attempt that has started.
    pub(super) attempts: BTreeMap<Attempt, NodeId>,
    /// The workers that the coordinator takes for alive.
    pub(super) live_workers: Vec<NodeId>,
}

impl Shared {
    pub(super) fn new(submission: Submission, rules: Without) -> Self {
        let submit =
            Command::Submit { submission: submission.clone(), grant: Grant::default(), now_ms: 0 };
        let mut shared = Self {
            rules,
            submission,
            replica: Replica::new(Jobs::with_rules(rules), Index::ZERO),
            epoch: Epoch::default(),
            files: Files::default(),
            disks: BTreeMap::new(),
            script: Script::default(),
            attempts: BTreeMap::new(),
            live_workers: Vec::new(),
        };
        shared.commit(submit.encoded());
        shared
    }

    pub(super) fn commit(&mut self, command: Bytes) {
        let index = self.replica.applied().next();
        let batch = Batch::new(index, self.epoch, [Payload::Command(command)]);
        self.replica.commit(&batch, Vec::new(), |(), _| ()).expect("the index is the next one");
    }

    pub(super) fn tasks(&self) -> Option<&Tasks> {
        self.replica.state().tasks().next().map(|(_, tasks)| tasks)
    }

    pub(super) fn stage(&self) -> Stage {
        let mut ends = [Stage::Done, Stage::Failed, Stage::Cancelled].into_iter();
        ends.find(|stage| self.replica.state().count(*stage) > 0).unwrap_or(Stage::Running)
    }

    /// The worker whose disk has the input of a map.
    pub(super) fn host(&self, task: Task) -> Option<NodeId> {
        (task.phase == Phase::Map).then(|| self.submission.splits[task.number as usize].hosts[0])
    }

    /// Checks the counters of a job that is done.
    pub(super) fn check(&self) -> Result<(), Violation> {
        if self.stage() == Stage::Done { self.files.check(self.replica.state()) } else { Ok(()) }
    }
}

/// The process on a node.
pub(crate) struct Host {
    shared: Rc<RefCell<Shared>>,
    role: Role,
}

enum Role {
    Coordinator(Coordinator),
    Worker(Box<Machine>),
}

#[derive(Default)]
struct Coordinator {
    outbox: Outbox<(WorkerId, Result<Orders, Violation>)>,
    /// The node of each worker that has reported.
    nodes: SmallMap<WorkerId, NodeId>,
    /// The time of the alarm that is set for the duties' next timer.
    alarm_at: Option<Instant>,
    /// The tag of that alarm. Alarms with other tags are obsolete.
    alarm_tag: u64,
}

impl Coordinator {
    /// Runs the duties and commits their proposals, until they have nothing more to do.
    fn attend(&mut self, shared: &mut Shared, context: &mut Context<'_>) {
        let now = Instant::START + context.now();
        let next = loop {
            let mut effects = Vec::new();
            let next = self.outbox.attend(&mut shared.replica, now, |effect| effects.push(effect));
            if effects.is_empty() {
                break next;
            }
            for effect in effects {
                match effect {
                    synod_replica::Effect::Started(run) => {
                        let (incarnation, now_ms) = (context.rng().bits(), 0);
                        let start = DutyInput::Start { incarnation, now_ms };
                        shared.replica.receive(run, start).expect("the duties have just started");
                    }
                    synod_replica::Effect::Propose(command) => shared.commit(command),
                    synod_replica::Effect::Output((worker, Ok(orders))) => {
                        context.request(Token(0), (self.nodes[&worker], Packet::Orders(orders)));
                    }
                    synod_replica::Effect::Output((_, Err(violation))) => {
                        context.violated(violation.invariant, violation.detail);
                    }
                    synod_replica::Effect::Ended | synod_replica::Effect::Confirm(_) => {}
                }
            }
        };

        if let Answer::Workers(workers) = shared.replica.read(&Query::Workers) {
            shared.live_workers = workers.iter().filter_map(|worker| worker.node).collect();
        }
        if let Some(next) = next.filter(|next| self.alarm_at != Some(*next)) {
            self.alarm_at = Some(next);
            self.alarm_tag += 1;
            context.alarm(next.since(now), self.alarm_tag);
        }
    }
}

struct Machine {
    worker: Worker,
    /// The worker's current state, whether or not it was sent.
    report: Report,
    /// Each running step with its start and its length, by the tag of the alarm that ends it.
    running: BTreeMap<u64, (Assignment, Duration, Duration)>,
    last_tag: u64,
}

impl Machine {
    fn start(&mut self, shared: &mut Shared, context: &mut Context<'_>, assignment: Assignment) {
        let node = context.node();
        let mut source = String::new();
        if let (_, StepId::Attempt(attempt)) = assignment.id {
            shared.attempts.insert(attempt, node);
            source = match shared.host(attempt.task) {
                Some(host) if host == node => ", whose input is on its own disk".into(),
                Some(host) => format!(", and read its input from {host} over the network"),
                None => source,
            };
        }
        context.narrate(format_args!("started {}{source}", name(&assignment.step)));

        let length = shared.script.attempt_time(node);
        self.last_tag += 1;
        self.running.insert(self.last_tag, (assignment, context.now(), length));
        context.alarm(length, self.last_tag);
    }

    /// Does all the work of a step, at its end.
    fn finish(&mut self, shared: &mut Shared, context: &mut Context<'_>, assignment: &Assignment) {
        let Shared { submission, files, disks, script, .. } = shared;
        let result = match &assignment.step {
            _ if script.failing.remove(&context.node()) => Err(Failure::Task("injected".into())),
            Step::Task(work) => {
                let disk = disks.entry(self.report.info.address.clone()).or_default();
                files.run(JOB, submission.reduces, work, disk)
            }
            Step::Commit { results, .. } => {
                if let Err(violation) = files.publish(JOB, submission.splits.len(), results) {
                    context.violated(violation.invariant, violation.detail);
                }
                Ok(Output::default())
            }
            Step::Clean => Ok(Output::default()),
        };
        let verb = if result.is_ok() { "finished" } else { "failed at" };
        context.narrate(format_args!("{verb} {}", name(&assignment.step)));
        self.worker.on_end(assignment.id, result, Vec::new());
    }

    /// Performs the worker's effects. A fetch ends at once, and may cause further effects.
    fn perform(&mut self, shared: &mut Shared, context: &mut Context<'_>, is_heartbeat: bool) {
        let mut effects = self.worker.take_effects();
        while !effects.is_empty() {
            for effect in effects {
                match effect {
                    Effect::Start(assignment) => self.start(shared, context, assignment),
                    Effect::Kill(id) => self.running.retain(|_, (other, ..)| other.id != id),
                    Effect::Fetch(fetch, address) => {
                        let segment = shared.disks.get(&address).and_then(|disk| disk.get(&fetch));
                        let segment = segment.cloned().ok_or(FetchError::Remote);
                        let own = shared.disks.entry(self.report.info.address.clone()).or_default();
                        let result = segment.map(|segment| drop(own.insert(fetch, segment)));
                        self.worker.on_fetched(fetch, result);
                    }
                    Effect::Discard(_) => drop(shared.disks.remove(&self.report.info.address)),
                }
            }
            effects = self.worker.take_effects();
        }

        for (assignment, start, length) in self.running.values() {
            let millionths = (context.now() - *start).as_micros() * 1_000_000 / length.as_micros();
            self.worker.on_progress(assignment.id, millionths.min(1_000_000) as u32);
        }
        let has_news = self.worker.has_news();
        self.report = self.worker.report(false);
        if has_news || is_heartbeat {
            context.request(Token(0), (COORDINATOR, Packet::Report(self.report.clone())));
        }
    }
}

impl Host {
    /// The state of a worker. `None` at the coordinator.
    pub(super) fn report(&self) -> Option<&Report> {
        if let Role::Worker(machine) = &self.role { Some(&machine.report) } else { None }
    }
}

impl App<Endpoint> for Host {
    type Config = Rc<RefCell<Shared>>;
    type Call = ();
    type Answer = ();

    fn start(config: &Self::Config, context: &mut Context<'_>) -> Self {
        let (node, shared) = (context.node(), &mut *config.borrow_mut());
        // The work begins with an alarm, since the node's links are not open yet.
        context.alarm(Duration::ZERO, PERIODIC);

        let role = if node == COORDINATOR {
            shared.epoch.0 += 1;
            shared.replica = Replica::new(shared.replica.state().clone(), shared.replica.applied());
            shared.replica.lead(Some(shared.epoch));
            Role::Coordinator(Coordinator::default())
        } else {
            // A restarted worker has a new id and address, because its files are gone.
            let id = WorkerId(node.0 << 32 | u64::from(context.start_count()));
            let (name, address) = (node.to_string(), id.0.to_string());
            let info = WorkerInfo { id, name, address, node: Some(node), slots: 1 };
            let mut worker = Worker::new(info).with_rules(shared.rules);
            let report = worker.report(false);
            Role::Worker(Box::new(Machine {
                worker,
                report,
                running: BTreeMap::new(),
                last_tag: 0,
            }))
        };
        Self { shared: config.clone(), role }
    }

    fn event(&mut self, context: &mut Context<'_>, packet: Packet) {
        let shared = &mut *self.shared.borrow_mut();
        match (&mut self.role, packet) {
            (Role::Coordinator(coordinator), Packet::Report(report)) => {
                // This starts the duties if the report precedes the first alarm, and sets their clock.
                coordinator.attend(shared, context);
                coordinator.nodes.extend(report.info.node.map(|node| (report.info.id, node)));
                let run = shared.replica.run().expect("a lone leader always runs its duties");
                shared
                    .replica
                    .receive(run, DutyInput::Report { report, is_isolating: true })
                    .expect("the run is current");
                coordinator.attend(shared, context);
            }
            (Role::Worker(machine), Packet::Orders(orders)) => {
                machine.worker.on_orders(orders);
                machine.perform(shared, context, false);
            }
            _ => unreachable!("reports go to the coordinator, and orders to workers"),
        }
    }

    fn alarm(&mut self, context: &mut Context<'_>, tag: u64) {
        let shared = &mut *self.shared.borrow_mut();
        match &mut self.role {
            Role::Coordinator(coordinator) if tag != coordinator.alarm_tag => {}
            Role::Coordinator(coordinator) => {
                // The user may have fired the alarm early, so it must be set again.
                coordinator.alarm_at = None;
                coordinator.attend(shared, context);
            }
            Role::Worker(machine) => {
                if tag == PERIODIC {
                    context.alarm(HEARTBEAT, PERIODIC);
                } else if let Some((assignment, ..)) = machine.running.remove(&tag) {
                    machine.finish(shared, context, &assignment);
                }
                machine.perform(shared, context, tag == PERIODIC);
            }
        }
    }

    fn task(&mut self, _: &mut Context<'_>, _: TaskId, (): ()) {}
    fn call(&mut self, _: &mut Context<'_>, _: Caller, (): ()) {}
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(report) = self.report() {
            self.shared.borrow_mut().disks.remove(&report.info.address);
        }
    }
}
