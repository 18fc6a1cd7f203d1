//! A simulated node, which runs the tasks that its engine starts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Input, NodeId, SmallSet, TaskId, Token};
use synod_mapreduce_core::{
    Attempt, Counters, Event, Failure, Node, Output, Phase, Request, Storage, Work,
};
use synod_sim::{App, Caller};

use crate::lab::WordCount;

type Context<'a> = synod_sim::AppContext<'a, Node, Machine>;

/// An input record: the number of the map that reads it, and its index in that map's input.
pub(crate) type Record = (u32, u64);

pub(crate) const RECORDS_PER_MAP: u64 = 7;
/// The counter to which every task adds the number of its records.
pub(crate) const COUNTER: &str = "records";

/// The behaviour of the job's tasks, and the outputs of all attempts.
pub(crate) struct Job {
    pub(crate) reduces: u32,
    pub(crate) storage: Storage,
    /// Share of attempts that fail, in parts per million.
    pub(crate) fail_ppm: u32,
    /// Share of attempts that take 50 times as long, in parts per million.
    pub(crate) slow_ppm: u32,
    /// Replaces the random times of attempts, in the lab.
    pub(crate) script: Option<Script>,
    /// Replaces the numbered records with words, in the lab.
    pub(crate) words: Option<WordCount>,
    /// The node that made each map output, and the output's partitions.
    pub(crate) map_outputs: BTreeMap<Attempt, (NodeId, Vec<Vec<Record>>)>,
    pub(crate) reduce_outputs: BTreeMap<Attempt, Vec<Record>>,
}

/// The faults that the user of the lab has chosen.
#[derive(Default)]
pub(crate) struct Script {
    /// The workers whose new attempts are slow.
    pub(crate) slow: SmallSet<NodeId>,
    /// The workers whose next attempt to end fails.
    pub(crate) failing: SmallSet<NodeId>,
}

impl Script {
    const ATTEMPT_TIME: Duration = Duration::from_secs(2);
    pub(crate) const SLOWDOWN: u32 = 10;

    /// The running time of an attempt that starts on `worker` now.
    pub(crate) fn attempt_time(&self, worker: NodeId) -> Duration {
        Self::ATTEMPT_TIME * if self.slow.contains(&worker) { Self::SLOWDOWN } else { 1 }
    }
}

/// A simulated node. Its map outputs are lost when it crashes, unless storage is shared.
pub(crate) struct Machine {
    node: NodeId,
    job: Rc<RefCell<Job>>,
    /// The running attempts, by task id.
    running: BTreeMap<u64, Work>,
}

impl Drop for Machine {
    fn drop(&mut self) {
        let mut job = self.job.borrow_mut();
        if job.storage == Storage::Own {
            job.map_outputs.retain(|_, (node, _)| *node != self.node);
        }
    }
}

impl Job {
    /// A job whose attempts neither fail nor are slow.
    pub(crate) fn new(reduces: u32, storage: Storage) -> Self {
        let (fail_ppm, slow_ppm, script, map_outputs, reduce_outputs) = Default::default();
        Self {
            reduces,
            storage,
            fail_ppm,
            slow_ppm,
            script,
            words: None,
            map_outputs,
            reduce_outputs,
        }
    }

    /// The running time of a new attempt, and whether it reports its progress.
    fn pace(&self, context: &mut Context<'_>) -> (Duration, bool) {
        if let Some(script) = &self.script {
            return (script.attempt_time(context.node()), true);
        }
        let random = context.rng();
        let usual_ms = random.between(1, 2_000);
        let is_slow = random.chance(self.slow_ppm);
        let duration = Duration::from_millis(if is_slow { usual_ms * 50 } else { usual_ms });
        (duration, random.chance(500_000))
    }

    /// Whether the attempt that ends now fails.
    fn fails(&mut self, context: &mut Context<'_>) -> bool {
        match &mut self.script {
            Some(script) => script.failing.remove(&context.node()),
            None => context.rng().chance(self.fail_ppm),
        }
    }

    fn map(&mut self, context: &mut Context<'_>, work: &Work) -> Result<Output, Failure> {
        let attempt = work.attempt;
        if let Some(words) = &mut self.words {
            // The word count keeps the pairs. This entry records whether a reduce can still read them.
            let output = words.map(work)?;
            self.map_outputs
                .insert(attempt, (context.node(), vec![Vec::new(); self.reduces as usize]));
            return Ok(output);
        }

        // With shared storage, maps need not be deterministic: each attempt partitions differently.
        let is_deterministic = self.storage == Storage::Own;
        let reduces = u64::from(self.reduces);
        let mut partitions = vec![Vec::new(); self.reduces as usize];
        for index in 0..RECORDS_PER_MAP {
            let shift = if is_deterministic { 0 } else { context.rng().below(reduces) };
            partitions[((index + shift) % reduces) as usize].push((attempt.task.number, index));
        }
        let output = output(&partitions);
        self.map_outputs.insert(attempt, (context.node(), partitions));
        Ok(output)
    }

    fn reduce(&mut self, work: &Work) -> Result<Output, Failure> {
        let mut records = Vec::new();
        for source in &*work.sources {
            let stored = self.map_outputs.get(&source.attempt);
            let (_, partitions) = stored.ok_or(Failure::Missing(source.attempt))?;
            records.extend(&partitions[work.attempt.task.number as usize]);
        }
        if let Some(words) = &mut self.words {
            return Ok(words.reduce(work));
        }
        let output = output(std::slice::from_ref(&records));
        self.reduce_outputs.insert(work.attempt, records);
        Ok(output)
    }
}

fn output(partitions: &[Vec<Record>]) -> Output {
    let sizes: Vec<_> = partitions.iter().map(|partition| partition.len() as u64).collect();
    let counters = Counters::from([(COUNTER.to_owned(), sizes.iter().sum())]);
    Output { sizes, counters }
}

impl App<Node> for Machine {
    type Config = Rc<RefCell<Job>>;
    type Call = ();
    type Answer = ();

    fn start(job: &Self::Config, context: &mut Context<'_>) -> Self {
        Self { node: context.node(), job: job.clone(), running: BTreeMap::new() }
    }

    fn event(&mut self, _: &mut Context<'_>, _: Event) {}

    fn task(&mut self, context: &mut Context<'_>, id: TaskId, work: Work) {
        let (duration, reports_progress) = self.job.borrow().pace(context);
        if reports_progress {
            for tenths in 1..10 {
                let request = Request::Progress(tenths * 100_000);
                let input = Input::Request { token: Token(0), request };
                context.submit_after(duration * tenths / 10, input);
            }
        }
        self.running.insert(id.0, work);
        context.alarm(duration, id.0);
    }

    fn abort(&mut self, _: &mut Context<'_>, id: TaskId) {
        self.running.remove(&id.0);
    }

    /// Finishes an attempt. All of its work is done at this moment.
    fn alarm(&mut self, context: &mut Context<'_>, id: u64) {
        let Some(work) = self.running.remove(&id) else { return };
        let mut job = self.job.borrow_mut();
        let fails = job.fails(context);
        let output = match work.attempt.task.phase {
            _ if fails => Err(Failure::Task("injected".into())),
            Phase::Map => job.map(context, &work),
            Phase::Reduce => job.reduce(&work),
        };
        context.submit(Input::TaskDone { id: TaskId(id), output });
    }

    fn call(&mut self, _: &mut Context<'_>, _: Caller, (): ()) {}
}
