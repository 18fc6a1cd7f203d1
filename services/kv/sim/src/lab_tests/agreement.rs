//! Lab 2B: commands become one log.

use std::time::Duration;

use synod_engines::EngineName;

use super::Checked;
use super::peers::{ELECTION, Peers, must};

const SECOND: Duration = Duration::from_secs(1);

/// Commands are applied by all in the order in which they were given, and not before.
pub(super) fn basic(peers: &mut Peers) -> Checked {
    let mut last = None;
    for count in 0..3 {
        must(peers.count() == count, "Nothing Is Committed Unasked", || peers.count().to_string())?;
        let index = peers.one_at_once(3)?;
        let follows = last.is_none_or(|last| index.previous() == Some(last));
        must(follows, "Commands Are Without a Gap", || format!("{last:?}, then {index}"))?;
        last = Some(index);
    }
    Ok(())
}

/// Each command goes to each node once.
pub(super) fn bytes(peers: &mut Peers) -> Checked {
    const LENGTH: usize = 5_000;
    peers.one_at_once(3)?;
    let before = peers.sent().bytes;
    for _ in 0..10 {
        peers.one_of(LENGTH, 3)?;
    }
    let (sent, most) = (peers.sent().bytes - before, 3 * 10 * LENGTH as u64 + 50_000);
    must(sent <= most, "Commands Are Sent Once", || format!("{sent} bytes, {most} at most"))
}

/// Losing one follower does no harm. After losing two, the leader commits nothing.
pub(super) fn followers_fail(peers: &mut Peers) -> Checked {
    peers.one_at_once(3)?;
    let leader = peers.leader()?;
    let others = [peers.after(leader, 1), peers.after(leader, 2)];
    peers.cut(&others[..1]);
    peers.one_at_once(2)?;
    peers.pass(ELECTION)?;
    let last = peers.one_at_once(2)?;
    let leader = peers.leader()?;
    peers.cut(&others);
    let next = peers.start(leader);
    must(next == Some(last.next()), "A Leader Takes Commands", || format!("{last}, {next:?}"))?;
    peers.stand_still(2 * ELECTION)
}

/// A new leader takes over when the leader is cut off. Nothing commits once that one is cut off
/// too.
pub(super) fn leaders_fail(peers: &mut Peers) -> Checked {
    peers.one_at_once(3)?;
    let first = peers.leader()?;
    peers.cut(&[first]);
    peers.one(2)?;
    peers.pass(ELECTION)?;
    peers.one_at_once(2)?;
    let second = peers.leader()?;
    peers.cut(&[second]);
    for node in peers.all.clone() {
        peers.start(node);
    }
    peers.stand_still(2 * ELECTION)
}

/// A follower that was away gets what it missed.
pub(super) fn a_follower_comes_back(peers: &mut Peers) -> Checked {
    peers.one_at_once(3)?;
    let leader = peers.leader()?;
    let away = peers.after(leader, 1);
    peers.cut(&[away]);
    for _ in 0..2 {
        peers.one_at_once(2)?;
        peers.one_at_once(2)?;
        peers.pass(ELECTION)?;
    }
    peers.join(&[away]);
    peers.one(3)?;
    peers.pass(ELECTION)?;
    peers.one(3).map(drop)
}

/// An entry on two of five nodes is not committed. When the others return, the log continues.
pub(super) fn too_many_are_away(peers: &mut Peers) -> Checked {
    let last = peers.one_at_once(5)?;
    let leader = peers.leader()?;
    let away = [1, 2, 3].map(|places| peers.after(leader, places));
    peers.cut(&away);
    let lost = peers.start(leader);
    must(lost == Some(last.next()), "A Leader Takes Commands", || format!("{last}, {lost:?}"))?;
    peers.stand_still(2 * ELECTION)?;
    peers.join(&away);
    let leader = peers.leader()?;
    let next = peers.start(leader);
    // The next entry follows or replaces the uncommitted one. A new leader may have added a no-op.
    let places = last.next()..=last.next().next().next();
    let is_near = next.is_some_and(|next| places.contains(&next));
    must(is_near, "A Log Goes On Where It Was", || format!("{last}, then {next:?}"))?;
    peers.one(5).map(drop)
}

/// Commands that a leader is given at one moment are all applied.
pub(super) fn at_one_moment(peers: &mut Peers) -> Checked {
    for attempt in 0..5 {
        if attempt > 0 {
            peers.pass(3 * SECOND)?;
        }
        let leader = peers.leader()?;
        let epoch = peers.epoch_of(leader);
        peers.start(leader);
        let started: Vec<_> = (0..5).filter_map(|_| peers.start_known(leader)).collect();
        peers.pass(2 * SECOND)?;
        if started.len() < 5 || peers.epoch_of(leader) != epoch {
            continue;
        }
        let missing = started.iter().find(|(index, it)| !peers.is_agreed(*index, it, 3));
        return must(missing.is_none(), "What One Leader Takes Is Applied", || {
            format!("not {missing:?}")
        });
    }
    must(false, "A Calm Group Keeps Its Leader", || "five epochs in a row were too short".into())
}

/// An old leader returns with commands that no other node has. The log may discard or commit them,
/// but all nodes must agree.
pub(super) fn an_old_leader_comes_back(peers: &mut Peers) -> Checked {
    peers.one(3)?;
    let first = peers.leader()?;
    peers.cut(&[first]);
    for _ in 0..3 {
        peers.start(first);
    }
    peers.one(2)?;
    let second = peers.leader()?;
    peers.cut(&[second]);
    peers.join(&[first]);
    peers.one(2)?;
    peers.join(&[second]);
    peers.one(3).map(drop)
}

/// Logs part by fifty commands, twice, and come together soon: not by one entry for each message.
pub(super) fn logs_that_parted(peers: &mut Peers) -> Checked {
    peers.one(5)?;
    let first = peers.leader()?;
    let (minority, majority) =
        ([first, peers.after(first, 1)], [2, 3, 4].map(|places| peers.after(first, places)));
    peers.cut(&majority);
    for _ in 0..50 {
        peers.start(first);
    }
    peers.pass(ELECTION / 2)?;
    peers.cut(&minority);
    peers.join(&majority);
    for _ in 0..50 {
        peers.one(3)?;
    }
    let second = peers.leader()?;
    let other = majority.into_iter().find(|node| *node != second).unwrap_or(first);
    peers.cut(&[other]);
    for _ in 0..50 {
        peers.start(second);
    }
    peers.pass(ELECTION / 2)?;
    peers.cut(&majority);
    peers.join(&minority);
    peers.join(&[other]);
    for _ in 0..50 {
        peers.one(3)?;
    }
    peers.join_all();
    peers.one(5).map(drop)
}

/// Elections, commands and idle time cost few messages. The course counts calls, which are two
/// messages each. It allows 30 for an election; five more are for votes that were split once. ZAB
/// broadcasts every better vote, and needs two more rounds to begin an epoch.
pub(super) fn few_messages(peers: &mut Peers) -> Checked {
    let few = |sent: u64, calls: u64, what: &'static str| {
        must((2..=2 * calls).contains(&sent), what, || format!("{sent}, {} at most", 2 * calls))
    };
    peers.leader()?;
    let of_election = if peers.engine == EngineName::Zab { 60 } else { 35 };
    few(peers.sent().messages, of_election, "Elections Take Few Messages")?;
    for attempt in 0..5 {
        if attempt > 0 {
            peers.pass(3 * SECOND)?;
        }
        let leader = peers.leader()?;
        let (epoch, before) = (peers.epoch_of(leader), peers.sent().messages);
        let started: Vec<_> = (0..12).filter_map(|_| peers.start_known(leader)).collect();
        let is_done = |peers: &Peers| {
            started.iter().all(|(index, command)| peers.is_agreed(*index, command, 3))
        };
        for _ in 0..100 {
            if is_done(peers) {
                break;
            }
            peers.pass(Duration::from_millis(10))?;
        }
        if started.len() < 12 || peers.epoch_of(leader) != epoch {
            continue;
        }
        must(is_done(peers), "What One Leader Takes Is Applied", || format!("{started:?}"))?;
        few(peers.sent().messages - before, 42, "Agreement Takes Few Messages")?;
        let before = peers.sent().messages;
        peers.pass(SECOND)?;
        return few(peers.sent().messages - before, 60, "Idle Groups Send Few Messages");
    }
    must(false, "A Calm Group Keeps Its Leader", || "five epochs in a row were too short".into())
}
