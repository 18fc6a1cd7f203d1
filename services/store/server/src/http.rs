//! The store over HTTP, at any node: `docs/use/store.md`.

use axum::Extension;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use serde_json::{Value, json};
use synod_http::{
    BufferCharge, Buffers, Caller, Calls, Denial, Hosted, JsonService, Needs, RequestContext,
    refuse,
};
use synod_rights::{Kind, Names};
use synod_store_core::documents::{DropKeyspace, ExpiringKeyspace, Status};
use synod_store_core::{
    Answer, Call, Command, Deadline, Entry, Error, Keyspace, MAX_VALUE_BYTES, Operation,
    RingChange, TimedAnswer, TimedCall, View,
};

use crate::query;
use crate::server::{Rings, Server};

pub(crate) fn shown(server: &Server, rings: Rings) -> Hosted {
    let routes = [
        ("/keys/{keyspace}", get(one)),
        ("/keys/{keyspace}/{*key}", get(one).put(one).delete(one)),
        ("/v2/calls", post(many)),
        ("/status", get(status).layer(Extension(rings.clone()))),
    ];
    let calls = Calls::new(rings.clone());
    let drop = calls.write(|DropKeyspace { name }| RingChange::Drop(name));
    let create_expiring = calls.write(|ExpiringKeyspace { name, n, conflicts, ttl_ms }| {
        RingChange::CreateExpiring(Keyspace { name, n, conflicts }, ttl_ms)
    });
    let service = JsonService::new("store", rings, ())
        .shows(|ring| json!({ "round": ring.round, "moving": ring.is_moving() }))
        .route("/keyspaces", calls.write(Command::Create))
        .route("/keyspaces/drop", drop)
        .route("/keyspaces/expiring", create_expiring)
        .needs("/store/keyspaces", Needs::Right(Kind::Admin))
        .needs("/store/keys", Needs::User)
        .needs("/store/v2/calls", Needs::User)
        .needs("/store/status", Needs::User)
        .despite_faults("/store/status");
    let routes = routes.into_iter().map(|(path, route)| (path, route.with_state(server.clone())));
    Hosted::new(routes.fold(service, |service, (path, route)| service.route(path, route)))
}

struct Refused(Error);

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let code = match self.0 {
            Error::Invalid(_) => StatusCode::BAD_REQUEST,
            Error::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Error::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
        };
        refuse(code, self.0)
    }
}

fn invalid(why: String) -> Refused {
    Refused(Error::Invalid(why))
}

/// Checks the permission for a call. Permissions apply to names of the form `KEYSPACE/KEY`.
fn permit(caller: &Caller, call: &Call) -> Result<(), Denial> {
    let (kind, key) = match &call.operation {
        _ if !caller.is_restricted() => return Ok(()),
        Operation::Scan { .. } if caller.has(synod_http::backup::PERMISSION) => return Ok(()),
        Operation::Get(key) | Operation::Scan { prefix: key, .. } => (Kind::Read, key),
        Operation::Put { key, .. } => (Kind::Write, key),
    };
    caller.may(kind.on("store", Names::One(&[call.keyspace.as_bytes(), b"/", key].concat())))
}

async fn one(
    State(server): State<Server>,
    Extension(caller): Extension<Caller>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refused> {
    let body = body.map_err(|_| {
        invalid(format!("the value was cut off, or has more than {MAX_VALUE_BYTES} bytes"))
    })?;
    let mut timed = query::call(&method, &uri, body).map_err(|why| invalid(why.into()))?;
    query::apply_headers(&mut timed.call, &headers).map_err(|why| invalid(why.into()))?;
    if let Err(denial) = permit(&caller, &timed.call) {
        return Ok(denial.into_response());
    }
    let is_scan = matches!(timed.call.operation, Operation::Scan { .. });
    let timed = server.call(timed).await.map_err(Refused)?;
    let Answer { cursor, guarantee, .. } = timed.answer;
    let mut headers = HeaderMap::new();
    let mut set_header = |name, text: &str| {
        headers.insert(name, HeaderValue::from_str(text).expect("these are our own words"));
    };
    set_header("synod-guarantee", &guarantee.to_string());
    guarantee.caveat().into_iter().for_each(|caveat| set_header("synod-caveat", caveat));
    let response = match timed.entries().next() {
        _ if is_scan => {
            let entries: Value =
                timed.entries().map(|(read, deadlines)| entry(read, deadlines)).collect();
            page(&json!({ "entries": entries, "cursor": cursor.map(|cursor| cursor.to_string()) }))
        }
        None => StatusCode::NO_CONTENT.into_response(),
        Some((read, deadlines)) => {
            if let [Some(deadline)] = deadlines {
                set_header(query::TTL_HEADER, &deadline.remaining_ms.to_string());
                set_header(query::DEADLINE_HEADER, &deadline.unix_ms.to_string());
            }
            set_header("synod-context", &read.context);
            // A browser must not execute stored content.
            set_header("x-content-type-options", "nosniff");
            match &read.values[..] {
                [] => refuse(StatusCode::NOT_FOUND, "there is no such key"),
                [value] => value.clone().into_response(),
                _ => (StatusCode::MULTIPLE_CHOICES, page(&entry(read, deadlines))).into_response(),
            }
        }
    };
    Ok((headers, response).into_response())
}

/// Serves a batch of independent calls from the Rust client. The answers are in the same order.
async fn many(
    State(server): State<Server>,
    Extension(caller): Extension<Caller>,
    Extension(context): Extension<RequestContext>,
    body: Bytes,
) -> Result<Response, Refused> {
    // A list starts with its length, which takes one byte below 128. A long one is never decoded.
    const { assert!(Call::MAX_AT_ONCE < 128) };
    let length = body.first().filter(|length| usize::from(**length) <= Call::MAX_AT_ONCE);
    let calls = length.and_then(|_| synod_codec::decode::<Vec<TimedCall>>(&body).ok());
    let calls = calls.ok_or_else(|| {
        invalid(format!("the body is not a list of at most {} calls", Call::MAX_AT_ONCE))
    })?;
    let mut permitted = Vec::with_capacity(calls.len());
    let check = |timed: TimedCall| permit(&caller, &timed.call).map(|()| permitted.push(timed));
    let permissions = Vec::from_iter(calls.into_iter().map(check));
    let (results, charge) = call_in_turn(&server, permitted, context.buffers()).await;

    let mut results = results.into_iter();
    let answers = permissions.into_iter().map(|permission| match permission {
        Ok(()) => results.next().expect("each call has a result"),
        Err(denial) => Err(Error::Invalid(denial.to_string())),
    });
    let bytes = synod_codec::to_vec(&Vec::from_iter(answers));
    let response = charge.respond(bytes.into());
    Ok(([(header::CONTENT_TYPE, TimedAnswer::MEDIA_TYPE)], response).into_response())
}

/// Maximum number of reads in a batch that are expected to return the largest value.
const MAX_ESTIMATED_READS: usize = 32;

/// Runs calls, and counts the memory of their answers and of the encoded copy.
async fn call_in_turn(
    server: &Server,
    calls: Vec<TimedCall>,
    buffers: &Buffers,
) -> (Vec<Result<TimedAnswer, Error>>, BufferCharge) {
    let is_read =
        |(_, timed): &(usize, &TimedCall)| !matches!(timed.call.operation, Operation::Put { .. });
    let reads = calls.iter().enumerate().filter(is_read);
    let (positions, reads): (Vec<_>, Vec<_>) = reads.map(|(at, read)| (at, read.clone())).unzip();

    // The size of the values is not known yet. Without an estimate, any number of requests could
    // fetch theirs at once.
    let estimate_bytes = reads.len().min(MAX_ESTIMATED_READS) * MAX_VALUE_BYTES;
    let mut estimate = buffers.reserve(estimate_bytes).await;
    let working = buffers.working();
    let mut results = server.call_all(calls).await;

    let values = results.iter().flatten().flat_map(|timed| &timed.answer.entries);
    let parts = values.flat_map(|entry| entry.values.iter().chain([&entry.key]));
    let bytes = 2 * parts.map(Bytes::len).sum::<usize>();
    if bytes <= estimate_bytes {
        estimate.set(bytes);
        return (results, estimate);
    }
    drop((estimate, working));
    if let Some(charge) = buffers.try_reserve(bytes) {
        return (results, charge);
    }

    // A waiting request must hold no values. The calls are independent, so its reads can run again.
    for at in &positions {
        results[*at].iter_mut().for_each(|timed| timed.answer.entries = Vec::new());
    }
    let charge = buffers.reserve(bytes).await;
    let _working = buffers.working();
    for (at, result) in positions.into_iter().zip(server.call_all(reads).await) {
        results[at] = result;
    }
    (results, charge)
}

async fn status(
    State(server): State<Server>,
    Extension(rings): Extension<Rings>,
) -> Result<Response, Refused> {
    let View { node, mut ring, nodes } = server.view().await.map_err(Refused)?;
    let default_ttls = ring
        .keyspaces
        .iter()
        .filter_map(|keyspace| Some((keyspace.name.clone(), ring.default_ttl_ms(&keyspace.name)?)));
    let default_ttl_ms = default_ttls.collect();
    ring.keyspaces.retain(|keyspace| !keyspace.is_dropped());

    // A client that sees the merged ring must not find its survivors awaited.
    server.survivors.observe(&ring, &rings);
    let awaited_survivors = server.survivors.awaited();
    Ok(page(&json!(Status { node, ring, nodes, awaited_survivors, default_ttl_ms })))
}

fn page(value: &Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], format!("{value}\n")).into_response()
}

/// Bytes that are no text are shown as the command line shows them.
fn entry(Entry { key, values, context }: &Entry, deadlines: &[Option<Deadline>]) -> Value {
    let shown = |bytes: &Bytes| {
        str::from_utf8(bytes).map_or_else(|_| json!({ "hex": format!("{bytes:x}") }), Value::from)
    };
    let mut entry = json!({ "key": shown(key), "values": Value::from_iter(values.iter().map(shown)), "context": context });
    if deadlines.iter().any(Option::is_some) {
        entry["ttl_ms"] =
            deadlines.iter().map(|deadline| deadline.map(|at| at.remaining_ms)).collect();
        entry["expires_ms"] =
            deadlines.iter().map(|deadline| deadline.map(|at| at.unix_ms)).collect();
    }
    entry
}
