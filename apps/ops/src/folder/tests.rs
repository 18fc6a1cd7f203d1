//! Sharing, retention and damage, with arbitrary bytes as backups.

use std::time::Duration;

use super::*;
use crate::saved::{Purpose, choose};
use crate::schedule::progress::Progress;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const A: &[u8] = &[1; 10_000];
const B: &[u8] = &[2; 10_000];

fn summary(taken_ms: u64, missing: u64) -> Summary {
    let indexes = BTreeMap::from([("kv".to_owned(), 10)]);
    let incarnations = BTreeSet::from(["a".to_owned()]);
    Summary {
        cluster: "c1".into(),
        incarnations,
        taken_ms,
        indexes,
        copied: vec!["fs".into()],
        missing,
    }
}

fn open(dir: &Path) -> io::Result<Writer> {
    Writer::open(dir, 2_usize.try_into().unwrap(), None)
}

fn add(dir: &Path, summary: Summary, parts: &[&[u8]]) -> PathBuf {
    let mut writer = open(dir).unwrap();
    parts.iter().for_each(|part| writer.add(part).unwrap());
    writer.commit(summary).unwrap()
}

fn read(list: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    Reader::open(list).unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

fn times(dir: &Path) -> Vec<u64> {
    Contents::read(dir).unwrap().backups.iter().map(|backup| backup.summary.taken_ms).collect()
}

fn packs(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir.join("packs")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn stored_kb(dir: &Path) -> u64 {
    packs(dir).iter().map(|pack| pack.metadata().unwrap().len()).sum::<u64>() / 1_000
}

#[test]
fn a_part_is_stored_once_and_outlives_the_backup_that_stored_it() {
    let dir = tempfile::tempdir().unwrap();
    let lists = [1, 2, 3].map(|time| add(dir.path(), summary(time, 0), &[A, &[time as u8], B]));
    assert_eq!((times(dir.path()), stored_kb(dir.path())), (vec![3, 2], 20));
    assert!(read(&lists[2]) == [A, &[3], B].concat());
}

#[test]
fn a_small_part_does_not_keep_a_large_pack_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    add(dir.path(), summary(1, 0), &[A, b"small"]);
    let lists = [2, 3, 4, 5].map(|time| add(dir.path(), summary(time, 0), &[b"small"]));
    assert_eq!((read(&lists[3]), stored_kb(dir.path())), (b"small".to_vec(), 0));
}

#[test]
fn incomplete_backups_never_displace_the_newest_complete_one() {
    let dir = tempfile::tempdir().unwrap();
    let complete = add(dir.path(), summary(1, 0), &[A]);
    for time in 2..6 {
        add(dir.path(), summary(time, 1), &[B]);
    }
    assert_eq!(times(dir.path()), [5, 4, 1]);
    assert_eq!(choose(dir.path(), Purpose::Restore).unwrap(), complete);
    assert!(read(&complete) == A);
}

#[test]
fn the_backups_that_were_written_last_are_kept_and_restored_whatever_their_dates() {
    let dir = tempfile::tempdir().unwrap();
    let lists = [5, 99, 6, 1].map(|time| add(dir.path(), summary(time, 0), &[A, &[time as u8]]));
    assert_eq!(times(dir.path()), [1, 6]);
    assert_eq!(choose(dir.path(), Purpose::Restore).unwrap(), lists[3]);
}

#[test]
fn a_clock_that_is_set_just_after_the_start_delays_no_backup() {
    let dir = tempfile::tempdir().unwrap();
    add(dir.path(), summary(10 * DAY, 0), &[A]);

    // A machine without a battery starts with the time of its shutdown, here 23 hours ago.
    let start_ms = 10 * DAY;
    let mut progress = Progress::new(1, Duration::from_millis(DAY), start_ms);
    let mut is_due = |elapsed_ms: u64, step_ms: u64| {
        let steady_ms = start_ms + elapsed_ms;
        progress.update(Contents::read(dir.path()).unwrap(), steady_ms, steady_ms + step_ms)
    };
    assert!(!is_due(0, 0));
    assert!(!is_due(60_000, 23 * HOUR));
    assert!(is_due(HOUR, 23 * HOUR));
}

#[test]
fn no_step_of_the_clock_changes_when_the_next_backup_is_due() {
    let dir = tempfile::tempdir().unwrap();
    let mut progress = Progress::new(1, Duration::from_millis(DAY), 10 * DAY);
    let mut is_due = |steady_ms: u64, wall_ms: u64| {
        progress.update(Contents::read(dir.path()).unwrap(), steady_ms, wall_ms)
    };
    add(dir.path(), summary(10 * DAY, 0), &[A]);
    assert!(!is_due(10 * DAY, 10 * DAY));
    for wall_ms in [12 * DAY, 8 * DAY] {
        assert!(!is_due(10 * DAY + HOUR, wall_ms));
    }
    assert!(is_due(11 * DAY, 9 * DAY));

    // Nodes with other clocks write these.
    for (day, taken_day) in [(11, 12), (12, 9)] {
        add(dir.path(), summary(taken_day * DAY, 0), &[&[day as u8]]);
        assert!(!is_due(day * DAY, day * DAY));
        assert!(is_due((day + 1) * DAY, (day + 1) * DAY));
    }
}

#[test]
fn backups_of_another_cluster_or_with_more_services_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    add(dir.path(), Summary { cluster: "c2".into(), ..summary(1, 0) }, &[A]);
    add(dir.path(), Summary { copied: vec!["store".into()], ..summary(2, 0) }, &[A]);
    let indexes = BTreeMap::from([("queue".to_owned(), 10)]);
    add(dir.path(), Summary { indexes, ..summary(0, 0) }, &[A]);
    for time in 3..6 {
        add(dir.path(), summary(time, 0), &[B]);
    }
    assert_eq!(times(dir.path()), [5, 4, 2, 1, 0]);
}

#[test]
fn replaced_members_continue_a_founding_and_empty_nodes_begin_another() {
    let dir = tempfile::tempdir().unwrap();
    for (time, members) in (1..).zip(["ab", "bc", "cd", "xy", "xy", "xy"]) {
        let incarnations = members.chars().map(String::from).collect();
        add(dir.path(), Summary { incarnations, ..summary(time, 0) }, &[A]);
    }
    assert_eq!(times(dir.path()), [6, 5, 3, 2]);
}

#[test]
fn a_restore_does_not_choose_between_foundings() {
    let dir = tempfile::tempdir().unwrap();
    let old = add(dir.path(), summary(1, 0), &[A]);
    let shorter = |time| Summary { indexes: [("kv".to_owned(), 2)].into(), ..summary(time, 0) };
    assert!(open(dir.path()).unwrap().commit(shorter(2)).is_err(), "this founding has lost writes");

    let new = [3, 4, 5].map(|time| {
        add(dir.path(), Summary { incarnations: ["b".to_owned()].into(), ..shorter(time) }, &[B])
    });
    assert_eq!(times(dir.path()), [5, 4, 1]);
    let refusal = choose(dir.path(), Purpose::Restore).unwrap_err().what;
    let is_listed = [&old, &new[1], &new[2]].map(|list| refusal.contains(list.to_str().unwrap()));
    assert_eq!(is_listed, [true, false, true], "{refusal}");
    assert_eq!(choose(dir.path(), Purpose::Verify).unwrap(), new[2]);
}

#[test]
fn a_damaged_pack_does_not_damage_later_backups() {
    let dir = tempfile::tempdir().unwrap();
    add(dir.path(), summary(1, 0), &[A, B]);
    let pack = packs(dir.path()).remove(0);
    let mut bytes = fs::read(&pack).unwrap();
    bytes[5] ^= 1;
    fs::write(pack, bytes).unwrap();
    for time in [2, 3] {
        assert!(read(&add(dir.path(), summary(time, 0), &[A, B])) == [A, B].concat());
        assert_eq!(stored_kb(dir.path()), 30);
    }
}

#[test]
fn an_unreadable_list_keeps_all_packs() {
    let dir = tempfile::tempdir().unwrap();
    let list = add(dir.path(), summary(1, 0), &[A]);
    let bytes = fs::read(&list).unwrap();
    fs::write(&list, &bytes[1..]).unwrap();
    add(dir.path(), summary(2, 0), &[B]);
    assert_eq!(damage(dir.path()).len(), 1);
    fs::write(&list, bytes).unwrap();
    assert!(read(&list) == A);
}

#[test]
fn a_folder_has_one_writer_and_a_failed_backup_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = open(dir.path()).unwrap();
    writer.add(&vec![0; 16 << 20]).unwrap();
    assert_eq!(open(dir.path()).err().unwrap().kind(), ErrorKind::WouldBlock);
    assert_eq!(packs(dir.path()).len(), 1);
    drop(writer);
    assert!(packs(dir.path()).is_empty());
}
