//! The seeds of `synod gossip join`: from names to addresses, again and again.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use crate::Mesh;
use synod_cli::exit::{Failure, Result};
use synod_error::{ErrorMessage, bail};
use tokio::net::lookup_host;

use crate::cli::args::PORT;
use crate::cli::peers::PeersFile;

/// Interval at which the peers file is updated.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between lookups while the member is alone or a name does not resolve.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between lookups otherwise. A seed that moved may have started a group of its own.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum pause between two listings of the group, for each of its members. The member answers no
/// probe during a listing. At the limit of 10,000 members, the pause equals [`LOOKUP_INTERVAL`].
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(3);
/// The peers of an earlier run stay seeds until the member has had company for this long. Some of
/// them may be behind a partition, but an address that stays silent may be given to another group.
const REMEMBER_FOR: Duration = Duration::from_secs(600);

struct Seed {
    name: String,
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// The reason why the last lookup failed.
    fault: Option<String>,
}

pub(crate) struct Seeds {
    named: Vec<Seed>,
    /// The peers of an earlier run.
    remembered: Vec<SocketAddr>,
    bind: IpAddr,
}

impl Seeds {
    /// Fails if a seed is malformed, or if there are seeds and no address is known.
    pub(crate) async fn resolve(
        typed: &[String],
        remembered: Vec<SocketAddr>,
        bind: IpAddr,
    ) -> Result<Self> {
        let refuse = |seed: &str, why: &str| {
            Failure::usage(format!("the seed {seed:?} {why}; nothing was started"))
        };
        let mut named = Vec::new();
        for name in typed {
            let name = &with_port(name);
            if name.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
                return Err(refuse(name, "is not of the form HOST or HOST:PORT"));
            }
            let mut seed = Seed { name: name.clone(), addresses: Vec::new(), fault: None };
            seed.update(lookup(name, bind).await);
            named.push(seed);
        }
        let seeds = Self { named, remembered, bind };
        if let Some((name, why)) = seeds.faults().next().filter(|_| seeds.addresses().is_empty()) {
            return Err(refuse(name, why));
        }
        Ok(seeds)
    }

    pub(crate) fn addresses(&self) -> BTreeSet<SocketAddr> {
        let named = self.named.iter().flat_map(|seed| &seed.addresses);
        named.chain(&self.remembered).copied().collect()
    }

    /// Each seed that did not resolve, with the reason.
    pub(crate) fn faults(&self) -> impl Iterator<Item = (&str, &str)> {
        self.named.iter().filter_map(|seed| Some((&*seed.name, seed.fault.as_deref()?)))
    }

    /// Keeps the member's seeds and the peers file current, until the member ends.
    pub(crate) async fn follow(mut self, mesh: Mesh, mut file: Option<PeersFile>) {
        let mut looked_up_at = Instant::now();
        let mut alone_at = Instant::now();
        let interval = if file.is_some() { SAVE_INTERVAL } else { RETRY_INTERVAL };
        let mut pause = interval;
        loop {
            tokio::time::sleep(pause).await;
            let Ok(mut peers) = mesh.members().await else { return };
            pause = interval.max(PAUSE_PER_MEMBER * peers.len() as u32);
            peers.retain(|member| member.address != mesh.address());
            let before = self.addresses();

            // From now on the list of members covers these peers, and it respects `forget`.
            self.remembered.retain(|address| peers.iter().all(|peer| peer.address != *address));

            let is_alone = !peers.iter().any(|peer| peer.health.is_live());
            if is_alone {
                alone_at = Instant::now();
            } else if alone_at.elapsed() > REMEMBER_FOR {
                self.remembered.clear();
            }
            if let Some(file) = &mut file {
                file.save(peers, &self.remembered).await;
            }

            let is_urgent = is_alone || self.faults().next().is_some();
            if looked_up_at.elapsed() >= if is_urgent { RETRY_INTERVAL } else { LOOKUP_INTERVAL } {
                for seed in &mut self.named {
                    if seed.update(lookup(&seed.name, self.bind).await) {
                        tracing::info!("the seed {:?} is at {:?}", seed.name, seed.addresses);
                    }
                }
                looked_up_at = Instant::now();
            }
            exchange(&mesh, &before, &self.addresses()).await;
        }
    }
}

impl Seed {
    /// Takes the result of a lookup. Returns whether the addresses have changed.
    fn update(&mut self, result: std::result::Result<Vec<SocketAddr>, ErrorMessage>) -> bool {
        self.fault = result.as_ref().err().map(ErrorMessage::to_string);
        // The name server may be down while the seed runs, so the addresses stay.
        let Ok(mut addresses) = result else { return false };
        addresses.sort();
        std::mem::replace(&mut self.addresses, addresses) != self.addresses
    }
}

/// Adds the default port to a seed that names none.
fn with_port(seed: &str) -> String {
    match seed.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, PORT).to_string(),
        Err(_) if seed.contains(':') => seed.to_owned(),
        Err(_) => format!("{seed}:{PORT}"),
    }
}

async fn exchange(mesh: &Mesh, before: &BTreeSet<SocketAddr>, after: &BTreeSet<SocketAddr>) {
    for address in before.difference(after) {
        // This fails only if the member has ended, which the main loop reports.
        mesh.remove_seed(*address).await.ok();
    }
    for address in after.difference(before) {
        if let Err(error) = mesh.add_seed(*address).await {
            tracing::warn!("{error}");
        }
    }
}

/// The addresses of a seed in the family of `bind`: at least one.
async fn lookup(seed: &str, bind: IpAddr) -> std::result::Result<Vec<SocketAddr>, ErrorMessage> {
    let found = lookup_host(&*synod_tls::address::resolvable(seed)).await.map(Vec::from_iter);
    let found = found.map_err(|error| format!("does not resolve ({error})"))?;
    let addresses: Vec<_> =
        found.into_iter().filter(|address| address.is_ipv4() == bind.is_ipv4()).collect();
    if addresses.is_empty() {
        bail!("has no address in the family of --bind {bind}");
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use crate::Config;

    use super::*;

    #[tokio::test]
    async fn a_member_finds_a_seed_whose_name_has_a_new_address() {
        let moved = Mesh::join(Config::new("seed")).await.unwrap();
        let old = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let addresses = vec![old.local_addr().unwrap()];
        let config = Config { seeds: addresses.clone(), ..Config::new("member") };
        let member = Mesh::join(config).await.unwrap();

        let seed = Seed { name: moved.address().to_string(), addresses, fault: None };
        let seeds = Seeds { named: vec![seed], remembered: Vec::new(), bind: moved.address().ip() };
        tokio::spawn(seeds.follow(member.clone(), None));
        let mut watch = member.watch().await.unwrap();
        let found = async { while watch.next().await.unwrap().name != "seed" {} };
        tokio::time::timeout(Duration::from_secs(60), found).await.unwrap();
    }

    #[test]
    fn a_seed_without_a_port_gets_the_default_one() {
        let seeds = ["db1", "db1:1", "10.0.0.1", "::1", "[::1]", "[::1]:1"].map(with_port);
        let expected =
            ["db1:7460", "db1:1", "10.0.0.1:7460", "[::1]:7460", "[::1]:7460", "[::1]:1"];
        assert_eq!(seeds, expected);
    }

    #[test]
    fn a_failed_lookup_keeps_the_addresses() {
        let addresses = vec![([127, 0, 0, 1], 1).into()];
        let mut seed = Seed { name: "a:1".into(), addresses: addresses.clone(), fault: None };
        assert!(!seed.update(Err("does not resolve".into())));
        assert_eq!((seed.addresses, seed.fault.is_some()), (addresses, true));
    }
}
