//! Damaged and incomplete directories. The tests of processes compare with ZooKeeper's own files.

use std::fs;
use std::path::Path;

use synod_error::ErrorMessage;
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{Acl, CONFIG, Node, State};

use crate::files::{Directory, write_snapshot};

const FIRST: i64 = (1 << 32) + 1;

/// A log whose transactions have these numbers. Each creates the node `/nNUMBER`.
fn log(numbers: &[i64]) -> Vec<u8> {
    log_from(FIRST, numbers, &[])
}

/// A log in which the number 0 has the zxid `first`. `digest` follows each transaction.
fn log_from(first: i64, numbers: &[i64], digest: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    out.raw(b"ZKLG").int(2).long(0);
    for number in numbers {
        let mut record = Vec::new();
        record
            .long(7)
            .int(1)
            .long(first + number)
            .long(1_000)
            .int(1)
            .text(&format!("/n{number}"))
            .bytes(b"v");
        Acl::write_list(&Acl::for_anyone(Acl::ALL), &mut record);
        record.boolean(false).int(*number as i32 + 1).raw(digest);
        out.long(adler2::adler32_slice(&record).into()).bytes(&record).raw(b"B");
    }
    out
}

/// The number of nodes that a log adds to the empty tree.
fn replayed(log: &[u8]) -> Result<usize, ErrorMessage> {
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&State::default(), dir.path()).unwrap();
    fs::write(dir.path().join(format!("version-2/log.{FIRST:x}")), log).unwrap();
    Ok(read(dir.path())?.tree.node_count() - State::default().tree.node_count())
}

fn read(dir: &Path) -> Result<State, ErrorMessage> {
    Directory::list(dir, None).unwrap().read().map(|(state, _)| state).map_err(ErrorMessage::new)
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
    let refusal = replayed(&damaged).unwrap_err().to_string();
    assert!(refusal.contains("damaged after the transaction 0x100000001"));
    assert!(replayed(&log(&[0, 2])).unwrap_err().to_string().contains("are missing"));
}

#[test]
fn a_zxid_that_leaves_no_room_for_writes_is_refused() {
    let in_epoch = |epoch: i64| replayed(&log_from((epoch << 32) + 1, &[0], &[]));
    assert_eq!(in_epoch(1_000_000), Ok(1));
    assert!(in_epoch(i32::MAX.into()).unwrap_err().to_string().contains("too high"));
}

#[test]
fn a_log_that_creates_an_impossible_path_is_refused() {
    for path in ["/n0/", "//a", "/", "/a\0b"] {
        let mut record = Vec::new();
        record.long(7).int(1).long(FIRST + 1).long(1_000).int(1).text(path).bytes(b"v");
        Acl::write_list(&Acl::for_anyone(Acl::ALL), &mut record);
        record.boolean(false).int(1);
        let mut bytes = log(&[0]);
        bytes.long(adler2::adler32_slice(&record).into()).bytes(&record).raw(b"B");
        assert!(replayed(&bytes).unwrap_err().to_string().contains("damaged"), "{path:?}");
    }
}

#[test]
fn a_log_cannot_give_a_system_node_to_a_session() {
    let mut record = Vec::new();
    record.long(7).int(1).long(FIRST + 1).long(1_000).int(1).text(CONFIG).bytes(b"v");
    Acl::write_list(&Acl::for_anyone(Acl::ALL), &mut record);
    record.boolean(true).int(1);
    let mut bytes = log(&[0]);
    bytes.long(adler2::adler32_slice(&record).into()).bytes(&record).raw(b"B");

    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&State::default(), dir.path()).unwrap();
    fs::write(dir.path().join(format!("version-2/log.{FIRST:x}")), bytes).unwrap();
    let tree = read(dir.path()).unwrap().tree;
    assert!(tree.get(CONFIG).is_some() && tree.ephemeral_count() == 0);
}

#[test]
fn a_snapshot_with_an_impossible_path_is_refused() {
    let mut state = State::default();
    assert!(state.tree.insert("//a", Node::default(), &Acl::for_anyone(Acl::ALL)));
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&state, dir.path()).unwrap();
    assert!(read(dir.path()).unwrap_err().to_string().contains("damaged"));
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
    assert!(read(dir.path()).unwrap_err().to_string().contains("damaged"));
}

#[test]
fn files_that_do_not_fit_together_are_refused() {
    const SECOND: i64 = (2 << 32) + 1;
    let text = |text: &str| text.as_bytes().to_vec();
    let wrong_digest = Vec::new().int(2).long(1).clone();
    let first = || ("log/log.100000001", log(&[0, 1]));
    // The log goes on with the node `number`.
    let second =
        |number, digest| ("log/log.200000001", log_from(SECOND - number, &[number], digest));

    for (has_snapshot, files, words) in [
        (true, vec![first(), second(2, &[])], ""),
        (false, vec![first(), second(2, &[])], ""),
        (true, vec![("data/log.100000001", log(&[0]))], "wrong folder"),
        (false, vec![("log/snapshot.5", vec![])], "wrong folder"),
        (false, vec![second(2, &[])], "no log with the first transaction"),
        (true, vec![second(2, &[])], "earlier ones that are missing"),
        (true, vec![first(), second(3, &[])], "earlier ones that are missing"),
        (true, vec![first(), second(2, &wrong_digest)], "does not match the log's digest"),
        (true, vec![first(), ("data/snapshot.100000009", vec![])], "the logs end earlier"),
        (true, vec![first(), ("data/snapshot.100000002", vec![])], ""),
        (true, vec![("log/log.100000001", vec![1; 64])], "no transaction log"),
        (true, vec![first(), ("data/currentEpoch", text("0"))], "currentEpoch: it is older"),
        (true, vec![first(), ("data/currentEpoch", text(""))], "no number"),
        (
            true,
            vec![first(), ("data/currentEpoch", text("0")), ("data/currentEpoch.tmp", text("1"))],
            "",
        ),
        (true, vec![first(), ("data/acceptedEpoch", text("0"))], "acceptedEpoch: it is older"),
        (true, vec![("data/../synod-origin-files", text("log.1\n"))], "log.1 is gone"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let [data_dir, log_dir] = ["data", "log"].map(|name| dir.path().join(name));
        for dir in [&data_dir, &log_dir] {
            fs::create_dir_all(dir.join("version-2")).unwrap();
        }
        if has_snapshot {
            let mut empty = State::default();
            empty.zxid = 0;
            write_snapshot(&empty, &data_dir).unwrap();
        }
        for (name, bytes) in files {
            fs::write(dir.path().join(name.replacen('/', "/version-2/", 1)), bytes).unwrap();
        }

        let directory = Directory::list(&data_dir, Some(&log_dir)).unwrap();
        let read = directory.check_listing().and_then(|()| directory.read());
        let refusal = read.err().map(|why| why.to_string()).unwrap_or_default();
        assert!(
            refusal.contains(words) && refusal.is_empty() == words.is_empty(),
            "{words}: {refusal}"
        );
    }
}
