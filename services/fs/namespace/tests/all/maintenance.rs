//! Draining, removal, restarts, returning servers and full disks, as the leader handles them.

use synod_consensus::StateMachine;
use synod_engine::NodeId;
use synod_fs_namespace::chunks::Handle;
use synod_fs_namespace::{Answer, Change, Command, Error, Heartbeat, Namespace, Query};

use crate::leader::{CHUNK_BYTES, Leader, nodes};
use crate::master::path;

const DELETE: Change = Change::Delete { recursive: true };

#[test]
fn a_drain_moves_every_chunk_and_the_server_gets_no_new_ones() {
    let mut leader = Leader::new(4, true);
    leader.put("/three", 3, 20);
    leader.put("/one", 1, 20);
    let before = leader.drain(1).unwrap();
    assert!(before.takes_chunks && before.chunks > 0);
    assert_eq!(before.only_copies.paths, ["/one"]);

    leader.roster.draining = nodes([1]);
    leader.run(2);
    leader.put("/new", 3, 20);
    leader.write("/three", 19);
    assert_eq!(leader.holders("/three"), [nodes([2, 3, 4])]);
    assert_eq!(leader.holders("/new"), [nodes([2, 3, 4])]);
    assert_eq!(leader.drain(1), Some(Default::default()));

    let restored = Namespace::default().restore(Namespace::chunks(leader.state())).unwrap();
    assert_eq!(restored.survey(&Default::default()).draining, nodes([1]));

    leader.roster.draining.clear();
    leader.run(70);
    assert!(leader.holders("/new").iter().any(|holders| holders.contains(&NodeId(1))));
}

#[test]
fn a_drained_server_never_gets_the_only_copy_of_a_write() {
    let mut leader = Leader::new(2, true);
    leader.put("/f", 1, 0);
    (leader.roster.draining, leader.full) = (nodes([2]), nodes([1]));
    leader.run(2);
    assert_eq!(leader.try_write("/f", 0), Err(Error::Full));
    leader.full.clear();
    leader.run(2);
    leader.write("/f", 0);
    assert_eq!(leader.holders("/f"), [nodes([1])]);
}

#[test]
fn a_drain_waits_only_briefly_for_a_writer_that_has_given_up() {
    let mut leader = Leader::new(4, true);
    leader.put("/f", 3, 0);
    leader.roster.draining = nodes([1]);
    leader.run(2);
    let lease = leader.lease("/f", 0, vec![NodeId(2), NodeId(3)]).unwrap();
    assert!(lease.chain.contains(&NodeId(1)));
    assert_eq!(leader.drain(1).unwrap().chunks, 1);

    leader.run(8);
    assert_eq!(leader.drain(1).unwrap().chunks, 0);
    assert_eq!(leader.departure(&nodes([1, 4])).chunks, 1, "no server of its chain would stay");
}

#[test]
fn a_cluster_drains_down_to_one_server() {
    let mut leader = Leader::new(3, true);
    leader.put("/f", 3, 5);
    for (draining, rest) in [(nodes([1]), nodes([2, 3])), (nodes([1, 2]), nodes([3]))] {
        leader.roster.draining = draining;
        leader.run(3);
        leader.write("/f", 0);
        assert_eq!(leader.holders("/f"), [rest]);
        assert_eq!(leader.survey().health.under_replicated, 0);
    }
}

#[test]
fn a_drain_waits_while_the_other_servers_are_down_or_all_are_full() {
    let mut leader = Leader::new(3, true);
    leader.put("/f", 3, 5);
    leader.running.remove(&NodeId(2));
    leader.run(2);
    assert_eq!(leader.drain(1), None, "server 2 may or may not be running");
    leader.roster.draining = nodes([1]);
    leader.run(30);
    let drain = leader.drain(1).unwrap();
    assert_eq!((drain.chunks, drain.down), (5, vec![NodeId(2)]));

    (leader.roster.members, leader.running, leader.full) =
        (nodes([1, 2, 3, 4]), nodes([1, 3, 4]), nodes([2, 3, 4]));
    leader.run(2);
    leader.running.insert(NodeId(2));
    leader.run(30);
    let drain = leader.drain(1).unwrap();
    assert_eq!((drain.chunks, drain.full), (5, Vec::from_iter(nodes([2, 3, 4]))));

    leader.full.clear();
    leader.run(2);
    assert_eq!(leader.holders("/f"), [nodes([2, 3, 4])]);
}

#[test]
fn a_server_is_replaced_beside_a_full_one_and_the_third_copy_follows_once_there_is_room() {
    let mut leader = Leader::new(3, true);
    leader.put("/before", 3, 5);
    leader.full = nodes([1]);
    leader.run(2);
    leader.put("/after", 3, 5);
    (leader.roster.members, leader.running) = (nodes([1, 2, 3, 4]), nodes([1, 2, 3, 4]));
    leader.run(70);

    leader.roster.draining = nodes([2]);
    leader.run(10);
    assert_eq!(leader.drain(2).unwrap().chunks, 0);
    assert_eq!(leader.holders("/after"), [nodes([3, 4])]);
    assert!(leader.survey().under_replicated.paths.contains(&"/after".into()));

    leader.full.clear();
    leader.run(10);
    assert_eq!(leader.holders("/before"), [nodes([1, 3, 4])]);
    assert_eq!(leader.holders("/after"), [nodes([1, 3, 4])]);
}

#[test]
fn a_check_waits_a_limited_time_for_the_last_holder_of_a_chunk() {
    let unconfirmed = |leader: &mut Leader| {
        let reports = leader.reports();
        leader.state().unconfirmed_holder(&reports)
    };
    let mut leader = Leader::new(2, true);
    leader.put("/f", 2, 1);
    leader.report_damage(NodeId(1), Handle(0)..Heartbeat::UNAUDITED_END, vec![]);
    assert_eq!(unconfirmed(&mut leader), None, "server 2 has a copy");
    leader.running.remove(&NodeId(2));
    leader.run(2);
    assert_eq!(unconfirmed(&mut leader), Some(NodeId(1)));
    leader.run(14);
    assert_eq!(unconfirmed(&mut leader), None);

    leader.running.clear();
    leader.report_damage(NodeId(1), Handle(0)..Handle(u64::MAX), vec![]);
    leader.run(5);
    assert_eq!(unconfirmed(&mut leader), Some(NodeId(1)), "it is silent, but not down yet");
}

#[test]
fn a_damaged_chunk_that_stays_unread_counts_as_lost() {
    let mut leader = Leader::new(1, true);
    leader.put("/f", 1, 1);
    let handle = leader.chunks("/f")[0].handle;
    leader.report_damage(NodeId(1), Handle(0)..Handle(u64::MAX), vec![handle]);
    for is_overdue in [false, true] {
        let reports = leader.reports().with_losses(Default::default()).counting_unread(is_overdue);
        assert_eq!(reports.awaits_reading(handle), !is_overdue);
        assert_eq!(leader.state().survey(&reports).lost.files, u64::from(is_overdue));
    }
}

#[test]
fn the_copies_of_a_server_do_not_count_until_it_has_reported_all_its_damage() {
    let mut leader = Leader::new(2, true);
    leader.put("/a", 2, 1);
    leader.put("/b", 2, 1);
    let [a, b] = ["/a", "/b"].map(|file| leader.chunks(file)[0].handle);
    let (start, end) = (Handle(0), Handle(u64::MAX));
    let mut last_copies_after = |range, damaged| {
        leader.report_damage(NodeId(2), range, damaged);
        leader.drain(1).map(|drain| drain.only_copies.files)
    };
    assert_eq!(last_copies_after(start..end, vec![]), Some(0));
    assert_eq!(
        last_copies_after(start..Heartbeat::UNAUDITED_END, vec![]),
        None,
        "it has restarted"
    );
    assert_eq!(last_copies_after(start..end, vec![]), Some(0));

    assert_eq!(last_copies_after(start..b, vec![a]), None, "a page is to come");
    assert_eq!(last_copies_after(Handle(b.0 + 1)..end, vec![]), None, "a page was lost");
    assert_eq!(last_copies_after(start..b, vec![a]), None);
    assert_eq!(last_copies_after(b..end, vec![]), Some(1));
    assert_eq!(last_copies_after(start..b, vec![a]), Some(1), "old damage raises no doubt");
}

#[test]
fn a_removed_server_is_a_source_and_is_then_forgotten() {
    let mut leader = Leader::new(3, true);
    leader.put("/f", 1, 20);
    leader.roster.members.remove(&NodeId(1));
    leader.run(3);
    assert_eq!(leader.holders("/f"), [nodes([2]), nodes([3])]);
    assert!(!leader.state().has_server(NodeId(1)));
}

#[test]
fn a_planned_restart_copies_nothing_even_if_the_leader_changes() {
    let mut leader = Leader::new(4, true);
    leader.put("/three", 3, 20);
    leader.put("/one", 1, 20);
    // The first placement is random, and balance corrects it.
    leader.run(200);
    leader.fetches = 0;
    leader.roster.restarting = nodes([1]);
    leader.running.remove(&NodeId(1));
    leader.run(100);
    leader.elect(2);
    (0..8).for_each(|_| leader.beat());
    leader.run(100);
    let survey = leader.survey();
    assert_eq!((survey.lost.chunks, survey.under_replicated.files), (0, 2));
    leader.running.insert(NodeId(1));
    leader.run(5);
    leader.roster.restarting.clear();
    leader.run(20);
    assert_eq!((leader.fetches, leader.survey().health.under_replicated), (0, 0));
}

#[test]
fn a_server_that_returns_after_repairs_keeps_its_copies_and_the_surplus_is_dropped() {
    let mut leader = Leader::new(4, true);
    leader.put("/f", 3, 20);
    let written = leader.chunks("/f").iter().position(|c| c.holders.contains(&NodeId(1))).unwrap();
    leader.running.remove(&NodeId(1));
    leader.run(15);
    assert!(leader.fetches > 1 && leader.survey().health.under_replicated == 0);
    leader.write("/f", written as u32);

    leader.fetches = 0;
    leader.running.insert(NodeId(1));
    leader.run(70);
    // One fetch is for the written chunk, and one may be for balance. An empty server would need 15.
    assert!(leader.fetches <= 2, "{} fetches", leader.fetches);
    assert!(leader.holders("/f").iter().all(|holders| holders.len() == 3));
    assert!((14..=16).contains(&leader.state().load(NodeId(1)).chunks));
}

#[test]
fn a_server_that_returns_just_after_the_repairs_gets_no_chunks_for_balance() {
    for beats in 0..8 {
        let mut leader = Leader::new(3, true);
        leader.extend();
        leader.put("/f", 2, 30);
        // The leases expire.
        leader.run(65);
        leader.running.remove(&NodeId(3));
        while leader.state().load(NodeId(1)).chunks + leader.state().load(NodeId(2)).chunks < 60 {
            leader.beat();
        }
        (0..beats).for_each(|_| leader.beat());
        leader.fetches = 0;
        leader.running.insert(NodeId(3));
        leader.run(10);
        let chunks = [1, 2, 3].map(|id| leader.state().load(NodeId(id)).chunks);
        assert_eq!((leader.fetches, chunks), (0, [20; 3]), "after {beats} beats");
    }
}

#[test]
fn a_returning_server_has_the_last_copy() {
    let mut leader = Leader::new(4, true);
    leader.put("/f", 2, 1);
    let first = leader.chunks("/f")[0].holders[0];
    leader.running.remove(&first);
    leader.run(15);
    let holders = leader.holders("/f").remove(0);
    leader.running.retain(|id| !holders.contains(id));
    leader.run(15);
    assert_eq!(leader.survey().lost.paths, ["/f"]);
    leader.running.insert(first);
    leader.run(3);
    assert_eq!(leader.survey().health.under_replicated, 0);
}

#[test]
fn only_a_current_replica_is_adopted() {
    let mut leader = Leader::new(3, true);
    leader.put("/f", 1, 1);
    let old = leader.chunks("/f").remove(0);
    leader.write("/f", 0);
    let (new, other) = (leader.chunks("/f").remove(0), NodeId(old.holders[0].0 % 3 + 1));
    for (stamp, holders) in [(old.stamp, 1), (new.stamp, 2), (new.stamp, 2)] {
        leader.apply(Command::Adopt(other, vec![(old.handle, stamp)])).unwrap();
        assert_eq!(leader.chunks("/f")[0].holders.len(), holders);
    }
}

#[test]
fn before_the_upgrade_a_repair_changes_the_stamp_and_the_holders_as_older_programs_do() {
    let mut leader = Leader::new(4, false);
    leader.put("/f", 3, 1);
    let before = leader.chunks("/f").remove(0);
    leader.running.remove(&before.holders[0]);
    leader.run(15);
    let after = leader.chunks("/f").remove(0);
    assert!(before.stamp.precedes(after.stamp) && !after.holders.contains(&before.holders[0]));
    assert!(!leader.state().is_upgraded());
}

#[test]
fn a_repair_never_leaves_a_single_copy() {
    let mut leader = Leader::new(3, false);
    leader.put("/f", 2, 20);
    let before = leader.chunks("/f");
    leader.running = nodes([1]);
    leader.run(30);
    assert!(leader.chunks("/f").iter().zip(&before).all(|(now, old)| now.stamp == old.stamp));
}

#[test]
fn lost_files_are_named_in_snapshots_and_in_the_trash_too() {
    let mut leader = Leader::new(3, true);
    leader.put("/d/a", 1, 20);
    leader.put("/d/safe", 3, 1);
    leader.put("/old/b", 1, 20);
    leader.change("/d", Change::Snapshot(path("/copy"))).unwrap();
    leader.change("/old", DELETE).unwrap();
    leader.running.remove(&NodeId(1));
    leader.run(5);
    let lost = ["/copy/a", "/d/a", "/old/b (in the trash)"];
    assert_eq!(leader.drain(1).unwrap().only_copies.paths, lost);
    leader.run(10);
    let survey = leader.survey();
    assert_eq!(survey.lost.paths, lost);
    assert_eq!(survey.under_replicated.paths, ["/copy/safe", "/d/safe"]);
}

#[test]
fn the_trash_yields_to_a_full_disk_oldest_first() {
    let mut leader = Leader::new(3, true);
    let deleted = |leader: &Leader| {
        let usage = leader.state().read(&Query::TrashUsage(path("/")));
        let Ok(Answer::TrashUsage(usage)) = usage else { panic!() };
        (usage.files, leader.state().trashed_bytes(NodeId(1)) / u64::from(CHUNK_BYTES))
    };
    for (name, chunks, seconds) in [("/d/old", 3, 600), ("/d/new", 2, 10), ("/d/empty", 0, 0)] {
        leader.put(name, 3, chunks);
        leader.change(name, DELETE).unwrap();
        leader.run(seconds);
    }
    assert_eq!(deleted(&leader), (3, 5));
    leader.full = nodes([1]);
    // The report takes two beats to reach the log, and one tick follows in the next eight.
    (0..10).for_each(|_| leader.beat());
    assert_eq!(deleted(&leader), (2, 2));
    leader.full.clear();
    leader.run(60);
    assert_eq!(deleted(&leader), (2, 2));
}

#[test]
fn a_full_server_that_drains_does_not_shorten_the_trash() {
    let mut leader = Leader::new(3, true);
    leader.put("/old", 3, 3);
    leader.change("/old", DELETE).unwrap();
    leader.run(600);
    (leader.full, leader.roster.draining) = (nodes([1]), nodes([1]));
    leader.run(30);
    let usage = leader.state().read(&Query::TrashUsage(path("/")));
    assert!(matches!(usage, Ok(Answer::TrashUsage(usage)) if usage.files == 1));
}
