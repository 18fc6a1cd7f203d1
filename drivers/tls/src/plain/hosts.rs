//! The addresses of the members and of `trusted_hosts`.
//!
//! Names are looked up only when an unknown address calls, and at a limited rate. A machine that
//! gets a new address is therefore recognised within seconds, and an idle node sends no queries.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_error::{ErrorMessage, bail};
use synod_io::sync::lock;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::address::host;

/// Minimum time between the end of a name's lookup and the next one.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Age at which a name is looked up again even if it matches, because its address may have passed on.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Longest time that a caller waits for lookups.
const MAX_WAIT: Duration = Duration::from_millis(500);

type List = Box<dyn Fn() -> Vec<String> + Send + Sync>;

#[derive(Default)]
pub(super) struct MemberHosts {
    networks: Vec<Network>,
    trusted_names: Vec<String>,
    members: Mutex<Option<List>>,
    listed: Mutex<Option<List>>,
    lookups: watch::Sender<BTreeMap<String, Lookup>>,
}

#[derive(Default)]
struct Lookup {
    addresses: Vec<IpAddr>,
    /// `None` while a lookup runs.
    ended: Option<Instant>,
}

/// The addresses that share their first `bits` with `base`.
struct Network {
    base: IpAddr,
    bits: u32,
}

impl MemberHosts {
    pub(super) fn new(trusted: &[String]) -> Result<Self, ErrorMessage> {
        let is_name_character = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        let mut hosts = Self::default();
        for text in trusted {
            match Network::parse(text) {
                Some(network) => hosts.networks.push(network),
                None if text.contains(char::is_alphabetic)
                    && text.chars().all(is_name_character) =>
                {
                    hosts.trusted_names.push(text.clone());
                }
                None => bail!("trusted_hosts has {text:?}, which is no name, address or network"),
            }
        }
        Ok(hosts)
    }

    pub(super) fn follow(&self, members: List) {
        *lock(&self.members) = Some(members);
    }

    pub(super) fn follow_listed(&self, hosts: List) {
        *lock(&self.listed) = Some(hosts);
    }

    /// The members' IP addresses, and the names of those that are listed by one.
    fn members(&self) -> (Vec<IpAddr>, Vec<String>) {
        let members = lock(&self.members).as_ref().map(|list| list()).unwrap_or_default();
        let mut addresses = Vec::new();
        let mut names = Vec::new();
        for member in members.iter().map(|address| host(address)) {
            match member.parse::<IpAddr>() {
                Ok(address) => addresses.push(address.to_canonical()),
                Err(_) => names.push(member.into()),
            }
        }
        (addresses, names)
    }

    /// Whether `ip` is a member's, by the lookups so far. `trusted_hosts` do not count.
    pub(super) fn is_member(&self, ip: IpAddr) -> bool {
        let (addresses, names) = self.members();
        addresses.contains(&ip) || has_address(&self.lookups.borrow(), &names, ip)
    }

    /// Whether `ip` belongs to one of the hosts. Unless `may_wait`, only earlier lookups count.
    pub(super) async fn contains(self: &Arc<Self>, ip: IpAddr, may_wait: bool) -> bool {
        let (addresses, mut names) = self.members();
        names.extend(self.trusted_names.iter().cloned());
        let mut is_listed =
            addresses.contains(&ip) || self.networks.iter().any(|network| network.contains(ip));
        let listed = lock(&self.listed).as_ref().map(|list| list()).unwrap_or_default();
        for host in listed {
            match Network::parse(&host) {
                Some(network) => is_listed |= network.contains(ip),
                None => names.push(host),
            }
        }
        if is_listed || names.is_empty() {
            return is_listed;
        }

        let has_match = |lookups: &BTreeMap<String, Lookup>| has_address(lookups, &names, ip);
        let mut lookups = self.lookups.subscribe();
        let is_known = has_match(&lookups.borrow());
        self.refresh(&names, if is_known { MAX_AGE } else { MIN_INTERVAL });
        if is_known || !may_wait {
            return is_known;
        }

        let is_decided = |lookups: &BTreeMap<String, Lookup>| {
            has_match(lookups) || lookups.values().all(|lookup| lookup.ended.is_some())
        };
        timeout(MAX_WAIT, lookups.wait_for(is_decided)).await.ok();
        has_match(&lookups.borrow())
    }

    /// Starts a lookup of each name whose last one is older than `max_age`.
    fn refresh(self: &Arc<Self>, names: &[String], max_age: Duration) {
        let mut due = Vec::new();
        self.lookups.send_modify(|lookups| {
            lookups.retain(|name, _| names.contains(name));
            for name in names {
                let is_new = !lookups.contains_key(name);
                let lookup = lookups.entry(name.clone()).or_default();
                if is_new || lookup.ended.take_if(|ended| ended.elapsed() >= max_age).is_some() {
                    due.push(name.clone());
                }
            }
        });

        // The lookups run in parallel, so that one which hangs does not delay a match.
        for name in due {
            let hosts = self.clone();
            synod_io::task::spawn(async move {
                let found = lookup_host((name.as_str(), 0)).await;
                let found =
                    found.map(|found| Vec::from_iter(found.map(|at| at.ip().to_canonical())));
                hosts.lookups.send_modify(|lookups| {
                    let lookup = lookups.entry(name.clone()).or_default();
                    lookup.ended = Some(Instant::now());
                    // A resolver that is down must not split the cluster.
                    if let Ok(addresses) = found {
                        lookup.addresses = addresses;
                    }
                });
            });
        }
    }
}

fn has_address(lookups: &BTreeMap<String, Lookup>, names: &[String], ip: IpAddr) -> bool {
    names.iter().filter_map(|name| lookups.get(name)).any(|lookup| lookup.addresses.contains(&ip))
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (base, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let base: IpAddr = base.parse().ok()?;
        let all = if base.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(all), str::parse).ok().filter(|bits| *bits <= all)?;
        Some(Self { base, bits })
    }

    fn contains(&self, ip: IpAddr) -> bool {
        match (self.base, ip) {
            (IpAddr::V4(base), IpAddr::V4(ip)) => {
                (base.to_bits() ^ ip.to_bits()).leading_zeros() >= self.bits
            }
            (IpAddr::V6(base), IpAddr::V6(ip)) => {
                (base.to_bits() ^ ip.to_bits()).leading_zeros() >= self.bits
            }
            _ => false,
        }
    }
}

impl fmt::Debug for MemberHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemberHosts")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_counts_for_as_long_as_it_is_a_member() {
        let hosts = Arc::new(MemberHosts::default());
        let ip = IpAddr::from([127, 0, 0, 1]);
        hosts.follow(Box::new(|| vec!["localhost:7201".into()]));
        // On a busy machine, the lookup may outlast one caller's wait.
        while !hosts.contains(ip, true).await {
            tokio::task::yield_now().await;
        }
        assert!(!hosts.contains([192, 0, 2, 1].into(), true).await);

        hosts.follow(Box::new(Vec::new));
        assert!(!hosts.contains(ip, true).await);
    }

    #[test]
    fn malformed_hosts_are_refused() {
        for text in ["10.0.0.0/33", "10.0.0.300", "db:7101", "http://db", "*"] {
            assert!(MemberHosts::new(&[text.into()]).is_err(), "{text}");
        }
    }
}
