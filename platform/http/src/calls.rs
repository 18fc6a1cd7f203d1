//! JSON routes for any replicated state machine whose commands and answers are serializable.
//!
//! ```text
//!  POST /queue/push {"work":"…"} ──▶ command ──▶ Handle ──▶ log, state machine ──▶ response ──▶ {"task":7}
//!                                                  └ does not lead ──▶ the same request at the leader
//! ```
//!
//! | code | means | try again? |
//! |---|---|---|
//! | 200 | the state machine's answer | |
//! | 400, 413 | the request is invalid or too long; nothing was changed | no |
//! | 503 | there is no leader, or a queue is full; nothing was changed | yes |
//! | 504 | the request may or may not have taken effect | if the service deduplicates requests |
//! | 507 | the memory quota is used up; nothing was changed | after deleting data |

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::HeaderName;
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::to_vec;
use synod_consensus::{Refusal, StateMachine};
use synod_engine::NodeId;
use synod_runtime::{Handle, Oneshot, Outcome};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::Caller;
use crate::bodies::relay;
use crate::forward::{FORWARDED, forward};
use crate::json_response::{json_in_turn, json_of_read};
use crate::memory::refuse_over_quota;
use crate::request::{RequestContext, refuse};

const WAITED: HeaderName = HeaderName::from_static("synod-waited-ms");

/// Pause before a retry when no leadership change is reported.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Makes routes of the commands and queries of one group. Clones are for the same group.
pub struct Calls<S: StateMachine> {
    handle: Handle<S, Oneshot<S>>,
    /// The FIFO queue of requests that wait for a state change. The first one watches the state.
    queue: Arc<Mutex<()>>,
}

impl<S: StateMachine> Clone for Calls<S> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), queue: self.queue.clone() }
    }
}

impl<S> Calls<S>
where
    S: StateMachine + 'static,
    S::Query: Clone + Send + Sync,
    S::Response: Serialize + Send,
    S::Answer: Serialize + Send,
{
    /// Requests to the group behind `handle`.
    pub fn new(handle: Handle<S, Oneshot<S>>) -> Self {
        Self { handle, queue: Arc::default() }
    }

    /// `POST` a `Q`, of which `command` makes a command; the answer is the state machine's response.
    pub fn write<Q, C>(
        &self,
        command: impl Fn(Q) -> C + Clone + Send + Sync + 'static,
    ) -> MethodRouter
    where
        Q: DeserializeOwned + 'static,
        C: Serialize + 'static,
    {
        let calls = self.clone();
        post(async move |request: JsonRequest| {
            let command = Bytes::from(to_vec(&command(request.parse()?)));
            let admitted = calls.handle.admit(&command, 2 * command.len()).await;
            let _memory = admitted.map_err(refuse_over_quota)?;
            let response =
                request.execute(&calls.handle, || calls.handle.write(command.clone())).await?;
            Ok::<_, Response>(json_in_turn(&request.context.buffers, response).await)
        })
    }

    /// Answers a long-polling request, whose `command` may find nothing.
    ///
    /// While `is_nothing` holds for the response, the request waits up to `wait_ms` for a state in
    /// which `is_there` holds, and then repeats the command. Requests take turns in arrival order,
    /// so those that wait for different things need different `Calls`.
    ///
    /// `present` rewrites the response, at the node that proposed the command. The header
    /// `synod-waited-ms` gives the delay before the command that was answered.
    /// Errors: a finished response: the leader's, or a refusal.
    pub async fn answer_when<F: Future<Output = S::Response>>(
        &self,
        request: &JsonRequest,
        command: Bytes,
        wait_ms: u64,
        is_nothing: fn(&S::Response) -> bool,
        is_there: impl Fn(&S) -> bool + Clone + Send + 'static,
        present: impl FnOnce(S::Response) -> F,
    ) -> Result<Response, Response> {
        let deadline = request.deadline(wait_ms);
        let write = || self.handle.write(command.clone());
        let (begin, mut waited) = (Instant::now(), Duration::ZERO);
        let mut response = request.execute(&self.handle, write).await?;
        while is_nothing(&response)
            && let Some(turn) = self.turn(&request.context, deadline, is_there.clone()).await
        {
            waited = begin.elapsed();
            response = request.execute(&self.handle, write).await?;
            if is_nothing(&response) {
                // The available item does not suit this request.
                sleep(RETRY_PAUSE).await;
            }
            drop(turn);
        }
        let mut answer = json_in_turn(&request.context.buffers, present(response).await).await;
        answer.headers_mut().insert(WAITED, (waited.as_millis() as u64).into());
        Ok(answer)
    }

    /// `POST` a `Q`, of which `query` makes a query; the answer is linearizable.
    pub fn read<Q>(
        &self,
        query: impl Fn(Q) -> S::Query + Clone + Send + Sync + 'static,
    ) -> MethodRouter
    where
        Q: DeserializeOwned + 'static,
    {
        self.read_of_leader(|_| false, query)
    }

    /// Like `read`, for a query that only the leader can answer. `no_answer` recognises the answers
    /// of other nodes.
    pub fn read_of_leader<Q>(
        &self,
        no_answer: fn(&S::Answer) -> bool,
        query: impl Fn(Q) -> S::Query + Clone + Send + Sync + 'static,
    ) -> MethodRouter
    where
        Q: DeserializeOwned + 'static,
    {
        let calls = self.clone();
        post(async move |request: JsonRequest| {
            let query = query(request.parse()?);
            let read = async || match calls.handle.query(query.clone()).await {
                Outcome::Done(answer) if no_answer(&answer) => {
                    let leader = calls.handle.status().log.leader;
                    Outcome::Refused(Refusal::NotLeader { leader })
                }
                outcome => outcome,
            };
            json_of_read(&request.context.buffers, || request.execute(&calls.handle, read)).await
        })
    }

    /// `POST` a `Q`, which `call` answers in several steps. If a step is refused because this node does
    /// not lead, the whole request is repeated at the leader. The memory quota is not checked.
    pub fn steps<Q, T, F>(
        &self,
        call: impl Fn(Q) -> F + Clone + Send + Sync + 'static,
    ) -> MethodRouter
    where
        Q: DeserializeOwned + Clone + Send + Sync + 'static,
        T: Serialize + Send + 'static,
        F: Future<Output = Outcome<T>> + Send + 'static,
    {
        let calls = self.clone();
        post(async move |request: JsonRequest| {
            let body: Q = request.parse()?;
            calls.answer(&request, || call(body.clone())).await
        })
    }

    /// Answers one request as the routes of `steps` do.
    /// Errors: a finished response: the leader's, or a refusal.
    pub async fn answer<T: Serialize, F: Future<Output = Outcome<T>>>(
        &self,
        request: &JsonRequest,
        call: impl Fn() -> F,
    ) -> Result<Response, Response> {
        let answer = request.execute(&self.handle, call).await?;
        Ok(json_in_turn(&request.context.buffers, answer).await)
    }

    /// Waits until this request is first in the queue and a result may be available. Returns `None`
    /// at the deadline, or if the node stops.
    async fn turn(
        &self,
        context: &RequestContext,
        deadline: Instant,
        is_there: impl Fn(&S) -> bool + Clone + Send + 'static,
    ) -> Option<OwnedMutexGuard<()>> {
        let turn = async move {
            let first = self.queue.clone().lock_owned().await;
            let mut changes = self.handle.changes();
            while self.handle.look(is_there.clone()).await != Some(true) {
                changes.changed().await.ok()?;
            }
            Some(first)
        };
        tokio::select! {
            turn = timeout_at(deadline, turn) => turn.ok().flatten(),
            () = context.stopping() => None,
        }
    }
}

/// A request with its unparsed body. A route that needs the request's path or caller extracts this, and
/// passes it to [`Calls::answer`].
pub struct JsonRequest {
    context: RequestContext,
    /// `None` in a public route, whose requests are never forwarded.
    caller: Option<Caller>,
    /// Whether another node forwarded the request.
    is_forwarded: bool,
    body: Bytes,
}

impl<T: Send + Sync> FromRequest<T> for JsonRequest {
    type Rejection = Response;

    async fn from_request(request: Request, state: &T) -> Result<Self, Response> {
        let context = request.extensions().get::<RequestContext>().cloned();
        let context = context.expect("the server gives one to every request");
        let caller = request.extensions().get().cloned();
        let is_forwarded = request.headers().contains_key(FORWARDED);
        let body = Bytes::from_request(request, state).await;
        let body = body.map_err(|bad| {
            refuse(bad.status(), format!("{}; nothing was changed", bad.body_text()))
        })?;
        Ok(Self { context, caller, is_forwarded, body })
    }
}

impl JsonRequest {
    /// The body as the client sent it.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Parses the JSON body. An empty body counts as `null`.
    #[allow(clippy::result_large_err, reason = "it is the answer, and moved once")]
    fn parse<Q: DeserializeOwned>(&self) -> Result<Q, Response> {
        let text = if self.body.is_empty() { &b"null"[..] } else { &self.body };
        serde_json::from_slice(text).map_err(|error| {
            refuse(StatusCode::BAD_REQUEST, format!("{error}; nothing was changed"))
        })
    }

    /// The deadline for waiting, somewhat before the request timeout.
    fn deadline(&self, wait_ms: u64) -> Instant {
        let most = self.context.server.common.limits.request_timeout_ms;
        Instant::now() + Duration::from_millis(wait_ms.min(most - most / 8))
    }

    /// Runs the call locally or forwards it to the leader, retrying until the leader timeout. `Err`
    /// holds a finished response: the leader's, or a refusal.
    async fn execute<S, T, F>(
        &self,
        handle: &Handle<S, Oneshot<S>>,
        call: impl Fn() -> F,
    ) -> Result<T, Response>
    where
        S: StateMachine + 'static,
        S::Response: Send,
        S::Answer: Send,
        F: Future<Output = Outcome<T>>,
    {
        let limit = self.context.server.common.limits.leader_timeout_ms;
        let deadline = Instant::now() + Duration::from_millis(limit);
        let mut leadership = handle.leader_changes();
        loop {
            let refusal = match call().await {
                Outcome::Done(answer) => return Ok(answer),
                Outcome::Unknown => return Err(refuse(StatusCode::GATEWAY_TIMEOUT, UNKNOWN)),
                Outcome::Refused(refusal) => refusal,
            };
            let Refusal::NotLeader { leader } = refusal else { return Err(refused(refusal)) };
            let Some(caller) = self.caller.as_ref().filter(|_| !self.is_forwarded) else {
                return Err(refuse(StatusCode::MISDIRECTED_REQUEST, "this node is not the leader"));
            };
            let reason = match leader.filter(|leader| *leader != self.context.server.common.node) {
                Some(leader) => self.ask(caller, leader, handle.http_address(leader)).await?,
                None => "no node leads: a majority must be up and connected (see /readyz)".into(),
            };
            let change = timeout(RETRY_PAUSE, leadership.changed());
            if timeout_at(deadline, change).await.is_err() {
                let what = format!("{reason}; nothing was changed; try again");
                return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, what));
            }
        }
    }

    /// Forwards the request to the leader. `Err` is its response, and `Ok` the reason why there is
    /// none. `advertised` is its advertised address, which overrides the configured one.
    async fn ask(
        &self,
        caller: &Caller,
        leader: NodeId,
        advertised: Option<String>,
    ) -> Result<String, Response> {
        let configured = || self.context.server.nodes.get(&leader)?.http.clone();
        let Some(address) = advertised.or_else(configured) else {
            let what = format!(
                "the HTTP address of the leader, node {leader}, is unknown: send the request there, or add the \
                 address to this node's configuration; nothing was changed"
            );
            return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, what));
        };
        match forward(&self.context, caller, &address, self.body.clone()).await {
            Ok(answer) => Err(relay(&self.context.buffers, answer).await),
            Err(error) if error.outcome == synod_net::Outcome::Unknown => {
                let what = format!("the connection to the leader was lost: {error}; {UNKNOWN}");
                let mut response = refuse(StatusCode::GATEWAY_TIMEOUT, what);
                // Clients count the leaders that one request has met.
                if let Ok(value) = axum::http::HeaderValue::from_str(&address) {
                    response.headers_mut().insert(synod_net::http::LOST_LEADER, value);
                }
                Err(response)
            }
            Err(error) => Ok(format!("cannot forward to the leader, node {leader}: {error}")),
        }
    }
}

/// The message for a request with an unknown outcome.
const UNKNOWN: &str = "the request may or may not take effect";

fn refused(refusal: Refusal) -> Response {
    let code = match refusal {
        // A read has panicked, and another node would do no better.
        Refusal::Cancelled => StatusCode::INTERNAL_SERVER_ERROR,
        Refusal::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    refuse(code, format!("{refusal}; nothing was changed"))
}
