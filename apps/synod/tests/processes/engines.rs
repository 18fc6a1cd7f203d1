//! Scenarios that run on every engine in real processes, and the refusal of a directory or peer of
//! another engine.

use rustix::process::Signal;
use synod_consensus::Role;
use synod_engines::EngineName;

use crate::cluster::{Cluster, until};

/// A test that calls the function of its name with an engine.
macro_rules! engine_test {
    (quick $($rest:tt)*) => { engine_test!(@ $($rest)*); };
    (ci $($rest:tt)*) => { engine_test!(@ #[ignore = "ci: starts real processes"] $($rest)*); };
    (long $($rest:tt)*) => { engine_test!(@ #[ignore = "long: CI runs it on Raft"] $($rest)*); };
    (@ $(#[$level:meta])? $engine:ident $file:ident::$test:ident) => {
        #[tokio::test]
        $(#[$level])?
        async fn $test() {
            crate::$file::$test(super::EngineName::$engine).await;
        }
    };
}

/// A module of tests for each engine. A row has a scenario's level on Raft, and then on the others.
macro_rules! engine_tests {
    ($($on_raft:ident $on_others:ident $file:ident::$test:ident,)*) => {
        mod raft { $(engine_test!($on_raft Raft $file::$test);)* }
        mod paxos { $(engine_test!($on_others Paxos $file::$test);)* }
        mod zab { $(engine_test!($on_others Zab $file::$test);)* }
    };
}

engine_tests! {
    quick quick crashes::killing_the_leader_loses_nothing_and_writes_go_on,
    ci    ci    crashes::a_cluster_that_was_killed_whole_comes_back_with_everything,
    ci    long  crashes::the_only_survivor_shows_what_was_committed,
    ci    long  crashes::a_node_that_is_asked_to_stop_ends_well_and_comes_back,
    ci    ci    crashes::a_suspended_leader_is_replaced_and_answers_nothing_stale,
    ci    long  crashes::a_minority_answers_an_error_within_the_deadline,
    quick ci    partitions::a_leader_that_is_cut_off_is_replaced_and_answers_nothing_stale,
    ci    long  partitions::a_leader_that_cannot_send_is_replaced,
    ci    long  partitions::a_leader_that_cannot_receive_is_replaced,
    ci    long  partitions::a_follower_that_is_cut_off_costs_neither_writes_nor_the_leader,
    ci    long  partitions::a_chain_with_the_leader_at_its_end_keeps_its_leader,
    ci    long  partitions::a_leader_that_is_suspended_while_it_is_cut_off_wakes_up_replaced,
    ci    long  churn::members_and_leaders_change_under_load_while_partitions_come_and_go,
    ci    ci    members::a_founder_is_replaced_under_load_and_nothing_is_lost,
    ci    long  members::all_founders_are_replaced_one_after_another_under_load_and_nothing_is_lost,
    ci    long  members::a_node_that_misses_its_removal_hands_over_its_services,
    ci    long  members::a_service_that_comes_later_begins_with_the_members_of_that_time,
    ci    long  members::a_completed_change_may_be_repeated_and_an_invalid_one_is_refused,
    ci    long  members::leadership_moves_under_load_and_nothing_is_lost,
    ci    long  modes::with_forwarding_a_follower_takes_writes_for_its_leader,
    ci    ci    rejoin::each_node_in_turn_rejoins_after_another_kind_of_damage,
    ci    ci    repair::a_node_with_a_damaged_log_comes_back_as_a_newcomer_that_nobody_counts,
    ci    long  repair::a_founder_whose_directory_was_removed_is_refused_until_it_is_repaired,
    ci    long  repair::a_damaged_or_missing_snapshot_is_reported_and_repaired,
    ci    long  scrub::a_leader_replaces_a_damaged_log_that_a_follower_needs,
    ci    long  scrub::a_leader_replaces_a_damaged_snapshot_that_a_follower_needs,
    ci    long  leaders::every_service_moves_on_request_and_before_a_stop,
    ci    long  torture::a_cluster_survives_torture_and_the_torture_goes_on_where_it_ended,
    ci    long  watches::watchers_receive_every_event_once_while_nodes_are_killed,
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_directory_and_a_peer_of_another_engine_are_refused() {
    let mut cluster = Cluster::make_on(EngineName::Paxos, 3, "");
    let rewrite = |cluster: &Cluster, from: &str, to: &str| {
        let file = cluster.config(3);
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace(from, to)).unwrap();
    };
    cluster.run_all();
    cluster.ready().await;
    cluster.kill(3);
    rewrite(&cluster, "\"paxos\"", "\"zab\"");
    cluster.run(3);
    assert_eq!(cluster.ended(3).await, Some(6));
    let file = cluster.path("node3.log");
    let log = || std::fs::read_to_string(&file).unwrap();
    assert!(log().contains("was written by paxos, and zab cannot read it"), "{}", log());

    // The node starts in an empty directory, but its peers refuse it.
    std::fs::remove_dir_all(cluster.path("node3")).unwrap();
    cluster.run(3);
    until("it is refused", async || log().contains("it runs another engine").then_some(())).await;
    // The refusal can come before the node has started, and SIGTERM would then kill it.
    let report = until("it serves", async || cluster.status(3).await).await;
    assert_ne!(report.log.role, Role::Leader, "it is alone");
    cluster.signal(3, Signal::TERM);
    assert_eq!(cluster.ended(3).await, Some(0));
    cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).expect_code(0);
}
