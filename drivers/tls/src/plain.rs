//! The rule for callers who have not proved who they are. Every listener of synod applies it.
//!
//! | the caller is | [`Relation`] | it is served |
//! |---|---|---|
//! | the process's own user, root, or one of `local_users` | `Owner` | always |
//! | at the address of another machine's member, or of one of `trusted_hosts` | `Member` | always |
//! | anyone else, or behind a proxy | `Stranger` | only with `insecure` |
//!
//! Only `insecure` lets a process [listen beyond loopback](PlainAccess::check_listen) without TLS.
//! Once a service [demands a login](PlainAccess::protect), no stranger acts as a node.

mod hosts;
mod settings;
mod source;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::{Arc, Mutex};

use synod_error::{ErrorMessage, bail};
use synod_io::socket::{is_ambiguous, own_uid};
use synod_io::sync::lock;

use hosts::MemberHosts;
pub use settings::PlainSettings;
pub use source::Source;

use crate::{DENIED, Stream};

const AMBIGUOUS: &str =
    "which this user namespace also reports for every user that it does not map";

static INSTALLED: Mutex<Option<PlainAccess>> = Mutex::new(None);

/// The relation of an unidentified caller to this process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Relation {
    /// A local user who could read the process's files anyway, or who was named.
    Owner,
    /// Any program on the machine of a member.
    Member,
    /// Anyone else.
    Stranger,
}

/// Decides which callers are served without a proof. Clones share their state. The default serves
/// the process's own user and root.
#[derive(Clone, Debug, Default)]
pub struct PlainAccess(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    settings: PlainSettings,
    /// The uids of `local_users`.
    uids: Vec<u32>,
    members: Arc<MemberHosts>,
    /// The addresses by which the other members know this one.
    own: Mutex<Vec<IpAddr>>,
    protected: Mutex<BTreeSet<&'static str>>,
}

/// The refusal of a stranger. Its text names the ways on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{DENIED}: {}", self.reason())]
pub struct Stranger(pub Source);

impl PlainAccess {
    /// Applies these settings.
    ///
    /// # Errors
    /// If a user does not exist or cannot be recognised, or a host is malformed.
    pub fn new(settings: PlainSettings) -> Result<Self, ErrorMessage> {
        let uids = settings.uids()?;
        if let Some(uid) = uids.iter().find(|uid| is_ambiguous(**uid)) {
            bail!("local_users names the uid {uid}, {AMBIGUOUS}");
        }
        let members = Arc::new(MemberHosts::new(&settings.trusted_hosts)?);
        Ok(Self(Arc::new(Shared { settings, uids, members, ..Shared::default() })))
    }

    /// The [installed](Self::install) rule, else that of [the environment](PlainSettings::from_environment).
    pub fn current() -> Self {
        // Faulty variables open nothing. The program `synod` reports them at its start.
        let of_environment =
            || PlainSettings::from_environment().and_then(Self::new).unwrap_or_default();
        lock(&INSTALLED).get_or_insert_with(of_environment).clone()
    }

    /// Makes this the rule of the process. Call it before any listener starts.
    pub fn install(self) {
        *lock(&INSTALLED) = Some(self);
    }

    pub fn settings(&self) -> &PlainSettings {
        &self.0.settings
    }

    /// Whether strangers are served.
    pub fn is_insecure(&self) -> bool {
        self.0.settings.insecure
    }

    /// Checks an address at which a port is to serve callers without TLS or a group key.
    ///
    /// # Errors
    /// If `insecure` is not set, and other machines reach the address or the process cannot recognise
    /// its own user. `safe_way` is the advice for securing this kind of process, such as "set up TLS
    /// with `synod init`".
    pub fn check_listen(&self, address: SocketAddr, safe_way: &str) -> Result<(), ErrorMessage> {
        if self.is_insecure() {
            return Ok(());
        }
        // Such a process would refuse its owner, its peers and itself.
        let uid = own_uid();
        if is_ambiguous(uid) {
            bail!("this process has the uid {uid}, {AMBIGUOUS}; use another uid, or {safe_way}");
        }
        if address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        bail!(
            "other machines reach {address}, and nothing identifies them; {safe_way}, listen on \
             127.0.0.1, or serve everyone with --insecure or SYNOD_INSECURE=true"
        )
    }

    /// Checks the addresses of a cluster for which this process is to work without TLS. A name that
    /// cannot be resolved yet passes.
    ///
    /// # Errors
    /// If an address is beyond loopback, and `insecure` is not set.
    pub fn check_cluster(&self, addresses: &[String]) -> Result<(), ErrorMessage> {
        let is_remote = |address: &&String| {
            let mut found = address.to_socket_addrs().into_iter().flatten();
            found.any(|found| !found.ip().to_canonical().is_loopback())
        };
        if !self.is_insecure()
            && let Some(address) = addresses.iter().find(is_remote)
        {
            bail!(
                "{address} is beyond loopback, and nothing identifies that cluster; set up TLS with \
                 `synod init` and `synod join`, or trust the network with --insecure or \
                 SYNOD_INSECURE=true"
            );
        }
        Ok(())
    }

    /// Checks a server from which this process takes orders or data over `stream`. While a server
    /// is down, another user of its machine can take its port.
    ///
    /// # Errors
    /// If the stream has no TLS, and [`admit`](Self::admit) would refuse the server as a caller.
    pub fn admit_server(&self, stream: &Stream) -> Result<(), ErrorMessage> {
        let source = || match (stream.socket().local_addr(), stream.socket().peer_addr()) {
            (Ok(own), Ok(other)) => Source::of_server(own, other),
            _ => Source::Unknown,
        };
        if !stream.is_secure()
            && let Err(Stranger(source)) = self.admit(source)
        {
            bail!(
                "without TLS, this process works only for its own user and root, and the server is \
                 {source}; set up TLS with `synod init`, name further users in --local-users, or \
                 trust everyone with --insecure"
            );
        }
        Ok(())
    }

    /// Whether the caller is the process's own user, root, or one of `local_users`.
    pub fn is_owner(&self, source: Source) -> bool {
        matches!(source, Source::User(uid) if uid == 0 || uid == own_uid() || self.0.uids.contains(&uid))
    }

    /// Checks a caller of a process that has no members and no logins.
    ///
    /// # Errors
    /// If the caller is no owner, and `insecure` is not set.
    pub fn admit(&self, source: impl FnOnce() -> Source) -> Result<(), Stranger> {
        if self.is_insecure() {
            return Ok(());
        }
        let source = source();
        if self.is_owner(source) { Ok(()) } else { Err(Stranger(source)) }
    }

    /// The caller's relation to this process. May wait a moment for the addresses of members' names.
    pub async fn relation(&self, source: Source) -> Relation {
        // While strangers have all rights, a slow resolver must not delay them.
        let may_wait = !self.admits_as_node(Relation::Stranger);
        match source {
            _ if self.is_owner(source) => Relation::Owner,
            Source::Host(ip) if self.0.members.contains(ip, may_wait).await => Relation::Member,
            Source::User(_)
            | Source::Unmapped
            | Source::Host(_)
            | Source::Proxy
            | Source::Unknown => Relation::Stranger,
        }
    }

    /// Whether such a caller may use the protocol and the routes of nodes, which give all data.
    pub fn admits_as_node(&self, relation: Relation) -> bool {
        relation != Relation::Stranger || self.is_insecure() && !self.protects_any()
    }

    /// Sets the function that lists the other members' addresses, as `host:port`.
    pub fn follow_members(&self, addresses: impl Fn() -> Vec<String> + Send + Sync + 'static) {
        self.0.members.follow(Box::new(addresses));
    }

    /// Sets the function that lists further hosts of members, in the form of `trusted_hosts`. It is
    /// for a service that knows of members before they have joined.
    pub fn follow_listed_hosts(&self, hosts: impl Fn() -> Vec<String> + Send + Sync + 'static) {
        self.0.members.follow_listed(Box::new(hosts));
    }

    /// Sets the addresses by which the other members know this one.
    pub fn call_from(&self, own: Vec<IpAddr>) {
        *lock(&self.0.own) = own;
    }

    /// The address to which a plain connection to `target` must be bound. A machine with several
    /// addresses would otherwise call a member from one that this member takes for a stranger's.
    pub(crate) fn source_for(&self, target: SocketAddr) -> Option<IpAddr> {
        if target.ip().is_loopback() || self.admits_as_node(Relation::Stranger) {
            return None;
        }
        let is_usable = |ip: &IpAddr| !ip.is_loopback() && ip.is_ipv4() == target.is_ipv4();
        let own = Vec::from_iter(lock(&self.0.own).iter().copied().filter(is_usable));
        if own.is_empty() || !self.0.members.is_member(target.ip()) {
            return None;
        }

        // Connecting a UDP socket sends nothing, and shows the address that the kernel would choose.
        let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let probe = UdpSocket::bind(any).ok()?;
        let chosen = probe.connect(target).and_then(|()| probe.local_addr()).ok()?.ip();
        if own.contains(&chosen) {
            return None;
        }
        // Behind NAT, the machine does not have its listed address.
        own.into_iter().find(|ip| UdpSocket::bind((*ip, 0)).is_ok())
    }

    /// Records whether a login guards the data of `service`.
    pub fn protect(&self, service: &'static str, is_protected: bool) {
        let mut protected = lock(&self.0.protected);
        if is_protected {
            protected.insert(service);
        } else {
            protected.remove(service);
        }
    }

    /// Whether a login guards the data of any service.
    pub fn protects_any(&self) -> bool {
        !lock(&self.0.protected).is_empty()
    }
}

impl Stranger {
    /// The text after [`DENIED`].
    pub fn reason(&self) -> String {
        let source = self.0;
        let way_in = match source {
            Source::Host(_) => "start the server with SYNOD_TRUSTED_HOSTS to name further machines",
            Source::User(_) | Source::Unmapped | Source::Proxy => {
                "start the server with SYNOD_LOCAL_USERS to name further users"
            }
            Source::Unknown => {
                "open the link with a token that `synod ui`, `synod lab` or the job prints in a \
                 terminal if this is a browser outside the server's system (as under WSL)"
            }
        };
        format!(
            "without TLS, the server serves only its own user and root, and the caller is {source}; \
             call as one of those, {way_in}, set up TLS and users with `synod init`, give the \
             service a password, or start the server with SYNOD_INSECURE=true"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(insecure: bool) -> PlainAccess {
        let local_users = vec!["5555".into()];
        let trusted_hosts = vec!["192.0.2.9".into(), "198.51.100.0/24".into()];
        let access = PlainAccess::new(PlainSettings { insecure, local_users, trusted_hosts });
        let access = access.unwrap();
        access.follow_members(|| vec!["192.0.2.2:7201".into(), "[2001:db8::2]:7201".into()]);
        access
    }

    #[tokio::test]
    async fn only_named_users_and_hosts_are_no_strangers() {
        let host = |ip: &str| Source::Host(ip.parse().unwrap());
        for (source, expected) in [
            (Source::User(0), Relation::Owner),
            (Source::User(own_uid()), Relation::Owner),
            (Source::User(5555), Relation::Owner),
            (Source::User(5556), Relation::Stranger),
            (host("192.0.2.2"), Relation::Member),
            (host("2001:db8::2"), Relation::Member),
            (host("192.0.2.9"), Relation::Member),
            (host("198.51.100.255"), Relation::Member),
            (host("198.51.101.0"), Relation::Stranger),
            (host("192.0.2.3"), Relation::Stranger),
            (Source::Unmapped, Relation::Stranger),
            (Source::Proxy, Relation::Stranger),
            (Source::Unknown, Relation::Stranger),
        ] {
            assert_eq!(access(false).relation(source).await, expected, "{source}");
            assert_eq!(access(false).admit(|| source).is_ok(), expected == Relation::Owner);
            assert_eq!(access(true).admit(|| source), Ok(()));
        }
    }

    #[test]
    fn a_login_keeps_strangers_from_acting_as_nodes() {
        assert!(!access(false).admits_as_node(Relation::Stranger));
        let open = access(true);
        assert!(open.admits_as_node(Relation::Stranger));
        open.protect("redis", true);
        assert!(!open.admits_as_node(Relation::Stranger) && open.admits_as_node(Relation::Member));
    }

    #[test]
    fn only_loopback_needs_no_setting() {
        let check = |insecure, at: &str| access(insecure).check_listen(at.parse().unwrap(), "");
        for address in ["127.0.0.2:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(check(false, address).is_ok(), "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
            assert!(check(false, address).is_err() && check(true, address).is_ok(), "{address}");
        }
    }
}
