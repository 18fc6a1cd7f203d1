//! After a gap, pops take nothing until the end of a closed connection has arrived.

use super::cluster::Cluster;

const JOB: &str = "*2 $4 jobs $1 a";

/// Two workers of `node` wait through a gap of 1 s. The first has left in it, which its node learns
/// as late as TCP allows. A job that is pushed right after the gap must go to the second.
fn check_gap(node: usize, gap: impl FnOnce(&mut Cluster)) {
    let mut cluster = Cluster::start();
    cluster.ask(2, "GET n");
    (1..=2).for_each(|client| cluster.send(node, client, "BLPOP jobs 0"));
    cluster.pass(200);

    gap(&mut cluster);
    cluster.send(2, 3, "RPUSH jobs a");
    cluster.pass(1_200);
    cluster.cancel(node, 1);
    cluster.pass(300);
    assert_eq!([1, 2].map(|client| cluster.replies(client)), ["NotRun", JOB]);
}

fn stop(cluster: &mut Cluster, node: usize, duration_ms: u64) {
    cluster.nodes[node].is_stopped = true;
    cluster.pass(duration_ms);
    cluster.nodes[node].is_stopped = false;
}

#[test]
fn a_leader_without_a_majority_holds_its_pops() {
    check_gap(0, |cluster| {
        cluster.confirmation_ms = 10_000;
        cluster.pass(1_000);
        cluster.confirmation_ms = 0;
    });
}

#[test]
fn an_election_may_hide_a_partition() {
    for leader in [1, 2] {
        check_gap(1, |cluster| {
            cluster.nodes[0].is_stopped = true;
            cluster.pass(1_000);
            cluster.elect(leader);
        });
    }
}

#[test]
fn a_stall_may_hide_a_frozen_machine_or_a_partition() {
    for (node, stalled) in [(0, 0), (1, 1), (1, 0)] {
        check_gap(node, |cluster| stop(cluster, stalled, 1_000));
    }
}

#[test]
fn a_follower_notices_a_freeze_that_has_stopped_its_clock() {
    for has_new_link in [false, true] {
        check_gap(1, |cluster| {
            stop(cluster, 1, 1_000);
            cluster.nodes[1].frozen_ms = 1_000;
            if has_new_link {
                cluster.nodes[1].server.set_leader(None);
                cluster.elect(0);
            }
        });
    }
}

#[test]
fn a_hold_delays_no_later_pop_that_finds_an_item() {
    let mut cluster = Cluster::start();
    cluster.send(0, 1, "BLPOP jobs 0");
    stop(&mut cluster, 0, 1_000);
    cluster.settle();
    assert_eq!(cluster.ask(0, "RPUSH jobs a; BLPOP jobs 0"), format!(":1 {JOB}"));
}

#[test]
fn a_held_pop_outlasts_the_timeout_for_a_missing_leader() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "RPUSH jobs a");
    cluster.nodes[0].is_stopped = true;
    cluster.send(1, 1, "LPOP jobs");
    cluster.pass(2_500);
    cluster.elect(2);
    cluster.pass(3_000);
    assert_eq!(cluster.replies(1), "$1 a");
}

#[test]
fn a_long_gap_or_a_series_of_gaps_ends_the_pops() {
    for (count, duration_ms) in [(1, 6_000), (6, 1_000)] {
        let mut cluster = Cluster::start();
        cluster.send(0, 1, "BLPOP jobs 0");
        for _ in 0..count {
            stop(&mut cluster, 0, duration_ms);
            cluster.pass(50);
        }
        cluster.pass(7_000);
        assert_eq!(cluster.ask(0, "RPUSH jobs a; LLEN jobs"), ":1 :1");
    }
}

#[test]
fn a_majority_that_is_always_slow_holds_no_pop() {
    let mut cluster = Cluster::start();
    cluster.send(0, 1, "BLPOP jobs 0");
    cluster.confirmation_ms = 600;
    cluster.pass(8_000);
    cluster.send(0, 2, "RPUSH jobs a");
    cluster.pass(600);
    assert_eq!(cluster.replies(1), JOB);
}

#[test]
fn an_idle_leader_asks_for_no_confirmation() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SET n 1");
    cluster.pass(5_000);
    let before = cluster.confirmations;
    cluster.pass(1_000);
    assert_eq!(cluster.confirmations, before);
}
