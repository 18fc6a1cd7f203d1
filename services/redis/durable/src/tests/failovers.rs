//! A client's state stays valid when the leader changes, or fails with an error.

use super::cluster::Cluster;
use super::request;
use crate::Work;

/// Checks the rest of the lifetime of `lock`. A failover may add the rounding of the clocks.
#[track_caller]
fn assert_lifetime(cluster: &mut Cluster, node: usize, expected_ms: u64) {
    let rest_ms: u64 = cluster.ask(node, "PTTL lock")[1..].parse().unwrap();
    assert!((expected_ms..expected_ms + 5).contains(&rest_ms), "{rest_ms}");
}

#[test]
fn a_follower_that_applies_a_batch_late_keeps_the_time() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET warm 1");
    cluster.nodes[1].is_stopped = true;
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(10_000);

    cluster.nodes[0].is_stopped = true;
    cluster.nodes[1].is_stopped = false;
    cluster.settle();
    cluster.elect(1);
    assert_lifetime(&mut cluster, 1, 50_000);
}

#[test]
fn a_follower_that_has_only_a_late_batch_gets_the_time_from_the_leader() {
    let mut cluster = Cluster::start();
    cluster.nodes[1].is_stopped = true;
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(10_000);
    cluster.nodes[1].is_stopped = false;
    cluster.pass(100);

    cluster.fail_over(1);
    assert_lifetime(&mut cluster, 1, 49_900);
}

#[test]
fn a_node_that_has_missed_a_whole_term_gets_the_time_from_a_follower() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET warm 1");
    cluster.fail_over(1);
    cluster.ask(1, "SET lock 1 EX 60");
    cluster.pass(10_000);

    cluster.nodes[1].is_stopped = true;
    cluster.nodes[0].is_stopped = false;
    cluster.nodes[0].server.set_leader(None);
    cluster.settle();
    cluster.elect(0);
    cluster.pass(200);
    assert_lifetime(&mut cluster, 0, 49_800);
}

#[test]
fn a_leader_that_steps_down_and_leads_again_keeps_its_clock() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET warm 1");
    cluster.nodes[1].is_stopped = true;
    cluster.nodes[0].server.set_leader(None);
    cluster.elect(0);
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(10_000);

    cluster.nodes[1].is_stopped = false;
    cluster.settle();
    cluster.fail_over(1);
    assert_lifetime(&mut cluster, 1, 50_000);
}

#[test]
fn followers_that_restart_with_wrong_wall_clocks_get_the_time_from_the_leader() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(1_000);
    (1..=2).for_each(|node| cluster.restart(node, 120_000));
    cluster.elect(0);
    cluster.pass(100);

    cluster.fail_over(1);
    assert_lifetime(&mut cluster, 1, 58_900);
}

#[test]
fn a_node_that_leads_right_after_its_restart_gets_the_time_from_a_follower() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(1_000);
    cluster.restart(1, 120_000);
    cluster.fail_over(1);
    cluster.pass(200);
    assert_lifetime(&mut cluster, 1, 58_800);
}

#[test]
fn lifetimes_run_by_the_wall_clock_while_all_nodes_are_down() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET lock 1 EX 60");
    cluster.pass(1_000);
    (0..3).for_each(|node| cluster.restart(node, 9_000));
    cluster.elect(1);
    cluster.pass(1_000);
    assert_lifetime(&mut cluster, 1, 49_000);
}

#[test]
fn a_loaded_script_outlives_many_evaluated_ones_on_every_node() {
    let mut cluster = Cluster::start();
    let sha = cluster.ask(0, "SCRIPT LOAD return(7)").replace("$40 ", "");
    let evaluate = |cluster: &mut Cluster, node, first: u64| {
        for start in (first..first + 5_500).step_by(500) {
            let lines = Vec::from_iter((start..start + 500).map(|n| format!("EVAL return({n}) 0")));
            cluster.ask(node, &lines.join("; "));
        }
    };
    evaluate(&mut cluster, 0, 10);
    cluster.install_snapshot(2);
    evaluate(&mut cluster, 0, 10_000);

    for node in [1, 2] {
        cluster.elect(node);
        cluster.pass(50);
        assert_eq!(cluster.ask(node, &format!("EVALSHA {sha} 0")), ":7");
    }
}

#[test]
fn a_watch_fails_and_a_blocked_reader_misses_no_entry() {
    let mut cluster = Cluster::start();
    cluster.send(2, 1, "WATCH n");
    cluster.ask(0, "XADD log 1-1 f old");
    cluster.send(2, 2, "XREAD BLOCK 0 STREAMS log $");

    // The entry is added before the reader's gateway has found the new leader.
    cluster.nodes[2].is_stopped = true;
    cluster.fail_over(1);
    cluster.ask(1, "XADD log 2-1 f new");
    cluster.nodes[2].is_stopped = false;
    cluster.elect(1);
    assert_eq!(cluster.replies(2), "*1 *2 $3 log *1 *2 $3 2-1 *2 $1 f $3 new");

    cluster.submit(2, 1, request(Work::Transaction(1), "INCR n", 500));
    cluster.settle();
    assert_eq!(cluster.replies(1), "+OK *-1");
}
