//! The node's side of the control socket.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_net::control::Channel;
use synod_runtime::Disk;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;
use tracing::warn;

use super::{ControlError, MemberStatus, PROTOCOL, Request, SocketPath, Status, operations};
use crate::config::Config;
use crate::group::{Group, Handover, Report};
use crate::options::Options;
use crate::upkeep::awaits_admission;

/// Maximum number of connections that are served at once. Further ones wait.
const MAX_CONNECTIONS: usize = 16;

/// The state that the main loop publishes for requests.
#[derive(Clone, Default)]
pub(crate) struct NodeView {
    /// The leader, and its externally visible epoch.
    pub(crate) leader: Option<(u64, u64)>,
    /// Whether the node's work is stopping. `None` if it has none.
    pub(crate) is_stopping: Option<bool>,
    pub(crate) own: Report,
    pub(crate) sickness: Option<String>,
    pub(crate) group: Option<Group>,
}

pub(super) struct Shared {
    pub(super) config: Config,
    addresses: Vec<String>,
    /// The longest time that a handover or a replacement is awaited.
    pub(super) request_timeout: Duration,
    pub(super) view: watch::Sender<NodeView>,
    /// A request for this node to hand over, which the log could not take.
    pub(super) local_handover: watch::Sender<Option<Handover>>,
}

/// Serves the socket until it is dropped.
pub(crate) struct Server {
    shared: Arc<Shared>,
    listening: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts to listen. The caller must hold the lock of the directory.
    pub(crate) fn start(config: &Config, options: &Options) -> Self {
        let stop = Duration::from_millis(options.planned_stop_ms.unwrap_or(config.stop_ms));
        let ips = options.addresses.iter().flat_map(|floating| &floating.ips);
        let shared = Arc::new(Shared {
            config: config.clone(),
            addresses: ips.map(ToString::to_string).collect(),
            request_timeout: Duration::from_secs(20) + config.timeout() * 10 + stop,
            view: watch::Sender::default(),
            local_handover: watch::Sender::default(),
        });

        // Some file systems have no sockets. The election works without one.
        let listening = match listen(config) {
            Ok(listener) => Some(synod_io::task::spawn(accept(listener, shared.clone()))),
            Err(error) => {
                let dir = config.dir.display();
                warn!(
                    "`synod elect status` will not work: no socket can be made in {dir}: {error}"
                );
                None
            }
        };
        Self { shared, listening }
    }

    pub(crate) fn publish(&self, view: NodeView) {
        self.shared.view.send_replace(view);
    }

    pub(crate) fn local_handover(&self) -> Option<Handover> {
        *self.shared.local_handover.borrow()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The socket's file stays. The directory may be unlocked by now, and belong to a new node.
        if let Some(task) = &self.listening {
            task.abort();
        }
    }
}

fn listen(config: &Config) -> io::Result<UnixListener> {
    let socket = SocketPath::of(&config.dir)?;
    // The file of an earlier run may be there. If it cannot be removed, `bind` reports that.
    std::fs::remove_file(&socket.path).ok();
    let listener = UnixListener::bind(&socket.path)?;
    std::fs::set_permissions(&socket.path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn accept(listener: UnixListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => drop(connections.spawn(serve(stream, shared.clone()))),
                // The process may have run out of file descriptors for a moment.
                Err(_) => sleep(Duration::from_millis(100)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: UnixStream, shared: Arc<Shared>) {
    let mut channel = Channel::new(stream, PROTOCOL);
    let done = match channel.receive_due().await {
        Ok(Request::Status) => Ok(()),
        Ok(Request::Handover { to }) => operations::handover(&shared, to).await,
        Ok(Request::Replace { node, address, incarnation }) => {
            operations::replace(&shared, node, address, incarnation).await
        }
        Err(error) => {
            Err(ControlError::Invalid(format!("the node cannot read the request: {error}")))
        }
    };
    // The client may have gone.
    channel.send(&done.map(|()| shared.status())).await.ok();
}

impl Shared {
    fn status(&self) -> Status {
        let view = self.view.borrow().clone();
        let log = view.group.as_ref().map(|group| group.handle.status());
        let waiting = log.filter(awaits_admission);
        let member = |(node, address): &(u64, String)| self.member(&view, *node, address);
        Status {
            node: self.config.id,
            algorithm: self.config.algorithm.name(),
            leader: view.leader.map(|(leader, _)| leader),
            epoch: view.leader.map(|(_, epoch)| epoch),
            active: view.is_stopping.is_some(),
            stopping: view.is_stopping == Some(true),
            address: self.addresses.first().cloned(),
            addresses: self.addresses.clone(),
            problem: view.sickness.clone(),
            awaits_admission: waiting.map(|status| format!("{:016x}", status.incarnation.0)),
            members: self.config.peers.iter().map(member).collect(),
            request_timeout_ms: self.request_timeout.as_millis() as u64,
        }
    }

    fn member(&self, view: &NodeView, node: u64, configured: &str) -> MemberStatus {
        let is_me = node == self.config.id;
        let status = view.group.as_ref().map(|group| group.handle.status());
        let members = status.as_ref().map(|status| &status.log.members);
        let contact = members.and_then(|members| members.member(NodeId(node))?.contact.as_ref());
        let connected =
            status.as_ref().map(|status| is_me || operations::is_connected(status, node));

        // A disconnected node's last report may be long out of date.
        let shared = view.group.as_ref().map(|group| group.state.borrow().report(node));
        // With a low disk the log takes no reports, and a missing one looks like the defaults.
        let is_log_writable = status.as_ref().is_some_and(|status| status.disk == Disk::Ample);
        let report = if is_me { Some(view.own) } else { shared.filter(|_| is_log_writable) };
        let current = report.filter(|_| connected != Some(false));
        MemberStatus {
            node,
            address: contact.map_or(configured, |contact| &contact.address).to_owned(),
            connected,
            votes: members.map(|members| members.quorum().contains(NodeId(node))),
            health: current.map(|report| format!("{:?}", report.health).to_lowercase()),
            priority: report.filter(|_| status.is_some()).map(Report::priority),
        }
    }
}
