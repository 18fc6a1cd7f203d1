//! Runs the real engines through partitions and snapshots, drops records, and merges the rest.

use std::time::Duration;

use synod_codec::to_vec;
use synod_consensus::{Event, Options, Role, Scripted, Task};
use synod_engine::{Incarnation, Random, Sound};
use synod_runtime::survivor::Remains;
use synod_stage::{Cluster, Node, Timers};
use {synod_paxos::multi as paxos, synod_raft as raft, synod_zab as zab};

use super::steps::Step;
use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const DAMAGES_PER_RUN: usize = 60;

/// One node's disk at the end of a run.
struct Disk {
    records: Vec<Vec<u8>>,
    /// The number of leading records that a checkpoint has replaced.
    dead: usize,
    commit: Index,
    snapshot: Index,
}

struct Run {
    engine: EngineName,
    disks: Vec<Disk>,
    committed: BTreeMap<Index, Payload>,
}

fn run<E>(engine: EngineName, timer: E::Timer, seed: u64) -> Run
where
    E: Scripted<Rules = Sound, Record: serde::Serialize>,
{
    let mut random = Random::new(seed);
    let options = Options::from([
        ("snapshot_every".into(), random.between(6, 40)),
        ("keep_log_bytes".into(), random.below(2) * 100),
    ]);
    let nodes = NODES.map(|id| {
        let mut node = Node::<E>::recover(E::founded(id, &NODES, &options, Sound).unwrap(), []);
        node.reseed(seed);
        node
    });
    let timers = Timers { election: timer, heartbeat: timer };
    let mut cluster = Cluster::<E, E::Invariants>::of(nodes, timers);

    let mut committed = BTreeMap::new();
    for round in 0..random.between(4, 16) {
        // A leader that is cut off takes proposals that its successor overwrites.
        cluster.heal();
        cluster.isolate(&[random.between(1, 5)]);
        for id in 1..=3 {
            for count in 0..random.below(4) {
                if cluster.node(id).engine.status().role == Role::Leader {
                    let token = 100 * round + 10 * id + count;
                    cluster.at(id, |node| node.propose(token, token.to_string()));
                }
            }
        }
        cluster.run(Duration::from_millis(random.between(1, 3_000)));
        for id in 1..=3 {
            cluster.at(id, |node| apply(node, &mut committed));
        }
    }
    cluster.assert_sound();

    let disk = |node: &Node<E>| {
        let encoded = node.records.iter().map(to_vec);
        let status = node.engine.status();
        let dead = node.records.len() - node.kept().len();
        Disk { records: encoded.collect(), dead, commit: status.commit, snapshot: status.snapshot }
    };
    Run { engine, disks: cluster.nodes.values().map(disk).collect(), committed }
}

fn apply<E: Scripted>(node: &mut Node<E>, committed: &mut BTreeMap<Index, Payload>) {
    let commit = node.engine.status().commit.0;
    node.applied(commit);
    if node.tasks.iter().any(|(_, task)| *task == Task::Snapshot) {
        node.compact(commit);
    }
    for event in node.events.drain(..) {
        if let Event::Committed { batch, .. } = event {
            committed.extend(batch.iter().map(|(index, payload)| (index, payload.clone())));
        }
    }
}

impl Run {
    /// The nodes' copies, each without `places` runs of up to `length` records.
    fn damaged(&self, random: &mut Random, places: u64, length: u64) -> Vec<Source> {
        let source = |(node, disk): (NodeId, &Disk)| {
            let count = disk.records.len() as u64;
            let records = (1..).zip(disk.records.iter().map(Vec::as_slice));
            let retired = random.between(0, disk.dead as u64) as usize;
            let mut records = Vec::from_iter(records.skip(retired));
            for _ in 0..places {
                let first = random.between(1, count);
                let lost = first..first + random.between(1, length);
                records.retain(|(position, _)| !lost.contains(position));
            }

            let may_lack_tail = records.last().is_none_or(|(position, _)| *position < count);
            let mark = (random.below(2) == 0).then_some((disk.commit, count));
            let steps = steps::read(self.engine, &Remains { records, may_lack_tail, mark });
            Source { node, incarnation: Incarnation(1), steps: steps.unwrap() }
        };
        NODES.into_iter().zip(&self.disks).map(source).collect()
    }

    /// Merges with only the snapshots of the nodes in `intact`, and checks the result.
    fn merge(&self, sources: &[Source], intact: &[Disk], case: &str) -> Merged {
        let mut is_intact = |one: &Snapshot| intact.iter().any(|disk| disk.snapshot == one.index);
        let (history, merged) = merge(self.engine, sources, &mut is_intact, AfterLoss::Continue);
        let entries = BTreeMap::from_iter(history.tail().map(|(index, _, entry)| (index, entry)));

        for (index, expected) in self.committed.range(merged.snapshot.next()..) {
            let is_named = merged.lost.iter().any(|range| range.contains(index));
            let is_right = match entries.get(index) {
                Some(found) if is_named => **found == Payload::Noop,
                // An overwritten tail cannot be told if a quorum has lost all that followed it.
                Some(found) => *found == expected || !merged.uncertain.is_empty(),
                None => is_named || !merged.uncertain.is_empty(),
            };
            assert!(is_right, "{case}: entry {index} is wrong in {merged:?}\n{}", show(sources));
        }
        merged
    }

    /// Whether an intact entry at `index` is, and whether one is not, the committed one.
    fn copies(&self, evidence: &Evidence<'_>, index: Index) -> (bool, bool) {
        let stored = evidence.entries.range((index, Epoch(0))..(index.next(), Epoch(0)));
        let is_right =
            stored.map(|(_, stored)| Some(&stored.payload) == self.committed.get(&index));
        is_right.fold((false, false), |(right, wrong), is| (right || is, wrong || !is))
    }
}

fn show(sources: &[Source]) -> String {
    let step = |step: &Step| match step {
        Step::Epochs { promised, current, .. } => format!("epoch {promised}/{current}"),
        Step::Entries(batch) => batch.to_string(),
        Step::Checkpoint(checkpoint) => format!("checkpoint {}", checkpoint.index()),
        other => format!("{other:?}"),
    };
    let line = |source: &Source| Vec::from_iter(source.steps.iter().map(step)).join(", ");
    Vec::from_iter(sources.iter().map(line)).join("\n")
}

fn check(run: impl Fn(u64) -> Run) {
    let mut stale_copies = 0;
    let mut mergeable = 0;
    let mut unproven = 0;
    for seed in synod_skip::seeds(250) {
        let run = run(seed);
        let mut random = Random::new(seed);
        let whole = run.merge(&run.damaged(&mut random, 0, 1), &run.disks, &format!("seed {seed}"));
        assert!(whole.is_complete(), "seed {seed}: {whole:?}");

        for number in 0..DAMAGES_PER_RUN {
            let case = format!("seed {seed}, damage {number}");
            let sources = run.damaged(&mut random, 3, 4);
            let merged = run.merge(&sources, &run.disks[random.below(4) as usize..], &case);
            let evidence = Evidence::of(&sources);
            let lost = merged.lost.iter().flat_map(|range| range.start().0..=range.end().0);
            stale_copies +=
                lost.filter(|at| run.copies(&evidence, Index(*at)) == (false, true)).count();

            // One record is lost on each node.
            let sources = run.damaged(&mut random, 1, 1);
            let merged = run.merge(&sources, &run.disks, &case);
            let evidence = Evidence::of(&sources);
            let needed = || run.committed.range(merged.snapshot.next()..).map(|(index, _)| *index);
            if needed().all(|index| run.copies(&evidence, index).0) {
                let is_lost = |index| merged.lost.iter().any(|range| range.contains(&index));
                mergeable += 1;
                unproven += usize::from(needed().any(is_lost));
            }
        }
    }

    // A merge that filled places by index alone would have failed in each of these cases.
    assert!(stale_copies > 0, "no lost entry had a stale copy");
    // An intact entry is given up only if every record that proves it current is lost.
    println!("{stale_copies} stale copies refused; {unproven} of {mergeable} merges unproven");
    assert!(unproven * 100 < mergeable, "{unproven} of {mergeable} merges gave up an intact entry");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_merge_of_raft_logs_has_or_names_every_committed_entry() {
    check(|seed| run::<raft::Raft>(EngineName::Raft, raft::Timer::Election, seed));
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_merge_of_paxos_logs_has_or_names_every_chosen_value() {
    check(|seed| run::<paxos::MultiPaxos>(EngineName::Paxos, paxos::Timer::Election, seed));
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_merge_of_zab_logs_has_or_names_every_committed_entry() {
    check(|seed| run::<zab::Zab>(EngineName::Zab, zab::Timer::Limit, seed));
}

#[test]
fn entries_after_a_lost_one_keep_their_indexes_or_are_left_out() {
    let entry = |index| (Index(index), (Epoch(index), Payload::Command("c".into())));
    let close = |indexes: &[u64], after_loss| {
        let mut entries = Entries::from_iter(indexes.iter().copied().map(entry));
        let lost = missing(&entries, Index::ZERO, Index(indexes[indexes.len() - 1] + 1));
        let left_out = close_gaps(&mut entries, &lost, after_loss);
        (Vec::from_iter(entries.values().map(|(epoch, _)| epoch.0)), left_out)
    };
    assert_eq!(close(&[1, 4, 5], AfterLoss::Continue), (vec![1, 4, 4, 4, 5], 0));
    assert_eq!(close(&[1, 4, 5], AfterLoss::Stop), (vec![1], 2));
    assert_eq!(close(&[1, 3 + MAX_SKIPPED], AfterLoss::Continue), (vec![1], 1));
}
