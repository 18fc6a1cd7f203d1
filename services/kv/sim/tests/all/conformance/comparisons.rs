//! Values change in the memory of replicas, and spread through the snapshots of a real log, while nodes
//! crash and are compared.
//!
//! The nodes decide with [`synod_replica::comparison`], as servers do.

use std::cell::RefMut;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Index;
use synod_engine::{NodeId, Random, SmallMap, Without};
use synod_engines::settings::LogSettings;
use synod_engines::{Raft, Wired};
use synod_replica::comparison::{Agreement, RULES, Report, Standing, judge};

use super::stage::Stage;

const STEPS: u32 = 40;
/// Entries between two snapshots. A node that misses as many needs a snapshot.
const SNAPSHOT_EVERY: u64 = 4;
/// The line that faults change.
const VALUE: usize = 0;
/// The line in which each node keeps its id. Another id there shows the source of a snapshot.
const OWNER: usize = 1;

#[derive(Debug, PartialEq)]
enum Violation {
    RightReplicaRejected,
    RightStateLostInDispute,
}

/// The results of a node's comparisons. They survive its crashes, as its marker files do.
struct Node {
    standing: Standing,
    is_copy: bool,
    /// The value and the snapshot at the last look.
    value: Bytes,
    snapshot: Index,
}

struct Run<L: Wired> {
    logs: Stage<L>,
    nodes: SmallMap<NodeId, Node>,
    /// The last value that all nodes have had. No comparison can find a fault in it.
    right: Bytes,
    leader: NodeId,
    rules: Without,
}

fn run<L: Wired<Rules = Without>>(seed: u64, rules: Without) -> Result<(), Violation> {
    let snapshot_every = Some(SNAPSHOT_EVERY);
    let settings =
        LogSettings { snapshot_every, keep_log_bytes: Some(0), ..LogSettings::default() };
    let count = 3 + 2 * (seed % 2);
    let mut logs = Stage::<L>::new(count, 0, &settings);
    let leader = logs.leader();
    logs.write(leader, "right");
    logs.write(leader, "no owner");
    logs.settle();

    let right = Bytes::from("right");
    let new = || Node {
        standing: Standing::Unknown,
        is_copy: false,
        value: right.clone(),
        snapshot: Index::ZERO,
    };
    let nodes = logs.nodes().map(|id| (id, new())).collect();
    let mut run = Run { logs, nodes, right, leader, rules };
    let mut random = Random::new(seed);
    for step in 0..STEPS {
        run.look()?;
        let node = NodeId(random.between(1, count));
        let up = run.up();
        match random.below(6) {
            _ if !up.contains(&node) => run.logs.sim.restart(node),
            0 => run.lines(node)[VALUE] = format!("wrong {step}").into(),
            1 => run.compare()?,
            2 | 3 if 2 * (up.len() as u64 - 1) > count => run.logs.sim.crash(node),
            _ => run.write(),
        }
        run.settle();
    }
    Ok(())
}

impl<L: Wired<Rules = Without>> Run<L> {
    fn up(&self) -> Vec<NodeId> {
        self.logs.sim.engines().map(|(id, _)| id).collect()
    }

    fn lines(&self, node: NodeId) -> RefMut<'_, Vec<Bytes>> {
        self.logs.sim.app(node).expect("it is up").state().0.borrow_mut()
    }

    /// Waits until all nodes that are up have applied everything.
    fn settle(&mut self) {
        let up = self.up();
        self.leader = self.logs.leader_of(&up);
        self.logs.until("all have applied everything", |logs| {
            let last = up.iter().map(|node| logs.status(*node).last).max();
            up.iter().all(|node| {
                logs.sim.app(*node).map(synod_sim::replicated::Replica::applied) == last
            })
        });
    }

    /// Writes until each node that is up has a snapshot of its present value.
    fn write(&mut self) {
        let before = self.logs.status(self.leader).last;
        while self.up().into_iter().any(|node| self.logs.status(node).snapshot <= before) {
            self.logs.write_at(self.leader, "more");
            self.logs.run_for(Duration::from_millis(20));
        }
    }

    /// Notices the snapshots that nodes have installed from their peers.
    fn look(&mut self) -> Result<(), Violation> {
        let is_source_disputed = matches!(self.nodes[&self.leader].standing, Standing::Disputed(_));
        for id in self.up() {
            let name = Bytes::from(id.to_string());
            let owner = std::mem::replace(&mut self.lines(id)[OWNER], name.clone());
            let value = self.lines(id)[VALUE].clone();
            let snapshot = self.logs.status(id).snapshot;

            // After a restart, an earlier snapshot of a peer is read again.
            let node = self.nodes.get_mut(&id).unwrap();
            if owner != name && snapshot > node.snapshot {
                node.is_copy = true;
                let is_erased = node.value == self.right && value != self.right;
                let is_disputed = matches!(node.standing, Standing::Disputed(_));
                let is_kept = node.standing.must_keep(is_source_disputed, self.rules);
                if is_erased && (is_disputed || is_source_disputed) && !is_kept {
                    return Err(Violation::RightStateLostInDispute);
                }
            }
            node.value = value;
            node.snapshot = snapshot;
        }
        Ok(())
    }

    fn compare(&mut self) -> Result<(), Violation> {
        let members = self.logs.status(self.leader).members;
        let report = |Node { value, is_copy, .. }: &Node| Report {
            hash: synod_codec::hash(value),
            is_copy: *is_copy,
        };
        let reports =
            SmallMap::from_iter(self.up().into_iter().map(|id| (id, report(&self.nodes[&id]))));

        for id in self.up() {
            let node = self.nodes.get_mut(&id).unwrap();
            match judge(id, &members, &reports, self.rules) {
                Agreement::Unanimous => {
                    node.standing = Standing::Agrees;
                    node.is_copy = false;
                    self.right = node.value.clone();
                }
                Agreement::Agrees => node.standing = Standing::Agrees,
                Agreement::Disputed(others) => node.standing = Standing::Disputed(others),
                Agreement::Inconclusive => {}
                Agreement::Differs(_) if node.value == self.right => {
                    return Err(Violation::RightReplicaRejected);
                }
                Agreement::Differs(majority) => {
                    node.standing = Standing::Unknown;
                    node.is_copy = true;
                    self.lines(id)[VALUE] = self.nodes[&majority[0]].value.clone();

                    // A replacement includes the snapshot on disk.
                    self.write();
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn are_sound<L: Wired<Rules = Without>>() {
    for seed in synod_skip::seeds(40) {
        assert_eq!(run::<L>(seed, Without::default()), Ok(()), "seed {seed}");
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn the_bugs_of_a_comparison_are_found() {
    for (rule, expected) in [
        ("copy_has_no_vote", Violation::RightReplicaRejected),
        ("replacing_needs_two_votes", Violation::RightReplicaRejected),
        ("differing_state_is_kept", Violation::RightStateLostInDispute),
    ] {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let found =
            (0..500).find_map(|seed| Some((seed, run::<Raft<Without>>(seed, rules).err()?)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{rule} is not needed"));
        assert_eq!(violation, expected, "seed {seed}");
        assert_eq!(run::<Raft<Without>>(seed, Without::default()), Ok(()), "seed {seed}");
        println!("seed {seed} finds the lack of {rule}");
    }
}
