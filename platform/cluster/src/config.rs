//! The files that describe a cluster and its nodes.
//!
//! `cluster.toml` lists the nodes and their addresses, for clients. A node's own file repeats that
//! and adds its id, data directory and settings. Both refuse unknown keys. Flags and environment
//! variables ([`Settings`]) override a node's file, or replace it.

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_api::limits::MAX_COMMAND_BYTES;
use synod_consensus::Contact;
use synod_engine::{ClusterId, FoundingId, Incarnation, NodeId, SmallMap, Sound};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Wired, with_engine};
use synod_error::{ErrorMessage, bail, message};
use synod_log::Part;
use synod_runtime::Resolver;

use crate::error::{Error, Kind, Result};

mod budget;
mod client_limits;
mod founding_line;
mod hosted;
mod hosts;
mod limits;
mod memory;
pub(crate) mod own_ports;
mod profile;
mod services;
mod settings;
pub(crate) mod tables;
mod tls;

pub use client_limits::ClientLimits;
pub use limits::LimitSettings;
pub use own_ports::{OwnPort, PortAddresses};
pub use profile::Profile;
pub use services::{AUTH, STORE, Services};
pub use settings::{Settings, WITHOUT_FILE};
pub use tables::{Setting, TableType};
pub use tls::TlsSettings;

const MAX_BYTES: u64 = 16 << 20;

/// The contents of `cluster.toml`, which clients read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// The cluster's id, in hexadecimal digits.
    #[serde(with = "hexadecimal")]
    pub cluster: u64,
    /// The founding that clients insist on. Without one, any founding of the cluster serves them.
    #[serde(skip)]
    pub founding: Option<FoundingId>,
    /// The replicated log that the cluster's nodes run.
    #[serde(default, skip_serializing_if = "EngineName::is_default")]
    pub engine: EngineName,
    /// The clients' TLS settings, if the nodes use TLS.
    pub tls: Option<TlsSettings>,
    #[serde(rename = "node")]
    pub nodes: Vec<Member>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The node's id, above 0.
    pub id: u64,
    /// The node's address for clients, as `host:port`.
    pub client: String,
    /// The node's address for other nodes, as `host:port`.
    pub peer: String,
    /// The node's address for metrics and health checks, as `host:port`. `None` if it serves
    /// neither. It may be the address for clients.
    pub http: Option<String>,
}

/// The contents of a node's configuration file. Use [`of`](Self::of) and
/// [`to_toml`](Self::to_toml): the serde traits do not cover the tables that services declare.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// This node's id, which must be in `nodes`.
    pub id: u64,
    /// The data directory, relative to this file.
    pub dir: PathBuf,
    /// The id of the node's cluster, in hexadecimal digits.
    #[serde(with = "hexadecimal")]
    pub cluster: u64,
    /// The replicated log. Equal on all nodes of a cluster, and cannot be changed.
    #[serde(default, skip_serializing_if = "EngineName::is_default")]
    pub engine: EngineName,
    /// The hosted services. A joining node that names none hosts those of its cluster.
    #[serde(default, skip_serializing_if = "Services::is_default")]
    pub services: Services,
    /// Whether the node joins a running cluster (`synod members add`) instead of founding one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub join: bool,
    /// Whether an empty directory founds a cluster without a request. This is no setting of the
    /// file, where it would outlast the founding.
    #[serde(skip)]
    pub founds_when_empty: bool,
    /// Whether the node serves everyone who has no login. Without TLS, addresses beyond loopback need it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
    /// Further users of this machine that are served without TLS, by name or uid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_users: Vec<String>,
    /// Further machines that count as those of members: names, addresses or networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trusted_hosts: Vec<String>,
    /// Listen addresses that differ from the advertised ones, as behind NAT.
    #[serde(default, skip_serializing_if = "Listen::is_empty")]
    pub listen: Listen,
    /// The settings of the log. `raft` is the section's old name.
    #[serde(default, alias = "raft", skip_serializing_if = "LogSettings::is_default")]
    pub log: LogSettings,
    #[serde(default, skip_serializing_if = "LimitSettings::is_default")]
    pub limits: LimitSettings,
    /// The TLS settings. With them the node also hosts the user service and checks permissions.
    pub tls: Option<TlsSettings>,
    #[serde(rename = "node")]
    pub nodes: Vec<Member>,
}

/// Listen addresses that differ from those by which others reach the node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// The listen address for clients, as `host:port`.
    pub client: Option<String>,
    /// The listen address for other nodes.
    pub peer: Option<String>,
    /// The listen address for metrics and health checks.
    pub http: Option<String>,
}

impl Cluster {
    /// Reads a `cluster.toml`.
    pub fn read(path: &Path) -> Result<Self> {
        let text = read_text(path)?;
        let mut cluster: Self = parse(path, &text)?;
        cluster.founding = founding_line::decode(&text)
            .map_err(|_| invalid(path, "#:founding needs an id in hexadecimal digits"))?;
        cluster.tls.iter_mut().for_each(|tls| tls.resolve(path));
        check_nodes(path, &cluster.nodes)?;
        Ok(cluster)
    }

    pub fn http_addresses(&self) -> Vec<String> {
        self.nodes.iter().filter_map(|node| node.http.clone()).collect()
    }

    /// As [`http_addresses`](Self::http_addresses), or the addresses for clients if there are none. A
    /// file for clients may leave `http` out, since a node's other ports serve HTTP too.
    pub fn http_or_client_addresses(&self) -> Vec<String> {
        let listed = self.http_addresses();
        if listed.is_empty() {
            self.nodes.iter().map(|node| node.client.clone()).collect()
        } else {
            listed
        }
    }

    pub fn to_toml(&self) -> String {
        let head =
            "# A synod cluster: its id, and where clients, peers and metrics of each node are.\n";
        let text = format!("{head}{}", toml::to_string(self).expect("a cluster is a table"));
        match self.founding {
            Some(id) => founding_line::replace(&text, id),
            None => text,
        }
    }

    /// Makes the file at `path` name the founding `id`. The rest of the file stays as it is.
    pub(crate) fn write_founding(path: &Path, id: FoundingId) -> std::io::Result<()> {
        let text = std::fs::read_to_string(path)?;
        synod_io::file::write_durably(path, founding_line::replace(&text, id).as_bytes())
    }
}

impl Node {
    /// Reads and checks a node's file.
    pub fn read(path: &Path) -> Result<Self> {
        Self::of(path, &read_text(path)?)
    }

    /// Parses and checks `text`. Relative paths are resolved against the directory of `path`.
    pub fn of(path: &Path, text: &str) -> Result<Self> {
        let node = Self::from_text(text).map_err(|mut error| {
            error.set_input(Some(text));
            invalid(path, error.to_string().trim_end())
        });
        node?.checked(path)
    }

    /// Checks the settings, and resolves relative paths against the directory of `path`.
    fn checked(self, path: &Path) -> Result<Self> {
        let mut node = self;
        check_nodes(path, &node.nodes)?;
        node.listen.check().map_err(|what| invalid(path, &format!("[listen] {what}")))?;
        let has_tilde = node.dir.starts_with("~");
        node.dir = path.parent().unwrap_or(Path::new(".")).join(&node.dir);
        // Released versions created a directory called `~`. Its data must still open.
        if has_tilde && !node.dir.exists() {
            return Err(invalid(path, "dir: ~ is not expanded; write the full path"));
        }
        if !node.nodes.iter().any(|member| member.id == node.id) {
            let what = format!("id is {}, but no [[node]] has that id", node.id);
            return Err(invalid(path, &what));
        }
        node.services.check().map_err(|what| invalid(path, &format!("services: {what}")))?;
        node.tls.iter_mut().for_each(|tls| tls.resolve(path));
        if node.tls.is_some() && !node.joins_all_services() {
            node.services = node.services.with(&[AUTH.into()]);
        }
        node.check_log().map_err(|error| invalid(path, &format!("[log] {error}")))?;
        node.limits.check().map_err(|what| invalid(path, &format!("[limits] {what}")))?;
        node.check_tables().map_err(|what| invalid(path, &what.to_string()))?;
        Ok(node)
    }

    pub fn to_toml(&self) -> String {
        let head =
            "# One synod node. Every setting has a default: see `docs/reference/config.md`.\n";
        let text = toml::to_string(self).expect("a node is a table");
        let text = tables::write_settings(&text, &tables::settings_in(&self.services.tables));
        format!("{head}{}", text.expect("the text was just written as TOML"))
    }

    pub fn id(&self) -> NodeId {
        NodeId(self.id)
    }

    pub fn cluster(&self) -> ClusterId {
        ClusterId(self.cluster)
    }

    /// The node's part in its group, under this incarnation.
    pub fn part(&self, incarnation: Option<Incarnation>) -> Part {
        let voters = || self.nodes.iter().map(|member| NodeId(member.id)).collect();
        Part { node: self.id(), initial_voters: (!self.join).then(voters), incarnation }
    }

    /// Whether the node hosts every service of its cluster: it joins, and names only the key-value
    /// store.
    pub fn joins_all_services(&self) -> bool {
        self.join && self.services.is_default()
    }

    pub fn log_settings(&self) -> LogSettings {
        let fitted = budget::fit_log(self.log.clone(), memory::usable_bytes(), self.disk_bytes());
        LogSettings { max_command_bytes: Some(MAX_COMMAND_BYTES), ..fitted }
    }

    /// Checks the log settings. The error names the invalid one.
    fn check_log(&self) -> std::result::Result<(), ErrorMessage> {
        let forwarding = self.services.profiles().find(|profile| !profile.forwards.is_empty());
        if let (Some(Profile { name, .. }), Some(false)) = (forwarding, self.log.forward_proposals)
        {
            bail!("forward_proposals is false, but the service {name} needs it");
        }
        let set = toml::Table::try_from(&self.log).expect("settings are a table");
        with_engine!(self.engine, Log => {
            match Log::LACKS.iter().find(|setting| set.contains_key(**setting)) {
                Some(setting) => Err(message!("{} has no {setting}", self.engine)),
                None => Log::check(&Log::config(self.part(None), &self.log_settings(), Sound))
                    .map_err(ErrorMessage::new),
            }
        })
    }

    /// The listen addresses for clients, peers and, optionally, HTTP.
    pub fn listen(&self) -> (&str, &str, Option<&str>) {
        let me = self.me();
        let client = self.listen.client.as_ref().unwrap_or(&me.client);
        let peer = self.listen.peer.as_ref().unwrap_or(&me.peer);
        let http = self.listen.http.as_ref().or(me.http.as_ref());
        (client, peer, http.map(String::as_str))
    }

    /// The peer addresses of the other nodes, unresolved. Names are resolved at each dial.
    pub fn peers(&self) -> SmallMap<NodeId, String> {
        let others = self.nodes.iter().filter(|member| member.id != self.id);
        others.map(|member| (NodeId(member.id), member.peer.clone())).collect()
    }

    /// The node's advertised addresses, with this incarnation.
    pub fn contact(&self, incarnation: Incarnation) -> Contact {
        let me = self.me();
        Contact { incarnation, address: me.peer.clone(), client_address: me.client.clone() }
    }

    /// This node's entry in the list of nodes.
    pub fn me(&self) -> &Member {
        let me = self.nodes.iter().find(|member| member.id == self.id);
        me.expect("checked when the file was read")
    }

    pub fn clients(&self) -> SmallMap<NodeId, String> {
        self.nodes.iter().map(|member| (NodeId(member.id), member.client.clone())).collect()
    }
}

impl Listen {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Checks the addresses. The error names the invalid key.
    fn check(&self) -> std::result::Result<(), ErrorMessage> {
        let keys = [("client", &self.client), ("peer", &self.peer), ("http", &self.http)];
        for (key, address) in keys {
            if let Some(address) = address.as_ref().filter(|address| !is_host_and_port(address)) {
                bail!("{key} = {address:?} is not host:port");
            }
        }
        Ok(())
    }
}

/// Resolves `host:port` to its first address.
pub fn resolve(address: &str) -> Result<SocketAddr> {
    let failed = |why: String| {
        let what = format!("cannot resolve {address}: {why}; nothing was changed");
        Error::new(Kind::Address, what)
    };
    let found = Resolver::default().find(address).map_err(|error| failed(error.to_string()))?;
    found.first().copied().ok_or_else(|| failed("the name has no address".into()))
}

fn parse<T: for<'de> Deserialize<'de>>(path: &Path, text: &str) -> Result<T> {
    toml::from_str(text).map_err(|error| invalid(path, error.to_string().trim_end()))
}

/// Reads a file of at most `MAX_BYTES`.
fn read_text(path: &Path) -> Result<String> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_string(&mut text));
    let failed = |why: &dyn std::fmt::Display| {
        let what = format!("cannot read {}: {why}; nothing was changed", path.display());
        Error::new(Kind::Usage, what)
    };
    match read {
        Ok(bytes) if bytes as u64 > MAX_BYTES => {
            Err(failed(&format!("more than {MAX_BYTES} bytes")))
        }
        Ok(_) => Ok(text),
        Err(error) => Err(failed(&error)),
    }
}

/// Whether this is `host:port`, with a port above 0.
pub fn is_host_and_port(address: &str) -> bool {
    let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port > 0);
    address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && is_port(port))
}

fn check_nodes(path: &Path, nodes: &[Member]) -> Result<()> {
    let mut seen = SmallMap::new();
    for node in nodes {
        let http = node.http.iter().filter(|http| **http != node.client);
        for address in [&node.client, &node.peer].into_iter().chain(http) {
            if !is_host_and_port(address) {
                let what = format!("node {}: {address:?} is not host:port", node.id);
                return Err(invalid(path, &what));
            }
            if let Some(other) = seen.insert(address, node.id) {
                let what = format!("{address} is used twice, by nodes {other} and {}", node.id);
                return Err(invalid(path, &what));
            }
        }
        if node.id == 0 || nodes.iter().filter(|other| other.id == node.id).count() > 1 {
            let what = format!("node {}: ids must be above 0 and unique", node.id);
            return Err(invalid(path, &what));
        }
    }
    if nodes.is_empty() { Err(invalid(path, "the file has no [[node]] section")) } else { Ok(()) }
}

fn invalid(path: &Path, what: &str) -> Error {
    Error::new(Kind::Usage, format!("{}: {what}; nothing was changed", path.display()))
}

/// Ids as text, since TOML's integers end at 2^63.
mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
    pub(super) fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{id:016x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let text = String::deserialize(from)?;
        u64::from_str_radix(&text, 16)
            .map_err(|_| D::Error::custom("an id has up to 16 hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests;
