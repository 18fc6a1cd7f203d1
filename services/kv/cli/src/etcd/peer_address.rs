//! Compares the certificate of a caller at the peer port with its address, by etcd's rules.
//!
//! | the certificate has | it passes |
//! |---|---|
//! | no IP address and no DNS name | from anywhere |
//! | an IP address | from that address |
//! | a DNS name | from an address of that name, or one whose reverse lookup gives it |
//! | `*.DOMAIN` | from an address whose reverse lookup gives a name below `DOMAIN` |
//!
//! The connector runs the check on a thread for blocking work, within the timeout of the handshake.

use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use synod_engine::{SmallMap, SmallSet};
use synod_error::{ErrorMessage, message};
use synod_io::sync::lock;
use synod_tls::address::host;
use synod_tls::{Connector, Remote};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use super::flags::Flags;
use super::members::Members;

const SKIP_FLAG: &str = "peer-skip-client-san-verification";
/// Time for which a successful lookup counts. If lookups take longer than a handshake may, the
/// caller's next attempt passes by the result of the last.
const MAX_AGE: Duration = Duration::from_secs(60);

/// An address, and the DNS names of the certificate that was shown from there.
type AddressNames = (IpAddr, Vec<String>);

pub(super) struct AddressCheck {
    /// The file of the certificate with which this member calls.
    own_file: String,
    member_hosts: Vec<String>,
    confirmed: Mutex<SmallMap<AddressNames, Instant>>,
}

impl AddressCheck {
    /// `None` without TLS between peers, or if the flags turn the check off.
    pub(super) fn of(flags: &Flags, members: &Members) -> Option<Self> {
        let own_file = flags.text("peer-client-cert-file").or(flags.text("peer-cert-file"))?;
        let hosts = members.all.iter().map(|member| host(&member.peer_url.address).to_owned());
        (!flags.is_on(SKIP_FLAG)).then(|| Self {
            own_file: own_file.into(),
            member_hosts: hosts.collect(),
            confirmed: Mutex::default(),
        })
    }

    pub(super) fn add_to(self, connector: Connector) -> Connector {
        let check = Arc::new(self);
        connector.checking(move |remote| check.run(remote))
    }

    fn run(self: &Arc<Self>, remote: &Remote) -> Result<(), ErrorMessage> {
        // TLS has compared a dialled server with its URL, and refuses callers without a certificate.
        let Some(certificate) = remote.chain.first().filter(|_| !remote.is_dialled) else {
            return Ok(());
        };
        // Unlike etcd, a member calls itself, and so do synod's commands on its machine.
        if remote.is_local && self.is_own(certificate) {
            return Ok(());
        }
        self.compare(certificate, remote.address.ip())
    }

    /// Reads the file each time, because it may be replaced while the member runs.
    fn is_own(&self, certificate: &[u8]) -> bool {
        let file = std::fs::read(&self.own_file).unwrap_or_default();
        let mut objects = Pem::iter_from_buffer(&file).map_while(Result::ok);
        let own = objects.find(|object| object.label == "CERTIFICATE");
        own.is_some_and(|own| own.contents == certificate)
    }

    fn compare(self: &Arc<Self>, certificate: &[u8], address: IpAddr) -> Result<(), ErrorMessage> {
        let (addresses, names) = alternative_names(certificate)
            .ok_or_else(|| format!("the certificate of {address} has unreadable names"))?;
        let names_nothing = addresses.is_empty() && names.is_empty();
        if names_nothing || addresses.contains(&address) || self.resolves(&(address, names.clone()))
        {
            return Ok(());
        }
        let hosts = Vec::from_iter(addresses.iter().map(IpAddr::to_string).chain(names));
        Err(message!(
            "the certificate of {address} is for other hosts ({}): issue one for that address, or \
             set --experimental-{SKIP_FLAG}",
            hosts.join(", ").escape_debug()
        ))
    }

    /// Whether a lookup connects the address with one of the names. Blocks.
    fn resolves(self: &Arc<Self>, claim: &AddressNames) -> bool {
        let (address, names) = claim;
        let mut confirmed = lock(&self.confirmed);
        confirmed.retain(|_, at| at.elapsed() < MAX_AGE);
        if names.is_empty() || confirmed.contains_key(claim) {
            return !names.is_empty();
        }
        drop(confirmed);

        // etcd reads all names of an address, and the C library returns only one. The members' hosts
        // stand in for the others, as a pod has one name for each of its services.
        let exact = names.iter().filter(|name| !name.starts_with("*."));
        let listed = self.member_hosts.iter().filter(|host| covers(names, host));
        let hosts = SmallSet::from_iter(exact.chain(listed).cloned());

        // The lookups run in parallel, so that one which hangs does not delay a match.
        let (sender, matches) = mpsc::channel();
        for lookup in hosts.into_iter().map(Lookup::Forward).chain([Lookup::Reverse]) {
            let check = self.clone();
            let sender = sender.clone();
            let claim = (*address, names.clone());
            let look_up = move || {
                if lookup.confirms(&claim) {
                    lock(&check.confirmed).insert(claim, Instant::now());
                    sender.send(()).ok();
                }
            };
            // Without a thread a lookup counts as failed, and the caller tries again.
            std::thread::Builder::new().name("synod-lookup".into()).spawn(look_up).ok();
        }
        drop(sender);
        matches.recv().is_ok()
    }
}

enum Lookup {
    /// Finds the addresses of this host.
    Forward(String),
    /// Finds the name of the caller's address.
    Reverse,
}

impl Lookup {
    fn confirms(&self, (address, names): &AddressNames) -> bool {
        match self {
            Self::Forward(host) => (&**host, 0)
                .to_socket_addrs()
                .is_ok_and(|mut found| found.any(|found| found.ip().to_canonical() == *address)),
            Self::Reverse => {
                dns_lookup::lookup_addr(address).is_ok_and(|host| covers(names, &host))
            }
        }
    }
}

/// Whether one of a certificate's `names` stands for `host`. As in etcd, a wildcard spans any number
/// of labels.
fn covers(names: &[String], host: &str) -> bool {
    let host = host.trim_end_matches('.');
    names.iter().any(|name| match name.strip_prefix('*') {
        Some(suffix) => suffix.starts_with('.') && host.ends_with(suffix),
        None => name == host,
    })
}

/// The IP addresses and the DNS names of a certificate. Its common name does not count.
fn alternative_names(certificate: &[u8]) -> Option<(Vec<IpAddr>, Vec<String>)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let extension = certificate.subject_alternative_name().ok()?;
    let mut addresses = Vec::new();
    let mut names = Vec::new();
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match *name {
            GeneralName::DNSName(name) => names.push(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?;
                addresses.push(address.to_canonical());
            }
            GeneralName::Invalid(..) => return None,
            _ => {}
        }
    }
    Some((addresses, names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_all_hosts_below_its_domain() {
        for (name, host, expected) in [
            ("*.db.example", "m0.db.example.", true),
            ("*.db.example", "m0.pods.db.example", true),
            ("*.db.example", "db.example", false),
            ("*.db.example", "otherdb.example", false),
            ("*", "db.example", false),
            ("db.example", "db.example.", true),
            ("db.example", "m0.db.example", false),
        ] {
            assert_eq!(covers(&[name.into()], host), expected, "{name} {host}");
        }
    }
}
