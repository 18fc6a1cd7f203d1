//! Runs in which nodes find their data damaged and rejoin, among all other faults.
//!
//! The nodes decide with [`synod_consensus::rejoin`], as servers do. Their surveys miss nodes, and
//! their requests arrive late. Any number of nodes may be damaged at once, and an operator sometimes
//! removes one. At the end the operator restores the files of each node that has not given them up.
//! The cluster must then recover, with every acknowledged write.

use std::time::Duration;

use synod_consensus::rejoin::{Obstacle, Rejoin, Step, confirmed_leader};
use synod_consensus::{Change, Contact, Index, Status};
use synod_engine::{Incarnation, NodeId, Random, SmallMap, Sound, Violation, Without};
use synod_engines::Wired;
use synod_harness::sim::{ClientSettings, OPERATOR, finish, serve};
use synod_kv_core::Store;
use synod_sim::replicated::Call;
use synod_sim::{Plan, Report, Verdict};

use crate::{Clients, Cluster};

/// The number of rounds with faults. In each, every rejoining node takes one step.
const ROUNDS: u32 = 120;
const ROUND_TIME: Duration = Duration::from_millis(200);
/// Time limit for the rejoins after the faults have ended, in virtual time.
const CLOSING_TIME: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
pub enum Bug {
    /// The rules of the rejoin that are disabled, if any.
    Lacks(Without),
    /// A damaged node gives up its data, and its peers go on counting it.
    VotesAtOnce,
}

/// Runs one seed on the log `L`.
pub fn run<L: Wired<Rules = Without>>(plan: Plan, bug: Bug) -> Report {
    let random = Random::new(plan.seed ^ 0x4e10);
    // The usual operators would change the members, and wipe nodes of their own.
    let clients = |settings| {
        Clients::new(ClientSettings { churn: None, rivals: None, value_bytes: 0, ..settings })
    };
    let store = Store::new();
    let mut run = Run::<L> {
        cluster: serve(plan, Without::default(), store, clients),
        random,
        bug,
        incarnations: SmallMap::new(),
        rejoins: SmallMap::new(),
        requests: Vec::new(),
        removed: SmallMap::new(),
    };
    match run.inject_and_heal() {
        Ok(()) => finish(&mut run.cluster).report,
        Err(verdict) => Report { verdict, ..run.cluster.report() },
    }
}

struct Run<L: Wired> {
    cluster: Cluster<L>,
    random: Random,
    bug: Bug,
    /// The incarnations of the nodes that have given up their data.
    incarnations: SmallMap<NodeId, Incarnation>,
    rejoins: SmallMap<NodeId, Rejoin>,
    /// Requests in flight, each with its time of arrival and its receiver.
    requests: Vec<(Duration, NodeId, Vec<Change>)>,
    /// The nodes that are no members, each with a commit index at which that was so.
    removed: SmallMap<NodeId, Index>,
}

impl<L: Wired<Rules = Without>> Run<L> {
    fn inject_and_heal(&mut self) -> Result<(), Verdict> {
        for _ in 0..ROUNDS {
            if self.random.chance(40_000) {
                self.damage();
            }
            self.round(false)?;
        }

        // This starts the damaged nodes with the files that they still have.
        self.requests.clear();
        self.cluster.calm();
        self.cluster.run_for(10 * ROUND_TIME);
        let end = self.cluster.now() + CLOSING_TIME;
        while let Some(&node) = self.rejoins.keys().next() {
            if self.cluster.now() > end {
                let nodes = self.cluster.engines().map(|(id, engine)| {
                    let Status { role, leader, epoch, commit, members, peers, .. } = engine.status();
                    format!(
                        "; {id} is {role} of {leader:?} in {epoch}, at {commit}, with {members} {peers:?}"
                    )
                });
                let nodes = String::from_iter(nodes);
                return Err(Verdict::Stuck(format!("{node} has not rejoined{nodes}")));
            }
            self.round(true)?;
        }
        Ok(())
    }

    fn incarnation(&self, node: NodeId) -> Incarnation {
        self.incarnations.get(&node).copied().unwrap_or(Incarnation::founder(0))
    }

    fn damage(&mut self) {
        let nodes = self.cluster.nodes();
        let node = nodes[self.random.below(nodes.len() as u64) as usize];
        let incarnation = self.cluster.hold_down(node).expect("a node of this cluster");
        if let Bug::VotesAtOnce = self.bug {
            self.cluster.repair(node);
            return self.cluster.admit(node);
        }

        let (address, client_address) = (node.to_string(), node.to_string());
        let successor = Contact { incarnation, address, client_address };
        let rejoin = Rejoin { node, damaged: self.incarnation(node), successor };
        if self
            .rejoins
            .insert(node, rejoin.clone())
            .is_some_and(|old| old.damaged != rejoin.damaged)
        {
            self.cluster.reached("damage during a rejoin");
        }
    }

    fn round(&mut self, is_closing: bool) -> Result<(), Verdict> {
        self.cluster.run_for(ROUND_TIME);
        if !self.cluster.verdict().is_sound() {
            return Err(self.cluster.verdict().clone());
        }
        let now = self.cluster.now();
        for (_, leader, changes) in self.requests.extract_if(.., |(due, ..)| *due <= now) {
            self.cluster.call(OPERATOR, leader, Call::Change(changes));
        }

        let statuses = Vec::from_iter(self.cluster.engines().map(|(_, engine)| engine.status()));
        self.check_removals(&statuses)?;
        for rejoin in self.rejoins.clone().into_values() {
            let answered = Vec::from_iter(statuses.iter().filter(|_| !self.random.chance(100_000)));
            self.step(&rejoin, confirmed_leader(&answered), is_closing);
        }
        Ok(())
    }

    fn step(&mut self, rejoin: &Rejoin, leader: Option<&Status>, is_closing: bool) {
        let Bug::Lacks(rules) = self.bug else { return };
        let node = rejoin.node;
        let has_files = self.incarnation(node) == rejoin.damaged;
        let step = match has_files {
            true => rejoin.while_damaged(&[leader], rules),
            false => match rejoin.as_successor(true, &[leader], rules) {
                // A node that gave up its data too early still gets its replacement. That bug then
                // shows only where it does harm.
                Step::Stop(Obstacle::Replaced) => rejoin.while_damaged(&[leader], Sound),
                step => step,
            },
        };

        match step {
            Step::Proceed if has_files => {
                self.cluster.repair(node);
                self.incarnations.insert(node, rejoin.successor.incarnation);
            }
            Step::Proceed => self.end(node, "damaged node votes again"),
            Step::Stop(_) => self.end(node, "damaged node stays out"),
            Step::Request(_) if has_files && is_closing => self.end(node, "damaged files restored"),
            Step::Request(changes) => {
                let leader = leader.expect("a request goes to a leader").node;
                let delay_ms = if is_closing { 0 } else { self.random.below(1_500) };
                let due = self.cluster.now() + Duration::from_millis(delay_ms);
                self.requests.push((due, leader, changes));
                if !is_closing && self.random.chance(20_000) {
                    self.cluster.call(OPERATOR, leader, Call::Change(vec![Change::Remove(node)]));
                }
            }
            Step::AwaitMajority(_) => self.cluster.reached("rejoin waits for a majority"),
            Step::AwaitChange(_) => {}
        }
    }

    fn end(&mut self, node: NodeId, point: &'static str) {
        self.rejoins.remove(&node);
        self.cluster.reached(point);
    }

    /// No operator adds a node in these runs, so a node that has left must never return.
    fn check_removals(&mut self, statuses: &[Status]) -> Result<(), Verdict> {
        let leader = confirmed_leader(&Vec::from_iter(statuses));
        let Some(leader) = leader.filter(|leader| leader.members_settled) else { return Ok(()) };
        for &node in self.cluster.nodes() {
            if !leader.members.contains(node) {
                self.removed.entry(node).or_insert(leader.commit);
            } else if self.removed.get(&node).is_some_and(|since| *since < leader.commit) {
                let detail = format!("{node} was removed, and has added itself");
                return Err(Verdict::Violated(Violation { invariant: "Removal Is Final", detail }));
            }
        }
        Ok(())
    }
}
