//! MapReduce in the lab: a coordinator and its workers run one job. Each attempt takes the same
//! time, unless the user slows its worker down.

mod words;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use synod_engine::{Engine, NodeId, Token, Violation};
use synod_error::{ErrorMessage, bail};
use synod_lab::{
    Action, Goal, Setting, Setup, SimOf, Spec, System, Textbook, number, running, value,
};
use synod_mapreduce_core::invariants::Safety;
use synod_mapreduce_core::{
    Attempt, Config, Doing, End, Fact, Message, Node, Order, Phase, Request, Storage, Task, Tasks,
    View,
};
use synod_sim::{Entry, Sim, Transport};

pub(crate) use self::words::WordCount;
use self::words::{BadRecord, COUNTS_ARE_RIGHT};
use crate::checker::Checker;
use crate::cluster::lab::NearInput;
use crate::machine::{COUNTER, Job, Machine, Script};
use crate::trial::COORDINATOR;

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
        Setting::choice("job", "Job", &["records", "word-count", "word-count-with-combiner"]),
        Setting::choice("bad_record", "Bad record in word count", &["none", "fails", "is-skipped"]),
        Setting::choice("placement", "Maps are placed", &["anywhere", "near-input"]),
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
        (
            COUNTS_ARE_RIGHT,
            "A finished word count equals a count of the good lines on one machine.",
        ),
    ],
    goals: &[THE_JOB_ENDS],
    textbook: &Textbook::new(
        "Dean and Ghemawat, MapReduce: Simplified Data Processing on Large Clusters (2004)",
        "https://research.google.com/archive/mapreduce-osdi04.pdf",
        &[
            "The coordinator is the paper's master. Waiting, assigned and done are its idle, in-progress and completed.",
            "Workers report to the coordinator. In the paper, the master pings them.",
            "A restarted coordinator continues from its records. The paper's implementation aborts the job.",
            "A reduce starts when all maps are done, and reads their output without messages. In the paper, it fetches each part as soon as that is ready.",
            "The scheduling is synod's code. The word count, its combiner and the skipping of a bad record are a model of the paper's.",
            "With maps placed near their input, the scheduler of synod's clusters runs. Each input is on one worker, not on three, and stays readable after a crash. The first and third invariants are then not checked.",
        ],
    ),
    actions: &[
        Action::on_node("slow", "Make new tasks slow, or fast again"),
        Action::on_node("fail", "Let the next task fail"),
        Action::global("input", "Set a map's first line")
            .with("map", "0")
            .with("words", "to be or not to be"),
        Action::global("cancel", "Cancel the job"),
    ],
    scenarios: &[
        include_str!("../scenarios/normal.txt"),
        include_str!("../scenarios/word-count.txt"),
        include_str!("../scenarios/combiner.txt"),
        include_str!("../scenarios/bad-record.txt"),
        include_str!("../scenarios/worker-crash.txt"),
        include_str!("../scenarios/straggler.txt"),
        include_str!("../scenarios/counters.txt"),
        include_str!("../scenarios/locality.txt"),
        include_str!("../scenarios/late-result.txt"),
        include_str!("../scenarios/coordinator-crash.txt"),
        include_str!("../scenarios/lost-output.txt"),
    ],
    latency_ms: 100,
    ..Spec::opened_by("mapreduce", |setup| match setup.choice("placement") {
        "near-input" => (Spec::of::<NearInput>("").open)(setup),
        _ => (Spec::of::<MapReduce>("").open)(setup),
    })
};

/// The time allows for one slow worker that runs all tasks.
pub(crate) const THE_JOB_ENDS: Goal =
    Goal::new("The job ends", "While the coordinator and a worker run, the job ends.", 300_000);

/// Limit on the words that a user gives to one map task.
const MAX_WORDS: usize = 12;

/// Number of attempts that are shown for each task.
pub(crate) const SHOWN_ATTEMPTS: usize = 4;

struct MapReduce {
    job: Rc<RefCell<Job>>,
    /// The worker of each attempt that has started, and the attempt's last recorded fact.
    attempts: BTreeMap<Attempt, (NodeId, Option<&'static str>)>,
    /// The counter of each attempt that has finished, whether or not it became a result.
    counters: BTreeMap<Attempt, u64>,
}

pub(crate) fn label(node: NodeId) -> String {
    if node == COORDINATOR { "coordinator".into() } else { format!("worker {}", node.0) }
}

/// Performs the action `slow` or `fail`, and returns its sentence.
pub(crate) fn disturb<S: System>(
    sim: &SimOf<S>,
    script: &mut Script,
    name: &str,
    words: &[&str],
) -> Result<String, ErrorMessage> {
    let worker = match (name, words) {
        ("cancel", _) => bail!("`cancel` takes no argument"),
        (_, [word]) => running(sim, word)?,
        _ => bail!("`{name}` takes one worker"),
    };
    if worker == COORDINATOR {
        bail!("the coordinator runs no tasks; choose a worker");
    }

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

/// The word count that the settings ask for, if any.
fn word_count(setup: &Setup) -> Result<Option<WordCount>, ErrorMessage> {
    let maps = setup.number("maps") as usize;
    let bad_record = match setup.choice("bad_record") {
        "fails" => BadRecord::Fails,
        "is-skipped" => BadRecord::IsSkipped,
        _ => BadRecord::None,
    };
    let job = setup.choice("job");
    if bad_record != BadRecord::None && (job == "records" || maps < 2) {
        bail!("a bad record needs a word count with at least two map tasks");
    }
    let (reduces, combines) = (setup.number("reduces") as u32, job.ends_with("combiner"));
    Ok((job != "records").then(|| WordCount::new(maps, reduces, combines, bad_record)))
}

impl MapReduce {
    /// Replaces the input of a map task that has not begun.
    fn set_input(&self, words: &[&str]) -> Result<String, ErrorMessage> {
        let mut job = self.job.borrow_mut();
        let count =
            job.words.as_mut().ok_or("only a word count has words; choose it under Setup")?;
        let Some((map, text)) =
            words.split_first().filter(|(_, text)| (1..=MAX_WORDS).contains(&text.len()))
        else {
            bail!("`input` takes the number of a map task and 1 to {MAX_WORDS} words");
        };
        text.iter().try_for_each(|word| value(word).map(drop))?;

        let map = number(map)?;
        let last = count.splits.len() as u64 - 1;
        if map > last {
            bail!("the map tasks are 0 to {last}");
        }
        let task = Task { phase: Phase::Map, number: map as u32 };
        if self.attempts.keys().any(|attempt| attempt.task == task) {
            bail!("{task} has begun; go back to the start to change its input");
        }
        count.splits[map as usize][0] = text.join(" ");
        Ok(format!("The first line of {task} is now \"{}\".", text.join(" ")))
    }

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
    type Engine = Node;
    type App = Machine;
    type Invariants = Safety;
    type Workload = Checker;

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        let storage = match setup.choice("storage") {
            "shared" => Storage::Shared,
            _ => Storage::Own,
        };
        let reduces = setup.number("reduces") as u32;
        let job = Job {
            script: Some(Script::default()),
            words: word_count(setup)?,
            ..Job::new(reduces, storage)
        };
        let sizes = (0..setup.number("maps")).map(|_| 1_000);
        let config = Config {
            storage,
            heartbeat_ms: 1_000,
            silence_ms: 3_000,
            rules: setup.rules(),
            ..Config::new(COORDINATOR, COORDINATOR, sizes, reduces)
        };
        let nodes = (1..=1 + setup.number("workers")).map(NodeId);
        let engines = nodes.map(|node| (node, Config { node, ..config.clone() }));
        let job = Rc::new(RefCell::new(job));
        let checker = Checker { job: job.clone(), tasks: None };
        let plan = setup.plan(Transport::Datagrams);
        let sim = Sim::new(plan, engines, job.clone(), Safety::default(), checker);
        Ok((Self { job, attempts: BTreeMap::new(), counters: BTreeMap::new() }, sim))
    }

    fn label(&self, node: NodeId) -> String {
        label(node)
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
        let words = self.job.borrow().words.as_ref().map(|words| words.to_json(&tasks));
        // The word count has no counters.
        let counter = words.is_none().then(|| {
            let of_results = tasks.counters().get(COUNTER).copied().unwrap_or(0);
            json!({ "results": of_results, "attempts": self.counters.values().sum::<u64>() })
        });
        json!({
            "job": job, "attempts": self.attempts.len(), "maps": maps, "reduces": reduces,
            "words": words, "counter": counter,
        })
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        match (name, words) {
            ("input", _) => self.set_input(words),
            ("cancel", []) => {
                if sim.engine(COORDINATOR).is_none() || tasks(sim).end().is_some() {
                    bail!("the coordinator is down, or the job has ended");
                }
                sim.request(COORDINATOR, Token(0), Request::Cancel);
                Ok("The user asked to cancel the job.".into())
            }
            _ => {
                let mut job = self.job.borrow_mut();
                let script = job.script.as_mut().expect("the lab's job is scripted");
                disturb::<Self>(sim, script, name, words)
            }
        }
    }

    fn observe(&mut self, entry: &Entry<Node>) {
        let (attempt, fact) = match entry {
            Entry::TaskStarted { node, task } => {
                self.attempts.insert(task.attempt, (*node, None));
                return;
            }
            Entry::Sent { message: Message::Report(_, Doing::Done(attempt, output)), .. } => {
                self.counters.extend(output.counters.get(COUNTER).map(|count| (*attempt, *count)));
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
        Vec::from_iter(finished.and_then(|tasks| match &self.job.borrow().words {
            Some(words) => words.check(tasks),
            None => sim.workload().check(tasks).err(),
        }))
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        let tasks = sim.engine(COORDINATOR).and_then(Node::tasks);
        let unfinished = tasks.filter(|tasks| tasks.end().is_none() && sim.engines().count() > 1);
        Vec::from_iter(unfinished.map(|tasks| {
            let done = tasks.done(Phase::Map) + tasks.done(Phase::Reduce);
            let all = tasks.len(Phase::Map) + tasks.len(Phase::Reduce);
            THE_JOB_ENDS.unmet(format!("{done} of {all} tasks are done"))
        }))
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
