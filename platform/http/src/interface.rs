//! The calls of services and of the node that [`HttpServer`] passes to one of its parts.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_engine::{FoundingId, NodeId, SmallSet};
use synod_io::clock::History;
use synod_lifecycle::ClusterState;
use synod_runtime::{Comparison, DiskReserve, Health, NodeControl};
use tokio::sync::watch;

use crate::backup::ScheduleHealth;
use crate::backup::format::NodeSettings;
use crate::buffers::OPERATORS;
use crate::rejoin::Progress;
use crate::{
    AnnouncedPort, Buffers, ConnectionSlots, Hosted, HttpServer, Origin, SharedRoutes, founding,
    machine,
};

impl HttpServer {
    /// Connects the server to the cluster's state and to the node's disk. Call it before serving.
    /// `is_restored` is set if an earlier run has seen the end of a restore.
    pub fn attach(
        &self,
        cluster: watch::Receiver<ClusterState>,
        is_restored: bool,
        reserve: DiskReserve,
        dir: PathBuf,
    ) {
        self.common.environment.attach(cluster, is_restored, reserve, dir);
    }

    /// The node's directory, once it is [attached](Self::attach).
    pub fn dir(&self) -> Option<&Path> {
        self.common.environment.disk().map(|(_, dir)| dir)
    }

    /// The cluster's state, as far as this node has applied it.
    pub fn cluster(&self) -> ClusterState {
        self.common.environment.cluster()
    }

    /// The services that wait for their data.
    pub fn unrestored(&self) -> SmallSet<String> {
        self.common.environment.unrestored()
    }

    /// Returns the message for clients as soon as this node knows that the service `name` waits for
    /// its data. A joining node may learn that in the middle of a request.
    pub async fn refusal_for_restore(&self, name: &str) -> String {
        self.common.environment.refusal_for_restore(name).await
    }

    /// Opens the account of a connection to `service`. Close the connection when it is
    /// [evicted](Buffers::evicted).
    pub fn buffers_of(&self, service: &str, origin: &Origin) -> Buffers {
        self.common.buffers.connect(service, origin.address())
    }

    /// Like [`buffers_of`](Self::buffers_of), for a connection that belongs to no service.
    pub fn buffers(&self, origin: &Origin) -> Buffers {
        self.buffers_of(OPERATORS, origin)
    }

    /// Makes the connections in `slots` take their descriptors from the share of `service`. A client
    /// that gets none is treated like one that gets no slot. Call it before the port accepts.
    pub fn share_descriptors(&self, service: &str, slots: &Arc<ConnectionSlots>) {
        self.common.descriptors.add_port(service, slots, 1);
    }

    /// The verdict on the service `name`, for its front ends. It is always fit if there is no such
    /// service.
    pub fn health_of(&self, name: &str) -> Health {
        self.services.find(name).map(Hosted::health).unwrap_or_default()
    }

    pub fn node_control(&self) -> Option<&NodeControl> {
        self.services.node_control()
    }

    pub fn comparison(&self, name: &str) -> Option<Comparison> {
        self.node_control()?.comparison(name)
    }

    /// The clocks of this node and of all members that answer; `None` if fewer than half do.
    pub async fn clocks_of_members(&self) -> Option<History> {
        machine::clocks(self.other_members()).await
    }

    /// The id of the node's founding, as operators see it.
    pub fn founding_name(&self) -> Option<String> {
        Some(self.services.founding()?.id()?.to_string())
    }

    /// Completes when an upgrade gives the cluster its founding id, and never if it has one. A link
    /// to an agent ends then, because the agent learns the id only when it connects.
    pub fn founding_named(&self) -> impl Future<Output = FoundingId> + Send + use<> {
        let unnamed = self.services.founding().filter(|founding| founding.id().is_none());
        async move {
            let Some(founding) = unnamed else { return pending().await };
            founding.named().await
        }
    }

    /// Whether a link from `node` may be served. The proof is a peer session with that node, whose
    /// handshake has compared the foundings.
    pub async fn shares_founding_with(&self, node: NodeId) -> bool {
        let is_connected =
            || node == self.common.node || self.services.connected_peers().contains(&node);
        founding::is_shared(self.services.founding(), is_connected).await
    }

    /// Reports a rejoin in the node's health. The node is not ready until it is finished.
    pub fn report_rejoin(&self, progress: Progress) {
        self.common.rejoin.report(progress);
    }

    /// The reason why the node is not ready, while it rejoins.
    pub fn unfinished_rejoin(&self) -> Option<String> {
        self.common.rejoin.unfinished()
    }

    /// Adds the node's settings to its backups, the backup that it was restored from to its status,
    /// and its schedule to its health. Call it before serving.
    pub fn configure_backups(
        &self,
        settings: NodeSettings,
        restored_from: Option<String>,
        schedule: Option<ScheduleHealth>,
    ) {
        self.common.backups.set(settings, restored_from, schedule);
    }

    /// Serves `routes` on the node's HTTP connections too, for as long as the caller keeps them.
    pub fn share_routes(&self, routes: &Arc<dyn SharedRoutes>) {
        self.common.front_ends.share_routes(routes);
    }

    /// Lists a port in this node's status.
    pub fn announce(&self, port: AnnouncedPort) {
        self.common.front_ends.announce(port);
    }

    /// Makes `synod up` wait until the result is dropped, and shows `work` in the node's health. Probes
    /// do not wait: the work may depend on an upgrade that waits for them.
    pub fn starting(&self, work: &str) -> Arc<str> {
        self.common.front_ends.begin_work(work)
    }
}
