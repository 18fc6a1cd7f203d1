//! Every flag of etcd 3.4 to 3.6: its syntax, and what synod does with it.
//!
//! A name with the prefix `experimental-` stands for both spellings, as 3.6 has dropped the prefix.

use Support::{Ignored, IgnoredUnless, Obeyed, Only, Refused};
use Syntax::{Duration, Gates, Integer, Number, OneOf, Switch, Text, Urls};

pub(super) const EXPERIMENTAL: &str = "experimental-";

/// The values that a flag takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Syntax {
    /// A boolean, which takes its value only after `=`.
    Switch,
    Number,
    /// A number that may be negative.
    Integer,
    Duration,
    Text,
    Urls,
    /// A list of `NAME=BOOLEAN`.
    Gates,
    OneOf(&'static [&'static str]),
}

/// What synod does with a flag. The texts give the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Support {
    Obeyed,
    /// Accepted with a warning.
    Ignored(&'static str),
    /// Accepted with a warning, except for the value that describes synod.
    IgnoredUnless(&'static str, &'static str),
    /// Refused, except for the value that describes synod.
    Only(&'static str, &'static str),
    Refused(&'static str),
}

const INTERNAL: Support = Ignored("it tunes a part of etcd that synod does not have");
const NO_V2: &str = "synod serves only the v3 API, so clients of v2 will fail";
const NO_DISCOVERY: &str = "name the members in --initial-cluster";
const TLS_VERSIONS: &[&str] = &["TLS1.2", "TLS1.3"];

/// Each row has names that are separated by white space.
#[rustfmt::skip]
pub(super) const ROWS: &[(Support, Syntax, &str)] = &[
    (Obeyed, Text, "config-file name data-dir initial-cluster initial-cluster-token \
        initial-advertise-peer-urls auto-compaction-retention auth-token log-outputs synod-limits"),
    (Obeyed, Urls, "listen-client-urls listen-client-http-urls advertise-client-urls listen-peer-urls \
        listen-metrics-urls"),
    (Obeyed, OneOf(&["new", "existing"]), "initial-cluster-state"),
    (Obeyed, Switch, "force-new-cluster enable-grpc-gateway client-cert-auth peer-client-cert-auth"),
    (Obeyed, Number, "heartbeat-interval election-timeout auth-token-ttl max-request-bytes max-txn-ops \
        max-concurrent-streams"),
    (Obeyed, Integer, "quota-backend-bytes"),
    (Obeyed, Duration, "experimental-watch-progress-notify-interval"),
    (Obeyed, Duration, "grpc-keepalive-interval grpc-keepalive-timeout"),
    (Obeyed, Duration, "experimental-corrupt-check-time experimental-compact-hash-check-time"),
    (Obeyed, Switch, "experimental-initial-corrupt-check experimental-compact-hash-check-enabled"),
    (Obeyed, Gates, "feature-gates"),
    (Obeyed, OneOf(&["periodic", "revision"]), "auto-compaction-mode"),
    (Obeyed, OneOf(&["basic", "extensive"]), "metrics"),
    (Obeyed, OneOf(&["debug", "info", "warn", "error", "panic", "fatal"]), "log-level"),
    (Obeyed, OneOf(&["json", "console"]), "log-format"),
    (Obeyed, Text, "cert-file key-file trusted-ca-file client-crl-file client-cert-allowed-hostname \
        peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-trusted-ca-file \
        peer-crl-file peer-cert-allowed-cn peer-cert-allowed-hostname cipher-suites"),
    (Obeyed, Switch, "experimental-peer-skip-client-san-verification"),
    (Obeyed, OneOf(TLS_VERSIONS), "tls-min-version tls-max-version"),

    (Ignored("synod takes snapshots by the size of its log, and each one copies the whole store"),
        Number, "snapshot-count"),
    (INTERNAL, Number, "max-snapshots max-wals backend-batch-limit self-signed-cert-validity \
        experimental-compaction-batch-limit experimental-bootstrap-defrag-threshold-megabytes \
        experimental-snapshot-catchup-entries experimental-snapshot-catch-up-entries \
        experimental-distributed-tracing-sampling-rate proxy-failure-wait proxy-refresh-interval \
        proxy-dial-timeout proxy-write-timeout proxy-read-timeout"),
    (INTERNAL, Duration, "backend-batch-interval raft-read-timeout raft-write-timeout \
        experimental-compaction-sleep-interval experimental-downgrade-check-time \
        experimental-warning-apply-duration experimental-warning-unary-request-duration"),
    (INTERNAL, Switch, "initial-election-tick-advance socket-reuse-port socket-reuse-address \
        experimental-memory-mlock experimental-txn-mode-write-with-shared-buffer \
        experimental-stop-grpc-service-on-defrag experimental-enable-lease-checkpoint \
        experimental-enable-lease-checkpoint-persist"),
    (INTERNAL, Text, "experimental-backend-bbolt-freelist-type v2-deprecation discovery-fallback \
        log-package-levels log-rotation-config-json client-cert-file client-key-file \
        experimental-distributed-tracing-address experimental-distributed-tracing-service-name \
        experimental-distributed-tracing-instance-id"),
    (Ignored("synod answers pings at any rate, and sends no client away for them"),
        Duration, "grpc-keepalive-min-time"),
    (Ignored("synod only reads etcd's log there, and keeps its own in --data-dir"), Text, "wal-dir"),
    (INTERNAL, Duration, "discovery-dial-timeout discovery-request-timeout discovery-keepalive-time \
        discovery-keepalive-timeout"),
    (INTERNAL, Switch, "discovery-insecure-transport discovery-insecure-skip-tls-verify"),
    (Ignored("synod has no limit on learners"), Number, "experimental-max-learners"),
    (Ignored("synod hashes passwords with Argon2"), Number, "bcrypt-cost"),
    (Ignored("synod refuses all requests from web pages"), Text, "cors"),
    (IgnoredUnless("false", NO_V2), Switch, "enable-v2"),
    (IgnoredUnless("false", "synod has no profiler for Go"), Switch, "enable-pprof"),
    (IgnoredUnless("false", "synod always makes writes durable"), Switch, "unsafe-no-fsync"),
    (IgnoredUnless("false", "use --log-level"), Switch, "debug"),
    (IgnoredUnless("true", "synod always asks for votes before it starts an election"), Switch, "pre-vote"),
    (IgnoredUnless("true", "synod always refuses a change of members that would lose the majority"),
        Switch, "strict-reconfig-check"),
    (IgnoredUnless("zap", "see --log-format"), Text, "logger"),

    (Only("false", "make a certificate, and name its files"), Switch, "auto-tls peer-auto-tls"),
    (Only("false", "rotate the file with logrotate and SIGHUP"), Switch, "enable-log-rotation"),
    (Only("false", "synod exports no traces"), Switch, "experimental-enable-distributed-tracing"),
    (Only("off", NO_V2), Text, "proxy"),
    (Only("*", "use TLS to keep other host names out"), Text, "host-whitelist"),
    (Refused(NO_V2), Text, "experimental-enable-v2v3"),
    (Refused(NO_DISCOVERY), Text, "discovery discovery-srv discovery-srv-name discovery-proxy \
        discovery-token discovery-endpoints discovery-cert discovery-key \
        discovery-cacert discovery-user discovery-password"),
];

/// The feature gates of etcd 3.6.
pub(super) const GATES: [&str; 7] = [
    "CompactHashCheck",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    /// The name without `experimental-`.
    pub(super) name: &'static str,
    pub(super) syntax: Syntax,
    pub(super) support: Support,
}

pub(super) fn find(name: &str) -> Option<Flag> {
    ROWS.iter().find_map(|&(support, syntax, names)| {
        let short = |known: &'static str| known.strip_prefix(EXPERIMENTAL).unwrap_or(known);
        let known =
            names.split_whitespace().find(|known| name == *known || name == short(known))?;
        Some(Flag { name: short(known), syntax, support })
    })
}

pub(in super::super) fn help() -> String {
    let list = |is_listed: fn(Support) -> bool| {
        let rows = ROWS.iter().filter(|(support, ..)| is_listed(*support));
        let names = rows.flat_map(|(.., names)| names.split_whitespace());
        String::from_iter(names.map(|name| format!("  --{name}\n")))
    };
    format!(
        "Usage: etcd [FLAGS]\n\nRuns synod as one member of a cluster that serves etcd's v3 API.\n\
         Each flag is also a variable: --data-dir is ETCD_DATA_DIR. `experimental-` may be left out.\n\
         --synod-limits=NAME=VALUE,... gives the [limits] of a synod node.\n\n\
         Flags that take effect:\n{}\nFlags that are ignored with a warning:\n{}\n\
         Flags that are refused if they switch something on:\n{}",
        list(|support| support == Obeyed),
        list(|support| matches!(support, Ignored(_) | IgnoredUnless(..))),
        list(|support| matches!(support, Only(..) | Refused(_))),
    )
}
