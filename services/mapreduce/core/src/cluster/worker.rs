//! A worker of a cluster: follows the leader's orders, and fetches the input of reduces.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{SmallMap, Without};

use super::{
    Activity, Assignment, Fetch, JobId, Orders, Report, Step, WorkId, WorkerId, WorkerInfo,
};
use crate::rules::Rules;
use crate::{Failure, Output, Source};

/// Maximum number of batches in flight. A batch has fetches of one job from one holder.
const MAX_BATCHES: usize = 4;
/// Maximum number of fetches in a batch. A reduce may have to wait for batches that it does not need.
const BATCH_FETCHES: usize = 64;

/// An action for the worker's driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Start work, and call [`Worker::on_end`] when it ends. The segments of a reduce are on this
    /// worker: fetched, or in the outputs of its own maps.
    Start(Assignment),
    /// Kill running work. Its end is not reported.
    Kill(WorkId),
    /// Copy a segment from the worker at this address, and call [`Worker::on_fetched`]. Adjacent
    /// fetches from one address should share a request.
    Fetch(Fetch, String),
    /// Remove all files of a job.
    Discard(JobId),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FetchError {
    /// The holder is unreachable or does not have the segment.
    Remote,
    /// This worker cannot store the segment, for this reason.
    Local(String),
}

/// A reduce that waits for segments.
struct Waiting {
    assignment: Assignment,
    missing: BTreeSet<Fetch>,
}

/// A worker's state. It is not durable.
pub struct Worker {
    rules: Without,
    info: WorkerInfo,
    work: BTreeMap<WorkId, Activity>,
    waiting: BTreeMap<WorkId, Waiting>,
    /// The jobs that have files here, each with its fetched segments.
    jobs: SmallMap<JobId, BTreeSet<Fetch>>,
    addresses: SmallMap<WorkerId, String>,
    /// The fetches to start, each with its holder. Those that a reduce waits for come first.
    queue: VecDeque<(Fetch, WorkerId)>,
    in_flight: BTreeMap<Fetch, WorkerId>,
    /// The last fetch of each batch in flight.
    batches: BTreeSet<Fetch>,
    effects: Vec<Effect>,
    has_news: bool,
}

impl Worker {
    /// Creates an idle worker.
    pub fn new(info: WorkerInfo) -> Self {
        Self {
            rules: Without::default(),
            info,
            work: BTreeMap::new(),
            waiting: BTreeMap::new(),
            jobs: SmallMap::new(),
            addresses: SmallMap::new(),
            queue: VecDeque::new(),
            in_flight: BTreeMap::new(),
            batches: BTreeSet::new(),
            effects: Vec::new(),
            has_news: false,
        }
    }

    /// Disables rules, for simulations and tests.
    pub fn with_rules(self, rules: Without) -> Self {
        Self { rules, ..self }
    }

    /// The worker's properties.
    pub fn info(&self) -> &WorkerInfo {
        &self.info
    }

    /// Whether a report should be sent before the next heartbeat.
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// The worker's state, for the leader.
    pub fn report(&mut self, is_full: bool) -> Report {
        self.has_news = false;
        Report { info: self.info.clone(), work: self.work.clone(), is_full }
    }

    /// Removes and returns the effects since the last call.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        while self.batches.len() < MAX_BATCHES
            && let Some(&(first, holder)) = self.queue.front()
        {
            self.start_batch(first.job, holder);
        }
        core::mem::take(&mut self.effects)
    }

    /// Starts the fetches at the front of the queue that are of this job and holder.
    fn start_batch(&mut self, job: JobId, holder: WorkerId) {
        let mut started = Vec::new();
        while started.len() < BATCH_FETCHES
            && let Some((fetch, _)) =
                self.queue.pop_front_if(|(fetch, from)| (fetch.job, *from) == (job, holder))
        {
            let is_wanted = self.jobs.get(&job).is_some_and(|fetched| !fetched.contains(&fetch));
            if is_wanted && self.in_flight.insert(fetch, holder).is_none() {
                started.push(fetch);
            }
        }

        self.batches.extend(started.last());
        for fetch in started {
            match self.addresses.get(&holder) {
                Some(address) => self.effects.push(Effect::Fetch(fetch, address.clone())),
                None => self.on_fetched(fetch, Err(FetchError::Remote)),
            }
        }
    }

    /// Handles the leader's orders. They must arrive in the order in which they were sent.
    pub fn on_orders(&mut self, orders: Orders) {
        for (id, activity) in self.work.extract_if(.., |id, _| !orders.work.contains(id)) {
            if self.waiting.remove(&id).is_none() && matches!(activity, Activity::Running(_)) {
                self.effects.push(Effect::Kill(id));
            }
            self.has_news = true;
        }
        let ended = self.jobs.extract_if(|job, _| !orders.jobs.contains(job));
        self.effects.extend(ended.map(|(job, _)| Effect::Discard(job)));
        if self.jobs.is_empty() {
            self.addresses.clear();
        }
        self.addresses.extend(orders.addresses);
        for prefetch in orders.prefetch {
            let mut missing = Vec::new();
            for &partition in &prefetch.partitions {
                missing.extend(self.missing(prefetch.job, partition, &prefetch.sources));
            }
            // Only neighbors in the queue form a batch.
            missing.sort_by_key(|(_, holder)| *holder);
            self.queue.extend(missing);
        }
        for assignment in orders.start {
            if !self.work.contains_key(&assignment.id) {
                self.start(assignment);
            }
        }
    }

    /// The segments of a partition that are not on this worker, with their holders.
    fn missing(
        &mut self,
        job: JobId,
        partition: u32,
        sources: &[Source],
    ) -> Vec<(Fetch, WorkerId)> {
        let fetched = self.jobs.entry(job).or_default();
        let segments = sources.iter().filter_map(|source| {
            Some((Fetch { job, partition, map: source.attempt }, WorkerId::of(source)?))
        });
        segments
            .filter(|(fetch, holder)| *holder != self.info.id && !fetched.contains(fetch))
            .collect()
    }

    fn start(&mut self, assignment: Assignment) {
        let id = assignment.id;
        self.work.insert(id, Activity::Running(0));
        let mut missing = match &assignment.step {
            Step::Task(work) => self.missing(id.0, work.attempt.task.number, &work.sources),
            Step::Commit { .. } | Step::Clean => Vec::new(),
        };
        missing.sort_by_key(|(_, holder)| *holder);
        missing.iter().for_each(|segment| self.queue.push_front(*segment));
        if missing.is_empty() || !self.rules.reduces_wait_for_all_segments() {
            return self.effects.push(Effect::Start(assignment));
        }
        let missing = missing.into_iter().map(|(fetch, _)| fetch).collect();
        self.waiting.insert(id, Waiting { assignment, missing });
    }

    /// Handles the end of a fetch. After a failure, the queued fetches from that holder fail too.
    pub fn on_fetched(&mut self, fetch: Fetch, result: Result<(), FetchError>) {
        let Some(holder) = self.in_flight.remove(&fetch) else { return };
        self.batches.remove(&fetch);
        let mut ended = BTreeSet::from([fetch]);
        match (&result, self.jobs.get_mut(&fetch.job)) {
            (_, None) => return,
            (Ok(()), Some(fetched)) => drop(fetched.insert(fetch)),
            (Err(_), Some(fetched)) => self.queue.retain(|(other, from)| {
                let is_hopeless = *from == holder && other.job == fetch.job;
                if is_hopeless && !fetched.contains(other) {
                    ended.insert(*other);
                }
                !is_hopeless
            }),
        }
        let error = result.err().filter(|_| self.rules.failed_fetches_are_reported());
        for (id, mut waiting) in core::mem::take(&mut self.waiting) {
            let awaited = ended.iter().filter(|fetch| waiting.missing.remove(fetch)).last();
            match (awaited, &error) {
                (Some(fetch), Some(FetchError::Remote)) => {
                    self.on_end(id, Err(Failure::Missing(fetch.map)), Vec::new());
                }
                (Some(_), Some(FetchError::Local(why))) => {
                    self.on_end(id, Err(Failure::Fatal(why.clone())), Vec::new());
                }
                _ if waiting.missing.is_empty() => {
                    self.effects.push(Effect::Start(waiting.assignment));
                }
                _ => drop(self.waiting.insert(id, waiting)),
            }
        }
    }

    /// Records the progress of running work, in millionths.
    pub fn on_progress(&mut self, id: WorkId, done: u32) {
        if let Some(activity @ Activity::Running(_)) = self.work.get_mut(&id) {
            *activity = Activity::Running(done);
        }
    }

    /// Records the end of running work.
    pub fn on_end(&mut self, id: WorkId, result: Result<Output, Failure>, log: Vec<u8>) {
        if let Some(activity @ Activity::Running(_)) = self.work.get_mut(&id) {
            *activity = Activity::Ended(result, log);
            self.has_news = true;
        }
    }
}
