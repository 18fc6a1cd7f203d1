//! Translates ZooKeeper's settings. Each is used, passes with a warning, or is refused by name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_cluster::config::Setting;
use synod_error::{ErrorMessage, message};
use synod_zookeeper_core::ensemble::{Ensemble, Member};

use super::checks;
use super::properties::{Properties, Source};
use super::takeover::Guards;
use super::unused_settings::judge_rest;

/// The most that `max_request_bytes` allows.
const MAX_REQUEST_BYTES: i64 = 6 << 20;

pub(super) struct Translation {
    pub(super) data_dir: PathBuf,
    pub(super) log_dir: Option<PathBuf>,
    /// This server's id, and all servers. The list is empty for a standalone server.
    pub(super) id: u64,
    pub(super) ensemble: Ensemble,
    pub(super) listens_everywhere: bool,
    /// Whether `reconfig` decides the list of servers.
    pub(super) reconfigures: bool,
    /// The host that stands for all addresses of this machine.
    pub(super) wildcard: &'static str,
    pub(super) guards: Guards,
    /// The address of the first port for clients, as `host:port`.
    pub(super) client: String,
    pub(super) settings: Vec<Setting>,
    /// The values of the keys `synod.…`, as `synod node --set` takes them.
    pub(super) overrides: Vec<String>,
    /// The passwords of stores, by the private files that they are written to.
    pub(super) passwords: BTreeMap<PathBuf, String>,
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

pub(super) fn absolute(path: &str) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}

fn bracketed(host: String) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host }
}

/// Java's wildcard covers both families, also if it is written as `0.0.0.0`.
fn wildcard(properties: &mut Properties) -> &'static str {
    // Where the system keeps the families apart, `[::]` would shut out the clients of IPv4.
    let is_apart =
        std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|on| on.trim() == "1");
    let has_both = !is_apart && std::net::UdpSocket::bind("[::]:0").is_ok();
    if !properties.is_on("java.net.preferIPv4Stack") && has_both { "[::]" } else { "0.0.0.0" }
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
    pub(super) fn of(properties: &mut Properties) -> Result<Self, ErrorMessage> {
        let translation = Self::with_refusals(properties)?;
        if properties.refusals.is_empty() {
            Ok(translation)
        } else {
            Err(properties.refusals.join("; ").into())
        }
    }

    /// Takes all properties, and leaves the refusals in them.
    pub(super) fn with_refusals(properties: &mut Properties) -> Result<Self, ErrorMessage> {
        let data_dir = absolute(&properties.take("dataDir").ok_or("dataDir is not set")?);
        let log_dir = properties.take("dataLogDir").map(|dir| absolute(&dir));
        let ensemble = servers(properties);
        let id = match own_id(&data_dir, &ensemble) {
            // The id only selects the address for clients, so any server stands for a copy's own.
            Err(_) if properties.source == Source::Copy => ensemble.voters().next().unwrap_or(1),
            id => id?,
        };
        checks::run(properties, &ensemble, &data_dir.join("myid"));
        let overrides =
            properties.take_all("synod.").into_iter().map(|(key, value)| format!("{key}={value}"));
        let mut translation = Self {
            id,
            listens_everywhere: properties.is_on("quorumListenOnAllIPs"),
            reconfigures: false,
            wildcard: wildcard(properties),
            guards: Guards::take(properties),
            client: String::new(),
            passwords: BTreeMap::new(),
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
        translation.quorum(properties);
        translation.limits(properties);
        translation.logins(properties);
        translation.monitoring(properties);
        judge_rest(properties);
        Ok(translation)
    }

    fn set(&mut self, key: &str, value: impl Into<serde_json::Value>) {
        self.settings.push(setting(key, value));
    }

    /// The address to bind for one that the file gives.
    pub(super) fn bound(&self, address: &str) -> String {
        let port = address.strip_prefix("0.0.0.0:");
        port.map_or(address.into(), |port| format!("{}:{port}", self.wildcard))
    }

    fn ports(&mut self, properties: &mut Properties) {
        let listed = self.ensemble.members.get(&self.id).and_then(|own| own.client.clone());
        let given = address(properties, "clientPortAddress", "clientPort", None);
        if let Some(given) = &given
            && let Some(other) = &listed
            && !checks::is_same_client(given, other)
        {
            let id = self.id;
            properties
                .refusals
                .push(format!("clientPort gives {given}, but server.{id} has {other}"));
        }
        // The server's line may narrow the wildcard of `clientPort` to one address.
        let plain = listed.or(given);
        let secure = address(properties, "secureClientPortAddress", "secureClientPort", None);
        let is_unified = properties.is_on("client.portUnification");
        if is_unified {
            self.set("tls", "accept");
        }
        match (&plain, &secure) {
            (Some(_), Some(secure)) => self.set("tls_listen", self.bound(secure)),
            (None, Some(_)) => self.set("tls", "require"),
            (None, None) => {
                properties.refusals.push("neither clientPort nor secureClientPort is set".into());
            }
            (Some(_), None) => {}
        }
        self.client_tls(properties, secure.is_some() || is_unified);
        self.client = plain.or(secure).unwrap_or_default();
        self.set("listen", self.bound(&self.client));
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
        self.reconfigures =
            properties.is_on("reconfigEnabled") && !self.ensemble.members.is_empty();
        self.set("reconfig", self.reconfigures);

        // ZooKeeper ignores the line of a single server, unless this is switched off.
        let may_be_standalone = properties.switch("standaloneEnabled") != Some(false);
        let count = self.ensemble.members.len();
        self.set("standalone", count == 0 || count == 1 && may_be_standalone);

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
        ] {
            supers.extend(properties.take(key).map(|id| format!("{scheme}:{id}")));
        }
        // Only SASL has several super users.
        let numbered = properties.take_all("superUser.").into_iter().map(|(_, id)| id);
        let users = numbered.chain(properties.take("superUser")).filter(|id| !id.is_empty());
        supers.extend(users.map(|id| format!("sasl:{id}")));
        self.set("super_users", supers);
        let skips_acls = properties.is_yes("skipACL");
        if skips_acls {
            properties
                .warnings
                .push("skipACL=yes: no ACL is checked, so every client may do everything".into());
        }
        self.set("skip_acl", skips_acls);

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
        self.set(
            "admin_listen",
            Vec::from_iter(listeners.iter().flatten().map(|at| self.bound(at))),
        );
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

/// Reads the file `myid`. `None` if it holds no number.
pub(super) fn read_id(file: &Path) -> std::io::Result<Option<u64>> {
    let bytes = std::fs::read(file)?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.trim().parse().ok())
}

fn own_id(data_dir: &Path, ensemble: &Ensemble) -> Result<u64, ErrorMessage> {
    let file = data_dir.join("myid");
    let read = read_id(&file);
    let id = read.as_ref().ok().copied().flatten();
    match (id, read) {
        (Some(id), _) if ensemble.members.contains_key(&id) => Ok(id),
        // Images write the file for a standalone server too. Its id stays if servers are added later.
        (id, _) if ensemble.members.is_empty() => Ok(id.unwrap_or(1)),
        (None, Err(_)) if ensemble.members.len() == 1 => Ok(ensemble.voters().next().unwrap_or(1)),
        (Some(id), _) => {
            Err(message!("{} holds {id}, and there is no line server.{id}", file.display()))
        }
        (None, Ok(_)) => Err(message!("{} must hold this server's number", file.display())),
        (None, Err(why)) => Err(message!("cannot read {}: {why}", file.display())),
    }
}
