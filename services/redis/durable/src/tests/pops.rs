//! An item is popped only for a gateway that has answered since its push.

use super::cluster::Cluster;
use super::request;
use crate::{Request, Work};

/// Each blocking pop on the key `jobs`, a push for it, and what the pop then returns.
const POPS: [(&str, &str, &str); 9] = [
    ("BLPOP other jobs 0", "RPUSH jobs a", "*2 $4 jobs $1 a"),
    ("BLMOVE jobs done LEFT LEFT 0", "RPUSH jobs a", "$1 a"),
    ("BLMPOP 0 1 jobs LEFT", "RPUSH new a; RENAME new jobs", "*2 $4 jobs *1 $1 a"),
    ("BRPOP jobs 0", "RPUSH new a; LMOVE new jobs LEFT LEFT", "*2 $4 jobs $1 a"),
    ("BRPOP jobs 0", "SELECT 1; RPUSH jobs a; SWAPDB 0 1", "*2 $4 jobs $1 a"),
    ("BRPOP jobs 0", "EVAL redis.call('rpush','jobs','a') 0", "*2 $4 jobs $1 a"),
    ("BZPOPMIN jobs 0", "ZADD jobs 1 a", "*3 $4 jobs $1 a $1 1"),
    ("BZMPOP 0 1 jobs MIN", "ZADD jobs 1 a", "*2 $4 jobs *1 *2 $1 a $1 1"),
    (
        "XREADGROUP GROUP g me BLOCK 0 STREAMS jobs >",
        "XADD jobs 1-1 f v",
        "*1 *2 $4 jobs *1 *2 $3 1-1 *2 $1 f $1 v",
    ),
];

const POP_SCRIPT: &str = "EVAL return(redis.call('rpop','jobs')) 0";

#[test]
fn a_dead_gateway_gets_no_later_item_and_delays_a_live_one_briefly() {
    for (pop, push, expected) in POPS {
        let mut cluster = Cluster::start();
        if pop.starts_with('X') {
            cluster.ask(0, "XGROUP CREATE jobs g $ MKSTREAM");
        }
        cluster.send(1, 1, pop);
        cluster.send(2, 2, pop);
        cluster.nodes[1].is_stopped = true;

        cluster.send(0, 3, push);
        cluster.pass(250);
        assert_eq!(cluster.replies(2), expected, "{pop}, {push}");
    }
}

#[test]
fn a_silent_gateway_delays_only_the_first_push_and_is_served_once_it_answers() {
    let mut cluster = Cluster::start();
    cluster.send(1, 1, "BLPOP jobs 0");
    cluster.nodes[1].is_stopped = true;
    cluster.send(0, 2, "RPUSH jobs a");
    assert_eq!(cluster.ask(2, "INCR n; RPUSH mails a; LPOP mails"), ":1 :1 $1 a");
    cluster.pass(200);
    assert_eq!(cluster.replies(2), ":1");
    assert_eq!(cluster.ask(0, "RPUSH jobs b"), ":2");

    cluster.nodes[1].is_stopped = false;
    cluster.settle();
    assert_eq!(cluster.replies(1), "*2 $4 jobs $1 a");
}

#[test]
fn live_clients_are_served_in_order_before_the_next_command() {
    let mut cluster = Cluster::start();
    for (client, node) in [(1, 2), (2, 0), (3, 1)] {
        cluster.send(node, client, "BLPOP jobs 0");
    }
    let lines = "RPUSH jobs a; LLEN jobs; RPUSH jobs b; LPOP jobs; RPUSH jobs c d; LLEN jobs";
    assert_eq!(cluster.ask(1, lines), ":1 :0 :1 $-1 :2 :1");
    for (client, job) in [(1, "a"), (2, "b"), (3, "c")] {
        assert_eq!(cluster.replies(client), format!("*2 $4 jobs $1 {job}"));
    }
    assert_eq!(cluster.probes, 2, "one probe for each gateway covers the whole pipeline");
}

#[test]
fn an_unforeseen_push_goes_to_the_first_waiter() {
    let push = "EVAL redis.call('rpush','jobs','a') 0";
    let mut cluster = Cluster::start();
    for (client, node) in [(1, 1), (2, 1), (3, 0)] {
        cluster.send(node, client, "BLPOP jobs 0");
    }
    cluster.ask(0, push);
    assert_eq!([1, 2, 3].map(|client| cluster.replies(client)), ["*2 $4 jobs $1 a", "", ""]);

    // The offer moves on if the first waiter leaves before its gateway has answered.
    cluster.nodes[1].delay_ms = 100;
    cluster.ask(0, push);
    cluster.cancel(1, 2);
    cluster.pass(150);
    assert_eq!([2, 3].map(|client| cluster.replies(client)), ["", "*2 $4 jobs $1 a"]);
}

#[test]
fn a_request_that_outlives_its_gateway_pops_nothing() {
    let read_and_remove =
        "EVAL return{redis.call('zrange','jobs',0,0),redis.call('zrem','jobs','a')} 0";
    let requests = [
        (Work::Pipeline, "BRPOP jobs 0", "RPUSH jobs a"),
        (Work::Pipeline, "RPOP jobs", "RPUSH jobs a"),
        (Work::Wait, "BRPOP jobs 0", "RPUSH jobs a"),
        (Work::Transaction(0), "INCR n; RPOP jobs", "RPUSH jobs a"),
        (Work::Transaction(0), "LRANGE jobs 0 9; LTRIM jobs 10 -1", "RPUSH jobs a"),
        (Work::Transaction(0), "HGETALL jobs; DEL jobs", "HSET jobs a 1"),
        (Work::Pipeline, "SPOP jobs", "SADD jobs a"),
        (Work::Pipeline, "SMOVE jobs done a", "SADD jobs a"),
        (Work::Pipeline, "getdel jobs", "SET jobs a"),
        (Work::Pipeline, "SET jobs none GET", "SET jobs a"),
        (Work::Pipeline, POP_SCRIPT, "RPUSH jobs a"),
        (Work::Pipeline, &format!("INCR n; {POP_SCRIPT}"), "RPUSH jobs a"),
        (Work::Transaction(0), POP_SCRIPT, "RPUSH jobs a"),
        (Work::Pipeline, read_and_remove, "ZADD jobs 1 a"),
    ];
    for (work, lines, push) in requests {
        let mut cluster = Cluster::start();
        cluster.ask(1, "GET n");
        cluster.ask(0, "GET n");

        // The request is still in the leader's socket when the push runs.
        cluster.submit(1, 1, request(work, lines, 500));
        cluster.nodes[1].is_stopped = true;
        cluster.submit(0, 2, request(Work::Pipeline, &format!("{push}; DUMP jobs"), 500));
        cluster.pass(300);
        let pushed = cluster.replies(2);
        assert_eq!(cluster.ask(2, "DUMP jobs"), pushed.split_once(' ').unwrap().1, "{lines}");

        cluster.nodes[1].is_stopped = false;
        cluster.pass(100);
        let replies = cluster.replies(1);
        assert!(replies.contains("$1 a") || replies == ":1", "{lines}: {replies}");
    }
}

#[test]
fn only_a_script_that_takes_a_new_item_costs_a_probe() {
    let mut cluster = Cluster::start();
    let unlock = "EVAL return(redis.call('get','lock')=='me')and(redis.call('del','lock')) 0";
    assert_eq!(cluster.ask(1, "SET lock me; RPUSH jobs a; DEL jobs"), "+OK :1 :1");
    assert_eq!(cluster.ask(1, &format!("{unlock}; {POP_SCRIPT}")), ":1 $-1");
    assert_eq!(cluster.probes, 0);

    // The undone attempt leaves nothing behind, and one probe covers the rest of the pipeline.
    let counted = "EVAL return{redis.call('incr','n'),redis.call('rpop','jobs')} 0";
    let lines = format!("RPUSH jobs a; {counted}; RPUSH jobs b; {counted}");
    assert_eq!(cluster.ask(1, &lines), ":1 *2 :1 $1 a :1 *2 :2 $1 b");
    assert_eq!(cluster.probes, 1);
}

#[test]
fn a_partition_that_breaks_no_link_ends_the_pops_of_its_node() {
    let mut cluster = Cluster::start();
    cluster.send(1, 1, "BLPOP jobs 0");
    cluster.nodes[1].delay_ms = u64::MAX / 2;
    cluster.send(0, 2, "RPUSH jobs a");
    cluster.send(1, 3, POP_SCRIPT);
    cluster.pass(450);

    cluster.nodes[1].delay_ms = 0;
    cluster.pass(100);
    assert_eq!([1, 2, 3].map(|client| cluster.replies(client)), ["", ":1", "NotRun"]);
    assert_eq!(cluster.ask(1, "BLPOP jobs 0"), "*2 $4 jobs $1 a");
}

#[test]
fn a_stall_of_either_node_or_one_lost_packet_ends_no_pop() {
    for (stalled, delay_ms, duration_ms) in [(0, 0, 2_000), (1, 0, 2_000), (2, 200, 500)] {
        let mut cluster = Cluster::start();
        cluster.send(1, 1, "BLPOP jobs 0");
        cluster.nodes[stalled].is_stopped = true;
        cluster.nodes[1].delay_ms = delay_ms;
        cluster.pass(duration_ms);

        cluster.nodes[stalled].is_stopped = false;
        cluster.nodes[1].delay_ms = 0;
        cluster.pass(100);
        cluster.ask(0, "RPUSH jobs a");
        cluster.pass(2_500);
        assert_eq!(cluster.replies(1), "*2 $4 jobs $1 a", "{stalled}");
    }
}

#[test]
fn a_leader_that_was_replaced_unawares_ends_its_pops() {
    let mut cluster = Cluster::start();
    cluster.send(0, 1, "BLPOP jobs 0");
    cluster.fail_over(1);
    cluster.ask(1, "RPUSH jobs a");
    cluster.nodes[0].is_stopped = false;
    cluster.elect(1);
    cluster.pass(100);
    assert_eq!([cluster.replies(1), cluster.ask(1, "LLEN jobs")], ["NotRun", ":1"]);
}

#[test]
fn a_client_that_has_left_before_the_push_gets_nothing() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "GET n");
    cluster.send(1, 1, "BLPOP jobs 0");
    cluster.cancel(1, 1);
    assert_eq!(cluster.ask(0, "RPUSH jobs a; LLEN jobs"), ":1 :1");
}

#[test]
fn a_slow_gateway_gets_items_of_a_key_that_is_never_quiet() {
    let mut cluster = Cluster::start();
    cluster.nodes[1].delay_ms = 600;
    cluster.send(1, 1, "BLPOP jobs 0");
    // A steady delay is no partition.
    cluster.pass(1_500);
    cluster.send(1, 2, "BLPOP jobs 0");
    for client in 10..90 {
        cluster.send(0, client, "LPUSH jobs a");
        cluster.pass(50);
    }
    assert_eq!([1, 2].map(|client| cluster.replies(client)), ["*2 $4 jobs $1 a"; 2]);
}

#[test]
fn a_pop_is_not_sent_after_a_long_partition() {
    let mut cluster = Cluster::start();
    cluster.send(1, 3, "BLPOP jobs 0");
    cluster.nodes[1].server.set_leader(None);
    cluster.ask(0, "RPUSH jobs a");
    cluster.send(1, 1, "BLPOP jobs 2");
    cluster.send(1, 2, "LLEN jobs");
    cluster.pass(6_000);
    cluster.elect(0);
    assert_eq!([1, 2, 3].map(|client| cluster.replies(client)), ["NotRun", ":1", "Unknown"]);
}

#[test]
fn no_kind_of_pop_is_sent_after_a_long_partition() {
    let requests = [
        (Work::Pipeline, "LPOP jobs"),
        (Work::Pipeline, "INCR n; RPOPLPUSH jobs done"),
        (Work::Transaction(0), "INCR n; RPOP jobs"),
    ];
    for (work, lines) in requests {
        let mut cluster = Cluster::start();
        cluster.nodes[1].server.set_leader(None);
        cluster.submit(1, 1, request(work, lines, 500));
        cluster.ask(0, "RPUSH jobs a");
        cluster.pass(6_000);
        cluster.elect(0);
        assert_eq!([cluster.replies(1), cluster.ask(0, "LLEN jobs")], ["NotRun", ":1"], "{lines}");
    }
}

#[test]
fn a_short_partition_ends_the_pops_of_its_node_and_a_slow_election_does_not() {
    // The node of the clients, and the leader afterwards. Node 0 leads at first.
    for (node, leader, is_cut_off) in [(1, 0, true), (0, 2, true), (1, 2, false)] {
        let mut cluster = Cluster::start();
        cluster.send(node, 1, "BLPOP jobs 0");
        cluster.nodes[node].server.set_leader(None);
        cluster.send(node, 2, "LPOP jobs");
        cluster.pass(400);

        cluster.elect(leader);
        cluster.pass(800);
        cluster.send(node, 3, "LPOP mails");
        let expected = if is_cut_off { ["NotRun", "NotRun", "$-1"] } else { ["", "$-1", "$-1"] };
        assert_eq!([1, 2, 3].map(|client| cluster.replies(client)), expected, "{node}, {leader}");
    }
}

#[test]
fn a_blocked_reader_that_is_held_keeps_its_timeout() {
    let mut cluster = Cluster::start();
    cluster.send(1, 1, "BLPOP {q}jobs 0");
    cluster.nodes[1].is_stopped = true;
    cluster.send(0, 2, "RPUSH {q}jobs a");

    let read = request(Work::Wait, "XREAD BLOCK 50 STREAMS {q}events 0-0", 500);
    cluster.submit(0, 3, Request { may_write: false, ..read });
    cluster.cancel(0, 3);
    cluster.pass(300);
    assert_eq!(cluster.replies(3), "NotRun");
}

#[test]
fn idle_workers_cost_no_probe_and_one_confirmation_in_each_tick() {
    let mut cluster = Cluster::start();
    (1..=100).for_each(|client| cluster.send(1, client, "BLPOP jobs 2"));
    cluster.pass(50);
    let before = cluster.confirmations;
    for client in 1..=30 {
        cluster.cancel(1, client);
        cluster.settle();
        cluster.send(1, client, "BLPOP jobs 2");
    }
    cluster.pass(1_000);
    assert_eq!((cluster.confirmations - before, cluster.probes, cluster.log.len()), (1, 0, 0));

    let jobs = ["a"; 101].join(" ");
    assert_eq!(cluster.ask(0, &format!("RPUSH jobs {jobs}; LLEN jobs")), ":101 :1");
}
