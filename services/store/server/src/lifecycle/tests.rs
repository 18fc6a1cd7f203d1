//! Tests of problems and departures, on views of three nodes.

use synod_engine::SmallMap;
use synod_lifecycle::{ClusterCommand, Problem, Severity};
use synod_store_core::{Conflicts, DiskIncarnation, Holdings, Keyspace, Ring};

use super::*;
use crate::worker::Condition;

/// Node 1's view, with the nodes in `down` down for 20 s.
fn view(down: &[u64]) -> (View, History) {
    let nodes = SmallMap::from_iter((1..=3).map(|id| (NodeId(id), DiskIncarnation(id))));
    let keyspaces = [("default", 3), ("single", 1)]
        .map(|(name, n)| Keyspace { name: name.into(), n, conflicts: Conflicts::Siblings })
        .into();
    let next = nodes.clone();
    let ring = Ring { epoch: 1, partition_bits: 6, nodes, next, keyspaces, ..Ring::default() };
    let node = |id| {
        let is_up = !down.contains(&id);
        let holdings = Holdings { life: DiskIncarnation(id), keys: 0, tombstones: 0, hints: 0 };
        let (trouble, holdings) = ((!is_up).then(|| "is down".into()), is_up.then_some(holdings));
        NodeView { node: NodeId(id), trouble, holdings, is_repaired: is_up }
    };
    let view = View { node: NodeId(1), ring, nodes: (1..=3).map(node).collect() };
    let mut history = History::default();
    history.observe(&view, Instant::now().checked_sub(Duration::from_secs(20)).unwrap());
    (view, history)
}

fn summary(problems: &[Problem]) -> Vec<(&str, Severity, String)> {
    problems.iter().map(|one| (&*one.kind, one.severity, one.affected.join(" "))).collect()
}

#[test]
fn a_dead_node_blocks_repair_and_a_restarting_one_is_only_a_warning() {
    let mut cluster = ClusterState::default();
    let (healthy, history) = view(&[]);
    assert_eq!(problems::of_store(&healthy, &history, &cluster), []);
    let (view, history) = view(&[3]);
    assert_eq!(
        summary(&problems::of_store(&view, &history, &cluster)),
        [
            ("keys_unavailable", Severity::Error, "single".into()),
            ("repair_blocked", Severity::Warning, "default single".into())
        ]
    );
    cluster.apply(1, ClusterCommand::BeginRestart(NodeId(3)));
    assert_eq!(
        summary(&problems::of_store(&view, &history, &cluster)),
        [("keys_unavailable", Severity::Warning, "single".into())]
    );
}

#[test]
fn a_node_reports_the_condition_of_its_own_disk() {
    let (view, history) = view(&[]);
    let kind =
        |condition| problems::of_node(&view, &history, &condition).map(|problem| problem.kind);
    assert_eq!(kind(Condition::default()), None);
    assert_eq!(kind(Condition { is_full: true, ..Condition::default() }).unwrap(), "no_room");
    let stalled = Condition { is_stalled: true, ..Condition::default() };
    assert_eq!(kind(stalled.clone()).unwrap(), "flush_stalled");
    let failure = Some(("it is damaged".into(), "replace it"));
    assert_eq!(kind(Condition { failure, ..stalled }).unwrap(), "out_of_service");
}

#[test]
fn a_departure_names_the_keyspaces_at_stake_until_the_node_has_left_the_ring() {
    let (mut view, history) = view(&[3]);
    let departure =
        |view: &View, history, gets_rows| departure::of(NodeId(3), view, history, gets_rows);
    let dead = departure(&view, &history, true).unwrap();
    assert_eq!(summary(&dead.losses), [("last_copies", Severity::Error, "single".into())]);
    assert!(dead.pending > 0 && dead.progress.ends_with("node 3 is down"), "{dead:?}");
    assert_eq!(
        departure::of(NodeId(2), &view, &History::default(), true),
        None,
        "node 3 may be up"
    );
    view.ring.next.remove(&NodeId(3));
    assert_eq!(departure(&view, &history, false).unwrap().pending, 2);
    view.ring.nodes.remove(&NodeId(3));
    assert_eq!(departure(&view, &history, false), Some(Departure::default()));
    assert_eq!(departure(&view, &history, true).unwrap().pending, 1, "it would get rows again");
}

#[test]
fn pending_work_falls_as_the_other_nodes_gain_keys() {
    let ((mut view, _), mut history) = (view(&[]), History::default());
    let mut pending = |keys: [u64; 3]| {
        for (node, keys) in view.nodes.iter_mut().zip(keys) {
            node.holdings.as_mut().unwrap().keys = keys;
        }
        history.observe(&view, Instant::now());
        departure::of(NodeId(3), &view, &history, false).unwrap().pending
    };
    assert_eq!(pending([100, 100, 100]) - pending([130, 120, 100]), 50);
}

#[test]
fn a_damaged_replica_is_replaced_only_while_the_others_have_all_rows() {
    use crate::damage::{Permit, permit};

    let with_copies = |down: &[u64], change: fn(&mut View)| {
        let (mut view, history) = view(down);
        view.ring.keyspaces.pop();
        change(&mut view);
        permit(&view, &history)
    };
    assert_eq!(with_copies(&[], |_| {}), Some(Permit::Withdraw));
    assert_eq!(with_copies(&[1], |_| {}), Some(Permit::Replace));
    assert_eq!(with_copies(&[1, 2], |_| {}), Some(Permit::Salvage));
    assert_eq!(with_copies(&[2], |_| {}), None);
    assert_eq!(with_copies(&[1, 2], |view| _ = view.ring.next.remove(&NodeId(1))), None);
    assert_eq!(with_copies(&[], |view| view.nodes[0].holdings.as_mut().unwrap().hints = 1), None);
    assert_eq!(
        with_copies(&[1], |view| _ = view.ring.lost.insert(NodeId(2))),
        Some(Permit::Salvage)
    );
    assert_eq!(with_copies(&[1], |view| view.nodes.truncate(1)), Some(Permit::Salvage));

    let (mut view, history) = view(&[1]);
    assert_eq!(permit(&view, &history), None, "a keyspace has one copy");
    view.ring.keyspaces.pop();
    assert_eq!(permit(&view, &History::default()), None, "the peers may not know of the failure");
}
