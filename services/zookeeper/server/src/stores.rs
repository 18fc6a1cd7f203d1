//! Java's key and trust stores, converted to PEM in memory. A store's first bytes show its format.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use synod_error::{Context, ErrorMessage, bail};
use synod_tls::Pem;

const MAX_FILE_BYTES: u64 = 8 << 20;
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const WRONG_PASSWORD: &str = "the password is wrong or missing, or the file is damaged";
const NO_KEY: &str = "it has no private key with a certificate";

/// Passwords that `serve` has not written yet, by the paths of their files.
pub(crate) type Passwords = BTreeMap<PathBuf, String>;

/// The paths of a store, and of the file with its password.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) file: PathBuf,
    pub(crate) password_file: Option<PathBuf>,
}

/// A store as it was read. Decrypting is slow, so it is repeated only if this changes.
#[derive(PartialEq, Eq)]
pub(crate) struct Contents {
    file: PathBuf,
    bytes: Vec<u8>,
    password: String,
}

/// A private key and its chain, in DER.
type KeyEntry = (Vec<u8>, Vec<Vec<u8>>);

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ErrorMessage> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    let read = file.and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    read.map(|_| bytes).with_context(|| format!("cannot read {}", path.display()))
}

impl Store {
    pub(crate) fn read(&self, unwritten: &Passwords) -> Result<Contents, ErrorMessage> {
        let text = match &self.password_file {
            Some(path) if unwritten.contains_key(path) => unwritten[path].clone(),
            Some(path) => String::from_utf8_lossy(&read(path)?).into(),
            None => String::new(),
        };
        let password = synod_tls::Credential::trimmed(&text).into();
        Ok(Contents { file: self.file.clone(), bytes: read(&self.file)?, password })
    }
}

/// The certificates of a key store and a trust store. Without the latter, the own chain stands in.
pub(crate) fn decode(keys: &Contents, trust: Option<&Contents>) -> Result<Pem, ErrorMessage> {
    let (chain, key) = keys.own().context(keys.file.display())?;
    let authorities = match trust {
        Some(trust) => trust.trusted().context(trust.file.display())?,
        None => chain.clone(),
    };
    Ok(Pem { authorities, chain, key })
}

impl Contents {
    fn as_pem(&self) -> Option<String> {
        let text = String::from_utf8_lossy(&self.bytes);
        text.contains("-----BEGIN").then(|| text.trim_start_matches('\u{feff}').into())
    }

    /// The chain and the key.
    fn own(&self) -> Result<(String, String), ErrorMessage> {
        if let Some(text) = self.as_pem() {
            return Ok((text.clone(), text));
        }
        let is_jks = self.bytes.starts_with(&JKS_MAGIC);
        let (key, chain) = if is_jks { self.jks_key() } else { self.pkcs12_key() }?;
        Ok((encode("CERTIFICATE", &chain), encode("PRIVATE KEY", &[key])))
    }

    /// Java trusts the entries that are marked as trusted, and the first certificate of each key.
    fn trusted(&self) -> Result<String, ErrorMessage> {
        if let Some(text) = self.as_pem() {
            return Ok(text);
        }
        let is_jks = self.bytes.starts_with(&JKS_MAGIC);
        let trusted = if is_jks { self.jks_trusted() } else { self.pkcs12_trusted() }?;
        if trusted.is_empty() {
            bail!("it has no trusted certificate");
        }
        Ok(encode("CERTIFICATE", &trusted))
    }

    fn pkcs12_key(&self) -> Result<KeyEntry, ErrorMessage> {
        let store = KeyStore::from_pkcs12(&self.bytes, &self.password, Pkcs12ImportPolicy::Strict);
        let store = store.map_err(|error| explain(&error))?;
        let (_, entry) = store.private_key_chain().ok_or(NO_KEY)?;
        let chain = entry.certs().iter().map(|certificate| certificate.as_der().into());
        Ok((entry.key().as_der().into(), chain.collect()))
    }

    fn pkcs12_trusted(&self) -> Result<Vec<Vec<u8>>, ErrorMessage> {
        let archive = Pkcs12Archive::from_pkcs12(&self.bytes, &self.password);
        let mut bags = archive.map_err(|error| explain(&error))?.certs;
        // `openssl pkcs12 -export -nokeys` marks nothing, and such a file can only mean all of them.
        if bags.iter().any(|bag| bag.trusted || bag.local_key_id.is_some()) {
            bags.retain(|bag| bag.trusted || bag.local_key_id.is_some());
        }
        Ok(bags.iter().map(|bag| bag.cert.as_der().into()).collect())
    }

    /// The store, and its password as the library takes it.
    fn jks(&self) -> Result<(jks::KeyStore, Vec<u8>), ErrorMessage> {
        let password: Result<Vec<_>, _> = self.password.chars().map(u8::try_from).collect();
        let password = password.map_err(|_| "the password of a JKS file must be in ISO 8859-1")?;

        // The library allocates by the lengths in the file before it compares the checksum.
        let (body, checksum) = self.bytes.split_last_chunk::<20>().ok_or(WRONG_PASSWORD)?;
        let salt =
            [&jks::common::password_bytes(&password), jks::common::WHITENER_MESSAGE].concat();
        if digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&salt, body].concat()).as_ref() != checksum {
            return Err(WRONG_PASSWORD.into());
        }
        let options = jks::KeyStoreOptions { ordered_aliases: true, ..Default::default() };
        let mut store = jks::KeyStore::with_options(options);
        store.load(&self.bytes[..], &password).context("it is damaged")?;
        Ok((store, password))
    }

    fn jks_key(&self) -> Result<KeyEntry, ErrorMessage> {
        let (store, password) = self.jks()?;
        let alias = store.aliases().into_iter().find(|alias| store.is_private_key_entry(alias));
        let entry = store.get_private_key_entry(&alias.ok_or(NO_KEY)?, &password);
        let entry = entry.map_err(|_| "the key's password must be that of the store")?;
        let chain = entry.certificate_chain.into_iter().map(|certificate| certificate.content);
        Ok((entry.private_key, chain.collect()))
    }

    fn jks_trusted(&self) -> Result<Vec<Vec<u8>>, ErrorMessage> {
        let (store, _) = self.jks()?;
        let first = |alias: String| match store.get_trusted_certificate_entry(&alias) {
            Ok(entry) => Some(entry.certificate),
            Err(_) => {
                store.get_private_key_entry_certificate_chain(&alias).ok()?.into_iter().next()
            }
        };
        Ok(store.aliases().into_iter().filter_map(first).map(|first| first.content).collect())
    }
}

fn explain(error: &p12_keystore::error::Error) -> String {
    use p12_keystore::error::Error;
    match error {
        // A store without a checksum shows a wrong password only when it is decrypted.
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => WRONG_PASSWORD.into(),
        _ => format!("it cannot be read as PEM, PKCS12 or JKS ({error})"),
    }
}

fn encode(label: &str, objects: &[Vec<u8>]) -> String {
    let mut lines = Vec::new();
    for object in objects {
        lines.push(format!("-----BEGIN {label}-----"));
        lines.extend(object.chunks(48).map(|chunk| BASE64_STANDARD.encode(chunk)));
        lines.push(format!("-----END {label}-----"));
    }
    lines.join("\n") + "\n"
}

/// The last result of a slow function.
pub(crate) struct Cached<I, O>(std::sync::Mutex<Option<(I, O)>>);

impl<I: PartialEq, O: Clone> Cached<I, O> {
    pub(crate) fn new() -> Self {
        Self(std::sync::Mutex::new(None))
    }

    pub(crate) fn get(&self, input: I, compute: impl FnOnce(&I) -> O) -> O {
        let mut last = synod_io::sync::lock(&self.0);
        last.take_if(|(old, _)| *old != input);
        let (_, output) = last.get_or_insert_with(|| {
            let output = compute(&input);
            (input, output)
        });
        output.clone()
    }
}
