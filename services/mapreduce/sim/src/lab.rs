//! MapReduce in the lab: a coordinator and its workers run one job. Each attempt takes the same
//! time, unless the user slows its worker down.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Token, Violation, Without};
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System, running};
use synod_mapreduce_core::invariants::Safety;
use synod_mapreduce_core::{
    Attempt, Config, Doing, End, Fact, Message, Node, Order, Phase, Request, Storage, Task, Tasks,
    View,
};
use synod_sim::{Entry, Sim, Transport};

use crate::checker::Checker;
use crate::machine::{Job, Machine, Script};
use crate::trial::COORDINATOR;

/// The system `mapreduce`.
pub static LAB: Spec = Spec {
    title: "MapReduce",
    group: "Services",
    about: "A coordinator hands out map and reduce tasks, and runs them again if workers fail.",
    picture: "mapreduce",
    settings: &[
        Setting::number("workers", "Workers", 1, 5, 3),
        Setting::number("maps", "Map tasks", 1, 8, 4),
        Setting::number("reduces", "Reduce tasks", 1, 4, 2),
        Setting::choice("storage", "Map output is stored", &["on-worker", "shared"]),
    ],
    rules: crate::RULES,
    meanings: crate::MEANINGS,
    invariants: &[
        ("A task has at most one result at a time", "A task has at most one result at a time."),
        ("The result of a reduce never changes", "The result of a reduce never changes."),
        (
            "A reduce begins only when every map has a result",
            "A reduce begins only when every map has a result.",
        ),
        ("Each record is in the output once", "The finished job has each input record once."),
        ("Counters count each task once", "Counters count each task once, however often it ran."),
    ],
    actions: &[
        Action::on_node("slow", "Make new tasks slow, or fast again"),
        Action::on_node("fail", "Let the next task fail"),
        Action::global("cancel", "Cancel the job"),
    ],
    scenarios: &[
        include_str!("../scenarios/normal.txt"),
        include_str!("../scenarios/worker-crash.txt"),
        include_str!("../scenarios/straggler.txt"),
        include_str!("../scenarios/late-result.txt"),
        include_str!("../scenarios/coordinator-crash.txt"),
    ],
    latency_ms: 100,
    ..Spec::of::<MapReduce>("mapreduce")
};

/// Number of attempts that are shown for each task.
const SHOWN_ATTEMPTS: usize = 4;

struct MapReduce {
    job: Rc<RefCell<Job>>,
    /// The worker of each attempt that has started, and the attempt's last recorded fact.
    attempts: BTreeMap<Attempt, (NodeId, Option<&'static str>)>,
}

/// The durable state of the job, also while the coordinator is down.
fn tasks(sim: &SimOf<MapReduce>) -> Tasks {
    let rebuilt = || sim.rebuilt(COORDINATOR)?.tasks().cloned();
    let tasks = sim.engine(COORDINATOR).and_then(Node::tasks).cloned().or_else(rebuilt);
    tasks.expect("the coordinator's records can be replayed")
}

fn doing(sim: &SimOf<MapReduce>, worker: NodeId) -> Option<Doing> {
    let View::Worker(doing) = sim.engine(worker)?.view() else { return None };
    Some(doing)
}

impl MapReduce {
    fn attempt(&self, sim: &SimOf<Self>, attempt: Attempt) -> Value {
        let (worker, fact) = self.attempts[&attempt];
        let (state, progress) = match (fact, doing(sim, worker)) {
            (Some(fact), _) => (fact, 0),
            (_, Some(Doing::Running(own, done))) if own == attempt => ("running", done / 10_000),
            (_, Some(Doing::Done(own, _))) if own == attempt => ("running", 100),
            _ => ("stopped", 0),
        };
        json!({ "worker": worker, "state": state, "percent": progress })
    }

    fn phase(&self, sim: &SimOf<Self>, tasks: &Tasks, phase: Phase) -> Vec<Value> {
        let assigned: Vec<Task> = match sim.engine(COORDINATOR).map(Engine::view) {
            Some(View::Job { workers, .. }) => workers
                .iter()
                .filter_map(|(_, running)| Some(running.as_ref()?.attempt.task))
                .collect(),
            _ => Vec::new(),
        };
        let describe = |task: Task| {
            let first = Attempt { task, epoch: 0, nth: 0 };
            let all = self.attempts.range(first..=Attempt { task, epoch: u32::MAX, nth: u32::MAX });
            let latest = all.rev().take(SHOWN_ATTEMPTS);
            let mut attempts: Vec<_> = latest.map(|(id, _)| self.attempt(sim, *id)).collect();
            attempts.reverse();
            let state = match tasks.result(task) {
                Some(_) => "done",
                None if assigned.contains(&task) => "assigned",
                None => "waiting",
            };
            json!({ "name": task.to_string(), "state": state, "attempts": attempts })
        };
        (0..tasks.len(phase) as u32).map(|number| describe(Task { phase, number })).collect()
    }

    fn worker(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let job = self.job.borrow();
        let (state, attempt) = match doing(sim, node) {
            None => return json!({ "role": "down", "outputs": [] }),
            Some(Doing::Free) => ("idle", None),
            Some(Doing::Running(attempt, _)) => ("running", Some(attempt)),
            Some(Doing::Done(attempt, _)) => ("finished", Some(attempt)),
            Some(Doing::Failed(attempt, _)) => ("failed", Some(attempt)),
        };
        let own = job.map_outputs.iter().filter(|(_, (maker, _))| *maker == node);
        let own = own.filter(|_| job.storage == Storage::Own);
        json!({
            "role": "worker",
            "state": state,
            "task": attempt.map(|attempt| attempt.task.to_string()),
            "slow": job.script.as_ref().is_some_and(|script| script.slow.contains(&node)),
            "outputs": own.map(|(attempt, _)| attempt.task.to_string()).collect::<Vec<_>>(),
        })
    }
}

impl System for MapReduce {
    type Engine = Node<Without>;
    type App = Machine;
    type Invariants = Safety;
    type Workload = Checker;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let storage = match setup.choice("storage") {
            "shared" => Storage::Shared,
            _ => Storage::Own,
        };
        let reduces = setup.number("reduces") as u32;
        let job = Job { script: Some(Script::default()), ..Job::new(reduces, storage) };
        let sizes = (0..setup.number("maps")).map(|_| 1_000);
        let config = Config {
            storage,
            heartbeat_ms: 1_000,
            silence_ms: 3_000,
            ..Config::with_rules(COORDINATOR, COORDINATOR, sizes, reduces, setup.rules())
        };
        let nodes = (1..=1 + setup.number("workers")).map(NodeId);
        let engines = nodes.map(|node| (node, Config { node, ..config.clone() }));
        let job = Rc::new(RefCell::new(job));
        let checker = Checker { job: job.clone(), tasks: None };
        let plan = setup.plan(Transport::Datagrams);
        let sim = Sim::new(plan, engines, job.clone(), Safety::default(), checker);
        Ok((Self { job, attempts: BTreeMap::new() }, sim))
    }

    fn label(&self, node: NodeId) -> String {
        if node == COORDINATOR { "coordinator".into() } else { format!("worker {}", node.0) }
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let (role, workers) = match sim.engine(node).map(Engine::view) {
            _ if node != COORDINATOR => return self.worker(sim, node),
            Some(View::Job { workers, .. }) => ("coordinator", workers),
            _ => ("down", Vec::new()),
        };
        let tasks = tasks(sim);
        json!({
            "role": role,
            "epoch": tasks.epoch(),
            "workers": workers.iter().map(|(worker, _)| worker).collect::<Vec<_>>(),
            "maps_done": tasks.done(Phase::Map),
            "reduces_done": tasks.done(Phase::Reduce),
        })
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        let tasks = tasks(sim);
        let job = match tasks.end() {
            None => "running",
            Some(End::Done) => "done",
            Some(End::Failed(..)) => "failed",
            Some(End::Cancelled) => "cancelled",
        };
        let [maps, reduces] =
            [Phase::Map, Phase::Reduce].map(|phase| self.phase(sim, &tasks, phase));
        json!({ "job": job, "attempts": self.attempts.len(), "maps": maps, "reduces": reduces })
    }

    fn act(&mut self, sim: &mut SimOf<Self>, name: &str, words: &[&str]) -> Result<String, String> {
        let worker = match (name, words) {
            ("cancel", []) => {
                if sim.engine(COORDINATOR).is_none() || tasks(sim).end().is_some() {
                    return Err("the coordinator is down, or the job has ended".into());
                }
                sim.request(COORDINATOR, Token(0), Request::Cancel);
                return Ok("The user asked to cancel the job.".into());
            }
            ("cancel", _) => return Err("`cancel` takes no argument".into()),
            (_, [word]) => running(sim, word)?,
            _ => return Err(format!("`{name}` takes one worker")),
        };
        if worker == COORDINATOR {
            return Err("the coordinator runs no tasks; choose a worker".into());
        }
        let mut job = self.job.borrow_mut();
        let script = job.script.as_mut().expect("the lab's job is scripted");
        Ok(if name == "fail" {
            script.failing.insert(worker);
            format!("The next task that ends on {worker} will fail.")
        } else if script.slow.remove(&worker) {
            format!("New tasks on {worker} run at the usual speed again.")
        } else {
            script.slow.insert(worker);
            format!("New tasks on {worker} take {} times as long.", Script::SLOWDOWN)
        })
    }

    fn observe(&mut self, entry: &Entry<Node<Without>>) {
        let (attempt, fact) = match entry {
            Entry::TaskStarted { node, task } => {
                self.attempts.insert(task.attempt, (*node, None));
                return;
            }
            Entry::Wrote { record: Fact::Done { attempt, .. }, .. } => (attempt, "result"),
            Entry::Wrote { record: Fact::Lost(attempt), .. } => (attempt, "lost"),
            Entry::Wrote { record: Fact::Failed(attempt, _), .. } => (attempt, "failed"),
            _ => return,
        };
        if fact == "result" {
            // Without the rule that the first result stands, a later one replaces it.
            let others = self.attempts.iter_mut().filter(|(other, _)| other.task == attempt.task);
            others.for_each(|(_, (_, known))| _ = known.take_if(|known| *known == "result"));
        }
        self.attempts.entry(*attempt).and_modify(|(_, known)| *known = Some(fact));
    }

    fn check(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let tasks = sim.engine(COORDINATOR).and_then(Node::tasks);
        let finished = tasks.filter(|tasks| tasks.end() == Some(&End::Done));
        Vec::from_iter(finished.and_then(|tasks| sim.workload().check(tasks).err()))
    }

    fn kind(message: &Message) -> String {
        let kind = match message {
            Message::Report(_, Doing::Free) => "idle",
            Message::Report(_, Doing::Running(..)) => "progress",
            Message::Report(_, Doing::Done(..)) => "done",
            Message::Report(_, Doing::Failed(..)) => "failed",
            Message::Order(_, Order::Run(_)) => "run",
            Message::Order(_, Order::Drop(_)) => "drop",
            Message::Order(_, Order::Leave) => "leave",
        };
        kind.into()
    }
}
