//! The timing, the limits and the options that etcd's flags describe. Nothing here touches the system,
//! so that all mistakes are reported together, and before anything is changed.

use std::time::Duration;

use serde_json::{Map, Value};
use synod_cluster::config::LimitSettings;
use synod_engines::settings::LogSettings;
use synod_error::{Context, ErrorMessage};
use synod_kv_core::limits::{MAX_FLAT_TXN_ACTIONS, MAX_PAIR_BYTES};
use synod_kv_etcd::{Options, Retention};

use super::flags::Flags;

/// The quota without `--quota-backend-bytes`, as in etcd.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
/// The free space that a member keeps: one file of its log. Volumes for etcd are often small, and no
/// other service writes to them.
const DISK_RESERVE_BYTES: u64 = 64 << 20;
/// The default of `--compact-hash-check-time`, as in etcd.
const COMPACT_HASH_CHECK_TIME: Duration = Duration::from_secs(60);

pub(super) struct Settings {
    pub(super) log: LogSettings,
    pub(super) limits: LimitSettings,
    pub(super) options: Options,
}

impl Settings {
    /// Adds its refusals and warnings to `flags`. After a refusal, the result must not be used.
    pub(super) fn of(flags: &mut Flags) -> Self {
        Self {
            log: flags.check(timing),
            limits: flags.check(limits),
            options: flags.check(options),
        }
    }
}

/// Without flags, synod's own timing applies.
fn timing(flags: &mut Flags) -> Result<LogSettings, ErrorMessage> {
    let mut log = LogSettings::default();
    let heartbeat_ms = flags.number("heartbeat-interval")?;
    let timeout_ms = flags.number("election-timeout")?;
    if heartbeat_ms.or(timeout_ms).is_some() {
        let (heartbeat_ms, timeout_ms) = (heartbeat_ms.unwrap_or(100), timeout_ms.unwrap_or(1_000));
        if heartbeat_ms == 0 || !(heartbeat_ms.saturating_mul(5)..=50_000).contains(&timeout_ms) {
            let rule = "--election-timeout must be at least 5 times --heartbeat-interval, which must \
                        be above 0, and at most 50000";
            return Err(rule.into());
        }
        log.heartbeat_ms = Some(heartbeat_ms);
        log.election_timeout_min_ms = Some(timeout_ms);
        log.election_timeout_max_ms = Some(2 * timeout_ms);
    }
    Ok(log)
}

fn limits(flags: &mut Flags) -> Result<LimitSettings, ErrorMessage> {
    let mut limits = Map::new();
    limits.insert("disk_reserve_bytes".into(), DISK_RESERVE_BYTES.into());
    let interval = flags.duration("watch-progress-notify-interval")?;
    if let Some(interval) = interval.filter(|interval| !interval.is_zero()) {
        let interval_ms = interval.as_millis().clamp(100, 86_400_000) as u64;
        limits.insert("etcd_progress_notify_ms".into(), interval_ms.into());
    }

    // A lower quota raises etcd's alarm first. A higher one must not be cut short by the default.
    let default_bytes = LimitSettings::default().memory_quota_bytes() as u64;
    let asked = flags.integer("quota-backend-bytes")?.and_then(|bytes| u64::try_from(bytes).ok());
    if let Some(bytes) = asked.filter(|bytes| *bytes > default_bytes) {
        limits.insert("memory_quota_bytes".into(), bytes.into());

        // Installers set the flag whatever the machine, and their members must still start.
        let safe_bytes = default_bytes / 3 * 4;
        if bytes > safe_bytes {
            flags.warn(format!(
                "--quota-backend-bytes is {bytes}, but all keys are kept in memory, which holds about \
                 {safe_bytes} bytes of them: lower the flag or add memory, or a full store gets this member killed"
            ));
        }
    }

    comparisons(flags, &mut limits)?;
    for setting in flags.list("synod-limits") {
        let pair = setting.split_once('=');
        let pair = pair.and_then(|(name, value)| Some((name, value.trim().parse::<u64>().ok()?)));
        let (name, value) =
            pair.ok_or_else(|| flags.invalid("synod-limits", "a list of NAME=NUMBER"))?;
        limits.insert(name.trim().into(), value.into());
    }
    // A rejoin runs the command line again, which must not force another cluster.
    if flags.is_on("force-new-cluster") {
        limits.insert("max_rejoin_attempts".into(), 0.into());
    }
    let limits = serde_json::from_value::<LimitSettings>(Value::Object(limits));
    let source = flags.source("synod-limits");
    let limits = limits.context(&source)?;
    limits.check().context(&source)?;
    Ok(limits)
}

/// Both of etcd's periodic checks are synod's one comparison, which runs hourly without them.
fn comparisons(flags: &mut Flags, limits: &mut Map<String, Value>) -> Result<(), ErrorMessage> {
    let mut gates = flags.gates();
    let mut is_on = |gate, flag| gates.remove(gate).unwrap_or(flags.is_on(flag));
    let is_at_start = is_on("InitialCorruptCheck", "initial-corrupt-check");
    let checks_compactions = is_on("CompactHashCheck", "compact-hash-check-enabled");
    for gate in gates.keys() {
        flags.warn(format!(
            "{gate} is ignored: it switches a part of etcd that synod does not have"
        ));
    }
    if is_at_start {
        limits.insert("compare_at_start".into(), true.into());
    }

    // As in etcd, the time 0 is the default.
    let time = |name| flags.duration(name).map(|time| time.filter(|time| !time.is_zero()));
    let compact_time = time("compact-hash-check-time")?.unwrap_or(COMPACT_HASH_CHECK_TIME);
    let intervals = [time("corrupt-check-time")?, checks_compactions.then_some(compact_time)];
    if let Some(interval) = intervals.into_iter().flatten().min() {
        let interval_ms = interval.as_millis().clamp(100, 7 * 86_400_000) as u64;
        limits.insert("compare_interval_ms".into(), interval_ms.into());
    }
    Ok(())
}

fn options(flags: &mut Flags) -> Result<Options, ErrorMessage> {
    let mut options = Options::default();
    options.quota_bytes = match flags.integer("quota-backend-bytes")? {
        None | Some(0) => Some(DEFAULT_QUOTA_BYTES),
        // A negative quota is none. The memory quota remains.
        Some(bytes) => u64::try_from(bytes).ok(),
    };
    options.retention = flags.check(retention);
    options.token_ttl = flags.check(token_ttl).unwrap_or(options.token_ttl);
    options.has_gateway = flags.text("enable-grpc-gateway") != Some("false");
    options.times_calls = flags.text("metrics") == Some("extensive");

    let max_bytes = capped(flags, "max-request-bytes", MAX_PAIR_BYTES)?;
    options.max_request_bytes = max_bytes.unwrap_or(options.max_request_bytes);
    let max_ops = capped(flags, "max-txn-ops", MAX_FLAT_TXN_ACTIONS)?;
    options.max_txn_ops = max_ops.unwrap_or(options.max_txn_ops);
    options.set_keepalive(
        flags.duration("grpc-keepalive-interval")?,
        flags.duration("grpc-keepalive-timeout")?,
    );
    if let Some(streams @ 1..) = flags.number("max-concurrent-streams")? {
        options.max_streams = streams.min(options.max_streams.into()) as u32;
    }
    Ok(options)
}

/// A limit of which the store has a ceiling. Guides raise these flags as a precaution, and few clients
/// need that, so a higher value is no reason to refuse the start.
fn capped(flags: &mut Flags, name: &str, ceiling: usize) -> Result<Option<usize>, ErrorMessage> {
    let asked = flags.number(name)?.filter(|asked| *asked > 0);
    if let Some(asked) = asked.filter(|asked| *asked > ceiling as u64) {
        let source = flags.source(name);
        flags
            .warn(format!("{source} is {asked}, but requests beyond {ceiling} are refused anyway"));
    }
    Ok(asked.map(|asked| asked.min(ceiling as u64) as usize))
}

fn retention(flags: &mut Flags) -> Result<Option<Retention>, ErrorMessage> {
    const FLAG: &str = "auto-compaction-retention";
    if flags.text("auto-compaction-mode") == Some("revision") {
        return Ok(flags.number(FLAG)?.filter(|count| *count > 0).map(Retention::Revisions));
    }
    let period = match flags.number(FLAG) {
        Ok(hours) => hours.map(|hours| Duration::from_secs(hours.saturating_mul(3_600))),
        Err(_) => flags.duration(FLAG)?,
    };
    Ok(period.filter(|period| !period.is_zero()).map(Retention::Period))
}

fn token_ttl(flags: &mut Flags) -> Result<Option<Duration>, ErrorMessage> {
    const FLAG: &str = "auth-token";
    let parts = flags.list(FLAG);
    let simple = flags.number("auth-token-ttl")?.filter(|ttl_s| *ttl_s > 0);
    match parts.first().map(String::as_str) {
        None | Some("simple") => Ok(simple.map(Duration::from_secs)),
        // Operators choose JWT for tokens that hold at every member, which synod's do too.
        Some("jwt") => {
            let ttl = parts.iter().find_map(|part| part.strip_prefix("ttl="));
            let ttl = ttl.map(synod_io::duration::parse_nonzero).transpose();
            let ttl = ttl.map_err(|_| flags.invalid(FLAG, "jwt with a ttl such as 10m"))?;
            flags.warn(format!(
                "the keys of {} are ignored: synod signs its own tokens, which hold at every member \
                 until they have been unused for the ttl",
                flags.source(FLAG)
            ));
            Ok(ttl)
        }
        Some(_) => Err(flags.invalid(FLAG, "simple or jwt")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The interval in seconds, whether members are compared at their start, and the number of warnings.
    fn schedule(args: &str) -> (u64, bool, usize) {
        let args = Vec::from_iter(args.split_whitespace().map(String::from));
        let mut flags = Flags::parse(&args, std::iter::empty());
        let schedule = Settings::of(&mut flags).limits.compare_schedule();
        flags.verdict().unwrap();
        (schedule.interval.unwrap().as_secs(), schedule.is_at_start, flags.warnings().len())
    }

    #[test]
    fn flags_for_parts_that_synod_lacks_pass_with_etcds_defaults() {
        let defaults = "--max-learners=1 --discovery-dial-timeout=2s --discovery-request-timeout=5s \
            --discovery-keepalive-time=2s --discovery-keepalive-timeout=6s \
            --discovery-insecure-transport=true --discovery-insecure-skip-tls-verify=false";
        let (_, _, warnings) = schedule(defaults);
        assert_eq!(warnings, 7);
    }

    #[test]
    fn the_flags_of_etcds_corruption_checks_schedule_the_comparison() {
        for (args, expected) in [
            ("", (3_600, false, 0)),
            ("--experimental-corrupt-check-time=0s", (3_600, false, 0)),
            (
                "--experimental-corrupt-check-time=4h --experimental-initial-corrupt-check",
                (14_400, true, 0),
            ),
            ("--experimental-compact-hash-check-enabled", (60, false, 0)),
            ("--compact-hash-check-time=5m", (3_600, false, 0)),
            ("--feature-gates=CompactHashCheck=true --compact-hash-check-time=5m", (300, false, 0)),
            ("--feature-gates=CompactHashCheck=true --corrupt-check-time=10s", (10, false, 0)),
            ("--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true", (3_600, true, 1)),
        ] {
            assert_eq!(schedule(args), expected, "{args}");
        }
    }
}
