//! Translates ZooKeeper's settings. Each is used, passes with a warning, or is refused by name.

use std::path::{Path, PathBuf};

use synod_cluster::config::Setting;
use synod_zookeeper_core::ensemble::{Ensemble, Member};

use super::properties::Properties;

/// The most that `max_request_bytes` allows.
const MAX_REQUEST_BYTES: i64 = 2_000_000;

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
    "standaloneEnabled",
    "syncEnabled",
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
    "snapshot.",
    "snapshotSizeFactor",
    "preAllocSize",
    "txnLogSizeLimitInKb",
    "commitLogCount",
    "autopurge.",
    "forceSync",
    "fsync.warningthresholdms",
    "flushDelay",
    "maxBatchSize",
    "maxWriteQueuePollTime",
    "globalOutstandingLimit",
    "maxResponseCacheSize",
    "maxGetChildrenResponseCacheSize",
    "serverCnxnFactory",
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
    "datadir.autocreate",
    "db.autocreate",
    "log.",
    "log4j.",
    "root.logger",
    "jmx.",
    "jaasLoginRenew",
    "admin.idleTimeout",
    "metricsProvider.exportJvmInfo",
    "ssl.handshakeDetectionTimeoutMillis",
    "ssl.hostnameVerification",
    "client.certReload",
    "reconfigDeleteOld",
];

/// Features that are refused when they are on, with the advice, and the starts of the keys that belong to them.
const UNSUPPORTED: &[(&str, &str, &[&str])] = &[
    (
        "sslQuorum",
        "run `synod node` with [tls] for encrypted links between servers",
        &["ssl.quorum.", "portUnification"],
    ),
    (
        "quorum.auth.enableSasl",
        "run `synod node` with [tls] for authenticated servers",
        &["quorum.auth."],
    ),
    ("multiAddress.enabled", "give each server one address", &["multiAddress."]),
    ("audit.enable", "synod logs denied requests, and no others", &[]),
    ("emulate353TTLNodes", "first run a later ZooKeeper without it", &[]),
    ("allowSaslFailedClients", "a failed login always closes the connection", &[]),
    ("ssl.crl", "run `synod node` with [tls] for revocation lists", &[]),
    ("ssl.ocsp", "run `synod node` with [tls] for revocation lists", &[]),
];

pub(super) struct Translation {
    pub(super) data_dir: PathBuf,
    pub(super) log_dir: Option<PathBuf>,
    /// This server's id, and all servers. The list is empty for a standalone server.
    pub(super) id: u64,
    pub(super) ensemble: Ensemble,
    pub(super) listens_everywhere: bool,
    /// The address of the first port for clients, as `host:port`.
    pub(super) client: String,
    pub(super) settings: Vec<Setting>,
    /// The values of the keys `synod.…`, as `synod node --set` takes them.
    pub(super) overrides: Vec<String>,
}

pub(super) fn setting(key: &str, value: impl Into<serde_json::Value>) -> Setting {
    use serde_json::Value;
    match value.into() {
        Value::Bool(value) => Setting::new("zookeeper", key, value),
        Value::Number(value) => Setting::new("zookeeper", key, value.as_i64().unwrap_or(i64::MAX)),
        Value::Array(items) => {
            Setting::new("zookeeper", key, Vec::from_iter(items.iter().filter_map(Value::as_str)))
        }
        text => Setting::new("zookeeper", key, text.as_str().unwrap_or_default()),
    }
}

fn absolute(path: &str) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}

fn bracketed(host: String) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host }
}

/// The address that a pair of keys gives, if the port is set.
fn address(
    properties: &mut Properties,
    host_key: &str,
    port_key: &str,
    default_port: Option<u16>,
) -> Option<String> {
    let host = properties.take(host_key).map_or("0.0.0.0".into(), bracketed);
    let port = properties.number::<u16>(port_key).or(default_port).filter(|port| *port > 0)?;
    Some(format!("{host}:{port}"))
}

impl Translation {
    /// Takes all properties. An error lists everything that is refused.
    pub(super) fn of(properties: &mut Properties) -> Result<Self, String> {
        let data_dir = absolute(&properties.take("dataDir").ok_or("dataDir is not set")?);
        let log_dir = properties.take("dataLogDir").map(|dir| absolute(&dir));
        let ensemble = servers(properties);
        let id = own_id(&data_dir, &ensemble)?;
        let overrides =
            properties.take_all("synod.").into_iter().map(|(key, value)| format!("{key}={value}"));
        let mut translation = Self {
            id,
            listens_everywhere: properties.is_on("quorumListenOnAllIPs"),
            client: String::new(),
            settings: vec![setting("data_dir", data_dir.to_string_lossy())],
            overrides: overrides.collect(),
            data_dir,
            log_dir,
            ensemble,
        };
        if let Some(dir) = translation.log_dir.clone().filter(|dir| *dir != translation.data_dir) {
            properties
                .warnings
                .push("dataLogDir is only read: synod keeps its log in dataDir/synod/log".into());
            translation.set("data_log_dir", dir.to_string_lossy());
        }
        // The role in the server's own line counts, as in ZooKeeper.
        properties.take("peerType");
        translation.ports(properties);
        translation.limits(properties);
        translation.logins(properties);
        translation.monitoring(properties);
        judge_rest(properties);
        if properties.refusals.is_empty() {
            Ok(translation)
        } else {
            Err(properties.refusals.join("; "))
        }
    }

    fn set(&mut self, key: &str, value: impl Into<serde_json::Value>) {
        self.settings.push(setting(key, value));
    }

    fn ports(&mut self, properties: &mut Properties) {
        let listed = self.ensemble.members.get(&self.id).and_then(|own| own.client.clone());
        let plain = address(properties, "clientPortAddress", "clientPort", None).or(listed);
        let secure = address(properties, "secureClientPortAddress", "secureClientPort", None);
        let is_unified = properties.is_on("client.portUnification");
        if is_unified {
            self.set("tls", "accept");
        }
        match (&plain, &secure) {
            (Some(_), Some(secure)) => self.set("tls_listen", secure.clone()),
            (None, Some(_)) => self.set("tls", "require"),
            (None, None) => {
                properties.refusals.push("neither clientPort nor secureClientPort is set".into());
            }
            (Some(_), None) => {}
        }
        if secure.is_some() || is_unified {
            self.certificates(properties);
        } else {
            // ZooKeeper does not read these without such a port either.
            properties
                .values
                .retain(|key, _| !key.starts_with("ssl.") || key.starts_with("ssl.quorum."));
        }
        self.client = plain.or(secure).unwrap_or_default();
        self.set("listen", self.client.clone());
    }

    fn certificates(&mut self, properties: &mut Properties) {
        for (store, key) in [("ssl.keyStore", "tls_key_file"), ("ssl.trustStore", "tls_ca_file")] {
            // A file in PEM needs no password, and shows its type.
            for unused in ["password", "passwordPath", "type"] {
                properties.take(&format!("{store}.{unused}"));
            }
            let Some(path) =
                properties.take(&format!("{store}.location")).map(|path| absolute(&path))
            else {
                continue;
            };
            if std::fs::read(&path)
                .is_ok_and(|bytes| !String::from_utf8_lossy(&bytes).contains("-----BEGIN"))
            {
                properties.refusals.push(format!(
                    "{store}.location must be in PEM, not JKS or PKCS12: convert it with `keytool -importkeystore \
                     -srckeystore FILE -destkeystore new.p12` and `openssl pkcs12 -in new.p12 -nodes -out new.pem`"
                ));
            }
            self.set(key, path.to_string_lossy());
        }
        if let Some(mode) = properties.take("ssl.clientAuth") {
            self.set("tls_client_auth", mode.to_ascii_lowercase());
        }
        // The second key only names the highest version, which a client may choose anyway.
        properties.take("ssl.protocol");
        if let Some(versions) = properties.list("ssl.enabledProtocols") {
            self.set(
                "tls_versions",
                Vec::from_iter(versions.iter().map(|name| name.trim_start_matches("TLSv"))),
            );
        }
    }

    fn limits(&mut self, properties: &mut Properties) {
        // The defaults are ZooKeeper's.
        let tick_ms = properties.number::<i64>("tickTime").unwrap_or(3_000);
        for (from, to, ticks) in [
            ("minSessionTimeout", "min_session_timeout_ms", 2),
            ("maxSessionTimeout", "max_session_timeout_ms", 20),
        ] {
            let given = properties.number::<i64>(from).filter(|ms| *ms != -1);
            self.set(to, given.unwrap_or(tick_ms.saturating_mul(ticks)));
        }
        self.set(
            "max_connections_per_address",
            properties.number::<u32>("maxClientCnxns").unwrap_or(60),
        );
        self.set("enforce_quotas", properties.is_on("enforceQuota"));
        self.set("read_only_mode", properties.is_on("readonlymode.enabled"));
        self.set(
            "reconfig",
            properties.is_on("reconfigEnabled") && !self.ensemble.members.is_empty(),
        );

        if let Some(count @ 1..) = properties.number::<u32>("maxCnxns") {
            self.set("max_connections", count);
        }
        if let Some(interval_ms) = properties.number::<u32>("znode.container.checkIntervalMs") {
            self.set("sweep_interval_ms", interval_ms);
        }
        // Guides raise this as a precaution, and few clients need it, so it is no reason to refuse the start.
        if let Some(bytes) = properties.number::<i64>("jute.maxbuffer") {
            if bytes > MAX_REQUEST_BYTES {
                properties.warnings.push(format!("jute.maxbuffer is {bytes}, but requests beyond {MAX_REQUEST_BYTES} bytes are refused"));
            }
            self.set("max_request_bytes", bytes.min(MAX_REQUEST_BYTES));
        }
        if properties.switch("extendedTypesEnabled") == Some(false) {
            properties.warnings.push(
                "extendedTypesEnabled has no effect: nodes with a TTL are always allowed".into(),
            );
        }
    }

    fn logins(&mut self, properties: &mut Properties) {
        for (name, class) in properties.take_all("authProvider.") {
            let is = |known: &str| {
                class == format!("org.apache.zookeeper.server.auth.{known}AuthenticationProvider")
            };
            if !["SASL", "X509", "Digest", "IP"].into_iter().any(is) {
                properties.refusals.push(format!("authProvider.{name}: {class} is not supported"));
            }
        }
        if let Some(file) = properties.take("java.security.auth.login.config") {
            self.set("sasl_file", absolute(file.trim_start_matches("file:")).to_string_lossy());
        }

        let mut supers = Vec::new();
        for (key, scheme) in [
            ("DigestAuthenticationProvider.superDigest", "digest"),
            ("X509AuthenticationProvider.superUser", "x509"),
            ("superUser", "sasl"),
        ] {
            supers.extend(
                properties.take_all(key).into_iter().map(|(_, id)| format!("{scheme}:{id}")),
            );
        }
        self.set("super_users", supers);
        self.set("skip_acl", properties.is_on("skipACL"));

        // Many guides have this key, which ZooKeeper does not know.
        if properties.take("requireClientAuthScheme").is_some() {
            let warning = "requireClientAuthScheme requires no login, as in ZooKeeper; sessionRequireClientSASLAuth does";
            properties.warnings.push(warning.into());
        }
        let schemes = properties.list("enforce.auth.schemes").unwrap_or_default();
        match (
            properties.is_on("sessionRequireClientSASLAuth"),
            properties.is_on("enforce.auth.enabled"),
        ) {
            (true, _) => self.set("required_schemes", vec!["sasl"]),
            (false, true) if schemes.is_empty() => {
                properties.refusals.push("enforce.auth.enabled needs enforce.auth.schemes".into());
            }
            (false, true) => self.set("required_schemes", schemes),
            (false, false) => {}
        }
    }

    fn monitoring(&mut self, properties: &mut Properties) {
        let mut words = properties.list("4lw.commands.whitelist").unwrap_or_default();
        let missing =
            Vec::from_iter(words.extract_if(.., |word| {
                ["crst", "dirs", "gtmk", "hash", "stmk"].contains(&&**word)
            }));
        if !missing.is_empty() {
            properties.warnings.push(format!(
                "these words answer that they are not supported: {}",
                missing.join(" ")
            ));
        }
        self.set("words", words);

        // ZooKeeper opens port 8080 unasked. Here the file must mention the AdminServer.
        let is_enabled = properties.switch("admin.enableServer");
        let admin = address(
            properties,
            "admin.serverAddress",
            "admin.serverPort",
            is_enabled.map(|_| 8080),
        );
        let provider = properties.take("metricsProvider.className").unwrap_or_default();
        let metrics =
            address(properties, "metricsProvider.httpHost", "metricsProvider.httpPort", Some(7000));
        let is_prometheus = provider.ends_with(".PrometheusMetricsProvider");
        if !is_prometheus
            && !provider.is_empty()
            && !provider.starts_with("org.apache.zookeeper.metrics.impl.")
        {
            properties
                .refusals
                .push(format!("metricsProvider.className: {provider} is not supported"));
        }
        if properties.take("admin.commandURL").is_some_and(|url| url != "/commands") {
            properties.refusals.push("admin.commandURL must be /commands".into());
        }
        let listeners =
            [admin.filter(|_| is_enabled != Some(false)), metrics.filter(|_| is_prometheus)];
        self.set("admin_listen", Vec::from_iter(listeners.into_iter().flatten()));
    }
}

fn servers(properties: &mut Properties) -> Ensemble {
    let mut ensemble = Ensemble::default();
    for (id, line) in properties.take_all("server.") {
        match (id.parse(), Member::parse(&line)) {
            (Ok(id), Some(member)) => drop(ensemble.members.insert(id, member)),
            _ => properties.refusals.push(format!(
                "server.{id} must be HOST:PORT:PORT[:ROLE][;CLIENT_PORT], with a number as its id"
            )),
        }
    }
    if ensemble.has_shared_port() {
        properties.refusals.push("two servers have the same port on one host".into());
    }
    if !ensemble.members.is_empty() && ensemble.voters().next().is_none() {
        properties.refusals.push("all servers are observers".into());
    }
    ensemble
}

fn own_id(data_dir: &Path, ensemble: &Ensemble) -> Result<u64, String> {
    let file = data_dir.join("myid");
    let text = std::fs::read_to_string(&file);
    let id =
        text.as_ref().ok().and_then(|text| text.trim_start_matches('\u{feff}').trim().parse().ok());
    match (id, text) {
        (Some(id), _) if ensemble.members.contains_key(&id) => Ok(id),
        // Images write the file for a standalone server too. Its id stays if servers are added later.
        (id, _) if ensemble.members.is_empty() => Ok(id.unwrap_or(1)),
        (None, Err(_)) if ensemble.members.len() == 1 => Ok(ensemble.voters().next().unwrap_or(1)),
        (Some(id), _) => {
            Err(format!("{} holds {id}, and there is no line server.{id}", file.display()))
        }
        (None, Ok(_)) => Err(format!("{} must hold this server's number", file.display())),
        (None, Err(why)) => Err(format!("cannot read {}: {why}", file.display())),
    }
}

pub(super) fn is_tuning(key: &str) -> bool {
    TUNING.iter().any(|start| key.starts_with(start))
}

/// Warns of the remaining keys, or refuses them.
fn judge_rest(properties: &mut Properties) {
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
