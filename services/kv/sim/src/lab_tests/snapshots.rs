//! Lab 2D: the log does not grow for ever.

use super::Checked;
use super::peers::{Peers, must};

/// Maximum log size when a snapshot is due every ten entries.
const MOST_LOG_BYTES: usize = 2_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    None,
    Cut,
    Crash,
}

pub(super) fn basic(peers: &mut Peers) -> Checked {
    thirty_rounds(peers, Trouble::None)
}

pub(super) fn after_a_cut(peers: &mut Peers) -> Checked {
    thirty_rounds(peers, Trouble::Cut)
}

pub(super) fn after_a_crash(peers: &mut Peers) -> Checked {
    thirty_rounds(peers, Trouble::Crash)
}

/// Repeatedly writes enough for a snapshot while one node is away: a follower, or every third time
/// the leader. The returning node needs entries that the others have discarded.
fn thirty_rounds(peers: &mut Peers, trouble: Trouble) -> Checked {
    peers.one(3)?;
    let mut leader = peers.leader()?;
    for round in 0..30 {
        let follower = peers.after(leader, 1);
        let (away, asked) = if round % 3 == 1 { (leader, follower) } else { (follower, leader) };
        match trouble {
            Trouble::None => {}
            Trouble::Cut => peers.cut(&[away]),
            Trouble::Crash => peers.crash(&[away]),
        }
        let present = if trouble == Trouble::None { 3 } else { 2 };
        peers.one(present)?;
        for _ in 0..peers.rng.between(5, 14) {
            peers.start(asked);
        }
        peers.one(present)?;
        peers.logs_are_short(MOST_LOG_BYTES)?;
        match trouble {
            Trouble::None => continue,
            Trouble::Cut => peers.join(&[away]),
            Trouble::Crash => peers.restart(&[away]),
        }
        peers.one(3)?;
        leader = peers.leader()?;
    }
    Ok(())
}

/// All nodes crash, and the log continues after its snapshot.
pub(super) fn all_crash(peers: &mut Peers) -> Checked {
    let all = peers.all.clone();
    peers.one(3)?;
    for _ in 0..5 {
        for _ in 0..peers.rng.between(5, 14) {
            peers.one(3)?;
        }
        let before = peers.one(3)?;
        peers.restart(&all);
        let after = peers.one(3)?;
        must(after > before, "The Log Does Not Go Back", || format!("{before}, then {after}"))?;
    }
    Ok(())
}

/// All crash right after a snapshot, and again after one more command.
pub(super) fn all_crash_twice(peers: &mut Peers) -> Checked {
    let all = peers.all.clone();
    for _ in 0..14 {
        peers.one(3)?;
    }
    for _ in 0..2 {
        peers.restart(&all);
        peers.one(3)?;
    }
    Ok(())
}
