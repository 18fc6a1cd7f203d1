//! Tests of a receiver's storage on a real file system, without a network.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use synod_error::ErrorMessage;

use super::folder::Steps;
use super::list::Listed;
use super::manifest::Manifest;
use super::parts::{note, part};
use super::store::{Finished, Store};
use super::{SendOptions, walk};

const BLOCK_BYTES: usize = 1_000;

fn listed(name: &str, bytes: &[u8]) -> Listed {
    let (size_bytes, checksum) = (bytes.len() as u64, synod_codec::hash(bytes));
    Listed { name: name.into(), size_bytes, checksum, block_bytes: BLOCK_BYTES as u16 }
}

fn open(dir: &Path, files: Vec<Listed>) -> Store {
    Store::open(dir, Manifest { files, extension: None }, Steps::default()).unwrap()
}

/// Runs all jobs, and returns the outcome for each file and each failed folder or link.
fn finish(store: &mut Store) -> Vec<Result<(), ErrorMessage>> {
    let mut outcomes = Vec::new();
    loop {
        let jobs = store.complete();
        if jobs.is_empty() {
            return outcomes;
        }
        for job in jobs {
            match job.run(true) {
                Finished::File(file, _, result) => {
                    store.finished(file, result.is_ok());
                    outcomes.push(result);
                }
                Finished::Tree(failures) => {
                    outcomes.extend(failures.into_iter().map(|(path, _)| Err(path.into())));
                }
            }
        }
    }
}

#[test]
fn a_transfer_resumes_and_the_file_appears_only_when_complete() {
    let dir = tempfile::tempdir().unwrap();
    let bytes: Vec<u8> = (0..2_000_000_u32).map(|at| (at % 251) as u8).collect();
    let blocks: Vec<_> = bytes.chunks(BLOCK_BYTES).collect();
    let files = vec![listed("empty", b""), listed("big", &bytes)];
    let mut store = open(dir.path(), files.clone());
    assert_eq!(store.write(3, &blocks[3..1_000]), Ok(false));
    assert_eq!(finish(&mut store), [Ok(())]);
    store.note();
    drop(store);

    let mut store = open(dir.path(), files.clone());
    assert_eq!((store.have().count(), store.whole()), (997, 1));
    assert_eq!(store.write(0, &blocks[..10]), Ok(false));
    assert!(!dir.path().join("big").exists());
    assert_eq!(store.write(1_000, &blocks[1_000..]), Ok(true));
    assert_eq!((finish(&mut store), store.is_settled()), (vec![Ok(())], true));
    assert_eq!(fs::read(dir.path().join("big")).unwrap(), bytes);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else is left");
    assert_eq!(open(dir.path(), files).whole(), 2);
}

#[test]
fn two_transfers_of_one_file_both_succeed() {
    let bytes = [7; 2 * BLOCK_BYTES];
    let (file, block) = (listed("a", &bytes), &bytes[..BLOCK_BYTES]);
    let dir = tempfile::tempdir().unwrap();
    let [mut first, mut racing, mut later] = [(); 3].map(|()| open(dir.path(), vec![file.clone()]));
    assert_eq!(later.write(0, &[block]), Ok(false));
    for store in [&mut first, &mut racing] {
        assert_eq!(store.write(0, &[block, block]), Ok(true));
    }
    assert_eq!([finish(&mut first), finish(&mut racing)], [[Ok(())], [Ok(())]]);

    assert!(!later.adopt(&listed("a", b"another version")));
    assert!(!later.is_settled());
    assert!(later.adopt(&file));
    assert_eq!(later.write(1, &[&[0; BLOCK_BYTES]]), Ok(false));
    assert_eq!((later.whole(), later.is_settled()), (1, true));
    assert_eq!(fs::read(dir.path().join("a")).unwrap(), bytes);
}

#[test]
fn a_file_arrives_although_its_progress_cannot_be_saved() {
    let (dir, bytes) = (tempfile::tempdir().unwrap(), vec![7; 2_000_000]);
    let (file, blocks) = (listed("a", &bytes), Vec::from_iter(bytes.chunks(BLOCK_BYTES)));
    // A folder in the note's place makes saving fail, as a full disk does.
    fs::create_dir(dir.path().join(note(&file))).unwrap();
    let mut store = open(dir.path(), vec![file]);
    assert_eq!(store.write(0, &blocks[..9]), Ok(false));
    store.note();
    assert_eq!(store.write(9, &blocks[9..]), Ok(true));
    assert_eq!(finish(&mut store), [Ok(())]);
}

#[test]
fn a_file_with_a_wrong_checksum_never_gets_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path(), vec![listed("a", b"right")]);
    assert_eq!(store.write(0, &[b"wrong"]), Ok(true));
    assert!(finish(&mut store)[0].as_ref().unwrap_err().to_string().contains("checksum"));
    let (failed, why) = {
        let mut store = open(dir.path(), vec![listed("b", b"right")]);
        store.write(0, &[b"longer than it is"]).unwrap_err()
    };
    assert!(failed.name == "b" && why.contains("wrong length"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

fn write(path: &Path, mode: u32) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, path.file_name().unwrap().as_encoded_bytes()).unwrap();
    chmod(path, mode);
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o7777
}

/// The path, mode, time and contents of everything in and below `path`.
fn snapshot(path: &Path) -> Vec<String> {
    let metadata = fs::symlink_metadata(path).unwrap();
    let (name, time) = (path.file_name().unwrap(), metadata.modified().unwrap());
    let contents = fs::read_link(path).map_err(|_| fs::read(path).ok());
    let mut all = vec![format!("{name:?} {:o} {time:?} {contents:?}", metadata.mode())];
    if metadata.is_dir() {
        let children =
            fs::read_dir(path).unwrap().flat_map(|child| snapshot(&child.unwrap().path()));
        all.extend(children.map(|line| format!("{name:?}/{line}")));
    }
    all.sort();
    all
}

/// Stores all blocks of a folder with small files, without finishing them.
fn arrive(source: &Path, inbox: &Path) -> Store {
    arrive_with(
        &SendOptions { preserves_attributes: true, ..SendOptions::default() },
        source,
        inbox,
    )
}

fn arrive_with(options: &SendOptions, source: &Path, inbox: &Path) -> Store {
    let (manifest, paths) = walk::list(&[source.into()], options, BLOCK_BYTES as u16).unwrap();
    let mut store = Store::open(inbox, manifest, Steps::default()).unwrap();
    for (block, path) in (0..).zip(paths) {
        store.write(block, &[&fs::read(path).unwrap()]).unwrap();
    }
    store
}

#[test]
fn a_folder_arrives_with_its_permissions_times_and_links() {
    let [from, inbox] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (source, copy) = (from.path().join("top"), inbox.path().join("top"));
    write(&source.join("private/notes"), 0o644);
    write(&source.join("fixed/run"), 0o555);
    fs::create_dir(source.join("empty")).unwrap();
    symlink("../nowhere", source.join("link")).unwrap();
    let long_ago = SystemTime::UNIX_EPOCH - Duration::new(86_400, 5);
    File::open(source.join("fixed")).unwrap().set_modified(long_ago).unwrap();
    for (name, mode) in [("private", 0o700), ("fixed", 0o555), ("empty", 0o1777)] {
        chmod(&source.join(name), mode);
    }

    let mut store = arrive(&source, inbox.path());
    let on_the_way = fs::read_dir(inbox.path()).unwrap().map(|entry| mode(&entry.unwrap().path()));
    assert_eq!(on_the_way.map(|mode| mode & 0o077).collect::<Vec<_>>(), [0; 3]);
    assert_eq!(finish(&mut store), [Ok(()), Ok(())]);
    assert_eq!(snapshot(&copy), snapshot(&source));

    // Unchanged contents are not written again, but get the new permissions without set-id bits.
    chmod(&source.join("fixed/run"), 0o6750);
    assert_eq!(finish(&mut arrive(&source, inbox.path())), []);
    assert_eq!(mode(&copy.join("fixed/run")), 0o750);
    // A user other than root could not remove the temporary folders otherwise.
    [source, copy].iter().for_each(|top| chmod(&top.join("fixed"), 0o755));
}

#[test]
fn a_plain_file_keeps_the_permissions_of_the_one_that_it_replaces() {
    for before in [0o600, 0o640, 0o755] {
        let dir = tempfile::tempdir().unwrap();
        let file = listed("a", b"new");
        write(&dir.path().join("a"), before);
        // A receiver of 0.1.5 has left a part that all users can read.
        write(&dir.path().join(part(&file)), 0o644);
        fs::write(dir.path().join(part(&file)), "").unwrap();

        let mut store = open(dir.path(), vec![file.clone()]);
        assert_eq!(store.write(0, &[b"new"]), Ok(true));
        assert_eq!(mode(&dir.path().join(part(&file))), 0o600);
        assert_eq!((finish(&mut store), mode(&dir.path().join("a"))), (vec![Ok(())], before));
    }
}

#[test]
fn without_preserve_a_copy_is_no_wider_than_cp_makes_it() {
    // The path in the sent entry, its mode, the mode of an existing copy, and the resulting one.
    let new = synod_io::mode::of_new;
    for (name, source, before, after) in [
        ("file", 0o600, None, 0o600),
        ("file", 0o6777, None, new(0o777)),
        ("file", 0o777, Some(0o640), 0o640),
        ("top/file", 0o666, None, new(0o666)),
        ("top/file", 0o755, Some(0o640), 0o740),
        ("top/file", 0o600, Some(0o644), 0o600),
    ] {
        let [from, inbox] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let copy = inbox.path().join(name);
        write(&from.path().join(name), source);
        if let Some(before) = before {
            write(&copy, before);
            fs::write(&copy, "old").unwrap();
            chmod(copy.parent().unwrap(), 0o700);
        }
        let top = name.split('/').next().unwrap();
        if top != name {
            chmod(&from.path().join(top), 0o777);
        }

        // The second transfer finds the contents in place.
        for _ in 0..2 {
            let mut store =
                arrive_with(&SendOptions::default(), &from.path().join(top), inbox.path());
            assert!(finish(&mut store).iter().all(Result::is_ok));
            assert_eq!(mode(&copy), after, "{name} {source:o}");
        }
        if top != name {
            assert_eq!(mode(&inbox.path().join(top)), before.map_or(new(0o777), |_| 0o700));
        }
    }
}

#[test]
#[ignore = "ci: needs root"]
fn a_file_in_a_folder_keeps_its_owner_unless_anyone_could_have_created_it() {
    // The modes of the inbox, and of the folder in it before and after the transfer.
    for (inbox_mode, before, after, owner) in [
        (0o755, 0o755, 0o755, (1_234, 4_321)),
        (0o755, 0o1777, 0o1777, (0, 0)),
        (0o755, 0o1777, 0o755, (0, 0)),
        (0o1777, 0o755, 0o755, (0, 0)),
    ] {
        let [from, inbox] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (source, copy) = (from.path().join("top"), inbox.path().join("top"));
        chmod(inbox.path(), inbox_mode);
        for (top, mode) in [(&source, after), (&copy, before)] {
            write(&top.join("key"), 0o600);
            chmod(top, mode);
        }
        fs::write(copy.join("key"), "old").unwrap();
        if std::os::unix::fs::chown(copy.join("key"), Some(1_234), Some(4_321)).is_err() {
            return synod_skip::skipped("only root may give a file away");
        }

        assert_eq!(finish(&mut arrive(&source, inbox.path())), [Ok(())]);
        let after = fs::metadata(copy.join("key")).unwrap();
        assert_eq!(((after.uid(), after.gid()), after.mode() & 0o777), (owner, 0o600));
    }
}

#[test]
fn the_scan_of_a_large_file_shows_progress() {
    let (dir, bytes, steps) = (tempfile::tempdir().unwrap(), vec![7; 2 << 20], Steps::default());
    fs::write(dir.path().join("a"), &bytes).unwrap();
    let manifest = Manifest { files: vec![listed("a", &bytes)], extension: None };
    assert_eq!(Store::open(dir.path(), manifest, steps.clone()).unwrap().whole(), 1);
    assert!(steps.count() >= 8);
}

#[test]
fn links_in_the_receivers_folder_are_replaced_and_never_followed() {
    let [from, inbox, outside] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (source, copy) = (from.path().join("top"), inbox.path().join("top"));
    for name in ["soft", "hard", "folder/soft"] {
        write(&source.join(name), 0o666);
    }
    write(&outside.path().join("soft"), 0o600);
    write(&outside.path().join("hard"), 0o600);
    fs::create_dir(&copy).unwrap();
    symlink(outside.path(), copy.join("folder")).unwrap();
    symlink(outside.path().join("soft"), copy.join("soft")).unwrap();
    fs::hard_link(outside.path().join("hard"), copy.join("hard")).unwrap();
    let before = snapshot(outside.path());

    assert_eq!(finish(&mut arrive(&source, inbox.path())), [Ok(()), Ok(()), Ok(())]);
    assert_eq!((snapshot(&copy), snapshot(outside.path())), (snapshot(&source), before));
}

#[test]
fn a_link_that_appears_during_a_transfer_fails_the_entries_below_it() {
    let [from, inbox, outside] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    write(&from.path().join("top/file"), 0o644);
    let before = snapshot(outside.path());
    let mut store = arrive(&from.path().join("top"), inbox.path());
    fs::remove_dir(inbox.path().join("top")).unwrap();
    symlink(outside.path(), inbox.path().join("top")).unwrap();

    assert!(
        matches!(&finish(&mut store)[..], [Err(_), Err(folder)] if folder.to_string() == "top")
    );
    assert_eq!(snapshot(outside.path()), before);
}

#[test]
fn a_folder_is_never_removed_to_make_room() {
    let [from, inbox] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    write(&from.path().join("top/file"), 0o644);
    symlink("file", from.path().join("top/link")).unwrap();
    for name in ["top/file/mine", "top/link/mine"] {
        write(&inbox.path().join(name), 0o644);
    }
    let outcomes = finish(&mut arrive(&from.path().join("top"), inbox.path()));
    assert!(
        matches!(&outcomes[..], [Err(_), Err(link)] if link.to_string() == "top/link"),
        "{outcomes:?}"
    );
    assert_eq!(snapshot(&inbox.path().join("top")).len(), 5);
}

#[test]
fn an_existing_folder_keeps_its_set_group_id_bit_and_a_new_one_gets_none() {
    let [from, inbox] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (source, copy) = (from.path().join("top"), inbox.path().join("top"));
    write(&source.join("file"), 0o644);
    chmod(&source, 0o2775);
    assert_eq!((finish(&mut arrive(&source, inbox.path())), mode(&copy)), (vec![Ok(())], 0o775));

    chmod(&copy, 0o2777);
    assert_eq!((finish(&mut arrive(&source, inbox.path())), mode(&copy)), (vec![], 0o2775));
}

#[test]
fn a_failed_file_frees_its_space_at_once() {
    let (dir, bytes) = (tempfile::tempdir().unwrap(), vec![7; 2_000_000]);
    let mut store = open(dir.path(), vec![listed("big", &bytes), listed("small", b"small")]);
    assert_eq!(store.write(0, &[&bytes[..BLOCK_BYTES]]), Ok(false));
    store.note();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);

    store.write(1, &[b"too short"]).unwrap_err();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    assert_eq!(store.missing(), ["small"]);
}
