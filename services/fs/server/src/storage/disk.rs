//! Starts and stops one disk of a storage node, and reports its problems.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use synod_engine::{FoundingId, SmallSet};
use synod_error::ErrorMessage;
use synod_fs_client::wire::Request;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::disks::{DiskCommand, DiskState};
use synod_fs_namespace::{Command, Response};
use synod_http::StandaloneServer;
use synod_io::random;
use synod_io::sync::lock;
use synod_tls::address;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::join::{Greeting, JoinError};
use super::visitor::Unrestricted;
use super::{StorageOptions, pages};
use crate::Config;
use crate::server::Node;
use crate::standing::{Rejection, Standing};

/// Time that a stopping disk waits for the master to record its restart.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds of the pause between two attempts to join.
const MIN_RETRY_PAUSE: Duration = Duration::from_millis(250);
pub(super) const MAX_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The reason why a disk is no longer served, although its node is not stopping.
pub(super) enum Ending {
    Removed,
    Failed(String),
}

pub(super) struct Disk {
    pub(super) options: Arc<StorageOptions>,
    pub(super) config: Config,
    pub(super) http: StandaloneServer,
    pub(super) unrestricted: Unrestricted,
    /// The founding that the disk has joined.
    pub(super) founding: Arc<OnceLock<FoundingId>>,
    /// Shared by all attempts to join, so that they allocate one id.
    pub(super) allocation: RequestId,
    /// The chunk server, from the time at which the leader accepts its first report.
    node: Mutex<Option<Arc<Node>>>,
    /// The reason why there is no chunk server.
    obstacle: Mutex<String>,
    /// Set when the disk has ended because of an error.
    pub(super) failure: OnceLock<String>,
}

impl Disk {
    pub(super) fn new(options: Arc<StorageOptions>, index: usize, http: StandaloneServer) -> Self {
        Self {
            config: Config::of_disk(&options, index),
            options,
            http,
            unrestricted: Unrestricted::default(),
            founding: Arc::default(),
            allocation: RequestId { session: random::u64(), number: 1 },
            node: Mutex::default(),
            obstacle: Mutex::new("the disk is starting".into()),
            failure: OnceLock::new(),
        }
    }

    /// The chunk server, or the reason why there is none.
    pub(super) fn node(&self) -> Result<Arc<Node>, ErrorMessage> {
        lock(&self.node).clone().ok_or_else(|| ErrorMessage::new(lock(&self.obstacle).as_str()))
    }

    /// Records the reason why the disk is not served, and logs it if it is new.
    pub(super) fn set_obstacle(&self, why: String) {
        let mut obstacle = lock(&self.obstacle);
        if *obstacle != why {
            tracing::warn!(dir = %self.config.dir.display(), "{why}");
            *obstacle = why;
        }
    }

    /// Runs until `stopping` is set. The port of a disk that has ended goes on to report why.
    pub(super) async fn run(
        self: Arc<Self>,
        listener: Option<std::net::TcpListener>,
        mut stopping: watch::Receiver<bool>,
        ended: &mpsc::UnboundedSender<Ending>,
    ) {
        let mut stop = pin!(async { drop(stopping.wait_for(|stopping| *stopping).await) });
        let (mut port, mut background) = (JoinSet::new(), JoinSet::new());
        let ending = tokio::select! {
            ending = self.serve(listener, &mut port, &mut background) => Some(ending),
            () = &mut stop => None,
        };
        background.shutdown().await;
        let node = lock(&self.node).take();
        if let Some(node) = node {
            *lock(&self.obstacle) = "the disk is stopping".into();
            if ending.is_none() {
                announce_restart(&node).await;
            }
            node.finish_requests().await;
        }
        let Some(ending) = ending else { return };
        if let Ending::Failed(why) = &ending {
            tracing::error!("a disk is not served: {why}");
            lock(&self.obstacle).clone_from(self.failure.get_or_init(|| why.clone()));
        } else {
            let why = "the disk was removed; empty its directory to use it as a new disk";
            self.set_obstacle(why.into());
        }
        // The receiver is gone only while the process exits.
        ended.send(ending).ok();
        stop.await;
    }

    async fn serve(
        self: &Arc<Self>,
        listener: Option<std::net::TcpListener>,
        port: &mut JoinSet<()>,
        background: &mut JoinSet<()>,
    ) -> Ending {
        let failed = |why| Ending::Failed(format!("{}: {why}", self.config.dir.display()));
        let node = match self.start(listener, port).await {
            Ok(node) => node,
            Err(why) => return failed(why.to_string()),
        };
        node.disk.store().watch.start_probes();
        node.spawn_tasks(background);
        background.spawn(self.clone().record_mount(node.clone()));
        let (id, mut standing) = (node.id.0, node.standing.subscribe());
        loop {
            let Standing { accepted_at, fault, rejection, .. } = standing.borrow().clone();
            match rejection {
                Some(Rejection::Removed) => return Ending::Removed,
                Some(Rejection::Duplicate(address)) => {
                    return failed(format!(
                        "disk {id} is already served at {address}; do not copy a disk's directory"
                    ));
                }
                Some(Rejection::Unknown) => {
                    // The members may run on old copies of their directories, so the reports go on.
                    *lock(&self.node) = None;
                    self.set_obstacle(format!(
                        "the cluster has no disk {id}; if the members have their current data, \
                         delete the file `owner` and restart, to join as a new disk"
                    ));
                }
                None if accepted_at.is_none() => {
                    let why = fault.unwrap_or_else(|| "waiting for the leader".into());
                    *lock(&self.obstacle) = why;
                }
                None if lock(&self.node).replace(node.clone()).is_none() => {
                    let (dir, address) = (self.config.dir.display(), &node.address);
                    tracing::info!(disk = id, %dir, address, "the disk is served");
                }
                None => {}
            }
            standing.changed().await.expect("the node owns the sender");
        }
    }

    async fn start(
        self: &Arc<Self>,
        listener: Option<std::net::TcpListener>,
        port: &mut JoinSet<()>,
    ) -> Result<Arc<Node>, ErrorMessage> {
        let mut open_port = |listener| {
            let listener = TcpListener::from_std(listener).map_err(ErrorMessage::new)?;
            let bound = listener.local_addr().map_err(ErrorMessage::new)?;
            let (http, routes) = (self.http.clone(), pages::routes(self.clone()));
            port.spawn(async move { http.serve(listener, routes).await });
            Ok::<_, ErrorMessage>(bound)
        };
        let mut bound = listener.map(&mut open_port).transpose()?;
        loop {
            let started_at = Instant::now();
            // Each attempt opens the directory again, since its volume may have been mounted.
            let attempt = async {
                let store = self.open_store().await?;
                let greeting = self.reach_cluster(&store).await?;
                let Greeting { cluster, own_ip, .. } = greeting;
                let port = if let Some(port) = bound {
                    port
                } else {
                    let address = SocketAddr::new(own_ip, 0);
                    self.options.check_listen(address)?;
                    let listener = super::listen_after(address, 0);
                    *bound.insert(open_port(listener.map_err(ErrorMessage::new)?)?)
                };
                let address = self.advertised(port, own_ip);
                let (id, members) = self.join(greeting, &store, &address).await?;
                let config = self.config.clone();
                Ok(Node::new((cluster, id), address, config, store, None, members))
            };
            match attempt.await {
                Ok(node) => return Ok(node),
                Err(JoinError::Rejected(why)) => return Err(why.into()),
                Err(JoinError::NotYet(why)) => self.set_obstacle(why),
            }
            // Listing a large directory takes long, and must not keep the disk busy.
            sleep((4 * started_at.elapsed()).clamp(MIN_RETRY_PAUSE, MAX_RETRY_PAUSE)).await;
        }
    }

    /// The address at which others reach the port that is `bound`.
    fn advertised(&self, bound: SocketAddr, own_ip: IpAddr) -> String {
        let address = match &self.options.advertise {
            Some(host) if host.contains(':') => format!("[{host}]:{}", bound.port()),
            Some(host) => format!("{host}:{}", bound.port()),
            None if bound.ip().is_unspecified() => {
                SocketAddr::new(own_ip, bound.port()).to_string()
            }
            None => bound.to_string(),
        };
        let host = address::host(&address);
        if self.options.tls.as_ref().is_some_and(|tls| !tls.is_for(host)) {
            tracing::warn!(
                "clients will refuse this node: its certificate is not for {host}; see --advertise"
            );
        }
        address
    }
}

/// Announces a restart, so that the master delays repairs. A failed disk announces none.
async fn announce_restart(node: &Node) {
    if node.standing.get().fault.is_some() {
        return;
    }
    let set = DiskCommand::Set(SmallSet::from([node.id]), DiskState::Restarting);
    let id = RequestId { session: random::u64(), number: 1 };
    let request = Request::Command(Command::Disk(id, set));
    let response = node.client.links().master::<Response>(&request, ANNOUNCE_TIMEOUT).await;
    if let Err(error) = response.and_then(|response| Ok(response?)) {
        tracing::warn!(disk = node.id.0, %error, "the restart cannot be announced, so repairs may begin");
    }
}
