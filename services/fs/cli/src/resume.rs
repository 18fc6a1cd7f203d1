//! Lets a repeated `put -r` continue an unfinished one.
//!
//! A file gets its name only when it has all its bytes and its time. A file with the size and the
//! time of its source is therefore complete. Its contents are compared if the time proves nothing.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_cli::exit::Result;
use synod_cli::note;
use synod_fs_client::inode::Kind;
use synod_fs_client::{Client, Path};

use crate::args::CopyArgs;
use crate::entry::{self, Entry};
use crate::plan::{Item, NEEDS_FORCE, NOT_A_FILE, PARALLEL, Plan, refuse};
use crate::stream::blocking;
use crate::{About, draft};

const DIFFERS: &str = "already exists with another size or time; use --force to replace it";
const HAS_OTHER_CONTENTS: &str = "already exists with other contents; use --force to replace it";

/// The empty file that marks `copy` as an unfinished copy of the folder `source`. Without it, the
/// repeated command would copy the folder into `copy`, which exists by then.
pub(crate) fn marker(source: &std::path::Path, copy: &Path) -> Option<Path> {
    let hash = synod_codec::hash(source.canonicalize().ok()?.as_os_str().as_bytes());
    copy.join(&format!(".put-unfinished-{hash:016x}")).ok()
}

/// The entries that exist at the paths of a plan, and in its directories.
pub(crate) struct Existing(BTreeMap<Path, Entry>);

impl Existing {
    /// Takes one request per page of an existing directory, and none for a new directory's entries.
    pub(crate) async fn find(client: &Client, plan: &Plan, roots: &[Path]) -> Result<Self> {
        let mut found = BTreeMap::new();
        for root in roots {
            found.extend(entry::find(client, root).await?.map(|entry| (root.clone(), entry)));
        }
        for Item { path, .. } in &plan.directories {
            if found.get(path).is_some_and(|entry| entry.status.is_directory()) {
                for (name, entry) in entry::list(client, path).await? {
                    found.insert(path.join(&name).about(&name)?, entry);
                }
            }
        }
        Ok(Self(found))
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    pub(crate) fn is_directory(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|entry| entry.status.is_directory())
    }

    /// The mode that the copy of `item` gets.
    pub(crate) fn mode_of_copy(&self, item: &Item) -> u16 {
        let existing = self.0.get(&item.path).filter(|entry| entry.kind == item.kind);
        item.mode_of_copy(existing.map(|entry| entry.mode.into())) as u16
    }

    /// Whether the copy of `item` exists, and is about to lose rights.
    pub(crate) fn narrows(&self, item: &Item) -> bool {
        self.0.get(&item.path).is_some_and(|old| old.mode & 0o077 & !self.mode_of_copy(item) != 0)
    }

    /// Takes the finished files and links out of the plan, and returns their number. Fails if another
    /// one would replace something without `--force`.
    pub(crate) async fn skip_finished(
        &self,
        client: &Client,
        plan: &mut Plan,
        flags: CopyArgs,
    ) -> Result<usize> {
        let mut skipped = Vec::new();
        for items in [&mut plan.files, &mut plan.symlinks] {
            for item in std::mem::take(items) {
                match self.0.get(&item.path) {
                    Some(found) if found.status.is_directory() => {
                        return refuse(item.path, NOT_A_FILE);
                    }
                    Some(found) if !flags.force && is_copy(found, &item) => skipped.push(item),
                    Some(_) if !flags.force => {
                        let is_compared = item.kind == Kind::File && item.times.is_some();
                        return refuse(item.path, if is_compared { DIFFERS } else { NEEDS_FORCE });
                    }
                    Some(_) | None => items.push(item),
                }
            }
        }

        let files = skipped.iter().filter(|item| item.kind == Kind::File);
        let noted = OnceCell::new();
        stream::iter(files)
            .map(Ok)
            .try_for_each_concurrent(PARALLEL, |item| check_contents(client, item, &noted))
            .await?;
        Ok(skipped.len())
    }

    /// The drafts that a killed command has left of the files that are still to be copied.
    pub(crate) fn drafts(&self, plan: &Plan) -> Vec<&Path> {
        let paths = || plan.files.iter().map(|item| &item.path);
        let (stems, sources): (BTreeSet<_>, BTreeSet<_>) =
            (paths().map(draft::stem).collect(), paths().collect());
        let is_draft = |path: &&Path| {
            draft::stem_of_draft(path).is_some_and(|stem| stems.contains(stem))
                && !sources.contains(path)
        };
        self.0.keys().filter(is_draft).collect()
    }
}

fn is_copy(found: &Entry, item: &Item) -> bool {
    let Some(times) = item.times else { return false };
    let is_equal = found.status.size == item.bytes && times.has_time_of(found);
    found.kind == item.kind && (is_equal || item.kind != Kind::File)
}

/// Fails if a file with the size and the time of its source has other contents.
async fn check_contents(
    client: &Client,
    Item { local, path, .. }: &Item,
    noted: &OnceCell<()>,
) -> Result<()> {
    let mut source = File::open(local).about(local.display())?;
    let metadata = source.metadata().about(local.display())?;
    // A write sets both times, so equal times date the contents. Otherwise a program may have chosen
    // the time, as reproducible builds do for every version of a file.
    if (metadata.mtime(), metadata.mtime_nsec()) == (metadata.ctime(), metadata.ctime_nsec()) {
        return Ok(());
    }

    // The comparison can take as long as a download, and comes before the progress bar.
    if noted.set(()).is_ok() {
        note!("comparing the files that exist already with their sources");
    }
    let mut copy = client.open(path).await.about(path)?.reader(0..metadata.len());
    while let Some(piece) = copy.next().await.about(path)? {
        let compare = move || {
            let mut bytes = vec![0; piece.len()];
            source.read_exact(&mut bytes)?;
            Ok((bytes == piece).then_some(source))
        };
        match blocking(compare).await.about(local.display())? {
            Some(rest) => source = rest,
            None => return refuse(path, HAS_OTHER_CONTENTS),
        }
    }
    Ok(())
}
