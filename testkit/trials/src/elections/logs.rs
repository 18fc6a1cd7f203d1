//! The messages by which a replicated log comes to have a leader. Heartbeats and entries are not counted.

use std::time::Duration;

use synod_consensus::{Epoch, ReplicatedLog, Request, Role};
use synod_election::Leadership;
use synod_engine::{NodeId, Token, Without};
use synod_log::Timing;
use synod_paxos::multi::{self, MultiPaxos};
use synod_raft::Raft;
use synod_sim::{Mix, Plan, Sim};
use synod_zab::Zab;

use super::ledger::Ledger;

/// The leader known to this node, with its epoch.
pub(crate) fn leadership<L: ReplicatedLog>(log: &L) -> Option<Leadership> {
    let status = log.status();
    let leads = (status.role == Role::Leader).then_some(status.node);
    leads.or(status.leader).map(|leader| Leadership { epoch: status.epoch, leader })
}

/// Counts Raft's pre-vote and vote messages among `n` nodes: for an election by timeout, and for a
/// leadership transfer.
pub fn raft(n: u64) -> [u64; 2] {
    let config = |node| {
        let mut config =
            synod_raft::Config::with_rules(node, (1..=n).map(NodeId), Without::default());
        only_the_first_asks(node, &mut config.timing);
        config
    };
    successions::<Raft<Without>>(n, config, |message| match message {
        synod_raft::Message::PreVote { .. }
        | synod_raft::Message::PreVoteReply { .. }
        | synod_raft::Message::Vote { .. }
        | synod_raft::Message::VoteReply { .. } => ASKED,
        _ => "other",
    })
}

/// Counts Multi-Paxos's prepare-phase messages among `n` nodes: for an election by timeout, and for
/// a leadership transfer.
pub fn multi_paxos(n: u64) -> [u64; 2] {
    let config = |node| {
        let mut config = multi::Config::with_rules(node, (1..=n).map(NodeId), Without::default());
        only_the_first_asks(node, &mut config.timing);
        config
    };
    successions::<MultiPaxos<Without>>(n, config, |message| match message {
        multi::Message::Prepare { .. }
        | multi::Message::Promise { .. }
        | multi::Message::Refused { .. } => ASKED,
        _ => "other",
    })
}

/// Counts ZAB's discovery and synchronisation messages in a new cluster, from the end of fast
/// leader election until all nodes follow.
pub fn zab(n: u64) -> u64 {
    let config =
        |node| synod_zab::Config::with_rules(node, (1..=n).map(NodeId), Without::default());
    let ledger = Ledger::new(|message| match message {
        synod_zab::Message::FollowerInfo { .. }
        | synod_zab::Message::NewEpoch { .. }
        | synod_zab::Message::AckEpoch { .. }
        | synod_zab::Message::Diff { .. }
        | synod_zab::Message::NewLeader { .. }
        | synod_zab::Message::AckNewLeader { .. }
        | synod_zab::Message::UpToDate { .. } => ASKED,
        _ => "other",
    });
    let mut sim = cluster::<Zab<Without>>(n, config, ledger);
    follow(&mut sim, n);
    sim.invariants().sent(ASKED)
}

const ASKED: &str = "asked";

type Cluster<L> = Sim<L, (), Ledger<L>, ()>;

fn only_the_first_asks(node: NodeId, timing: &mut Timing) {
    if node != NodeId(1) {
        (timing.election_timeout_min_ms, timing.election_timeout_max_ms) = (60_000, 120_000);
    }
}

fn cluster<L: ReplicatedLog>(
    n: u64,
    config: impl Fn(NodeId) -> L::Config,
    ledger: Ledger<L>,
) -> Cluster<L> {
    let engines = (1..=n).map(NodeId).map(|node| (node, config(node)));
    Sim::new(Plan { mix: Mix::CALM, ..Plan::default() }, engines, (), ledger, ())
}

/// Counts the election messages until node 1 leads, and those of its transfer to node 2.
fn successions<L: ReplicatedLog>(
    n: u64,
    config: impl Fn(NodeId) -> L::Config,
    kind: fn(&L::Message) -> &'static str,
) -> [u64; 2] {
    let mut sim = cluster::<L>(n, config, Ledger::new(kind));
    follow(&mut sim, 1);
    let first = sim.invariants().sent(ASKED);
    sim.request(NodeId(1), Token(1), Request::Transfer(Some(NodeId(2))));
    follow(&mut sim, 2);
    [first, sim.invariants().sent(ASKED) - first]
}

/// Runs until all nodes follow `leader` and the remaining messages have arrived.
fn follow<L: ReplicatedLog>(sim: &mut Cluster<L>, leader: u64) {
    let follows = |log: &L| {
        leadership(log)
            .is_some_and(|known| known.leader == NodeId(leader) && known.epoch > Epoch::default())
    };
    let all = |sim: &Cluster<L>| {
        sim.engines().count() == sim.nodes().len() && sim.engines().all(|(_, log)| follows(log))
    };
    assert!(sim.run_until(Duration::from_secs(5), all), "n{leader} leads all");
    sim.run_for(Duration::from_millis(200));
}
