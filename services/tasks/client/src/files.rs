//! The files of a command, which are the `uris` of its `CommandInfo`, and the routes of submitted files.
//!
//! synod adds two keys to Mesos's `CommandInfo.URI`: `sha256`, which the contents must match, and
//! `extract_to`, the folder that receives the entries of an archive.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use hyper::Uri as Url;
use ring::digest::{Context, SHA256};
use synod_tasks_core::Digest;

use crate::read::{Field, Result};

/// Takes a [`DeclareFile`](crate::api::DeclareFile), and responds with the pieces that are missing.
pub const DECLARE_ROUTE: &str = "/tasks/files/declare";
/// Takes a piece of the file `/SHA256` as the body.
pub const PIECE_ROUTE: &str = "/tasks/files/piece";
/// Returns the file `{"sha256": …}`. It is a `POST`, so that the right to read tasks is not enough.
pub const DOWNLOAD_ROUTE: &str = "/tasks/files/download";
/// Starts the `value` of a submitted file: `stored://SHA256/NAME`.
pub const STORED: &str = "stored://";
pub const MAX_FILE_BYTES: u64 = 1 << 30;
/// Minimum size of a piece other than the last.
pub const MIN_PIECE_BYTES: usize = 64 << 10;
pub const MAX_PIECE_BYTES: usize = 512 << 10;
/// Maximum files of one command.
pub const MAX_FILES: usize = 256;

/// Mesos's endings of archives, and those of zstd.
const ARCHIVE_ENDINGS: [&str; 10] = [
    ".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz", ".tar.zst", ".tzst", ".zip",
];

#[derive(Clone, Debug)]
pub enum Origin {
    /// The cluster's store of submitted files.
    Stored(Digest),
    /// An HTTP or HTTPS server.
    Web(Url),
    /// The agent's machine.
    Local(PathBuf),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unpacking {
    /// The file is copied as it is.
    Copy,
    /// The file is a tar or zip archive.
    Archive,
    /// The file is decompressed, and loses its ending `.gz`.
    Gzip,
}

impl Unpacking {
    /// The treatment that the ending of `name` asks for.
    pub fn of_name(name: &str) -> Self {
        match ARCHIVE_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            true => Self::Archive,
            false if Path::new(name).extension().is_some_and(|ending| ending == "gz") => Self::Gzip,
            false => Self::Copy,
        }
    }
}

/// A `CommandInfo.URI`. Its text form omits the query of a URL, which may hold a token.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Uri {
    pub origin: Origin,
    /// The digest that the contents must have.
    pub sha256: Option<Digest>,
    /// The path of the file in the sandbox.
    pub name: PathBuf,
    pub unpacking: Unpacking,
    /// The folder in the sandbox that receives the entries of an archive. Empty for the sandbox.
    pub extract_to: PathBuf,
    pub is_executable: bool,
    /// Whether the agent caches the file. A cached archive is not itself left in the sandbox.
    pub is_cached: bool,
}

impl Uri {
    pub fn read_all(uris: Field<'_>) -> Result<Vec<Self>> {
        match uris.each(Self::read)? {
            uris if uris.len() <= MAX_FILES => Ok(uris),
            _ => Err(format!("a command may have {MAX_FILES} files at most")),
        }
    }

    pub fn read(uri: Field<'_>) -> Result<Self> {
        let value = uri.object()?.at("value").text()?.trim_start();
        let (origin, path) = read_origin(value)?;
        let own_name = path.rsplit('/').next().unwrap_or_default();
        let output = uri.at("output_file").maybe(Field::text)?.filter(|name| !name.is_empty());
        let name = output.unwrap_or(own_name);
        if Path::new(name).file_name().is_none() {
            return Err(format!("{value:.200} needs a file name"));
        }
        let is_executable = uri.at("executable").flag(false)?;
        let is_extracted = uri.at("extract").flag(true)? && !is_executable;
        let sha256 = match origin {
            Origin::Stored(digest) => Some(digest),
            Origin::Web(_) | Origin::Local(_) => uri.at("sha256").maybe(read_digest)?,
        };
        Ok(Self {
            origin,
            sha256,
            name: in_sandbox(name)?,
            unpacking: if is_extracted { Unpacking::of_name(name) } else { Unpacking::Copy },
            extract_to: in_sandbox(uri.at("extract_to").maybe(Field::text)?.unwrap_or_default())?,
            is_executable,
            is_cached: uri.at("cache").flag(false)?,
        })
    }
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Stored(_) => self.name.display().fmt(f),
            Origin::Web(url) => f.write_str(url.to_string().split('?').next().unwrap_or_default()),
            Origin::Local(path) => path.display().fmt(f),
        }
    }
}

/// The origin, and the path whose last part is the file's name.
fn read_origin(value: &str) -> Result<(Origin, &str)> {
    let (scheme, rest) = value.split_once("://").unwrap_or(("file", value));
    match scheme.to_ascii_lowercase().as_str() {
        "http" | "https" => {
            let path = rest.split(['?', '#']).next().and_then(|rest| rest.split_once('/'));
            Ok((Origin::Web(parse_url(value)?), path.map_or("", |(_, path)| path)))
        }
        "file" => match rest.strip_prefix("localhost").filter(|_| rest != value).unwrap_or(rest) {
            path if path.starts_with('/') => Ok((Origin::Local(path.into()), path)),
            _ => Err(format!("{value:.200} must be an absolute path or a URL")),
        },
        "stored" => {
            let (digest, name) = rest.split_once('/').unwrap_or((rest, ""));
            Ok((Origin::Stored(digest.parse()?), name))
        }
        other => Err(format!(
            "the scheme {other:.32}:// is not supported in 'uris'; use http://, https:// or file://"
        )),
    }
}

pub fn parse_url(text: &str) -> Result<Url> {
    let url: Url = text.parse().map_err(|error| format!("{text:.200} is not a URL: {error}"))?;
    match (url.scheme_str(), url.authority()) {
        (Some("http" | "https"), Some(authority)) if authority.as_str().contains('@') => {
            Err("a user name or password in a URL is not supported".into())
        }
        (Some("http" | "https"), Some(_)) => Ok(url),
        _ => Err(format!("{text:.200} is not an http:// or https:// URL")),
    }
}

pub fn read_digest(field: Field<'_>) -> Result<Digest> {
    Ok(field.text()?.parse()?)
}

fn in_sandbox(path: &str) -> Result<PathBuf> {
    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    match Path::new(path).components().all(is_inside) {
        true => Ok(path.into()),
        false => Err(format!("{path:.200} must be a relative path within the sandbox")),
    }
}

/// The submitted files that the JSON text of a task refers to.
pub fn stored_in(json: &str) -> impl Iterator<Item = Digest> {
    json.split(STORED).skip(1).filter_map(|rest| rest.get(..64)?.parse().ok())
}

pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Hasher {
    pub fn digest(bytes: &[u8]) -> Digest {
        let mut hasher = Self::default();
        hasher.update(bytes);
        hasher.finish()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> Digest {
        Digest(self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }
}

impl std::io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
