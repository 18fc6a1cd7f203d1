//! A worker of a cluster. It drives the pure [`synod_mapreduce_core::cluster::Worker`].
//!
//! `uplink` keeps the link to the leader, `process` runs steps in the child processes of a `pool`,
//! `shuffle` serves map output, and `fetcher` fetches it. The worker itself holds no data in memory.

mod fetcher;
mod pool;
mod process;
mod shuffle;
mod uplink;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::num::NonZeroU16;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_mapreduce_client::link::Up;
use synod_mapreduce_client::step::{Order, Scratch};
use synod_mapreduce_core::cluster::{
    self, Assignment, Effect, Fetch, FetchError, HEARTBEAT_MS, Orders, Step, WorkId, WorkerId,
    WorkerInfo,
};
use synod_mapreduce_core::{Failure, Output};
use synod_runtime::{DiskReserve, FreeSpace};
use synod_tls::{Connector, PlainAccess, Tls};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::fetcher::Fetcher;
use self::pool::Pool;
pub(crate) use self::pool::check_limits;
use self::shuffle::Gate;

/// The disk space that a worker leaves free on a machine that is no node.
const RESERVE_BYTES: u64 = 512 << 20;
/// Time that a stopping worker tries to tell the leader.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// The worker's name, which is unique in the cluster and stays over restarts.
    pub name: String,
    /// The worker's directory. Its subfolder `scratch` is emptied at the start and at the end.
    pub dir: PathBuf,
    /// Addresses of nodes of the cluster.
    pub nodes: Vec<String>,
    /// The name or address by which other workers reach this machine.
    pub host: String,
    /// The port at which they fetch map output. With 0, any free port is taken.
    pub port: u16,
    /// Maximum number of attempts at a time. The default is one per core.
    pub slots: Option<NonZeroU16>,
    /// The node whose chunks are on this machine.
    pub near: Option<NodeId>,
    /// The limit on what the worker writes to its disk.
    pub reserve: DiskReserve,
    /// The settings with which the worker accepts TLS. They need a node's certificate.
    pub tls: Option<Tls>,
    /// Whether a worker that can isolate programs does so.
    pub switch_user: bool,
    /// The names of further variables that programs inherit.
    pub pass_env: Vec<String>,
    /// Maximum memory of an attempt. The default is the machine's memory divided by the slots.
    pub memory_bytes: Option<u64>,
    /// The parent cgroups of attempts. The default is that of the cluster manager's agent.
    pub cgroups: Option<Vec<PathBuf>>,
    /// The paths that isolated programs must not see, besides `dir` and the worker's key.
    pub hidden: Vec<PathBuf>,
}

impl Options {
    /// The default settings of a worker outside a node.
    pub fn new(name: String, dir: PathBuf, nodes: Vec<String>, host: String) -> Self {
        let reserve = DiskReserve::new(FreeSpace::default(), RESERVE_BYTES);
        Self {
            name,
            dir,
            nodes,
            host,
            port: 0,
            slots: None,
            near: None,
            reserve,
            tls: None,
            switch_user: true,
            pass_env: Vec::new(),
            memory_bytes: None,
            cgroups: None,
            hidden: Vec::new(),
        }
    }
}

/// An input of the worker's main loop.
enum Event {
    /// A link to the leader is open. It has named the nodes at these addresses.
    Connected(Vec<String>),
    /// The leader has named its founding.
    Founding(u64),
    Orders(Orders),
    /// The cluster refuses the worker, and a retry will not help.
    Refused(synod_net::Error),
    Fetched(Vec<(Fetch, Result<(), FetchError>)>),
    Progress(WorkId, u32),
    Ended(WorkId, Result<Output, Failure>, Vec<u8>),
}

/// A worker that has its directory and its port.
pub struct Worker {
    options: Options,
    engine: cluster::Worker,
    scratch: Scratch,
    listener: Option<TcpListener>,
    /// Dropping a sender kills its step.
    steps: BTreeMap<WorkId, oneshot::Sender<()>>,
    tasks: JoinSet<()>,
    /// The tasks that run steps. Unlike `tasks`, they must clean up when the worker stops.
    running: JoinSet<()>,
    pool: Arc<Pool>,
    fetcher: Fetcher,
    founding: Option<u64>,
    _lock: File,
}

impl Worker {
    /// Takes the worker's directory and its port.
    /// Fails with [`ErrorKind::WouldBlock`] if another worker uses the directory, and
    /// [`ErrorKind::InvalidInput`] if a limit is invalid, or the address needs TLS.
    pub async fn open(options: Options) -> io::Result<Self> {
        let checked = check_limits(options.memory_bytes, &options.pass_env);
        checked.map_err(|why| io::Error::new(ErrorKind::InvalidInput, why))?;
        let listener = shuffle::listen(&options.host, options.port, options.tls.as_ref()).await?;
        DirBuilder::new().recursive(true).mode(0o700).create(&options.dir)?;
        let lock = File::create(options.dir.join("lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::WouldBlock, "another worker runs")
            }
            TryLockError::Error(error) => error,
        })?;
        let scratch = Scratch::new(fs::canonicalize(&options.dir)?.join("scratch"));
        // Steps of a killed worker may still be ending. Their files have other names than new ones.
        fs::remove_dir_all(scratch.root()).ok();
        // The directory above may have existed, with an open mode.
        DirBuilder::new().recursive(true).mode(0o700).create(scratch.root())?;
        let cores = || std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let info = WorkerInfo {
            id: WorkerId(random::u64()),
            name: options.name.clone(),
            address: format!("{}:{}", options.host, listener.local_addr()?.port()),
            node: options.near,
            slots: options.slots.map_or_else(cores, |slots| slots.get().into()),
        };
        Ok(Self {
            pool: Arc::new(Pool::open(&options, info.slots)?),
            running: JoinSet::new(),
            engine: cluster::Worker::new(info),
            fetcher: Fetcher::new(scratch.clone(), options.reserve.clone()),
            options,
            scratch,
            listener: Some(listener),
            steps: BTreeMap::new(),
            tasks: JoinSet::new(),
            founding: None,
            _lock: lock,
        })
    }

    pub fn info(&self) -> &WorkerInfo {
        self.engine.info()
    }

    /// The reason why programs run as the worker's own user, if they do.
    pub fn why_not_isolated(&self) -> Option<&str> {
        self.pool.confinement.why_not_isolated.as_deref()
    }

    /// Works until `stop` completes.
    /// Fails if the cluster refuses the worker.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), synod_net::Error> {
        let (sender, mut events) = mpsc::channel(256);
        let (reports, latest) = watch::channel(Up::Report(self.engine.report(false)));
        let (nodes, is_isolating) = (self.options.nodes.clone(), self.why_not_isolated().is_none());
        let mut uplink =
            synod_io::task::spawn(uplink::run(nodes, is_isolating, latest, sender.clone()));
        let listener = self.listener.take().expect("a worker runs once");
        let gate = Gate::new(self.options.tls.clone(), PlainAccess::current(), &self.options.nodes);
        self.tasks.spawn(shuffle::serve(listener, gate, self.scratch.clone()));
        let mut heartbeat = interval(Duration::from_millis(HEARTBEAT_MS));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut stop, mut is_full) = (pin!(stop), false);
        let result = loop {
            let mut is_due = false;
            tokio::select! {
                () = &mut stop => break Ok(()),
                _ = heartbeat.tick() => {
                    (is_due, is_full) = (true, self.check_disk());
                    self.running.spawn(self.pool.clone().retire_idle(pool::IDLE_TIME));
                }
                Some(_) = self.running.join_next() => {}
                Some(_) = self.tasks.join_next() => {}
                Some(event) = events.recv() => {
                    if let Err(refusal) = self.on_event(event) {
                        break Err(refusal);
                    }
                }
            }
            self.perform_effects(&sender);
            if is_due || self.engine.has_news() {
                reports.send_replace(Up::Report(self.engine.report(is_full)));
            }
        };
        // Each step ends its programs, which killing its process alone would not do.
        drop(events);
        self.steps.clear();
        while self.running.join_next().await.is_some() {}
        self.pool.clone().retire_idle(Duration::ZERO).await;
        self.tasks.shutdown().await;
        reports.send_replace(Up::Left { worker: self.info().id });
        timeout(LEAVE_TIMEOUT, &mut uplink).await.ok();
        uplink.abort();
        // Whatever is left is removed at the next start.
        fs::remove_dir_all(self.scratch.root()).ok();
        result
    }

    fn on_event(&mut self, event: Event) -> Result<(), synod_net::Error> {
        match event {
            Event::Refused(refusal) => return Err(refusal),
            Event::Connected(nodes) => self.options.nodes = nodes,
            Event::Founding(id) => self.founding = Some(id),
            Event::Orders(orders) => self.engine.on_orders(orders),
            Event::Fetched(results) => {
                for (fetch, result) in results {
                    self.engine.on_fetched(fetch, result);
                }
            }
            Event::Progress(id, done) => self.engine.on_progress(id, done),
            Event::Ended(id, result, log) => {
                if self.steps.remove(&id).is_some() {
                    self.engine.on_end(id, result, log);
                }
            }
        }
        Ok(())
    }

    /// Returns whether the disk is full, and then fails the running attempts.
    fn check_disk(&mut self) -> bool {
        let Err(error) = self.options.reserve.check(self.scratch.root(), 1) else { return false };
        let is_attempt = |(_, step): &WorkId| matches!(step, cluster::StepId::Attempt(_));
        for (id, _) in self.steps.extract_if(.., |id, _| is_attempt(id)) {
            let why = format!("no room to write {}: {error}", self.scratch.root().display());
            self.engine.on_end(id, Err(Failure::Fatal(why)), Vec::new());
        }
        true
    }

    fn perform_effects(&mut self, events: &mpsc::Sender<Event>) {
        let mut effects = self.engine.take_effects().into_iter().peekable();
        while let Some(effect) = effects.next() {
            let events = events.clone();
            match effect {
                Effect::Start(assignment) => {
                    let (kill, killed) = oneshot::channel();
                    self.steps.insert(assignment.id, kill);
                    let order = self.order(assignment);
                    self.running.spawn(process::run(self.pool.clone(), order, killed, events));
                }
                Effect::Kill(id) => drop(self.steps.remove(&id)),
                Effect::Fetch(first, address) => {
                    let mut batch = vec![first];
                    while let Some(Effect::Fetch(next, from)) = effects.peek()
                        && (next.job, from) == (first.job, &address)
                    {
                        batch.push(*next);
                        effects.next();
                    }
                    let fetching = self.fetcher.fetch(first.job, batch, address);
                    self.tasks.spawn(async move {
                        events.send(Event::Fetched(fetching.await)).await.ok();
                    });
                }
                Effect::Discard(job) => {
                    self.fetcher.forget(job);
                    // The rename is quick, and keeps steps that are ending from adding files.
                    let removed = self.scratch.root().join(format!("removed-{:x}", random::u64()));
                    if fs::rename(self.scratch.job(job), &removed).is_ok() {
                        spawn_blocking(move || process::remove(&removed));
                    }
                }
            }
        }
    }

    fn order(&self, assignment: Assignment) -> Order {
        let files: BTreeMap<_, _> = Connector::current().environment().into_iter().collect();
        let file = |name: &str| files.get(name).cloned().map(PathBuf::into_os_string);
        let tls = || Some([file("SYNOD_CA")?, file("SYNOD_CERT")?, file("SYNOD_KEY")?]);
        let fetched = match &assignment.step {
            Step::Task(work) => self.fetcher.ranges(assignment.id.0, work),
            Step::Commit { .. } | Step::Clean => Vec::new(),
        };
        Order {
            fetched,
            confinement: self.pool.confinement.clone(),
            assignment,
            worker: self.info().id,
            scratch: self.scratch.clone(),
            nodes: self.options.nodes.clone(),
            near: self.options.near,
            tls: tls(),
            founding: self.founding,
        }
    }
}
