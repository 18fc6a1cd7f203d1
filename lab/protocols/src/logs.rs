//! Raft, Multi-Paxos and ZAB in the lab. Their guided scenarios are in `scenarios/`.

mod raft;
mod taught;
mod zab;

use synod_engine::Without;
use synod_lab::log::{A_LEADER_IS_ELECTED, READS_ARE_FRESH, WRITES_SURVIVE};
use synod_lab::{Action, Setting, Spec};
use synod_paxos::multi::MultiPaxos;
use synod_raft::Raft;
use synod_zab::Zab;

pub use self::raft::raft_text;
use self::taught::Taught;
use crate::papers;

/// The settings of Raft. The other logs have the first two.
const SETTINGS: &[Setting] = &[
    Setting::number("nodes", "Nodes", 1, 9, 5),
    Setting::number("snapshot_every", "Entries per snapshot (0: by hand)", 0, 20, 0),
    Setting::choice("prevote", "Pre-vote", &["on", "off"]),
    Setting::number("timeout_min", "Shortest timeout (ms)", 20, 2_000, 300),
    Setting::number("timeout_max", "Longest timeout (ms)", 21, 4_000, 600),
    Setting::number("heartbeat", "Heartbeat (ms)", 10, 1_000, 50),
];

const ACTIONS: &[Action] = &[
    Action::on_node("propose", "Write a value").with("value", "x"),
    Action::on_node("read", "Read"),
    Action::on_node("transfer", "Hand over leadership"),
    Action::on_node("change", "Change the members").with("change", "remove n5"),
    Action::on_node("snapshot", "Take a snapshot"),
    Action::global("join", "Start a new node").with("node", "n6"),
    Action::global("timeout", "Time out all followers at once"),
];

pub(crate) const RAFT: Spec = Spec {
    title: "Raft",
    group: "Consensus",
    about: "An elected leader copies its log to the other nodes, and commits what a majority has stored.",
    picture: "log",
    settings: SETTINGS,
    rules: synod_raft::RULES,
    meanings: synod_raft::MEANINGS,
    invariants: &[
        ("Election Safety", "A term has at most one leader."),
        ("One Vote Per Term", "A node votes for at most one candidate in a term."),
        ("Leader Append-Only", "A leader never overwrites an entry of its own log."),
        ("Log Matching", "Two logs with the same term at an index are equal up to that index."),
        ("Leader Completeness", "A new leader has every entry that was committed before."),
        ("Committed Entries Stay", "A node never replaces a committed entry."),
        (
            "Acknowledged Entries Stay",
            "Within a term, a node keeps the entries that it acknowledged, even in a crash.",
        ),
        ("State Machine Safety", "No two nodes apply different entries at the same index."),
        READS_ARE_FRESH,
        WRITES_SURVIVE,
    ],
    goals: &[A_LEADER_IS_ELECTED],
    textbook: &papers::RAFT,
    actions: ACTIONS,
    scenarios: &[
        include_str!("../scenarios/raft/normal.txt"),
        include_str!("../scenarios/raft/textbook-election.txt"),
        include_str!("../scenarios/raft/timeouts.txt"),
        include_str!("../scenarios/raft/split-vote.txt"),
        include_str!("../scenarios/raft/partition.txt"),
        include_str!("../scenarios/raft/log-repair.txt"),
        include_str!("../scenarios/raft/election-restriction.txt"),
        include_str!("../scenarios/raft/figure-8.txt"),
        include_str!("../scenarios/raft/forgotten-vote.txt"),
        include_str!("../scenarios/raft/forgotten-term.txt"),
        include_str!("../scenarios/raft/forgotten-entry.txt"),
        include_str!("../scenarios/raft/second-vote.txt"),
        include_str!("../scenarios/raft/stale-read.txt"),
        include_str!("../scenarios/raft/snapshot.txt"),
        include_str!("../scenarios/raft/early-change.txt"),
        include_str!("../scenarios/raft/joint-consensus.txt"),
        include_str!("../scenarios/raft/exercise-lose-a-write.txt"),
        include_str!("../scenarios/raft/exercise-two-leaders.txt"),
        include_str!("../scenarios/raft/exercise-stale-read.txt"),
        include_str!("../scenarios/raft/exercise-split-vote.txt"),
    ],
    ..Spec::of::<Taught<Raft<Without>, raft::Figure2>>("raft")
};

pub(crate) const PAXOS: Spec = Spec {
    title: "Multi-Paxos",
    about: "A leader collects promises once, and then has a majority accept one value for each slot of a log.",
    rules: synod_paxos::multi::RULES,
    meanings: synod_paxos::multi::MEANINGS,
    invariants: &[
        ("Agreement", "No two nodes apply different values in the same slot."),
        ("One value per ballot", "A ballot proposes at most one value for a slot."),
        (
            "Chosen once",
            "Once a majority has accepted a value in one ballot, higher ballots propose only that value.",
        ),
        (
            "Promises are kept",
            "A node accepts nothing below a ballot that it promised, even after a crash.",
        ),
        (
            "Acceptance stays",
            "A node keeps a value that it acknowledged, even in a crash, until a higher ballot replaces it.",
        ),
        (
            "Only what is chosen is told",
            "A node applies only values that a majority has accepted in one ballot.",
        ),
        ("Ballots are unique", "A node never leads the same ballot before and after a restart."),
        READS_ARE_FRESH,
        WRITES_SURVIVE,
    ],
    settings: SETTINGS.split_at(2).0,
    textbook: &papers::MULTI_PAXOS,
    scenarios: &[
        include_str!("../scenarios/paxos/normal.txt"),
        include_str!("../scenarios/paxos/duel.txt"),
        include_str!("../scenarios/paxos/adopted-value.txt"),
        include_str!("../scenarios/paxos/forgotten-promise.txt"),
        include_str!("../scenarios/paxos/stale-read.txt"),
        include_str!("../scenarios/paxos/early-change.txt"),
    ],
    name: "paxos",
    open: Spec::of::<Taught<MultiPaxos<Without>, ()>>("paxos").open,
    ..RAFT
};

pub(crate) const ZAB: Spec = Spec {
    title: "ZAB",
    about: "ZooKeeper's protocol: a new leader first copies its history to a quorum, and then broadcasts writes.",
    rules: synod_zab::RULES,
    meanings: synod_zab::MEANINGS,
    invariants: &[
        ("Leadership", "An epoch has at most one established leader."),
        ("One Acceptance", "A node accepts an epoch from at most one leader."),
        ("One History", "Two histories that share an entry are equal up to that entry."),
        ("Integrity", "Every entry was proposed by the leader of its epoch."),
        ("Primary Integrity", "A new leader has every entry that was committed before."),
        ("Committed Entries Stay", "A node never replaces a committed entry."),
        (
            "Acknowledged Entries Stay",
            "Within an epoch, a node keeps the entries that it acknowledged, even in a crash.",
        ),
        ("Prefix Consistency", "All nodes apply the same entries in the same order."),
        READS_ARE_FRESH,
        WRITES_SURVIVE,
    ],
    settings: PAXOS.settings,
    textbook: &papers::ZAB,
    scenarios: &[
        include_str!("../scenarios/zab/normal.txt"),
        include_str!("../scenarios/zab/zxid.txt"),
        include_str!("../scenarios/zab/forwarded-write.txt"),
        include_str!("../scenarios/zab/snap.txt"),
        include_str!("../scenarios/zab/old-proposal.txt"),
        include_str!("../scenarios/zab/forgotten-write.txt"),
        include_str!("../scenarios/zab/early-change.txt"),
    ],
    // ZAB has no election timeout, so it lacks the last action.
    actions: ACTIONS.split_at(ACTIONS.len() - 1).0,
    name: "zab",
    open: Spec::of::<Taught<Zab<Without>, zab::Zxids>>("zab").open,
    ..RAFT
};
