//! MapReduce in a node: the coordinator, and a worker on a thread of its own.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_http::{AnnouncedPort, Hosted};
use synod_io::sync::lock;
use synod_mapreduce_core::cluster::{Duty, Jobs};
use synod_runtime::{AnySeed, Handle, Oneshot};
use synod_service::backup::{StateBackup, load};
use synod_service::{Attachment, Base, Front, Node, Offline, Profile, Service};
use synod_tls::Connector;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::lifecycle::worker_name;
use crate::worker::{Options, Worker};
use crate::{Config, JobsLifecycle, SERVICE};

/// Pause before a worker that has failed is started again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Distance from a node's client port to the default port of its worker: 7601 for 7101.
const PORT_OFFSET: u16 = 500;
/// Distance from the client port to the peer port in the usual layout.
const PEER_OFFSET: u16 = 100;

pub static DECLARATION: Service = Service {
    offline: Offline::of::<JobsLifecycle>(),
    backup: StateBackup {
        load: |chunks, at| load(chunks, at, |jobs: &mut Jobs, _| jobs.restore_from_backup()),
        facts: |_| None,
        hint: None,
    },
    hints: &["echo to be or not to be | {synod} job count --run-on cluster{cluster}"],
    ..Service::new::<Jobs>(
        Profile { requires: Some("fs"), ..Profile::new(SERVICE) },
        8,
        |base, service| Ok(seed(base, service)?),
    )
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let (id, dir, group) = (base.node.node, base.node.dir.join("jobs"), service.group);
    let (config, reserve) = (Config::read(&base.node.dir)?, base.reserve.clone());
    let node_dir = base.node.dir.clone();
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
        let mut options = Options::new(worker_name(id), dir, nodes, host.into());
        (options.port, options.slots, options.near) = (config.port, config.slots, Some(id));
        (options.reserve, options.tls) = (reserve, Connector::current().tls().cloned());
        (options.switch_user, options.pass_env) = (config.switch_user, config.pass_env);
        (options.memory_bytes, options.cgroups) = (config.memory_bytes, config.cgroups);
        options.hidden.push(node_dir);
        let ((stop, stopped), (running, ended)) = (watch::channel(()), oneshot::channel::<()>());
        let announced = Arc::new(Mutex::new(None));
        if config.worker {
            let port = Port { default: default_port(file), announced: announced.clone() };
            let error = lifecycle.worker_error();
            let exposure = lifecycle.why_not_isolated.clone();
            let runtime = synod_io::task::runtime().map_err(|error| error.to_string())?;
            let thread = std::thread::Builder::new().name("job-worker".into()).spawn(move || {
                runtime.block_on(run_worker(jobs, options, &port, &error, &exposure, stopped));
                drop(running);
            });
            thread.map_err(|error| format!("cannot start the worker: {error}"))?;
        }
        let stop = async move {
            drop(stop);
            ended.await.ok();
        };
        let front = lifecycle.front.clone();
        let attach = move |node: &Attachment<'_>| {
            front.security.get_or_init(|| node.http.security().clone());
        };
        let shown = Hosted::new(shown).with_lifecycle(lifecycle);
        let shown = shown.with_ports(move || Vec::from_iter(lock(&announced).clone()));
        Ok(Front { shown: Some(shown), stop: Some(Box::pin(stop)), attach: Some(Box::new(attach)) })
    });
    Ok(vec![seed])
}

/// The port at which the node's worker serves map output.
struct Port {
    /// The port to try if `jobs.toml` names none.
    default: Option<u16>,
    /// The open port, while the worker runs.
    announced: Arc<Mutex<Option<AnnouncedPort>>>,
}

/// `None` unless the node's ports have the usual layout. In another layout, the port at the offset
/// may belong to a node that has not started yet.
fn default_port(file: &Node) -> Option<u16> {
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let client = port_of(&file.me().client)?;
    let is_usual = client.checked_add(PEER_OFFSET) == port_of(&file.me().peer);
    client.checked_add(PORT_OFFSET).filter(|_| is_usual)
}

async fn open_worker(options: &Options, default_port: Option<u16>) -> io::Result<Worker> {
    if let Some(port) = default_port.filter(|_| options.port == 0) {
        match Worker::open(Options { port, ..options.clone() }).await {
            // Any port works without a firewall, and `synod doctor` reports one that is blocked.
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                tracing::warn!(port, "the worker's default port is in use; it takes a free one");
            }
            opened => return opened,
        }
    }
    Worker::open(options.clone()).await
}

/// Runs the worker until the sender of `stopped` is dropped. It starts once the cluster is known to
/// have the service, because a node must not run programs unless configured to.
async fn run_worker(
    jobs: Handle<Jobs, Oneshot<Jobs>>,
    options: Options,
    port: &Port,
    error: &Mutex<Option<String>>,
    why_not_isolated: &OnceLock<String>,
    mut stopped: watch::Receiver<()>,
) {
    let mut changes = jobs.changes();
    tokio::select! {
        Ok(_) = changes.wait_for(|status| !status.log.members.is_empty()) => {}
        _ = stopped.changed() => return,
    }
    loop {
        // A node with a fault leaves its tasks to the other workers, as if it had stopped.
        tokio::select! {
            biased;
            _ = stopped.changed() => return,
            () = jobs.health().recovered() => {}
        }
        let why = match open_worker(&options, port.default).await {
            Ok(worker) => {
                *lock(error) = None;
                if let Some(why) = worker.why_not_isolated() {
                    tracing::info!("this node cannot isolate the programs of jobs, because {why}");
                    if options.switch_user {
                        why_not_isolated.get_or_init(|| why.into());
                    }
                }
                let address = worker.info().address.clone();
                *lock(&port.announced) = Some(AnnouncedPort::for_nodes(SERVICE, address));
                let stop = async {
                    tokio::select! {
                        _ = stopped.changed() => {}
                        _ = jobs.health().failed() => {}
                    }
                };
                let Err(refusal) = worker.run(stop).await else {
                    *lock(&port.announced) = None;
                    continue;
                };
                refusal.to_string()
            }
            Err(error) => error.to_string(),
        };
        tracing::error!(error = why, "this node runs no worker for jobs");
        *lock(&port.announced) = None;
        *lock(error) = Some(why);
        if timeout(RETRY_PAUSE, stopped.changed()).await.is_ok() {
            return;
        }
    }
}
