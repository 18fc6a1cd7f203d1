//! The routes: `/queue/named` lists the queues, and `/queue/named/NAME/VERB` acts on one. The default
//! queue also has a few short routes, `/queue/VERB`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, Weak};

use axum::Extension;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::routing::post;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use synod_error::{Context, ErrorMessage, bail};
use synod_http::{Caller, Calls, JsonRequest, JsonService, Needs};
use synod_http::{parse_json, refuse, refuse_over_quota};
use synod_io::sync::lock;
use synod_queue_core::{Action, Answer, Command, Failed, MAX_REASON_BYTES, Name, Query};
use synod_queue_core::{Question, Queues, Request, Response};
use synod_rights::{Kind, Names, Need};
use synod_runtime::{Handle, Oneshot, Outcome};

use super::attempts::Attempts;

const SERVICE: &str = "queue";
/// The default of `wait_ms`.
const WAIT_MS: u64 = 10_000;
const QUESTIONS: [&str; 3] = ["working", "status", "list"];
const ACTIONS: [&str; 7] = ["push", "take", "done", "fail", "retry", "purge", "limit"];

/// `Err` is a finished response too.
type Reply = Result<HttpResponse, HttpResponse>;

struct Routes {
    handle: Handle<Queues, Oneshot<Queues>>,
    calls: Calls<Queues>,
    attempts: Arc<Attempts>,
    /// The workers that wait for a task, by queue. Those of an empty queue must not hold up the others.
    takers: Mutex<BTreeMap<Name, Weak<Calls<Queues>>>>,
}

/// A parsed request to one queue.
enum Call {
    Ask(Name, Question),
    Change { request: Request, wait_ms: u64 },
}

/// The body of `/queue/size`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

pub(super) fn service(handle: Handle<Queues, Oneshot<Queues>>) -> JsonService<Queues> {
    let calls = Calls::new(handle.clone());
    let size = calls.read(|_: Option<NoFields>| Query::Size);
    let attempts = Attempts::start(handle.clone());
    let routes =
        Arc::new(Routes { handle: handle.clone(), calls, attempts, takers: Mutex::default() });
    let short = |verb| post(serve_short).with_state((routes.clone(), verb));
    JsonService::new(SERVICE, handle, Query::Size)
        .route("/named", post(list_queues).with_state(routes.clone()))
        .route("/named/{name}/{verb}", post(serve_named).with_state(routes.clone()))
        .route("/push", short("push"))
        .route("/take", short("take"))
        .route("/working", short("working"))
        .route("/done", short("done"))
        .route("/size", size)
        .needs("/queue/named", Needs::User)
        .needs("/queue/size", Needs::Right(Kind::Read))
}

/// The right to one queue. The default queue needs a right to all: its requests may name any attempt.
fn right(kind: Kind, queue: &Name) -> Need<'_> {
    let names = if queue.is_default() { Names::All } else { Names::One(queue.as_str().as_bytes()) };
    kind.on(SERVICE, names)
}

/// Lists the queues that the caller may read.
async fn list_queues(
    State(routes): State<Arc<Routes>>,
    Extension(caller): Extension<Caller>,
    request: JsonRequest,
) -> Reply {
    caller.may(Kind::Read.on(SERVICE, Names::Any)).map_err(IntoResponse::into_response)?;
    let (handle, caller) = (&routes.handle, &caller);
    let list = || async move {
        match handle.query(Query::Queues).await {
            Outcome::Done(Answer::Queues(mut queues)) => {
                queues.retain(|queue| caller.has(right(Kind::Read, &queue.name)));
                Outcome::Done(Answer::Queues(queues))
            }
            outcome => outcome,
        }
    };
    routes.calls.answer(&request, list).await
}

async fn serve_named(
    State(routes): State<Arc<Routes>>,
    Path((name, verb)): Path<(String, String)>,
    Extension(caller): Extension<Caller>,
    request: JsonRequest,
) -> Reply {
    let queue: Name = name.parse().map_err(invalid)?;
    let kind = if matches!(&*verb, "status" | "list") { Kind::Read } else { Kind::Write };
    caller.may(right(kind, &queue)).map_err(IntoResponse::into_response)?;
    let call = parse(queue, &verb, request.body()).map_err(invalid)?;
    routes.answer(&request, call).await
}

/// Serves a short route of the default queue. The HTTP server has checked the caller's rights.
async fn serve_short(
    State((routes, verb)): State<(Arc<Routes>, &'static str)>,
    request: JsonRequest,
) -> Reply {
    let call = parse(Name::default(), verb, request.body()).map_err(invalid)?;
    routes.answer(&request, call).await
}

impl Routes {
    async fn answer(&self, request: &JsonRequest, call: Call) -> Reply {
        match call {
            Call::Ask(queue, Question::Working { attempt }) => {
                self.calls.answer(request, || self.attempts.working(queue.clone(), attempt)).await
            }
            Call::Ask(queue, question) => {
                let query = Query::About(queue, question);
                self.calls.answer(request, || self.handle.query(query.clone())).await
            }
            Call::Change { request: change, wait_ms } => match change.action {
                Action::Take { .. } => self.take(request, change, wait_ms).await,
                _ => self.write(request, change).await,
            },
        }
    }

    async fn write(&self, request: &JsonRequest, change: Request) -> Reply {
        // A busy node decides by the estimate alone. Workers must be able to drain a full queue.
        let encoded = Command::Request(change.clone()).encode();
        let estimate_bytes = if change.action.may_grow() { 2 * encoded.len() } else { 0 };
        let admitted = self.handle.admit(&encoded, estimate_bytes).await;
        let _memory = admitted.map_err(refuse_over_quota)?;
        self.calls.answer(request, || self.attempts.write(change.clone())).await
    }

    async fn take(&self, request: &JsonRequest, take: Request, wait_ms: u64) -> Reply {
        let queue = take.queue.clone();
        let takers = self.takers_of(&queue);
        let command = Command::Request(take).encode();
        let is_empty = |response: &Response| *response == Response::Empty;
        let has_waiting = move |queues: &Queues| queues.has_waiting(&queue);
        let present = |response| self.attempts.present(response);
        takers.answer_when(request, command, wait_ms, is_empty, has_waiting, present).await
    }

    fn takers_of(&self, queue: &Name) -> Arc<Calls<Queues>> {
        let mut takers = lock(&self.takers);
        if let Some(calls) = takers.get(queue).and_then(Weak::upgrade) {
            return calls;
        }
        // The limit on requests in flight thus bounds the map.
        takers.retain(|_, calls| calls.strong_count() > 0);
        let calls = Arc::new(Calls::new(self.handle.clone()));
        takers.insert(queue.clone(), Arc::downgrade(&calls));
        calls
    }
}

fn invalid(why: impl Display) -> HttpResponse {
    refuse(StatusCode::BAD_REQUEST, format!("{why}; nothing was changed"))
}

/// Parses a body, and refuses the fields that `verb` does not use.
fn parse(queue: Name, verb: &str, body: &[u8]) -> Result<Call, ErrorMessage> {
    let body = if body.is_empty() { b"{}" } else { body };
    let Value::Object(mut fields) = parse_json(body).map_err(ErrorMessage::new)? else {
        bail!("the body must be a JSON object");
    };

    // A client may number all its requests, although a question is safe to repeat without.
    let client = take_number(&mut fields, "client")?;
    let number = take_number(&mut fields, "number")?.unwrap_or(0);
    if QUESTIONS.contains(&verb) {
        return Ok(Call::Ask(queue, variant(verb, fields)?));
    }
    if !ACTIONS.contains(&verb) {
        let known = [&ACTIONS[..], &QUESTIONS].concat().join(", ");
        bail!("a queue has no such route, but {known}");
    }

    let wait_ms = if verb == "take" { take_number(&mut fields, "wait_ms")? } else { None };
    let action = variant(verb, fields)?;
    match &action {
        Action::Take { silence_ms: 0 } => bail!("`silence_ms` must be above 0"),
        Action::Fail(Failed { reason: Some(reason), .. }) if reason.len() > MAX_REASON_BYTES => {
            bail!("the reason is longer than {MAX_REASON_BYTES} bytes");
        }
        Action::Fail(Failed { reason: Some(_), uncounted: true, .. }) => {
            bail!("an uncounted attempt has no reason");
        }
        _ => {}
    }
    let request = Request { queue, client, number, action };
    Ok(Call::Change { request, wait_ms: wait_ms.unwrap_or(WAIT_MS) })
}

/// Removes a field that several verbs share.
fn take_number(fields: &mut Map<String, Value>, name: &str) -> Result<Option<u64>, ErrorMessage> {
    let value = fields.remove(name).unwrap_or_default();
    serde_json::from_value(value).with_context(|| format!("`{name}`"))
}

/// Builds the variant that `verb` names.
fn variant<T: DeserializeOwned>(verb: &str, fields: Map<String, Value>) -> Result<T, ErrorMessage> {
    let tagged = Value::from_iter([(verb, Value::Object(fields))]);
    serde_json::from_value(tagged).map_err(ErrorMessage::new)
}
