//! Nodes found a cluster among crashes and lost messages, and a majority then loses its disks.
//! Its nodes are told to found a cluster by mistake. At last all lose their disks, and none is told.
//!
//! The nodes decide with [`synod_founding`], as servers do. Their logs reach each other only over the
//! links that it allows, and every node gets writes from the start.

use std::time::Duration;

use synod_consensus::Outcome;
use synod_engine::{FoundingId, NodeId, Random, SmallMap, SmallSet, Without};
use synod_engines::Wired;
use synod_engines::settings::LogSettings;
use synod_founding::{
    Answer, Founder, RULES, Regard, Request, Stage, Standpoint, State, Step, link,
};
use synod_log::Part;
use synod_sim::Wipe;

use super::stage::{self, Reply, Ticket};

const ROUND_TIME: Duration = Duration::from_millis(100);
const ROUNDS: u32 = 40;

#[derive(Debug, PartialEq)]
enum Violation {
    TwoFoundings,
    WriteBeforeFounding,
    FoundedBesideSurvivor,
    FoundedWithoutRequest,
}

/// A node, with the request that it is sending.
struct Node {
    founder: Founder<Without>,
    request: Request,
    unasked: Vec<NodeId>,
    answers: SmallMap<NodeId, Answer>,
}

struct Run<L: Wired> {
    logs: stage::Stage<L>,
    ids: Vec<NodeId>,
    nodes: SmallMap<NodeId, Node>,
    /// The nodes that have links.
    linked: SmallSet<NodeId>,
    emptied: SmallSet<NodeId>,
    /// The nodes that were told to found a cluster.
    requested: SmallSet<NodeId>,
    chosen: Option<FoundingId>,
    writes: Vec<Ticket>,
    loss_ppm: u32,
    random: Random,
    rules: Without,
}

fn run<L: Wired<Rules = Without>>(seed: u64, rules: Without) -> Result<(), Violation> {
    let logs = stage::Stage::<L>::new(3 + 2 * (seed % 2), 0, &LogSettings::default());
    let ids = Vec::from_iter(logs.nodes());
    let mut random = Random::new(seed);
    let mut run = Run {
        logs,
        ids: ids.clone(),
        nodes: SmallMap::new(),
        linked: SmallSet::new(),
        emptied: SmallSet::new(),
        // Several proposers compete, as after a restore.
        requested: ids
            .iter()
            .copied()
            .skip(if seed % 5 == 4 { ids.len() - 1 } else { 0 })
            .collect(),
        chosen: None,
        writes: Vec::new(),
        loss_ppm: random.below(800_000) as u32,
        random,
        rules,
    };
    ids.iter().for_each(|id| run.start(*id, State::new(Stage::Pending)));
    run.connect();
    (0..ROUNDS).try_for_each(|_| run.round())?;

    // Without faults, all nodes end in one cluster, which has every acknowledged write.
    run.loss_ppm = 0;
    (0..ROUNDS).try_for_each(|_| run.round())?;
    assert_eq!(run.linked.len(), ids.len(), "seed {seed}");
    let lines = run.logs.read(ids[0]);
    let acknowledged = run.acknowledged();
    assert!(!acknowledged.is_empty(), "seed {seed}");
    assert!(acknowledged.iter().all(|line| lines.contains(line)), "seed {seed}");

    ids[ids.len() / 2..].iter().for_each(|id| run.empty(*id));
    run.connect();
    run.writes.clear();
    (0..ROUNDS).try_for_each(|round| {
        // The survivors answer at first, and later only now and then.
        run.loss_ppm = if round < 10 { 0 } else { 500_000 };
        run.round()
    })?;
    assert_eq!(run.acknowledged(), [""; 0], "seed {seed}");

    run.requested.clear();
    run.loss_ppm = 0;
    ids.iter().for_each(|id| run.empty(*id));
    run.connect();
    run.writes.clear();
    (0..ROUNDS / 4).try_for_each(|_| run.round())?;
    Ok(())
}

impl<L: Wired<Rules = Without>> Run<L> {
    fn start(&mut self, id: NodeId, state: State) {
        let mut founder = Founder::new(state, self.rules);
        founder.is_requested = self.requested.contains(&id);
        let unasked = self.ids.clone();
        let node = Node { founder, request: Request::Survey, unasked, answers: SmallMap::new() };
        self.nodes.insert(id, node);
    }

    fn empty(&mut self, node: NodeId) {
        let initial_voters = Some(self.ids.iter().copied().collect());
        let part = Part { node, initial_voters, incarnation: None };
        let config = L::config(part, &LogSettings::default(), Without::default());
        self.logs.sim.wipe(node, Wipe::Emptied, config);
        self.logs.sim.restart(node);
        self.start(node, State::new(Stage::Pending));
        self.linked.remove(&node);
        self.emptied.insert(node);
    }

    fn any_node(&mut self) -> NodeId {
        self.ids[self.random.below(self.ids.len() as u64) as usize]
    }

    fn stage(&self, id: NodeId) -> Stage {
        self.nodes[&id].founder.state.stage
    }

    fn acknowledged(&self) -> Vec<String> {
        let is_done =
            |ticket| matches!(self.logs.answer(ticket), Some(Reply::Written(Outcome::Done(_))));
        let numbers = (0..self.writes.len()).filter(|number| is_done(self.writes[*number]));
        numbers.map(|number| number.to_string()).collect()
    }

    fn round(&mut self) -> Result<(), Violation> {
        for _ in 0..40 {
            let id = self.any_node();
            self.step(id)?;
        }
        for _ in 0..3 {
            let pair = [self.any_node(), self.any_node()];
            self.dial(pair);
        }

        let id = self.any_node();
        if self.emptied.is_empty() && self.random.chance(self.loss_ppm / 4) {
            self.start(id, self.nodes[&id].founder.state);
            self.logs.sim.crash(id);
            self.logs.sim.restart(id);
        }
        self.writes.push(self.logs.write_at(id, self.writes.len().to_string()));
        self.logs.run_for(ROUND_TIME);

        let founded = self.ids.iter().filter(|id| self.stage(**id).id().is_some()).count();
        if 2 * founded < self.ids.len() && !self.acknowledged().is_empty() {
            return Err(Violation::WriteBeforeFounding);
        }
        Ok(())
    }

    /// Sends the node's request to one more node, or counts the answers.
    fn step(&mut self, id: NodeId) -> Result<(), Violation> {
        let stage = self.stage(id);
        let node = self.nodes.get_mut(&id).unwrap();
        let request = node.request;
        if let Some(peer) = node.unasked.pop() {
            if peer != id && !self.random.chance(self.loss_ppm) {
                let answer = self.nodes.get_mut(&peer).unwrap().founder.answer(stage, request);
                if !self.random.chance(self.loss_ppm) {
                    self.nodes.get_mut(&id).unwrap().answers.insert(peer, answer);
                }
            }
            return Ok(());
        }

        let mut answers = std::mem::take(&mut node.answers);
        if request == Request::Survey {
            node.founder.surveyed(&answers, true);
        }
        answers.insert(id, node.founder.answer(stage, request));
        let random = self.random.below(u64::MAX);
        (node.request, node.unasked) =
            match node.founder.count(request, &answers, &self.ids, random) {
                Step::Ask(request, nodes) => (request, nodes),
                Step::End => (Request::Survey, self.ids.clone()),
            };

        match self.stage(id).id() {
            Some(_) if self.requested.is_empty() => Err(Violation::FoundedWithoutRequest),
            Some(_) if self.emptied.contains(&id) => Err(Violation::FoundedBesideSurvivor),
            Some(own) if *self.chosen.get_or_insert(own) != own => Err(Violation::TwoFoundings),
            Some(_) | None => Ok(()),
        }
    }

    fn dial(&mut self, [one, other]: [NodeId; 2]) {
        // The survivors refuse the new incarnations.
        let is_refused = self.emptied.contains(&one) != self.emptied.contains(&other);
        if one == other || is_refused || self.random.chance(self.loss_ppm) {
            return;
        }

        let [first, second] =
            [one, other].map(|id| Standpoint { stage: self.stage(id), regard: Regard::Member });
        let before = self.linked.clone();
        for (id, own, peer) in [(one, first, second), (other, second, first)] {
            let Some(stage) = link(own, peer, self.rules) else { return };
            self.nodes.get_mut(&id).unwrap().founder.state.stage = stage;
            self.linked.insert(id);
        }
        if self.linked != before {
            self.connect();
        }
    }

    /// Cuts off the logs of the nodes that have no link.
    fn connect(&mut self) {
        let apart = self.ids.iter().copied().filter(|id| !self.linked.contains(id));
        self.logs.sim.heal();
        self.logs.sim.unplug(&Vec::from_iter(apart));
    }
}

pub(crate) fn are_sound<L: Wired<Rules = Without>>() {
    for seed in synod_skip::seeds(100) {
        assert_eq!(run::<L>(seed, Without::default()), Ok(()), "seed {seed}");
    }
}

pub(crate) fn bugs_are_found<L: Wired<Rules = Without>>() {
    for (rule, expected) in [
        ("founds_only_on_request", Violation::FoundedWithoutRequest),
        ("yields_to_existing_cluster", Violation::FoundedBesideSurvivor),
        ("adopts_accepted_id", Violation::TwoFoundings),
        ("links_need_one_founding", Violation::WriteBeforeFounding),
    ] {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let found = (0..500).find_map(|seed| Some((seed, run::<L>(seed, rules).err()?)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{rule} is not needed"));
        assert_eq!(violation, expected, "seed {seed}");
        println!("seed {seed} finds the lack of {rule}");
    }
}
