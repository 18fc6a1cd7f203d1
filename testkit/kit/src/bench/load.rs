//! The load generator: one task for each request that may be in flight.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use synod_harness::workload::http::{Posted, health};
use synod_harness::workload::{Live, Outcome, Server};
use synod_io::sync::lock;
use synod_sim::Rng;
use tokio::task::JoinSet;

use crate::bench::schedule::Schedule;
use crate::bench::{Error, Result, Stop, stopped};

/// Largest latency that the histograms resolve, in nanoseconds: a minute.
const LONGEST_NS: u64 = 60_000_000_000;

/// Initial and maximum backoff after a failed request in a closed load. Without it, immediate
/// refusals would dominate the load.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_NS, 3).expect("the bounds are sound")
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// Requests in flight, over all connections. With a rate, this is an upper limit.
    pub in_flight: u32,
    /// Connections, each with a session of its own.
    pub connections: u32,
    /// Threads that share the connections.
    pub threads: u32,
    /// Requests due per second. `None` for a closed load.
    pub rate: Option<f64>,
    /// Running time before the measurement starts.
    pub warm_up: Duration,
    /// Duration of the measurement.
    pub time: Duration,
    pub seed: u64,
}

/// Runs a service's workload until the time is over or `stop` is set. Returns the results and the
/// measured time.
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

/// A live service that also reports its epoch, so that elections can be counted.
pub trait Measured: Live {
    /// The newest epoch that one of these servers knows: it rises with each election. 0 if none answers.
    fn epoch(&self, servers: &[Server]) -> impl Future<Output = u64> + Send;
}

impl<W: Posted> Measured for W {
    async fn epoch(&self, servers: &[Server]) -> u64 {
        let mut newest = 0;
        for address in servers.iter().filter_map(|server| server.http.as_deref()) {
            newest =
                health(address, W::SERVICE).await.map_or(newest, |health| newest.max(health.epoch));
        }
        newest
    }
}

/// Runs `future` on this thread.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("cannot create an async runtime");
    let result = runtime.block_on(future);
    // Do not wait for pending DNS lookups.
    runtime.shutdown_background();
    result
}

/// The timing of a run, shared by all threads.
#[derive(Clone, Debug)]
struct Times {
    /// Start of the measurement.
    begin: Instant,
    /// End of the measurement.
    end: Instant,
    /// The due times of the requests. `None` for a closed load.
    schedule: Option<Arc<Schedule>>,
}

/// A barrier that holds all threads until all are connected.
struct Start {
    ready: Barrier,
    failed: AtomicBool,
    times: OnceLock<Times>,
}

impl Start {
    /// Creates a barrier for `threads` callers of [`wait`](Self::wait).
    fn new(threads: usize) -> Self {
        Self {
            ready: Barrier::new(threads),
            failed: AtomicBool::new(false),
            times: OnceLock::new(),
        }
    }

    /// The time measured so far.
    fn measured(&self) -> Duration {
        let Some(times) = self.times.get() else { return Duration::ZERO };
        times.end.min(Instant::now()).saturating_duration_since(times.begin)
    }

    /// Waits for all others; `None` if one of them failed.
    fn wait(&self, plan: &Plan, is_connected: bool) -> Option<Times> {
        self.failed.fetch_or(!is_connected, Ordering::Relaxed);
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

/// The share of the load that one thread generates.
struct Load<'a, W> {
    plan: &'a Plan,
    workload: &'a Arc<W>,
    servers: &'a [Server],
    thread: u32,
    threads: u32,
    start: &'a Start,
    stop: &'a Stop,
}

/// The results of the measured requests.
#[derive(Debug, Default)]
pub struct Tally {
    /// Latencies by kind of request, in nanoseconds.
    pub kinds: BTreeMap<&'static str, Histogram<u64>>,
    /// Requests that surely were not done.
    pub not_done: u64,
    /// Writes that may or may not have been done.
    pub unknown: u64,
    /// Requests of an open load that found no free slot before the end.
    pub dropped: u64,
    /// The increase of the epoch during the run. Each step is an unrequested election.
    pub elections: u64,
    pub last_error: Option<String>,
}

impl Tally {
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn of(&mut self, kind: &'static str) -> &mut Histogram<u64> {
        self.kinds.entry(kind).or_insert_with(histogram)
    }

    /// Requests that were done.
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
        // Another thread failed and reports the error.
        let Some(times) = times else { return Ok(Tally::new()) };
        let Plan { connections: count, in_flight, seed, .. } = *self.plan;
        let mut requests = JoinSet::new();
        for (index, connection) in &connections {
            for lane in (*index..in_flight).step_by(count as usize) {
                let lane = Lane {
                    workload: self.workload.clone(),
                    connection: connection.clone(),
                    client: self.workload.client(lane.into()),
                    rng: Rng::new(seed.wrapping_mul(1 << 20).wrapping_add(lane.into())),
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
        for index in (self.thread..self.plan.connections).step_by(self.threads as usize) {
            let connected = self.workload.connect(self.servers, index.into()).await;
            connections.push((index, Arc::new(connected.map_err(Error::Unreachable)?)));
        }
        Ok(connections)
    }
}

/// A task that makes requests sequentially.
struct Lane<W: Live> {
    workload: Arc<W>,
    connection: Arc<W::Connection>,
    client: W::Client,
    rng: Rng,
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

    /// Sends each request when the previous one ends. Records those that end during the
    /// measurement.
    async fn run_closed(mut self) {
        let mut pause = FIRST_PAUSE;
        loop {
            let sent = Instant::now();
            let (kind, outcome) = self.ask().await;
            let now = Instant::now();
            if now >= self.times.end {
                return;
            }
            let is_done = matches!(outcome, Outcome::Done(_));
            if now >= self.times.begin {
                self.record(kind, outcome, now - sent);
            }
            if is_done {
                pause = FIRST_PAUSE;
            } else {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }

    /// Sends requests as they become due. Records those due during the measurement, whenever they
    /// end.
    async fn run_open(mut self, schedule: &Schedule) {
        while let Some(due) = schedule.next().await {
            let (kind, outcome) = self.ask().await;
            if due >= self.times.begin {
                self.record(kind, outcome, due.elapsed());
            }
        }
    }

    /// Makes one request: of which kind it was, and how it ended.
    async fn ask(&mut self) -> (&'static str, Outcome<W::Answer>) {
        let call = self.workload.draw(&mut self.client, &mut self.rng);
        let outcome = self.workload.call(&self.connection, &call).await;
        self.workload.ended(&mut self.client, &call, &outcome);
        (self.workload.kind(&call), outcome)
    }

    fn record(&self, kind: &'static str, outcome: Outcome<W::Answer>, latency: Duration) {
        let mut tally = lock(&self.tally);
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
