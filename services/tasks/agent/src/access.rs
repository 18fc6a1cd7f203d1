//! The containers of an agent, and who may call the agent in the name of their executors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;
use synod_io::sync::lock;
use synod_tasks_core::{ContainerId, ExecutorId, ExecutorKind, FrameworkId};
use synod_tls::{PlainAccess, Source};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use crate::container::Monitor;

const MAX_REQUEST_BYTES: usize = 2 << 20;
/// Maximum length of a request that is decoded to find the token in it.
const MAX_LOGIN_BYTES: u64 = 16 << 10;

/// The response to a refused request.
type Refusal = (StatusCode, String);

#[derive(Clone)]
pub(crate) struct Peer {
    source: Source,
    /// Counts the connection as unidentified, until one of its requests is authorized.
    permit: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

impl Peer {
    pub(crate) fn of(socket: &TcpStream, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { source: Source::of(socket), permit: Arc::new(Mutex::new(permit)) }
    }
}

/// The containers that have not exited.
#[derive(Default)]
pub(crate) struct Containers {
    monitors: Mutex<BTreeMap<ContainerId, Arc<Monitor>>>,
    inserted: Notify,
}

impl Containers {
    pub(crate) fn insert(&self, monitor: Arc<Monitor>) {
        lock(&self.monitors).insert(monitor.container.id, monitor);
        self.inserted.notify_one();
    }

    /// Waits until there is a container. Only one task may wait.
    pub(crate) async fn wait_for_any(&self) {
        while lock(&self.monitors).is_empty() {
            self.inserted.notified().await;
        }
    }

    pub(crate) fn remove(&self, id: ContainerId) {
        lock(&self.monitors).remove(&id);
    }

    pub(crate) fn get(&self, id: ContainerId) -> Option<Arc<Monitor>> {
        lock(&self.monitors).get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Monitor>> {
        lock(&self.monitors).values().cloned().collect()
    }

    /// Checks that a caller may act as some executor, without reading its request.
    pub(crate) fn identify(&self, token: Option<&str>, peer: &Peer) -> Result<(), Refusal> {
        check(&self.all(), token, peer)
    }

    /// Receives and decodes a request. A long one must come from an identified caller.
    pub(crate) async fn read_request(
        &self,
        peer: &Peer,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Value, Refusal> {
        // Executors are on this machine, and a proxy would lend its own user to any client.
        if peer.source.of_request(|name| headers.contains_key(name)) == Source::Proxy {
            return Err((StatusCode::FORBIDDEN, "requests through a proxy are not allowed".into()));
        }

        // A short request may have its token in the body.
        if body.size_hint().upper().is_none_or(|length| length > MAX_LOGIN_BYTES) {
            self.identify(bearer(headers), peer)?;
        }
        let text = to_bytes(body, MAX_REQUEST_BYTES).await;
        let text = text.map_err(|error| (StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))?;
        synod_http::parse_json(&text).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
    }

    /// Checks that a caller may act as this executor. The caller must have the container's token, or
    /// run as the container's user, the agent's user, one of its `local_users` or root.
    pub(crate) fn authorize(
        &self,
        executor_key: &(FrameworkId, ExecutorId),
        token: Option<&str>,
        peer: &Peer,
    ) -> Result<ContainerId, Refusal> {
        let (framework, executor) = executor_key;
        let is_named = |monitor: &&Arc<Monitor>| {
            monitor.container.executor.id == *executor && monitor.container.framework == *framework
        };
        let monitor = lock(&self.monitors).values().find(is_named).cloned();
        let Some(monitor) = monitor.filter(|monitor| monitor.record.get().is_some()) else {
            let why = format!("framework {framework} has no executor {executor} here");
            return Err((StatusCode::BAD_REQUEST, why));
        };
        check(std::slice::from_ref(&monitor), token, peer)?;
        *lock(&peer.permit) = None;
        Ok(monitor.container.id)
    }
}

pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get(AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
}

/// Checks that a caller may act for one of these containers.
fn check(monitors: &[Arc<Monitor>], token: Option<&str>, peer: &Peer) -> Result<(), Refusal> {
    let mut users = Vec::new();
    for monitor in monitors {
        let Some(record) = monitor.record.get() else { continue };
        match &record.setup {
            Some(setup) if token.is_some_and(|token| is_equal(&setup.token, token)) => {
                return Ok(());
            }
            Some(setup) => users.extend(setup.user.as_ref().map(|user| user.uid)),
            // A framework's executor that an earlier release started may have changed its user.
            None if monitor.container.executor.kind == ExecutorKind::Custom => return Ok(()),
            None => {}
        }
    }

    match peer.source {
        Source::User(uid) if users.contains(&uid) => Ok(()),
        source if PlainAccess::current().is_owner(source) => Ok(()),
        Source::User(uid) => {
            let why = format!("the executor does not run as the caller's user {uid}");
            Err((StatusCode::FORBIDDEN, why))
        }
        source => Err((StatusCode::SERVICE_UNAVAILABLE, format!("the caller is {source}"))),
    }
}

/// Compares secrets in a time that does not depend on their contents.
fn is_equal(secret: &str, given: &str) -> bool {
    let difference = secret.bytes().zip(given.bytes()).fold(0, |bits, (a, b)| bits | (a ^ b));
    secret.len() == given.len() && difference == 0
}
