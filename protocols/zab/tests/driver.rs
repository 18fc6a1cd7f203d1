//! A harness for one ZAB node, and helpers that bring it to the start of a scenario.
//!
//! Read on: [`synod_stage::Node`], [`crate::words`], [`crate::cluster`].

use synod_consensus::{Epoch, Event, Index, ReplicatedLog as _, Task};
use synod_election::fle::{self, Notification, State, Vote};
use synod_engine::{NodeId, Sound, Token};
pub(crate) use synod_stage::Disk;
use synod_zab::{Config, Message, Phase, Record, Rules, Timer, Zab, Zxid};

use crate::words::{
    Past, ack_epoch, ack_new_leader, follower_info, lived, new_epoch, notification,
};

/// A node of ZAB and its driver.
pub(crate) type Node<R = Sound> = synod_stage::Node<Zab<R>>;

/// Starts a node from these records.
pub(crate) fn recover<R: Rules>(
    config: Config<R>,
    records: impl IntoIterator<Item = Record>,
) -> Node<R> {
    let mut node = Node::recover(config, records);
    node.is_background = is_background;
    node
}

/// Nodes that keep all rules.
pub(crate) trait Whole {
    /// Node `id` of `voters`, with the durable state `past`.
    fn lived(id: u64, voters: u64, past: &Past<'_>) -> Self;
}

impl Whole for Node {
    fn lived(id: u64, voters: u64, past: &Past<'_>) -> Self {
        Self::lived_with(id, voters, past, Sound)
    }
}

pub(crate) trait ZabNode<R: Rules> {
    /// Node `id` of `voters`, with the durable state `past` and these rules.
    fn lived_with(id: u64, voters: u64, past: &Past<'_>, rules: R) -> Self;

    /// The epochs of all entries in the node's log.
    fn history(&self) -> Vec<u64>;

    /// Makes the node win an election with the votes of `voters`.
    fn wins(&mut self, voters: &[u64]);

    /// The index at which this read was declared ready, if it was.
    fn ready_at(&self, token: u64) -> Option<u64>;

    /// Applies the committed entries, and writes a snapshot if one is due.
    fn catch_up(&mut self);

    /// Delivers a ping from an established leader of `epoch`, which the node then follows.
    fn called_by(&mut self, leader: u64, epoch: u64);

    /// Ends the node's election with `leader`, which all other nodes follow.
    fn follow(&mut self, leader: u64);
}

impl<R: Rules> ZabNode<R> for Node<R> {
    fn lived_with(id: u64, voters: u64, past: &Past<'_>, rules: R) -> Self {
        let records = if past.is_none() { Vec::new() } else { lived(voters, past) };
        recover(config_with(id, voters, rules), records)
    }

    fn history(&self) -> Vec<u64> {
        history(&self.engine)
    }

    fn wins(&mut self, voters: &[u64]) {
        self.fire(Timer::Election(fle::Timer::Notify));
        let vote = self.sent.iter().rev().find_map(|(_, message)| match message {
            Message::Election(notification) => Some(*notification),
            _ => None,
        });
        let vote = vote.expect("it looks");
        for voter in voters {
            self.receive(*voter, Message::Election(Notification { asks: false, ..vote }));
        }
        self.fire(Timer::Election(fle::Timer::Finalize));
    }

    fn ready_at(&self, token: u64) -> Option<u64> {
        self.events.iter().find_map(|event| match event {
            Event::ReadReady { index, tokens } if tokens.contains(&Token(token)) => Some(index.0),
            _ => None,
        })
    }

    fn catch_up(&mut self) {
        let commit = self.view().commit.0;
        self.applied(commit);
        if self.tasks.iter().any(|(_, task)| matches!(task, Task::Snapshot)) {
            self.compact(commit);
        }
    }

    fn called_by(&mut self, leader: u64, epoch: u64) {
        let (epoch, commit) = (Epoch(epoch), Index::ZERO);
        self.receive(leader, Message::Ping { epoch, established: true, commit, round: 0 });
    }

    fn follow(&mut self, leader: u64) {
        if self.view().phase != Phase::Election {
            self.fire(Timer::Limit);
        }
        let vote = Vote { epoch: 0, zxid: Zxid::ZERO, leader: NodeId(leader) };
        let voters: Vec<_> = self.engine.status().members.quorum().iter().collect();
        let me = self.id();
        for voter in voters.into_iter().filter(|voter| *voter != me) {
            let is_it = voter == NodeId(leader);
            let state = if is_it { State::Leading } else { State::Following };
            self.receive(voter.0, notification(state, vote));
        }
        assert_eq!(self.view().leader, Some(NodeId(leader)), "{}", self.view());
    }
}

/// Node `id` of `voters`, with the durable state `past`, elected by the others.
pub(crate) fn elected(id: u64, voters: u64, past: &Past<'_>) -> Node {
    elected_with(id, voters, past, Sound)
}

pub(crate) fn elected_with<R: Rules>(id: u64, voters: u64, past: &Past<'_>, rules: R) -> Node<R> {
    let mut node = Node::lived_with(id, voters, past, rules);
    let others: Vec<_> = (1..=voters).filter(|voter| *voter != id).collect();
    node.wins(&others);
    assert_eq!(node.view().phase, Phase::Discovery, "{}", node.view());
    node.sent.clear();
    node
}

/// Node 1 of three, with the durable state `past`, leading its epoch but not established. Node 2
/// has accepted the epoch, with entries of the epochs in `history`.
pub(crate) fn leading(past: &Past<'_>, history: &[u64]) -> Node {
    let mut node = elected(1, 3, past);
    let current = history.last().copied().unwrap_or(0);
    node.receive(2, follower_info(current));
    node.sent.clear();
    node.receive(2, ack_epoch(node.view().accepted.0, current, history));
    assert_eq!(node.view().phase, Phase::Synchronisation, "{}", node.view());
    node
}

/// Node 1 of a new cluster of three, which leads epoch 1 with 2. Node 3 is away.
pub(crate) fn established() -> Node {
    let mut node = leading(&Past::default(), &[]);
    node.receive(2, ack_new_leader(1, 0));
    assert_eq!(node.view().phase, Phase::Broadcast, "{}", node.view());
    node.sent.clear();
    node
}

/// Node 1 of a new cluster of three, which has accepted epoch 2 of node 2, an established leader.
pub(crate) fn called() -> Node {
    let mut node = recover(config(1, 3), []);
    node.called_by(2, 2);
    node.receive(2, new_epoch(2));
    assert_eq!(node.view().phase, Phase::Synchronisation);
    node.sent.clear();
    node
}

/// Whether the message belongs to an election or is a heartbeat.
pub(crate) fn is_background(message: &Message) -> bool {
    matches!(message, Message::Election(_) | Message::Ping { .. } | Message::Pong { .. })
}

/// The epochs of all entries that a node keeps.
pub(crate) fn history<R: Rules>(zab: &Zab<R>) -> Vec<u64> {
    let log = zab.log();
    (log.base().index.0 + 1..=log.last().index.0)
        .map(|index| log.epoch_at(Index(index)).expect("a history without gaps").0)
        .collect()
}

pub(crate) fn config(id: u64, voters: u64) -> Config {
    config_with(id, voters, Sound)
}

pub(crate) fn config_with<R: Rules>(id: u64, voters: u64, rules: R) -> Config<R> {
    Config::with_rules(NodeId(id), (1..=voters).map(NodeId), rules)
}
