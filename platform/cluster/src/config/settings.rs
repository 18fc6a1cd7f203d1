//! A node's settings from flags and environment variables, which override those of its file.
//!
//! A setting has one key, such as `log.heartbeat_ms`. Its variable is `SYNOD_NODE_LOG_HEARTBEAT_MS`.
//! Settings are written into the file's table, so all sources are validated by the same code.

use std::ffi::OsString;
use std::path::Path;

use synod_error::{ErrorMessage, message};
use toml::{Table, Value};

use super::tables::declared_tables;
use super::{Node, hosts, invalid, parse};
use crate::error::{Error, Kind, Result};

const PREFIX: &str = "SYNOD_NODE_";
const KEYS: [&str; 11] = [
    "id",
    "dir",
    "cluster",
    "engine",
    "services",
    "join",
    "hosts",
    "node",
    "insecure",
    "local_users",
    "trusted_hosts",
];
const SECTIONS: [&str; 4] = ["listen", "log", "limits", "tls"];

/// The name of the configuration in messages, if there is no file.
pub const WITHOUT_FILE: &str = "the node's settings";

/// Variables after `SYNOD_` that are no settings of the file, but have other uses.
const OTHER_VARIABLES: &[&str] = &[
    "CA",
    "CERT",
    "CLUSTER",
    "CONSOLE_HOSTS",
    "EPOCH",
    "FOUND_WHEN_EMPTY",
    "GOSSIP_ADDRESS",
    "GOSSIP_EVENT",
    "GOSSIP_KEY_FILE",
    "GOSSIP_NAME",
    "GOSSIP_PORT",
    "INSECURE",
    "JOBS",
    "JOB_FOLDER",
    "JOB_WORKER",
    "JOIN_TOKEN",
    "KEY",
    "LAB_MODULE",
    "LIMIT_MEMORY",
    "LOCAL_USERS",
    "LOCK_KEY",
    "LOCK_LEASE",
    "LOCK_REVISION",
    "LOG",
    "LOG_FORMAT",
    "MASTER_HOSTS",
    "NODE",
    "PASSWORD",
    "PAXOS",
    "QUEUE_ATTEMPT",
    "QUEUE_NAME",
    "QUEUE_TASK",
    "REWRITE",
    "RUN_ON",
    "TOKEN",
    "TRUSTED_HOSTS",
    "USER",
    "VERSION",
    "VM_DETACHED",
    "VM_SUPERVISOR",
    "VM_TASK",
    "VM_TICKET",
    "WORKDIR",
];

/// Settings that override a node's file. A later one overrides an earlier one.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    values: Vec<(String, Value)>,
    /// Variables that begin with `SYNOD_` and that no command reads.
    unknown: Vec<String>,
}

impl Settings {
    /// Reads the variables that begin with `SYNOD_NODE_`.
    /// Fails if a setting has an invalid value. Unknown variables are left to [`resolve`](Self::resolve).
    pub fn from_environment(
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self> {
        let mut settings = Self::default();
        for (name, value) in variables {
            let name = name.to_string_lossy();
            let Some(rest) = name.strip_prefix("SYNOD_") else { continue };
            if OTHER_VARIABLES.contains(&rest) || is_service_link(&name, &value.to_string_lossy()) {
                continue;
            }
            let Some(rest) = name.strip_prefix(PREFIX).filter(|rest| is_key(&key_of(rest))) else {
                settings.unknown.push(name.into());
                continue;
            };
            let value = value.to_str().ok_or_else(|| refused(&name, "the value is not UTF-8"))?;
            settings.set(&name, &key_of(rest), value)?;
        }
        Ok(settings)
    }

    /// Sets `key`. `source` names the flag or variable in errors.
    /// Fails if there is no such setting, or the value has the wrong type.
    pub fn set(&mut self, source: &str, key: &str, text: &str) -> Result<()> {
        let value = value_of(key, text).map_err(|why| refused(source, &why.to_string()))?;
        let key = if key == "hosts" { "node" } else { key };
        // A minimal file with only this setting attributes an error to its source.
        let minimal = "id = 1\ndir = ''\ncluster = '0'\nnode = []\ntls.ca = ''";
        let check = |value: Value| {
            let mut table = minimal.parse().expect("this text is a table");
            insert(&mut table, key, value.clone());
            Node::from_values(table).map(|_| value)
        };
        // A text, such as a secret, may look like a number.
        let value = check(value).or_else(|error| check(text.into()).map_err(|_| error));
        let value = value.map_err(|error| refused(source, error.message()))?;
        self.values.push((key.to_owned(), value));
        Ok(())
    }

    /// Builds and checks the configuration from these settings and a file, given as path and text.
    /// Without an `id`, the node is the member that has this machine's host name or address.
    /// Fails if a setting is missing or invalid.
    pub fn resolve(&self, file: Option<(&Path, &str)>) -> Result<Node> {
        self.resolve_on(file, &synod_io::host::name())
    }

    fn resolve_on(&self, file: Option<(&Path, &str)>, host_name: &str) -> Result<Node> {
        for name in &self.unknown {
            let rest = &name["SYNOD_".len()..];
            let is_setting = is_key(&key_of(rest));
            let example = if is_setting { rest } else { "NAME" };
            let why = format!("there is no such variable; settings are called {PREFIX}{example}");
            // A script that starts a node from a file may have variables of its own, unless they
            // look like settings.
            if file.is_none() || is_setting || name.starts_with(PREFIX) {
                return Err(refused(name, &why));
            }
        }
        let (path, text) = file.unwrap_or((Path::new(WITHOUT_FILE), ""));
        let mut table: Table = parse(path, text)?;
        if file.is_some() && self.values.is_empty() && table.contains_key("id") {
            // Errors in the text have line numbers.
            return Node::of(path, text);
        }
        if let Some(log) = table.remove("raft") {
            table.entry("log").or_insert(log);
        }
        for (key, value) in &self.values {
            insert(&mut table, key, value.clone());
        }
        for (key, name) in [("dir", "dir"), ("cluster", "cluster"), ("node", "hosts")] {
            if !table.contains_key(key) {
                let variable = name.to_uppercase();
                let what =
                    format!("{name} is missing: set --{name}, {PREFIX}{variable} or --config");
                return Err(invalid(path, &what));
            }
        }
        let has_id = table.contains_key("id");
        table.entry("id").or_insert(0.into());
        let mut node = Node::from_values(table)
            .map_err(|error| invalid(path, error.to_string().trim_end()))?;
        if !has_id {
            node.id = hosts::own_id(&node.nodes, host_name)
                .map_err(|why| invalid(path, &why.to_string()))?;
        }
        node.checked(path)
    }
}

fn refused(source: &str, why: &str) -> Error {
    Error::new(Kind::Usage, format!("{source}: {why}; nothing was changed"))
}

/// The node's own sections, and the tables of services.
fn sections() -> Vec<&'static str> {
    SECTIONS.into_iter().chain(declared_tables().map(|(name, _)| name)).collect()
}

/// The key of a variable, given without its prefix.
fn key_of(variable: &str) -> String {
    let key = variable.to_lowercase();
    match key.split_once('_') {
        Some((section, name)) if sections().contains(&section) => format!("{section}.{name}"),
        _ => key,
    }
}

fn is_key(key: &str) -> bool {
    key.split_once('.').map_or(KEYS.contains(&key), |(section, _)| sections().contains(&section))
}

/// Whether Kubernetes injected this variable for a Service, such as one called `synod`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let is_port = |rest: &str| rest.starts_with(|first: char| first.is_ascii_digit());
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && is_url
        || name.split("_PORT_").skip(1).any(is_port)
}

fn value_of(key: &str, text: &str) -> std::result::Result<Value, ErrorMessage> {
    match key {
        _ if !is_key(key) => Err(message!(
            "there is no such setting; there are {}, and the keys of {}",
            KEYS.join(", "),
            sections().join(", ")
        )),
        _ if text.is_empty() => Err("the value is empty".into()),
        "hosts" => Value::try_from(hosts::parse(text)?).map_err(ErrorMessage::new),
        "services" | "local_users" | "trusted_hosts" => {
            Ok(text.split(',').map(str::trim).collect::<Vec<_>>().into())
        }
        // `Node::checked` deals with a tilde that no shell has expanded.
        "dir" if text.starts_with('~') => Ok(text.into()),
        // Relative paths start at the working directory, not at the file.
        "dir" | "tls.ca" | "tls.cert" | "tls.key" | "tls.revoked" => {
            let path = std::path::absolute(text).map_err(ErrorMessage::new)?;
            Value::try_from(path).map_err(ErrorMessage::new)
        }
        "cluster" => Ok(text.into()),
        _ => Ok(text.parse().unwrap_or_else(|_| text.into())),
    }
}

fn insert(table: &mut Table, key: &str, value: Value) {
    let Some((section, name)) = key.split_once('.') else {
        table.insert(key.into(), value);
        return;
    };
    // A section that is no table is reported when the whole is parsed.
    if let Value::Table(section) = table.entry(section).or_insert(Table::new().into()) {
        section.insert(name.into(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: &str =
        "SYNOD_NODE_DIR=/data SYNOD_NODE_CLUSTER=1234 SYNOD_NODE_HOSTS=db-1.x,db-10.x";

    fn settings(variables: &str) -> Result<Settings> {
        let pairs = variables.split(' ').filter_map(|variable| variable.split_once('='));
        Settings::from_environment(pairs.map(|(name, value)| (name.into(), value.into())))
    }

    fn node(variables: &str) -> Result<Node> {
        settings(&format!("{BASE} {variables}"))?.resolve_on(None, "db-10")
    }

    #[test]
    fn variables_give_the_same_node_as_a_file() {
        let file = r#"
            id = 2
            dir = "/data"
            cluster = "1234"
            engine = "paxos"
            services = ["kv", "fs"]
            join = true
            listen.peer = "[::]:1"
            log.heartbeat_ms = 40
            limits.max_connections = 1000
            tls = { ca = "/ca.pem", cert = "/any.pem", accept_plain = true }
            node = [
                { id = 1, client = "db-1.x:7101", peer = "db-1.x:7201", http = "db-1.x:7301" },
                { id = 2, client = "db-10.x:7101", peer = "db-10.x:7201", http = "db-10.x:7301" },
            ]"#;
        let variables = "SYNOD_NODE_ENGINE=paxos SYNOD_NODE_SERVICES=kv,fs SYNOD_NODE_JOIN=true \
            SYNOD_NODE_LISTEN_PEER=[::]:1 SYNOD_NODE_LOG_HEARTBEAT_MS=40 \
            SYNOD_NODE_LIMITS_MAX_CONNECTIONS=1_000 SYNOD_NODE_TLS_CA=/ca.pem \
            SYNOD_NODE_TLS_CERT=/any.pem SYNOD_NODE_TLS_ACCEPT_PLAIN=true";
        let path = Path::new("/etc/node.toml");
        let expected = Node::of(path, file).unwrap();
        assert_eq!(node(variables).unwrap(), expected);

        let without_id = file.replacen("id = 2", "", 1);
        assert_eq!(
            Settings::default().resolve_on(Some((path, &without_id)), "db-10").unwrap(),
            expected
        );

        let mut settings =
            settings("SYNOD_NODE_ID=9 SYNOD_NODE_LOG_HEARTBEAT_MS=30 SYNOD_X=1").unwrap();
        settings.set("--id", "id", "1").unwrap();
        let node = settings.resolve_on(Some((path, file)), "db-10").unwrap();
        assert_eq!((node.id, node.log.heartbeat_ms, node.join), (1, Some(30), true));
    }

    #[test]
    fn a_misspelt_setting_is_refused_beside_a_file() {
        let resolve = |variables: &str| {
            let settings = settings(&format!("{BASE} {variables}")).unwrap();
            settings.resolve_on(Some((Path::new("/etc/node.toml"), "")), "db-10")
        };
        let what = resolve("SYNOD_NODE_SERVICE=fs").unwrap_err().what;
        assert!(what.starts_with("SYNOD_NODE_SERVICE: there is no such variable"), "{what}");
        let what = resolve("SYNOD_DIR=/x").unwrap_err().what;
        assert!(what.starts_with("SYNOD_DIR: ") && what.contains("SYNOD_NODE_DIR"), "{what}");
        resolve("SYNOD_INSECURE=true SYNOD_FOUND_WHEN_EMPTY=true SYNOD_NODE=1 SYNOD_CLUSTER=a:1")
            .unwrap();
    }

    #[test]
    fn the_variables_of_kubernetes_and_of_other_commands_are_no_settings() {
        let others = "SYNOD_PORT=tcp://10.0.0.1:7101 SYNOD_PORT_7101_TCP=tcp://10.0.0.1:7101 \
            SYNOD_PORT_7101_TCP_ADDR=10.0.0.1 SYNOD_SERVICE_HOST=10.0.0.1 SYNOD_SERVICE_PORT=7101 \
            SYNOD_NODE_SERVICE_PORT_HTTP=7301 SYNOD_NODE_PORT=tcp://10.0.0.2:7301 \
            SYNOD_LOG=info SYNOD_CLUSTER=db-1:7101 HOME=/";
        assert_eq!(node(others).unwrap(), node("").unwrap());
    }

    /// The variables that the sources below `path` name in a string of their own.
    fn named_variables(path: &Path) -> Vec<String> {
        if let Ok(entries) = path.read_dir() {
            let paths = entries.map(|entry| entry.unwrap().path());
            let sources = paths.filter(|path| !path.ends_with("tests"));
            return sources.flat_map(|path| named_variables(&path)).collect();
        }
        if path.extension().is_none_or(|extension| extension != "rs") || path.ends_with(file!()) {
            return Vec::new();
        }
        let is_variable = |word: &&str| {
            let name = word.strip_prefix("SYNOD_").unwrap_or_default();
            !name.is_empty() && name.chars().all(|c| c.is_ascii_uppercase() || c == '_')
        };
        let text = std::fs::read_to_string(path).unwrap();
        text.split('"').filter(is_variable).map(Into::into).collect()
    }

    #[test]
    fn a_node_starts_with_every_variable_that_the_program_reads() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let folders = ["apps", "drivers", "platform", "services"];
        let names = folders.map(|folder| named_variables(&root.join(folder))).concat();
        assert!(names.contains(&"SYNOD_TOKEN".into()));
        for name in names {
            assert_eq!(node(&format!("{name}=1")).err().map(|error| error.what), None);
        }
    }

    #[test]
    fn errors_name_the_variable() {
        for (variable, words) in [
            ("SYNOD_NODE_COLOUR=red", "no such variable"),
            ("SYNOD_NODE_PORT=7101", "no such variable"),
            ("SYNOD_PORT=7101", "no such variable"),
            ("SYNOD_SERVICES=kv", "SYNOD_NODE_SERVICES"),
            ("SYNOD_NODE_LOG_HEARTBEAT=5", "unknown field `heartbeat`"),
            ("SYNOD_NODE_LOG_HEARTBEAT_MS=soon", "invalid type"),
            ("SYNOD_NODE_CLUSTER=db:7101", "hexadecimal"),
            ("SYNOD_NODE_DIR=", "empty"),
            ("SYNOD_NODE_HOSTS=a:7101", "HOST:CLIENT:PEER:HTTP"),
        ] {
            let (what, name) = (node(variable).unwrap_err().what, variable.split('=').next());
            assert!(what.split(':').next() == name && what.contains(words), "{variable}: {what}");
        }
        assert!(node("SYNOD_NODE_LOG_HEARTBEAT_MS=0").unwrap_err().what.contains("above 0"));
        let missing = Settings::default().resolve_on(None, "db-1").unwrap_err().what;
        assert!(missing.contains("SYNOD_NODE_DIR"), "{missing}");
    }
}
