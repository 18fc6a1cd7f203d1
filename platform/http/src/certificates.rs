//! Reloads a node's TLS files, and reports on all certificates: in its log, its status and its metrics.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::routing::post;
use axum::{Extension, Router};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_io::clock;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_tls::{Certificate, Mode, Tls};

use crate::callers::{Activity, Client, Login};
use crate::status::TlsStatus;
use crate::{RequestContext, Security};

/// Interval between reloads of the TLS files.
const REFRESH: Duration = Duration::from_secs(1);
/// Interval between warnings about an expiring certificate.
const REMIND: Duration = Duration::from_secs(6 * 3_600);
/// Time for which the certificate of a client counts after its last connection. It covers a daily job.
const CLIENT_MEMORY_S: u64 = 25 * 3_600;
/// Maximum number of users whose certificates are named.
const MAX_NAMED_USERS: usize = 20;

/// Answers a number with the ids of all revoked certificates, unless that is their number.
pub(crate) const REVOKED_ROUTE: &str = "/revoked";

pub(crate) fn routes() -> Router {
    let revoked = async |Extension(context): Extension<RequestContext>, known: String| {
        let tls = context.server().security().tls();
        let tls = tls.filter(|tls| known.parse() != Ok(tls.revocation_count()));
        tls.map(Tls::revocations).unwrap_or_default().into_flattened()
    };
    Router::new().route(REVOKED_ROUTE, post(revoked))
}

#[derive(Default)]
pub(crate) struct Gauges {
    own_expiry: Gauge,
    client_expiry: Gauge,
    rejected: Gauge,
}

impl Gauges {
    pub(crate) fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            (
                "synod_certificate_expiry_timestamp_seconds",
                "Earliest expiry in the node's chains and among the authorities' certificates",
                &self.own_expiry,
            ),
            (
                "synod_client_certificate_expiry_timestamp_seconds",
                "Earliest expiry among the certificates that users have presented lately, or 0",
                &self.client_expiry,
            ),
            ("synod_tls_files_rejected", "1 if a file of [tls] cannot be used", &self.rejected),
        ] {
            registry.register(name, help, gauge.clone());
        }
    }
}

impl Security {
    /// The TLS section of `/status`.
    pub(crate) fn state(&self) -> Option<TlsStatus> {
        let tls = self.tls()?;
        let mode = if tls.mode() == Mode::Accept { "accept" } else { "require" };
        let revoked = if tls.is_node() { tls.revocation_count() } else { tls.revoked() };
        Some(TlsStatus {
            expires_s: expires_s(tls),
            mode: mode.into(),
            problems: self.problems(tls),
            revoked,
            warning: tls.first_to_expire().warning(),
        })
    }

    fn problems(&self, tls: &Tls) -> Vec<Problem> {
        let mut problems = Vec::from_iter(own_expiry(tls));
        problems.extend(tls.rejection().map(|error| {
            let what = format!("a file of its certificates is rejected: {error}");
            let advice = "correct the file; the node uses the old one for now, and would not start";
            Problem::error("tls_file_rejected", what, advice)
        }));

        let mut users = Vec::from_iter(client_expiries(&self.callers()));
        users.sort_by_key(|(_, expires_s)| *expires_s);
        let warnings = users.into_iter().filter_map(|(name, expires_s)| {
            let expires = UNIX_EPOCH + Duration::from_secs(expires_s);
            Certificate { name, serial: Vec::new(), expires }.warning()
        });
        problems.extend(warnings.take(MAX_NAMED_USERS).map(|what| {
            let advice = "give that client a new one; `synod access callers` shows its address";
            Problem::warning("client_certificate_expires", what, advice)
        }));
        problems.extend(lock(&self.warnings).iter().cloned());
        problems
    }

    pub(crate) fn update_gauges(&self, tls: &Tls) {
        let first_client = client_expiries(&self.callers()).into_values().min();
        self.gauges.own_expiry.set(expires_s(tls));
        self.gauges.client_expiry.set(first_client.unwrap_or(0) as i64);
        self.gauges.rejected.set(tls.rejection().is_some().into());
    }
}

fn own_expiry(tls: &Tls) -> Option<Problem> {
    let first = tls.first_to_expire();
    let what = first.warning()?;
    let advice = if tls.authority_expires_first() {
        "it belongs to an authority or is an intermediate one: replace it, and what it has issued"
    } else {
        "renew it with `synod certs`, or where else it was issued, and copy the files over the old ones"
    };
    Some(if first.expires < SystemTime::now() {
        Problem::error("certificate_expired", what, advice)
    } else {
        Problem::warning("certificate_expires", what, advice)
    })
}

/// The earliest expiry among the certificates that each user has presented lately.
fn client_expiries(callers: &[(Client, Activity)]) -> BTreeMap<String, u64> {
    let now_s = clock::now_s();
    let shown = callers.iter().filter_map(|(client, activity)| {
        let Login::User(user) = &client.login else { return None };
        let seen_s = if activity.open > 0 { u64::MAX } else { activity.closed_at_s };
        let is_recent = now_s.saturating_sub(seen_s) < CLIENT_MEMORY_S;
        is_recent.then_some(((user, client.address), (seen_s, client.expires_s?)))
    });

    // A host that has gone on with another certificate no longer needs the earlier one.
    let mut latest = BTreeMap::new();
    for (host, (seen_s, expires_s)) in shown {
        let (kept_seen_s, kept_expires_s) = latest.entry(host).or_insert((seen_s, expires_s));
        let are_both_open = seen_s == u64::MAX && *kept_seen_s == u64::MAX;
        if are_both_open {
            *kept_expires_s = expires_s.min(*kept_expires_s);
        } else if (seen_s, expires_s) > (*kept_seen_s, *kept_expires_s) {
            (*kept_seen_s, *kept_expires_s) = (seen_s, expires_s);
        }
    }

    let mut earliest = BTreeMap::new();
    for ((user, _), (_, expires_s)) in latest {
        let first_s = earliest.entry(user.clone()).or_insert(expires_s);
        *first_s = expires_s.min(*first_s);
    }
    earliest
}

fn expires_s(tls: &Tls) -> i64 {
    clock::since_epoch(tls.first_to_expire().expires).as_secs() as i64
}

/// Reloads changed TLS files and warns of expiring certificates while the node serves.
pub(crate) fn reload_files(security: &Weak<Security>, tls: &Tls) {
    let mut reminded: Option<Instant> = None;
    while let Some(security) = security.upgrade() {
        match tls.refresh() {
            Some(Ok(())) => tracing::info!("the files of [tls] have changed, and are in use"),
            Some(Err(error)) => tracing::warn!(
                "the files of [tls] have changed, and the old ones stay in use: {error}"
            ),
            None => {}
        }
        security.update_gauges(tls);
        if reminded.is_none_or(|at| at.elapsed() > REMIND)
            && let Some(warning) = tls.first_to_expire().warning()
        {
            tracing::warn!("{warning}: renew it");
            reminded = Some(Instant::now());
        }
        security.report_unlogged_denials();
        drop(security);
        thread::sleep(REFRESH);
    }
}
