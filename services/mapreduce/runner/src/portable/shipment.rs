//! Finds the programs and side files that a job needs on other machines.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::hadoop::shipped;
use crate::plan::Plan;
use crate::{Code, JobError};

/// Maximum total size of the shipped files. Every worker stores a copy.
const MAX_BYTES: u64 = 4 << 30;
/// Maximum number of shipped files. It also ends the search in a cycle of links.
const MAX_FILES: usize = 100_000;

/// A file or folder in the programs' working folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The path within the working folder.
    #[serde(with = "crate::stored_path")]
    pub(super) name: PathBuf,
    /// The path from which the job's submitter first took the file.
    #[serde(with = "crate::stored_path")]
    pub(super) origin: PathBuf,
    #[serde(skip)]
    pub(super) source: PathBuf,
    pub(super) is_executable: bool,
    /// The size of a file. `None` for a folder.
    pub(super) bytes: Option<u64>,
}

/// The shipped files of the job, and the files that its commands name by a relative path.
pub(super) fn collect(plan: &Plan) -> Result<Vec<Entry>, JobError> {
    let mut roots: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    let folder = plan.work_folder.as_ref().unwrap_or(&plan.cwd);
    for name in shipped::resolve(&plan.spec.shipped_files, &plan.cwd)?.into_keys() {
        roots.insert(name.clone().into(), folder.join(name));
    }
    if let Some(folder) = &plan.work_folder {
        for entry in fs::read_dir(folder).map_err(JobError::unreadable(folder))? {
            let entry = entry.map_err(JobError::unreadable(folder))?;
            // The folder also links to everything in `cwd`, which is not shipped.
            if fs::read_link(entry.path()).ok() != Some(plan.cwd.join(entry.file_name())) {
                roots.insert(entry.file_name().into(), entry.path());
            }
        }
    }
    if let Code::Programs { map, combine, reduce } = &plan.spec.code {
        let commands = [Some(map), combine.as_ref(), reduce.as_ref()].into_iter().flatten();
        for word in commands.flat_map(|command| words(command)) {
            let path = Path::new(word);
            if path.is_absolute() || !folder.join(path).is_file() {
                continue;
            }
            if !is_inside(path) {
                return Err(JobError::usage(format!(
                    "{word} is outside the current folder, so other machines cannot get it under \
                     that name; ship it with -files, and use its plain name"
                )));
            }
            let name = path.components().filter(|part| *part != Component::CurDir).collect();
            roots.insert(name, folder.join(path));
        }
    }
    walk(roots)
}

/// The words of a shell command that may be file names.
pub(crate) fn words(command: &str) -> impl Iterator<Item = &str> {
    let is_boundary = |letter: char| letter.is_whitespace() || "|&;<>()`\"'=".contains(letter);
    let quoted = ['"', '\''].into_iter().flat_map(|quote| command.split(quote).skip(1).step_by(2));
    command.split(is_boundary).chain(quoted).filter(|word| !word.is_empty())
}

/// Whether a relative path stays below its starting folder.
pub(super) fn is_inside(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// Lists these files and folders recursively, following links.
fn walk(roots: BTreeMap<PathBuf, PathBuf>) -> Result<Vec<Entry>, JobError> {
    let mut pending: Vec<_> = roots.into_iter().collect();
    let (mut entries, mut total_bytes) = (BTreeMap::new(), 0);
    while let Some((name, source)) = pending.pop() {
        let entry = examine(name, &source).map_err(JobError::unreadable(&source))?;
        if entry.bytes.is_none() {
            for child in fs::read_dir(&source).map_err(JobError::unreadable(&source))? {
                let child = child.map_err(JobError::unreadable(&source))?;
                pending.push((entry.name.join(child.file_name()), child.path()));
            }
        }
        total_bytes += entry.bytes.unwrap_or(0);
        entries.insert(entry.name.clone(), entry);
        if total_bytes > MAX_BYTES || entries.len() > MAX_FILES {
            return Err(JobError::usage(format!(
                "the programs and side files exceed {} GiB or {MAX_FILES} files",
                MAX_BYTES >> 30
            )));
        }
    }
    Ok(entries.into_values().collect())
}

pub(super) fn examine(name: PathBuf, source: &Path) -> io::Result<Entry> {
    let metadata = fs::metadata(source)?;
    if !metadata.is_file() && !metadata.is_dir() {
        return Err(io::Error::other("it is neither a regular file nor a folder"));
    }
    Ok(Entry {
        name,
        origin: fs::canonicalize(source)?,
        source: source.into(),
        is_executable: metadata.permissions().mode() & 0o111 != 0,
        bytes: metadata.is_file().then_some(metadata.len()),
    })
}
