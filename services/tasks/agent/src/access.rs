//! The containers of an agent, and who may call the agent in the name of their executors.

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, OnceLock};

use axum::http::StatusCode;
use synod_io::sync::lock;
use synod_tasks_core::{ContainerId, ExecutorId, ExecutorKind, FrameworkId};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use crate::container::Monitor;
use crate::sockets;

/// The other end of a connection to the agent.
#[derive(Clone)]
pub(crate) struct Peer {
    /// The peer's address and the agent's.
    addresses: Option<(SocketAddrV4, SocketAddrV4)>,
    uid: Arc<OnceLock<u32>>,
}

impl Peer {
    pub(crate) fn of(socket: &TcpStream) -> Self {
        let addresses = match (socket.peer_addr(), socket.local_addr()) {
            (Ok(SocketAddr::V4(peer)), Ok(SocketAddr::V4(own))) => Some((peer, own)),
            _ => None,
        };
        Self { addresses, uid: Arc::default() }
    }

    async fn uid(&self) -> Option<u32> {
        if let Some(uid) = self.uid.get() {
            return Some(*uid);
        }
        let (peer, own) = self.addresses?;
        let uid = spawn_blocking(move || sockets::owner(peer, own)).await.ok()??;
        Some(*self.uid.get_or_init(|| uid))
    }
}

/// The containers that have not exited.
#[derive(Default)]
pub(crate) struct Containers(Mutex<BTreeMap<ContainerId, Arc<Monitor>>>);

impl Containers {
    pub(crate) fn insert(&self, monitor: Arc<Monitor>) {
        lock(&self.0).insert(monitor.container.id, monitor);
    }

    pub(crate) fn remove(&self, id: ContainerId) {
        lock(&self.0).remove(&id);
    }

    pub(crate) fn get(&self, id: ContainerId) -> Option<Arc<Monitor>> {
        lock(&self.0).get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Monitor>> {
        lock(&self.0).values().cloned().collect()
    }

    /// Checks that a caller may act as an executor. The caller must have the container's token, or
    /// run as the container's user, the agent's user or root.
    pub(crate) async fn authorize(
        &self,
        executor_key: &(FrameworkId, ExecutorId),
        token: Option<&str>,
        peer: &Peer,
    ) -> Result<ContainerId, (StatusCode, String)> {
        let (framework, executor) = executor_key;
        let is_named = |monitor: &&Arc<Monitor>| {
            monitor.container.executor.id == *executor && monitor.container.framework == *framework
        };
        let monitor = lock(&self.0).values().find(is_named).cloned();
        let started = monitor.as_ref().and_then(|monitor| Some((monitor, monitor.record.get()?)));
        let Some((monitor, record)) = started else {
            let why = format!("framework {framework} has no executor {executor} here");
            return Err((StatusCode::BAD_REQUEST, why));
        };
        let setup = record.setup.as_ref();
        if setup.zip(token).is_some_and(|(setup, token)| is_equal(&setup.token, token)) {
            return Ok(monitor.container.id);
        }
        // A framework's executor that an earlier release started may have changed its user.
        if setup.is_none() && monitor.container.executor.kind == ExecutorKind::Custom {
            return Ok(monitor.container.id);
        }
        let user = setup.and_then(|setup| setup.user.as_ref()).map(|user| user.uid);
        match peer.uid().await {
            Some(uid) if uid == 0 || uid == rustix::process::geteuid().as_raw() => {}
            Some(uid) if Some(uid) == user => {}
            Some(uid) => {
                let why = format!("executor {executor} does not run as the caller's user {uid}");
                return Err((StatusCode::FORBIDDEN, why));
            }
            None => {
                let why = "the caller's user is not in /proc/net/tcp".into();
                return Err((StatusCode::SERVICE_UNAVAILABLE, why));
            }
        }
        Ok(monitor.container.id)
    }
}

/// Compares secrets in a time that does not depend on their contents.
fn is_equal(secret: &str, given: &str) -> bool {
    let difference = secret.bytes().zip(given.bytes()).fold(0, |bits, (a, b)| bits | (a ^ b));
    secret.len() == given.len() && difference == 0
}
