//! The store over HTTP, at any node: `docs/use/kv.md`.
//!
//! The node checks the caller's [`Permit`], then passes the request to a [`KvClient`] of its own. The
//! client finds the leader and retries within its session, so a request is applied at most once,
//! even across a leader change. Watches, counts and listings by folder or lease are served
//! from this node's copy of the store.

mod browse;
mod leased;
mod leases;
mod range;
mod request;
mod response;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any};
use axum::{Extension, Router};
use bytes::Bytes;
use serde_json::json;
use synod_client::{Deleted, KvClient, Options, Reads};
use synod_engine::ClusterId;
use synod_http::{Caller, RequestContext, reads_in_turn};
use synod_kv_core::limits::MAX_VALUE_BYTES;
use synod_kv_core::message::{Action, Done, Op, Query, Rejected, Revision, Span, Txn};
use synod_kv_core::wire::Ask;
use synod_runtime::Handle;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::timeout;

use crate::Limits;
use crate::addresses::Addresses;
use crate::hub::Hub;
use crate::outbox::ReplyTo;
use crate::permit::Permit;
use crate::watched::Watched;
use request::{Conditions, Operation};
use response::{Refusal, etag, json_response, value_response};

/// Time that a request waits for a connection to the cluster, or for this node to catch up.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a client has to send a value.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Gateway {
    cluster: ClusterId,
    handle: Handle<Watched, ReplyTo>,
    hub: Hub,
    addresses: Arc<Addresses>,
    limits: Limits,
    /// Connected at the first request, so that a node without HTTP clients holds no session.
    kv: OnceCell<KvClient>,
    /// Allows one scan of the local store at a time.
    scans: Arc<Semaphore>,
    /// Limits watches to a quarter of the HTTP connections, so that other requests find room.
    watches: Arc<Semaphore>,
}

impl Gateway {
    pub(crate) fn new(
        cluster: ClusterId,
        handle: Handle<Watched, ReplyTo>,
        hub: Hub,
        addresses: Arc<Addresses>,
        limits: Limits,
    ) -> Arc<Self> {
        let scans = Arc::new(Semaphore::new(1));
        let watches = Arc::new(Semaphore::new(limits.max_http_connections.div_ceil(4)));
        let kv = OnceCell::new();
        Arc::new(Self { cluster, handle, hub, addresses, limits, kv, scans, watches })
    }

    /// The routes `/kv` and `/kv/KEY`, without the service's prefix.
    pub(crate) fn routes(self: &Arc<Self>) -> Router {
        Router::new().route("/", self.route("/")).route("/{*key}", self.route("/"))
    }

    /// The route `/kv/`, which a nested router cannot match.
    pub(crate) fn slash_route(self: &Arc<Self>) -> Router {
        Router::new().route("/kv/", self.route("/kv/").layer(from_fn(reads_in_turn)))
    }

    /// A route whose key is the part of the path after `root`.
    fn route(self: &Arc<Self>, root: &'static str) -> MethodRouter {
        let handler = async move |State(gateway): State<Arc<Self>>,
                                  Extension(caller): Extension<Caller>,
                                  Extension(context): Extension<RequestContext>,
                                  request: Request| {
            let (head, body) = request.into_parts();
            let key = head.uri.path().strip_prefix(root).unwrap_or_default();
            let operation = request::parse(key, &head)?;
            gateway.serve(operation, body, Permit::new(caller), &context).await
        };
        any(handler).with_state(self.clone())
    }

    async fn serve(
        &self,
        operation: Operation,
        body: Body,
        permit: Permit,
        context: &RequestContext,
    ) -> Result<Response, Refusal> {
        match operation {
            Operation::Get { key, reads, conditions } => {
                permit.check(&Ask::Read(Query::Get { key: key.clone() }))?;
                self.get(key, reads, &conditions).await
            }
            Operation::Put { key, conditions } => {
                let put = Action::Put { key: key.clone(), value: Bytes::new(), prev: false };
                // The body is read only for a caller who may write it.
                permit.operation(&Op::Txn(conditional(&key, put, &conditions)))?;
                let value = read_value(body).await?;
                let revision = self.put(key, value, &conditions).await?;
                let body = json_response(&json!({ "revision": revision }));
                Ok(([(ETAG, etag(revision))], body).into_response())
            }
            Operation::Delete { key, conditions } => {
                let delete = Action::Delete { keys: Span::One(key.clone()), prev: false };
                let txn = conditional(&key, delete, &conditions);
                permit.operation(&Op::Txn(txn.clone()))?;
                let revision = self.write(txn).await?;
                Ok(json_response(&json!({ "revision": revision })))
            }
            Operation::DeletePrefix(prefix) => self.delete_prefix(&permit, prefix).await,
            Operation::Range(range) => range::serve(self, &permit, range).await,
            Operation::Leases(listing) => leases::list(self, permit, listing).await,
            Operation::Revoke(lease) => leases::revoke(self, &permit, lease).await,
            Operation::Watch(watch) => watch::serve(self, permit, watch, context).await,
        }
    }

    async fn get(
        &self,
        key: Bytes,
        reads: Reads,
        conditions: &Conditions,
    ) -> Result<Response, Refusal> {
        let (entry, lease) = self.read(key, reads).await?;
        if conditions.if_match.is_some_and(|tag| !tag.matches(entry.mod_revision)) {
            return Err(Refusal::differs());
        }
        if conditions.if_none_match.is_some_and(|tag| tag.matches(entry.mod_revision)) {
            let headers = [(ETAG, etag(entry.mod_revision))];
            return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
        }
        Ok(value_response(entry, lease))
    }

    /// Applies a [`conditional`] write. Returns the new revision.
    async fn write(&self, txn: Txn) -> Result<Revision, Refusal> {
        let done = self.kv().await?.txn(txn).await?;
        match done.results.first() {
            _ if !done.succeeded => Err(Refusal::differs()),
            Some(Done::Delete { deleted: 0, .. }) => Err(Refusal::no_such_key()),
            _ => Ok(done.revision),
        }
    }

    async fn delete_prefix(&self, permit: &Permit, prefix: Bytes) -> Result<Response, Refusal> {
        // The client reads the keys to delete them in batches, as `synod kv delete --prefix` does.
        let keys = Span::prefix(prefix.clone());
        let success = vec![
            Action::Delete { keys: keys.clone(), prev: false },
            Action::Get { keys, limit: 0 },
        ];
        permit.operation(&Op::Txn(Txn { success, ..Txn::default() }))?;
        match self.kv().await?.delete_prefix(prefix, |_| {}).await {
            Ok(Deleted { count, revision }) => {
                Ok(json_response(&json!({ "deleted": count, "revision": revision })))
            }
            Err(partial) if partial.deleted.count == 0 => Err(partial.why.into()),
            // Status 503 would claim that nothing was changed.
            Err(partial) => Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, partial)),
        }
    }

    async fn kv(&self) -> Result<&KvClient, Refusal> {
        // A request waits for the founding of a new cluster, as it does for an election.
        let founding = self.handle.node().founding();
        let founded =
            async { self.handle.changes().wait_for(|_| !founding.is_pending()).await.is_ok() };
        if founding.is_pending() && timeout(TIMEOUT, founded).await != Ok(true) {
            return Err(Refusal::unavailable("this node is empty, and belongs to no founding yet"));
        }

        // A node of another cluster may have taken a dead member's address. The node's connector
        // keeps the client from other foundings.
        let options = Options { cluster: Some(self.cluster), ..Options::default() };
        let connect = || KvClient::connect(self.addresses.all(), options);
        match timeout(TIMEOUT, self.kv.get_or_try_init(connect)).await {
            Ok(connected) => connected.map_err(Refusal::unavailable),
            Err(_) => Err(Refusal::unavailable("no server could be reached in time")),
        }
    }

    /// The store's current revision.
    async fn revision(&self, reads: Reads) -> Result<Revision, Refusal> {
        let kv = self.kv().await?.with_reads(reads);
        Ok(kv.range(Bytes::new(), Some(Bytes::new()), 0).await?.revision)
    }
}

/// A transaction that applies `action` if `key` meets the conditions.
fn conditional(key: &Bytes, action: Action, conditions: &Conditions) -> Txn {
    Txn { compares: conditions.compares(key), success: vec![action], failure: vec![] }
}

async fn read_value(body: Body) -> Result<Bytes, Refusal> {
    match timeout(BODY_TIMEOUT, to_bytes(body, MAX_VALUE_BYTES)).await {
        // The store keeps the value. A copy does not keep the connection's buffer alive.
        Ok(Ok(value)) => Ok(Bytes::copy_from_slice(&value)),
        Ok(Err(_)) => {
            let too_long = Rejected::ValueSize { max_bytes: MAX_VALUE_BYTES as u64 };
            let why = format!("the body is incomplete or too long: {too_long}");
            Err(Refusal::unchanged(StatusCode::PAYLOAD_TOO_LARGE, why))
        }
        Err(_) => Err(Refusal::unchanged(StatusCode::REQUEST_TIMEOUT, "the body came too slowly")),
    }
}
