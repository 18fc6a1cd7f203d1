//! The facts of one member, as far as this node has received them.
//!
//! Facts and membership spread separately, so a restarted member is known at its new address before
//! it has withdrawn the facts of its previous process. Each process therefore publishes a [`Run`],
//! and facts of other runs are hidden. Facts also arrive one by one, so each process publishes a
//! digest of all of them, which shows when they are complete.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use crate::Member;
use crate::complete::Facts;

/// The key of the [`Run`]. No fact can have it.
pub(super) const RUN_KEY: &str = "=run";

/// The key of a request to forget the member. Its value is the last incarnation that it covers.
pub(super) const FORGOTTEN_KEY: &str = "=forgotten";

/// The key of the member's incarnation and the [`digest`] of its facts. The incarnation keeps an
/// earlier process at the same address from passing for one that has returned.
pub(super) const DIGEST_KEY: &str = "=digest";

/// A hash of all facts of the process at `address`.
pub(super) fn digest(address: SocketAddr, facts: &BTreeMap<String, String>) -> u64 {
    let mut bytes = Vec::new();
    synod_codec::encode(&(address.to_string(), facts), &mut bytes);
    synod_codec::hash(&bytes)
}

/// A single process of a member, from its start to its end.
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub(super) address: SocketAddr,
    /// Wall clock at its start. No fact of this run has an earlier stamp.
    pub(super) started_us: u64,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.address, self.started_us)
    }
}

impl FromStr for Run {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (address, started_us) = text.split_once(' ').ok_or(())?;
        Ok(Self {
            address: address.parse().map_err(drop)?,
            started_us: started_us.parse().map_err(drop)?,
        })
    }
}

/// Values with the times of their stamps, by key. The run is among them.
#[derive(Default)]
pub(super) struct Published(pub(super) BTreeMap<String, (String, u64)>);

impl Published {
    pub(super) fn forgotten_incarnation(&self) -> Option<u64> {
        self.0.get(FORGOTTEN_KEY)?.0.parse().ok()
    }

    /// Checks the facts of `member`, which were taken from these values.
    pub(super) fn check(&self, member: &Member) -> Facts {
        let published = self.0.get(DIGEST_KEY).and_then(|(value, _)| {
            let (incarnation, digest) = value.split_once(' ')?;
            Some((incarnation.parse::<u64>().ok()?, digest.parse::<u64>().ok()?))
        });
        let is_current = |(incarnation, hash)| {
            incarnation >= member.incarnation && hash == digest(member.address, &member.facts)
        };
        if published.is_some_and(is_current) { Facts::Complete } else { Facts::Partial }
    }

    /// The facts of the process at `address`. There are none until its run has arrived, because
    /// they could be those of an earlier process.
    pub(super) fn facts_at(&self, address: SocketAddr) -> impl Iterator<Item = (&String, &String)> {
        let run = self.0.get(RUN_KEY).and_then(|(run, _)| run.parse::<Run>().ok());
        self.0.iter().filter_map(move |(key, (value, time_us))| {
            let is_current =
                run.is_some_and(|run| run.address == address && *time_us >= run.started_us);
            (is_current && !is_internal(key)).then_some((key, value))
        })
    }
}

/// Whether a key belongs to an entry that is no fact.
pub(super) fn is_internal(key: &str) -> bool {
    [RUN_KEY, FORGOTTEN_KEY, DIGEST_KEY].contains(&key)
}
