//! `tasks.toml`, in the directory of a node or of an agent. The file is optional, and so is each key.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use synod_engine::{Incarnation, NodeId};
use synod_error::{ErrorMessage, bail};
use synod_runtime::DiskReserve;
use synod_tasks_core::routes::{CONFIRM_ATTRIBUTE, SECRET_ATTRIBUTE};
use synod_tasks_core::{
    AgentInfo, NODE_ATTRIBUTES, Policy, Resource, VOLUMES_ATTRIBUTE, check_name, node_attributes,
    own_user,
};

use crate::capacity::Capacity;
use crate::cgroups::Cgroups;
use crate::{FileSettings, Placement, sandbox, user, volume};

pub(crate) const FILE: &str = "tasks.toml";
const MAX_FILE_BYTES: usize = 64 << 10;
const MAX_ENTRIES: usize = 32;
/// Distance of the default port of DNS from the node's client port: 8600 beside 7101.
const DNS_PORT_OFFSET: u16 = 1_499;
const MIB: u64 = 1 << 20;
/// The disk space that an agent leaves free on a machine that is no node.
const RESERVE_BYTES: u64 = 512 * MIB;

/// The settings of one machine; `docs/use/tasks.md` explains each.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    master: Policy,
    pub(crate) agent: Agent,
    pub(crate) files: FileSettings,
    dns: Option<Dns>,
}

/// The table `[dns]`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Dns {
    /// The port at the node's own address.
    port: Option<NonZeroU16>,
    /// Another address and port.
    listen: Option<SocketAddr>,
    #[serde(default = "default_domain")]
    domain: String,
}

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DnsSettings {
    /// The address for UDP and TCP.
    pub listen: SocketAddr,
    /// The domain below which apps have their names.
    pub domain: String,
}

fn default_domain() -> String {
    "synod".into()
}

impl Dns {
    fn check(&self) -> Result<(), ErrorMessage> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        let is_label =
            |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed);
        // The rest of the 253 bytes of a name is needed for the app.
        if self.domain.len() > 180 || !self.domain.trim_end_matches('.').split('.').all(is_label) {
            bail!("domain must be a name such as \"apps.example\", of 180 bytes at most");
        }
        match self.listen {
            Some(_) if self.port.is_some() => bail!("[dns] has port or listen, not both"),
            Some(listen) if listen.port() == 0 => bail!("listen needs a port, such as 8600"),
            Some(_) | None => Ok(()),
        }
    }

    /// The address on a node that listens for clients at `client`.
    fn address(&self, client: &str) -> io::Result<SocketAddr> {
        if let Some(listen) = self.listen {
            return Ok(listen);
        }
        let own = client.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        let port = self.port.map(NonZeroU16::get).or(own.port().checked_add(DNS_PORT_OFFSET));
        let port = port.ok_or_else(|| io::Error::other("the client port is too high; set port"))?;
        Ok(SocketAddr::new(own.ip(), port))
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Agent {
    enabled: bool,
    hostname: Option<String>,
    /// The address at which the fixed ports of apps are opened.
    listen: Option<IpAddr>,
    resources: BTreeMap<String, f64>,
    ports: Option<(u16, u16)>,
    /// The port at which other machines ask which app has a port.
    pub(crate) confirm_port: Option<NonZeroU16>,
    attributes: BTreeMap<String, String>,
    pub(crate) cgroups: Option<Vec<PathBuf>>,
    pub(crate) sandbox_bytes: u64,
    /// Maximum size of each log of a container, including its rotated file.
    pub(crate) log_bytes: u64,
    /// Whether tasks run as the user that they ask for. Otherwise the users of frameworks are
    /// ignored, and apps of other users are refused.
    pub(crate) switch_user: bool,
    reserve_bytes: Option<u64>,
    /// Whether tasks outlive a stop of the agent. By default they outlive the restart of a node only.
    pub(crate) keep_tasks: Option<bool>,
}

impl Default for Agent {
    fn default() -> Self {
        Self {
            enabled: true,
            hostname: None,
            listen: None,
            resources: BTreeMap::new(),
            ports: None,
            confirm_port: None,
            attributes: BTreeMap::new(),
            cgroups: None,
            sandbox_bytes: 1 << 30,
            log_bytes: 256 * MIB,
            switch_user: true,
            reserve_bytes: None,
            keep_tasks: None,
        }
    }
}

/// The address of a host name that only this machine reaches.
pub(crate) fn loopback(hostname: &str) -> Option<IpAddr> {
    let host =
        if hostname == "localhost" { "127.0.0.1" } else { hostname.trim_matches(['[', ']']) };
    host.parse().ok().filter(IpAddr::is_loopback)
}

impl Config {
    /// Reads the settings in `dir`.
    pub fn read(dir: &Path) -> Result<Self, String> {
        let bounded = |file: File| io::read_to_string(file.take(MAX_FILE_BYTES as u64 + 1));
        let config = match File::open(dir.join(FILE)).and_then(bounded) {
            Ok(text) if text.len() > MAX_FILE_BYTES => {
                Err("the description is longer than 64 KiB".into())
            }
            Ok(text) => toml::from_str(&text).map_err(|error| error.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        };
        config
            .and_then(|config| config.checked().map_err(String::from))
            .map_err(|why| format!("{FILE}: {}; nothing was changed", why.trim_end()))
    }

    fn checked(self) -> Result<Self, ErrorMessage> {
        let Self { master, agent, files, dns } = &self;
        files.check()?;
        dns.as_ref().map_or(Ok(()), Dns::check)?;
        let day = 86_400_000;
        for (key, value, range) in [
            ("unreachable_ms", master.unreachable_ms, 3_000..=day),
            ("offer_ms", master.offer_ms, 100..=day),
        ] {
            if !range.contains(&value) {
                bail!("{key} must be from {} to {day}", range.start());
            }
        }
        if agent.resources.len().max(agent.attributes.len()) > MAX_ENTRIES {
            bail!("an agent has {MAX_ENTRIES} resources and as many attributes at most");
        }
        let attributes = agent.attributes.iter().flat_map(|(key, value)| [key, value]);
        for name in agent.resources.keys().chain(attributes).chain(&agent.hostname) {
            check_name("a name or an attribute", name)?;
        }
        let own = [VOLUMES_ATTRIBUTE, CONFIRM_ATTRIBUTE, SECRET_ATTRIBUTE];
        let mut reserved = NODE_ATTRIBUTES.iter().chain(&own);
        if let Some(key) = reserved.find(|key| agent.attributes.contains_key(**key)) {
            bail!("the attribute {key} is set by the node");
        }
        if let Some((name, _)) =
            agent.resources.iter().find(|(_, amount)| !(0.0..=1e12).contains(*amount))
        {
            bail!("{name} must be from 0 to 1e12");
        }
        if agent.log_bytes < MIB {
            bail!("log_bytes must be at least {MIB}");
        }
        if agent.ports.is_some_and(|(first, last)| first == 0 || first > last) {
            bail!("ports must be [first, last], from 1 on");
        }
        Ok(self)
    }

    /// The policy that a node applies while it is the master.
    pub fn policy(&self) -> Policy {
        self.master
    }

    pub fn files(&self) -> &FileSettings {
        &self.files
    }

    /// The settings of the DNS server, if any, of a node that listens for clients at `client`.
    /// The error is a message for the operator if the server has no address.
    pub fn dns(&self, client: &str) -> Result<Option<DnsSettings>, String> {
        let Some(dns) = &self.dns else { return Ok(None) };
        let listen = dns.address(client);
        let listen = listen.map_err(|error| format!("{FILE}: [dns] beside {client}: {error}"))?;
        Ok(Some(DnsSettings { listen, domain: dns.domain.clone() }))
    }

    /// The address of the fixed ports; `None` for all addresses. An agent whose tasks are published on
    /// loopback opens nothing to the network.
    pub(crate) fn listen(&self, hostname: &str) -> Option<IpAddr> {
        self.agent.listen.or(loopback(hostname))
    }

    /// Whether a node runs an agent. Only Linux has agents.
    pub fn has_agent(&self) -> bool {
        cfg!(target_os = "linux") && self.agent.enabled
    }

    /// The agent's reserve. `reserve_bytes` can raise that of a node, but not lower it.
    pub(crate) fn reserve(&self, placement: &Placement) -> DiskReserve {
        let kept_bytes = self.agent.reserve_bytes.max(placement.reserve_bytes);
        crate::reserve::following(placement.dir.clone(), kept_bytes.unwrap_or(RESERVE_BYTES))
    }

    /// The agent's description: configured values, or else those detected on the machine.
    pub(crate) fn info(&self, placement: &Placement, cgroups: &Cgroups) -> io::Result<AgentInfo> {
        let capacity = Capacity::detect(cgroups)?;
        let disk_bytes = sandbox::disk_size(&placement.home())?;
        // As in Mesos, some memory and disk are left to the system.
        let spare = |mib: u64, kept: u64| 1_000 * (mib - kept.min(mib / 2));
        let mut scalars = BTreeMap::from([
            ("cpus", capacity.cpus),
            ("mem", spare(capacity.memory_bytes / MIB, 1 << 10)),
            ("disk", spare(disk_bytes / MIB, 5 << 10)),
        ]);
        scalars.extend(
            self.agent
                .resources
                .iter()
                .map(|(name, amount)| (name.as_str(), (amount * 1e3).round() as u64)),
        );
        // The nodes of `synod up` share a machine.
        let own =
            |node: u64| (31_000 + 100 * (node % 10) as u16, 31_099 + 100 * (node % 10) as u16);
        let is_local = placement.host.as_deref() == Some("127.0.0.1");
        let (first, last) = self
            .agent
            .ports
            .or(placement.node.filter(|_| is_local).map(own))
            .unwrap_or((31_000, 32_000));
        let hostname = match self.agent.hostname.as_ref().or(placement.host.as_ref()) {
            Some(name) => name.clone(),
            None => synod_io::host::name(),
        };
        let scalars = scalars.into_iter().map(|(name, amount)| Resource::scalar(name, amount));
        let of_node = placement.node.zip(placement.incarnation);
        let of_node = of_node
            .map(|(node, incarnation)| node_attributes(NodeId(node), Incarnation(incarnation)));
        let can_switch = self.agent.switch_user && rustix::process::geteuid().is_root();
        let users = match can_switch {
            true if user::can_assume_app_users() => format!("users, {}", own_user::ISOLATION),
            true => "users".into(),
            false => "not users".into(),
        };
        Ok(AgentInfo {
            hostname: hostname.into(),
            resources: scalars.chain([Resource::ports(first.into(), last.into())]).collect(),
            attributes: self
                .agent
                .attributes
                .iter()
                .map(|(key, value)| (key.as_str().into(), value.as_str().into()))
                .chain(of_node.into_iter().flatten())
                .chain([(VOLUMES_ATTRIBUTE.into(), volume::id(&placement.home())?.into())])
                .collect(),
            isolation: format!("disk, {users}, {}", cgroups.describe()).into(),
        })
    }
}
