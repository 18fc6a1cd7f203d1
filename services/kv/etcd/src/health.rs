//! The routes `/version`, `/health`, `/livez` and `/readyz`. They need no user. `grpc` has the
//! same for gRPC.

use std::fmt::Write;

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::header::{ALLOW, CONTENT_TYPE};
use hyper::{Method, StatusCode, Uri};
use serde_json::Value;
use synod_error::{ErrorMessage, bail, message};
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Alarm, Range, Read};
use synod_kv_server::Consistency;

use crate::call::Api;
use crate::maintenance::{alarm_name, differs, is_withheld};
use crate::{ETCD_VERSION, Status, cluster};

pub(crate) mod grpc;

const LIVENESS: [&str; 1] = ["serializable_read"];
const READINESS: [&str; 4] =
    ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];

/// Answers a request, if it is for one of these routes.
pub(crate) async fn serve(api: &Api, method: &Method, uri: &Uri) -> Option<Response> {
    let path = uri.path().strip_prefix('/')?;
    let (route, only) =
        path.split_once('/').map_or((path, None), |(route, only)| (route, Some(only)));
    let checks: &[&str] = match (route, only) {
        ("version" | "health", None) => &[],
        ("livez", _) => &LIVENESS,
        ("readyz", _) => &READINESS,
        _ => return None,
    };
    if only.is_some_and(|only| !checks.contains(&only)) {
        return None;
    }
    if method != Method::GET {
        let refusal = (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET")], "Method Not Allowed\n");
        return Some(refusal.into_response());
    }
    let query = Query(uri.query().unwrap_or_default());
    let json = [(CONTENT_TYPE, "application/json")];
    Some(match route {
        "version" => {
            let version = format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"3.5.0"}}"#);
            (json, version).into_response()
        }
        "health" => {
            let reason = health(api, query).await.err().map(String::from);
            let status =
                if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            let (is_healthy, reason) = (reason.is_none(), Value::from(reason.unwrap_or_default()));
            (status, json, format!(r#"{{"health":"{is_healthy}","reason":{reason}}}"#))
                .into_response()
        }
        _ => {
            let is_wanted = |name: &str| only.map_or(!query.excludes(name), |only| only == name);
            let wanted: Vec<_> = checks.iter().copied().filter(|name| is_wanted(name)).collect();
            report(api, &wanted, query).await
        }
    })
}

/// The query of a URL. The names and values that count need no escapes.
#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl Query<'_> {
    fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter(move |(key, _)| *key == name).map(|(_, value)| value)
    }

    fn excludes(&self, name: &str) -> bool {
        self.values("exclude").any(|value| value == name)
    }
}

/// The error is the reason that `/health` gives.
async fn health(api: &Api, query: Query<'_>) -> Result<(), ErrorMessage> {
    let settings = api.store.settings();
    let stored = settings.alarms.iter().map(|(_, alarm)| *alarm);

    // Older manifests of kubeadm restart a member that fails the serializable check.
    let is_serializable = query.values("serializable").any(|value| value == "true");
    let own = (!is_serializable && differs(api)).then_some(Alarm::Corrupt);
    let mut alarms = stored.chain(own).map(alarm_name);
    if let Some(alarm) = alarms.find(|alarm| !query.excludes(alarm)) {
        bail!("ALARM {alarm}");
    }
    let consistency = match is_serializable {
        true => Consistency::Serializable,
        false if api.store.leadership().leader.is_none() => bail!("RAFT NO LEADER"),
        false => Consistency::Linearizable,
    };
    read(api, consistency).await.map_err(|why| message!("RANGE ERROR:{why}"))
}

async fn report(api: &Api, checks: &[&str], query: Query<'_>) -> Response {
    let (mut lines, mut has_failed) = (String::new(), false);
    for name in checks {
        let outcome = check(api, name).await;
        has_failed |= outcome.is_err();
        match outcome {
            Ok(()) => writeln!(lines, "[+]{name} ok"),
            Err(why) => writeln!(lines, "[-]{name} failed: {why}"),
        }
        .expect("a string takes any text");
    }
    match (has_failed, query.values("verbose").next()) {
        (true, _) => (StatusCode::SERVICE_UNAVAILABLE, lines + "\n").into_response(),
        (false, Some(_)) => (lines + "ok\n").into_response(),
        (false, None) => "ok\n".into_response(),
    }
}

async fn check(api: &Api, name: &str) -> Result<(), ErrorMessage> {
    let is_corrupt =
        || api.store.settings().alarms.iter().any(|(_, alarm)| *alarm == Alarm::Corrupt);
    match name {
        "serializable_read" => read(api, Consistency::Serializable).await,
        "linearizable_read" => read(api, Consistency::Linearizable).await,
        "data_corruption" if is_corrupt() || differs(api) => Err("alarm activated: CORRUPT".into()),
        "non_learner" if cluster::is_learner(api) => Err("not supported for learner".into()),
        _ => Ok(()),
    }
}

async fn read(api: &Api, consistency: Consistency) -> Result<(), ErrorMessage> {
    if api.removal.is_removed() {
        bail!("the member was removed from the cluster");
    }
    // Probes of liveness ask for a serializable read, and a restart would not make the member fit.
    if consistency == Consistency::Linearizable {
        api.adoption.check().map_err(|status| ErrorMessage::new(status.message))?;
        api.health().verdict().map_or(Ok(()), |unfit| Err(ErrorMessage::new(unfit)))?;
    } else if is_withheld(api) {
        return Ok(());
    }
    let read = async {
        if consistency == Consistency::Serializable {
            return api.store.read(Read::Settings, consistency).await;
        }

        // A store that follows etcd shows its settings, but no key.
        api.store.enable_etcd().await?;
        let key = Range::new(Span::One(Bytes::from_static(b"health")));
        api.store.read(Read::Range(Range { count_only: true, ..key }), consistency).await
    };
    read.await.map(drop).map_err(|error| ErrorMessage::new(Status::from(error).message))
}
