//! The submitter and the workers' machines. Each machine runs the production worker. Its disk, its
//! processes and the links between machines are modelled.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use synod_consensus::Outcome;
use synod_engine::{NodeId, Random, Without};
use synod_mapreduce_core::cluster::{
    Assignment, Command, Effect, Fetch, FetchError, Grant, HEARTBEAT_MS, JobId, Jobs,
    LINK_TIMEOUT_MS, Paths, Response, Seal, Split, Step, Submission, WorkId, Worker, WorkerId,
    WorkerInfo,
};
use synod_mapreduce_core::{Failure, Output, Phase};
use synod_raft::Raft;
use synod_sim::replicated::{Answer, Call, FrontedAnswer, FrontedCall};
use synod_sim::{App, ClientId, Verdict, Workload};

use super::Node;
use super::leader::{Down, Stamp};
use super::steps::{Disk, Files, submission};

type Outside<'a> = synod_sim::Outside<'a, Raft, Node>;

/// The submitter of the job with index 0. Machines have the client ids below it.
const FIRST_SUBMITTER: u32 = 100;
/// The client whose wake-ups run the events.
const CLOCK: ClientId = ClientId(0);

enum Event {
    /// Submits the job with this index, until that is acknowledged.
    Submit(usize),
    Cancel(JobId),
    /// Resumes the jobs that have failed.
    Resume,
    /// Kills a machine or cuts it off.
    Fault,
    Restart(usize),
    /// An event of a machine's worker. It is dropped if that worker has died.
    At(usize, WorkerId, WorkerEvent),
}

enum WorkerEvent {
    Heartbeat,
    /// A step ends, unless it was killed. The number is that of its start.
    Ended(WorkId, u64),
    /// A fetch from the worker at this address ends.
    Fetched(Fetch, String),
}

struct Machine {
    /// `None` while the machine is down.
    worker: Option<Worker>,
    disk: Disk,
    /// The running steps, each with the number of its start.
    running: BTreeMap<WorkId, (u64, Assignment)>,
    /// The index of the node that the worker takes for the leader.
    leader: usize,
    last_orders: (Duration, Stamp),
    /// The machine reaches no node until the first time, and no other machine until the second.
    cut_until: [Duration; 2],
    /// The disk is full until this time.
    full_until: Duration,
}

pub(super) struct Machines {
    rules: Without,
    submissions: Vec<Submission>,
    acknowledged: Vec<bool>,
    machines: Vec<Machine>,
    files: Files,
    /// Shares of attempts that fail and that are slow, in parts per million.
    fail_ppm: u32,
    slow_ppm: u32,
    /// Whether machines never reach each other, as behind firewalls.
    is_firewalled: bool,
    events: BTreeMap<(Duration, u64), Event>,
    /// Numbers events, workers and starts of steps.
    count: u64,
    wakes_at: Option<Duration>,
    pub(super) is_calm: bool,
    /// The final state. Set before the run is judged.
    pub(super) state: Option<Jobs>,
}

impl Machines {
    pub(super) fn new(random: &mut Random, units: u64, rules: Without) -> Self {
        let submission = |index: u64| {
            let maps = random.between(0, 10 * units);
            let split = |_| Split {
                bytes: random.between(1, 1_000),
                hosts: vec![NodeId(random.between(1, 4))],
            };
            Submission {
                what: "model".into(),
                paths: Paths { folder: index.to_string(), target: None, seal: Seal::default() },
                output: None,
                splits: (0..maps).map(split).collect(),
                reduces: random.between(0, 4) as u32,
                // Injected failures must not end the job.
                max_attempts: 1_000,
                backups: true,
                max_running: None,
            }
        };
        let submissions: Vec<_> = (0..3).map(submission).collect();
        let machine = |_| Machine {
            worker: None,
            disk: Disk::new(),
            running: BTreeMap::new(),
            leader: 0,
            last_orders: Default::default(),
            cut_until: [Duration::ZERO; 2],
            full_until: Duration::ZERO,
        };
        Self {
            rules,
            acknowledged: vec![false; submissions.len()],
            submissions,
            machines: (0..random.between(1, 4)).map(machine).collect(),
            files: Files::default(),
            fail_ppm: random.between(0, 100_000) as u32,
            slow_ppm: random.between(0, 150_000) as u32,
            is_firewalled: random.below(10) == 0,
            events: BTreeMap::new(),
            count: 0,
            wakes_at: None,
            is_calm: false,
            state: None,
        }
    }

    pub(super) fn jobs(&self) -> usize {
        self.submissions.len()
    }

    /// Schedules an event after a random delay in this range of milliseconds.
    fn schedule(&mut self, outside: &mut Outside<'_>, [low, high]: [u64; 2], event: Event) {
        let delay = Duration::from_millis(outside.rng().between(low, high));
        self.count += 1;
        self.events.insert((outside.now() + delay, self.count), event);
    }

    fn set_clock(&mut self, outside: &mut Outside<'_>) {
        let next = self.events.first_key_value().map(|((due, _), _)| *due);
        if let Some(due) = next.filter(|due| self.wakes_at.is_none_or(|at| *due < at)) {
            self.wakes_at = Some(due);
            outside.wake(CLOCK, due.saturating_sub(outside.now()));
        }
    }

    fn write(outside: &mut Outside<'_>, index: usize, command: &Command) {
        for node in outside.nodes().to_vec() {
            let call = FrontedCall::Replica(Call::Write(command.encoded()));
            outside.call(ClientId(FIRST_SUBMITTER + index as u32), node, call);
        }
    }

    fn on_event(&mut self, outside: &mut Outside<'_>, event: Event) {
        match event {
            Event::Submit(index) if !self.acknowledged[index] => {
                let (submission, grant) = (self.submissions[index].clone(), Grant::default());
                Self::write(outside, index, &Command::Submit { submission, grant, now_ms: 0 });
                self.schedule(outside, [500, 1_000], Event::Submit(index));
            }
            Event::Cancel(job) => {
                Self::write(outside, self.jobs(), &Command::Cancel { job, now_ms: 0 });
            }
            Event::Resume => {
                for job in (1..=self.jobs() as u64).map(JobId) {
                    let (run, grant, seal) = (u32::MAX, Grant::default(), Seal::default());
                    Self::write(outside, self.jobs(), &Command::Resume { job, run, grant, seal });
                }
                self.schedule(outside, [15_000, 25_000], Event::Resume);
            }
            Event::Fault if !self.is_calm => {
                let index = outside.rng().below(self.machines.len() as u64) as usize;
                let until = outside.now() + Duration::from_millis(outside.rng().between(1, 15_000));
                let machine = &mut self.machines[index];
                match outside.rng().below(5) {
                    0 => machine.cut_until = [until; 2],
                    1 => machine.cut_until[1] = until,
                    2 => machine.full_until = until,
                    _ if machine.worker.take().is_some() => {
                        outside.reached("a worker died");
                        outside.narrate(format_args!("Worker {index} died, and lost its disk"));
                        self.schedule(outside, [1, 15_000], Event::Restart(index));
                    }
                    _ => {}
                }
                self.schedule(outside, [1_000, 10_000], Event::Fault);
            }
            Event::Restart(index) => {
                self.count += 1;
                let id = WorkerId(self.count);
                let (name, address) = (index.to_string(), id.0.to_string());
                let (node, slots) = (Some(NodeId(index as u64 + 1)), 1 + id.0 as u32 % 3);
                let machine = &mut self.machines[index];
                machine.worker = Some(
                    Worker::new(WorkerInfo { id, name, address, node, slots })
                        .with_rules(self.rules),
                );
                (machine.disk, machine.running) = Default::default();
                self.schedule(outside, [0, 100], Event::At(index, id, WorkerEvent::Heartbeat));
            }
            Event::At(index, id, event) => {
                if self.machines[index].worker.as_ref().is_some_and(|worker| worker.info().id == id)
                {
                    self.on_worker_event(outside, index, id, event);
                    self.perform_effects(outside, index);
                }
            }
            Event::Submit(_) | Event::Fault => {}
        }
    }

    fn worker(&mut self, index: usize) -> &mut Worker {
        self.machines[index].worker.as_mut().expect("the machine is up")
    }

    fn on_worker_event(
        &mut self,
        outside: &mut Outside<'_>,
        index: usize,
        id: WorkerId,
        event: WorkerEvent,
    ) {
        let now = outside.now();
        match event {
            WorkerEvent::Heartbeat => {
                let machine = &mut self.machines[index];
                if now - machine.last_orders.0 > Duration::from_millis(LINK_TIMEOUT_MS) {
                    machine.leader += 1;
                }
                self.report(outside, index);
                self.schedule(
                    outside,
                    [HEARTBEAT_MS; 2],
                    Event::At(index, id, WorkerEvent::Heartbeat),
                );
            }
            WorkerEvent::Ended(work, start) => {
                let running = &mut self.machines[index].running;
                if running.get(&work).is_some_and(|(other, _)| *other == start)
                    && let Some((_, assignment)) = running.remove(&work)
                {
                    let result = self.execute(outside, index, &assignment);
                    let verb = if result.is_ok() { "finished" } else { "failed at" };
                    narrate(outside, index, verb, &assignment);
                    self.worker(index).on_end(work, result, Vec::new());
                }
            }
            WorkerEvent::Fetched(fetch, address) => {
                let is_linked =
                    |machine: &Machine| machine.cut_until[1] <= now && !self.is_firewalled;
                let holder = self.machines.iter().find(|machine| {
                    machine.worker.as_ref().is_some_and(|worker| worker.info().address == address)
                });
                let holder =
                    holder.filter(|holder| is_linked(holder) && is_linked(&self.machines[index]));
                let segment = holder.and_then(|holder| holder.disk.get(&fetch)).cloned();
                let machine = &mut self.machines[index];
                let result = segment.map(|segment| drop(machine.disk.insert(fetch, segment)));
                if result.is_none() {
                    outside.reached("a fetch failed");
                } else if machine
                    .running
                    .values()
                    .any(|(_, assignment)| is_map_of(assignment, fetch.job))
                {
                    outside.reached("a segment was fetched before its reduce began");
                }
                self.worker(index).on_fetched(fetch, result.ok_or(FetchError::Remote));
            }
        }
    }

    fn execute(
        &mut self,
        outside: &mut Outside<'_>,
        index: usize,
        assignment: &Assignment,
    ) -> Result<Output, Failure> {
        let (job, submission) = (assignment.id.0, submission(&self.submissions, assignment));
        match &assignment.step {
            _ if outside.rng().chance(self.fail_ppm) && !self.is_calm => {
                return Err(Failure::Task("injected".into()));
            }
            Step::Task(_) if self.machines[index].full_until > outside.now() => {
                outside.reached("a worker had no room");
                return Err(Failure::Fatal("no room".into()));
            }
            Step::Task(work) => {
                if is_map_of(assignment, job)
                    && self.files.mapped.contains(&(job, work.attempt.task.number))
                {
                    outside.reached("a finished map ran again");
                }
                if assignment.run > 0 {
                    outside.reached("a failed job was resumed");
                }
                if work.attempt.epoch > 1 + assignment.run {
                    outside.reached("a job ran under a second leader");
                }
                return self.files.run(
                    job,
                    submission.reduces,
                    work,
                    &mut self.machines[index].disk,
                );
            }
            Step::Commit { results, .. } => {
                match self.files.publish(job, submission.splits.len(), results) {
                    Ok(()) => outside.reached("a result was published"),
                    Err(violation) => outside.violated(violation),
                }
            }
            Step::Clean => outside.reached("a folder was removed"),
        }
        Ok(Output::default())
    }

    fn report(&mut self, outside: &mut Outside<'_>, index: usize) {
        let is_full = self.machines[index].full_until > outside.now();
        let report = self.worker(index).report(is_full);
        let machine = &self.machines[index];
        if machine.cut_until[0] > outside.now() {
            return outside.reached("a worker was cut off");
        }
        let node = outside.nodes()[machine.leader % outside.nodes().len()];
        outside.call(ClientId(index as u32), node, FrontedCall::Front(report));
    }

    fn perform_effects(&mut self, outside: &mut Outside<'_>, index: usize) {
        let id = self.worker(index).info().id;
        for effect in self.worker(index).take_effects() {
            let machine = &mut self.machines[index];
            match effect {
                Effect::Start(assignment) => {
                    if let Err(violation) = self.files.on_start(id, &assignment) {
                        outside.violated(violation);
                    }
                    let event = Event::At(index, id, WorkerEvent::Ended(assignment.id, self.count));
                    narrate(outside, index, "started", &assignment);
                    machine.running.insert(assignment.id, (self.count, assignment));
                    let is_slow = outside.rng().chance(self.slow_ppm);
                    self.schedule(outside, [1, if is_slow { 10_000 } else { 1_000 }], event);
                }
                Effect::Kill(work) => {
                    if let Some((_, assignment)) = machine.running.remove(&work) {
                        narrate(outside, index, "stopped", &assignment);
                    }
                    outside.reached("an attempt was stopped");
                }
                Effect::Fetch(fetch, address) => {
                    // As on a real disk, the file exists before its contents arrive.
                    machine.disk.insert(fetch, Vec::new());
                    self.schedule(
                        outside,
                        [1, 400],
                        Event::At(index, id, WorkerEvent::Fetched(fetch, address)),
                    );
                }
                Effect::Discard(job) => machine.disk.retain(|fetch, _| fetch.job != job),
            }
        }
        if self.worker(index).has_news() {
            self.report(outside, index);
        }
    }
}

fn narrate(outside: &mut Outside<'_>, worker: usize, verb: &str, assignment: &Assignment) {
    let step: &dyn Display = match &assignment.step {
        Step::Task(work) => &work.attempt.task,
        Step::Commit { .. } => &"the publication",
        Step::Clean => &"the cleanup",
    };
    outside.narrate(format_args!("Worker {worker} {verb} {step} of job {}", assignment.id.0));
}

fn is_map_of(assignment: &Assignment, job: JobId) -> bool {
    let is_map =
        matches!(&assignment.step, Step::Task(work) if work.attempt.task.phase == Phase::Map);
    is_map && assignment.id.0 == job
}

impl Workload<Raft, Node> for Machines {
    fn begin(&mut self, outside: &mut Outside<'_>) {
        (0..self.machines.len())
            .for_each(|index| self.schedule(outside, [0, 500], Event::Restart(index)));
        (0..self.jobs()).for_each(|index| self.schedule(outside, [0, 8_000], Event::Submit(index)));
        self.schedule(outside, [1_000, 10_000], Event::Fault);
        self.schedule(outside, [15_000, 25_000], Event::Resume);
        if outside.rng().chance(300_000) {
            self.schedule(outside, [0, 15_000], Event::Cancel(JobId(1)));
        }
        self.set_clock(outside);
    }

    fn woken(&mut self, outside: &mut Outside<'_>, _: ClientId) {
        self.wakes_at.take_if(|at| *at <= outside.now());
        while let Some(entry) =
            self.events.first_entry().filter(|entry| entry.key().0 <= outside.now())
        {
            let event = entry.remove();
            self.on_event(outside, event);
        }
        self.set_clock(outside);
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_>,
        client: ClientId,
        _: u64,
        answer: <Node as App<Raft>>::Answer,
    ) {
        let (index, now) = (client.0 as usize, outside.now());
        match answer {
            FrontedAnswer::Replica(Answer::Written(Outcome::Done(Response::Job(_)))) => {
                if let Some(acknowledged) =
                    self.acknowledged.get_mut(index - FIRST_SUBMITTER as usize)
                {
                    *acknowledged = true;
                }
            }
            FrontedAnswer::Replica(_) => {}
            FrontedAnswer::Front(Down::NotLeader) => self.machines[index].leader += 1,
            FrontedAnswer::Front(Down::Orders(_, _, Err(violation))) => outside.violated(violation),
            FrontedAnswer::Front(Down::Orders(id, stamp, Ok(orders))) => {
                let machine = &mut self.machines[index];
                if let Some(worker) =
                    machine.worker.as_mut().filter(|worker| worker.info().id == id)
                    && stamp > machine.last_orders.1
                    && machine.cut_until[0] <= now
                {
                    machine.last_orders = (now, stamp);
                    worker.on_orders(orders);
                    self.perform_effects(outside, index);
                    self.set_clock(outside);
                }
            }
        }
    }

    fn finish(&mut self) -> Verdict {
        self.files.check(self.state.as_ref().expect("a node is up after the recovery")).into()
    }
}
