//! Reads the TLS files, and parses their PEM.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use synod_error::ErrorMessage;

use super::der;
use super::error::{Defect, Error};
use crate::{Certificate, Files, Pem, Policy};

/// Maximum size of a file. A revocation list of this size names 100,000 certificates.
const MAX_BYTES: u64 = 8 << 20;

/// A certificate chain and its key.
pub(super) type Pair = [Vec<u8>; 2];

/// The contents of the files, or the failure to read each. Empty for a file that is not configured.
#[derive(Clone, PartialEq)]
pub(super) struct Texts {
    pub(super) ca: Result<Vec<u8>, Error>,
    pub(super) own: Result<Pair, Error>,
    pub(super) outgoing: Result<Pair, Error>,
    pub(super) public: Result<Pair, Error>,
    pub(super) revoked: Result<Vec<u8>, Error>,
}

impl Texts {
    /// The ways to take only some files from newer texts, so that one bad file blocks no other. A
    /// certificate from a new authority is valid only together with that authority.
    pub(super) const PARTS: [fn(&mut Self, &Self); 5] = [
        |old, new| {
            old.ca.clone_from(&new.ca);
            old.take_own(new);
        },
        |old, new| old.ca.clone_from(&new.ca),
        Self::take_own,
        |old, new| old.public.clone_from(&new.public),
        |old, new| old.revoked.clone_from(&new.revoked),
    ];

    fn take_own(&mut self, new: &Self) {
        self.own.clone_from(&new.own);
        self.outgoing.clone_from(&new.outgoing);
    }

    pub(super) fn in_memory(pem: Result<Pem, ErrorMessage>) -> Self {
        let pem = pem.map_err(Error::Source);
        Self {
            ca: pem.clone().map(|pem| pem.authorities.into()),
            own: pem.map(|pem| [pem.chain.into(), pem.key.into()]),
            outgoing: Ok(Pair::default()),
            public: Ok(Pair::default()),
            revoked: Ok(Vec::new()),
        }
    }

    pub(super) fn read(files: &Files, policy: &Policy) -> Self {
        let pair = |paths: &Option<(PathBuf, PathBuf)>| match paths {
            Some((certificate, key)) => Ok([read(certificate)?, read(key)?]),
            None => Ok(Pair::default()),
        };
        Self {
            ca: read(&files.ca),
            own: pair(&files.own),
            outgoing: pair(&policy.outgoing),
            public: pair(&policy.public),
            revoked: files.revoked.as_deref().map_or(Ok(Vec::new()), read),
        }
    }
}

/// Reads a file, without a leading byte order mark.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(count) if count as u64 > MAX_BYTES => Err(Defect::TooLarge.of(path)),
        Ok(_) => Ok(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).into()),
        Err(error) => Err(Error::Read(path.into(), ErrorMessage::new(error))),
    }
}

/// Parses all PEM objects of one kind. Fails if there are none.
pub(super) fn all<T: PemObject>(
    path: &Path,
    text: &[u8],
    what: &'static str,
) -> Result<Vec<T>, Error> {
    let all: Result<Vec<T>, _> = T::pem_slice_iter(text).collect();
    let all = all.map_err(|error| Defect::BadPem(ErrorMessage::new(error)).of(path))?;
    if all.is_empty() { Err(Defect::Lacks(what).of(path)) } else { Ok(all) }
}

/// The serial numbers in a file of revocation lists, for etcd's rule. Its `checkCRL` compares only
/// these, and checks no issuer, signature or date. It reads PEM and DER up to 3.5, and then only DER.
pub(super) fn revoked_serials(path: &Path, text: &[u8]) -> Result<BTreeSet<Vec<u8>>, Error> {
    if let Some(serials) = der::revoked(text) {
        return Ok(serials.into_iter().collect());
    }
    let mut serials = BTreeSet::new();
    for list in all::<CertificateRevocationListDer<'_>>(path, text, "revocation list in DER or")? {
        serials.extend(der::revoked(&list).ok_or_else(|| Defect::DamagedList.of(path))?);
    }
    Ok(serials)
}

pub(super) fn describe(path: &Path, certificate: &[u8]) -> Result<Certificate, Error> {
    der::certificate(certificate).ok_or_else(|| Defect::DamagedCertificate.of(path))
}

/// Refuses a key that has a passphrase, in the PEM of PKCS #8 or in the older one of OpenSSL.
pub(super) fn check_unencrypted(path: &Path, key: &[u8]) -> Result<(), Error> {
    let text = String::from_utf8_lossy(key);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(Defect::EncryptedKey.of(path));
    }
    Ok(())
}
