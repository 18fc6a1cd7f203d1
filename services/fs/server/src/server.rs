//! Composes a chunk server from its parts, and starts and stops that of a member.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use serde_json::json;
use synod_engine::{ClusterId, NodeId};
use synod_fs_client::wire::ROUTE;
use synod_fs_client::{Client, LocalReplicas, Options};
use synod_fs_namespace::{Namespace, Query};
use synod_http::{JsonService, Needs};
use synod_tls::Connector;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::audit::Auditor;
use crate::background::{scrub, send_rosters};
use crate::connections::Connections;
use crate::console::{self, Console};
use crate::damage::list_damage;
use crate::disk_queue::DiskQueue;
use crate::journal::keep_journal;
use crate::master::Master;
use crate::master_link::MasterLink;
use crate::owner::Owner;
use crate::packer::Packer;
use crate::push::Pushes;
use crate::reader::Reader;
use crate::rounds::Rounds;
use crate::salvage::find_losses;
use crate::standing::SharedStanding;
use crate::turnover::watch_turnover;
use crate::{Config, FileLifecycle, Store, connection};

const MAX_CONNECTIONS: u32 = 1_024;
/// Bytes that have been pushed and are not written yet. Further pushes are refused.
const MAX_BUFFERED_BYTES: usize = 256 << 20;
/// Bytes that have been read and are not sent yet. Further reads wait.
const MAX_READING_BYTES: usize = 128 << 20;
/// Time allowed for in-flight requests when the node stops.
const DRAIN: Duration = Duration::from_secs(1);

pub(crate) struct FileServer {
    node: Arc<Node>,
    master: Arc<Master>,
    background: JoinSet<()>,
}

/// A chunk server: that of a member, or one disk of a storage node.
///
/// It passes requests to its parts, and reports their state in heartbeats. No part refers to it.
pub(crate) struct Node {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    pub(crate) address: String,
    pub(crate) config: Config,
    /// The connections to the leader and the other chunk servers.
    pub(crate) client: Client,
    pub(crate) master: MasterLink,
    pub(crate) disk: DiskQueue,
    pub(crate) standing: SharedStanding,
    pub(crate) connections: Connections,
    pub(crate) pushes: Arc<Pushes>,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) auditor: Arc<Auditor>,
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
        let members = vec![address.clone()];
        let node = Node::new(
            (cluster, id),
            address,
            config,
            Arc::new(store),
            Some(master.clone()),
            members,
        );
        node.disk.store().offer((cluster.0, id));
        let mut background = JoinSet::new();
        node.spawn_tasks(&mut background);
        background.spawn(master.clone().raise_flags());
        background.spawn(send_rosters(master.clone(), node.master.clone()));
        background.spawn(master.clone().watch_drains());
        background.spawn(watch_turnover(master.clone(), node.master.clone()));
        let packer = Packer::new(node.client.clone(), node.reader.clone());
        background.spawn(packer.run(master.clone(), node.master.clone()));
        background.spawn(find_losses(master.clone(), node.client.clone()));
        background.spawn(crate::drafts::delete_abandoned(master.clone(), node.client.clone()));
        Self { node, master, background }
    }

    /// A client that prefers this node's replicas, for fronts such as WebHDFS.
    pub(crate) fn client(&self) -> Client {
        self.node.client.clone()
    }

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
    /// A member has its own copy of the `master`.
    pub(crate) fn new(
        (cluster, id): (ClusterId, NodeId),
        address: String,
        config: Config,
        store: Arc<Store>,
        master: Option<Arc<Master>>,
        members: Vec<String>,
    ) -> Arc<Self> {
        let mut options = Options::default();
        (options.cluster, options.near) = (Some(cluster.0), Some(id));
        let founding = store.founding.clone();
        let connector = Connector::current().with_founding(move || founding().map(|id| id.0));
        // A restore needs the heartbeats and the copies between servers. The routes that share this
        // client are refused before they use it.
        let connector = connector.for_restore();
        let client = connector.sync_scope(|| Client::new(members, options));

        let master = MasterLink::new(master, client.clone(), config.policy().silence_ms);
        let disk = DiskQueue::new(store);
        let standing = SharedStanding::new(config.capacity_bytes);
        let pushes = Arc::new(Pushes::new(id, fit_memory(MAX_BUFFERED_BYTES)));
        Arc::new(Self {
            connections: Connections::new(MAX_CONNECTIONS),
            rounds: Rounds::new(id, disk.clone(), master.clone(), pushes.clone()),
            reader: Reader::new(id, disk.clone(), master.clone(), fit_memory(MAX_READING_BYTES)),
            auditor: Auditor::new(id, disk.clone(), master.clone(), standing.subscribe()),
            cluster,
            id,
            address,
            config,
            client,
            master,
            disk,
            standing,
            pushes,
        })
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>, background: &mut JoinSet<()>) {
        let owner = Owner { cluster: self.cluster, node: self.id };
        background.spawn(self.clone().send_heartbeats());
        background.spawn(self.auditor.clone().audit());
        background.spawn(scrub(owner, self.config.clone(), self.disk.clone(), self.master.clone()));
        background.spawn(keep_journal(self.disk.clone()));
        background.spawn(list_damage(self.config.dir.clone(), self.disk.clone()));
        background.spawn(self.auditor.clone().report_unaccounted());
    }

    /// Closes the connections, and waits a bounded time for their requests.
    pub(crate) async fn finish_requests(&self) {
        drop(timeout(DRAIN, self.connections.close()).await);

        // The chunk files of a stopped server then need no journal. It has two halves.
        let checkpoints = self.disk.run(|store| Ok(store.checkpoint() && store.checkpoint()));
        drop(timeout(DRAIN, checkpoints).await);
    }

    /// The leader's address, if that is known and not this server's.
    pub(crate) fn leader(&self) -> Option<String> {
        self.master.local().map_or_else(|| self.standing.get().leader.clone(), Master::leader)
    }
}

/// Lowers a bound to a sixteenth of a small memory. Four of the largest pieces always fit.
fn fit_memory(max_bytes: usize) -> usize {
    let min_bytes = 4 * synod_fs_namespace::chunks::MAX_PIECE_BYTES as usize;
    (synod_io::capacity::own_memory_bytes() / 16).clamp(min_bytes, max_bytes)
}
