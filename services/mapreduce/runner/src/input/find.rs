//! Finds the files that somebody means: a path, a folder, or a pattern.

use std::fs;
use std::io::{ErrorKind, Read, SeekFrom};
use std::path::{Path, PathBuf};

use super::{Format, InputFile, open};
use crate::JobError;
use crate::remote::Remote;

/// The files that these names mean, in their order; within a folder or a pattern by name.
///
/// # Errors
/// If one of them means none, or a file cannot be read.
pub(crate) fn find(names: &[String]) -> Result<Vec<InputFile>, JobError> {
    if names.is_empty() {
        return Err(JobError::usage("no input is named; --input FILE|FOLDER|PATTERN"));
    }
    let mut files = Vec::new();
    for name in names {
        let before = files.len();
        let path = Path::new(name);
        let remote = Remote::named(path);
        if let Some(remote) = &remote {
            let cannot = |error| JobError::usage(format!("cannot read {name}: {error}"));
            files.extend(remote.files().map_err(cannot)?);
        } else if path.exists() {
            gather(path, true, &mut files)?;
        } else {
            let found = glob::glob(name).map_err(|error| {
                JobError::usage(format!("{name} is no file, and no pattern: {error}"))
            })?;
            for path in found {
                let path = path.map_err(|error| JobError::usage(format!("cannot read {error}")))?;
                gather(&path, true, &mut files)?;
            }
        }
        if files.len() == before {
            let is_there = remote.is_some() || path.exists();
            let what = if is_there { "has no files" } else { "does not exist" };
            return Err(JobError::usage(format!("the input {name} {what}")));
        }
    }
    files.iter().map(|path| look_into(path)).collect()
}

/// Folders are read with all that is in them, but for what is hidden or begins with `_`, as job systems mark
/// what is no data.
fn gather(path: &Path, is_named: bool, files: &mut Vec<PathBuf>) -> Result<(), JobError> {
    let cannot = |error| JobError::usage(format!("cannot read {}: {error}", path.display()));
    let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    if !is_named && name.starts_with(['.', '_']) {
        return Ok(());
    }
    if !fs::metadata(path).map_err(cannot)?.is_dir() {
        files.push(path.into());
        return Ok(());
    }
    let entries = fs::read_dir(path).map_err(cannot)?;
    let mut entries = entries.map(|entry| entry.map(|entry| entry.path()));
    let mut entries: Vec<_> = entries.by_ref().collect::<Result<_, _>>().map_err(cannot)?;
    entries.sort();
    entries.iter().try_for_each(|entry| gather(entry, false, files))
}

fn look_into(path: &Path) -> Result<InputFile, JobError> {
    let cannot = |error| JobError::usage(format!("cannot read {}: {error}", path.display()));
    let is_local = Remote::named(path).is_none();
    if is_local && !fs::metadata(path).map_err(cannot)?.is_file() {
        let what = format!(
            "{} is no regular file, and a task may have to read its input twice; write it to a file \
             first",
            path.display()
        );
        return Err(JobError::usage(what));
    }
    let mut file = open(path).map_err(cannot)?;
    let mut first = [0; 4];
    let format = match file.read_exact(&mut first) {
        Ok(()) if first[..3] == [0x1f, 0x8b, 8] => Format::Gzip,
        Ok(()) if first == [0x28, 0xb5, 0x2f, 0xfd] => Format::Zstd,
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(cannot(error)),
        _ => Format::Plain,
    };
    let path = if is_local { fs::canonicalize(path).map_err(cannot)? } else { path.into() };
    Ok(InputFile { path, format, bytes: file.seek(SeekFrom::End(0)).map_err(cannot)? })
}
