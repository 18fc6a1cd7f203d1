//! Damaged and incomplete directories. The tests of processes compare with ZooKeeper's own files.

use std::fs;
use std::path::Path;

use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{Acl, State};

use crate::{Directory, write_snapshot};

const FIRST: i64 = (1 << 32) + 1;

/// A log whose transactions have these numbers. Each creates the node `/nNUMBER`.
fn log(numbers: &[i64]) -> Vec<u8> {
    let mut out = Vec::new();
    out.raw(b"ZKLG").int(2).long(0);
    for number in numbers {
        let mut record = Vec::new();
        record
            .long(7)
            .int(1)
            .long(FIRST + number)
            .long(1_000)
            .int(1)
            .text(&format!("/n{number}"))
            .bytes(b"v");
        Acl::write_list(&Acl::for_anyone(Acl::ALL), &mut record);
        record.boolean(false).int(*number as i32 + 1);
        out.long(adler2::adler32_slice(&record).into()).bytes(&record).raw(b"B");
    }
    out
}

/// The number of nodes that a log adds to the empty tree.
fn replayed(log: &[u8]) -> Result<usize, String> {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&State::default(), dir.path()).unwrap();
    fs::write(dir.path().join(format!("version-2/log.{FIRST:x}")), log).unwrap();
    Ok(read(dir.path())?.tree.node_count() - State::default().tree.node_count())
}

fn read(dir: &Path) -> Result<State, String> {
    Directory::list(dir, None)
        .unwrap()
        .read()
        .map(|(state, _)| state)
        .map_err(|why| why.to_string())
}

#[test]
fn a_log_may_end_anywhere_in_its_last_record() {
    let whole = log(&[0, 1]);
    for length in log(&[0]).len()..whole.len() {
        assert_eq!(replayed(&whole[..length]), Ok(1), "{length}");
    }
    assert_eq!(replayed(&[&whole[..whole.len() - 20], &[0; 8_192]].concat()), Ok(1));
    assert_eq!(replayed(&[&whole[..], &[0; 8_192]].concat()), Ok(2));
}

#[test]
fn damage_and_gaps_within_a_log_are_refused() {
    let mut damaged = log(&[0, 1, 2]);
    damaged[log(&[0]).len() + 30] ^= 1;
    assert!(replayed(&damaged).unwrap_err().contains("damaged after the transaction 0x100000001"));
    assert!(replayed(&log(&[0, 2])).unwrap_err().contains("are missing"));
}

#[test]
fn a_snapshot_is_checked_and_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let file = write_snapshot(&State::default(), dir.path()).unwrap();
    assert_eq!(read(dir.path()).unwrap().tree, State::default().tree);
    assert!(write_snapshot(&State::default(), dir.path()).is_err());

    let mut bytes = fs::read(&file).unwrap();
    bytes[9] ^= 1;
    fs::write(file, bytes).unwrap();
    assert!(read(dir.path()).unwrap_err().contains("damaged"));
}
