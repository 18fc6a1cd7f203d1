//! Tests of the tables on a real file system.

use super::*;
use crate::space::Allowance;

const MINUTE: Duration = Duration::from_secs(60);

fn value(tables: &Tables, key: &[u8]) -> Option<Vec<u8>> {
    tables.get(key).unwrap().map(|value| value.as_ref().to_vec())
}

fn size_of_files(dir: &Path) -> u64 {
    let size = |entry: io::Result<std::fs::DirEntry>| match entry.unwrap().path() {
        path if path.is_dir() => size_of_files(&path),
        path => path.metadata().unwrap().len(),
    };
    std::fs::read_dir(dir).unwrap().map(size).sum()
}

#[test]
fn synced_changes_survive_a_restart_or_the_damage_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    tables.set(b"key", Some(b"value")).unwrap();
    tables.sync().unwrap();
    drop(tables);
    assert_eq!(value(&Tables::open(dir.path()).unwrap(), b"key").unwrap(), b"value");
    let journal = dir.path().join("0.jnl");
    let mut bytes = std::fs::read(&journal).unwrap();
    bytes[0] ^= 0x40;
    std::fs::write(&journal, bytes).unwrap();
    assert!(Tables::open(dir.path()).err().unwrap().to_string().contains("damaged"));
}

/// Holding the flush lock keeps fjall's worker busy, as a long compaction does. The small writes
/// after each large batch used to fill its queue of 1,000 requests.
#[test]
fn a_busy_worker_pushes_back_on_writers_and_then_flushes_everything() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    let rows = tables.rows().clone();
    let busy = rows.tree.get_flush_lock();
    let large = vec![7; 1 << 20];
    for batch in 0..MAX_SEALED as u8 {
        assert_eq!(tables.backlog(), Backlog::Clear);
        (0..17).for_each(|key| tables.set(&[batch, key], Some(&large)).unwrap());
        (0..1_100_u32).for_each(|key| tables.set(&key.to_be_bytes(), Some(&[batch])).unwrap());
    }
    assert_ne!(tables.backlog(), Backlog::Clear);
    tables.congested_since = Instant::now().checked_sub(STALL_AFTER);
    assert_eq!(tables.backlog(), Backlog::Stalled);
    drop(busy);
    assert!(wait_until(Instant::now() + MINUTE, || rows.sealed_memtable_count() == 0));
    assert_eq!(tables.backlog(), Backlog::Clear);
    assert!(tables.active_bytes() < MEMTABLE_BYTES);
    assert_eq!(value(&tables, &[0, 0]).unwrap(), large);
}

#[test]
fn deleted_rows_give_their_space_back_and_the_others_survive_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    (0..20).for_each(|key| tables.set(&[key], Some(&vec![key; 1 << 20])).unwrap());
    (1..20).for_each(|key| tables.set(&[key], None).unwrap());
    tables.sync().unwrap();
    let (mut reclaimer, live_bytes) = (Reclaimer::default(), 1 << 20);
    assert!(reclaimer.garbage_bytes(&tables, live_bytes) > 18 << 20);
    let (ample, deadline) = (Allowance::new(1 << 40, 0, 0), Instant::now() + MINUTE);
    while tables.used_bytes() > 2 << 20 {
        assert!(Instant::now() < deadline, "{} bytes are still used", tables.used_bytes());
        reclaimer.step(&mut tables, live_bytes, ample, &|_| false).unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(size_of_files(dir.path()) < 2 << 20);
    assert_eq!(value(&tables, &[0]).unwrap().len(), 1 << 20);
    // A change after the journal was emptied must win over the tables.
    tables.set(&[0], Some(b"new")).unwrap();
    tables.sync().unwrap();
    drop(tables);
    let tables = Tables::open(dir.path()).unwrap();
    assert_eq!((value(&tables, &[0]), value(&tables, &[1])), (Some(b"new".into()), None));
}

#[test]
fn tables_that_a_compaction_replaced_are_counted_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    (0..8).for_each(|key| tables.set(&[key], Some(&vec![key; 1 << 20])).unwrap());
    tables.sync().unwrap();
    tables.rows().rotate_memtable_and_wait().unwrap();
    tables.rows().major_compact().unwrap();
    assert!(tables.used_bytes() > 23 << 20, "the journal, the old table and the new one");
    let (mut reclaimer, deadline) = (Reclaimer::default(), Instant::now() + MINUTE);
    // There is no room for a rewrite.
    let full = Allowance::new(1 << 20, 1 << 30, 0);
    while tables.used_bytes() > 9 << 20 {
        assert!(Instant::now() < deadline, "{} bytes are still used", tables.used_bytes());
        reclaimer.step(&mut tables, 8 << 20, full, &|_| false).unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(value(&tables, &[7]).unwrap().len(), 1 << 20);
}

#[test]
fn the_writer_flushes_for_itself_if_no_worker_does() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open_with(dir.path(), Compactions::Paused).unwrap();
    for key in 0..70 {
        assert_eq!(tables.backlog(), Backlog::Clear);
        tables.set(&[key % 2], Some(&vec![key; 1 << 20])).unwrap();
    }
    tables.sync().unwrap();
    tables.reopen(Compactions::Running).unwrap();
    assert_eq!(tables.rows().get([1]).unwrap().unwrap()[0], 69);
}

#[test]
fn space_comes_back_although_the_live_rows_exceed_the_free_space() {
    const VALUE_BYTES: usize = 256 << 10;
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open_with(dir.path(), Compactions::Paused).unwrap();
    (0..96).for_each(|key| tables.set(&[key], Some(&vec![key; VALUE_BYTES])).unwrap());
    tables.flush().unwrap();
    tables.rows().tree.major_compact(4 << 20, 0).unwrap();
    (0..96).step_by(2).for_each(|key| tables.set(&[key], None).unwrap());
    tables.sync().unwrap();

    let mut reclaimer = Reclaimer::default();
    let full = Allowance::new(6 << 20, 1 << 30, tables.background_bytes());
    let deadline = Instant::now() + MINUTE;
    while tables.used_bytes() > 14 << 20 {
        assert!(Instant::now() < deadline, "{} bytes are still used", tables.used_bytes());
        reclaimer.step(&mut tables, 12 << 20, full, &|_| false).unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    reclaimer.finish();

    // A later change must win over the copy, also after a restart and a compaction.
    tables.set(&[1], None).unwrap();
    tables.sync().unwrap();
    tables.reopen(Compactions::Running).unwrap();
    for _ in 0..2 {
        for key in 0..96 {
            let expected = (key % 2 == 1 && key > 1).then(|| vec![key; VALUE_BYTES]);
            assert!(tables.rows().get([key]).unwrap().as_deref() == expected.as_deref(), "{key}");
        }
        assert_eq!(tables.rows().len().unwrap(), 48, "47 rows and the mark");
        tables.flush().unwrap();
        tables.rows().major_compact().unwrap();
    }
}

#[test]
fn a_piece_keeps_its_deletions_and_the_changes_since_its_plan() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open_with(dir.path(), Compactions::Paused).unwrap();
    let mut add_table = |changes: &[(u8, Option<usize>)]| {
        for (key, size) in changes {
            tables.set(&[*key], size.map(|size| vec![0; size]).as_deref()).unwrap();
        }
        tables.flush().unwrap();
        tables.rows().clone()
    };
    add_table(&[(0, Some(1)), (2, Some(1))]);
    add_table(&[(1, Some(2 << 20)), (2, None), (3, Some(1)), (4, Some(1))]);
    let rows = add_table(&[(1, None), (9, None)]);
    let piece = piece::Piece::find(&rows, 1 << 20).unwrap().unwrap();
    add_table(&[(3, Some(2)), (9, None)]);

    piece.rewrite(&rows).unwrap();
    assert!(rows.disk_space() < 1 << 20);
    let sizes = [0, 1, 2, 3, 4].map(|key| rows.size_of([key]).unwrap());
    assert_eq!(sizes, [Some(1), None, None, Some(2), Some(1)]);
}

#[test]
fn reads_skip_the_memtables_for_flushed_keys_and_agree_with_fjall() {
    const KEYS: u64 = 300;
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    let mut random = synod_engine::Random::new(1);
    let mut skips = 0;
    for step in 0..30_u8 {
        for _ in 0..20 {
            let value = random.chance(700_000).then_some([step]);
            let key = random.below(KEYS).to_be_bytes();
            tables.set(&key, value.as_ref().map(|value| &value[..])).unwrap();
        }

        // While the lock is held, sealed memtables stay in memory.
        let rows = tables.rows().clone();
        let busy = rows.tree.get_flush_lock();
        match step % 5 {
            // fjall may also rotate by itself.
            0 => assert!(rows.rotate_memtable().unwrap()),
            1 | 2 => tables.rotate().unwrap(),
            _ => {}
        }
        tables.sync().unwrap();
        for key in (0..KEYS).map(u64::to_be_bytes) {
            assert_eq!(tables.unflushed.get(&rows, &key).unwrap(), rows.get(key).unwrap());
            skips += u64::from(!tables.unflushed.may_contain(&key));
        }
        drop(busy);
        assert!(wait_until(Instant::now() + MINUTE, || rows.sealed_memtable_count() == 0));

        drop(rows);
        if step % 10 == 9 {
            tables.reopen(Compactions::Running).unwrap();
        }
    }
    assert!(skips > 15 * KEYS, "only {skips} reads skipped the memtables");
}

/// A sync that changes the size or the blocks of the file costs a second flush.
#[test]
fn small_syncs_overwrite_blocks_of_the_journal_also_after_a_restart() {
    use std::os::unix::fs::MetadataExt;
    const SYNCS: u32 = 400;
    let dir = tempfile::tempdir().unwrap();
    for run in 0..3 {
        let mut tables = Tables::open(dir.path()).unwrap();
        let mut layouts = Vec::new();
        for key in 0..SYNCS {
            let earlier = (run > 0).then(|| vec![run - 1; 4_000]);
            assert_eq!(value(&tables, &key.to_be_bytes()), earlier);
            tables.set(&key.to_be_bytes(), Some(&[run; 4_000])).unwrap();
            tables.sync().unwrap();
            let file = journal::list(dir.path()).unwrap().pop().unwrap().metadata().unwrap();
            layouts.push((file.ino(), file.len(), file.blocks()));
        }
        layouts.dedup();
        assert!(layouts.len() < 25, "run {run}: {layouts:?}");
        assert_eq!(tables.find_rewritable_damage().unwrap(), Finding::Intact);
    }
}

#[test]
fn a_later_sync_covers_earlier_ones_and_reads_wait_for_what_they_saw() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    let mut write = |key| {
        tables.set(&[key], Some(b"value")).unwrap();
        tables.begin_sync().unwrap().unwrap()
    };
    let [first, second, third] = [1, 2, 3].map(&mut write);
    second.wait().unwrap();
    first.wait().unwrap();
    assert_eq!(mark::read(dir.path()), Some(2));
    assert!(tables.begin_sync().unwrap().is_some());

    // The directory may belong to another database by now.
    drop(tables);
    assert!(third.wait().is_err());
    assert_eq!(mark::read(dir.path()), Some(2));
}

/// A rewrite ends with a recovered journal, whose replacement would begin the next flush.
#[test]
fn the_flush_of_a_small_memtable_causes_no_rewrite() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    let rows = tables.rows().clone();
    tables.set(b"key", Some(b"value")).unwrap();
    let mut reclaimer = Reclaimer::default();
    // This rotation does not wake fjall's worker, so the memtable stays sealed.
    rows.tree.rotate_memtable();
    reclaimer.step(&mut tables, 8, Allowance::new(1 << 40, 0, 0), &|_| false).unwrap();
    assert!(!reclaimer.is_active());
}

#[test]
fn a_removed_journal_does_not_cost_the_rows_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut tables = Tables::open(dir.path()).unwrap();
    std::fs::remove_file(dir.path().join("0.jnl")).unwrap();
    for key in 0..40 {
        tables.set(&[key], Some(b"value")).unwrap();
        tables.sync().unwrap();
    }
    assert_eq!(value(&tables, &[0]).unwrap(), b"value");
}

#[test]
fn below_the_feature_level_a_recovered_journal_only_grows() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let mut tables = Tables::open(dir.path()).unwrap();
        tables.allow_prefill(false);
        for key in 0..40 {
            tables.set(&[key], Some(b"value")).unwrap();
            tables.sync().unwrap();
        }
    }
    let journal = dir.path().join("0.jnl");
    assert!(journal.metadata().unwrap().len() < 64 << 10);
    assert_eq!(journal::list(dir.path()).unwrap(), [journal]);
}
