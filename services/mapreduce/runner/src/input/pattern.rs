//! Expands folders and patterns to files.
//!
//! Names that start with `.` or `_` are not data: job systems use them for marks and checksums.
//! Folders and wildcards leave them out, unless the pattern spells out that first character.
//! `glob::glob` is not used, because it silently skips names that are not UTF-8.

use std::ffi::OsStr;
use std::fs;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use crate::JobError;

/// Adds the file at `path`, or all files below the folder at `path`, sorted by name.
pub(super) fn gather(path: &Path, files: &mut Vec<PathBuf>) -> Result<(), JobError> {
    if !fs::metadata(path).map_err(JobError::unreadable(path))?.is_dir() {
        files.push(path.into());
        return Ok(());
    }
    entries(path, |name| !is_hidden(name))?.iter().try_for_each(|entry| gather(entry, files))
}

/// Adds the files that `pattern` matches below `base`.
pub(super) fn expand(
    base: &Path,
    pattern: &Path,
    files: &mut Vec<PathBuf>,
) -> Result<(), JobError> {
    let mut components = pattern.components();
    let Some(component) = components.next() else {
        return if base.symlink_metadata().is_ok() { gather(base, files) } else { Ok(()) };
    };
    let rest = components.as_path();
    let text = component.as_os_str().to_string_lossy();
    if !matches!(component, Component::Normal(_)) || !text.contains(['*', '?', '[']) {
        return expand(&base.join(component), rest, files);
    }
    if !base.is_dir() {
        return Ok(());
    }
    if text == "**" {
        expand(base, rest, files)?;
        if rest.as_os_str().is_empty() {
            return Ok(());
        }
        // Links are not followed here: a cycle would repeat files.
        let folders = entries(base, |name| !is_hidden(name))?;
        let mut folders = folders.iter().filter(|entry| !entry.is_symlink());
        return folders.try_for_each(|folder| expand(folder, pattern, files));
    }
    let matcher = Pattern::new(&text).map_err(|error| {
        JobError::usage(format!(
            "{} is neither a file nor a valid pattern: {error}",
            pattern.display()
        ))
    })?;
    let wants_hidden = is_hidden(component.as_os_str());
    let is_match = |name: &OsStr| {
        (wants_hidden || !is_hidden(name)) && matcher.matches(&name.to_string_lossy())
    };
    entries(base, is_match)?.iter().try_for_each(|entry| expand(entry, rest, files))
}

fn is_hidden(name: &OsStr) -> bool {
    matches!(name.as_encoded_bytes(), [b'.' | b'_', ..])
}

fn entries(folder: &Path, is_wanted: impl Fn(&OsStr) -> bool) -> Result<Vec<PathBuf>, JobError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).map_err(JobError::unreadable(folder))? {
        let entry = entry.map_err(JobError::unreadable(folder))?;
        if is_wanted(&entry.file_name()) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}
