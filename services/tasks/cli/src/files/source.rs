//! Opens a file or folder of this machine or of synod's file system. A folder becomes a tar archive.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_fs_client::{Client, Error, Options, Refusal};
use synod_io::size;
use synod_tasks_client::files::MAX_FILE_BYTES;

/// The size of a header in a tar archive.
const HEADER_BYTES: u64 = 512;

/// The contents that a user has named.
pub(super) struct Source {
    pub(super) contents: File,
    /// The last part of the path, or `.` if it has none.
    pub(super) name: String,
    pub(super) is_folder: bool,
    pub(super) is_executable: bool,
}

pub(super) async fn open(
    source: &str,
    base: &Path,
    nodes: &[String],
    timeout: Duration,
) -> Result<Source> {
    match source.split_once("://") {
        None => open_local(&base.join(source), source).map_err(Failure::usage),
        Some(("synod", path)) if path.starts_with('/') => {
            let mut options = Options::default();
            options.timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
            let folder = tempfile::tempdir().map_err(local_failure)?;
            let copy = folder.path().join("copy");
            let remote = path.parse().map_err(Failure::usage)?;
            copy_remote(&Client::new(nodes, options), remote, copy.clone()).await?;
            open_local(&copy, path).map_err(local_failure)
        }
        Some(("synod", _)) => Err(Failure::usage(
            "write synod:///PATH, with three slashes, for a file of this cluster",
        )),
        Some((scheme, _)) => Err(Failure::usage(format!(
            "the scheme {scheme}:// is not supported; use a path, synod:///, http:// or https://"
        ))),
    }
}

/// `written` is the path as the user wrote it, which gives the name.
fn open_local(path: &Path, written: &str) -> io::Result<Source> {
    let metadata = fs::metadata(path)?;
    let contents = match (metadata.is_dir(), metadata.is_file()) {
        (true, _) => pack(path)?,
        (_, true) => check_size(metadata.len()).and_then(|()| File::open(path))?,
        _ => return Err(io::Error::other("it is neither a file nor a folder")),
    };
    let name = Path::new(written).file_name().and_then(|name| name.to_str()).unwrap_or(".");
    let is_executable = metadata.permissions().mode() & 0o100 != 0;
    Ok(Source { contents, name: name.into(), is_folder: metadata.is_dir(), is_executable })
}

pub(super) fn check_size(bytes: u64) -> io::Result<()> {
    if bytes <= MAX_FILE_BYTES {
        return Ok(());
    }
    let limit = size::format(MAX_FILE_BYTES);
    Err(io::Error::other(format!("it is larger than {limit}; serve it by HTTP instead")))
}

/// Writes a folder into a temporary archive. The archive depends only on names, contents, links and
/// executable bits, so a fresh checkout gives the same digest.
fn pack(root: &Path) -> io::Result<File> {
    let mut builder = tar::Builder::new(BufWriter::new(tempfile::tempfile()?));
    builder.mode(tar::HeaderMode::Deterministic);
    builder.follow_symlinks(false);
    builder.sparse(false);
    let (mut pending, mut bytes) = (vec![PathBuf::from(".")], 0);
    while let Some(name) = pending.pop() {
        let path = root.join(&name);
        let mut add = || {
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() {
                let entries = fs::read_dir(&path)?.map(|entry| Ok(name.join(entry?.file_name())));
                let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
                entries.sort_unstable();
                pending.extend(entries.into_iter().rev());
            } else if metadata.is_file() {
                bytes += metadata.len();
            } else if !metadata.is_symlink() {
                return Err(io::Error::other("it is not a file, folder or link"));
            }
            bytes += HEADER_BYTES;
            if bytes <= MAX_FILE_BYTES {
                builder.append_path_with_name(&path, &name)
            } else {
                Ok(())
            }
        };
        add().map_err(|error| io::Error::other(format!("{}: {error}", name.display())))?;
        check_size(bytes)?;
    }
    Ok(builder.into_inner()?.into_inner()?)
}

/// Copies a file or a tree of synod's file system to this machine.
async fn copy_remote(client: &Client, path: synod_fs_client::Path, to: PathBuf) -> Result<()> {
    let status = client.status(&path).await.map_err(remote_failure)?;
    let (mut pending, mut bytes) = (vec![(path, status, to)], 0);
    while let Some((path, status, to)) = pending.pop() {
        bytes += HEADER_BYTES + status.length();
        check_size(bytes - HEADER_BYTES).map_err(Failure::usage)?;
        if status.is_directory() {
            fs::create_dir(&to).map_err(local_failure)?;
            for (name, status) in client.list(&path).await.map_err(remote_failure)? {
                pending.push((path.join(&name).map_err(Failure::usage)?, status, to.join(name)));
            }
            continue;
        }
        let file = client.open(&path).await.map_err(remote_failure)?.unmixed();
        let mut reader = file.reader(0..file.length());
        let mut copy = File::create_new(&to).map_err(local_failure)?;
        while let Some(piece) = reader.next().await.map_err(remote_failure)? {
            copy.write_all(&piece).map_err(local_failure)?;
        }
        let mode = 0o600 | (u32::from(status.access.mode) & 0o100);
        copy.set_permissions(Permissions::from_mode(mode)).map_err(local_failure)?;
    }
    Ok(())
}

fn local_failure(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::NotDone, format!("its temporary copy cannot be written: {error}"))
}

fn remote_failure(error: Error) -> Failure {
    let exit = match error {
        Error::Refused(Refusal::NotFound) => Exit::Usage,
        Error::Unavailable(_) => Exit::Unreachable,
        _ => Exit::NotDone,
    };
    Failure::new(exit, error)
}
