//! The seeds of `synod gossip join`, from names to addresses.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use synod_cli::exit::{Failure, Result};
use synod_gossip_server::Mesh;
use tokio::net::lookup_host;

/// Interval between lookups of a seed that has not resolved.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Seeds {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Each seed that did not resolve, with the reason.
    pub(crate) unresolved: Vec<(String, String)>,
}

/// Fails if a seed is malformed, or if there are seeds and none resolves.
pub(crate) async fn resolve(typed: &[String], bind: IpAddr) -> Result<Seeds> {
    let refuse = |seed: &str, why: &str| {
        Failure::usage(format!("the seed {seed:?} {why}; nothing was started"))
    };
    let mut seeds = Seeds::default();
    for seed in typed {
        if seed.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(refuse(seed, "is not of the form HOST:PORT"));
        }
        match lookup(seed, bind).await {
            Ok(addresses) => seeds.addresses.extend(addresses),
            Err(why) => seeds.unresolved.push((seed.clone(), why)),
        }
    }
    match seeds.unresolved.first() {
        Some((seed, why)) if seeds.addresses.is_empty() => Err(refuse(seed, why)),
        _ => Ok(seeds),
    }
}

/// Looks a seed up until it resolves, then gives it to the member.
pub(crate) async fn add_when_resolved(mesh: Mesh, seed: String, bind: IpAddr) {
    let addresses = loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if let Ok(addresses) = lookup(&seed, bind).await {
            break addresses;
        }
    };
    for address in addresses {
        match mesh.add_seed(address).await {
            Ok(()) => tracing::info!("the seed {seed:?} is at {address}"),
            Err(error) => tracing::warn!("{error}"),
        }
    }
}

/// The addresses of a seed in the family of `bind`: at least one.
async fn lookup(seed: &str, bind: IpAddr) -> std::result::Result<Vec<SocketAddr>, String> {
    let found = lookup_host(&*synod_tls::address::resolvable(seed)).await.map(Vec::from_iter);
    let found = found.map_err(|error| format!("does not resolve ({error})"))?;
    let addresses: Vec<_> =
        found.into_iter().filter(|address| address.is_ipv4() == bind.is_ipv4()).collect();
    if addresses.is_empty() {
        return Err(format!("has no address in the family of --bind {bind}"));
    }
    Ok(addresses)
}
