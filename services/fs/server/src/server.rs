//! The state that the tasks of one node share, and their start and stop.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;
use serde_json::json;
use synod_chunks::Fault;
use synod_engine::{ClusterId, NodeId};
use synod_files::wire::ROUTE;
use synod_files::{Client, Options};
use synod_fs_core::Sizes;
use synod_fs_core::server::Buffers;
use synod_fs_core::server::primaries::Primaries;
use synod_io::random;
use synod_namespace::{Namespace, Query};
use synod_node::{JsonService, Needs};
use synod_runtime::{Handle, Oneshot};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::master::Master;
use crate::rounds::Waiter;
use crate::{Config, FileLifecycle, Store, connection};

const MAX_CONNECTIONS: u32 = 1_024;
/// Bytes that have been pushed and are not written yet. Further pushes are refused.
const MAX_BUFFERED_BYTES: usize = 256 << 20;
/// Bytes that have been read and are not sent yet. Further reads wait.
const MAX_READING_BYTES: usize = 128 << 20;
/// Bytes of chunks that are being fetched. Further fetches wait.
const MAX_FETCHING_BYTES: usize = 128 << 20;
/// Time allowed for in-flight requests when the node stops.
const DRAIN: Duration = Duration::from_secs(1);

/// The running file system of one node.
pub struct FileServer {
    node: Arc<Node>,
    background: JoinSet<()>,
}

pub(crate) struct Node {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    pub(crate) address: String,
    pub(crate) config: Config,
    pub(crate) master: Master,
    /// The connections to the leader and the other chunk servers.
    pub(crate) client: Client,
    pub(crate) store: Arc<Store>,
    pub(crate) buffers: Mutex<Buffers>,
    pub(crate) primaries: Mutex<Primaries<Waiter>>,
    pub(crate) connections: Arc<Semaphore>,
    pub(crate) buffering: Arc<Semaphore>,
    pub(crate) reading: Semaphore,
    pub(crate) fetching: Semaphore,
    /// Ends the audit's current pause.
    pub(crate) hurry_audit: Notify,
    pub(crate) stopping: watch::Sender<bool>,
    started_at: Instant,
}

impl FileServer {
    /// Starts on the current tokio runtime. Others reach the node's HTTP server at `address`.
    #[must_use]
    pub fn start(
        (cluster, id): (ClusterId, NodeId),
        address: String,
        config: Config,
        store: Store,
        group: Handle<Namespace, Oneshot<Namespace>>,
    ) -> Self {
        let mut options = Options::default();
        (options.cluster, options.near) = (Some(cluster.0), Some(id));
        let node = Arc::new(Node {
            cluster,
            id,
            client: Client::new([&address], options),
            address,
            config,
            master: Master::new(group),
            store: Arc::new(store),
            buffers: Mutex::default(),
            primaries: Mutex::new(Primaries::new(id, Sizes::REAL, random::u64())),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS as usize)),
            buffering: Arc::new(Semaphore::new(MAX_BUFFERED_BYTES)),
            reading: Semaphore::new(MAX_READING_BYTES),
            fetching: Semaphore::new(MAX_FETCHING_BYTES),
            hurry_audit: Notify::new(),
            stopping: watch::Sender::new(false),
            started_at: Instant::now(),
        });
        let mut background = JoinSet::new();
        background.spawn(node.clone().send_heartbeats());
        background.spawn(node.clone().send_rosters());
        background.spawn(node.clone().audit());
        background.spawn(node.clone().scrub());
        Self { node, background }
    }

    /// A client that prefers this node's replicas, for fronts such as WebHDFS.
    #[must_use]
    pub fn client(&self) -> Client {
        self.node.client.clone()
    }

    /// The server's part in operator commands.
    #[must_use]
    pub fn lifecycle(&self) -> FileLifecycle {
        FileLifecycle::new(self.node.clone())
    }

    /// The service that the node's HTTP server must host for the file system to work.
    #[must_use]
    pub fn shown(&self) -> JsonService<Namespace> {
        JsonService::new("fs", self.node.master.group.clone(), Query::Servers)
            .shows(|state| json!({ "inodes": state.inode_count(), "chunks": state.chunk_count() }))
            .needs(ROUTE, Needs::User)
            .streaming(
                Router::new().route(ROUTE, get(connection::upgrade)).with_state(self.node.clone()),
            )
    }

    /// Waits a bounded time for requests in flight to finish. Their clients continue with other
    /// nodes.
    pub async fn stop(mut self) {
        self.node.stopping.send_replace(true);
        self.background.shutdown().await;
        drop(timeout(DRAIN, self.node.connections.acquire_many(MAX_CONNECTIONS)).await);
    }
}

impl Node {
    /// The time that the state machines see.
    pub(crate) fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.started_at.elapsed()
    }

    /// Does `work` on a thread that may block.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let store = self.store.clone();
        spawn_blocking(move || work(&store)).await.map_err(|error| Fault::Io(error.to_string()))?
    }
}
