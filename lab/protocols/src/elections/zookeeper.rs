//! ZooKeeper's Fast Leader Election.
//!
//! In production, ZAB supplies each node's last zxid and calls a new election when the leader is
//! gone. Here the user sets the zxids, and [`needs_election`] stands in for ZAB's connections.

use serde_json::{Value, json};
use synod_election::fle::{
    Config, Fle, MEANINGS, Notification, RULES, Request, Safety, State, Zxid,
};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{Engine, NodeId, SmallMap, SmallSet, Token, Violation, Without};
use synod_error::ErrorMessage;
use synod_lab::{Action, Setting, Setup, SimOf, Spec, System};
use synod_sim::{Entry, Sim, Transport};

use crate::traffic::{RECOUNT, Traffic};
use crate::words::{only_node, unknown};

pub(crate) const SPEC: Spec = Spec {
    title: "ZooKeeper's election",
    group: "Elections",
    about: "Every server adopts the best vote that it sees, so the most recent history wins.",
    picture: "zookeeper",
    settings: &[
        Setting::number("nodes", "Servers", 2, 7, 5),
        Setting::choice("histories", "Histories", &["different", "empty"]),
        Setting::number("observers", "Observers among them", 0, 4, 0),
    ],
    rules: RULES,
    meanings: MEANINGS,
    invariants: &[
        ("A quorum elects", "A server accepts only a leader that a majority has voted for."),
        ("Nobody votes below himself", "No server votes for an older history than its own."),
        ("Votes rise", "Within a round, a server changes its vote only for a better one."),
        ("Voters lead, voters follow", "Only a voting server is elected."),
    ],
    goals: &[super::ALL_FOLLOW_ONE_LEADER],
    textbook: &crate::papers::FAST_LEADER_ELECTION,
    actions: &[
        Action::on_node("look", "Look for a leader"),
        Action::on_node("write", "Add a write to its history"),
        RECOUNT,
    ],
    scenarios: &[
        include_str!("../../scenarios/fle/normal.txt"),
        include_str!("../../scenarios/fle/third-joins.txt"),
        include_str!("../../scenarios/fle/leader-crash.txt"),
        include_str!("../../scenarios/fle/observers.txt"),
    ],
    latency_ms: 80,
    ..Spec::of::<ZooKeeper>("fle")
};

/// The epoch of all histories.
const EPOCH: u32 = 1;

/// The number of writes with which each server begins. The highest id does not have the most.
const FIRST_WRITES: [u32; 7] = [2, 5, 4, 5, 3, 1, 4];

struct ZooKeeper {
    voters: Quorum,
    /// The number of writes on each server's disk.
    writes: SmallMap<NodeId, u32>,
    /// The servers that were told to look since their start. An observer has no vote that shows it.
    has_looked: SmallSet<NodeId>,
    traffic: Traffic,
}

impl ZooKeeper {
    fn zxid(&self, node: NodeId) -> Zxid {
        Zxid::new(EPOCH, self.writes[&node])
    }

    fn look(&mut self, sim: &mut SimOf<Self>, node: NodeId) {
        self.has_looked.insert(node);
        let (zxid, voters) = (self.zxid(node), self.voters.clone());
        sim.request(node, Token(0), Request::Look { epoch: EPOCH, zxid, voters });
    }

    /// Starts an election at each server that needs one.
    fn supervise(&mut self, sim: &mut SimOf<Self>) {
        let nodes = self.writes.keys().copied();
        let nodes: Vec<_> = nodes.filter(|node| needs_election(sim, self, *node)).collect();
        nodes.into_iter().for_each(|node| self.look(sim, node));
    }
}

/// Whether a server has just started, has lost its leader, or leads without a majority.
fn needs_election(sim: &SimOf<ZooKeeper>, system: &ZooKeeper, node: NodeId) -> bool {
    let Some(engine) = sim.engine(node).filter(|_| !sim.is_paused(node)) else { return false };
    let Some(leader) = engine.leader() else { return !system.has_looked.contains(&node) };
    let blocked = [sim.parted_links(), sim.cut_links()].concat();
    let is_linked = |peer| !blocked.contains(&(node, peer)) && !blocked.contains(&(peer, node));
    // A peer that still looks in the same round may yet agree.
    let may_agree = |peer| {
        sim.engine(peer).filter(|_| is_linked(peer)).is_some_and(|peer| match peer.leader() {
            Some(other) => other == leader,
            None => peer.round() <= engine.round(),
        })
    };
    if leader == node { !system.voters.is_quorum(may_agree) } else { !may_agree(leader) }
}

/// A notification, with the sender's state spelled as in ZooKeeper.
pub(crate) fn notification_text(message: &Notification) -> String {
    let state = message.state.to_string();
    message.to_string().replacen(&state, &state.to_uppercase(), 1)
}

impl System for ZooKeeper {
    type Engine = Fle<Without>;
    type App = ();
    type Invariants = Safety;
    type Workload = ();

    fn build(setup: &Setup) -> Result<(Self, SimOf<Self>), String> {
        // The observers have the highest ids, which would win a tie if they could.
        let voters = setup.number("nodes").saturating_sub(setup.number("observers"));
        if voters == 0 {
            return Err("at least one server must not be an observer".into());
        }

        // Without voters, an engine waits for the first request to look.
        let config = |node| Config {
            finalize_ms: 400,
            notify_min_ms: 1000,
            ..Config::with_rules(node, Voters::new([]), setup.rules())
        };
        let engines = setup.ids().into_iter().map(|node| (node, config(node)));
        let sim = Sim::new(setup.plan(Transport::Datagrams), engines, (), Safety::default(), ());
        let writes = if setup.choice("histories") == "empty" { [0; 7] } else { FIRST_WRITES };
        let writes = setup.ids().into_iter().zip(writes).collect();
        let voters = Quorum::of(Voters::new((1..=voters).map(NodeId)));
        Ok((Self { voters, writes, has_looked: SmallSet::new(), traffic: Traffic::default() }, sim))
    }

    fn notes(&mut self, sim: &mut SimOf<Self>) -> Vec<String> {
        self.supervise(sim);
        Vec::new()
    }

    fn view(&self, sim: &SimOf<Self>, node: NodeId) -> Value {
        let zxid = self.zxid(node).to_string();
        let Some(engine) = sim.engine(node) else {
            return json!({ "role": "down", "state": "down", "zxid": zxid });
        };
        let view = engine.view();
        json!({
            "role": view.state.to_string(),
            "state": view.state.to_string().to_uppercase(),
            "zxid": zxid,
            "round": view.round,
            "vote": view.vote.map(|vote| vote.leader),
            "vote_zxid": view.vote.map(|vote| vote.zxid.to_string()),
            "supporters": engine.supporters(),
            "has_quorum": view.is_closing,
            "is_observer": !self.voters.contains(node),
        })
    }

    fn overview(&self, sim: &SimOf<Self>) -> Value {
        let leaders = sim.engines().filter(|(_, engine)| engine.state() == State::Leading);
        let leaders: Vec<_> = leaders.map(|(node, _)| node).collect();
        json!({ "leaders": leaders, "messages": self.traffic })
    }

    fn unmet_goals(&self, sim: &SimOf<Self>) -> Vec<Violation> {
        // A minority cannot elect a leader.
        if !self.voters.is_quorum(|node| sim.engine(node).is_some()) {
            return Vec::new();
        }
        let leaders = sim.engines().map(|(node, engine)| (node, engine.leader()));
        super::disagreement(&leaders.collect::<Vec<_>>())
    }

    fn execute(
        &mut self,
        sim: &mut SimOf<Self>,
        name: &str,
        words: &[&str],
    ) -> Result<String, ErrorMessage> {
        match name {
            "look" => {
                let node = only_node::<Self>(sim, words)?;
                self.look(sim, node);
                Ok(format!("{node} was told to look for a leader."))
            }
            "write" => {
                let node = only_node::<Self>(sim, words)?;
                *self.writes.entry(node).or_default() += 1;
                if sim.engine(node).is_some_and(|engine| engine.leader().is_none()) {
                    self.look(sim, node);
                }
                Ok(format!("The history of {node} grew to zxid {}.", self.zxid(node)))
            }
            "recount" => self.traffic.recount(words),
            _ => Err(unknown(name)),
        }
    }

    fn observe(&mut self, entry: &Entry<Self::Engine>) {
        self.traffic.observe::<Self>(entry);
        if let Entry::Crashed { node, .. } = entry {
            self.has_looked.remove(node);
        }
    }

    fn text(message: &Notification) -> String {
        notification_text(message)
    }

    fn kind(message: &Notification) -> String {
        if message.state == State::Looking { "vote".into() } else { "leader".into() }
    }
}
