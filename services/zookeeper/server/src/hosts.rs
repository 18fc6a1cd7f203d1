//! Decides whether an address is that of a listed host, or of a host that a certificate names.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use synod_error::{ErrorMessage, message};
use synod_io::sync::lock;
use x509_parser::extensions::GeneralName;

/// Time for which a name's addresses are used without another lookup. An address that is not among
/// them always causes one, so a server that has moved is accepted at once.
const MAX_AGE: Duration = Duration::from_secs(10);

static RESOLVED: Mutex<BTreeMap<String, (Instant, Vec<IpAddr>)>> = Mutex::new(BTreeMap::new());

/// Whether one of `hosts`, which may be networks, has this address. Blocks while names are looked up.
pub(crate) fn includes(hosts: &[String], address: IpAddr) -> bool {
    // A connection to any loopback address comes from 127.0.0.1.
    let is_same = move |own: &IpAddr| {
        own.to_canonical() == address || own.is_loopback() && address.is_loopback()
    };
    let mut names = Vec::new();
    for host in hosts {
        match host.trim_matches(['[', ']']).parse() {
            Ok(own) if is_same(&own) => return true,
            Ok(_) => {}
            Err(_) => match Network::try_from(host.clone()) {
                Ok(network) if network.contains(address) => return true,
                Ok(_) => {}
                Err(_) => names.push(host.clone()),
            },
        }
    }
    {
        let mut resolved = lock(&RESOLVED);
        resolved.retain(|_, (at, _)| at.elapsed() < MAX_AGE);
        if names
            .iter()
            .filter_map(|name| resolved.get(name))
            .any(|(_, own)| own.iter().any(is_same))
        {
            return true;
        }
    }

    // The lookup of a stopped server may hang, and must not delay the others.
    let (sender, results) = mpsc::channel();
    for name in names {
        let sender = sender.clone();
        let look_up = move || {
            let found = (&*name, 0).to_socket_addrs().into_iter().flatten();
            let found = Vec::from_iter(found.map(|found| found.ip()));
            sender.send(found.iter().any(is_same)).ok();
            lock(&RESOLVED).insert(name, (Instant::now(), found));
        };
        // Without a thread the name counts as unknown, and the caller tries again.
        std::thread::Builder::new().name("synod-lookup".into()).spawn(look_up).ok();
    }
    drop(sender);
    results.iter().any(|is_found| is_found)
}

/// The hosts for which a certificate is valid. A wildcard stands for those of `listed` that it covers.
pub(crate) fn named_in(certificate: &[u8], listed: &[String]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else {
        return Vec::new();
    };
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let alternatives = alternatives.iter().flat_map(|extension| &extension.value.general_names);
    let mut names = Vec::from_iter(alternatives.filter_map(|name| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }));
    // ZooKeeper's manual makes certificates that have only a common name.
    if names.is_empty() {
        let common = certificate.subject().iter_common_name();
        names.extend(common.filter_map(|name| name.as_str().ok()).map(Into::into));
    }

    let expand = |name: String| match name.strip_prefix("*.") {
        Some(domain) => {
            let is_covered = |host: &&String| {
                let parent = host.trim_end_matches('.').split_once('.');
                parent.is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
            };
            listed.iter().filter(is_covered).cloned().collect()
        }
        None => vec![name],
    };
    names.into_iter().flat_map(expand).collect()
}

/// A range of addresses, written as `10.0.0.0/8` or as one address.
#[derive(Clone, Copy, Debug, serde::Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Network {
    first: IpAddr,
    host_bits: u32,
}

impl TryFrom<String> for Network {
    type Error = ErrorMessage;

    fn try_from(text: String) -> Result<Self, ErrorMessage> {
        let parse = || {
            let (first, prefix) =
                text.split_once('/').map_or((&*text, None), |(a, b)| (a, Some(b)));
            let first: IpAddr = first.parse().ok()?;
            let bits: u32 = if first.is_ipv4() { 32 } else { 128 };
            let prefix = prefix.map_or(Ok(bits), str::parse).ok()?;
            Some(Self { first, host_bits: bits.checked_sub(prefix)? })
        };
        parse().ok_or_else(|| message!("{text:?} is not a network such as 10.0.0.0/8"))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = if self.first.is_ipv4() { 32 } else { 128 };
        write!(f, "{}/{}", self.first, bits - self.host_bits)
    }
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        let difference = match (self.first, address) {
            (IpAddr::V4(first), IpAddr::V4(other)) => (first.to_bits() ^ other.to_bits()).into(),
            (IpAddr::V6(first), IpAddr::V6(other)) => first.to_bits() ^ other.to_bits(),
            _ => return false,
        };
        difference.checked_shr(self.host_bits).unwrap_or(0) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_only_its_addresses() {
        for (network, address, expected) in [
            ("10.1.0.0/16", "10.1.255.3", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.0.1", "10.1.0.2", false),
            ("0.0.0.0/0", "::2", false),
            ("::/0", "fd00::1", true),
        ] {
            let network = Network::try_from(network.to_owned()).unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), expected, "{network:?}");
        }
        assert!(Network::try_from("10.0.0.0/33".to_owned()).is_err());
    }
}
