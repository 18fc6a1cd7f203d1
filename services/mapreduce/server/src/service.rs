//! MapReduce in a node: the coordinator, and a worker on a thread of its own.

use std::sync::Mutex;
use std::time::Duration;

use synod_engine::NodeId;
use synod_http::Hosted;
use synod_io::sync::lock;
use synod_mapreduce_core::cluster::{Duty, Jobs};
use synod_runtime::{AnySeed, Handle, Oneshot};
use synod_service::backup::{StateBackup, load};
use synod_service::{Base, Front, Offline, Profile, Service};
use synod_tls::Connector;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::worker::{Options, Worker};
use crate::{Config, JobsLifecycle, SERVICE};

/// Pause before a worker that has failed is started again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// MapReduce as a service of a node.
pub static DECLARATION: Service = Service {
    offline: Offline::of::<JobsLifecycle>(),
    backup: StateBackup {
        load: |chunks, at| load(chunks, at, |jobs: &mut Jobs, _| jobs.restore_from_backup()),
        facts: |_| None,
        hint: None,
    },
    hints: &["echo to be or not to be | {synod} job count --run-on cluster{cluster}"],
    ..Service::new::<Jobs>(Profile { requires: Some("fs"), ..Profile::new(SERVICE) }, 8, seed)
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, String> {
    let (id, dir, group) = (base.node.node, base.node.dir.join("jobs"), service.group);
    let (config, reserve) = (Config::read(&base.node.dir)?, base.reserve.clone());
    let mut seed = base.seed::<_, Oneshot<_>, Duty>(service, Jobs::default());
    let duties = seed.connect_duties::<_, Oneshot<Jobs>, Duty>();
    let duties = duties.expect("the seed was just made with these duties");
    base.front(move |node, file| {
        // A node that joins hosts every service, though its cluster may have no jobs.
        let Some(address) = &file.me().http else { return Ok(Front::default()) };
        let jobs = node.group(group).expect("the node was started with this seed");
        let addresses = || {
            file.nodes.iter().filter_map(|member| Some((NodeId(member.id), member.http.clone()?)))
        };
        let (shown, lifecycle) =
            crate::start(id, addresses().collect(), jobs.clone(), duties, dir.clone());
        let others = addresses().map(|(_, other)| other).filter(|other| other != address);
        let nodes = [address.clone()].into_iter().chain(others).collect();
        let host = address.rsplit_once(':').map_or(&**address, |(host, _)| host);
        let mut options = Options::new(format!("node {}", id.0), dir, nodes, host.into());
        (options.port, options.slots, options.near) = (config.port, config.slots, Some(id));
        (options.reserve, options.tls) = (reserve, Connector::current().tls().cloned());
        let ((stop, stopped), (running, ended)) = (watch::channel(()), oneshot::channel::<()>());
        if config.worker {
            let (error, mut runtime) =
                (lifecycle.worker_error(), tokio::runtime::Builder::new_current_thread());
            let runtime = runtime.enable_all().build().map_err(|error| error.to_string())?;
            let thread = std::thread::Builder::new().name("job-worker".into()).spawn(move || {
                runtime.block_on(run_worker(jobs, options, &error, stopped));
                drop(running);
            });
            thread.map_err(|error| format!("cannot start the worker: {error}"))?;
        }
        let stop = async move {
            drop(stop);
            ended.await.ok();
        };
        let shown = Hosted::new(shown).with_lifecycle(lifecycle);
        Ok(Front { shown: Some(shown), stop: Some(Box::pin(stop)), attach: None })
    });
    Ok(vec![seed])
}

/// Runs the worker until the sender of `stopped` is dropped. It starts once the cluster is known to
/// have the service, because a node must not run programs unless configured to.
async fn run_worker(
    jobs: Handle<Jobs, Oneshot<Jobs>>,
    options: Options,
    error: &Mutex<Option<String>>,
    mut stopped: watch::Receiver<()>,
) {
    let mut changes = jobs.changes();
    tokio::select! {
        Ok(_) = changes.wait_for(|status| !status.log.members.is_empty()) => {}
        _ = stopped.changed() => return,
    }
    loop {
        let why = match Worker::open(options.clone()).await {
            Ok(worker) => {
                *lock(error) = None;
                let stop = async { stopped.changed().await.unwrap_or_default() };
                let Err(refusal) = worker.run(stop).await else { return };
                refusal.to_string()
            }
            Err(error) => error.to_string(),
        };
        tracing::error!(error = why, "this node runs no worker for jobs");
        *lock(error) = Some(why);
        if timeout(RETRY_PAUSE, stopped.changed()).await.is_ok() {
            return;
        }
    }
}
