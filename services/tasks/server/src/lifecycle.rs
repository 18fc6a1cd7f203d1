//! The cluster manager's part in operating a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_http::backup::external::ExternalData;
use synod_http::{AnnouncedPort, Lifecycle, Page, Setup};
use synod_io::task::{spawn_blocking, spawn_read_only};
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Problem};
use synod_tasks_agent::{Config, Failures};
use synod_tasks_core::Cluster;
use synod_tasks_core::master::{Input, Output};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

use crate::forwarding::{agent_ports, blocked_confirm_ports, sample_targets};
use crate::periodic;
use crate::pump::Front;

/// Maximum wait for a measurement of the sandboxes. After it, the previous result is reported.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a measurement is this multiple of its duration, which bounds the load from frequent scrapes.
const MEASURE_PAUSE_FACTOR: u32 = 50;

/// The [`Lifecycle`] of the master and the agent on one node.
pub(crate) struct TasksLifecycle {
    pub(crate) front: Arc<Front>,
    dir: PathBuf,
    failures: Failures,
    usage: watch::Sender<DiskUsage>,
    /// The earliest time of the next measurement. Locked while one runs.
    measure_at: Arc<Mutex<Instant>>,
}

impl TasksLifecycle {
    pub(crate) fn new(front: Arc<Front>, dir: PathBuf) -> Self {
        let measure_at = Arc::new(Mutex::new(Instant::now()));
        Self {
            front,
            dir,
            failures: Failures::default(),
            usage: watch::Sender::default(),
            measure_at,
        }
    }

    /// The record in which the node's supervisor notes why the agent does not run.
    pub(crate) fn failures(&self) -> Failures {
        self.failures.clone()
    }

    /// Evaluates the master's view. `None` unless this node is the master.
    async fn look<T: Send + 'static>(
        &self,
        evaluate: impl FnOnce(&Cluster) -> T + Send + 'static,
    ) -> Option<T> {
        if !*self.front.leading.borrow() {
            return None;
        }
        let Output::View(cluster) = self.front.ask(Input::Look).await? else { return None };
        spawn_read_only(move || evaluate(&cluster)).await.ok()
    }
}

/// Agents know their cluster by an id in the registry, which `recover` keeps. The master drops the
/// agents of the lost nodes, because those nodes are no longer members.
impl Lifecycle for TasksLifecycle {
    fn check(setup: &Setup<'_>) -> Result<(), String> {
        if setup.lacks_http {
            return Err(
                "tasks are served on the HTTP port: give this [[node]] an http address".into()
            );
        }
        Config::read(setup.dir).map(drop)
    }

    /// Sandboxes are scratch space. Volumes belong to their apps, which must save them.
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let front = self.front.clone();
        let health = self.look(move |cluster| {
            let mut health = cluster.health();
            let own = [
                front.forwarding.problem(cluster),
                periodic::problem(cluster),
                periodic::timeouts(cluster),
            ];
            let own = own.into_iter().chain(crate::accounts::problems(cluster));
            health.problems.extend(own.filter(|problem| problem.affected_count > 0));
            (health, sample_targets(cluster))
        });
        let (mut health, targets) = health.await.unwrap_or_default();
        let blocked = blocked_confirm_ports(&self.front.probes, &targets).await;
        health.problems.extend((blocked.affected_count > 0).then_some(blocked));
        health.problems.extend(self.failures.current().map(|why| {
            let what = format!("the agent of node {} does not run: {why}", self.front.me.0);
            Problem::error("agent_fails", what, "the node's log has the details")
        }));
        health
    }

    async fn departure(&self, node: NodeId) -> Option<Departure> {
        self.look(move |cluster| cluster.departure(node)).await
    }

    async fn follow(&self, cluster: &ClusterState) {
        self.front.cluster.send_replace(cluster.clone());
        self.front.update_masters();
        self.front.stop_removed_owners().await;
    }

    async fn disk_usage(&self) -> DiskUsage {
        let free = self.measure_at.clone().try_lock_owned().ok();
        if let Some(mut measure_at) = free.filter(|at| **at <= Instant::now()) {
            let (dir, usage) = (self.dir.clone(), self.usage.clone());
            let measuring = spawn_blocking(move || {
                let begin = Instant::now();
                usage.send_replace(synod_tasks_agent::disk_usage(&dir));
                *measure_at = Instant::now() + MEASURE_PAUSE_FACTOR * begin.elapsed();
            });
            timeout(MEASURE_TIMEOUT, measuring).await.ok();
        }
        let uploads = self.front.group.look(|state| state.files().used_bytes()).await;
        let agent = *self.usage.borrow();
        DiskUsage::new(agent.used_bytes + uploads.unwrap_or(0), agent.reclaimable_bytes)
    }

    /// The agent's process owns the sandboxes. It checks the same reserve every two seconds, and then removes those of
    /// ended containers and trims the logs of the others.
    async fn reclaim(&self) {}

    async fn outside_ports(&self) -> Vec<AnnouncedPort> {
        self.look(agent_ports).await.unwrap_or_default()
    }

    fn page(&self) -> Option<Page> {
        let modules = &[
            ("tasks-actions.js", include_str!("tasks-actions.js")),
            ("tasks-log.js", include_str!("tasks-log.js")),
        ];
        Some(Page::new("Tasks", include_str!("page.js")).with_modules(modules))
    }
}
