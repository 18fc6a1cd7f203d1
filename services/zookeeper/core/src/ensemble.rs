//! The list of servers, as `zoo.cfg`, `reconfig` and the node `/zookeeper/config` write it.

use alloc::format;
use alloc::string::String;
use core::fmt;

use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::{CONFIG, Error, Node, Tree};

const MAX_SERVERS: usize = 255;

/// A server: `HOST:QUORUM_PORT:ELECTION_PORT[:ROLE][;[CLIENT_HOST:]CLIENT_PORT]`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The host at which other servers reach it. An IPv6 address has brackets.
    pub host: String,
    /// The port for replication.
    pub quorum_port: u16,
    /// The second port between servers.
    pub election_port: u16,
    /// Whether the server has no vote.
    pub is_observer: bool,
    /// The address for clients, as `host:port`.
    pub client: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ensemble {
    /// The servers by their ids.
    pub members: SmallMap<u64, Member>,
    /// The zxid of the last change.
    pub version: i64,
}

/// The part of the stored list that clients find in `/zookeeper/config`. Curator replaces its connect
/// string by the addresses there, and loses its chroot, so they appear only where ZooKeeper has them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// The lines as the operator has written them.
    Full,
    /// The lines without addresses for clients, as in an ensemble with a plain `clientPort`.
    WithoutClients,
    /// Nothing while there is only one server, as on a standalone ZooKeeper.
    Standalone,
}

impl Listing {
    /// The data of the node for clients, unless it is the stored data.
    pub fn text(self, tree: &Tree) -> Option<String> {
        let mut ensemble = Ensemble::of(tree);
        match self {
            Self::Standalone if ensemble.members.len() == 1 => Some(String::new()),
            Self::WithoutClients if !ensemble.members.is_empty() => {
                ensemble.members.values_mut().for_each(|member| member.client = None);
                Some(format!("{ensemble}"))
            }
            Self::Full | Self::Standalone | Self::WithoutClients => None,
        }
    }
}

/// The id of the node that runs a server. ZooKeeper allows the id 0, and synod does not.
pub fn node_id(server: u64) -> NodeId {
    NodeId(if server == 0 { 256 } else { server })
}

fn port(text: &str) -> Option<u16> {
    text.trim().parse().ok().filter(|port| *port > 0)
}

fn is_host(host: &str) -> bool {
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_allowed = |c: char| {
        c.is_ascii_alphanumeric() || "._-".contains(c) || is_bracketed && "[:%]".contains(c)
    };
    (1..=255).contains(&host.len()) && host.chars().all(is_allowed)
}

impl Member {
    /// Parses the value of a line `server.ID=`.
    pub fn parse(text: &str) -> Option<Self> {
        let (server, client) = text.split_once(';').map_or((text, None), |(a, b)| (a, Some(b)));
        let (server, is_observer) = match server.trim().rsplit_once(':')? {
            (rest, role) if role.eq_ignore_ascii_case("observer") => (rest, true),
            (rest, role) if role.eq_ignore_ascii_case("participant") => (rest, false),
            _ => (server.trim(), false),
        };
        let (rest, election_port) = server.rsplit_once(':')?;
        let (host, quorum_port) = rest.rsplit_once(':').filter(|(host, _)| is_host(host))?;
        let (quorum_port, election_port) = (port(quorum_port)?, port(election_port)?);

        let client = match client.map(str::trim) {
            None => None,
            Some(client) => {
                let (host, number) = client.rsplit_once(':').unwrap_or(("0.0.0.0", client));
                Some(format!("{}:{}", is_host(host).then_some(host)?, port(number)?))
            }
        };
        let member = Self { host: host.into(), quorum_port, election_port, is_observer, client };
        (quorum_port != election_port).then_some(member)
    }

    /// The address of the election port, which serves synod's own protocols.
    pub fn election_address(&self) -> String {
        format!("{}:{}", self.host, self.election_port)
    }

    /// The address at which a client on another host reaches the server, if it is listed.
    pub fn reachable_client(&self) -> Option<String> {
        let (host, port) = self.client.as_ref()?.rsplit_once(':')?;
        Some(format!(
            "{}:{port}",
            if matches!(host, "0.0.0.0" | "[::]") { &self.host } else { host }
        ))
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_observer { "observer" } else { "participant" };
        write!(f, "{}:{}:{}:{role}", self.host, self.quorum_port, self.election_port)?;
        self.client.iter().try_for_each(|client| write!(f, ";{client}"))
    }
}

impl Ensemble {
    /// The list in the tree. It is empty until a server has published one.
    pub fn of(tree: &Tree) -> Self {
        let text = tree.get(CONFIG).map(Node::bytes).and_then(|bytes| str::from_utf8(bytes).ok());
        text.and_then(Self::parse).unwrap_or_default()
    }

    /// Parses lines `server.ID=…` and `version=…`, separated by commas or line ends.
    pub fn parse(text: &str) -> Option<Self> {
        let mut ensemble = Self::default();
        for line in text.split([',', '\n']).map(str::trim).filter(|line| !line.is_empty()) {
            let (key, value) = line.split_once('=')?;
            match key.trim() {
                "version" => ensemble.version = i64::from_str_radix(value.trim(), 16).ok()?,
                // `reconfig` also takes a bare id.
                key => {
                    let id = key.strip_prefix("server.").unwrap_or(key).parse().ok()?;
                    ensemble.members.insert(id, Member::parse(value)?);
                }
            }
        }
        Some(ensemble)
    }

    /// The ids of the servers that vote.
    pub fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|(_, member)| !member.is_observer).map(|(id, _)| *id)
    }

    /// Whether two servers have the same port on the same host.
    pub fn has_shared_port(&self) -> bool {
        let mut seen = SmallSet::new();
        !self.members.values().all(|member| {
            seen.insert((&member.host, member.quorum_port))
                && seen.insert((&member.host, member.election_port))
        })
    }

    /// The list after a `reconfig`, which names either changes or all members.
    pub(crate) fn reconfigured(
        &self,
        [joining, leaving, members]: [&str; 3],
        unreachable: &[u64],
    ) -> Result<Self, Error> {
        let mut next = Self::parse(members).ok_or(Error::BadArguments)?;
        if members.is_empty() {
            next.members = self.members.clone();
            for id in leaving.split(',').map(str::trim).filter(|id| !id.is_empty()) {
                next.members.remove(&id.parse().map_err(|_| Error::BadArguments)?);
            }
            let joining = Self::parse(joining).ok_or(Error::BadArguments)?.members;
            if joining.values().any(|member| member.client.is_none()) {
                return Err(Error::BadArguments);
            }
            next.members.extend(joining);
        }
        let is_valid = next.members.len() <= MAX_SERVERS
            && !next.has_shared_port()
            && next.voters().next().is_some();
        if !is_valid {
            return Err(Error::BadArguments);
        }

        // A new server gets its vote only after it has caught up, so it cannot cost the majority.
        // The voters that stay must be able to commit without it.
        let stays = |id: &u64| next.voters().any(|other| other == *id);
        let staying = self.voters().filter(stays).count();
        let up = self.voters().filter(stays).filter(|id| !unreachable.contains(id)).count();
        if 2 * up > staying { Ok(next) } else { Err(Error::NewConfigNoQuorum) }
    }
}

impl fmt::Display for Ensemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.members.iter().try_for_each(|(id, member)| writeln!(f, "server.{id}={member}"))?;
        write!(f, "version={:x}", self.version)
    }
}
