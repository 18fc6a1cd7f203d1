//! The hidden files in a receiver's folder: their names, and the removal of those that no transfer will use.
//!
//! A *part* holds the blocks of an unfinished file. A *note* beside it lists which blocks these are. Both are named
//! `.synod-cast-NAME-VERSION`, with a hash of the file's name and a hash of its whole list entry.

use std::collections::BTreeSet;
use std::fs::{self, DirEntry};
use std::path::Path;
use std::time::Duration;

use super::list::Listed;

/// Prefix of all parts and notes.
pub(crate) const PREFIX: &str = ".synod-cast-";

/// A part that was not written for this long is removed.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The prefix that the parts of all versions of a file share.
pub(crate) fn family(listed: &Listed) -> String {
    format!("{PREFIX}{:016x}", synod_codec::hash(listed.name.as_bytes()))
}

fn version(listed: &Listed) -> u64 {
    let mut bytes = Vec::new();
    synod_codec::encode(listed, &mut bytes);
    synod_codec::hash(&bytes)
}

/// The name of the part of a file.
pub(crate) fn part(listed: &Listed) -> String {
    format!("{}-{:016x}.part", family(listed), version(listed))
}

/// The name of the note of a file.
pub(crate) fn note(listed: &Listed) -> String {
    part(listed).replace(".part", ".have")
}

/// Renames a part and its note from the earlier naming scheme, which had only the version, so that they can be resumed.
pub(crate) fn migrate(dir: &Path, listed: &Listed) {
    let old = dir.join(format!("{PREFIX}{:016x}.part", version(listed)));
    if fs::rename(&old, dir.join(part(listed))).is_ok() {
        // Without its note the file is received again from the start.
        fs::rename(old.with_extension("have"), dir.join(note(listed))).ok();
    }
}

/// Removes the parts and notes of the given `families`, and expired ones. The parts in `keep` and their notes stay.
pub(crate) fn sweep(dir: &Path, families: &BTreeSet<String>, keep: &BTreeSet<String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let Some(stem) = name.to_str().and_then(stem) else { continue };
        let family = stem.rsplit_once('-').map_or(stem, |(family, _)| family);
        let is_unused = families.contains(family) || is_expired(&entry);
        let part = format!("{stem}.part");
        if is_unused
            && !(keep.contains(&part) && dir.join(part).exists())
            && let Err(error) = fs::remove_file(entry.path())
        {
            tracing::warn!("cannot remove the unused {}: {error}", entry.path().display());
        }
    }
}

/// The name of a part or note without its extension. `None` for any other file.
fn stem(name: &str) -> Option<&str> {
    let stem = [".part", ".have", ".have.new"].iter().find_map(|end| name.strip_suffix(end))?;
    stem.starts_with(PREFIX).then_some(stem)
}

fn is_expired(entry: &DirEntry) -> bool {
    let modified = entry.metadata().and_then(|metadata| metadata.modified());
    modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > MAX_AGE))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::SystemTime;

    use super::*;

    fn listed(name: &str, checksum: u64) -> Listed {
        Listed { name: name.into(), size_bytes: 9, checksum, block_bytes: 1_000 }
    }

    fn names(dir: &Path) -> BTreeSet<String> {
        let entries = fs::read_dir(dir).unwrap().flatten();
        entries.map(|entry| entry.file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn replaced_and_expired_parts_are_removed_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let (replaced, current) = (listed("a", 1), listed("a", 2));
        let kept = [part(&current), note(&current), part(&listed("b", 1))];
        let old = [part(&listed("c", 1)), "mine.part".into()];
        for name in kept.iter().chain(&[part(&replaced), note(&replaced)]) {
            File::create(dir.path().join(name)).unwrap();
        }
        for name in &old {
            let file = File::create(dir.path().join(name)).unwrap();
            file.set_modified(SystemTime::now() - MAX_AGE * 2).unwrap();
        }
        sweep(dir.path(), &[family(&current)].into(), &[part(&current)].into());
        assert_eq!(names(dir.path()), kept.into_iter().chain(["mine.part".into()]).collect());
    }

    #[test]
    fn a_part_with_the_earlier_name_is_taken_over() {
        let (dir, file) = (tempfile::tempdir().unwrap(), listed("a", 1));
        for end in ["part", "have"] {
            let name = format!(".synod-cast-{:016x}.{end}", version(&file));
            File::create(dir.path().join(name)).unwrap();
        }
        migrate(dir.path(), &file);
        assert_eq!(names(dir.path()), [part(&file), note(&file)].into());
    }
}
