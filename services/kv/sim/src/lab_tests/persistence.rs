//! Lab 2C: state survives crashes.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Index;
use synod_engine::NodeId;

use super::Checked;
use super::network::Network;
use super::peers::{ELECTION, Peers, must};

/// Restarts all nodes, then the leader, then nodes that missed entries.
pub(super) fn restarts(peers: &mut Peers) -> Checked {
    let all = peers.all.clone();
    peers.one(3)?;
    peers.restart(&all);
    peers.one(3)?;
    let leader = peers.leader()?;
    peers.restart(&[leader]);
    peers.one(3)?;
    for places in [0, 1] {
        let leader = peers.leader()?;
        let away = peers.after(leader, places);
        peers.cut(&[away]);
        let index = peers.one(2)?;
        peers.restart(&[away]);
        peers.wait(index, 3)?;
    }
    peers.one(3).map(drop)
}

/// Majorities of five change: each has only one node of the last.
pub(super) fn changing_majorities(peers: &mut Peers) -> Checked {
    for _ in 0..5 {
        peers.one(5)?;
        let leader = peers.leader()?;
        let [second, third, fourth, fifth] = [1, 2, 3, 4].map(|places| peers.after(leader, places));
        peers.cut(&[second, third]);
        peers.one(3)?;
        peers.cut(&[leader, fourth, fifth]);
        peers.restart(&[second, third]);
        peers.pass(ELECTION)?;
        peers.restart(&[fourth]);
        peers.one(3)?;
        peers.join(&[fifth, leader]);
    }
    peers.one(5).map(drop)
}

/// The two nodes that committed an entry crash. One of them and the third node must preserve it.
pub(super) fn a_majority_crashes(peers: &mut Peers) -> Checked {
    peers.one(3)?;
    let leader = peers.leader()?;
    let [second, third] = [1, 2].map(|places| peers.after(leader, places));
    peers.cut(&[third]);
    peers.one(2)?;
    peers.crash(&[leader, second]);
    peers.join(&[third]);
    peers.restart(&[leader]);
    peers.one(2)?;
    peers.restart(&[second]);
    peers.one(3).map(drop)
}

/// Fifty times, five commands are given at one moment; messages are lost.
pub(super) fn unreliable(peers: &mut Peers) -> Checked {
    for _ in 1..50 {
        peers.several(5, 1)?;
    }
    peers.remix(Network::Reliable);
    peers.one(5).map(drop)
}

/// A pause as in figure 8: mostly too short for agreement, now and then long enough for an election.
fn moment(peers: &mut Peers) -> Duration {
    let long = peers.rng.chance(100_000);
    let most = if long { ELECTION / 2 } else { Duration::from_millis(13) };
    peers.rng.duration(Duration::ZERO, most)
}

/// Leaders crash right after they were given a command, a thousand times: the case of figure 8 of the Raft
/// paper, in which an entry of an earlier term that a majority has may still be replaced.
pub(super) fn figure_8(peers: &mut Peers) -> Checked {
    peers.one(1)?;
    for _ in 0..1_000 {
        let leader = peers.start_at_all().map(|(leader, ..)| leader);
        let moment = moment(peers);
        peers.pass(moment)?;
        peers.crash(leader.as_slice());
        let up = peers.all.iter().filter(|node| peers.is_up(**node)).count();
        let node = peers.any();
        if up < 3 && !peers.is_up(node) {
            peers.restart(&[node]);
        }
    }
    let down: Vec<NodeId> = peers.all.iter().copied().filter(|node| !peers.is_up(*node)).collect();
    peers.restart(&down);
    peers.one(5).map(drop)
}

/// Like `figure_8`, but leaders are cut off, while messages are lost and later also delayed.
pub(super) fn figure_8_unreliable(peers: &mut Peers) -> Checked {
    peers.one(1)?;
    for round in 0..1_000 {
        if round == 200 {
            peers.remix(Network::Reordering);
        }
        let leader = peers.start_at_all().map(|(leader, ..)| leader);
        let moment = moment(peers);
        peers.pass(moment)?;
        if let Some(leader) = leader.filter(|_| peers.rng.chance(500_000)) {
            peers.cut(&[leader]);
        }
        let connected = peers.all.iter().filter(|node| !peers.is_cut(**node)).count();
        let node = peers.any();
        if connected < 3 {
            peers.join(&[node]);
        }
    }
    peers.join_all();
    peers.one(5).map(drop)
}

/// A client that proposes to any leader and remembers the commands that were applied.
#[derive(Default)]
struct Client {
    waits_for: Option<(Index, Bytes, Duration)>,
    rests_until: Duration,
    saw: Vec<Bytes>,
}

impl Client {
    const REQUEST_TIMEOUT: Duration = Duration::from_millis(380);

    fn look(&mut self, peers: &mut Peers) {
        let now = peers.nodes.now();
        match self.waits_for.take() {
            Some((index, command, _)) if peers.is_agreed(index, &command, 1) => {
                self.saw.push(command);
            }
            Some(waits @ (.., until)) if now < until => self.waits_for = Some(waits),
            Some(_) => {}
            None if now < self.rests_until => {}
            None => match peers.start_at_all() {
                Some((_, index, command)) => {
                    self.waits_for = Some((index, command, now + Self::REQUEST_TIMEOUT));
                }
                None => self.rests_until = now + peers.rng.duration(ELECTION / 12, ELECTION / 8),
            },
        }
    }
}

/// Nodes crash and disconnect while three clients write. Every command seen applied must survive.
pub(super) fn churn(peers: &mut Peers) -> Checked {
    let mut clients: [Client; 3] = Default::default();
    for _ in 0..20 {
        if peers.rng.chance(200_000) {
            let node = peers.any();
            peers.cut(&[node]);
        }
        if peers.rng.chance(500_000) {
            let node = peers.any();
            if !peers.is_up(node) {
                peers.restart(&[node]);
            }
            peers.join(&[node]);
        }
        if peers.rng.chance(200_000) {
            let node = peers.any();
            peers.crash(&[node]);
        }
        let end = peers.nodes.now() + 7 * ELECTION / 10;
        while peers.nodes.now() < end {
            clients.iter_mut().for_each(|client| client.look(peers));
            peers.pass(Duration::from_millis(10))?;
        }
    }
    peers.remix(Network::Reliable);
    let down: Vec<NodeId> = peers.all.iter().copied().filter(|node| !peers.is_up(*node)).collect();
    peers.restart(&down);
    peers.join_all();
    peers.one(5)?;
    let seen = clients.iter().flat_map(|client| &client.saw);
    let lost = seen.clone().find(|command| !peers.was_applied(command));
    must(lost.is_none(), "What Was Applied Stays", || format!("{lost:?}"))?;
    must(seen.count() > 0, "Commands Are Agreed on in Between", || "none was".to_owned())
}
