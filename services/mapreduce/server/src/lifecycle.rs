//! The part of MapReduce in operating a cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use synod_engine::NodeId;
use synod_http::backup::external::ExternalData;
use synod_http::{AnnouncedPort, Lifecycle, Page, Setup};
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Problem};
use synod_mapreduce_core::cluster::{Answer, Query, Stage, WorkerView};
use synod_runtime::Outcome;

use crate::Config;
use crate::front::Front;

/// The pause after measuring the worker's files is this multiple of the time that it took.
const MEASURE_PAUSE_FACTOR: u32 = 50;

/// The [`Lifecycle`] of the coordinator and the worker on one node.
pub(crate) struct JobsLifecycle {
    pub(crate) front: Arc<Front>,
    worker_dir: PathBuf,
    /// The size of that directory, and the time of the next measurement. `None` while one runs.
    measured: Arc<Mutex<(u64, Option<Instant>)>>,
    worker_error: Arc<Mutex<Option<String>>>,
    /// The reason why the node's worker does not isolate programs, although it is configured to.
    pub(crate) why_not_isolated: Arc<OnceLock<String>>,
}

impl JobsLifecycle {
    pub(crate) fn new(front: Arc<Front>, worker_dir: PathBuf) -> Self {
        let measured = Arc::new(Mutex::new((0, Some(Instant::now()))));
        let (worker_error, why_not_isolated) = Default::default();
        Self { front, worker_dir, measured, worker_error, why_not_isolated }
    }

    /// The place for the reason why the node's worker does not run.
    pub(crate) fn worker_error(&self) -> Arc<Mutex<Option<String>>> {
        self.worker_error.clone()
    }

    /// The workers, and the number of running jobs. `None` unless this node leads.
    async fn look(&self) -> Option<(Vec<WorkerView>, u64)> {
        self.front.run()?;
        let Outcome::Done(Answer::Workers(workers)) = self.front.group.query(Query::Workers).await
        else {
            return None;
        };
        Some((workers, self.front.group.look(|jobs| jobs.count(Stage::Running) as u64).await?))
    }
}

impl Lifecycle for JobsLifecycle {
    fn check(setup: &Setup<'_>) -> Result<(), String> {
        if setup.lacks_http {
            return Err(
                "jobs are served on the HTTP port: give this [[node]] an http address".into()
            );
        }
        Config::read(setup.dir).map(drop)
    }

    /// Map output can be made again, and all other files of a job are in the file system.
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let mut health = Health::default();
        health.problems.extend(lock(&self.worker_error).as_ref().map(|why| {
            let what = format!("the worker of node {} does not run: {why}", self.front.me.0);
            Problem::error("worker_fails", what, "the node tries again every ten seconds")
        }));
        health.problems.extend(self.why_not_isolated.get().map(|why| {
            let (effect, remedy) = match synod_sandbox::isolation::is_required() {
                true => ("it refuses their programs", "run `synod join` there as root"),
                false => (
                    "their programs can read the node's data and key",
                    "run the unit synod-job-worker.service",
                ),
            };
            let node = self.front.me.0;
            let what = format!("jobs are not isolated on node {node}, because {why}: {effect}");
            let advice = format!(
                "{remedy}, and set `worker = false` in the node's jobs.toml; `switch_user = false` \
                 there accepts the risk"
            );
            Problem::warning("not_isolated", what, advice)
        }));
        health.problems.extend(self.front.run().and_then(|run| run.names.problem()));
        let Some((workers, running)) = self.look().await else { return health };
        health.gauge("running", "Jobs that run or wait", running);
        health.gauge("workers", "Live workers", workers.len() as u64);
        let full = workers.iter().filter(|worker| worker.is_full).map(|worker| &worker.name);
        let full: Vec<_> = full.collect();
        if !full.is_empty() {
            let what = "workers get no tasks because their disks have less than 512 MiB free";
            let problem = Problem::warning("workers_full", what, "free space on their machines");
            health.problems.push(problem.affecting(full.len() as u64, full));
        }
        if running > 0 && workers.iter().all(|worker| worker.is_full || worker.is_draining) {
            let what = format!("{running} jobs wait, and no worker can take tasks");
            health.problems.push(Problem::error("no_workers", what, "start `synod job worker`"));
        }
        health
    }

    /// A drain waits for the running attempts. The leader runs finished maps again elsewhere.
    async fn departure(&self, node: NodeId) -> Option<Departure> {
        let (workers, running_jobs) = self.look().await?;
        let own = workers.iter().filter(|worker| worker.node == Some(node));
        let attempts: u64 = own.clone().map(|worker| u64::from(worker.running)).sum();
        let takes_tasks = running_jobs > 0 && own.clone().any(|worker| !worker.is_draining);
        let pending = attempts + u64::from(takes_tasks);
        Some(Departure::new(pending, format!("{attempts} attempts to finish"), Vec::new()))
    }

    async fn follow(&self, cluster: &ClusterState) {
        self.front.draining.send_if_modified(|nodes| {
            std::mem::replace(nodes, cluster.draining.clone()) != cluster.draining
        });
        self.front.cancel_jobs_of_removed_users().await;
    }

    async fn disk_usage(&self) -> DiskUsage {
        let begin = Instant::now();
        let is_due = lock(&self.measured).1.take_if(|due| *due <= begin).is_some();
        if is_due {
            let dir = self.worker_dir.clone();
            let measured = self.measured.clone();
            let measure = move || {
                let bytes = size_of_tree(&dir);
                *lock(&measured) = (bytes, Some(begin + MEASURE_PAUSE_FACTOR * begin.elapsed()));
            };
            spawn_blocking(measure).await.ok();
        }
        DiskUsage::new(lock(&self.measured).0, 0)
    }

    /// The worker checks the same reserve twice a second. It then fails its attempts, and is told to
    /// remove the files of failed jobs.
    async fn reclaim(&self) {}

    /// Only the leader knows the workers. Those of members announce their ports themselves.
    async fn outside_ports(&self) -> Vec<AnnouncedPort> {
        let (mut workers, _) = self.look().await.unwrap_or_default();
        // Only workers fetch map output, so a node without one works without these ports.
        let has_worker = workers.iter().any(|worker| worker.name == worker_name(self.front.me));
        let announce: fn(&str, String) -> AnnouncedPort =
            if has_worker { AnnouncedPort::for_nodes } else { AnnouncedPort::for_clients };

        workers.retain(|worker| worker.node.is_none_or(|node| worker.name != worker_name(node)));
        let port =
            |worker: WorkerView| announce(&format!("worker {}", worker.name), worker.address);
        workers.into_iter().map(port).collect()
    }

    fn page(&self) -> Option<Page> {
        Some(Page::new("Jobs", include_str!("page.js")))
    }
}

pub(crate) fn worker_name(node: NodeId) -> String {
    format!("node {}", node.0)
}

fn size_of_tree(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => size_of_tree(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}
