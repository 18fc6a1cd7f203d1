//! This program under the name `etcd`: one member of a cluster, from etcd's command line.
//!
//! etcd's flags name only the peer addresses of the other members. Each member therefore serves
//! synod's own protocols at its peer address, and publishes its client URLs through the log.
//!
//! `flags` parses, `members` founds or reopens the cluster, and `network` has listeners and TLS.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::start_logging;
use synod_cli::{LogFormat, outln};
use synod_cluster::config::{LimitSettings, Listen, Member, Node, Services};
use synod_engine::NodeId;
use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_kv_etcd::{DECLARATION, ETCD_VERSION, MemberInfo, Options, Retention};

use super::node::{self, Overrides};
use crate::VERSION;
pub(crate) use declaration::COMMANDS;
use flags::{Flags, Url};
use members::Members;
use network::Network;

mod declaration;
mod flags;
mod load;
mod members;
mod network;

/// Whether this program was started through a link called `etcd`.
fn is_called() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("etcd"))
}

fn main() -> ExitCode {
    run().inspect_err(Failure::report).unwrap_or_else(|failure| failure.exit).into()
}

/// Runs a member until a signal or a failure stops it.
fn run() -> Result<Exit> {
    let args: std::result::Result<Vec<_>, _> =
        std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect();
    let args = args.map_err(|_| refused("an argument is not UTF-8"))?;
    let has =
        |name| args.iter().any(|arg| arg.starts_with('-') && arg.trim_start_matches('-') == name);
    if has("version") {
        outln!("etcd Version: {ETCD_VERSION}\nThis is synod {VERSION}, which serves etcd's API.");
        return Ok(Exit::Done);
    }
    if has("help") || has("h") {
        outln!("{}", flags::help());
        return Ok(Exit::Done);
    }
    node::supervise_as_init()?;
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
    });
    let flags = Flags::parse(&args, variables).map_err(refused)?;
    start_logging(LogFormat::Json, log_level(&flags).map_err(refused)?)?;
    for name in &flags.unknown_variables {
        tracing::warn!("{name} is ignored: etcd has no such flag");
    }
    let (config, overrides) = configure(&flags).map_err(refused)?;
    node::run_with(&config, overrides, LogFormat::Text)
}

fn refused(why: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{why}; nothing was changed"))
}

fn configure(flags: &Flags) -> std::result::Result<(Node, Overrides), String> {
    let name = flags.text("name").unwrap_or("default");
    let data_dir = flags.text("data-dir").map_or(format!("{name}.etcd").into(), PathBuf::from);
    let (log, limits, mut options) = (log_settings(flags)?, limits(flags)?, options(flags)?);
    let members = Members::find(flags, name, &data_dir)?;
    let network = Network::open(flags, &members.own().peer_url)?;
    members.save(&data_dir)?;

    let describe = |member: &members::Member| MemberInfo {
        name: member.name.clone(),
        peer_urls: vec![member.peer_url.to_string()],
        client_urls: match member.id == members.own_id {
            true => network.advertised.iter().map(Url::to_string).collect(),
            false => Vec::new(),
        },
    };
    options.members =
        members.all.iter().map(|member| (NodeId(member.id), describe(member))).collect();
    (options.publishes_member, options.admission) = (true, network.admission);
    let addresses = |member: &members::Member| {
        let peer = member.peer_url.address.clone();
        Member { id: member.id, client: peer.clone(), http: Some(peer.clone()), peer }
    };
    let config = Node {
        id: members.own_id,
        dir: data_dir.join("synod"),
        cluster: members.cluster,
        engine: EngineName::default(),
        services: Services::default().with(&[DECLARATION.profile.name.into()]),
        join: members.joins,
        listen: Listen::default(),
        log,
        limits,
        cache: Default::default(),
        tls: None,
        nodes: members.all.iter().map(addresses).collect(),
    };
    Ok((config, network.into_overrides(options)))
}

fn log_level(flags: &Flags) -> std::result::Result<&str, String> {
    match flags.text("log-level").unwrap_or("info") {
        level @ ("debug" | "info" | "warn" | "error") => Ok(level),
        "panic" | "fatal" => Ok("error"),
        _ => Err(flags.invalid("log-level", "debug, info, warn, error, panic or fatal")),
    }
}

/// Without flags, synod's own timing applies.
fn log_settings(flags: &Flags) -> std::result::Result<LogSettings, String> {
    let snapshot_every = flags.number("snapshot-count")?.filter(|count| *count > 0);
    let mut log = LogSettings { snapshot_every, ..LogSettings::default() };
    let (heartbeat_ms, timeout_ms) =
        (flags.number("heartbeat-interval")?, flags.number("election-timeout")?);
    if heartbeat_ms.or(timeout_ms).is_some() {
        let (heartbeat_ms, timeout_ms) = (heartbeat_ms.unwrap_or(100), timeout_ms.unwrap_or(1_000));
        if heartbeat_ms == 0 || !(heartbeat_ms.saturating_mul(5)..=50_000).contains(&timeout_ms) {
            return Err(
                "--election-timeout must be at least 5 times --heartbeat-interval, which must \
                        be above 0, and at most 50000"
                    .into(),
            );
        }
        log.heartbeat_ms = Some(heartbeat_ms);
        log.election_timeout_min_ms = Some(timeout_ms);
        log.election_timeout_max_ms = Some(2 * timeout_ms);
    }
    Ok(log)
}

fn limits(flags: &Flags) -> std::result::Result<LimitSettings, String> {
    const FLAG: &str = "experimental-watch-progress-notify-interval";
    let interval = flags.duration(FLAG)?.filter(|interval| !interval.is_zero());
    let interval_ms = interval.map(|interval| interval.as_millis().clamp(100, 86_400_000) as u64);

    // A lower quota raises etcd's alarm first. A higher one must not be cut short by the default.
    let default_bytes = LimitSettings::default().memory_quota_bytes() as u64;
    let quota_bytes = flags.number("quota-backend-bytes")?.filter(|bytes| *bytes > default_bytes);

    // Installers set the flag whatever the machine, and their members must still start.
    let safe_bytes = default_bytes / 3 * 4;
    if let Some(bytes) = quota_bytes.filter(|bytes| *bytes > safe_bytes) {
        tracing::warn!(
            "--quota-backend-bytes is {bytes}, but all keys are kept in memory, which holds about \
             {safe_bytes} bytes of them: lower the flag or add memory, or a full store gets this member killed"
        );
    }
    let limits = serde_json::json!({ "etcd_progress_notify_ms": interval_ms, "memory_quota_bytes": quota_bytes });
    serde_json::from_value(limits).map_err(|error| format!("--{FLAG}: {error}"))
}

fn options(flags: &Flags) -> std::result::Result<Options, String> {
    const RETENTION: &str = "auto-compaction-retention";
    let mut options = Options::default();
    options.quota_bytes = flags.number("quota-backend-bytes")?.filter(|bytes| *bytes > 0);
    if let Some(ttl_s) = flags.number("auth-token-ttl")?.filter(|ttl_s| *ttl_s > 0) {
        options.token_ttl = Duration::from_secs(ttl_s);
    }
    options.retention = match flags.text("auto-compaction-mode").unwrap_or("periodic") {
        "revision" => flags.number(RETENTION)?.filter(|count| *count > 0).map(Retention::Revisions),
        "periodic" => {
            let period = match flags.number(RETENTION) {
                Ok(hours) => hours.map(|hours| Duration::from_secs(hours.saturating_mul(3_600))),
                Err(_) => flags.duration(RETENTION)?,
            };
            period.filter(|period| !period.is_zero()).map(Retention::Period)
        }
        _ => return Err(flags.invalid("auto-compaction-mode", "periodic or revision")),
    };
    Ok(options)
}
