//! Decides who may submit, see and cancel which jobs.
//!
//! | prefix of a permission on `jobs` | `write` | `read` |
//! |---|---|---|
//! | none | submit programs to any worker; cancel any job | see all jobs |
//! | `programs` | submit built-in jobs, and programs to workers that isolate them | |
//! | `builtin` | submit built-in jobs | |
//! | `users/NAME/`, or a start of it | cancel that user's jobs | see that user's jobs |
//!
//! With any prefix, `read` shows the caller's own jobs and `write` cancels them.
//!
//! The checks run at the node that the caller has reached, and again at the leader if the request is
//! forwarded.

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use synod_http::{Caller, Denial, refuse};
use synod_mapreduce_client::About;
use synod_mapreduce_core::cluster::{Grant, JobId, JobView, Query, Trust};
use synod_rights::{Kind, Names};

use crate::SERVICE;
use crate::front::Front;
use crate::routes::{Reply, bad, json_response, to_leader};

const BUILT_IN: &[u8] = b"builtin";
const PROGRAMS: &[u8] = b"programs";
/// Maximum size of a request that names one job.
const MAX_REQUEST_BYTES: usize = 4 << 10;
/// Maximum size of the list of all jobs.
const MAX_LIST_BYTES: usize = 256 << 20;

/// The jobs that a route is about.
#[derive(Clone, Copy)]
pub(crate) enum Subject {
    /// No existing job, or the route checks the job itself.
    None,
    List,
    /// The request names one job, or none for the latest.
    OneOrLatest,
    One,
}

/// The state of [`guard`] for one route.
#[derive(Clone)]
pub(crate) struct Rule {
    pub(crate) front: Arc<Front>,
    pub(crate) path: &'static str,
    pub(crate) kind: Kind,
    pub(crate) subject: Subject,
}

/// Whether the caller has a right to this part of the service. A permission on `*` counts only
/// without a prefix: released grants with one were meant for keys, and must not begin to run programs.
fn has(caller: &Caller, kind: Kind, names: Names<'_>) -> bool {
    let need = kind.on(SERVICE, names);
    caller.has(kind.on(SERVICE, Names::All))
        || caller.has(need)
            && caller
                .permissions()
                .iter()
                .any(|right| right.service == SERVICE && right.covers(need))
}

fn has_job(caller: &Caller, kind: Kind, owner: Option<&str>) -> bool {
    owner.is_some_and(|owner| {
        Some(owner) == caller.name()
            || has(caller, kind, Names::One(format!("users/{owner}/").as_bytes()))
    })
}

/// The code that the caller's jobs may run. `has_programs` is the submitter's own claim.
/// Workers check the job's plan against the result.
pub(crate) fn trust(caller: &Caller, has_programs: bool) -> Result<Trust, Denial> {
    if has(caller, Kind::Write, Names::All) {
        Ok(Trust::Full)
    } else if has(caller, Kind::Write, Names::One(PROGRAMS)) {
        Ok(Trust::Isolated)
    } else if !has_programs && has(caller, Kind::Write, Names::One(BUILT_IN)) {
        Ok(Trust::BuiltIn)
    } else {
        let need =
            Kind::Write.on(SERVICE, Names::One(if has_programs { PROGRAMS } else { BUILT_IN }));
        Err(caller.deny(format!("{} lacks {need}", caller.name().unwrap_or_default())))
    }
}

/// Middleware that keeps a caller with narrow rights to the jobs that these cover.
pub(crate) async fn guard(
    State(rule): State<Rule>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Reply {
    let is_narrow = !has(&caller, rule.kind, Names::All) && has(&caller, rule.kind, Names::Any);
    if !is_narrow {
        caller.may(rule.kind.on(SERVICE, Names::All)).map_err(IntoResponse::into_response)?;
        return Ok(next.run(request).await);
    }
    // This records the right, so that the request ends if the caller loses it.
    caller.may(rule.kind.on(SERVICE, Names::Any)).map_err(IntoResponse::into_response)?;
    match rule.subject {
        Subject::None => Ok(next.run(request).await),
        Subject::List => filter_list(&caller, next.run(request).await).await,
        Subject::OneOrLatest | Subject::One => {
            let (mut head, body) = request.into_parts();
            let body = to_bytes(body, MAX_REQUEST_BYTES).await.map_err(bad)?;
            let About::<Option<JobId>> { job } = serde_json::from_slice(&body).map_err(bad)?;
            let job = choose_job(&rule, &caller, job).await?;

            head.headers.remove(CONTENT_LENGTH);
            let body = Body::from(json!(About { job }).to_string());
            Ok(next.run(Request::from_parts(head, body)).await)
        }
    }
}

async fn filter_list(caller: &Caller, response: Response) -> Reply {
    if response.status() != StatusCode::OK {
        return Ok(response);
    }
    let body = to_bytes(response.into_body(), MAX_LIST_BYTES).await.ok();
    let jobs = body.and_then(|body| serde_json::from_slice::<Vec<JobView>>(&body).ok());
    let mut jobs = jobs
        .ok_or_else(|| refuse(StatusCode::SERVICE_UNAVAILABLE, "the leader's list is cut off"))?;
    jobs.retain(|job| has_job(caller, Kind::Read, job.user.as_deref()));
    Ok(json_response(&jobs))
}

/// The id to pass on for a request that names `wanted`, if the caller may use that job.
async fn choose_job(rule: &Rule, caller: &Caller, wanted: Option<JobId>) -> Reply<JobId> {
    /// No job ever has this id. An id that is only unused now could be another user's in a moment.
    const ABSENT: JobId = JobId(0);

    let front = &rule.front;
    let mut grants = grants(front).await;
    if grants.iter().all(|(id, _)| Some(*id) != wanted) {
        // This node may lag behind a submission. If it cannot catch up, the leader decides.
        if !matches!(front.group.query(Query::Probe).await, synod_runtime::Outcome::Done(_)) {
            return Err(to_leader(front, rule.path));
        }
        grants = self::grants(front).await;
    }

    let is_allowed = |grant: &Grant| has_job(caller, rule.kind, grant.user.as_deref());
    let Some(wanted) = wanted else {
        if matches!(rule.subject, Subject::One) {
            return Err(bad("the request names no job"));
        }
        return Ok(grants
            .iter()
            .rfind(|(_, grant)| is_allowed(grant))
            .map_or(ABSENT, |(id, _)| *id));
    };
    match grants.iter().find(|(id, _)| *id == wanted) {
        None if rule.kind == Kind::Write => Err(bad(format!("there is no job {wanted}"))),
        None => Ok(ABSENT),
        Some((_, grant)) if is_allowed(grant) => Ok(wanted),
        Some(_) => {
            let (name, kind) = (caller.name().unwrap_or_default(), rule.kind.name());
            let why = format!("{name} lacks {kind} on job {wanted}, which is another user's");
            Err(caller.deny(why).into_response())
        }
    }
}

/// The rights of each job's submitter, from this node's copy of the state.
pub(crate) async fn grants(front: &Front) -> Vec<(JobId, Arc<Grant>)> {
    let look =
        front.group.look(|jobs| jobs.grants().map(|(id, grant)| (id, grant.clone())).collect());
    look.await.unwrap_or_default()
}
