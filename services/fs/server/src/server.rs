//! The state that the tasks of one chunk server share, and the start and stop of a member's.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;
use serde::de::DeserializeOwned;
use serde_json::json;
use synod_engine::{ClusterId, NodeId};
use synod_fs_client::threads::Threads;
use synod_fs_client::wire::{ROUTE, Request, TIMEOUT};
use synod_fs_client::{Client, Error, LocalReplicas, Options};
use synod_fs_core::Sizes;
use synod_fs_core::server::Buffers;
use synod_fs_core::server::primaries::Primaries;
use synod_fs_namespace::chunks::Fault;
use synod_fs_namespace::{Answer, Namespace, Query};
use synod_http::{JsonService, Needs};
use synod_io::random;
use synod_runtime::Unfit;
use synod_tls::Connector;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::buffer::BufferPool;
use crate::console::{self, Console};
use crate::heartbeat::Standing;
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
/// Pages of listings that are being built. Further ones wait.
const MAX_LISTINGS: usize = 8;
/// Time allowed for in-flight requests when the node stops.
const DRAIN: Duration = Duration::from_secs(1);
/// Time after which a member that believes that it leads asks the others.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which work that waits for the disk checks whether that hangs.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The running file system of one member.
pub(crate) struct FileServer {
    node: Arc<Node>,
    master: Arc<Master>,
    background: JoinSet<()>,
}

/// The way in which a chunk server reads the master's state.
pub(crate) enum MasterAccess {
    /// A member has a copy of the master.
    Local(Arc<Master>),
    /// A disk of a storage node asks the members.
    Remote,
}

/// A chunk server: that of a member, or one disk of a storage node.
pub(crate) struct Node {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    pub(crate) address: String,
    pub(crate) config: Config,
    pub(crate) master: MasterAccess,
    /// The connections to the leader and the other chunk servers.
    pub(crate) client: Client,
    pub(crate) store: Arc<Store>,
    pub(crate) buffers: Mutex<Buffers>,
    pub(crate) primaries: Mutex<Primaries<Waiter>>,
    pub(crate) connections: Arc<Semaphore>,
    pub(crate) buffering: Arc<BufferPool>,
    pub(crate) reading: Semaphore,
    /// Like `reading`, for logged and composite chunks.
    pub(crate) composing: Semaphore,
    pub(crate) fetching: Semaphore,
    disk_threads: Threads,
    pub(crate) listing: Semaphore,
    pub(crate) standing: watch::Sender<Standing>,
    /// Ends the audit's current pause.
    pub(crate) hurry_audit: Notify,
    pub(crate) found_unaccounted: Notify,
    pub(crate) stopping: watch::Sender<bool>,
    started_at: Instant,
}

impl FileServer {
    /// Starts on the current tokio runtime. Others reach the node's HTTP server at `address`.
    pub(crate) fn start(
        (cluster, id): (ClusterId, NodeId),
        address: String,
        config: Config,
        store: Store,
        master: Master,
    ) -> Self {
        let master = Arc::new(master);
        let (access, members) = (MasterAccess::Local(master.clone()), vec![address.clone()]);
        let node = Node::new((cluster, id), address, config, Arc::new(store), access, members);
        node.store.offer((cluster.0, id));
        let mut background = JoinSet::new();
        node.spawn_tasks(&mut background);
        background.spawn(master.clone().raise_flags());
        background.spawn(node.clone().send_rosters(master.clone()));
        background.spawn(master.clone().watch_drains());
        background.spawn(node.clone().watch_turnover(master.clone()));
        background.spawn(node.clone().pack_small_files(master.clone()));
        background.spawn(node.clone().find_losses(master.clone()));
        background.spawn(crate::drafts::delete_abandoned(master.clone(), node.client.clone()));
        Self { node, master, background }
    }

    /// A client that prefers this node's replicas, for fronts such as WebHDFS.
    pub(crate) fn client(&self) -> Client {
        self.node.client.clone()
    }

    /// The server's part in operator commands.
    pub(crate) fn lifecycle(&self) -> FileLifecycle {
        FileLifecycle::new(self.node.clone(), self.master.clone())
    }

    /// The service that the node's HTTP server must host for the file system to work.
    pub(crate) fn shown(&self) -> JsonService<Namespace> {
        JsonService::new("fs", self.master.group.clone(), Query::Servers)
            .route("/backup", crate::backup::view::route(self.master.clone()))
            .needs(crate::backup::view::ROUTE, Needs::User)
            .shows(|state| json!({ "inodes": state.inode_count(), "chunks": state.chunk_count() }))
            .needs(ROUTE, Needs::User)
            .for_workers(ROUTE)
            // The chunks may be readable. The master refuses its own requests.
            .despite_faults(ROUTE)
            .streaming(
                Router::new().route(ROUTE, get(connection::upgrade)).with_state(self.node.clone()),
            )
    }

    /// The routes of the console's page.
    pub(crate) fn console(&self, s3: console::S3) -> Router {
        console::routes(Console { master: self.master.clone(), client: self.client(), s3 })
    }

    /// Waits a bounded time for requests in flight to finish. Their clients continue with other
    /// nodes.
    pub(crate) async fn stop(mut self) {
        self.background.shutdown().await;
        self.node.finish_requests().await;
    }
}

impl Node {
    /// A chunk server that others reach at `address`, and that finds the master through `members`.
    pub(crate) fn new(
        (cluster, id): (ClusterId, NodeId),
        address: String,
        config: Config,
        store: Arc<Store>,
        master: MasterAccess,
        members: Vec<String>,
    ) -> Arc<Self> {
        let mut options = Options::default();
        (options.cluster, options.near) = (Some(cluster.0), Some(id));
        let founding = store.founding.clone();
        let connector = Connector::current().with_founding(move || founding().map(|id| id.0));
        // A restore needs the heartbeats and the copies between servers. The routes that share this
        // client are refused before they use it.
        let connector = connector.for_restore();
        Arc::new(Self {
            cluster,
            id,
            client: connector.sync_scope(|| Client::new(members, options)),
            address,
            config,
            master,
            store,
            buffers: Mutex::default(),
            primaries: Mutex::new(Primaries::new(id, Sizes::REAL, random::u64())),
            connections: Arc::new(Semaphore::new(MAX_CONNECTIONS as usize)),
            buffering: BufferPool::new(fit_memory(MAX_BUFFERED_BYTES)),
            reading: Semaphore::new(fit_memory(MAX_READING_BYTES)),
            composing: Semaphore::new(fit_memory(MAX_READING_BYTES)),
            fetching: Semaphore::new(MAX_FETCHING_BYTES),
            disk_threads: Threads::default(),
            listing: Semaphore::new(MAX_LISTINGS),
            standing: watch::Sender::default(),
            hurry_audit: Notify::new(),
            found_unaccounted: Notify::new(),
            stopping: watch::Sender::new(false),
            started_at: Instant::now(),
        })
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>, background: &mut JoinSet<()>) {
        background.spawn(self.clone().send_heartbeats());
        background.spawn(self.clone().audit());
        background.spawn(self.clone().scrub());
        background.spawn(self.clone().keep_journal());
        background.spawn(self.clone().list_damage());
        background.spawn(self.clone().report_unaccounted());
    }

    /// Closes the connections, and waits a bounded time for their requests.
    pub(crate) async fn finish_requests(&self) {
        self.stopping.send_replace(true);
        drop(timeout(DRAIN, self.connections.acquire_many(MAX_CONNECTIONS)).await);

        // The chunk files of a stopped server then need no journal. It has two halves.
        let checkpoints = self.on_disk(|store| Ok(store.checkpoint() && store.checkpoint()));
        drop(timeout(DRAIN, checkpoints).await);
    }

    /// A member's copy of the master.
    pub(crate) fn local_master(&self) -> Option<&Master> {
        match &self.master {
            MasterAccess::Local(master) => Some(master),
            MasterAccess::Remote => None,
        }
    }

    /// The leader's address, if that is known and not this server's.
    pub(crate) fn leader(&self) -> Option<String> {
        self.local_master().map_or_else(|| self.standing.borrow().leader.clone(), Master::leader)
    }

    /// Sends a linearizable query to the master. Returns `None` if it gets no answer.
    pub(crate) async fn query(&self, query: Query) -> Option<Answer> {
        match &self.master {
            MasterAccess::Local(master) if master.members() == 0 => None,
            MasterAccess::Local(master) => master.query(query).await.ok()?.ok(),
            MasterAccess::Remote => self.client.links().query(query, TIMEOUT).await.ok(),
        }
    }

    /// Sends a request to the master. A member that leads tries `locally` first, which saves a
    /// round trip. The request must be safe to repeat.
    pub(crate) async fn ask_master<T: DeserializeOwned>(
        &self,
        request: &Request,
        locally: impl Future<Output = Option<T>>,
    ) -> Result<T, Error> {
        let started_at = Instant::now();
        if self.local_master().is_some_and(Master::leads)
            && let Ok(Some(reply)) = timeout(LOCAL_TIMEOUT, locally).await
        {
            return Ok(reply);
        }
        self.client.links().master(request, TIMEOUT.saturating_sub(started_at.elapsed())).await
    }

    /// Whether a fault keeps new chunks off this server. A full one has its own limit, and must stay a
    /// holder of the chunks that it has.
    pub(crate) fn is_out_of_service(&self) -> bool {
        let fault = self.local_master().and_then(|master| master.group.health().fault());
        fault.is_some_and(|fault| fault != Unfit::OutOfRoom)
    }

    /// The time that the state machines see.
    pub(crate) fn now(&self) -> synod_engine::Instant {
        synod_engine::Instant::START + self.started_at.elapsed()
    }

    /// Does `work` on a thread that may block.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        self.on_disk_while(Store::require_answering_disk, work).await
    }

    /// Like [`on_disk`](Self::on_disk), for a read that a client waits for.
    pub(crate) async fn read_on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        self.on_disk_while(Store::require_readable_disk, work).await
    }

    /// Waits for `work` until `check` fails.
    async fn on_disk_while<T: Send + 'static>(
        &self,
        check: fn(&Store) -> Result<(), Fault>,
        work: impl FnOnce(&Store) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        // Writers turn to other servers at once, also those whose work is under way.
        let hung = async {
            loop {
                check(&self.store)?;
                sleep(HANG_CHECK_INTERVAL).await;
            }
        };
        let store = self.store.clone();
        let done = async { self.disk_threads.run(move || work(&store)).await };
        tokio::select! {
            biased;
            refused = hung => refused,
            done = done => done.map_err(|error| Fault::Io(error.to_string()))?,
        }
    }
}

/// Lowers a bound to a sixteenth of a small memory. Four of the largest pieces always fit.
fn fit_memory(max_bytes: usize) -> usize {
    let min_bytes = 4 * synod_fs_namespace::chunks::MAX_PIECE_BYTES as usize;
    (synod_io::capacity::own_memory_bytes() / 16).clamp(min_bytes, max_bytes)
}
