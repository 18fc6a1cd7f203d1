//! Issues certificates for keys that were made elsewhere. The caller stores the texts.
//!
//! A public key is written as its `SubjectPublicKeyInfo` in hexadecimal digits. All keys are P-256.

use std::fmt::Write;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber,
    SignatureAlgorithm, date_time_ymd,
};
use ring::rand::{SystemRandom, generate};
use rustls::pki_types::{CertificateDer, ServerName};
use synod_error::ErrorMessage;
use synod_io::clock;

use super::der;
use super::error::{Defect, Error};
use super::screen::{ENTRY, ROSTER};
use super::texts::{all, describe};
use crate::Certificate;

/// The name prefix of every authority that this crate creates.
pub(super) const MADE_HERE: &str = "synod authority ";
/// Time by which certificates are backdated, for clocks that are behind.
pub(super) const SKEW: Duration = Duration::from_secs(3_600);
pub(super) const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The start of every P-256 key: its algorithm, and the mark of an uncompressed point (RFC 5480).
const KEY_PREFIX: &str = "3059301306072a8648ce3d020106082a8648ce3d03010703420004";
/// The size of a point's two coordinates.
const COORDINATE_BYTES: usize = 64;

/// A private key.
pub struct Key(pub(super) KeyPair);

impl Key {
    /// Makes a key. P-256 is as strong as the key exchange and the cipher. With rcgen's default, P-384,
    /// handshakes are so slow that the nodes of a busy machine spend all their time on retries.
    pub fn generate() -> io::Result<Self> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(Error::from)?))
    }

    pub fn parse(path: &Path, pem: &str) -> io::Result<Self> {
        Ok(Self(KeyPair::from_pem(pem).map_err(|_| Defect::UnsupportedKey.of(path))?))
    }

    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }

    pub fn public(&self) -> String {
        hex::encode(self.0.subject_public_key_info())
    }
}

struct PublicKey(Vec<u8>);

impl PublicKey {
    fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(KEY_PREFIX)?;
        let mut coordinates = [0; COORDINATE_BYTES];
        hex::decode_to_slice(digits, &mut coordinates).ok()?;

        // A key must have one spelling, because the roster compares the text.
        (hex::encode(coordinates) == digits).then(|| Self([&[4], &coordinates[..]].concat()))
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Whether a certificate can be issued for this public key.
pub fn is_public_key(text: &str) -> bool {
    PublicKey::parse(text).is_some()
}

/// Whether a certificate can name this host, address or wildcard.
pub fn is_host(host: &str) -> bool {
    ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok()
}

/// The contents of a certificate.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// The common name.
    pub name: &'a str,
    /// The organisational unit, which tells the nodes apart.
    pub unit: Option<&'a str>,
    /// The hosts of a server; `None` for a client.
    pub hosts: Option<&'a [String]>,
    /// The period of validity. It ends with the authority's at the latest.
    pub valid: Duration,
}

/// An authority with its key.
pub struct Signer {
    pub(super) issuer: Issuer<'static, KeyPair>,
    certificate: Certificate,
}

impl Signer {
    /// Returns the certificate of a new authority for `key`. It can vouch for a successor.
    pub fn found(key: &Key, valid: Duration) -> io::Result<String> {
        let params = authority_params(&new_name()?, BasicConstraints::Unconstrained, valid)?;
        Ok(params.self_signed(&key.0).map_err(Error::from)?.pem())
    }

    pub fn new(certificate: &str, key: Key) -> io::Result<Self> {
        Ok(Self::of(describe_first(certificate)?, key)?)
    }

    pub(super) fn of(certificate: Certificate, key: Key) -> Result<Self, Error> {
        let unused = BasicConstraints::Unconstrained;
        let params = authority_params(&certificate.name, unused, Duration::ZERO)?;
        Ok(Self { issuer: Issuer::new(params, key.0), certificate })
    }

    /// Issues a certificate for a public key.
    pub fn issue(&self, public_key: &str, order: Order<'_>) -> io::Result<String> {
        let key = PublicKey::parse(public_key)
            .ok_or_else(|| Error::Signing("the key is no P-256 key".into()))?;
        Ok(self.sign(&key, order)?.pem())
    }

    pub(super) fn sign(
        &self,
        key: &impl PublicKeyData,
        Order { name, unit, hosts, valid }: Order<'_>,
    ) -> Result<rcgen::Certificate, Error> {
        let mut params = params(name, hosts.unwrap_or_default(), self.limit(valid)?)?;
        if let Some(unit) = unit {
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend(hosts.map(|_| ExtendedKeyUsagePurpose::ServerAuth));
        Ok(params.signed_by(key, &self.issuer)?)
    }

    /// Issues a cross-certificate, with which clients that trust only this authority accept the
    /// certificates of its successor.
    pub fn vouch_for(&self, certificate: &str, key: &Key) -> io::Result<String> {
        let name = describe_first(certificate)?.name;
        let valid = self.limit(CENTURY)?;
        let mut params = authority_params(&name, BasicConstraints::Unconstrained, valid)?;
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&key.0, &self.issuer).map_err(Error::from)?.pem())
    }

    fn limit(&self, valid: Duration) -> Result<Duration, Error> {
        let left = self.certificate.expires.duration_since(SystemTime::now());

        // The certificate reads the clock a moment later, and must not end a second too late.
        let left = left.ok().and_then(|left| left.checked_sub(Duration::from_secs(1)));
        Ok(valid.min(left.ok_or(Error::AuthorityExpired)?))
    }
}

pub fn first_certificate(pem: &str) -> io::Result<Certificate> {
    Ok(describe_first(pem)?)
}

/// The name of the authority that has issued the first certificate in a PEM text.
pub fn issuer_name(pem: &str) -> Option<String> {
    let chain: Vec<CertificateDer<'_>> = all(Path::new(""), pem.as_bytes(), "").ok()?;
    der::issuer_name(&chain[0])
}

fn describe_first(pem: &str) -> Result<Certificate, Error> {
    let path = Path::new("the certificate");
    let chain: Vec<CertificateDer<'_>> = all(path, pem.as_bytes(), "certificate")?;
    describe(path, &chain[0])
}

/// A file of authorities with a roster. Each key comes with its name, and its expiry in seconds since 1970.
pub fn with_roster<'a>(
    authorities: impl IntoIterator<Item = &'a str>,
    keys: impl IntoIterator<Item = (&'a str, String, u64)>,
) -> String {
    let mut text = format!("{ROSTER}\n");
    for (key, name, expires_s) in keys {
        writeln!(text, "{ENTRY}{key} {expires_s} {name}").expect("a string has room");
    }
    text.extend(authorities);
    text
}

/// The time at which an authority of this crate has issued a certificate. Others backdate by unknown times.
pub(super) fn issued_at(certificate: &[u8]) -> Option<SystemTime> {
    der::issuer_name(certificate).filter(|name| name.starts_with(MADE_HERE))?;
    der::not_before(certificate).map(|start| start + SKEW)
}

pub(super) fn new_name() -> Result<String, Error> {
    Ok(format!("{MADE_HERE}{}", hex::encode(&random()?[..4])))
}

pub(super) fn authority_params(
    name: &str,
    depth: BasicConstraints,
    valid: Duration,
) -> Result<CertificateParams, Error> {
    let mut params = params(name, &[], valid)?;
    // An authority is dated only once, perhaps by a clock that is ahead. Clients would then refuse
    // every certificate until that time has come.
    params.not_before = date_time_ymd(2000, 1, 1);
    params.is_ca = IsCa::Ca(depth);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(name: &str, hosts: &[String], valid: Duration) -> Result<CertificateParams, Error> {
    if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
        return Err(Error::BadHost(host.clone()));
    }
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);

    let now = date_time_ymd(1970, 1, 1) + clock::now();
    params.not_before = now - SKEW;
    params.not_after = now + valid.min(CENTURY);

    // The serial number must be positive, and of full length.
    let mut serial = random()?;
    serial[0] = serial[0] & 0x3f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

fn random() -> Result<[u8; 12], Error> {
    let random = generate(&SystemRandom::new()).map(ring::rand::Random::expose);
    random.map_err(|error| Error::Signing(ErrorMessage::new(error)))
}
