//! The settings of a member.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use synod_key::KeyFile;

use crate::Error;
use crate::member::check_name;

/// A member's name, addresses, seeds and timing.
#[derive(Clone, Debug)]
pub struct Config {
    /// Unique in the group. A process that restarts under its name is the same member, at any address. A member that
    /// is named after its address meets a group only through a seed, because the address may have been reused.
    pub name: String,
    /// Members of different groups ignore each other. This prevents accidents; it is no password.
    pub group: String,
    /// The UDP address. Port 0 takes a free one. Beyond loopback it needs a [key](Options::key), or `SYNOD_INSECURE=true`.
    pub listen: SocketAddr,
    /// The address at which peers reach this member, if it differs from `listen`.
    pub advertise: Option<SocketAddr>,
    /// Addresses of other members. They need not run yet, and may include this member's own.
    pub seeds: Vec<SocketAddr>,
    /// The member's initial facts.
    pub facts: BTreeMap<String, String>,
    /// Time between probes, the same in the whole group and at least three round trips. All time-outs scale with it.
    pub period_ms: u64,
    /// The facts of a member that died or left are deleted after between one and two times this long.
    pub retention: Duration,
}

/// Further settings, for [`Mesh::join_with`](crate::Mesh::join_with).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The group's key. With it, datagrams are encrypted, and only members that have it are accepted.
    pub key: Option<KeyFile>,
}

impl Options {
    /// Refuses an address beyond loopback, unless there is a key or the process is `insecure`.
    pub(crate) fn check_listen(&self, address: SocketAddr) -> Result<(), Error> {
        synod_key::check_listen(self.key.as_ref(), address)
            .map_err(|why| Error::Invalid(why.to_string()))
    }
}

impl Config {
    /// A member on a free port of loopback, without seeds.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            group: "synod".into(),
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            seeds: Vec::new(),
            facts: BTreeMap::new(),
            period_ms: 200,
            retention: Duration::from_secs(600),
        }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        check_name("name", &self.name)?;
        check_name("group", &self.group)?;
        let listen = self.listen;
        let fault = if !(20..=60_000).contains(&self.period_ms) {
            format!("the period must be from 20 to 60000 ms, not {}", self.period_ms)
        } else if self.retention < Duration::from_millis(self.period_ms) {
            "the retention must be at least one period".into()
        } else if self.advertise.map_or(listen.ip().is_unspecified(), is_vague) {
            format!(
                "others cannot send to {}: advertise an address that they can reach",
                self.advertise.unwrap_or(listen)
            )
        } else {
            return self.seeds.iter().try_for_each(|seed| self.check_seed(*seed));
        };
        Err(Error::Invalid(fault))
    }

    pub(crate) fn check_seed(&self, seed: SocketAddr) -> Result<(), Error> {
        let listen = self.listen;
        if is_vague(seed)
            || seed.is_ipv4() != listen.is_ipv4()
            || (listen.ip().is_loopback() && !seed.ip().is_loopback())
        {
            return Err(Error::Invalid(format!(
                "the seed {seed} cannot be reached from {listen}: correct it, or listen on its network"
            )));
        }
        Ok(())
    }
}

fn is_vague(address: SocketAddr) -> bool {
    address.ip().is_unspecified() || address.port() == 0
}
