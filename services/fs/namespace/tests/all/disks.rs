//! The disks of storage nodes: placement, balance, lifecycle and reports.

use std::collections::BTreeSet;

use synod_consensus::StateMachine;
use synod_engine::{NodeId, SmallSet};
use synod_fs_namespace::disks::{DiskAnswer, DiskCommand, DiskState, Profile, is_disk};
use synod_fs_namespace::{Error, Namespace};

use crate::leader::{CHUNK_BYTES, Leader, nodes};
use crate::master::path;

/// Three members that hold no chunks, and a disk for each rack, host and capacity in chunks.
fn cluster(disks: &[(&str, &str, u64)]) -> (Leader, Vec<NodeId>) {
    let mut leader = Leader::new(3, true);
    leader.extend();
    for id in nodes([1, 2, 3]) {
        leader.processes.entry(id).or_default().profile = Profile::new("master", 0);
    }
    let ids = disks.iter().map(|(rack, host, chunks)| leader.add_disk(rack, host, *chunks));
    let ids = ids.collect();
    leader.run(2);
    (leader, ids)
}

fn four_disks() -> (Leader, Vec<NodeId>) {
    cluster(&["a", "b", "c", "d"].map(|host| ("", host, 1_000)))
}

/// The fill of the fullest disk in percent of that of the emptiest.
fn fill_ratio(leader: &mut Leader) -> u64 {
    let disks = leader.space().servers.into_values().filter(|server| server.is_disk);
    let fills: Vec<_> =
        disks.map(|disk| disk.load.bytes * 10_000 / disk.profile.unwrap().capacity_bytes).collect();
    fills.iter().max().unwrap() * 100 / fills.iter().min().unwrap().max(&1)
}

#[test]
fn disks_of_different_size_fill_evenly_and_then_balance_rests() {
    let hosts = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
    let disks: Vec<_> =
        (0..).zip(hosts).map(|(index, host)| ("", host, 200 << (index % 3))).collect();
    let (mut leader, _) = cluster(&disks);
    leader.put("/f", 3, 700);
    assert!(fill_ratio(&mut leader) <= 110, "writes alone keep the balance");
    assert!(leader.holders("/f").iter().flatten().all(|id| is_disk(*id)));

    let new = leader.add_disk("", "j", 800);
    leader.run(75);
    assert!(fill_ratio(&mut leader) <= 110);
    let (fetches, moved) = (u64::from(leader.fetches), leader.state().load(new).chunks);
    assert!(fetches <= moved * 11 / 10, "{fetches} fetches for {moved} chunks");
    leader.fetches = 0;
    leader.elect(2);
    leader.run(15);
    assert_eq!(leader.fetches, 0);
}

#[test]
fn copies_spread_over_racks_and_hosts_in_writes_repairs_and_balance() {
    let disks =
        [("1", "a", 900), ("1", "a", 900), ("1", "b", 900), ("1", "c", 100), ("1", "c", 100)];
    let (mut leader, ids) = cluster(&disks);
    let has_three_hosts = |leader: &mut Leader| {
        leader.holders("/f").iter().all(|holders| {
            let up = holders.iter().filter(|id| leader.running.contains(id));
            up.map(|id| &leader.processes[id].profile.host).collect::<BTreeSet<_>>().len() == 3
        })
    };
    leader.put("/f", 3, 60);
    assert!(has_three_hosts(&mut leader));
    leader.running.remove(&ids[3]);
    leader.run(75);
    assert!(has_three_hosts(&mut leader), "the last disk of host c is far fuller than the others");

    let other_rack = leader.add_disk("2", "d", 100);
    leader.run(10);
    assert_eq!(leader.state().load(other_rack).chunks, 60);
    assert!(has_three_hosts(&mut leader));
}

#[test]
fn a_disk_drains_resumes_and_is_removed() {
    let (mut leader, ids) = four_disks();
    leader.put("/f", 3, 20);
    leader.put("/one", 1, 8);
    let leaving = SmallSet::from([ids[0]]);
    assert_eq!(leader.departure(&leaving).only_copies.paths, ["/one"]);
    assert_eq!(leader.departure(&ids[..3].iter().copied().collect()).only_copies.files, 2);

    leader.set_disk(ids[0], DiskState::Draining);
    leader.run(3);
    assert_eq!(leader.departure(&leaving), Default::default());
    leader.set_disk(ids[0], DiskState::Active);
    leader.run(5);
    assert!(leader.state().load(ids[0]).chunks >= 15);

    leader.set_disk(ids[0], DiskState::Removed);
    leader.run(5);
    assert!(matches!(leader.report(ids[0]), Ok(DiskAnswer::Report(answer)) if answer.is_removed));
    assert!(!leader.state().has_server(ids[0]));
    assert_eq!(leader.survey().health.under_replicated, 0);
    assert!(leader.add_disk("", "a", 1_000) > ids[3], "ids are not used twice");
}

#[test]
fn a_planned_restart_of_a_disk_copies_nothing_for_ten_minutes() {
    let (mut leader, ids) = four_disks();
    leader.put("/f", 3, 8);
    leader.set_disk(ids[0], DiskState::Restarting);
    leader.run(1);
    assert!(!leader.space().servers[&ids[0]].server.is_up, "the old process is ignored");
    leader.running.remove(&ids[0]);
    leader.run(100);
    leader.processes.get_mut(&ids[0]).unwrap().instance += 1;
    leader.running.insert(ids[0]);
    leader.run(3);
    assert_eq!((leader.fetches, leader.state().disk_state(ids[0])), (0, Some(DiskState::Active)));

    leader.set_disk(ids[0], DiskState::Restarting);
    leader.running.remove(&ids[0]);
    leader.run(590);
    assert_eq!(leader.fetches, 0);
    leader.run(20);
    assert_eq!((leader.fetches, leader.survey().health.under_replicated), (6, 0));
}

#[test]
fn a_copy_of_a_disk_is_refused_until_the_original_is_silent() {
    let (mut leader, ids) = four_disks();
    leader.running.remove(&ids[0]);
    let process = leader.processes.get_mut(&ids[0]).unwrap();
    (process.address, process.instance) = ("elsewhere:1".into(), 2);
    assert_eq!(leader.report(ids[0]), Ok(DiskAnswer::Duplicate(String::new())));
    // The original may have been killed. Refusals would stop its successor, if leaders keep changing.
    leader.run(2);
    assert_eq!(leader.report(ids[0]), Ok(DiskAnswer::TakeoverPending));
    leader.elect(2);
    leader.run(1);
    assert_eq!(leader.report(ids[0]), Ok(DiskAnswer::TakeoverPending));
    leader.running.insert(ids[0]);
    leader.run(4);
    assert_eq!(leader.space().servers[&ids[0]].server.address, "elsewhere:1");
    assert_eq!(leader.reports().duplicates().count(), 0, "a move is no copy");
}

#[test]
fn a_copy_of_a_disk_is_refused_and_named_even_with_the_address_of_the_original() {
    let (mut leader, ids) = four_disks();
    let original = leader.processes[&ids[0]].instance;
    let mut answers = Vec::new();
    for _ in 0..6 {
        leader.processes.get_mut(&ids[0]).unwrap().instance = original + 1;
        answers.push(leader.report(ids[0]));
        leader.processes.get_mut(&ids[0]).unwrap().instance = original;
        leader.run(1);
    }
    // The first report looks like that of a restart.
    assert!(answers[1..].iter().all(|answer| matches!(answer, Ok(DiskAnswer::Duplicate(_)))));
    assert_eq!(Vec::from_iter(leader.reports().duplicates().map(|(id, _)| id)), [ids[0]]);
}

#[test]
fn unknown_disks_and_long_names_are_refused() {
    let (mut leader, ids) = four_disks();
    assert_eq!(leader.report(NodeId(1_000_099)), Err(Error::NotFound));
    let with_member = DiskCommand::Set([ids[0], NodeId(1)].into(), DiskState::Removed);
    assert_eq!(leader.disk_command(with_member), Err(Error::NotFound));
    assert_eq!(leader.state().disk_state(ids[0]), Some(DiskState::Active));
    leader.processes.get_mut(&ids[0]).unwrap().profile.host = "h".repeat(300);
    assert_eq!(leader.report(ids[0]), Err(Error::Malformed));
}

#[test]
fn a_member_without_capacity_gets_no_chunk_once_it_has_reported() {
    let mut leader = Leader::new(1, true);
    leader.extend();
    let disk = leader.add_disk("", "a", 1_000);
    leader.processes.get_mut(&NodeId(1)).unwrap().profile = Profile::new("master", 0);
    // The second beat logs the duties of the reports. No roster follows.
    leader.beat();
    leader.beat();
    leader.put("/f", 1, 5);
    assert_eq!(leader.holders("/f"), [[disk].into()]);
}

#[test]
fn the_only_member_stops_writing_single_copies_once_there_is_a_disk() {
    let mut leader = Leader::new(1, true);
    leader.processes.entry(NodeId(1)).or_default().is_alone = true;
    leader.extend();
    leader.put("/f", 3, 1);
    let disk = leader.add_disk("", "a", 1_000);
    leader.run(3);
    assert_eq!(leader.holders("/f"), [[NodeId(1), disk].into()]);
    leader.running.remove(&disk);
    leader.run(15);
    assert_eq!(leader.try_write("/f", 0), Err(Error::TooFewServers));
}

#[test]
fn a_checkpoint_keeps_the_disks_and_space_counts_them() {
    let (mut leader, ids) = four_disks();
    leader.set_disk(ids[3], DiskState::Draining);
    leader.run(1);
    leader.put("/f", 3, 10);
    let totals = leader.space().totals();
    let chunks = [totals.capacity_bytes, totals.used_bytes, totals.available_bytes];
    assert_eq!(chunks.map(|bytes| bytes / u64::from(CHUNK_BYTES)), [3_000, 30, 2_970]);

    let restored = Namespace::default().restore(Namespace::chunks(leader.state())).unwrap();
    assert!(Namespace::chunks(&restored).eq(Namespace::chunks(leader.state())));
    assert_eq!(restored.disk_state(ids[3]), Some(DiskState::Draining));
    assert_eq!(restored.load(ids[0]).chunks, 10);
}

#[test]
fn check_names_every_damaged_file_in_pages() {
    let (mut leader, ids) = cluster(&[("", "a", 1_000), ("", "b", 1_000)]);
    let directory = format!("/{}", "d".repeat(250)).repeat(30);
    (0..150).for_each(|number| leader.put(&format!("{directory}/{number}"), 2, 1));
    leader.put("/one", 1, 4);
    leader.running.remove(&ids[0]);
    leader.run(12);
    let reports = leader.reports();
    let check = |at, skip| leader.state().check(&reports, &path(at), skip);
    let first = check("/", 0).unwrap();
    assert_eq!((first.files, first.lost_files, first.under_replicated_files), (151, 1, 150));
    let second = check("/", first.next.unwrap()).unwrap();
    assert_eq!((first.damaged.len() + second.damaged.len(), second.next), (151, None));
    assert_eq!(second.damaged.last().unwrap().path, "/one");
    assert_eq!(check("/one", 0).unwrap().damaged[0].lost, 2);
    assert_eq!(check("/none", 0), Err(Error::NotFound));
}

#[test]
fn before_the_extension_disks_are_refused_and_writes_go_where_older_programs_put_them() {
    let mut leader = Leader::new(5, true);
    assert_eq!(leader.disk_command(DiskCommand::Add), Err(Error::Malformed));
    assert_eq!(leader.report(NodeId(1)), Err(Error::NotFound));
    leader.put("/f", 3, 20);
    for chunk in leader.chunks("/f") {
        let mut ranked = Vec::from_iter(nodes([1, 2, 3, 4, 5]));
        let seed = (chunk.handle.0 as u32).to_le_bytes();
        ranked.sort_by_key(|id| synod_codec::hash_chained(id.0, &seed));
        assert_eq!(chunk.holders, ranked[..3]);
    }
}
