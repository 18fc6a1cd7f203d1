//! Java's key and trust stores, converted to PEM in memory. A store's first bytes show its format.

#[cfg(feature = "java-stores")]
mod java;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use synod_error::{Context, ErrorMessage, bail};
use synod_tls::Pem;

const MAX_FILE_BYTES: u64 = 8 << 20;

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
        let (text, ..) = encoding_rs::UTF_8.decode(&self.bytes);
        text.contains("-----BEGIN").then(|| text.into_owned())
    }

    /// The chain and the key.
    fn own(&self) -> Result<(String, String), ErrorMessage> {
        if let Some(text) = self.as_pem() {
            return Ok((text.clone(), text));
        }
        let (key, chain) = self.java_key()?;
        Ok((encode("CERTIFICATE", &chain), encode("PRIVATE KEY", &[key])))
    }

    /// Java trusts the entries that are marked as trusted, and the first certificate of each key.
    fn trusted(&self) -> Result<String, ErrorMessage> {
        if let Some(text) = self.as_pem() {
            return Ok(text);
        }
        let trusted = self.java_trusted()?;
        if trusted.is_empty() {
            bail!("it has no trusted certificate");
        }
        Ok(encode("CERTIFICATE", &trusted))
    }
}

#[cfg(not(feature = "java-stores"))]
impl Contents {
    const ONLY_PEM: &str = "it is not in PEM, the only format that the build of `cargo up` reads; \
                            `cargo build --release -p synod` adds JKS and PKCS12";

    fn java_key(&self) -> Result<KeyEntry, ErrorMessage> {
        Err(Self::ONLY_PEM.into())
    }

    fn java_trusted(&self) -> Result<Vec<Vec<u8>>, ErrorMessage> {
        Err(Self::ONLY_PEM.into())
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
