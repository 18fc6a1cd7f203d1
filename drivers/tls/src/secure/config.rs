//! Builds rustls configurations from files. Every error names its file.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CipherSuite, ClientConfig, Error, InconsistentKeys, RootCertStore, ServerConfig,
    SupportedProtocolVersion,
};
use synod_error::{ErrorMessage, message};

use super::any_node::AnyNode;
use super::{Usage, der, explain, version_1};
use crate::{Certificate, Files, NODE, Pem, Policy};

/// Maximum size of a file. A revocation list of this size names 100,000 certificates.
const MAX_BYTES: u64 = 8 << 20;

/// The name of HTTP/2 in ALPN (RFC 9113, section 3.2).
pub(super) const HTTP2: &[u8] = b"h2";

const NO_SUITE: &str = "the allowed TLS versions and cipher suites leave no cipher suite";

/// The contents of the files; empty for a file that is not configured.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Texts {
    ca: Vec<u8>,
    /// A certificate chain and its key.
    own: [Vec<u8>; 2],
    outgoing: [Vec<u8>; 2],
    revoked: Vec<u8>,
}

impl Texts {
    pub(super) fn in_memory(Pem { authorities, chain, key }: Pem) -> Self {
        let own = [chain.into(), key.into()];
        Self { ca: authorities.into(), own, outgoing: Default::default(), revoked: Vec::new() }
    }

    pub(super) fn read(files: &Files, policy: &Policy) -> Result<Self, ErrorMessage> {
        let pair = |paths: &Option<(PathBuf, PathBuf)>| match paths {
            Some((certificate, key)) => Ok::<_, ErrorMessage>([read(certificate)?, read(key)?]),
            None => Ok(Default::default()),
        };
        Ok(Self {
            ca: read(&files.ca)?,
            own: pair(&files.own)?,
            outgoing: pair(&policy.outgoing)?,
            revoked: files.revoked.as_deref().map_or(Ok(Vec::new()), read)?,
        })
    }
}

/// Reads a file, without a leading byte order mark.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, ErrorMessage> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 > MAX_BYTES => Err(about(path, "it has more than 8 MiB")),
        Ok(_) => Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).into()),
        Err(error) => Err(message!("cannot read {}: {error}", path.display())),
    }
}

pub(super) fn about(path: &Path, why: impl Display) -> ErrorMessage {
    message!("{}: {why}", path.display())
}

/// Parses all PEM objects of one kind. Fails if there are none.
pub(super) fn all<T: PemObject>(
    path: &Path,
    text: &[u8],
    what: &str,
) -> Result<Vec<T>, ErrorMessage> {
    let all: Result<Vec<T>, _> = T::pem_slice_iter(text).collect();
    let all = all.map_err(|error| about(path, format!("it is damaged: {error}")))?;
    if all.is_empty() { Err(about(path, format!("it has no {what} in PEM"))) } else { Ok(all) }
}

pub(super) fn describe(path: &Path, certificate: &[u8]) -> Result<Certificate, ErrorMessage> {
    der::certificate(certificate).ok_or_else(|| about(path, "a certificate in it is damaged"))
}

/// Refuses a key that has a passphrase, in the PEM of PKCS #8 or in the older one of OpenSSL.
pub(super) fn check_unencrypted(path: &Path, key: &[u8]) -> Result<(), ErrorMessage> {
    let text = String::from_utf8_lossy(key);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        let why = "the key is encrypted, and synod asks for no passphrase; decrypt it with `openssl pkey -in FILE \
                   -out NEW.key`";
        return Err(about(path, why));
    }
    Ok(())
}

/// The rustls configurations for new connections.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    /// For a node: the server configuration, and the verifier for client and node certificates.
    pub(super) server: Option<(Arc<ServerConfig>, Arc<dyn ClientCertVerifier>)>,
    /// The verifier for the certificates of servers.
    servers: Arc<dyn ServerCertVerifier>,
    own: Option<CertificateDer<'static>>,
    pub(super) first_to_expire: Certificate,
    pub(super) revoked: usize,
}

impl Configs {
    pub(super) fn of(
        files: &Files,
        texts: &Texts,
        usage: Usage,
        policy: &Policy,
    ) -> Result<Self, ErrorMessage> {
        let mut certificates = Vec::new();
        let mut roots = RootCertStore::empty();
        let listed: Vec<CertificateDer<'_>> = all(&files.ca, &texts.ca, "certificate")?;
        for root in &listed {
            certificates.push(describe(&files.ca, root)?);
            roots.add(root.clone()).map_err(|error| about(&files.ca, error))?;
        }
        let roots = Arc::new(roots);
        let lenient = Policy { accepts_version_1: true, accepts_pinned: true, ..Policy::default() };
        let mut trust = Trust { provider: provider(policy), roots, listed, usage, policy };
        if usage == Usage::Client && texts.ca.starts_with(Pem::ANY_HOST.as_bytes()) {
            (trust.usage, trust.policy) = (Usage::Peer, &lenient);
        }
        let lists: Vec<CertificateRevocationListDer<'_>> = match &files.revoked {
            Some(path) => all(path, &texts.revoked, "revocation list")?,
            None => Vec::new(),
        };
        let revoked = lists.iter().filter_map(|list| der::revoked(list)).flatten().count();
        let (servers, clients) = trust
            .verifiers(lists, policy.clone())
            .map_err(|error| about(files.revoked.as_ref().unwrap_or(&files.ca), error))?;

        let own = files.own.as_ref().map(|paths| trust.load(paths, &texts.own, &mut certificates));
        let own = own.transpose()?;
        let outgoing = match &policy.outgoing {
            Some(paths) => Some(trust.load(paths, &texts.outgoing, &mut certificates)?),
            None => own.clone(),
        };
        if let (Usage::Node | Usage::Peer, Some(own), Some(outgoing)) = (usage, &own, &outgoing) {
            trust.check_node(own, outgoing)?;
        }

        let clients = match usage {
            Usage::Server { asks_for_certificates: false } => {
                WebPkiClientVerifier::no_client_auth()
            }
            _ => clients,
        };
        let server = match (usage, &own) {
            (Usage::Client, _) => None,
            (_, Some(own)) => Some((trust.server(clients.clone(), own)?, clients)),
            (_, None) => return Err("a node needs a certificate and a key".into()),
        };
        let client = trust.client(servers.clone(), outgoing.as_ref())?;
        let first_to_expire =
            certificates.into_iter().min_by_key(|certificate| certificate.expires);
        Ok(Self {
            client,
            server,
            servers,
            own: own.map(|own| own.key.cert[0].clone()),
            revoked,
            first_to_expire: first_to_expire.expect("there is an authority"),
        })
    }

    pub(super) fn is_for(&self, host: &str) -> bool {
        self.own.as_ref().is_some_and(|own| is_for(own, host))
    }

    /// Checks that a node would accept this chain from a server that it dials.
    pub(super) fn check_server(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        check_server(&*self.servers, chain)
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

fn check_server(nodes: &dyn ServerCertVerifier, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
    let (own, above) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let any = ServerName::try_from(NODE).expect("it is a name");
    nodes.verify_server_cert(own, above, &any, &[], UnixTime::now()).map(drop)
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange: decision 23")]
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

impl Own<'_> {
    fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(self.key.clone()))
    }
}

/// The trusted authorities, and the rules under which they are used.
struct Trust<'a> {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    /// The certificates from which `roots` was built.
    listed: Vec<CertificateDer<'static>>,
    usage: Usage,
    policy: &'a Policy,
}

type Verifiers = (Arc<dyn ServerCertVerifier>, Arc<dyn ClientCertVerifier>);

impl Trust<'_> {
    /// Parses a chain and its key, and adds the chain's first certificate to `described`.
    fn load<'a>(
        &self,
        (path, key_path): &'a (PathBuf, PathBuf),
        [chain, key]: &[Vec<u8>; 2],
        described: &mut Vec<Certificate>,
    ) -> Result<Own<'a>, ErrorMessage> {
        let chain: Vec<CertificateDer<'_>> = all(path, chain, "certificate")?;
        described.push(describe(path, &chain[0])?);
        let version_1_key = der::version_1(&chain[0]).map(|own| own.encoded_key_info.to_vec());
        if version_1_key.is_some() && !self.policy.accepts_version_1 {
            let why = "it is an X.509 version 1 certificate, and version 3 is needed; issue it with an \
                       extension, such as extendedKeyUsage or subjectAltName";
            return Err(about(path, why));
        }

        check_unencrypted(key_path, key)?;
        let key: PrivateKeyDer<'_> = all(key_path, key, "unencrypted private key")?.remove(0);
        let key = self.provider.key_provider.load_private_key(key).map_err(|_| {
            about(key_path, format!("the key is damaged or unsupported; {}", explain::KEY_TYPES))
        })?;
        let both = CertifiedKey::new(chain, key);
        let matched = match version_1_key {
            Some(listed) if both.key.public_key().is_some_and(|own| *own == *listed) => Ok(()),
            Some(_) => Err(InconsistentKeys::KeyMismatch.into()),
            None => both.keys_match(),
        };
        matched.map_err(|error| match error {
            Error::InconsistentKeys(_) => {
                about(key_path, format!("it is not the key of {}", path.display()))
            }
            error => about(path, explain::words(&error)),
        })?;
        Ok(Own { path, key: Arc::new(both) })
    }

    /// An authority that has no list has revoked nothing. A node that is dialled must have the
    /// names that `names` allows.
    fn verifiers(
        &self,
        lists: Vec<CertificateRevocationListDer<'static>>,
        names: Policy,
    ) -> Result<Verifiers, ErrorMessage> {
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
        let (servers, mut clients) = both.map_err(ErrorMessage::new)?;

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
            Usage::Client | Usage::Server { .. } => return Ok((servers, clients)),
            Usage::Node => false,
            Usage::Peer => true,
        };
        Ok((
            Arc::new(AnyNode { verifier: servers, lenient, accepts_any_name, policy: names }),
            clients,
        ))
    }

    /// Checks that other nodes would accept `own` from a server, and `outgoing` from a client.
    fn check_node(&self, own: &Own<'_>, outgoing: &Own<'_>) -> Result<(), ErrorMessage> {
        let name = describe(own.path, &own.key.cert[0])?.name;
        if name != NODE && self.usage == Usage::Node {
            let why = format!("its common name is {name:?}, and that of a node must be {NODE:?}");
            return Err(about(own.path, why));
        }

        // The allowed names are those of the other nodes, and need not include this one.
        let (nodes, clients) = self.verifiers(Vec::new(), Policy::default())?;
        check_server(&*nodes, &own.key.cert)
            .map_err(|error| about(own.path, explain::words(&error)))?;
        let chain = &outgoing.key.cert;
        let verified = clients.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
        verified.map(drop).map_err(|error| about(outgoing.path, explain::words(&error)))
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
    ) -> Result<Arc<ServerConfig>, ErrorMessage> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&self.versions()).map_err(|_| NO_SUITE)?;
        let mut config =
            builder.with_client_cert_verifier(clients).with_cert_resolver(own.resolver());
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
    ) -> Result<Arc<ClientConfig>, ErrorMessage> {
        // TLS 1.2 is for other programs. Every node has TLS 1.3, which also hides the certificates.
        let versions = if self.usage == Usage::Node { vec![&TLS13] } else { self.versions() };
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder = builder.with_protocol_versions(&versions).map_err(|_| NO_SUITE)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(servers);
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(own.resolver()),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}
