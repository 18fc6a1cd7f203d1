//! `GET /backup`: the state of every replicated service of a node, as one stream.
//!
//! All services are [frozen](Freezer::freeze) first, which takes no time that grows with them; then a thread of its own
//! makes bytes of them as fast as the client takes them. [`mod@format`] says which bytes.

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
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use hyper::body::Frame;
use serde_json::{Map, Value};
use synod_io::clock;
use synod_runtime::{Freezer, Frozen};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::HttpServer;
use crate::visit::{Visit, refuse};
use format::{Encoder, Held, LeftOut, Manifest};

/// Maximum number of concurrent backups. Each keeps data in memory that is overwritten meanwhile.
const AT_A_TIME: usize = 2;
/// Pieces that wait for the client.
const AHEAD: usize = 4;
/// Pause before a freeze is retried.
const AGAIN: Duration = Duration::from_millis(100);

/// The inputs for a backup of this node.
pub struct Sources {
    /// The name of the replicated log.
    pub engine: &'static str,
    /// The services that it holds, by name.
    pub held: Vec<(&'static str, Freezer)>,
    /// The services that the backup leaves out.
    pub left_out: Vec<LeftOut>,
    /// Summarizes a state for people, for example its number of keys.
    pub facts: fn(&Frozen) -> Map<String, Value>,
}

impl Sources {
    /// The route, for [`HttpServer::operated`].
    pub fn routes(self) -> Router {
        let (sources, places) = (Arc::new(self), Arc::new(Semaphore::new(AT_A_TIME)));
        let backup = async move |Extension(visit): Extension<Visit>| {
            let sent = sources.send(&visit.server, places).await;
            sent.unwrap_or_else(|why| refuse(StatusCode::SERVICE_UNAVAILABLE, why))
        };
        Router::new().route("/backup", get(backup))
    }

    async fn send(&self, server: &HttpServer, places: Arc<Semaphore>) -> Result<Response, String> {
        let place = places.try_acquire_owned();
        let place = place.map_err(|_| format!("{AT_A_TIME} backups are under way; try again"))?;
        let patience = Duration::from_millis(server.common.limits.leader_timeout_ms);
        let (mut manifest, mut states) = (self.manifest(server), Vec::new());
        for (name, freezer) in &self.held {
            let frozen = freeze(freezer, patience).await;
            let Some(frozen) = frozen.map_err(|why| format!("{name}: {why}"))? else { continue };
            let (index, epoch, facts) = (frozen.index.0, frozen.epoch.0, (self.facts)(&frozen));
            manifest.services.push(Held { name: (*name).to_owned(), index, epoch, facts });
            states.push(frozen);
        }
        if states.is_empty() {
            return Err("this node has no data: it is an arbiter, or no member yet".into());
        }
        // The node has caught up by now, so this state is current.
        let unrestored = Vec::from_iter(server.cluster().unrestored).join(" and ");
        if !unrestored.is_empty() {
            let why = format!(
                "the restore of {unrestored} is unfinished; finish it with `synod restore BACKUP \
                 --into CLUSTER`, or give it up with `synod restore --abandon CLUSTER`"
            );
            return Ok(refuse(StatusCode::CONFLICT, why));
        }
        let (pieces, body) = mpsc::channel(AHEAD);
        let write = move || {
            let _place = place;
            let outcome = match write(&manifest, states, &pieces) {
                Some(()) => "a backup was sent",
                None => "a backup was broken off by its client",
            };
            tracing::info!(node = manifest.node, "{outcome}");
        };
        let thread = std::thread::Builder::new().name("synod-backup".into()).spawn(write);
        thread.map_err(|error| format!("no thread for a backup: {error}"))?;
        Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::new(Pieces(body))).into_response())
    }

    /// A manifest without the services that are held.
    fn manifest(&self, server: &HttpServer) -> Manifest {
        // A node that joins hosts every service, though its cluster may not have them all.
        let is_absent = |left_out: &LeftOut| {
            let mut hosted = server.services();
            hosted.any(|(name, status)| name == left_out.name && status.log.members.is_empty())
        };
        let members = server.services[0].service.status().log.members;
        Manifest {
            cluster: format!("{:016x}", server.common.cluster.0),
            node: server.common.node.0,
            taken_ms: clock::now_ms(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            engine: self.engine.to_owned(),
            voters: members.quorum().iter().count() as u64,
            services: Vec::new(),
            copied: Vec::new(),
            left_out: self.left_out.iter().filter(|it| !is_absent(it)).cloned().collect(),
        }
    }
}

/// Freezes a state, retrying through an election for up to `patience`.
async fn freeze(freezer: &Freezer, patience: Duration) -> Result<Option<Frozen>, String> {
    let mut why = "its leader does not answer, or this node has not caught up".to_owned();
    let insist = async {
        loop {
            match freezer.freeze().await {
                Ok(frozen) => return frozen,
                Err(refusal) => why = refusal.to_string(),
            }
            sleep(AGAIN).await;
        }
    };
    let frozen = timeout(patience, insist).await;
    frozen.map_err(|_| why)
}

/// `None` if the client has gone. The system ends the connection of one that has stopped reading.
fn write(manifest: &Manifest, states: Vec<Frozen>, pieces: &mpsc::Sender<Bytes>) -> Option<()> {
    let send = |bytes: Vec<u8>| pieces.blocking_send(bytes.into()).ok();
    let (mut encoder, head) = Encoder::new(manifest);
    send(head)?;
    for (service, state) in (0..).zip(states) {
        let mut chunks = state.chunks().filter(|chunk| !chunk.is_empty());
        chunks.try_for_each(|chunk| send(encoder.chunk(service, &chunk)))?;
    }
    send(encoder.end())
}

/// The body of the answer.
struct Pieces(mpsc::Receiver<Bytes>);

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
    }
}
