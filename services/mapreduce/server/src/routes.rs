//! The HTTP routes. All are `POST`, with JSON. [`access`] narrows the rights to single jobs.
//!
//! | route | body | right | at another node than the leader |
//! |---|---|---|---|
//! | `/jobs/list`, `/jobs/workers` | | `read` | forwarded |
//! | `/jobs/status`, `/jobs/logs` | `{"job": 7}` | `read` | forwarded |
//! | `/jobs/cancel` | `{"job": 7}` | `write` | forwarded |
//! | `/jobs/submit`, `/jobs/resume` | the job | `write`, and rights in `fs` | redirected |
//! | `/jobs/link` | | a node's certificate | redirected |

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, RawQuery, Request, State};
use axum::http::header::{CONTENT_TYPE, LOCATION, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use synod_fs_client::Path;
use synod_http::{Caller, Calls, JsonService, Needs, RequestContext, agree_on_upgrade, refuse};
use synod_io::clock;
use synod_mapreduce_client::{About, Resume, link};
use synod_mapreduce_core::cluster::{
    Answer, Command, Grant, JobId, Jobs, Paths, Query, Stage, Submission, Trust,
};
use synod_rights::{Kind, Names};
use synod_runtime::Outcome;

use crate::SERVICE;
use crate::access::{self, Rule, Subject};
use crate::front::Front;

const FS: &str = "fs";
const SUBMIT: &str = "/jobs/submit";
const RESUME: &str = "/jobs/resume";
/// Starts the name of a job's folder. No other directory is removed after a job.
const FOLDER_PREFIX: &str = ".job-";
const MAX_SUBMISSION_BYTES: usize = 8 << 20;

pub(crate) type Reply<T = Response> = Result<T, Response>;

pub(crate) fn service(front: &Arc<Front>) -> JsonService<Jobs> {
    let calls = Calls::new(front.group.clone());
    let no_answer = |answer: &Answer| matches!(answer, Answer::AskLeader);
    let cancel = |About { job }: About| Command::Cancel { job, now_ms: clock::now_ms() };
    let status = |About { job }: About<Option<JobId>>| Query::Job(job);
    let submit = post(submit).layer(DefaultBodyLimit::max(MAX_SUBMISSION_BYTES));
    let list = calls.read_of_leader(no_answer, |(): ()| Query::List);
    let workers = calls.read_of_leader(no_answer, |(): ()| Query::Workers);
    let logs = calls.read(|About { job }: About| Query::Logs(job));
    let routes = [
        ("/jobs/list", Kind::Read, Subject::List, list),
        ("/jobs/workers", Kind::Read, Subject::None, workers),
        ("/jobs/status", Kind::Read, Subject::OneOrLatest, calls.read_of_leader(no_answer, status)),
        ("/jobs/logs", Kind::Read, Subject::One, logs),
        ("/jobs/cancel", Kind::Write, Subject::One, calls.write(cancel)),
        (SUBMIT, Kind::Write, Subject::None, submit.with_state(front.clone())),
        (RESUME, Kind::Write, Subject::None, post(resume).with_state(front.clone())),
    ];
    let service = JsonService::new(SERVICE, front.group.clone(), Query::Probe)
        .running_programs()
        .shows(|jobs| json!({ "running": jobs.count(Stage::Running) }))
        .streaming(Router::new().route(link::ROUTE, post(upgrade)).with_state(front.clone()));
    routes.into_iter().fold(service, |service, (path, kind, subject, route)| {
        let rule = Rule { front: front.clone(), path, kind, subject };
        let guarded = route.layer(from_fn_with_state(rule, access::guard));
        service.route(path.trim_start_matches("/jobs"), guarded).needs(path, Needs::User)
    })
}

async fn submit(
    State(front): State<Arc<Front>>,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Bytes,
) -> Reply {
    let has_programs = query.as_deref() == Some("programs");
    let trust = access::trust(&caller, has_programs).map_err(IntoResponse::into_response)?;
    let submission: Submission = parse(&headers, &body)?;
    submission.check().map_err(bad)?;
    let grant = front.mark_owner(authorize(&caller, &submission.paths, trust)?);
    write(&front, SUBMIT, &Command::Submit { submission, grant, now_ms: clock::now_ms() }).await
}

async fn resume(
    State(front): State<Arc<Front>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Bytes,
) -> Reply {
    let trust = access::trust(&caller, false).map_err(IntoResponse::into_response)?;
    let Resume { job, run, seal } = parse(&headers, &body)?;
    let Outcome::Done(Answer::Jobs(mut found)) = front.group.query(Query::Job(Some(job))).await
    else {
        return Err(to_leader(&front, RESUME));
    };
    let view = found.pop().ok_or_else(|| bad(format!("there is no job {job}")))?;
    let is_own = view.user.as_deref() == caller.name();
    if !is_own {
        caller.may(Kind::Admin.on(SERVICE, Names::All)).map_err(IntoResponse::into_response)?;
    }
    let mut grant = front.mark_owner(authorize(&caller, &view.paths, trust)?);
    if !is_own {
        // The plan of a submitter with narrow rights must not gain those of an administrator.
        let first = access::grants(&front).await.into_iter().find(|(id, _)| *id == job);
        let (_, first) = first.ok_or_else(|| bad(format!("there is no job {job}")))?;
        if first.trust != Trust::Full {
            if front.is_owner_removed(&first) {
                return Err(bad(format!("the user of job {job} was removed; submit it again")));
            }
            grant = Grant::clone(&first);
        }
    }
    write(&front, RESUME, &Command::Resume { job, run, grant, seal }).await
}

fn parse<T: DeserializeOwned>(headers: &HeaderMap, body: &[u8]) -> Reply<T> {
    // The owner of any host name can point it at a node, and these routes run programs.
    if headers.contains_key(ORIGIN) {
        let why = "requests from browsers are not allowed; nothing was changed";
        return Err(refuse(StatusCode::FORBIDDEN, why));
    }
    serde_json::from_slice(body).map_err(bad)
}

pub(crate) fn bad(why: impl std::fmt::Display) -> Response {
    refuse(StatusCode::BAD_REQUEST, format!("{why}; nothing was changed"))
}

/// Checks that the caller may use the job's folder and write its result. Returns the rights against
/// which workers check the job's input.
fn authorize(caller: &Caller, paths: &Paths, trust: Trust) -> Reply<Grant> {
    let parse =
        |text: &String| text.parse::<Path>().map_err(|error| bad(format!("{text}: {error}")));
    let may = |kind: Kind, path: &Path| {
        let name = format!("{}/", path.as_str().trim_end_matches('/'));
        caller.may(kind.on(FS, Names::One(name.as_bytes()))).map_err(IntoResponse::into_response)
    };
    let folder = parse(&paths.folder)?;
    if !folder.name().is_some_and(|name| name.starts_with(FOLDER_PREFIX)) {
        return Err(bad(format!("the name of a job's folder must begin with {FOLDER_PREFIX}")));
    }
    may(Kind::Read, &folder)?;
    may(Kind::Write, &folder)?;
    paths.target.iter().try_for_each(|target| may(Kind::Write, &parse(target)?))?;
    let readable = caller.permissions().into_iter();
    let readable = readable.filter(|right| right.covers(Kind::Read.on(FS, Names::Any)));
    let readable = readable.map(|right| right.prefix).collect();
    Ok(Grant::new(caller.name().map(str::to_owned), readable, trust))
}

pub(crate) fn json_response(value: &impl Serialize) -> Response {
    ([(CONTENT_TYPE, "application/json")], json!(value).to_string()).into_response()
}

async fn write(front: &Front, route: &str, command: &Command) -> Reply {
    if front.run().is_none() {
        return Err(to_leader(front, route));
    }
    let estimate_bytes = match command {
        Command::Submit { submission, .. } => submission.memory_bytes(),
        _ => 0,
    };
    let command = command.encoded();
    let admitted = front.group.admit(&command, estimate_bytes).await;
    let _memory = admitted.map_err(synod_http::refuse_over_quota)?;
    match front.group.write(command).await {
        Outcome::Done(response) => Ok(json_response(&response)),
        Outcome::Refused(refusal) => {
            Err(refuse(StatusCode::SERVICE_UNAVAILABLE, format!("{refusal}; nothing was changed")))
        }
        Outcome::Unknown => {
            Err(refuse(StatusCode::GATEWAY_TIMEOUT, "the request may or may not take effect"))
        }
    }
}

/// Redirects to the leader, for routes that check the request against the leader's own state.
pub(crate) fn to_leader(front: &Front, route: &str) -> Response {
    let leader = front.group.status().log.leader.filter(|leader| *leader != front.me);
    match leader.and_then(|leader| front.address(leader)) {
        Some(address) => {
            let location = [(LOCATION, format!("//{address}{route}"))];
            (StatusCode::TEMPORARY_REDIRECT, location).into_response()
        }
        None => refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "no node leads: a majority must be up and connected; nothing was changed",
        ),
    }
}

async fn upgrade(
    State(front): State<Arc<Front>>,
    Extension(caller): Extension<Caller>,
    Extension(context): Extension<RequestContext>,
    request: Request,
) -> Reply {
    let (version, headers) =
        agree_on_upgrade(request.headers(), link::PROTOCOL, link::HELLO, "workers")?;
    if !caller.is_trusted_as_node() {
        let why = "a worker sees the data of all jobs, so it needs a node's certificate";
        return Err(caller.deny(why.into()).into_response());
    }
    let Some(is_isolating) = request.headers().get(link::ISOLATES).map(|value| value == "true")
    else {
        return Err(bad("this worker does not say whether it isolates programs; upgrade it"));
    };
    let run = front.run().ok_or_else(|| to_leader(&front, link::ROUTE))?;
    let Ok(permit) = front.link_permits.clone().try_acquire_owned() else {
        return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, "the cluster has too many workers"));
    };
    let stopping = context.stopping();
    let named = context.server().founding_named();
    synod_http::serve_upgraded(request, move |upgraded| async move {
        let Ok(link) = synod_net::http::upgraded(upgraded) else { return };
        tokio::select! {
            ended = front.serve_link(&run, link, version, is_isolating) => tracing::debug!(?ended, "a worker's link has ended"),
            () = stopping => {}
            _ = named => {}
        }
        drop(permit);
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}
