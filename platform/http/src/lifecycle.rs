//! The interface through which operator commands reach every service.

use std::path::Path;
use std::pin::Pin;

use synod_engine::{ClusterId, NodeId};
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health};

use crate::backup::external::ExternalData;
use crate::{AnnouncedPort, Page};

/// A service's part in operating a cluster.
///
/// The questions about data and health have no default, so a new service has to answer them.
/// [`Neutral`] is the implementation for services whose whole state is in the replicated log.
///
/// The associated functions need no running node. The methods run on a running node, possibly at
/// the same time, and must not block its thread. Their futures may be dropped after a timeout.
pub trait Lifecycle: Send + Sync + 'static {
    /// Validates the service's configuration without changing anything. `synod node --check` and
    /// the node's start both call it. The directory may not exist yet.
    fn check(_setup: &Setup<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Makes the data in the node's directory usable under a new cluster id, after `synod recover`
    /// or `synod repair --cluster`. Must be safe to repeat. A service that stores the id of the
    /// cluster or of the node outside the log must implement it.
    fn adopt_identity(_dir: &Path, _cluster: ClusterId, _node: NodeId) -> Result<(), String> {
        Ok(())
    }

    /// Describes how `synod backup` saves the service's data outside the log, and how `synod restore`
    /// writes it back. That copy takes the place of the replicated state, which begins empty after a
    /// restore. Returns `None` if the replicated state is all that needs saving.
    fn external_data() -> Option<ExternalData>;

    /// Reports the problems of this node. The service's leader adds those of the whole service.
    /// Every scrape of `/metrics` calls it, and waits for two seconds at most.
    fn health(&self) -> impl Future<Output = Health> + Send;

    /// Reports what would happen if `node` left the cluster now. It may be running or dead.
    ///
    /// Returns `None` unless this node can answer with certainty, which usually means that it leads
    /// the service and has received messages from the other nodes. Commands ask all nodes until one
    /// answers.
    fn departure(&self, node: NodeId) -> impl Future<Output = Option<Departure>> + Send;

    /// Brings the service in line with the cluster's state: moves data and tasks off draining
    /// nodes, and waits for restarting ones. Every node calls it after each change and once a
    /// second, so a call may give up and leave the rest to the next one.
    fn follow(&self, cluster: &ClusterState) -> impl Future<Output = ()> + Send;

    /// Reports the service's disk space on this node. Called together with [`health`](Self::health).
    fn disk_usage(&self) -> impl Future<Output = DiskUsage> + Send;

    /// Gives back the disk space that holds no live data. The node calls it every few seconds while
    /// its [`DiskReserve`](synod_runtime::DiskReserve) leaves no room for services.
    fn reclaim(&self) -> impl Future<Output = ()> + Send;

    /// Waits until the node can stop without a loss of data, or gives up within 15 seconds. The node
    /// calls it first in a graceful stop, and serves its clients meanwhile.
    fn prepare_stop(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Lists the ports of the service's running processes outside the members, each under the name
    /// of its process. `synod doctor` has this node connect to them.
    fn outside_ports(&self) -> impl Future<Output = Vec<AnnouncedPort>> + Send {
        async { Vec::new() }
    }

    /// The service's page in the web console, if it has one.
    fn page(&self) -> Option<Page> {
        None
    }
}

/// The part of a node's configuration that services depend on.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Setup<'a> {
    pub dir: &'a Path,
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the service is named in the node's file although the node has no HTTP address.
    pub lacks_http: bool,
}

impl<'a> Setup<'a> {
    /// The setup of a node that has an HTTP address.
    pub fn new(dir: &'a Path, cluster: ClusterId, node: NodeId) -> Self {
        Self { dir, cluster, node, lacks_http: false }
    }
}

/// The [`Lifecycle`] of a service whose whole state is in the replicated log. The log takes care of
/// its data, so every answer is neutral. [`Hosted::new`](crate::Hosted::new) uses it.
#[derive(Clone, Copy, Debug)]
pub struct Neutral;

impl Lifecycle for Neutral {
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        Health::default()
    }

    async fn departure(&self, _: NodeId) -> Option<Departure> {
        Some(Departure::default())
    }

    async fn follow(&self, _: &ClusterState) {}

    async fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    async fn reclaim(&self) {}
}

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The methods of [`Lifecycle`] in a form that trait objects allow.
pub(crate) trait DynLifecycle: Send + Sync {
    fn health(&self) -> Boxed<'_, Health>;
    fn departure(&self, node: NodeId) -> Boxed<'_, Option<Departure>>;
    fn follow<'a>(&'a self, cluster: &'a ClusterState) -> Boxed<'a, ()>;
    fn disk_usage(&self) -> Boxed<'_, DiskUsage>;
    fn reclaim(&self) -> Boxed<'_, ()>;
    fn prepare_stop(&self) -> Boxed<'_, ()>;
    fn outside_ports(&self) -> Boxed<'_, Vec<AnnouncedPort>>;
}

impl<L: Lifecycle> DynLifecycle for L {
    fn health(&self) -> Boxed<'_, Health> {
        Box::pin(Lifecycle::health(self))
    }

    fn departure(&self, node: NodeId) -> Boxed<'_, Option<Departure>> {
        Box::pin(Lifecycle::departure(self, node))
    }

    fn follow<'a>(&'a self, cluster: &'a ClusterState) -> Boxed<'a, ()> {
        Box::pin(Lifecycle::follow(self, cluster))
    }

    fn disk_usage(&self) -> Boxed<'_, DiskUsage> {
        Box::pin(Lifecycle::disk_usage(self))
    }

    fn reclaim(&self) -> Boxed<'_, ()> {
        Box::pin(Lifecycle::reclaim(self))
    }

    fn prepare_stop(&self) -> Boxed<'_, ()> {
        Box::pin(Lifecycle::prepare_stop(self))
    }

    fn outside_ports(&self) -> Boxed<'_, Vec<AnnouncedPort>> {
        Box::pin(Lifecycle::outside_ports(self))
    }
}
