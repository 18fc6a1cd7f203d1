//! Finds damage in the files of the database: before fjall opens them, and while it uses them.
//!
//! The formats are those of the exact version of fjall that the workspace names.

use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use synod_io::fault::FaultKind;
use synod_store_core::Fault;

use super::journal::{self, Journals};
use super::manifest::{Manifest, Table};
use super::mark::{self, MARK};

/// The contents of the file `version`, and the end of each batch in a journal.
pub(super) const MAGIC: &[u8] = b"FJL\x03";
/// The tree in which fjall keeps its own settings.
const SETTINGS_TREE: &str = "keyspaces/0";

#[derive(Debug)]
pub(crate) enum Failure {
    /// A file has changed. The text names it.
    Damaged(String),
    /// A file is missing, and may come back. The text names it.
    Absent(String),
    /// A file cannot be used now, for example because of its owner. The text names it.
    Inaccessible(String),
    /// Another error that is no evidence of damage.
    Io(io::Error),
    /// An error of fjall or of the replica.
    Fault(Fault),
}

impl Failure {
    pub(super) fn damaged(path: &Path, why: impl Display) -> Self {
        Self::Damaged(format!("{}: {why}", path.display()))
    }

    /// Returns a function that classifies an error in reading a file that must exist.
    pub(super) fn reading(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| {
            let what = format!("{}: {error}", path.display());
            match FaultKind::of(&error) {
                FaultKind::Absent => Self::Absent(what),
                FaultKind::Inaccessible => Self::Inaccessible(what),
                FaultKind::Damaged => Self::Damaged(what),
            }
        }
    }

    /// Returns a function that classifies an error in changing a directory, which never proves damage.
    pub(crate) fn writing(dir: &Path) -> impl Fn(io::Error) -> Self {
        move |error| match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                Self::reading(dir)(error)
            }
            _ => super::fault(error.into()).into(),
        }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(what) => write!(f, "it is damaged: {what}"),
            Self::Absent(what) | Self::Inaccessible(what) => f.write_str(what),
            Self::Io(error) => error.fmt(f),
            Self::Fault(fault) => fault.fmt(f),
        }
    }
}

/// For a scrub, a function that gets the size of each read, and returns whether to go on.
pub(crate) type Pace<'a> = Option<&'a dyn Fn(usize) -> bool>;

/// A file that is read at a [`Pace`].
pub(super) struct Paced<'a>(File, Pace<'a>);

impl<'a> Paced<'a> {
    pub(super) fn open(path: &Path, pace: Pace<'a>) -> io::Result<Self> {
        let file = File::open(path)?;
        if pace.is_some() {
            // A scrub checks the disk, not the page cache. Its reads fill the cache again.
            synod_io::page_cache::evict(&file, None).ok();
        }
        Ok(Self(file, pace))
    }
}

impl Read for Paced<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        match self.1.is_none_or(|pace| pace(count)) {
            true => Ok(count),
            false => Err(io::Error::other("the scrub has ended")),
        }
    }
}

/// The result of a pass over all files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Finding {
    #[default]
    Intact,
    /// A file that [`rewritable`] covers may be damaged, or was changed during the pass.
    Suspicion,
    /// A file is absent or inaccessible, which permits no repair.
    Unreadable(String),
    /// A file has changed.
    Damage(String),
}

impl Finding {
    pub(super) fn of<T>(result: Result<T, Failure>) -> Self {
        match result {
            Err(Failure::Damaged(what)) => Self::Damage(what),
            Err(Failure::Absent(what) | Failure::Inaccessible(what)) => Self::Unreadable(what),
            // Other errors are left to the next pass.
            Ok(_) | Err(Failure::Io(_) | Failure::Fault(_)) => Self::Intact,
        }
    }
}

/// Whether rows have been synced. Until then, any file may be missing.
fn is_in_use(dir: &Path) -> bool {
    dir.join(MARK).exists()
}

/// The directories of the trees, that of the settings first.
fn trees(dir: &Path) -> Result<[PathBuf; 2], Failure> {
    Ok([dir.join(SETTINGS_TREE), rows_tree(dir)?])
}

/// The directory of the tree of the rows. Its number is 1, unless a crash interrupted its creation.
pub(super) fn rows_tree(dir: &Path) -> Result<PathBuf, Failure> {
    let parent = dir.join("keyspaces");
    let entries = fs::read_dir(&parent).map_err(Failure::reading(&parent))?;
    let numbers = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(parent.join(numbers.fold(1, u64::max).to_string()))
}

/// Checks the paths that fjall writes to. Its own errors name no file, and some come only with a flush.
fn verify_access(dir: &Path) -> Result<(), Failure> {
    let mut paths = vec![dir.into(), dir.join(MARK), dir.join("lock")];
    paths.extend(journal::list_required(dir)?);
    paths.extend(trees(dir)?.into_iter().flat_map(|tree| [tree.clone(), tree.join("tables")]));
    paths.iter().try_for_each(|path| {
        let allowed = access(path, Access::READ_OK | Access::WRITE_OK);
        allowed.map_err(|errno| Failure::reading(path)(errno.into()))
    })
}

pub(super) fn verify_version(dir: &Path) -> Result<(), Failure> {
    let path = dir.join("version");
    match fs::read(&path).map_err(Failure::reading(&path))? == MAGIC {
        true => Ok(()),
        false => Err(Failure::damaged(&path, "it has changed")),
    }
}

/// Verifies all that fjall would trust blindly when it opens the database.
pub(super) fn before_opening(dir: &Path) -> Result<Journals, Failure> {
    if !is_in_use(dir) {
        return Ok(Journals::default());
    }
    verify_access(dir)?;
    verify_version(dir)?;
    for tree in trees(dir)? {
        Manifest::read(&tree)?.tables.iter().try_for_each(Table::verify_section_count)?;
    }
    Journals::verify(dir, None)
}

/// Describes the damage that would keep the closed database from being opened.
pub(crate) fn find_damage(dir: &Path) -> Finding {
    Finding::of(before_opening(dir))
}

/// Verifies the files that an open database can write again from its memory: the journals, the mark,
/// and the manifest of the rows. Only while nothing is written does a failure prove damage.
pub(super) fn rewritable(dir: &Path, pace: Pace<'_>) -> Result<(), Failure> {
    let synced =
        mark::read(dir).ok_or_else(|| Failure::damaged(&dir.join(MARK), "it has changed"))?;
    Manifest::read(&rows_tree(dir)?)?;

    // During a scrub, a tail behind the last mark is usually a write in progress.
    let journals = Journals::verify(dir, pace)?;
    let is_excused = pace.is_some() && journals.last_mark >= Some(synced);
    if journals.has_tail && !is_excused { Err(journals.damage()) } else { Ok(()) }
}

fn verify_tables(dir: &Path, pace: Pace<'_>) -> Result<(), Failure> {
    verify_version(dir)?;
    for tree in trees(dir)? {
        let manifest = match Manifest::read(&tree) {
            Err(_) if !tree.ends_with(SETTINGS_TREE) => continue,
            manifest => manifest?,
        };
        for table in manifest.tables {
            // A compaction may have replaced the table meanwhile.
            if let Err(failure) = table.verify(pace)
                && Manifest::read(&tree)
                    .is_ok_and(|newer| newer.tables.iter().any(|listed| listed.path == table.path))
            {
                return Err(failure);
            }
        }
    }
    Ok(())
}

/// Reads all files of the database, which may be open.
pub(crate) fn scrub(dir: &Path, pace: &dyn Fn(usize) -> bool) -> Finding {
    if !is_in_use(dir) {
        return Finding::Intact;
    }
    match verify_tables(dir, Some(pace)) {
        // fjall may have written or deleted a journal during the pass.
        Ok(()) if rewritable(dir, Some(pace)).is_err() => Finding::Suspicion,
        result => Finding::of(result),
    }
}

/// The files that the database in `dir` needs, each with the number of its bytes that are in use.
/// `None` if there is no intact database. For fault injection.
pub fn live_files(dir: &Path) -> Option<Vec<(PathBuf, u64)>> {
    let mut paths = vec![dir.join("version"), dir.join(MARK)];
    for tree in trees(dir).ok()? {
        let Manifest { files, tables } = Manifest::read(&tree).ok()?;
        paths.extend(files.into_iter().chain(tables.into_iter().map(|table| table.path)));
    }
    let sized =
        paths.into_iter().filter_map(|path| Some((path.clone(), path.metadata().ok()?.len())));
    Some(sized.chain(Journals::verify(dir, None).ok()?.files).collect())
}
