//! A small authority for one cluster, in a directory.
//!
//! | file | what it is |
//! |---|---|
//! | `ca.pem`, `ca.key` | the public certificate and the secret key of the authority |
//! | `revoked.pem` | its revocation list, which every node gets |
//! | `NAME.pem`, `NAME.key` | the newest certificate of a node or a user |
//! | `issued/NAME.SERIAL.pem` | every certificate that it has issued, so that old ones can be revoked too |

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
#[cfg(unix)]
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateRevocationListParams, KeyIdMethod, PublicKeyData,
    RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use synod_error::ErrorMessage;
use synod_io::clock;
use synod_io::file::Replacement;

use super::der;
use super::error::{Defect, Error};
use super::issuing::{CENTURY, Key, MADE_HERE, Order, SKEW, Signer, authority_params, new_name};
use super::texts::{all, check_unencrypted, describe, read};
use crate::{Certificate, NODE};

/// The authority's certificate.
pub const CA: &str = "ca.pem";
/// The authority's revocation list.
pub const REVOKED: &str = "revoked.pem";
const KEY: &str = "ca.key";
const ISSUED: &str = "issued";

#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A node that clients reach by these names and addresses.
    Node(&'a [String]),
    /// The user of the certificate's name.
    User,
}

#[derive(Clone, Debug)]
pub struct Issued {
    /// The base name of its files.
    pub name: String,
    pub certificate: Certificate,
    pub is_revoked: bool,
}

/// An authority, whose directory is locked until this value is dropped. Errors name the file.
pub struct Authority {
    dir: PathBuf,
    signer: Signer,
    _lock: File,
}

impl Authority {
    /// Creates an authority in `dir`. Fails if there is one.
    pub fn create(dir: &Path, valid: Duration) -> Result<Self, ErrorMessage> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        builder.mode(0o700);
        let created = builder.recursive(true).create(dir.join(ISSUED));
        created.map_err(|error| Error::Write(dir.into(), ErrorMessage::new(error)))?;
        let _lock = lock(dir)?;
        if dir.join(CA).exists() {
            return Err(Defect::HasAuthority.of(dir).into());
        }

        let key = Key::generate().map_err(ErrorMessage::new)?;
        let params = authority_params(&new_name()?, BasicConstraints::Constrained(0), valid)?;
        let certificate = params.self_signed(&key.0).map_err(Error::from)?;
        write(&dir.join(KEY), &key.pem(), 0o600)?;
        let signer = Signer::of(describe(&dir.join(CA), certificate.der())?, key)?;
        let authority = Self { dir: dir.into(), signer, _lock };
        authority.write_list(Vec::new())?;
        // The certificate is written last, because it marks the directory as complete.
        write(&dir.join(CA), &certificate.pem(), 0o644)?;
        Ok(authority)
    }

    pub fn open(dir: &Path) -> Result<Self, ErrorMessage> {
        let (path, key_path) = (dir.join(CA), dir.join(KEY));
        if !key_path.exists() {
            return Err(Defect::LacksAuthority.of(dir).into());
        }
        let _lock = lock(dir)?;
        let key = read(&key_path)?;
        check_unencrypted(&key_path, &key)?;
        let key = Key::parse(&key_path, &String::from_utf8_lossy(&key));
        let key = key.map_err(ErrorMessage::new)?;

        // While one authority replaces another, the file has both.
        let roots: Vec<CertificateDer<'_>> = all(&path, &read(&path)?, "certificate")?;
        let public = key.0.der_bytes();
        let own = roots.iter().find(|root| root.windows(public.len()).any(|bytes| bytes == public));
        let own = own.ok_or_else(|| Defect::WrongKey(CA.into()).of(&key_path))?;
        let own = describe(&path, own)?;
        if !own.name.starts_with(MADE_HERE) {
            return Err(Defect::ForeignAuthority.of(&path).into());
        }
        Ok(Self { dir: dir.into(), signer: Signer::of(own, key)?, _lock })
    }

    /// Writes `NAME.pem` and `NAME.key`, in place of those that are there. The certificate ends with
    /// the authority's at the latest.
    pub fn issue(
        &self,
        name: &str,
        subject: Subject<'_>,
        valid: Duration,
    ) -> Result<Certificate, ErrorMessage> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
        if !(1..=64).contains(&name.len()) || !name.bytes().all(is_plain) || name.starts_with('.') {
            return Err(Error::BadName(name.into()).into());
        }
        if ["ca", "revoked"].contains(&name) || name == NODE && matches!(subject, Subject::User) {
            return Err(Error::ReservedName(name.into()).into());
        }

        let order = match subject {
            Subject::User => Order { name, unit: None, hosts: None, valid },
            Subject::Node(hosts) => Order { name: NODE, unit: None, hosts: Some(hosts), valid },
        };
        let key = Key::generate().map_err(ErrorMessage::new)?;
        let signed = self.signer.sign(&key.0, order)?;
        let path = self.dir.join(format!("{name}.pem"));
        let certificate = describe(&path, signed.der())?;
        let kept = format!("{ISSUED}/{name}.{}.pem", hex::encode(&certificate.serial));
        write(&self.dir.join(kept), &signed.pem(), 0o644)?;
        write(&path.with_extension("key"), &key.pem(), 0o600)?;
        write(&path, &signed.pem(), 0o644)?;
        Ok(certificate)
    }

    /// All issued certificates, sorted by name and expiry.
    pub fn issued(&self) -> Result<Vec<Issued>, ErrorMessage> {
        let (dir, revoked, mut issued) = (self.dir.join(ISSUED), self.revoked()?, Vec::new());
        let unreadable = |error| Error::Read(dir.clone(), ErrorMessage::new(error));
        for entry in fs::read_dir(&dir).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy();
            let Some((name, _)) = file.strip_suffix(".pem").and_then(|stem| stem.rsplit_once('.'))
            else {
                continue;
            };
            let chain: Vec<CertificateDer<'_>> = all(&path, &read(&path)?, "certificate")?;
            let certificate = describe(&path, &chain[0])?;
            let is_revoked = revoked.contains(&certificate.serial);
            issued.push(Issued { name: name.into(), certificate, is_revoked });
        }
        issued.sort_by_key(|entry| (entry.name.clone(), entry.certificate.expires));
        Ok(issued)
    }

    /// Revokes the certificate with this serial number, or all issued under this name. Returns
    /// their number.
    pub fn revoke(&self, which: &str) -> Result<usize, ErrorMessage> {
        let is_meant =
            |entry: &Issued| entry.name == which || hex::encode(&entry.certificate.serial) == which;
        let meant: Vec<_> = self.issued()?.into_iter().filter(is_meant).collect();
        if meant.is_empty() {
            return Err(Error::UnknownCertificate(which.into()).into());
        }
        let new = meant
            .iter()
            .filter(|entry| !entry.is_revoked)
            .map(|entry| entry.certificate.serial.clone());
        self.write_list(self.revoked()?.into_iter().chain(new).collect())?;
        Ok(meant.len())
    }

    fn revoked(&self) -> Result<Vec<Vec<u8>>, Error> {
        let path = self.dir.join(REVOKED);
        let lists: Vec<CertificateRevocationListDer<'_>> =
            all(&path, &read(&path)?, "revocation list")?;
        der::revoked(&lists[0]).ok_or_else(|| Defect::DamagedList.of(&path))
    }

    fn write_list(&self, serials: Vec<Vec<u8>>) -> Result<(), Error> {
        let this_update = date_time_ymd(1970, 1, 1) + clock::now() - SKEW;
        let entry = |serial| RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update,
            next_update: this_update + CENTURY,
            crl_number: (serials.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs: serials.into_iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let text = list.signed_by(&self.signer.issuer).and_then(|list| list.pem())?;
        write(&self.dir.join(REVOKED), &text, 0o644)
    }
}

/// Locks the directory. Two concurrent commands would otherwise lose each other's revocations.
fn lock(dir: &Path) -> Result<File, Error> {
    let locked = File::open(dir).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|error| Error::Read(dir.into(), ErrorMessage::new(error)))
}

/// Replaces a file atomically and durably, because a node may read it at any moment.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let written = || -> io::Result<()> {
        let mut replacement = Replacement::create(path, mode)?;
        replacement.write_all(text.as_bytes())?;
        replacement.commit().map(drop)
    };
    written().map_err(|error| Error::Write(path.into(), ErrorMessage::new(error)))
}
