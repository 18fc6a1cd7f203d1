//! Protects the quorum port and the election port under `serve`: decides who is a server.
//!
//! | settings | a server is whoever |
//! |---|---|
//! | none | is this server's user or root on this machine, or calls from [an address](crate::sources) of a listed server |
//! | `sslQuorum` | has a trusted certificate that is valid for its address |
//! | `quorum.auth.*` | has a key that is derived from a password of `QuorumServer` |
//! | both | has such a certificate, and a proof of such a password in its chain |
//!
//! Any other caller is untrusted, and gets no link and no right. The commands on a server's machine
//! use a private copy of that server's certificates.

use std::io::Write;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ring::signature::{Ed25519KeyPair, KeyPair};
use ring::{hmac, pbkdf2};
use synod_cluster::config::{Node, Setting, TlsSettings};
use synod_error::{ErrorMessage, bail, message};
use synod_io::file::{PRIVATE_MODE, Replacement};
use synod_io::sync::lock;
use synod_tls::{Connector, Files, Mode, Pem, PlainAccess, Policy, Remote, Tls, address};
use synod_zookeeper_core::ensemble::Ensemble;

use crate::host::Host;
use crate::settings::{ClientAuth, PortTls, Settings};
use crate::stores::{self, Cached, Contents, Passwords};
use crate::{NAME, hosts, jaas, sources};

/// The files in `dataDir` for the commands on this machine.
const CA_FILE: &str = "synod-ca.pem";
const KEY_FILE: &str = "synod-key.pem";

/// Every caller sees a value that is derived from the password, so each guess must be costly.
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// The hosts of the servers that the replicated state lists. The list is global because the
/// process's connector is, which exists before that state.
static REPLICATED_HOSTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

type Secret = [u8; 32];

/// The contents of the key store and the trust store, and the users with their passwords.
type Inputs = (Option<(Contents, Option<Contents>)>, Vec<(String, String)>);

struct Credentials {
    pem: Pem,
    /// The first certificate of the chain, in DER.
    own: Vec<u8>,
    /// One secret for each accepted login. The first is this server's.
    secrets: Vec<Secret>,
    /// The certificates of servers that have only their login so far, in DER.
    derived: Vec<Vec<u8>>,
}

struct Links {
    settings: Settings,
    unwritten: Passwords,
    /// This server's election port, once the node runs.
    election_port: Option<u16>,
    decoded: Cached<Inputs, Result<Arc<Credentials>, ErrorMessage>>,
    /// The last credentials that could be decoded.
    current: Mutex<Option<Arc<Credentials>>>,
}

/// Checks the certificates and logins of a server that has not started, and writes nothing. Returns
/// the table `[tls]` for commands on its machine.
pub fn check_links(
    settings: &[Setting],
    unwritten: &Passwords,
) -> Result<Option<TlsSettings>, ErrorMessage> {
    let own = settings.iter().filter_map(|setting| setting.entry_of(NAME));
    let table = own.map(|(key, value)| (key, serde_json::json!(value)));
    let settings: Settings = serde_json::from_value(table.collect()).map_err(ErrorMessage::new)?;
    settings.load_tls_with(unwritten.clone())?;

    let connector = Links::open(settings, unwritten.clone(), None)?;
    // While plain links are accepted, some servers may not have TLS yet.
    let commands = connector.tls().filter(|tls| tls.mode() == Mode::Require).map(|_| TlsSettings {
        ca: CA_FILE.into(),
        cert: Some(KEY_FILE.into()),
        key: Some(KEY_FILE.into()),
        revoked: None,
        accept_plain: false,
    });
    Ok(commands)
}

/// The connector of a node that runs under `serve`.
pub(crate) fn connector(file: &Node) -> Result<Option<Connector>, ErrorMessage> {
    let settings = Settings::of(file)?;
    if settings.ensemble().is_none() || file.tls.is_some() {
        return Ok(None);
    }
    let port = file.me().client.rsplit(':').next().and_then(|port| port.parse().ok());
    Links::open(settings, Passwords::new(), port).map(Some)
}

/// Follows the servers that were added since this one has started. Never returns.
pub(crate) async fn follow(host: &Host) {
    while host.settings.ensemble().is_some() {
        let listed = Ensemble::of(&host.shared.lock().server.state().tree);
        let mut hosts = Vec::from_iter(listed.members.into_values().map(|member| member.host));
        // After a restart, the log knows its members before the tree is current.
        let status = host.shared.log().status();
        let contacts = status.log.members.iter().filter_map(|member| member.contact.as_ref());
        hosts.extend(contacts.map(|contact| address::host(&contact.address).to_owned()));
        hosts.extend(host.placement.hosts());
        *lock(&REPLICATED_HOSTS) = hosts;
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
    std::future::pending::<()>().await;
}

impl Links {
    fn open(
        settings: Settings,
        unwritten: Passwords,
        election_port: Option<u16>,
    ) -> Result<Connector, ErrorMessage> {
        let (decoded, current) = (Cached::new(), Mutex::default());
        let links = Arc::new(Self { settings, unwritten, election_port, decoded, current });
        let modes = [links.settings.quorum_tls, links.settings.quorum_login];
        let connector = match modes {
            [PortTls::Off, PortTls::Off] => Connector::default(),
            _ if modes.contains(&PortTls::Require) => Connector::new(links.tls(Mode::Require)?),
            _ => Connector::new(links.tls(Mode::Accept)?),
        };
        if election_port.is_some() {
            // The node's own rule for callers without TLS must know the same servers.
            let links = links.clone();
            PlainAccess::current().follow_listed_hosts(move || links.plain_servers());
        }
        Ok(connector.checking(move |remote| links.check(remote)))
    }

    fn tls(self: &Arc<Self>, mode: Mode) -> Result<Tls, ErrorMessage> {
        let settings = &self.settings;
        let (names, policy) = match settings.quorum_tls {
            PortTls::Off => {
                let name = PathBuf::from("the login between servers");
                let own = Some((name.clone(), name.clone()));
                (Files { own, ..Files::trusting(name) }, Policy::default())
            }
            PortTls::Accept | PortTls::Require => {
                let stores = settings.quorum_stores()?;
                let mut policy = stores.policy;
                // ZooKeeper then never uses a server's certificate as that of a client.
                policy.accepts_server_usage = settings.quorum_tls_client_auth != ClientAuth::Need;
                (stores.names, policy)
            }
        };
        let links = self.clone();
        Tls::peer_from(names, mode, policy, move || links.load()).map_err(ErrorMessage::new)
    }

    /// Reads the files, and decodes them if they have changed. The node does this every second.
    fn load(&self) -> Result<Pem, ErrorMessage> {
        let settings = &self.settings;
        let stores = match settings.quorum_tls {
            PortTls::Off => None,
            PortTls::Accept | PortTls::Require => {
                Some(settings.quorum_stores()?.read(&self.unwritten)?)
            }
        };
        let logins = match (settings.quorum_login, &settings.sasl_file) {
            (PortTls::Off, _) => Vec::new(),
            (_, Some(file)) => jaas::quorum_logins(file, &settings.quorum_login_sections)?,
            (_, None) => bail!("the login between servers needs a JAAS file"),
        };
        // A check before the start sends nothing, and can save the time.
        let rounds = if self.election_port.is_some() { ROUNDS } else { NonZeroU32::MIN };
        let credentials = self.decoded.get((stores, logins), |inputs| {
            let credentials = Arc::new(Credentials::of(inputs, rounds, settings)?);
            self.share(&credentials.pem);
            Ok(credentials)
        })?;
        Ok(lock(&self.current).insert(credentials).pem.clone())
    }

    /// Writes the files for the commands on this machine. The server itself does not need them.
    fn share(&self, pem: &Pem) {
        let Some(dir) = self.election_port.and(self.settings.data_dir.as_ref()) else { return };
        let authorities = format!("{}{}", Pem::ANY_HOST, pem.authorities);
        for (name, text) in
            [(CA_FILE, authorities), (KEY_FILE, pem.chain.clone() + "\n" + &pem.key)]
        {
            if let Err(why) = write_private(&dir.join(name), &text) {
                tracing::warn!("cannot write {name}, which `synod doctor` needs: {why}");
            }
        }
    }

    fn listed_hosts(&self) -> Vec<String> {
        let own = self.settings.ensemble().unwrap_or_default().members.into_values();
        let mut hosts = lock(&REPLICATED_HOSTS).clone();
        hosts.extend(own.map(|member| member.host));
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// The hosts and networks from which a server without TLS may call.
    fn plain_servers(&self) -> Vec<String> {
        let mut hosts = self.listed_hosts();
        hosts.iter_mut().for_each(|host| *host = host.trim_matches(['[', ']']).to_owned());
        hosts.extend(self.settings.server_networks.iter().map(ToString::to_string));
        hosts.extend(sources::networks());
        hosts.extend_from_slice(&PlainAccess::current().settings().trusted_hosts);
        hosts
    }

    /// Returns the reason why the other side is no server.
    fn check(&self, remote: &Remote) -> Result<(), ErrorMessage> {
        let (settings, address) = (&self.settings, remote.address.ip());
        let Some((certificate, others)) = remote.chain.split_first() else {
            // The node's own rule decides among the users of this machine.
            let is_server = remote.is_local || hosts::includes(&self.plain_servers(), address);
            return is_server.then_some(()).ok_or_else(|| {
                message!(
                    "{address} is no listed server: run commands on a server's machine; admit a \
                     server by its line in all files, by sslQuorum or quorum.auth, or by \
                     synod.zookeeper.server_networks"
                )
            });
        };
        // The handshake has verified a key that is derived from a password.
        if settings.quorum_tls == PortTls::Off {
            return Ok(());
        }

        let credentials = lock(&self.current).clone().expect("TLS has loaded the credentials");
        if credentials.derived.contains(certificate) {
            return Ok(());
        }
        let is_proven = |secret| {
            let key = Ed25519KeyPair::from_seed_unchecked(&proof_seed(secret, certificate));
            let key = key.expect("every seed is valid");
            let key = key.public_key().as_ref();
            others.iter().any(|proof| proof.windows(key.len()).any(|bytes| bytes == key))
        };
        if settings.quorum_login == PortTls::Require && !credentials.secrets.iter().any(is_proven) {
            bail!("{address} has no user and password of the section QuorumServer");
        }

        let verifies_host = match remote.is_dialled {
            true => settings.quorum_verifies_servers,
            false => settings.quorum_verifies_callers,
        };
        // The server calls itself, and so do the commands on its machine, at any of its addresses.
        let is_own = remote.is_local
            && *certificate == credentials.own
            && (!remote.is_dialled || Some(remote.address.port()) == self.election_port);
        if !verifies_host || is_own {
            return Ok(());
        }
        let named = hosts::named_in(certificate, &self.listed_hosts());
        hosts::includes(&named, address).then_some(()).ok_or_else(|| {
            message!(
                "the certificate of {address} is for other hosts ({}); see \
                 ssl.quorum.hostnameVerification",
                named.join(", ").escape_debug()
            )
        })
    }
}

impl Credentials {
    fn of(
        (stores, logins): &Inputs,
        rounds: NonZeroU32,
        settings: &Settings,
    ) -> Result<Self, ErrorMessage> {
        let derive = |(user, password): &(String, String)| {
            let (salt, mut secret) = (format!("synod zookeeper quorum {user}"), Secret::default());
            let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
            pbkdf2::derive(algorithm, rounds, salt.as_bytes(), password.as_bytes(), &mut secret);
            secret
        };
        let secrets = Vec::from_iter(logins.iter().map(derive));
        let Some((keys, trust)) = stores else {
            let pem = Pem::of_group(&secrets)?;
            return Ok(Self { pem, own: Vec::new(), secrets, derived: Vec::new() });
        };

        let mut pem = stores::decode(keys, trust.as_ref())?;
        let own = first_certificate(&pem);

        // The proof travels as an unused certificate of the chain. It is derived from the first one,
        // whose key the handshake verifies, so a copy of it is useless to anybody else.
        if let Some(secret) = secrets.first() {
            pem.chain += "\n";
            pem.chain += &Pem::of_group(&[proof_seed(secret, &own)])?.chain;
        }

        // `portUnification` admits servers that have no `sslQuorum` yet. With a login they do speak
        // TLS, and trust only its certificates, so this server shows one until it has `sslQuorum`.
        let mut derived = Vec::new();
        if settings.quorum_tls == PortTls::Accept && !secrets.is_empty() {
            for secret in &secrets {
                derived.push(first_certificate(&Pem::of_group(&[*secret])?));
            }
            let group = Pem::of_group(&secrets)?;
            pem.authorities = format!("{}\n{}", pem.authorities, group.authorities);
            if !settings.quorum_shows_store {
                (pem.chain, pem.key) = (group.chain, group.key);
            }
        }
        Ok(Self { pem, own, secrets, derived })
    }
}

/// Empty if the chain has no certificate. TLS reports that, with the name of its file.
fn first_certificate(pem: &Pem) -> Vec<u8> {
    let objects = x509_parser::pem::Pem::iter_from_buffer(pem.chain.as_bytes());
    let first = objects.map_while(Result::ok).find(|object| object.label == "CERTIFICATE");
    first.map(|object| object.contents).unwrap_or_default()
}

fn proof_seed(secret: &Secret, certificate: &[u8]) -> Secret {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), certificate);
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// A restart changes no file as a rule, so that it works on a full disk.
pub(crate) fn write_private(path: &Path, text: &str) -> std::io::Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let replacement = Replacement::create(path, PRIVATE_MODE)?;
    replacement.file().write_all(text.as_bytes())?;
    replacement.commit().map(drop)
}
