//! Builds rustls configurations from files. Every error names its file.

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, CipherSuite, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};

use super::{Usage, der, explain};
use crate::{Certificate, Files, NODE};

/// Maximum size of a file. A revocation list of this size names 100,000 certificates.
const MAX_BYTES: u64 = 8 << 20;

/// The name of HTTP/2 in ALPN (RFC 9113, section 3.2).
pub(super) const HTTP2: &[u8] = b"h2";

const HAS_VERSIONS: &str = "ring has cipher suites for TLS 1.3";

/// The contents of the files; empty for a file that is not configured.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Texts {
    ca: Vec<u8>,
    certificate: Vec<u8>,
    key: Vec<u8>,
    revoked: Vec<u8>,
}

impl Texts {
    pub(super) fn read(files: &Files) -> Result<Self, String> {
        let named = |path: Option<&Path>| path.map_or(Ok(Vec::new()), read);
        Ok(Self {
            ca: read(&files.ca)?,
            certificate: named(files.own.as_ref().map(|(certificate, _)| &**certificate))?,
            key: named(files.own.as_ref().map(|(_, key)| &**key))?,
            revoked: named(files.revoked.as_deref())?,
        })
    }
}

/// Reads a file, without a leading byte order mark.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 > MAX_BYTES => Err(about(path, "it has more than 8 MiB")),
        Ok(_) => Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).into()),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

pub(super) fn about(path: &Path, why: impl Display) -> String {
    format!("{}: {why}", path.display())
}

/// Parses all PEM objects of one kind. Fails if there are none.
pub(super) fn all<T: PemObject>(path: &Path, text: &[u8], what: &str) -> Result<Vec<T>, String> {
    let all: Result<Vec<T>, _> = T::pem_slice_iter(text).collect();
    let all = all.map_err(|error| about(path, format!("it is damaged: {error}")))?;
    if all.is_empty() { Err(about(path, format!("it has no {what} in PEM"))) } else { Ok(all) }
}

pub(super) fn describe(path: &Path, certificate: &[u8]) -> Result<Certificate, String> {
    der::certificate(certificate).ok_or_else(|| about(path, "a certificate in it is damaged"))
}

/// Refuses a key that has a passphrase, in the PEM of PKCS #8 or in the older one of OpenSSL.
pub(super) fn check_unencrypted(path: &Path, key: &[u8]) -> Result<(), String> {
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
    own: Option<CertificateDer<'static>>,
    pub(super) first_to_expire: Certificate,
    pub(super) revoked: usize,
}

impl Configs {
    pub(super) fn of(files: &Files, texts: &Texts, usage: Usage) -> Result<Self, String> {
        let mut certificates = Vec::new();
        let mut roots = RootCertStore::empty();
        for root in all::<CertificateDer<'_>>(&files.ca, &texts.ca, "certificate")? {
            certificates.push(describe(&files.ca, &root)?);
            roots.add(root).map_err(|error| about(&files.ca, error))?;
        }
        let trust = Trust { provider: provider(), roots: Arc::new(roots) };
        let lists: Vec<CertificateRevocationListDer<'_>> = match &files.revoked {
            Some(path) => all(path, &texts.revoked, "revocation list")?,
            None => Vec::new(),
        };
        let revoked = lists.iter().filter_map(|list| der::revoked(list)).flatten().count();
        let (servers, clients) = trust
            .verifiers(lists, usage)
            .map_err(|error| about(files.revoked.as_ref().unwrap_or(&files.ca), error))?;
        let (mut own, mut leaf) = (None, None);
        if let Some((path, key_path)) = &files.own {
            let chain: Vec<CertificateDer<'_>> = all(path, &texts.certificate, "certificate")?;
            certificates.push(describe(path, &chain[0])?);
            if der::is_version_1(&chain[0]) {
                let why = "it is an X.509 version 1 certificate, and version 3 is needed; issue it with an \
                           extension, such as extendedKeyUsage or subjectAltName";
                return Err(about(path, why));
            }
            leaf = Some(chain[0].clone());
            check_unencrypted(key_path, &texts.key)?;
            if matches!(usage, Usage::Node | Usage::Peer) {
                trust.check_node(&chain, usage).map_err(|why| about(path, why))?;
            }
            let key: PrivateKeyDer<'_> =
                all(key_path, &texts.key, "unencrypted private key")?.remove(0);
            let key = trust.provider.key_provider.load_private_key(key).map_err(|_| {
                about(
                    key_path,
                    format!("the key is damaged or unsupported; {}", explain::KEY_TYPES),
                )
            })?;
            let both = CertifiedKey::new(chain, key);
            both.keys_match().map_err(|error| match error {
                Error::InconsistentKeys(_) => {
                    about(key_path, format!("it is not the key of {}", path.display()))
                }
                error => about(path, explain::words(&error)),
            })?;
            own = Some(Arc::new(SingleCertAndKey::from(both)));
        }
        let clients = match usage {
            Usage::Server { asks_for_certificates: false } => {
                WebPkiClientVerifier::no_client_auth()
            }
            _ => clients,
        };
        let server = match (usage, &own) {
            (Usage::Client, _) => None,
            (_, Some(own)) => Some((trust.server(clients.clone(), own.clone()), clients)),
            (_, None) => return Err("a node needs a certificate and a key".into()),
        };
        let client = match usage {
            Usage::Client | Usage::Server { .. } => trust.client(servers, own),
            Usage::Node | Usage::Peer => trust.client(Arc::new(AnyNode::new(servers, usage)), own),
        };
        let first_to_expire =
            certificates.into_iter().min_by_key(|certificate| certificate.expires);
        Ok(Self {
            client,
            server,
            own: leaf,
            revoked,
            first_to_expire: first_to_expire.expect("there is an authority"),
        })
    }

    pub(super) fn is_for(&self, host: &str) -> bool {
        let own = self.own.as_ref().and_then(|own| ParsedCertificate::try_from(own).ok());
        let both = own.zip(ServerName::try_from(host).ok());
        both.is_some_and(|(own, host)| verify_server_name(&own, &host).is_ok())
    }
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange: decision 23")]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // The cheapest of the three, on processors that know AES.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// The trusted authorities.
struct Trust {
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
}

type Verifiers = (Arc<WebPkiServerVerifier>, Arc<dyn ClientCertVerifier>);

impl Trust {
    /// An authority that has no list has revoked nothing.
    fn verifiers(
        &self,
        lists: Vec<CertificateRevocationListDer<'static>>,
        usage: Usage,
    ) -> Result<Verifiers, String> {
        let servers =
            WebPkiServerVerifier::builder_with_provider(self.roots.clone(), self.provider.clone());
        let servers = servers.with_crls(lists.clone()).allow_unknown_revocation_status().build();
        let clients =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), self.provider.clone());
        // Without hints a client shows the certificate that it has, and learns what is wrong with it.
        let clients =
            clients.with_crls(lists).allow_unknown_revocation_status().clear_root_hint_subjects();
        let clients =
            if usage == Usage::Peer { clients } else { clients.allow_unauthenticated() }.build();
        servers.and_then(|servers| Ok((servers, clients?))).map_err(|error| error.to_string())
    }

    /// Checks that other nodes would accept this chain, both as client and as server.
    fn check_node(&self, chain: &[CertificateDer<'_>], usage: Usage) -> Result<(), String> {
        let name =
            der::certificate(&chain[0]).map(|certificate| certificate.name).unwrap_or_default();
        if name != NODE && usage == Usage::Node {
            return Err(format!(
                "its common name is {name:?}, and that of a node must be {NODE:?}"
            ));
        }
        let ((servers, clients), now) = (self.verifiers(Vec::new(), usage)?, UnixTime::now());
        let any = ServerName::try_from(NODE).expect("it is a name");
        let as_server =
            AnyNode::new(servers, usage).verify_server_cert(&chain[0], &chain[1..], &any, &[], now);
        let as_both =
            as_server.and_then(|_| clients.verify_client_cert(&chain[0], &chain[1..], now));
        as_both.map(drop).map_err(|error| explain::words(&error))
    }

    /// No session is resumed: each connection shows a certificate that counts now.
    fn server(
        &self,
        clients: Arc<dyn ClientCertVerifier>,
        own: Arc<SingleCertAndKey>,
    ) -> Arc<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let builder =
            builder.with_protocol_versions(&[&rustls::version::TLS13]).expect(HAS_VERSIONS);
        let mut config = builder.with_client_cert_verifier(clients).with_cert_resolver(own);
        (config.session_storage, config.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);
        // In order of preference. Only the etcd API speaks HTTP/2, and gRPC clients offer nothing else.
        config.alpn_protocols = vec![b"http/1.1".into(), b"http/1.0".into(), HTTP2.into()];
        Arc::new(config)
    }

    fn client(
        &self,
        servers: Arc<dyn ServerCertVerifier>,
        own: Option<Arc<SingleCertAndKey>>,
    ) -> Arc<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(self.provider.clone());
        let builder =
            builder.with_protocol_versions(&[&rustls::version::TLS13]).expect(HAS_VERSIONS);
        let builder = builder.dangerous().with_custom_certificate_verifier(servers);
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Arc::new(config)
    }
}

/// Accepts any node's certificate regardless of host name, because nodes move and learn addresses
/// from each other.
#[derive(Debug)]
struct AnyNode {
    verifier: Arc<WebPkiServerVerifier>,
    accepts_any_name: bool,
}

impl AnyNode {
    fn new(verifier: Arc<WebPkiServerVerifier>, usage: Usage) -> Self {
        Self { verifier, accepts_any_name: usage == Usage::Peer }
    }
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // rustls checks the host name last, after the chain, the validity period and revocation.
        match self.verifier.verify_server_cert(own, above, host, ocsp, now) {
            Ok(_)
            | Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => {}
            Err(error) => return Err(error),
        }
        match self.accepts_any_name
            || der::certificate(own).is_some_and(|certificate| certificate.is_node())
        {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
