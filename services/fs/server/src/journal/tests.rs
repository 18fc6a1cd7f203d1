//! The journal on real files. Removing a chunk's file stands for a power cut before its sync.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::UNIX_EPOCH;

use synod_engine::{ClusterId, NodeId};
use synod_fs_namespace::chunks::{Chunk, Mutation, Version};

use super::*;
use crate::space::Allowance;
use crate::{Config, Store};

pub(crate) fn start(dir: &Path) -> Store {
    let store = Store::open(&Config::read(dir).unwrap(), ClusterId(1), NodeId(1)).unwrap();
    store.journal().create(store.directory());
    store
}

pub(crate) fn empty(handle: u64) -> Chunk {
    Chunk { handle: Handle(handle), ..Chunk::default() }
}

/// Writes `bytes` over the start of `base`, and returns the new state.
pub(crate) fn write(store: &Store, base: Chunk, bytes: &[u8]) -> Chunk {
    let stamp = Stamp { version: Version(1), serial: base.stamp.serial + 1, nonce: 7 };
    let next = Chunk { stamp, length: bytes.len() as u32, ..base.clone() };
    let mutation = Mutation { handle: base.handle, base, stamp, edits: Vec::new(), verify: false };
    let edits = [(0, Bytes::copy_from_slice(bytes))];
    store.prepare(&mutation, &edits, None, Allowance::Overdraft).unwrap();
    next
}

fn read(store: &Store, chunk: &Chunk) -> Result<Bytes, Fault> {
    store.read(chunk.handle, chunk.stamp, 0..chunk.length)
}

#[test]
fn a_start_brings_back_the_files_that_a_power_cut_has_lost_or_torn() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let [lost, torn] = [1, 2].map(|handle| write(&store, empty(handle), &[handle as u8; 9_000]));
    fs::remove_file(store.directory().path_of(lost.handle)).unwrap();
    let file = open(&store.directory().path_of(torn.handle), false).unwrap();
    file.set_len(file.metadata().unwrap().len() - 4_096).unwrap();
    drop(store);

    let store = start(dir.path());
    assert_eq!(read(&store, &lost).unwrap(), [1; 9_000][..]);
    assert_eq!(read(&store, &torn).unwrap(), [2; 9_000][..]);
    assert_eq!(store.inventory().counts(), (2, 0));
}

#[test]
fn a_replay_keeps_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let mut chunk = empty(1);
    for bytes in [b"first", b"other", b"third"] {
        chunk = write(&store, chunk, bytes);
    }
    drop(store);

    assert_eq!(read(&start(dir.path()), &chunk).unwrap(), "third");
}

#[test]
fn a_damaged_record_costs_only_its_own_chunk() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let chunks = [1, 2].map(|handle| write(&store, empty(handle), b"contents"));
    for chunk in &chunks {
        fs::remove_file(store.directory().path_of(chunk.handle)).unwrap();
    }
    let in_first_record = Shape::REAL.page_bytes as u64 + 24;
    store.journal().file.get().unwrap().write_all_at(b"?", in_first_record).unwrap();
    drop(store);

    let store = start(dir.path());
    assert_eq!(read(&store, &chunks[0]), Err(Fault::Stale));
    assert_eq!(read(&store, &chunks[1]).unwrap(), "contents");
}

#[test]
fn a_full_journal_refuses_records_until_a_checkpoint_and_forgets_the_old_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let contents = Bytes::from(vec![1; 512 << 10]);
    let append = |handle| store.journal().append(Handle(handle), Stamp::default(), &contents);
    let taken = (0..100).take_while(|handle| append(*handle)).count();
    assert_eq!(taken, 30);

    assert!(store.checkpoint() && append(100));
    while store.checkpoint() {}
    drop(store);
    assert_eq!(start(dir.path()).inventory().counts(), (0, 0));
}

#[test]
fn a_journal_that_was_removed_or_emptied_takes_no_more_records() {
    for slip in [|path: &Path| fs::remove_file(path), |path: &Path| fs::write(path, "")] {
        let dir = tempfile::tempdir().unwrap();
        let store = start(dir.path());
        let append = || store.journal().append(Handle(1), Stamp::default(), &"contents".into());
        assert!(append());
        slip(&store.journal().path).unwrap();
        assert!(!append());

        store.checkpoint();
        assert!(lock(&store.journal().state).has_synced_frozen);
    }
}

#[test]
fn a_chunk_whose_sync_has_failed_is_written_again_before_it_changes() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let chunk = write(&store, empty(1), b"contents");
    store.journal().fail(&Fault::Damaged);
    store.checkpoint();

    let file = open(&store.directory().path_of(chunk.handle), false).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    store.directory().settle(chunk.handle).unwrap();
    assert_ne!(file.metadata().unwrap().modified().unwrap(), UNIX_EPOCH);
    assert_eq!(read(&store, &chunk).unwrap(), "contents");
}

#[test]
fn a_directory_that_is_only_locked_keeps_its_records_until_it_is_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let store = start(dir.path());
    let chunk = write(&store, empty(1), b"contents");
    fs::remove_file(store.directory().path_of(chunk.handle)).unwrap();
    drop(store);

    // A storage node and an offline backup open their directory in this way.
    let store = Store::lock(&Config::read(dir.path()).unwrap()).unwrap();
    store.journal().create(store.directory());
    assert_eq!(
        store.journal().records().unwrap(),
        [(chunk.handle, chunk.stamp, "contents".into())]
    );
    store.take_over(None).unwrap();
    assert_eq!(read(&store, &chunk).unwrap(), "contents");
}

#[test]
fn a_journal_that_cannot_be_opened_stays_and_stops_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let path = start(dir.path()).journal().path.clone();
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();

    let store = start(dir.path());
    let chunk = write(&store, empty(1), b"contents");
    assert_eq!(read(&store, &chunk).unwrap(), "contents");
    assert!(path.is_dir());
}
