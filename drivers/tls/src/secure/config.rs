//! Builds rustls configurations from files. Every error names its file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
    WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CipherSuite, ClientConfig, InconsistentKeys, RootCertStore, ServerConfig,
    SupportedProtocolVersion,
};
use synod_error::ErrorMessage;
use synod_io::clock;

use super::any_node::AnyNode;
use super::error::{Defect, Error};
use super::screen::{Screen, Screened, Unverified};
use super::texts::{Pair, Texts, all, check_unencrypted, describe, revoked_serials};
use super::{Usage, der, issuing, version_1};
use crate::{Certificate, Files, NODE, Pem, Policy, worker_service};

/// The name of HTTP/2 in ALPN (RFC 9113, section 3.2).
pub(super) const HTTP2: &[u8] = b"h2";

/// The rustls configurations for new connections.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    /// For a node: the server configuration, and the verifier for client and node certificates.
    pub(super) server: Option<(Arc<ServerConfig>, Arc<dyn ClientCertVerifier>)>,
    /// The verifier for the certificates of servers.
    servers: Arc<dyn ServerCertVerifier>,
    own: Option<CertificateDer<'static>>,
    public: Option<CertificateDer<'static>>,
    /// The authorities, and all certificates in this side's chains.
    pub(super) chains: Vec<Link>,
    pub(super) revoked: usize,
}

/// A certificate on which this side depends.
pub(super) struct Link {
    pub(super) certificate: Certificate,
    pub(super) is_authority: bool,
    /// For a certificate that renews itself: the time from which its renewal is overdue.
    pub(super) overdue_at: Option<SystemTime>,
}

impl Configs {
    pub(super) fn of(
        files: &Files,
        texts: &Texts,
        (usage, policy): (Usage, &Policy),
        screen: &Arc<Screen>,
    ) -> Result<Self, Error> {
        let mut chains = Vec::new();
        let mut roots = RootCertStore::empty();
        let ca = texts.ca.clone()?;
        let listed: Vec<CertificateDer<'_>> = all(&files.ca, &ca, "certificate")?;
        for root in &listed {
            let certificate = describe(&files.ca, root)?;
            chains.push(Link { certificate, is_authority: true, overdue_at: None });
            roots.add(root.clone()).map_err(|error| unusable(error).of(&files.ca))?;
        }
        let roots = Arc::new(roots);
        let lenient = Policy { accepts_version_1: true, accepts_pinned: true, ..Policy::default() };
        let has_roster = Screen::is_roster(&ca);
        let provider = provider(policy);
        let mut trust = Trust { provider, roots, listed, has_roster, usage, policy };
        if usage == Usage::Client && ca.starts_with(Pem::ANY_HOST.as_bytes()) {
            (trust.usage, trust.policy) = (Usage::Peer, &lenient);
        }

        let mut lists: Vec<CertificateRevocationListDer<'_>> = Vec::new();
        let mut serials = BTreeSet::new();
        match &files.revoked {
            // rustls cannot parse lists of version 1.
            Some(path) if policy.revokes_by_serial => {
                serials = revoked_serials(path, &texts.revoked.clone()?)?;
            }
            Some(path) => lists = all(path, &texts.revoked.clone()?, "revocation list")?,
            None => {}
        }
        let revoked = lists.iter().filter_map(|list| der::revoked(list)).flatten().count();
        let revoked = revoked + serials.len();
        let (servers, clients) = trust
            .verifiers(lists, policy.clone())
            .map_err(|defect| defect.of(files.revoked.as_ref().unwrap_or(&files.ca)))?;
        let servers: Arc<dyn ServerCertVerifier> = match usage {
            Usage::Unverified => Arc::new(Unverified { verifier: servers }),
            _ => Arc::new(Screened {
                verifier: servers,
                screen: screen.clone(),
                serials: serials.clone(),
            }),
        };

        let mut load = |paths, pair: &Result<Pair, Error>| trust.load(paths, pair, &mut chains);
        let own = load(&files.own, &texts.own)?;
        let outgoing = load(&policy.outgoing, &texts.outgoing)?.or_else(|| own.clone());
        let public = load(&policy.public, &texts.public)?;
        if let (Usage::Node | Usage::Peer, Some(own), Some(outgoing)) = (usage, &own, &outgoing) {
            trust.check_node(own, outgoing)?;
        }

        let clients: Arc<dyn ClientCertVerifier> = match usage {
            Usage::Server { asks_for_certificates: false } => {
                WebPkiClientVerifier::no_client_auth()
            }
            _ => Arc::new(Screened { verifier: clients, screen: screen.clone(), serials }),
        };
        let server = match (usage, &own) {
            (Usage::Client | Usage::Unverified, _) => None,
            (_, Some(own)) => Some((trust.server(clients.clone(), own, public.as_ref())?, clients)),
            (_, None) => return Err(Error::NoOwnCertificate),
        };
        let client = trust.client(servers.clone(), outgoing.as_ref())?;
        let [own, public] = [own, public].map(|own| own.map(|own| own.key.cert[0].clone()));
        Ok(Self { client, server, servers, own, public, chains, revoked })
    }

    pub(super) fn has_public_for(&self, host: &str) -> bool {
        self.public.as_ref().is_some_and(|public| is_for(public, host))
    }

    pub(super) fn is_for(&self, host: &str) -> bool {
        self.own.as_ref().is_some_and(|own| is_for(own, host))
    }

    /// Checks that a node would accept this chain from a server that it dials.
    pub(super) fn check_server(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        check_server(&*self.servers, chain, UnixTime::now())
    }

    /// Applies `policy` to the chain of a caller, which the handshake has verified.
    pub(super) fn check_caller(
        &self,
        chain: &[CertificateDer<'_>],
        policy: &Policy,
    ) -> Result<(), &'static str> {
        if !is_allowed(chain.first(), policy) {
            return Err("its certificate has none of the allowed names");
        }
        if policy.requires_server_usage && self.check_server(chain).is_err() {
            return Err("its certificate is a client's: that of a peer needs serverAuth too");
        }
        Ok(())
    }
}

fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let both = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(host).ok());
    both.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
}

/// Whether the other side's certificate has the names that `policy` demands.
pub(super) fn is_allowed(certificate: Option<&CertificateDer<'_>>, policy: &Policy) -> bool {
    let Policy { allowed_names: names, allowed_hosts: hosts, .. } = policy;
    let has_name = |own| der::certificate(own).is_some_and(|own| names.contains(&own.name));
    let has_host = |own| hosts.iter().any(|host| is_for(own, host));
    (names.is_empty() || certificate.is_some_and(|own| has_name(own)))
        && (hosts.is_empty() || certificate.is_some_and(has_host))
}

fn check_server(
    nodes: &dyn ServerCertVerifier,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let (own, above) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    let any = ServerName::try_from(NODE).expect("it is a name");
    nodes.verify_server_cert(own, above, &any, &[], now).map(drop)
}

fn unusable(error: impl std::fmt::Display) -> Defect {
    Defect::Unusable(ErrorMessage::new(error))
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange")]
fn provider(policy: &Policy) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    provider.cipher_suites.retain(|suite| {
        let allowed =
            if suite.tls13().is_some() { &policy.tls13_suites } else { &policy.tls12_suites };
        // rustls has names of its own for the suites of TLS 1.3.
        let name = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
        allowed.as_ref().is_none_or(|allowed| allowed.contains(&name))
    });
    // The cheapest of the three, on processors that know AES.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// A certificate chain of this side with its key, and the file of the chain.
#[derive(Clone)]
struct Own<'a> {
    path: &'a Path,
    key: Arc<CertifiedKey>,
}

/// Presents the public certificate to clients that ask for one of its names. Nodes dial each other
/// at the same ports, so the names in the node's own certificate always get that one.
#[derive(Debug)]
struct ByName {
    own: Arc<CertifiedKey>,
    public: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_asked =
            |key: &CertifiedKey| hello.server_name().is_some_and(|name| is_for(&key.cert[0], name));
        let public = self.public.as_ref().filter(|public| is_asked(public) && !is_asked(&self.own));
        Some(public.unwrap_or(&self.own).clone())
    }
}

/// The trusted authorities, and the rules under which they are used.
struct Trust<'a> {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    /// The certificates from which `roots` was built.
    listed: Vec<CertificateDer<'static>>,
    has_roster: bool,
    usage: Usage,
    policy: &'a Policy,
}

type Verifiers = (Arc<dyn ServerCertVerifier>, Arc<dyn ClientCertVerifier>);

impl Trust<'_> {
    /// Parses a chain and its key, if they are configured, and adds the chain to `chains`.
    fn load<'a>(
        &self,
        paths: &'a Option<(PathBuf, PathBuf)>,
        pair: &Result<Pair, Error>,
        chains: &mut Vec<Link>,
    ) -> Result<Option<Own<'a>>, Error> {
        let Some((path, key_path)) = paths else { return Ok(None) };
        let [chain, key] = pair.as_ref().map_err(Error::clone)?;
        let chain: Vec<CertificateDer<'_>> = all(path, chain, "certificate")?;
        for (place, link) in chain.iter().enumerate() {
            let certificate = describe(path, link)?;

            // A renewal is due after half of the lifetime.
            let issued_at = issuing::issued_at(link).filter(|_| self.has_roster && place == 0);
            let lifetime = issued_at.and_then(|at| certificate.expires.duration_since(at).ok());
            let overdue_at = lifetime.map(|lifetime| certificate.expires - lifetime / 4);
            chains.push(Link { certificate, is_authority: place > 0, overdue_at });
        }
        let version_1_key = der::version_1(&chain[0]).map(|own| own.encoded_key_info.to_vec());
        if version_1_key.is_some() && !self.policy.accepts_version_1 {
            return Err(Defect::Version1.of(path));
        }

        check_unencrypted(key_path, key)?;
        let key: PrivateKeyDer<'_> = all(key_path, key, "unencrypted private key")?.remove(0);
        let key = self.provider.key_provider.load_private_key(key);
        let key = key.map_err(|_| Defect::UnsupportedKey.of(key_path))?;
        let both = CertifiedKey::new(chain, key);
        let matched = match version_1_key {
            Some(listed) if both.key.public_key().is_some_and(|own| *own == *listed) => Ok(()),
            Some(_) => Err(InconsistentKeys::KeyMismatch.into()),
            None => both.keys_match(),
        };
        matched.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => Defect::WrongKey(path.clone()).of(key_path),
            error => Defect::Refused(error).of(path),
        })?;
        Ok(Some(Own { path, key: Arc::new(both) }))
    }

    /// An authority that has no list has revoked nothing. A node that is dialled must have the
    /// names that `names` allows.
    fn verifiers(
        &self,
        lists: Vec<CertificateRevocationListDer<'static>>,
        names: Policy,
    ) -> Result<Verifiers, Defect> {
        // Revocation lists cannot be checked for the additional certificates.
        let is_lenient = self.policy.accepts_version_1 && lists.is_empty();
        let servers =
            WebPkiServerVerifier::builder_with_provider(self.roots.clone(), self.provider.clone());
        let servers = servers.with_crls(lists.clone()).allow_unknown_revocation_status().build();
        let clients =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), self.provider.clone());
        // Without hints a client shows the certificate that it has, and learns what is wrong with it.
        let clients =
            clients.with_crls(lists).allow_unknown_revocation_status().clear_root_hint_subjects();
        let is_required = self.usage == Usage::Peer || self.policy.requires_certificate;
        let clients = if is_required { clients } else { clients.allow_unauthenticated() }.build();
        let both = servers.and_then(|servers| Ok((servers, clients?)));
        let (servers, mut clients) = both.map_err(unusable)?;

        let lenient = is_lenient.then(|| {
            Arc::new(version_1::Verifier {
                others: clients.clone(),
                servers: self.policy.accepts_server_usage.then(|| servers.clone()),
                roots: self.roots.clone(),
                pinned: if self.policy.accepts_pinned { self.listed.clone() } else { Vec::new() },
                algorithms: self.provider.signature_verification_algorithms,
            })
        });
        if let Some(lenient) = &lenient {
            clients = lenient.clone();
        }
        let accepts_any_name = match self.usage {
            Usage::Client | Usage::Unverified | Usage::Server { .. } => {
                return Ok((servers, clients));
            }
            Usage::Node => false,
            Usage::Peer => true,
        };
        let has_workers = self.has_roster;
        let nodes =
            AnyNode { verifier: servers, lenient, accepts_any_name, has_workers, policy: names };
        Ok((Arc::new(nodes), clients))
    }

    /// Checks that other nodes would accept `own` from a server, and `outgoing` from a client.
    fn check_node(&self, own: &Own<'_>, outgoing: &Own<'_>) -> Result<(), Error> {
        let Certificate { name, expires, .. } = describe(own.path, &own.key.cert[0])?;
        let is_worker = self.has_roster && worker_service(&name).is_some();
        if name != NODE && !is_worker && self.usage == Usage::Node {
            return Err(Defect::NotOfNode(name).of(own.path));
        }

        // A machine with a roster renews an expired certificate once it runs.
        let now = if self.has_roster {
            clock::now().min(clock::since_epoch(expires))
        } else {
            clock::now()
        };
        let now = UnixTime::since_unix_epoch(now);

        // The allowed names are those of the other nodes, and need not include this one.
        let verifiers = self.verifiers(Vec::new(), Policy::default());
        let (nodes, clients) = verifiers.map_err(|defect| defect.of(own.path))?;
        if !is_worker {
            let verified = check_server(&*nodes, &own.key.cert, now);
            verified.map_err(|error| Defect::Refused(error).of(own.path))?;
        }
        let chain = &outgoing.key.cert;
        let verified = clients.verify_client_cert(&chain[0], &chain[1..], now);
        verified.map(drop).map_err(|error| Defect::Refused(error).of(outgoing.path))
    }

    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let tls13 = (!self.policy.refuses_tls13).then_some(&TLS13);
        let tls12 = (!self.policy.refuses_tls12).then_some(&TLS12);
        tls13.into_iter().chain(tls12).collect()
    }

    /// No session is resumed: each connection shows a certificate that counts now.
    fn server(
        &self,
        clients: Arc<dyn ClientCertVerifier>,
        own: &Own<'_>,
        public: Option<&Own<'_>>,
    ) -> Result<Arc<ServerConfig>, Error> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder =
            builder.with_protocol_versions(&self.versions()).map_err(|_| Error::NoCipherSuite)?;
        let keys = ByName { own: own.key.clone(), public: public.map(|public| public.key.clone()) };
        let mut config =
            builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(keys));
        (config.session_storage, config.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);

        // In order of preference. At a port that it shares, only the etcd API speaks HTTP/2, so a
        // browser must not get that. gRPC's libraries offer nothing else, but proxies offer both.
        config.alpn_protocols = vec![b"http/1.1".into(), b"http/1.0".into(), HTTP2.into()];
        config.alpn_protocols.rotate_right(self.policy.prefers_http2.into());
        Ok(Arc::new(config))
    }

    fn client(
        &self,
        servers: Arc<dyn ServerCertVerifier>,
        own: Option<&Own<'_>>,
    ) -> Result<Arc<ClientConfig>, Error> {
        // TLS 1.2 is for other programs. Every node has TLS 1.3, which also hides the certificates.
        let versions = if self.usage == Usage::Node { vec![&TLS13] } else { self.versions() };
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder =
            builder.with_protocol_versions(&versions).map_err(|_| Error::NoCipherSuite)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(servers);
        let mut config = match own {
            Some(own) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.key.clone())))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}
