//! Flipped bits in each file of the database.

use std::collections::BTreeMap;
use std::fs;

use synod_engine::Random;
use synod_store_core::export::Salvage;

use super::*;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Leaves old values in a table, and changes to them in the journal.
fn fill(dir: &Path) -> Tables {
    let mut tables = Tables::open_with(dir, Compactions::Paused).unwrap();
    (0..4).for_each(|key| tables.set(&[key], Some(b"old")).unwrap());
    tables.sync().unwrap();
    assert!(tables.empty_journal().unwrap());
    for (key, value) in [(0, Some(&b"new"[..])), (1, Some(b"new")), (2, None), (1, Some(b"newer"))]
    {
        tables.set(&[key], value).unwrap();
        tables.sync().unwrap();
    }
    tables
}

fn rows(tables: &Tables) -> Result<Rows, Fault> {
    let mut rows = Rows::new();
    tables.scan(vec![0]..vec![9], &mut |key, value| {
        Ok(rows.insert(key.into(), value.into()).is_none())
    })?;
    for key in 0..4 {
        assert_eq!(
            tables.get(&[key])?.as_ref().map(AsRef::as_ref),
            rows.get(&vec![key]).map(|row| &**row)
        );
    }
    Ok(rows)
}

fn flip(path: &Path, bit: u64) {
    use std::os::unix::fs::FileExt;
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit / 8).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << (bit % 8)], bit / 8).unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// A directory in memory if there is one, because these tests sync thousands of times.
fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn no_flipped_bit_in_a_closed_database_changes_a_row() {
    let original = scratch();
    let expected = rows(&fill(original.path())).unwrap();
    let mut random = Random::new(1);
    for (path, size_bytes) in live_files(original.path()).unwrap() {
        let name = path.strip_prefix(original.path()).unwrap();
        // The journal has the fewest checksums, so each bit of its first batches is tried. The end of a
        // table is read before its checksum is compared.
        let is_journal = name.extension().is_some();
        let bits = Vec::from_iter((0..8 * size_bytes).filter(|bit| {
            let is_near_end = 8 * size_bytes - bit < 8 * 200;
            is_journal && *bit < 8 * 130 || random.below(if is_near_end { 8 } else { 64 }) == 0
        }));
        for bit in bits {
            let dir = scratch();
            copy(original.path(), dir.path());
            flip(&dir.path().join(name), bit);
            let place = format!("bit {bit} of {}", name.display());

            let found = scrub(dir.path(), &|_| true);
            assert!(found != Finding::Intact || is_journal, "{place} is not found");
            let opened = Tables::open_with(dir.path(), Compactions::Paused);
            match opened.and_then(|tables| Ok(rows(&tables)?)) {
                Ok(rows) => assert_eq!(rows, expected, "{place}"),
                // The file may have the last copy of a row, so the attempt must not cut it.
                Err(Failure::Damaged(_)) => {
                    assert_eq!(
                        dir.path().join(name).metadata().unwrap().len(),
                        size_bytes,
                        "{place}"
                    );
                }
                Err(other) => assert!(matches!(found, Finding::Damage(_)), "{place}: {other}"),
            }
        }
    }
}

#[test]
fn a_journal_that_is_torn_behind_its_mark_is_no_damage() {
    let original = scratch();
    let mut tables = fill(original.path());
    let expected = rows(&tables).unwrap();
    let journal_bytes = || live_files(original.path()).unwrap().pop().unwrap().1;
    let synced_bytes = journal_bytes();
    tables.set(&[3], Some(b"unsynced")).unwrap();
    drop(tables);

    for torn_bytes in synced_bytes..journal_bytes() {
        for zeros in [0, 4_096] {
            let dir = scratch();
            copy(original.path(), dir.path());
            let journal = fs::File::options().write(true).open(dir.path().join("0.jnl")).unwrap();
            journal.set_len(torn_bytes).unwrap();
            journal.set_len(torn_bytes + zeros).unwrap();
            assert_eq!(scrub(dir.path(), &|_| true), Finding::Intact);
            assert_eq!(rows(&Tables::open(dir.path()).unwrap()).unwrap(), expected);
        }
    }
}

#[test]
fn a_write_that_lacks_any_sector_is_torn_unless_it_was_synced() {
    use std::os::unix::fs::FileExt;
    for (sector, is_synced) in (1..8).flat_map(|sector| [(sector, false), (sector, true)]) {
        let dir = scratch();
        let mut tables = fill(dir.path());
        let expected = rows(&tables).unwrap();
        tables.set(&[3], Some(&[7; 4_000])).unwrap();
        if is_synced {
            tables.sync().unwrap();
        }
        drop(tables);

        let journal = fs::File::options().write(true).open(dir.path().join("0.jnl")).unwrap();
        journal.write_all_at(&[0; 512], 512 * sector).unwrap();
        match Tables::open(dir.path()) {
            Ok(tables) => assert!(!is_synced && rows(&tables).unwrap() == expected),
            Err(failure) => assert!(is_synced && matches!(failure, Failure::Damaged(_))),
        }
    }
}

#[test]
fn an_open_database_writes_its_journal_mark_and_manifest_again() {
    let dir = scratch();
    let mut tables = fill(dir.path());
    let expected = rows(&tables).unwrap();
    for name in ["0.jnl", MARK, "keyspaces/1/current"] {
        tables.set(&[3], Some(b"old")).unwrap();
        tables.sync().unwrap();
        assert_eq!(tables.find_rewritable_damage().unwrap(), Finding::Intact);

        flip(&dir.path().join(name), 8 * 15);
        assert_eq!(scrub(dir.path(), &|_| true), Finding::Suspicion, "{name}");
        assert!(matches!(tables.find_rewritable_damage(), Ok(Finding::Damage(_))), "{name}");
        assert!(tables.rewrite().unwrap());
        assert_eq!(scrub(dir.path(), &|_| true), Finding::Intact, "{name}");
    }
    drop(tables);
    assert_eq!(rows(&Tables::open(dir.path()).unwrap()).unwrap(), expected);
}

#[test]
fn an_absent_file_is_no_damage_and_nothing_takes_its_place() {
    let node = scratch();
    let [dir, away] = ["store", "away"].map(|name| node.path().join(name));
    let expected = rows(&fill(&dir)).unwrap();
    let files = live_files(&dir).unwrap().into_iter().map(|(path, _)| path);
    let others = ["lock", "keyspaces", "keyspaces/0", "keyspaces/1"].map(|name| dir.join(name));
    for path in files.filter(|path| !path.ends_with(MARK)).chain(others) {
        fs::rename(&path, &away).unwrap();
        assert!(matches!(Tables::open(&dir), Err(Failure::Absent(_))), "{path:?}");
        assert!(!matches!(scrub(&dir, &|_| true), Finding::Damage(_)), "{path:?}");
        assert!(!path.exists());
        fs::rename(&away, &path).unwrap();
    }
    assert_eq!(rows(&Tables::open(&dir).unwrap()).unwrap(), expected);
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_salvage_keeps_every_row_outside_its_gaps() {
    // Two tables of several blocks each, and a journal that begins with the second table's changes.
    let original = scratch();
    let mut tables = Tables::open_with(original.path(), Compactions::Paused).unwrap();
    let mut expected = BTreeMap::new();
    for (step, size_bytes) in [(1, 1_500), (3, 1_501), (4, 9)] {
        for number in (0..24).step_by(step) {
            let value = (step == 1 || number % 9 > 0).then(|| vec![number; size_bytes]);
            tables.set(&[b'r', 0, number], value.as_deref()).unwrap();
            tables.sync().unwrap();
            expected.insert([b'r', 0, number], value);
        }
        assert!(step != 1 || tables.empty_journal().unwrap());
        assert!(step != 3 || tables.flush().unwrap());
    }
    drop(tables);

    let mut random = Random::new(1);
    let mut lost_counts = Vec::new();
    for (path, size_bytes) in live_files(original.path()).unwrap() {
        let is_near_end = |bit| 8 * size_bytes - bit < 8 * 900;
        let is_tried = |bit: &u64| random.below(if is_near_end(*bit) { 64 } else { 2_048 }) == 0;
        for bit in (0..8 * size_bytes).filter(is_tried) {
            flip(&path, bit);
            let new = scratch();
            let mut salvage =
                Salvage::new(Tables::open_with(new.path(), Compactions::Paused).unwrap());
            read_into(&mut salvage, original.path(), Loss::Refused, u64::MAX).unwrap();
            let lost = expected.iter().filter(|(key, value)| {
                let (tables, is_in_gap) = salvage.inspect(*key);
                let found = tables.get(*key).unwrap().map(|found| found.as_ref().to_vec());
                assert!(found == **value || is_in_gap, "bit {bit} of {path:?}: {key:?}");
                // Only a journal shows that an outdated row was replaced recently.
                assert!(found == **value || found.is_none() || path.extension().is_some());
                found != **value
            });
            lost_counts.push(lost.count());
            flip(&path, bit);
        }
    }
    lost_counts.sort_unstable();
    assert!(lost_counts[lost_counts.len() / 2] <= 3, "a bad block costs only its own rows");
}

#[test]
fn a_flipped_bit_in_a_journal_hides_no_key() {
    let dir = scratch();
    drop(fill(dir.path()));
    let paths = journal::list(dir.path()).unwrap();
    let keys = |bytes: &[u8]| {
        Vec::from_iter(records::parse(bytes).into_iter().map(|record| match record {
            records::Record::Intact { key, .. } | records::Record::Damaged { key } => key.to_vec(),
            records::Record::Unknown => b"unknown".into(),
        }))
    };
    let intact = records::load(&paths).unwrap();
    // The journal is filled with zeros in advance, which take long to read.
    fs::write(&paths[0], &intact).unwrap();
    for bit in 0..8 * intact.len() as u64 {
        flip(&paths[0], bit);
        assert_eq!(keys(&records::load(&paths).unwrap()), keys(&intact), "bit {bit}");
        flip(&paths[0], bit);
    }
}

#[test]
fn a_value_that_looks_like_a_journal_is_not_replayed() {
    let dir = scratch();
    let mut tables = fill(dir.path());
    let journal = || records::load(&journal::list(dir.path()).unwrap()).unwrap();
    let value = journal();
    tables.set(b"copy", Some(&value)).unwrap();
    tables.sync().unwrap();

    let mut bytes = journal();
    let count = records::parse(&bytes).len();
    bytes[value.len()..][..30].fill(0);
    assert_eq!(records::parse(&bytes).len(), count);
}

#[test]
fn a_compaction_does_not_hide_a_damaged_table() {
    let dir = scratch();
    let tables = fill(dir.path());
    flip(&dir.path().join("keyspaces/1/tables/0"), 8 * 40);
    tables.flush().unwrap();
    assert!(tables.rows().major_compact().is_err());
    assert!(matches!(scrub(dir.path(), &|_| true), Finding::Damage(_)));
}

#[test]
fn a_scrub_beside_writes_and_compactions_finds_no_damage() {
    let dir = scratch();
    let mut tables = fill(dir.path());
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..100 {
                tables.set(&[round % 4], Some(&[round; 20_000])).unwrap();
                tables.sync().unwrap();
                tables.flush().unwrap();
                tables.rows().major_compact().unwrap();
                assert!(round % 3 > 0 || tables.empty_journal().unwrap());
                assert_eq!(tables.find_rewritable_damage().unwrap(), Finding::Intact);
            }
        });
        while !writer.is_finished() {
            let found = scrub(dir.path(), &|_| true);
            assert!(!matches!(found, Finding::Damage(_)), "{found:?}");
        }
    });
}
