//! What drives a cluster: one task for each request that may be under way.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use synod_sim::Dice;
use synod_workload::http::{Posted, health};
use synod_workload::{Live, Outcome, Server};
use tokio::task::JoinSet;

use crate::schedule::Schedule;
use crate::{Error, Result, Stop, stopped};

/// Longest latency that is told apart, in nanoseconds: a minute.
const LONGEST_NS: u64 = 60_000_000_000;

/// How long a task of the closed load waits after a request that failed, at first and at most: what is
/// refused at once would otherwise be asked again at once, and the load would be one of refusals.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Nothing yet.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_NS, 3).expect("the bounds are sound")
}

/// How a cluster is driven, and for how long.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Requests under way at a time, over all connections; with a rate, at most so many.
    pub in_flight: u32,
    /// Connections, each with a session of its own.
    pub connections: u32,
    /// Threads that share the connections.
    pub threads: u32,
    /// How many requests are due in a second; `None` for a closed load.
    pub rate: Option<f64>,
    /// How long to run before measuring.
    pub warm_up: Duration,
    /// How long to measure.
    pub time: Duration,
    /// Seed of the draws.
    pub seed: u64,
}

/// Has the clients of a service drive the cluster until the time is over, or somebody has seen enough: what came of
/// it, and in how long.
///
/// # Errors
/// If a connection cannot be made.
pub fn drive<W: Measured>(
    plan: &Plan,
    workload: &Arc<W>,
    servers: &[Server],
    stop: &Stop,
) -> Result<(Tally, Duration)> {
    let epoch = block_on(workload.epoch(servers));
    let threads = plan.threads.min(plan.connections);
    let start = Start::new(threads as usize + usize::from(plan.rate.is_some()));
    let (tallies, dropped) = thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|thread| {
                let load = Load { plan, workload, servers, thread, threads, start: &start, stop };
                scope.spawn(move || block_on(load.drive()))
            })
            .collect();
        let times = if plan.rate.is_some() { start.wait(plan, true) } else { None };
        let schedule = times.and_then(|times| Some((times.schedule.clone()?, times)));
        if let Some((schedule, times)) = &schedule {
            schedule.run(times.end, stop);
        }
        let ended = running.into_iter().map(|thread| match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        let ended: Result<Vec<Tally>> = ended.collect();
        let dropped = schedule.map_or(0, |(schedule, times)| schedule.dropped(times.begin));
        (ended, dropped)
    });
    let time = start.measured();
    let mut tally = Tally::new();
    tallies?.iter().for_each(|part| tally.add(part));
    tally.dropped = dropped;
    tally.elections = block_on(workload.epoch(servers)).saturating_sub(epoch);
    Ok((tally, time))
}

/// A service that can be measured: any that is live, once it is known how its elections show.
pub trait Measured: Live {
    /// The newest epoch that one of these servers knows: it rises with each election. 0 if none answers.
    fn epoch(&self, servers: &[Server]) -> impl Future<Output = u64> + Send;
}

impl<W: Posted> Measured for W {
    async fn epoch(&self, servers: &[Server]) -> u64 {
        let mut newest = 0;
        for address in servers.iter().filter_map(|server| server.http.as_deref()) {
            newest = health(address, W::SERVICE).await.map_or(newest, |it| newest.max(it.epoch));
        }
        newest
    }
}

/// Runs `future` on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the system gives events to whoever has a connection");
    let result = runtime.block_on(future);
    // A name that is being looked up takes its time, though nobody waits for it any more.
    runtime.shutdown_background();
    result
}

/// When everything happens, for all threads alike.
#[derive(Clone, Debug)]
struct Times {
    /// When measuring begins.
    begin: Instant,
    /// When it ends.
    end: Instant,
    /// Whose requests are due when; `None` for a closed load.
    schedule: Option<Arc<Schedule>>,
}

/// Where threads wait for each other, so that nothing begins before all are connected.
struct Start {
    ready: Barrier,
    failed: AtomicBool,
    times: OnceLock<Times>,
}

impl Start {
    /// For so many threads that [`wait`](Self::wait).
    fn new(threads: usize) -> Self {
        Self {
            ready: Barrier::new(threads),
            failed: AtomicBool::new(false),
            times: OnceLock::new(),
        }
    }

    /// For how long was measured by now.
    fn measured(&self) -> Duration {
        let Some(times) = self.times.get() else { return Duration::ZERO };
        times.end.min(Instant::now()).saturating_duration_since(times.begin)
    }

    /// Waits for all others; `None` if one of them failed.
    fn wait(&self, plan: &Plan, is_well: bool) -> Option<Times> {
        self.failed.fetch_or(!is_well, Ordering::Relaxed);
        self.ready.wait();
        if self.failed.load(Ordering::Relaxed) {
            return None;
        }
        let times = self.times.get_or_init(|| {
            let now = Instant::now();
            let begin = now + plan.warm_up;
            let end = begin + plan.time;
            let schedule = plan.rate.map(|rate| Arc::new(Schedule::new(now, rate)));
            Times { begin, end, schedule }
        });
        Some(times.clone())
    }
}

/// One thread's part of the load.
struct Load<'a, W> {
    plan: &'a Plan,
    workload: &'a Arc<W>,
    servers: &'a [Server],
    thread: u32,
    threads: u32,
    start: &'a Start,
    stop: &'a Stop,
}

/// What became of the requests that ended while measuring.
#[derive(Debug, Default)]
pub struct Tally {
    /// How long requests of each kind took, in nanoseconds.
    pub kinds: BTreeMap<&'static str, Histogram<u64>>,
    /// Requests that surely were not done.
    pub not_done: u64,
    /// Writes that may or may not have been done.
    pub unknown: u64,
    /// Requests of an open load for which no place was free before the end.
    pub dropped: u64,
    /// By how many the epoch rose meanwhile: each is an election that nobody asked for.
    pub elections: u64,
    /// How the last of these ended.
    pub last_error: Option<String>,
}

impl Tally {
    /// Nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// What took how long of this kind.
    pub(crate) fn of(&mut self, kind: &'static str) -> &mut Histogram<u64> {
        self.kinds.entry(kind).or_insert_with(histogram)
    }

    /// Requests that were done.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.kinds.values().map(Histogram::len).sum()
    }

    fn add(&mut self, other: &Self) {
        for (kind, times) in &other.kinds {
            self.of(kind).add(times).expect("both have the same bounds");
        }
        self.not_done += other.not_done;
        self.unknown += other.unknown;
        self.last_error = other.last_error.clone().or(self.last_error.take());
    }
}

impl<W: Live> Load<'_, W> {
    /// Runs until the end.
    async fn drive(self) -> Result<Tally> {
        let connected = self.connect().await;
        let times = self.start.wait(self.plan, connected.is_ok());
        let (connections, tally) = (connected?, Arc::new(Mutex::new(Tally::new())));
        // If another thread failed, it says why.
        let Some(times) = times else { return Ok(Tally::new()) };
        let Plan { connections: count, in_flight, seed, .. } = *self.plan;
        let mut requests = JoinSet::new();
        for (place, connection) in &connections {
            for lane in (*place..in_flight).step_by(count as usize) {
                let lane = Lane {
                    workload: self.workload.clone(),
                    connection: connection.clone(),
                    client: self.workload.client(lane.into()),
                    dice: Dice::new(seed.wrapping_mul(1 << 20).wrapping_add(lane.into())),
                    tally: tally.clone(),
                    times: times.clone(),
                };
                requests.spawn(lane.run());
            }
        }
        loop {
            tokio::select! {
                ended = requests.join_next() => match ended {
                    Some(ended) => ended.expect("requests do not panic"),
                    None => break,
                },
                () = stopped(self.stop) => requests.shutdown().await,
            }
        }
        for (_, connection) in connections {
            let connection = Arc::into_inner(connection).expect("all requests have ended");
            self.workload.close(connection).await;
        }
        let tally = Arc::into_inner(tally).expect("all requests have ended");
        Ok(tally.into_inner().unwrap_or_else(PoisonError::into_inner))
    }

    /// This thread's share of the connections.
    async fn connect(&self) -> Result<Vec<(u32, Arc<W::Connection>)>> {
        let mut connections = Vec::new();
        for place in (self.thread..self.plan.connections).step_by(self.threads as usize) {
            let connected = self.workload.connect(self.servers, place.into()).await;
            connections.push((place, Arc::new(connected.map_err(Error::Unreachable)?)));
        }
        Ok(connections)
    }
}

/// One request after the other.
struct Lane<W: Live> {
    workload: Arc<W>,
    connection: Arc<W::Connection>,
    client: W::Client,
    dice: Dice,
    tally: Arc<Mutex<Tally>>,
    times: Times,
}

impl<W: Live> Lane<W> {
    async fn run(self) {
        match self.times.schedule.clone() {
            None => self.run_closed().await,
            Some(schedule) => self.run_open(&schedule).await,
        }
    }

    /// Asks again as soon as it was answered. What ends while measuring counts.
    async fn run_closed(mut self) {
        let mut pause = FIRST_PAUSE;
        loop {
            let asked = Instant::now();
            let (kind, outcome) = self.ask().await;
            let now = Instant::now();
            if now >= self.times.end {
                return;
            }
            let is_done = matches!(outcome, Outcome::Done(_));
            if now >= self.times.begin {
                self.note(kind, outcome, now - asked);
            }
            if is_done {
                pause = FIRST_PAUSE;
            } else {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }

    /// Asks what is due. What was due while measuring counts, whenever it ends.
    async fn run_open(mut self, schedule: &Schedule) {
        while let Some(due) = schedule.next().await {
            let (kind, outcome) = self.ask().await;
            if due >= self.times.begin {
                self.note(kind, outcome, due.elapsed());
            }
        }
    }

    /// Makes one request: of which kind it was, and how it ended.
    async fn ask(&mut self) -> (&'static str, Outcome<W::Answer>) {
        let call = self.workload.draw(&mut self.client, &mut self.dice);
        let outcome = self.workload.call(&self.connection, &call).await;
        self.workload.ended(&mut self.client, &call, &outcome);
        (self.workload.kind(&call), outcome)
    }

    fn note(&self, kind: &'static str, outcome: Outcome<W::Answer>, latency: Duration) {
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Outcome::Done(_) => {
                tally.of(kind).saturating_record(latency.as_nanos() as u64);
            }
            Outcome::NotDone(error) => {
                tally.not_done += 1;
                tally.last_error = Some(error);
            }
            Outcome::Unknown(error) => {
                tally.unknown += 1;
                tally.last_error = Some(error);
            }
        }
    }
}
