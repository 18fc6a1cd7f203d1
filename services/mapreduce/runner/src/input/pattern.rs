//! Expands folders and patterns to files, here or in synod's file system.
//!
//! Folders and wildcards leave out the [`Hidden`] names, unless the pattern spells out their first
//! character. `glob::glob` is not used, because it silently skips names that are not UTF-8.

use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use glob::Pattern;

use crate::JobError;
use crate::remote::Remote;
use crate::store::{self, Entry};

/// Maximum number of patterns that the braces of one name stand for.
const MAX_ALTERNATIVES: usize = 10_000;

/// The names that folders and wildcards leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hidden {
    Nothing,
    /// Dot files, and the markers that Hadoop and Spark leave in their output.
    Markers,
    /// All names that start with `.` or `_`, as in Hadoop.
    AsInHadoop,
}

impl Hidden {
    pub(crate) fn covers(self, name: &OsStr) -> bool {
        let name = name.as_encoded_bytes();
        match self {
            Self::Nothing => false,
            Self::Markers => matches!(name, [b'.', ..] | b"_SUCCESS" | b"_temporary"),
            Self::AsInHadoop => matches!(name, [b'.' | b'_', ..]),
        }
    }
}

/// The treatment of the folders within an input folder.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subfolders {
    Read,
    Skip,
    Refuse,
}

/// Adds the file at `path`, or the files of the folder at `path`, sorted by name.
pub(super) fn gather_input(
    path: &Path,
    subfolders: Subfolders,
    hidden: Hidden,
    files: &mut Vec<PathBuf>,
) -> Result<(), JobError> {
    let is_folder =
        || store::find(path).is_ok_and(|entry| entry.is_some_and(|entry| entry.is_folder));
    if subfolders == Subfolders::Read || !is_folder() {
        return gather(path, hidden, files);
    }
    for entry in entries(path, hidden).map_err(JobError::unreadable(path))? {
        if !entry.is_folder {
            files.push(entry.path);
        } else if subfolders == Subfolders::Refuse {
            return Err(JobError::usage(format!(
                "{} is a folder, and mapreduce.input.fileinputformat.input.dir.recursive is false",
                entry.path.display()
            )));
        }
    }
    Ok(())
}

/// Adds the file at `path`, or all files below the folder at `path`, sorted by name.
fn gather(path: &Path, hidden: Hidden, files: &mut Vec<PathBuf>) -> Result<(), JobError> {
    if let Some(remote) = Remote::named(path) {
        files.extend(remote.files(hidden).map_err(JobError::unreadable(path))?);
    } else if fs::metadata(path).map_err(JobError::unreadable(path))?.is_dir() {
        let entries = entries(path, hidden).map_err(JobError::unreadable(path))?;
        entries.iter().try_for_each(|entry| gather(&entry.path, hidden, files))?;
    } else {
        files.push(path.into());
    }
    Ok(())
}

/// Cuts a list of names at its commas. Commas in braces, or between the nodes after `synod://`, do
/// not count.
pub fn split_list(list: &str) -> Vec<&str> {
    let (mut names, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, mark) in list.match_indices(['{', '}', ',']) {
        let name = &list[start..at];
        let is_in_nodes = name.strip_prefix("synod://").is_some_and(|rest| !rest.contains('/'));
        match mark {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            _ if depth > 0 || is_in_nodes => {}
            _ => {
                names.push(name);
                start = at + 1;
            }
        }
    }
    names.push(&list[start..]);
    names
}

/// The files and folders that a name stands for: itself if it exists, or else the matches of its
/// `*`, `**`, `?`, `[a-z]` and `{a,b}`. A relative name starts at `base`.
/// Fails if the pattern is invalid, or a folder cannot be read.
pub fn matches(base: &Path, name: &Path, hidden: Hidden) -> io::Result<Vec<PathBuf>> {
    let (base, name) = match store::split_remote(name) {
        Some((nodes, path)) => {
            (PathBuf::from(format!("{nodes}/")), Path::new(path.trim_matches('/')))
        }
        None => (base.into(), name),
    };
    if !name.as_os_str().to_string_lossy().contains(['*', '?', '[', '{'])
        || exists(&base.join(name))?
    {
        let path = base.join(name);
        return Ok(if exists(&path)? { vec![path] } else { Vec::new() });
    }
    let patterns = match name.to_str() {
        Some(text) => alternatives(text)?.into_iter().map(PathBuf::from).collect(),
        None => vec![name.to_owned()],
    };
    let mut found = Vec::new();
    patterns.iter().try_for_each(|pattern| expand(&base, pattern, hidden, &mut found))?;
    if patterns.len() > 1 {
        found.sort();
        found.dedup();
    }
    Ok(found)
}

/// The patterns that the braces in `pattern` stand for.
fn alternatives(pattern: &str) -> io::Result<Vec<String>> {
    let (mut done, mut open) = (Vec::new(), vec![pattern.to_owned()]);
    while let Some(pattern) = open.pop() {
        // The last opening brace starts a pair without braces inside.
        let parts =
            pattern.rsplit_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
        match parts {
            Some((head, (list, tail))) => {
                open.extend(list.split(',').map(|item| format!("{head}{item}{tail}")));
            }
            None => done.push(pattern),
        }
        if done.len() > MAX_ALTERNATIVES {
            let what = format!("the braces stand for more than {MAX_ALTERNATIVES} names");
            return Err(io::Error::other(what));
        }
    }
    Ok(done)
}

/// Adds the paths that `pattern` matches below `base`.
fn expand(base: &Path, pattern: &Path, hidden: Hidden, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut components = pattern.components();
    let Some(component) = components.next() else {
        found.extend(exists(base)?.then(|| base.into()));
        return Ok(());
    };
    let rest = components.as_path();
    let text = component.as_os_str().to_string_lossy();
    if !matches!(component, Component::Normal(_)) || !text.contains(['*', '?', '[']) {
        return expand(&base.join(component), rest, hidden, found);
    }
    if !store::find(base)?.is_some_and(|entry| entry.is_folder) {
        return Ok(());
    }
    if text == "**" {
        expand(base, rest, hidden, found)?;
        if rest.as_os_str().is_empty() {
            return Ok(());
        }
        // Links are not followed here: a cycle would repeat files.
        let entries = entries(base, hidden)?;
        let mut folders =
            entries.iter().filter(|entry| entry.is_folder && !entry.path.is_symlink());
        return folders.try_for_each(|folder| expand(&folder.path, pattern, hidden, found));
    }
    // Hadoop negates a class of characters with `^`.
    let matcher = Pattern::new(&text.replace("[^", "[!")).map_err(|error| {
        io::Error::other(format!("it is neither a file nor a valid pattern: {error}"))
    })?;
    let hidden_here = if text.starts_with(['.', '_']) { Hidden::Nothing } else { hidden };
    for Entry { path, .. } in entries(base, hidden_here)? {
        if matcher.matches(&path.file_name().unwrap_or_default().to_string_lossy()) {
            expand(&path, rest, hidden, found)?;
        }
    }
    Ok(())
}

/// A link without a target exists too, so that reading it reports the problem.
fn exists(path: &Path) -> io::Result<bool> {
    Ok(store::find(path)?.is_some() || path.is_symlink())
}

fn entries(folder: &Path, hidden: Hidden) -> io::Result<Vec<Entry>> {
    let mut entries = store::list(folder)?;
    entries.retain(|entry| !hidden.covers(entry.path.file_name().unwrap_or_default()));
    Ok(entries)
}
