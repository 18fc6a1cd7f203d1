//! The settings that nothing has taken: tuning passes with a warning, and all others are refused.

use super::properties::Properties;

/// The starts of keys that tune ZooKeeper's own threads, files and logging.
const TUNING: &[&str] = &[
    "initLimit",
    "syncLimit",
    "connectToLearnerMasterLimit",
    "cnxTimeout",
    "electionAlg",
    "electionPortBindRetry",
    "fastleader.",
    "leaderServes",
    "observerMasterPort",
    "observer.",
    "learner.",
    "leader.",
    "follower.",
    "tcpKeepAlive",
    "quorumCnxnTimeoutMs",
    "quorum.cnxn.threads.size",
    "snapCount",
    "snapSizeLimitInKb",
    "snapshot.compression.method",
    "snapshotSizeFactor",
    "preAllocSize",
    "txnLogSizeLimitInKb",
    "commitLogCount",
    "autopurge.",
    "fsync.warningthresholdms",
    "flushDelay",
    "maxBatchSize",
    "maxWriteQueuePollTime",
    "globalOutstandingLimit",
    "maxResponseCacheSize",
    "maxGetChildrenResponseCacheSize",
    "clientCnxnSocket",
    "netty.",
    "nio.",
    "commitProcessor.",
    "clientPortListenBacklog",
    "localSessions",
    "watchManagerName",
    "digest.enabled",
    "closeSessionTxn.",
    "request_",
    "connection_throttle_",
    "largeRequest",
    "jvm.pause.",
    "log.",
    "log4j.",
    "root.logger",
    "jmx.",
    "jaasLoginRenew",
    "admin.idleTimeout",
    "metricsProvider.exportJvmInfo",
    "client.certReload",
    "reconfigDeleteOld",
    "znode.container.maxPerMinute",
    // Confluent's image writes these, and ZooKeeper does not know them.
    "traceFile",
    "serverCnxnSocket",
    // The start scripts give the same flags to servers and to clients, and only clients read these.
    "sasl.client",
    "request.timeout",
    "disableAutoWatchReset",
];

/// Features that are refused when they are on, with the advice, and the starts of the keys that belong to them.
const UNSUPPORTED: &[(&str, &str, &[&str])] = &[
    ("multiAddress.enabled", "give each server one address", &["multiAddress."]),
    ("audit.enable", "synod logs denied requests, and no others", &[]),
    ("emulate353TTLNodes", "first run a later ZooKeeper without it", &[]),
    ("allowSaslFailedClients", "a failed login always closes the connection", &[]),
];

/// The keys that can turn ZooKeeper's syncs off.
const SYNCS: [&str; 3] = ["forceSync", "syncEnabled", "observer.syncEnabled"];

pub(super) fn is_tuning(key: &str) -> bool {
    TUNING.iter().any(|start| key.starts_with(start)) || SYNCS.contains(&key)
}

/// Warns of the remaining keys, or refuses them.
pub(super) fn judge_rest(properties: &mut Properties) {
    for key in SYNCS {
        if properties.take(key).is_some_and(|value| value == "no" || value == "false") {
            properties.warnings.push(format!("{key} has no effect: every server syncs each write"));
        }
    }
    // A class of the operator's own may check who connects.
    let is_shipped = |class: &String| {
        ["NIO", "Netty"]
            .iter()
            .any(|kind| *class == format!("org.apache.zookeeper.server.{kind}ServerCnxnFactory"))
    };
    if let Some(class) = properties.take("serverCnxnFactory").filter(|class| !is_shipped(class)) {
        properties.refusals.push(format!("serverCnxnFactory: {class} is not supported"));
    }

    for (feature, advice, belonging) in UNSUPPORTED {
        if properties.is_on(feature) {
            properties.refusals.push(format!("{feature} is not supported: {advice}"));
        }
        properties.values.retain(|key, _| !belonging.iter().any(|start| key.starts_with(start)));
    }
    let keys = std::mem::take(&mut properties.values).into_keys();
    let (tuning, unknown): (Vec<_>, Vec<_>) = keys.partition(|key| is_tuning(key));
    if !tuning.is_empty() {
        properties.warnings.push(format!(
            "these settings tune ZooKeeper itself, and have no effect: {}",
            tuning.join(" ")
        ));
    }
    properties.refusals.extend(unknown.iter().map(|key| match key.split('.').next() {
        Some("kerberos") => format!("{key}: Kerberos is not supported"),
        Some("group" | "weight") => format!("{key}: hierarchical quorums are not supported"),
        _ => format!("{key} is not supported"),
    }));
}
