//! The context of a handler: the node's state and the caller.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hyper::header::HeaderValue;
use synod_http::{BufferCharge, Buffers, HttpServer, Origin};
use synod_kv_server::{Hub, StoreHandle};
use synod_tls::Stream;
use tokio::time::timeout;

use crate::auth::{self, Permissions, Tokens};
use crate::maintenance::snapshot::Backups;
use crate::messages::ResponseHeader;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::removal::Removal;
use crate::retained::{Retained, Uncounted};
use crate::{Config, Status};

/// Time without a leader after which streams that require one end. etcd waits as long.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that all calls on a node share.
pub(crate) struct Api {
    /// The node's HTTP server, which knows its ids, services and security.
    pub(crate) http: HttpServer,
    pub(crate) store: StoreHandle,
    pub(crate) config: Config,
    pub(crate) metrics: Metrics,
    pub(crate) hub: Hub,
    /// Whether a linearizable read has succeeded since the node started.
    pub(crate) has_caught_up: AtomicBool,
    pub(crate) options: Options,
    pub(crate) tokens: Tokens,
    pub(crate) backups: Backups,
    pub(crate) adoption: crate::adoption::Adoption,
    pub(crate) uncounted: Uncounted,
    pub(crate) removal: Removal,
}

impl Api {
    /// The header of a response that reflects `revision`.
    pub(crate) fn header(&self, revision: u64) -> Option<ResponseHeader> {
        let (cluster, node) = self.http.ids();
        let (revision, raft_term) = (revision as i64, self.store.leadership().epoch.0);
        Some(ResponseHeader { cluster_id: cluster.0, member_id: node.0, revision, raft_term })
    }

    /// The header of a response that does not depend on the keys.
    pub(crate) fn current_header(&self) -> Option<ResponseHeader> {
        self.header(self.store.revision())
    }

    /// Waits until the node has known no leader for some time.
    async fn leader_lost(&self) {
        let mut changes = self.store.leader_changes();
        while changes.wait_for(|now| now.leader.is_none()).await.is_ok() {
            let regained = changes.wait_for(|now| now.leader.is_some());
            if !timeout(NO_LEADER_TIMEOUT, regained).await.is_ok_and(|leader| leader.is_ok()) {
                return;
            }
        }
    }
}

pub(crate) struct Peer {
    pub(crate) origin: Origin,
    pub(crate) buffers: Buffers,
    /// Whether the connection is beyond the limit, and may make only short calls.
    pub(crate) is_reserved: bool,
    /// Whether the caller is the node's own user, so that its calls need not ask again.
    pub(crate) is_owner: bool,
}

impl Peer {
    pub(crate) fn of(stream: &Stream, http: &HttpServer, is_reserved: bool) -> Self {
        let origin = http.security().origin("etcd", stream);
        let buffers = http.buffers_of("etcd", &origin);
        Self::new(http, origin, buffers, is_reserved)
    }

    pub(crate) fn new(
        http: &HttpServer,
        origin: Origin,
        buffers: Buffers,
        is_reserved: bool,
    ) -> Self {
        let is_owner = http.security().plain_access().is_owner(origin.source());
        Self { origin, buffers, is_reserved, is_owner }
    }

    /// The peer of one request on this connection, which a proxy may have sent.
    pub(crate) fn of_request(
        self: &Arc<Self>,
        has_header: impl Fn(&'static str) -> bool,
    ) -> Arc<Self> {
        let source = self.origin.source().of_request(has_header);
        if source == self.origin.source() {
            return self.clone();
        }
        let origin = self.origin.clone().with_source(source);
        Arc::new(Self { origin, buffers: self.buffers.clone(), is_owner: false, ..**self })
    }

    /// Counts memory for the connection, or refuses the call that needs it.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<BufferCharge, Status> {
        self.buffers.try_charge(bytes).ok_or(Status::TOO_MANY_REQUESTS)
    }
}

#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) api: Arc<Api>,
    pub(crate) peer: Arc<Peer>,
    /// The value of the metadata `token`, or else of `authorization`.
    pub(crate) token: Option<HeaderValue>,
    /// The permissions with which a unary call was admitted. Every nested future of a handler has
    /// a copy of the call, so its fields are small.
    pub(crate) permissions: Option<Arc<Permissions>>,
    /// Whether the client wants the call to fail while the node knows no leader.
    pub(crate) requires_leader: bool,
}

impl Call {
    pub(crate) fn new<'a>(
        api: Arc<Api>,
        peer: Arc<Peer>,
        header: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> Self {
        // A token with control characters is invalid. It must not count as absent.
        let token = header("token").or_else(|| header("authorization")).map(|token| {
            HeaderValue::from_bytes(token).unwrap_or(HeaderValue::from_static("invalid"))
        });
        let requires_leader = header("hasleader").is_some_and(|value| value == b"true");
        Self { api, peer, token, permissions: None, requires_leader }
    }

    /// Notes that a response shares `bytes` with the store at `revision`, or with later events.
    pub(crate) fn retain(&self, revision: u64, bytes: usize) -> Arc<Retained> {
        self.api.uncounted.add(self.peer.buffers.clone(), revision, bytes)
    }

    pub(crate) fn check_leader(&self) -> Result<(), Status> {
        match self.requires_leader && self.api.store.leadership().leader.is_none() {
            true => Err(Status::NO_LEADER),
            false => Ok(()),
        }
    }

    /// Runs a streaming handler until it ends, the node stops or has a fault, a required leader is
    /// lost, or the caller's user or credential ends.
    pub(crate) async fn run_stream(
        self,
        path: &str,
        handler: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        tokio::select! {
            biased;
            () = self.api.http.stopping() => Err(Status::STOPPED),
            () = self.api.leader_lost(), if self.requires_leader => Err(Status::NO_LEADER),
            status = self.api.wait_for_fault(path) => Err(status),
            // The handler comes first, so that a watch can report why it is cancelled.
            outcome = handler => outcome,
            outcome = auth::follow(&self) => outcome,
        }
    }
}
