//! Request handling shared by all routes: finding the master, reading the body, and responding.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{FromRequestParts, Request, State};
use axum::http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, LOCATION};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{StreamExt, iter, unfold};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use synod_http::{RequestContext, refuse};
use synod_io::task::spawn_read_only;
use synod_tasks_client::api::{read_request, to_json};
use synod_tasks_client::recordio::record;
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{Cluster, Event, Link, Refusal};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::pump::{Front, Session};

/// Maximum time that a request is held while there is no master. Clients repeat a 503 without a
/// pause.
const HOLD: Duration = Duration::from_secs(3);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BODY_BYTES: usize = 4 << 20;
/// Maximum interval between heartbeats. Mesos uses 15 s, but mesos-framework gives up after 10 s of
/// silence.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(5);
/// Delay of the heartbeat that follows an event. mesoshttp reads lines, so it sees an event only
/// when the next record begins. Without this heartbeat, its offers would expire unseen.
const FLUSH_DELAY: Duration = Duration::from_millis(50);
const JSON: &str = "application/json";

/// A result whose error is an HTTP response.
pub(crate) type Answer<T = Response> = Result<T, Response>;

/// A request that has reached the master. Any other is redirected.
pub(crate) struct AtMaster(pub(crate) Arc<Front>, pub(crate) RequestContext);

impl FromRequestParts<Arc<Front>> for AtMaster {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, front: &Arc<Front>) -> Answer<Self> {
        let visit = parts
            .extensions
            .get::<RequestContext>()
            .cloned()
            .expect("the server gives one to every request");
        match other_master(front).await? {
            None => Ok(Self(front.clone(), visit)),
            Some(address) => Err(moved(
                &address,
                parts.uri.path_and_query().map_or("", |target| target.as_str()),
            )),
        }
    }
}

/// The master's address, or `None` if this node is the master.
async fn other_master(front: &Front) -> Answer<Option<String>> {
    let (deadline, mut leading) = (Instant::now() + HOLD, front.leading.subscribe());
    while Instant::now() < deadline {
        if *leading.borrow_and_update() {
            return Ok(None);
        }
        // Never redirect to a leader that has just died: some clients keep the last address that
        // they were given.
        let status = front.group.status();
        let is_linked =
            |node: &_| status.peers.iter().any(|peer| peer.node == *node && peer.version.is_some());
        if let Some(address) =
            status.log.leader.filter(is_linked).and_then(|leader| front.address(leader))
        {
            return Ok(Some(address));
        }
        timeout(Duration::from_millis(20), leading.changed()).await.ok();
    }
    Err(refuse(
        StatusCode::SERVICE_UNAVAILABLE,
        "there is no master: a majority of nodes must be up; nothing was changed",
    ))
}

/// Redirects to a location without a scheme, as Mesos does.
fn moved(address: &str, path: &str) -> Response {
    let location = format!("//{address}{}", synod_http::escape_target(path));
    (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, location)]).into_response()
}

pub(crate) async fn redirect(State(front): State<Arc<Front>>) -> Answer {
    Ok(moved(
        &other_master(&front).await?.or_else(|| front.address(front.me)).unwrap_or_default(),
        "",
    ))
}

/// A parameter of the query, decoded.
pub(crate) fn parameter(uri: &Uri, key: &str) -> Option<String> {
    let value =
        uri.query()?.split('&').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

pub(crate) fn json(value: &Value) -> Response {
    ([(CONTENT_TYPE, JSON)], value.to_string()).into_response()
}

pub(crate) fn respond(message: &impl Serialize) -> Response {
    json(&to_json(message))
}

pub(crate) fn bad(why: impl std::fmt::Display) -> Response {
    refuse(StatusCode::BAD_REQUEST, format!("{why}; nothing was changed"))
}

pub(crate) fn refused(refusal: &Refusal) -> Response {
    let code = match refusal {
        Refusal::Invalid(_) => StatusCode::BAD_REQUEST,
        Refusal::Unknown(_) => StatusCode::NOT_FOUND,
        Refusal::NotSubscribed => StatusCode::FORBIDDEN,
        Refusal::Conflict(_) => StatusCode::CONFLICT,
    };
    refuse(code, format!("{refusal}; nothing was changed"))
}

fn lost() -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, "the master has changed; it may or may not take effect")
}

/// The headers and the JSON of a `POST`.
pub(crate) async fn posted(request: Request) -> Answer<(HeaderMap, Value)> {
    let (Parts { headers, .. }, body) = request.into_parts();
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if !text(CONTENT_TYPE).ok_or_else(|| bad("'Content-Type' is missing"))?.starts_with(JSON) {
        return Err(refuse(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "'Content-Type' must be application/json",
        ));
    }
    if text(ACCEPT).is_some_and(|accepted| {
        ![JSON, "*/*", "application/*"].iter().any(|kind| accepted.contains(kind))
    }) {
        return Err(refuse(StatusCode::NOT_ACCEPTABLE, "'Accept' must allow application/json"));
    }
    let body = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await;
    let body = body.map_err(|_| {
        refuse(
            StatusCode::REQUEST_TIMEOUT,
            "the request body did not arrive in time; nothing was changed",
        )
    })?;
    let body = body.map_err(|_| {
        refuse(StatusCode::PAYLOAD_TOO_LARGE, "the request body exceeds 4 MiB; nothing was changed")
    })?;
    Ok((
        headers,
        synod_http::parse_json(&body)
            .map_err(|error| bad(format!("the request body is not valid JSON: {error}")))?,
    ))
}

pub(crate) async fn posted_as<T: DeserializeOwned>(request: Request) -> Answer<T> {
    read_request(&posted(request).await?.1).map_err(bad)
}

/// Closes the connection after the response. The node closes idle connections, and pymesos fails
/// permanently when it finds one closed.
pub(crate) fn closing(answer: Answer) -> Response {
    ([(CONNECTION, "close")], answer).into_response()
}

impl AtMaster {
    /// Sends a change to the master and waits for the reply.
    pub(crate) async fn change(&self, input: impl FnOnce(Link) -> Input) -> Answer<()> {
        let Some(Output::Reply(result)) = self.0.ask(input).await else { return Err(lost()) };
        result.map_err(|refusal| refused(&refusal))
    }

    /// Evaluates `look` on the master's view, on a thread that may block.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Cluster) -> T + Send + 'static,
    ) -> Answer<T> {
        self.look_through(&mut self.0.open(false), Input::Look, look).await
    }

    pub(crate) async fn look_through<T: Send + 'static>(
        &self,
        session: &mut Session,
        input: fn(Link) -> Input,
        look: impl FnOnce(&Cluster) -> T + Send + 'static,
    ) -> Answer<T> {
        let permit = self.0.renderers.clone().acquire_owned().await;
        self.0.send(input(session.link)).await;
        let Some(Output::View(cluster)) = session.next().await else { return Err(lost()) };
        spawn_read_only(move || (look(&cluster), permit).0).await.map_err(|_| lost())
    }

    /// Acquires a slot for one more stream.
    pub(crate) async fn stream_permit(&self) -> Answer<OwnedSemaphorePermit> {
        let permit =
            timeout(HOLD, self.0.streams.clone().acquire_owned()).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| {
            refuse(StatusCode::SERVICE_UNAVAILABLE, "the master has too many subscribers")
        })
    }

    /// An answer that never ends by itself: `first`, then the outputs of `session` as `render` shows them.
    pub(crate) fn stream(
        &self,
        session: Session,
        permit: OwnedSemaphorePermit,
        first: Option<bytes::Bytes>,
        render: impl Fn(&Output) -> Option<Value> + Send + Sync + 'static,
    ) -> Response {
        let state = (session, permit, render, Instant::now() + HEARTBEAT, false);
        let events = unfold(state, async |(mut session, permit, render, mut beat, has_failed)| {
            if has_failed {
                // Some clients subscribe again the moment their stream ends.
                sleep(Duration::from_secs(1)).await;
                return None;
            }
            let (event, has_failed) = tokio::select! {
                output = session.next() => {
                    let output = output?;
                    beat = beat.min(Instant::now() + FLUSH_DELAY);
                    (render(&output)?, matches!(output, Output::Event(Event::Error(_))))
                }
                () = sleep_until(beat) => {
                    beat = Instant::now() + HEARTBEAT;
                    (json!({ "type": "HEARTBEAT" }), false)
                }
            };
            Some((record(&event), (session, permit, render, beat, has_failed)))
        });
        let events = iter(first).chain(events).take_until(self.1.stopping());
        ([(CONTENT_TYPE, JSON)], Body::from_stream(events.map(Ok::<_, Infallible>))).into_response()
    }
}
