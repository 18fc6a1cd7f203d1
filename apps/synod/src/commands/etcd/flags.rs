//! etcd's flags and environment variables: which are supported, and their syntax.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_cluster::config::is_host_and_port;

/// The flags that take any value.
const SUPPORTED: &str = "name data-dir listen-client-urls advertise-client-urls listen-peer-urls \
    initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token \
    listen-metrics-urls heartbeat-interval election-timeout snapshot-count quota-backend-bytes \
    auto-compaction-mode auto-compaction-retention auth-token-ttl log-level \
    experimental-watch-progress-notify-interval cert-file key-file trusted-ca-file client-crl-file \
    client-cert-auth peer-cert-file peer-key-file peer-trusted-ca-file peer-crl-file \
    peer-client-cert-auth";

/// The flags that are accepted only with a value that describes what synod does anyway.
const FIXED: &[(&str, &[&str])] = &[
    ("auth-token", &["simple"]),
    ("auto-tls", &["false"]),
    ("enable-grpc-gateway", &["true"]),
    ("enable-pprof", &["false"]),
    ("enable-v2", &["false"]),
    ("experimental-initial-corrupt-check", &["false"]),
    ("force-new-cluster", &["false"]),
    ("log-outputs", &["default", "stderr"]),
    ("logger", &["zap"]),
    ("max-request-bytes", &["1572864"]),
    ("max-txn-ops", &["128"]),
    ("metrics", &["basic"]),
    ("peer-auto-tls", &["false"]),
    ("pre-vote", &["true"]),
    ("proxy", &["off"]),
    ("strict-reconfig-check", &["true"]),
    ("tls-min-version", &["TLS1.3"]),
    ("unsafe-no-fsync", &["false"]),
];

/// The beginnings of etcd's other flags. Their variables are refused. Any other variable that begins
/// with `ETCD_` only causes a warning, because containers have such variables for other purposes.
const OTHER_PREFIXES: &str = "backend- bcrypt- cipher- client- config-file cors discovery enable- \
    experimental- feature-gates grpc- host-whitelist initial- listen- log- max- peer- proxy- raft- \
    self-signed- socket- tls- v2- wal-";

/// The given flags by name, each with the way in which it was given, and its value.
#[derive(Debug, Default)]
pub(super) struct Flags {
    values: BTreeMap<String, (String, String)>,
    pub(super) unknown_variables: Vec<String>,
}

/// A URL of a listener or a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Url {
    pub(super) is_https: bool,
    /// `host:port`
    pub(super) address: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (scheme, address) = text.trim().split_once("://")?;
        let is_valid = ["http", "https"].contains(&scheme) && is_host_and_port(address);
        is_valid.then(|| Self { is_https: scheme == "https", address: address.into() })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_https { "https" } else { "http" }, self.address)
    }
}

pub(super) fn help() -> String {
    let supported = SUPPORTED.split_whitespace().map(|name| format!("  --{name}\n"));
    let fixed = FIXED.iter().map(|(name, values)| format!("  --{name}={}\n", values.join("|")));
    format!(
        "Usage: etcd [FLAGS]\n\nRuns synod as one member of a cluster that serves etcd's v3 API.\n\
         Each flag is also a variable: --data-dir is ETCD_DATA_DIR.\n\nFlags, as in etcd 3.5:\n{}\n\
         Flags that are accepted with these values only:\n{}\nAll other flags are refused.",
        String::from_iter(supported),
        String::from_iter(fixed),
    )
}

fn fixed_values(name: &str) -> Option<&'static [&'static str]> {
    FIXED.iter().find(|(fixed, _)| *fixed == name).map(|(_, values)| *values)
}

fn is_known(name: &str) -> bool {
    SUPPORTED.split_whitespace().any(|known| known == name) || fixed_values(name).is_some()
}

/// Whether the flag is a boolean, which takes its value only after `=`.
fn is_switch(name: &str) -> bool {
    name.ends_with("client-cert-auth") || matches!(fixed_values(name), Some(["true" | "false"]))
}

impl Flags {
    /// Parses arguments as Go's package `flag` does, and the variables that begin with `ETCD_`.
    pub(super) fn parse(
        args: &[String],
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let (mut flags, mut args) = (Self::default(), args.iter());
        while let Some(arg) = args.next() {
            let flag = arg.strip_prefix("--").or(arg.strip_prefix('-'));
            let flag = flag.ok_or_else(|| format!("{arg:?} is not a flag"))?;
            let (name, value) = match flag.split_once('=') {
                Some(pair) => pair,
                None if is_switch(flag) || !is_known(flag) => (flag, "true"),
                None => (flag, &**args.next().ok_or_else(|| format!("--{flag} needs a value"))?),
            };
            flags.set(name, format!("--{name}"), value)?;
        }
        for (variable, value) in variables.filter(|(_, value)| !value.is_empty()) {
            let Some(name) = variable.strip_prefix("ETCD_") else { continue };
            let name = name.to_lowercase().replace('_', "-");
            let is_other = OTHER_PREFIXES.split_whitespace().any(|prefix| name.starts_with(prefix));
            // Kubernetes sets variables such as ETCD_CLIENT_PORT for a Service called etcd-client.
            let is_service_link = name.contains("-service-") && !name.starts_with("experimental-")
                || name.contains("-port") && !name.starts_with("socket-");
            if flags.values.contains_key(&name) {
                return Err(format!("both {variable} and --{name} are set; remove one"));
            } else if is_known(&name) || is_other && !is_service_link {
                flags.set(&name, variable, &value)?;
            } else {
                flags.unknown_variables.push(variable);
            }
        }
        Ok(flags)
    }

    fn set(&mut self, name: &str, source: String, value: &str) -> Result<(), String> {
        if !is_known(name) {
            return Err(format!(
                "{source} is not supported; `etcd --help` lists the flags that are"
            ));
        }
        let value = match value {
            _ if !is_switch(name) => value,
            "1" | "t" | "T" | "true" | "True" | "TRUE" => "true",
            "0" | "f" | "F" | "false" | "False" | "FALSE" => "false",
            _ => return Err(format!("{source} is {value:?}, and must be true or false")),
        };
        if let Some(values) = fixed_values(name).filter(|values| !values.contains(&value)) {
            return Err(format!("{source}={value} is not supported, only {}", values.join(" or ")));
        }
        self.values.insert(name.into(), (source, value.into()));
        Ok(())
    }

    /// The value of a flag, unless it is absent or empty.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(_, value)| &**value).filter(|value| !value.is_empty())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == Some("true")
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, String> {
        self.parsed(name, "a whole number", |text| text.parse().ok())
    }

    pub(super) fn duration(&self, name: &str) -> Result<Option<Duration>, String> {
        self.parsed(name, "a duration such as 30m", |text| synod_io::duration::parse(text).ok())
    }

    pub(super) fn urls(&self, name: &str) -> Result<Option<Vec<Url>>, String> {
        let expected = "a list of http://HOST:PORT or https://HOST:PORT";
        self.parsed(name, expected, |text| text.split(',').map(Url::parse).collect())
    }

    fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.text(name)
            .map(|text| parse(text).ok_or_else(|| self.invalid(name, expected)))
            .transpose()
    }

    /// The error for a flag whose value is not as `expected`.
    pub(super) fn invalid(&self, name: &str, expected: &str) -> String {
        let (source, value) = self.values.get(name).cloned().unwrap_or_default();
        format!("{source} is {value:?}, and must be {expected}")
    }
}
