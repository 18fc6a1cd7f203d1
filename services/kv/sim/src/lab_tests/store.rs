//! Lab 3: single calls, how long they take, and what they find after a partition or behind a snapshot.

use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::Input;

use super::Checked;
use super::clerks::part;
use super::peers::{ELECTION, must};
use super::service::{Service, put};

const SECOND: Duration = Duration::from_secs(1);

/// Maximum log size when a snapshot is due every ten entries.
const MOST_LOG_BYTES: usize = 8_000;

fn append(key: &Bytes, clerk: usize, number: u64) -> Input {
    Input::Append { key: key.clone(), value: part(clerk, number).into() }
}

/// A thousand calls, one after the other, take a third of the time between two heartbeats of the course each.
pub(super) fn speed(service: &mut Service) -> Checked {
    const CALLS: u32 = 1_000;
    const MOST: Duration = Duration::from_micros(33_333);
    let key = Bytes::from_static(b"x");
    service.get(0, &key)?;
    let begin = service.peers.nodes.now();
    for number in 0..CALLS {
        service.clerks.ask(0, append(&key, 0, number.into()));
    }
    service.answer_by(begin + CALLS * MOST, 0, "the last of a thousand appends")?;
    let expected: String = (0..CALLS).map(|number| part(0, number.into())).collect();
    service.has(0, "x", &expected)
}

/// Five clerks append to one key, ten times each.
pub(super) fn one_key(service: &mut Service) -> Checked {
    let key = Bytes::from_static(b"k");
    let clerks = service.clerks.count();
    for clerk in 0..clerks {
        (0..10).for_each(|number| service.clerks.ask(clerk, append(&key, clerk, number)));
    }
    for clerk in 0..clerks {
        service.answer(clerk, "the last of ten appends")?;
    }
    let found = String::from_utf8_lossy(&service.get(0, &key)?).into_owned();
    for clerk in 0..clerks {
        let parts = (0..10).map(|number| part(clerk, number));
        let places = parts.map(|part| found.match_indices(&part).map(|(at, _)| at).collect());
        let places: Vec<Vec<usize>> = places.collect();
        let in_order = places.is_sorted() && places.iter().all(|places| places.len() == 1);
        must(in_order, "Appended Once and in Order", || format!("{clerk}: {found}"))?;
    }
    Ok(())
}

/// A majority continues without its old leader. A client of the old leader gets its response only
/// after the partition heals.
pub(super) fn one_partition(service: &mut Service) -> Checked {
    let leader = service.peers.leader()?;
    let minority = [leader, service.peers.after(leader, 1)];
    let majority = [2, 3, 4].map(|places| service.peers.after(leader, places));
    service.part(&minority);
    service.clerks.reaches(0, &majority);
    service.clerks.reaches(1, &minority);
    service.clerks.reaches(2, &minority);
    service.put(0, "1", "14")?;
    service.has(0, "1", "14")?;
    service.clerks.ask(1, put("1", "15"));
    service.clerks.ask(2, Input::Get { key: Bytes::from_static(b"1") });
    service.peers.pass(SECOND)?;
    for clerk in [1, 2] {
        let answer = service.clerks.answer(clerk);
        must(answer.is_none(), "A Minority Does Nothing", || format!("{answer:?}"))?;
    }
    service.has(0, "1", "14")?;
    service.put(0, "1", "16")?;
    service.has(0, "1", "16")?;
    service.part(&[]);
    (0..3).for_each(|clerk| service.clerks.reaches(clerk, &[]));
    let end = service.peers.nodes.now() + ELECTION + 3 * SECOND;
    service.answer_by(end, 1, "the request to the minority")?;
    service.answer_by(end, 2, "the request to the minority")?;
    service.has(0, "1", "15")
}

/// A node that was away while the others compacted their logs catches up by snapshot.
pub(super) fn behind_a_snapshot(service: &mut Service) -> Checked {
    let [first, second, third] = service.peers.all[..] else { unreachable!("three nodes") };
    service.put(0, "a", "A")?;
    service.has(0, "a", "A")?;
    service.part(&[third]);
    service.clerks.reaches(1, &[first, second]);
    for number in 0..50 {
        service.put(1, &number.to_string(), &number.to_string())?;
    }
    service.peers.pass(ELECTION)?;
    service.put(1, "b", "B")?;
    service.peers.logs_are_short(MOST_LOG_BYTES)?;
    service.part(&[second]);
    service.clerks.reaches(2, &[first, third]);
    service.put(2, "c", "C")?;
    service.put(2, "d", "D")?;
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        service.has(2, key, value)?;
    }
    service.part(&[]);
    service.put(0, "e", "E")?;
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        service.has(0, key, value)?;
    }
    Ok(())
}

/// Overwriting a key does not grow its entry in the snapshot. The history for watchers takes a few
/// bytes per write.
pub(super) fn small_snapshots(service: &mut Service) -> Checked {
    const ROUNDS: usize = 200;
    const MOST_BYTES: usize = 500 + 2 * ROUNDS * 20;
    for _ in 0..ROUNDS {
        for value in ["0", "1"] {
            service.put(0, "x", value)?;
            service.has(0, "x", value)?;
        }
    }
    service.peers.logs_are_short(MOST_LOG_BYTES)?;
    let bytes = service.peers.all.iter().map(|node| service.peers.nodes.snapshot_bytes(*node));
    let most = bytes.max().unwrap_or(0);
    must(most <= MOST_BYTES, "Snapshots Are Small", || format!("{most} bytes"))
}
