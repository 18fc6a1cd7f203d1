//! `GET /backup`: the state of every replicated service of a node, as one stream.
//!
//! All services are first [frozen](Freezer::freeze), in constant time. A separate thread then
//! encodes them as fast as the client reads. [`mod@format`] defines the encoding.

mod configured;
pub mod external;
pub mod format;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use hyper::body::Frame;
use serde_json::{Map, Value, json};
use synod_error::ErrorMessage;
use synod_io::clock;
use synod_lifecycle::Health;
use synod_rights::{AUTH, BACKUP, Kind, Names, Need};
use synod_runtime::{Freezer, Frozen};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::HttpServer;
use crate::request::{RequestContext, refuse};
pub(crate) use configured::Configured;
use format::{Encoder, Held, LeftOut, Manifest};

/// Maximum number of concurrent backups. Each keeps data in memory that is overwritten meanwhile.
pub const MAX_CONCURRENT: usize = 2;
/// Maximum number of chunks that are queued for the client.
const MAX_QUEUED_CHUNKS: usize = 4;
/// Pause before a freeze is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The fact that marks users which the cluster has only for the etcd API. A cluster that is
/// restored from them needs no `[tls]`.
pub const WITHOUT_TLS: &str = "without_tls";

/// The permission to take backups. A service with [external data](external) allows the requests of
/// its transfer to a caller who has it.
pub const PERMISSION: Need<'static> =
    Need { kind: Kind::Admin, service: BACKUP, names: Names::All };

/// Reports on a node's scheduled backups. It must not block.
pub type ScheduleHealth = Box<dyn Fn() -> Health + Send + Sync>;

/// The writes that a backup must hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Freshness {
    /// All acknowledged writes. This needs a majority.
    Current,
    /// The writes that this node has applied.
    Applied,
}

/// The inputs for a backup of this node.
#[derive(Clone)]
pub struct Sources {
    pub engine: &'static str,
    pub held: Vec<(&'static str, Freezer)>,
    pub left_out: Vec<LeftOut>,
    /// Returns a human-readable summary of a state, for example its number of keys.
    pub facts: fn(&Frozen) -> Map<String, Value>,
}

impl Sources {
    /// The routes, for [`HttpServer::operated`].
    pub fn routes(self) -> Router {
        let (sources, slots) = (Arc::new(self), Arc::new(Semaphore::new(MAX_CONCURRENT)));
        let backup = async move |Extension(context): Extension<RequestContext>| match sources
            .stream(&context.server, slots)
            .await
        {
            Ok(chunks) => {
                ([(CONTENT_TYPE, "application/octet-stream")], Body::new(ChunkBody(chunks)))
                    .into_response()
            }
            Err((status, why)) => refuse(status, why),
        };
        let settings = async |Extension(context): Extension<RequestContext>| {
            let page = json!(context.server.common.backups.settings()).to_string();
            ([(CONTENT_TYPE, "application/json")], page)
        };
        Router::new().route("/backup", get(backup)).route("/backup/settings", get(settings))
    }

    /// Starts a backup, and returns its bytes. The backup holds one of the `slots` until it ends.
    /// Errors: the HTTP status and the reason why no backup can be taken now.
    pub async fn stream(
        &self,
        server: &HttpServer,
        slots: Arc<Semaphore>,
    ) -> Result<mpsc::Receiver<Bytes>, (StatusCode, String)> {
        self.stream_with(server, slots, Freshness::Current, &mut |_| ()).await
    }

    /// Like [`stream`](Self::stream), and shows each state of the backup to `inspect`.
    /// Errors: as [`stream`](Self::stream).
    pub async fn stream_with(
        &self,
        server: &HttpServer,
        slots: Arc<Semaphore>,
        freshness: Freshness,
        inspect: &mut (dyn FnMut(&Frozen) + Send),
    ) -> Result<mpsc::Receiver<Bytes>, (StatusCode, String)> {
        let unavailable = |why: String| (StatusCode::SERVICE_UNAVAILABLE, why);
        let slot = slots.try_acquire_owned();
        let slot = slot.map_err(|_| {
            unavailable(format!("{MAX_CONCURRENT} backups are already running; try again"))
        })?;
        let limit = Duration::from_millis(server.common.limits.leader_timeout_ms);
        let (mut manifest, mut states) = (self.manifest(server), Vec::new());
        let is_secure_cluster = server.security().has_node_certificate();
        manifest.is_from_stopped_node = freshness == Freshness::Applied;
        for (name, freezer) in &self.held {
            let frozen = match freshness {
                Freshness::Current => freeze(freezer, limit).await,
                Freshness::Applied => freezer.freeze_applied().await.map_err(ErrorMessage::new),
            };
            let Some(frozen) = frozen.map_err(|why| unavailable(format!("{name}: {why}")))? else {
                continue;
            };
            let (index, epoch, mut facts) = (frozen.index.0, frozen.epoch.0, (self.facts)(&frozen));
            if *name == AUTH && !is_secure_cluster {
                facts.insert(WITHOUT_TLS.into(), true.into());
            }
            manifest.services.push(Held { name: (*name).to_owned(), index, epoch, facts });
            inspect(&frozen);
            states.push(frozen);
        }
        if states.is_empty() {
            return Err(unavailable(
                "this node has no data: it is an arbiter, or not a member yet".into(),
            ));
        }
        // The node has caught up by now, so this state is current.
        let unrestored = Vec::from_iter(server.unrestored()).join(" and ");
        if !unrestored.is_empty() {
            let why = format!(
                "the restore of {unrestored} is unfinished; finish it with `synod restore BACKUP \
                 --into CLUSTER`, or give it up with `synod restore --abandon CLUSTER`"
            );
            return Err((StatusCode::CONFLICT, why));
        }
        let (queue, body) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let write = move || {
            let _slot = slot;
            let outcome = match write(&manifest, states, &queue) {
                Some(()) => "a backup was sent",
                None => "a backup was cancelled by its client",
            };
            tracing::info!(node = manifest.node, "{outcome}");
        };
        let thread = std::thread::Builder::new().name("synod-backup".into()).spawn(write);
        thread.map_err(|error| {
            unavailable(format!("cannot start a thread for the backup: {error}"))
        })?;
        Ok(body)
    }

    /// A manifest without the services that are held.
    fn manifest(&self, server: &HttpServer) -> Manifest {
        // A node that joins hosts every service, though its cluster may not have them all.
        let is_absent = |left_out: &LeftOut| {
            let mut hosted = server.services();
            hosted.any(|(name, status)| name == left_out.name && status.log.members.is_empty())
        };
        let members = server.services.first().service.status().log.members;
        Manifest {
            cluster: format!("{:016x}", server.common.cluster.0),
            node: server.common.node.0,
            taken_ms: clock::now_ms(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            engine: self.engine.to_owned(),
            voters: members.quorum().iter().count() as u64,
            left_out: self.left_out.iter().filter(|service| !is_absent(service)).cloned().collect(),
            settings: Vec::from_iter(server.common.backups.settings().cloned()),
            ..Manifest::default()
        }
    }
}

/// Freezes a state, retrying through an election for up to `limit`.
async fn freeze(freezer: &Freezer, limit: Duration) -> Result<Option<Frozen>, ErrorMessage> {
    let mut why = "the leader does not answer, or this node has not caught up".to_owned();
    let retry = async {
        loop {
            match freezer.freeze().await {
                Ok(frozen) => return frozen,
                Err(refusal) => why = refusal.to_string(),
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    let frozen = timeout(limit, retry).await;
    frozen.map_err(|_| why.into())
}

/// Encodes the backup. Returns `None` if the client has disconnected. The kernel closes the
/// connection of a client that has stopped reading.
fn write(manifest: &Manifest, states: Vec<Frozen>, queue: &mpsc::Sender<Bytes>) -> Option<()> {
    let send = |bytes: Vec<u8>| queue.blocking_send(bytes.into()).ok();
    let (mut encoder, head) = Encoder::new(manifest);
    send(head)?;
    for (service, state) in (0..).zip(states) {
        let encode = || {
            let mut chunks = state.chunks().filter(|chunk| !chunk.is_empty());
            chunks.try_for_each(|chunk| send(encoder.chunk(service, &chunk)))
        };

        // As in a snapshot, a panic harms only the frozen copy. The backup then lacks its end.
        synod_io::panic::tolerate(std::panic::AssertUnwindSafe(encode)).ok()??;
    }
    send(encoder.end())
}

/// The body of the answer.
struct ChunkBody(mpsc::Receiver<Bytes>);

impl HttpBody for ChunkBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
