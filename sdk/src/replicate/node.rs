//! The handle with which a program starts, observes and operates its replica.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use synod_io::sync::lock;
use synod_runtime::{AnyNode, StopReason};
use tokio::task::coop::unconstrained;

use super::description::Description;
use super::disk::{self, Disk};
use super::machine::Program;
use super::messages::{check_messages, check_type};
use super::replica::Replica;
use super::start::{Source, found, start};
use super::{
    Client, Config, DiskService, Messages, Role, Service, Status, Watch, backup, recovery, shutdown,
};
use crate::Cluster;

/// One replica, which serves peers and clients at one port, on its own threads. Dropping it stops
/// it as a crash would.
pub struct Node {
    node: AnyNode,
    replica: Arc<Replica>,
    /// This field comes after `node`, so that the service is closed once its threads have ended.
    _disk: Closing,
}

struct Closing(Option<Disk>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.iter().for_each(Disk::close);
    }
}

impl Node {
    /// Tells the node of `config` to found a new group with its peers. Call this once, for one node,
    /// before or after its start. The group forms when that node runs with a majority, unless a peer has data.
    /// If it has not formed after an hour, the request expires.
    ///
    /// Call it from a command of its own, and never at each start: a node whose volume is missing would
    /// then found an empty group.
    ///
    /// # Errors
    /// [`AlreadyExists`](io::ErrorKind::AlreadyExists) if the directory belongs to a group. Also if the
    /// node [joins](Config::joins), or the directory cannot be written.
    pub fn found(config: &Config) -> io::Result<()> {
        found(config)
    }

    /// Starts a replica of `S`. Blocks while the directory is read. With an empty directory, the node
    /// waits until its group is [founded](Self::found), or it is [added](Config::joins).
    ///
    /// # Errors
    /// If the settings are invalid, the address or the directory cannot be used, or the types of `S`
    /// [cannot be stored](super#types-that-can-be-stored) or [cannot read its data](super#changing-types).
    /// [`NotFound`](io::ErrorKind::NotFound) if the node has no peer, and its group was not founded.
    pub fn start<S: Service>(config: &Config) -> io::Result<Self> {
        check_type::<S>("state")?;
        check_messages::<S>()?;
        let program = Program::new::<S>(Description::in_memory::<S>(), program_file());
        start(config, Source::Memory(Box::new(S::default())), program)
    }

    /// Like [`start`](Self::start), for a state on disk. Its folder is `state` in the node's directory.
    pub fn start_on_disk<S: DiskService>(config: &Config) -> io::Result<Self> {
        check_messages::<S>()?;
        start(
            config,
            Source::Disk(disk::open::<S>),
            Program::new::<S>(Description::on_disk::<S>(), program_file()),
        )
    }

    pub(super) fn new(node: AnyNode, replica: Arc<Replica>, disk: Option<Disk>) -> Self {
        Self { node, replica, _disk: Closing(disk) }
    }

    /// A client that calls this node within the process, with this timeout for each call. It reads here, and
    /// connects only to pass a write on to another node that leads. It may change the members.
    #[must_use]
    pub fn client<S: Messages>(&self, timeout: Duration) -> Client<S> {
        let mut cluster =
            Cluster::new([&self.replica.welcome.contact.address]).with_timeout(timeout);
        cluster.connector = self.replica.dialler.connector.clone();
        Client::with(&self.replica.name, &cluster, Some(self.replica.clone()))
    }

    /// The node's role, its leader, the members and its health.
    #[must_use]
    pub fn status(&self) -> Status {
        // Without `unconstrained`, a task that has used up Tokio's budget would always see `Pending`.
        let stopped = pin!(unconstrained(self.node.stopped()));
        if stopped.poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.replica.has_stopped.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        Status::of(&self.replica)
    }

    /// Follows the changes of the [status](Self::status).
    #[must_use]
    pub fn watch(&self) -> Watch {
        Watch { replica: self.replica.clone(), last: None }
    }

    /// Whether this node considers itself the leader. Another may already have replaced it.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.status().role == Role::Leader
    }

    /// The id of the leader, as far as this node knows. It stays `None` on a node that has failed, or that
    /// its peers refuse because it lost its directory.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.status().leader
    }

    /// The ids of the nodes whose states [differ](super#comparison-of-replicas) from this node's
    /// while no majority agrees. Alert if there are any: answers then depend on which node leads.
    #[must_use]
    pub fn disputed_with(&self) -> Vec<u64> {
        self.status().disputed_with
    }

    /// Takes a snapshot of all that this node has applied, and cuts its log. A member that lacks one of
    /// those entries may then need the whole state.
    ///
    /// # Errors
    /// If the state cannot be encoded, the disk is nearly full, or the node has stopped or is on
    /// [standby](Status::is_standby).
    pub async fn snapshot(&self) -> io::Result<()> {
        tokio::select! {
            error = self.failed() => Err(error),
            taken = self.replica.snapshot() => taken,
        }
    }

    /// Writes the state to `file`, with every write that completed before this call. Commands go on
    /// meanwhile. An existing file is replaced only by a whole backup.
    ///
    /// # Errors
    /// If the node reaches no majority or is on [standby](Status::is_standby), or the file cannot be written.
    pub async fn backup(&self, file: impl AsRef<Path>) -> io::Result<()> {
        tokio::select! {
            error = self.failed() => Err(error),
            written = backup::write(&self.replica, file.as_ref()) => written,
        }
    }

    /// Creates the directory of `config` from a backup. The node is then the only member of a new group,
    /// which refuses the nodes of the old one. Start it, and [add](Client::add_member) the others.
    ///
    /// # Errors
    /// If the directory is not empty, or the file is no whole backup of this group. Nothing was changed.
    pub fn restore(config: &Config, file: impl AsRef<Path>) -> io::Result<()> {
        backup::restore(config, file.as_ref())
    }

    /// Makes a stopped node the only member of a new group, when a majority is lost for good. The new group
    /// refuses the nodes of the old one. Start the node, and [add](Client::add_member) the others.
    ///
    /// **Writes that have not reached this node are lost, even acknowledged ones.**
    ///
    /// # Errors
    /// If the node runs, or its directory is damaged. An interrupted recovery can be repeated.
    pub fn recover(config: &Config) -> io::Result<()> {
        recovery::recover(config, None)
    }

    /// Like [`recover`](Self::recover), for a state on disk.
    pub fn recover_on_disk<S: DiskService>(config: &Config) -> io::Result<()> {
        recovery::recover(config, Some(disk::open::<S>))
    }

    /// Waits until the node stops by itself, for example after a disk error, and returns the cause.
    pub async fn failed(&self) -> io::Error {
        let stopped = into_result(self.node.stopped().await, &self.replica);
        stopped.err().unwrap_or_else(|| io::Error::other("the node was shut down"))
    }

    /// Takes a snapshot, from which a [later version](Service::state_version) can start, and stops the node.
    /// If the state [cannot be stored](super#types-that-can-be-stored), the next start may correct its type.
    ///
    /// # Errors
    /// If the node had failed before. A failed snapshot is only logged, because the log has all data.
    pub async fn shutdown(self) -> io::Result<()> {
        // The caller's runtime may have neither timers nor sockets.
        let left = self.node.runtime().spawn(shutdown::leave_snapshot(self.replica.clone()));
        tokio::select! {
            _ = self.node.stopped() => {}
            left = left => if let Ok(Err(error)) = left {
                tracing::warn!(%error, "the node stops without a snapshot");
            },
        }
        into_result(self.node.shutdown().await, &self.replica)
    }
}

/// A program that cannot read its own file counts as different from all others.
fn program_file() -> u64 {
    super::digest::program().unwrap_or_else(synod_io::random::u64)
}

fn into_result(reason: StopReason, replica: &Replica) -> io::Result<()> {
    match reason {
        StopReason::Shutdown => Ok(()),
        StopReason::Damaged(cause) | StopReason::Fatal(cause) => {
            Err(io::Error::other(lock(&replica.program.failure).clone().unwrap_or(cause)))
        }
    }
}
