//! Lab 2A: leader election.

use std::time::Duration;

use super::Checked;
use super::peers::{ELECTION, Peers, must};

/// A leader is elected and stays if there are no faults.
pub(super) fn initial(peers: &mut Peers) -> Checked {
    peers.leader()?;
    peers.pass(Duration::from_millis(50))?;
    let before = peers.epoch()?;
    peers.pass(2 * ELECTION)?;
    let after = peers.epoch()?;
    must(before == after, "A Calm Group Keeps Its Leader", || format!("{before}, then {after}"))?;
    peers.leader().map(drop)
}

/// A new leader is elected when the leader is cut off, and its return does no harm. No node leads
/// without a majority.
pub(super) fn after_failures(peers: &mut Peers) -> Checked {
    let first = peers.leader()?;
    peers.cut(&[first]);
    peers.leader()?;
    peers.join(&[first]);
    let second = peers.leader()?;
    let next = peers.after(second, 1);
    peers.cut(&[second, next]);
    peers.pass(2 * ELECTION)?;
    peers.nobody_leads()?;
    peers.join(&[next]);
    peers.leader()?;
    peers.join(&[second]);
    peers.leader().map(drop)
}

/// Any three of seven are cut off, again and again.
pub(super) fn many(peers: &mut Peers) -> Checked {
    peers.leader()?;
    for _ in 0..9 {
        let away = [peers.any(), peers.any(), peers.any()];
        peers.cut(&away);
        peers.leader()?;
        peers.join(&away);
    }
    peers.leader().map(drop)
}
