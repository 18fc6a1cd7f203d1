//! The check before a copy: what etcd is used for, against what this cluster offers.

use std::time::Duration;

use serde_json::Value;
use synod_cli::exit::{Exit, Result};
use synod_cli::moving::{Findings, Match, Progress, metric};
use synod_cli::target::ClusterArgs;
use synod_client::mvcc::{Error, Output, Read};
use synod_client::{KvClient, RequestError};
use synod_http::status::Status;
use synod_kv_core::limits::{MAX_PAIR_BYTES, MAX_TXN_ACTIONS};
use synod_kv_etcd::messages::{AlarmRequest, AlarmType, AuthStatusRequest, AuthenticateRequest};
use synod_kv_etcd::{Code, MemberInfo};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use super::compare::{self, Scan};
use super::record;
use super::source::{self, Source};
use super::users::Users;

/// The gaps that `--accept` takes.
pub(super) const GAPS: [&str; 9] =
    ["users", "tls", "v2-api", "limits", "large-values", "corrupt", "memory", "disk", "quota"];

/// The default of `--max-request-bytes`, in etcd and here.
const DEFAULT_REQUEST_BYTES: usize = 3 << 19;
/// Memory that the store needs for a key, beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 256;
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(3), Duration::from_secs(10));
const MAX_PAGE_BYTES: usize = 16 << 20;

/// Returns the exit code of `--check`, or `None` if the copy may begin.
pub(super) async fn run(
    source: &Source<'_>,
    kv: &KvClient,
    users: Option<&Users<'_>>,
    cluster: &ClusterArgs,
) -> Result<Option<Exit>> {
    let mut findings = Findings::new(&source.args.moving, cluster.json);
    let nodes = cluster.target()?.addresses;
    let (revision, _) = source.count().await?;

    let (count, size_bytes) = sizes(source, revision, &mut findings).await?;
    let metrics = page(Connector::current(), &nodes, "/metrics").await;
    findings.budgets(metrics.as_deref(), "kv", size_bytes + count * KEY_OVERHEAD_BYTES);
    let quota = metrics.and_then(|metrics| metric(&metrics, "etcd_server_quota_backend_bytes"));
    if let Some(quota) = quota.filter(|quota| (1..size_bytes as u64).contains(quota)) {
        let what = format!("the keys exceed synod's quota of {quota} bytes, so it refuses writes");
        findings.gap("quota", what, "Raise --quota-backend-bytes");
    }
    tls(source, kv, &mut findings).await?;
    logins(source, &mut findings).await;
    if let Some(users) = users {
        users.check(&mut findings).await?;
    }
    usage(source, &mut findings).await?;
    target(source, kv, revision, &mut findings).await?;
    findings.conclude()
}

/// The id of synod's cluster, as etcd's API shows it. `None` if no node gives its status.
pub(super) async fn store_id(cluster: &ClusterArgs) -> Result<Option<u64>> {
    let status = page(Connector::current(), &cluster.target()?.addresses, "/status").await;
    let status = status.and_then(|page| serde_json::from_str::<Status>(&page).ok());
    Ok(status.and_then(|status| u64::from_str_radix(&status.cluster, 16).ok()))
}

/// The page of the first server that gives it.
async fn page(connector: Connector, servers: &[String], path: &str) -> Option<String> {
    let client = Client::new(connector, TIMEOUTS);
    for server in servers {
        let read = async {
            let response = client.send(server, &Request::get(path)).await?;
            response.success().await?.bytes(MAX_PAGE_BYTES).await
        };
        if let Ok(page) = read.await {
            return Some(String::from_utf8_lossy(&page).into());
        }
    }
    None
}

/// Reads all keys. Returns their number, and their size with the values.
async fn sizes(
    source: &Source<'_>,
    revision: u64,
    findings: &mut Findings<'_>,
) -> Result<(usize, usize)> {
    let (mut count, mut total_bytes) = (0, 0);
    let (mut largest_bytes, mut largest) = (0, Default::default());
    let mut progress = Progress::new("check", "keys");
    let mut pages = source.pages(revision);
    while let Some(page) = pages.next().await? {
        for key in &page {
            let size_bytes = key.key().len() + key.value().len();
            total_bytes += size_bytes;
            if size_bytes > largest_bytes {
                (largest_bytes, largest) = (size_bytes, key.key().clone());
            }
        }
        count += page.len();
        progress.advance(page.len());
    }

    findings.fact(format!("etcd has {count} keys with {total_bytes} bytes at revision {revision}"));
    let what = format!(
        "the largest key, \"{}\", has {largest_bytes} bytes with its value",
        largest.escape_ascii()
    );
    if largest_bytes > MAX_PAIR_BYTES {
        let what = format!("{what}, and synod keeps at most {MAX_PAIR_BYTES}");
        findings.obstacle("too-large", what, "Split or delete such keys in etcd");
    } else if largest_bytes > DEFAULT_REQUEST_BYTES {
        let what = format!("{what}, so by default clients cannot write it again");
        findings.gap(
            "large-values",
            what,
            "Start synod as `etcd` with --max-request-bytes 2097152, and accept",
        );
    }
    Ok((count, total_bytes))
}

async fn tls(source: &Source<'_>, kv: &KvClient, findings: &mut Findings<'_>) -> Result<()> {
    if source.args.cacert.is_none() {
        return Ok(());
    }
    // Under etcd's command line, clients and peers have separate settings, and the members publish
    // their URLs. Other nodes serve clients on the port that this command uses.
    let metadata = record::metadata(kv).await?;
    let prefix = format!("member/{:016x}/", source.store_id.unwrap_or_default());
    let published = metadata.iter().filter(|(name, _)| name.starts_with(&prefix));
    let members = published.filter_map(|(_, json)| serde_json::from_slice::<MemberInfo>(json).ok());
    let urls = members.flat_map(|member| member.client_urls).chain(source.args.users_to.clone());
    let has_https = urls.map(|url| url.starts_with("https://")).reduce(|any, next| any || next);
    if !has_https.unwrap_or_else(|| Connector::current().tls().is_some()) {
        let what = "etcd has TLS, but synod serves its clients without it. Those with https fail, \
                    and no certificate protects the keys";
        findings.gap("tls", what, "Give synod TLS");
    }
    Ok(())
}

async fn logins(source: &Source<'_>, findings: &mut Findings<'_>) {
    let args = source.args;
    // The switch-over asks about the users, because they are copied only then.
    if args.users_to.is_some() || args.follow {
        return;
    }
    let is_enabled = match source::call(&source.client, &AuthStatusRequest {}).await {
        Ok(status) => Some(status.enabled),
        // etcd takes passwords and denies calls only while authentication is enabled.
        Err(status) if args.user.is_some() || status.code == Code::PermissionDenied => Some(true),
        // etcd 3.4 lacks that call. It refuses a login with one code while authentication is
        // disabled, and with another because no user has the empty name.
        Err(_) => match source::call(&source.client, &AuthenticateRequest::default()).await {
            Err(status) if status.code == Code::FailedPrecondition => Some(false),
            Err(status) if status.code == Code::InvalidArgument => Some(true),
            Ok(_) | Err(_) => None,
        },
    };
    match is_enabled {
        Some(true) => findings.gap(
            "users",
            "etcd's users are not copied, so logins fail, and without TLS the keys are open to all",
            "Copy them with --users-to",
        ),
        Some(false) => {}
        None => findings.not_checked("whether etcd requires users, because it did not answer"),
    }
}

/// Reads etcd's alarms, its counts of requests, and its command line.
async fn usage(source: &Source<'_>, findings: &mut Findings<'_>) -> Result<()> {
    match source::call(&source.client, &AlarmRequest::default()).await {
        Ok(list) if list.alarms.iter().any(|raised| raised.alarm == AlarmType::Corrupt as i32) => {
            let what = "etcd has the alarm CORRUPT, so this member may have wrong keys";
            findings.gap(
                "corrupt",
                what,
                "Copy from a member that `etcdctl alarm list` does not name, and accept",
            );
        }
        Ok(_) => {}
        Err(status) => findings.not_checked(format!("etcd's alarms: {}", status.message)),
    }

    let connector = source::connector(source.args, &source.args.etcd)?;
    let member = std::slice::from_ref(&source.args.etcd);
    if let Some(metrics) = page(connector.clone(), member, "/metrics").await {
        if let Some(count @ 1..) = metric(&metrics, "etcd_http_received_total") {
            let what = format!(
                "etcd has served {count} requests of the v2 API, which synod lacks, and whose keys are not copied"
            );
            findings.gap("v2-api", what, "Move these clients to the v3 API");
        }
        if let Some(count @ 1..) = metric(&metrics, "etcd_debugging_mvcc_watcher_total") {
            findings.fact(format!("{count} watches are open; the history is not copied, so their clients must read again"));
        }
        findings.not_checked("requests to other members, or from before this member's start");
    } else {
        findings.not_checked("the use of the v2 API, because etcd's /metrics cannot be read");
    }

    let variables = page(connector, member, "/debug/vars").await.unwrap_or_default();
    let variables: Value = serde_json::from_str(&variables).unwrap_or_default();
    let Some(words) = variables["cmdline"].as_array() else {
        findings.not_checked("etcd's settings, because its /debug/vars cannot be read");
        return Ok(());
    };
    // A value follows its flag as the next word, or after an equals sign.
    let words = words.iter().filter_map(Value::as_str).flat_map(|word| word.splitn(2, '='));
    let words = Vec::from_iter(words.map(|word| word.trim_start_matches('-')));
    let value = |flag: &str| words.windows(2).rfind(|pair| pair[0] == flag).map(|pair| pair[1]);
    for (flag, default) in
        [("max-txn-ops", MAX_TXN_ACTIONS), ("max-request-bytes", DEFAULT_REQUEST_BYTES)]
    {
        let given = value(flag).and_then(|text| text.parse::<usize>().ok());
        if let Some(given) = given.filter(|given| *given > default) {
            let what = format!(
                "etcd has --{flag} {given}, and by default synod refuses requests above {default}"
            );
            findings.gap("limits", what, "Start synod as `etcd` with that flag, and accept");
        }
    }
    // The history has a limit of its own here, so no client breaks without this flag.
    if let Some(retention) = value("auto-compaction-retention").filter(|text| *text != "0") {
        let mode = value("auto-compaction-mode").unwrap_or("periodic");
        findings.fact(format!(
            "etcd has --auto-compaction-mode {mode} --auto-compaction-retention {retention}; unless \
             synod is started as `etcd` with these flags, it compacts only at the limit of `synod kv history`"
        ));
    }
    findings.not_checked("settings in etcd's environment or configuration file");
    Ok(())
}

/// Checks that the store is empty, or may be replaced.
async fn target(
    source: &Source<'_>,
    kv: &KvClient,
    revision: u64,
    findings: &mut Findings<'_>,
) -> Result<()> {
    let done = match kv.evaluate(Read::Stats).await {
        // A store that follows has no keys of its own.
        Err(RequestError::Store(Error::Following)) => return Ok(()),
        done => done?,
    };
    let Output::Stats(stats) = done.output else {
        return Err(source.failed("synod gave no statistics"));
    };
    let has_data = stats.keys + stats.leases > 0;
    let moving = &source.args.moving;
    if !moving.replaces() {
        if has_data || done.revision >= revision.max(2) {
            let what = format!(
                "synod has {} keys and {} leases at revision {}",
                stats.keys, stats.leases, done.revision
            );
            findings.obstacle("not-empty", what, "If they are from a rehearsal, add --replace");
        }
        return Ok(());
    }

    // A store that is replaced by itself would be emptied before it is read.
    let source_id =
        source.header().await.map_err(|status| source.failed(status.message))?.cluster_id;
    if source.store_id.is_none_or(|own| own == source_id) {
        let what = "synod has the cluster id of the source, or its /status cannot be read";
        findings.obstacle("same-cluster", what, "Check --etcd and --cluster");
    } else if has_data {
        let copied = record::copied_revision(kv).await?;
        let comparison =
            compare::run(source, Scan::of_etcd(source, revision), Scan::of_store(kv, 0), copied)
                .await?;
        let count = comparison.count(Match::Extra);
        let what = format!("only synod has {count} keys: {}", comparison.names(Match::Extra));
        match count {
            0 => {}
            _ if moving.delete_extra => findings.fact(what),
            _ => findings.obstacle(
                "extra",
                what,
                "An import replaces the whole store, so add --delete-extra",
            ),
        }
    }
    Ok(())
}
