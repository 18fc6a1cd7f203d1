//! The confirmations and entries that reads and messages cost, and the reads that need the leader.

use synod_engine::NodeId;

use super::cluster::Cluster;
use super::request;
use crate::{Channel, Commands, Fate, ReplyRoom, Request, Work};

fn reads(lines: &str) -> Request {
    let room = Some(ReplyRoom { bytes: 1 << 20, max_bytes: 1 << 20 });
    Request { may_write: false, room, ..request(Work::Pipeline, lines, 0) }
}

/// Returns the replies that arrive while the time stands still.
fn read(cluster: &mut Cluster, node: usize, request: Request) -> String {
    cluster.begin_read(node, 1, request);
    cluster.settle();
    cluster.replies(1)
}

/// The number of keys that each node has looked up for reads.
fn lookups(cluster: &Cluster) -> [u64; 3] {
    let stats = |node: usize| cluster.nodes[node].server.state().stats();
    [0, 1, 2].map(|node| stats(node).map(|(_, stats)| stats.hits + stats.misses).sum())
}

#[test]
fn a_pipeline_costs_one_confirmation_and_runs_once_at_its_own_node() {
    for (node, expected) in [(0, [100, 0, 0]), (1, [0, 100, 0])] {
        let mut cluster = Cluster::start();
        cluster.ask(0, "SETRANGE a 99999 x");
        cluster.confirmations = 0;

        let replies = read(&mut cluster, node, reads(&["GET a"; 100].join("; ")));
        assert_eq!(replies.matches("$100000").count(), 100);
        assert_eq!((cluster.confirmations, cluster.log.len()), (1, 1));
        assert_eq!(lookups(&cluster), expected);
        assert!(cluster.max_response_bytes < 200_000);
    }
}

#[test]
fn clients_that_read_together_share_a_confirmation() {
    let mut cluster = Cluster::start();
    cluster.ask(0, "SELECT 2; SET a 1");
    cluster.confirmations = 0;
    for client in 1..=50 {
        let mut pipeline = reads("GET a; SELECT 2");
        pipeline.commands.push_replies(b"+PONG\r\n");
        pipeline.commands.push_transaction(0, &reads("GET a; EXISTS b").commands);
        cluster.begin_read(1, client, pipeline);
    }
    cluster.settle();
    (1..=50).for_each(|client| assert_eq!(cluster.replies(client), "$-1 +OK +PONG *2 $1 1 :0"));
    assert_eq!((cluster.confirmations, lookups(&cluster)), (1, [0, 150, 0]));
}

#[test]
fn a_pipeline_at_the_leader_runs_each_read_once_and_confirms_no_rest() {
    let gets = ["GET a"; 30].join("; ");
    let scripts = ["EVAL_RO return(redis.call('get','a')) 0"; 30].join("; ");
    // Each pipeline has its entries, and its confirmations at the leader and at a follower.
    for (lines, entries, confirmations) in [
        (format!("{gets}; PUBSUB NUMPAT"), 0, [1, 1]),
        (format!("SET b 1; {scripts}"), 1, [0, 0]),
        (format!("SET b 1; {gets}; SET b 2"), 2, [0, 0]),
        // A follower catches up once, so that the other values need not cross its link.
        (format!("SET b 1; {gets}"), 1, [0, 1]),
    ] {
        for node in [0, 1] {
            let mut cluster = Cluster::start();
            cluster.ask(node, "SETRANGE a 99999 x");
            cluster.confirmations = 0;

            let room = Some(ReplyRoom { bytes: 500, max_bytes: 1 << 20 });
            let pipeline = Request { room, ..request(Work::Pipeline, &lines, 0) };
            assert_eq!(read(&mut cluster, node, pipeline).matches("$100000").count(), 30);
            let runs: u64 = lookups(&cluster).iter().sum();
            let costs = (runs, cluster.log.len() - 1, cluster.confirmations);
            assert_eq!(costs, (30, entries, confirmations[node]), "node {node}: {lines}");
            assert!(cluster.max_response_bytes < 200_000);
        }
    }
}

#[test]
fn a_script_whose_reply_has_no_room_runs_again_only_if_it_has_written() {
    for (write, runs, exists) in [("'del','b'", 1, ":0"), ("'sadd','b',1", 2, ":1")] {
        let mut cluster = Cluster::start();
        cluster.ask(1, "SETRANGE a 9999 x");

        let script = format!("EVAL return{{redis.call({write}),redis.call('get','a')}} 0");
        cluster.submit(1, 1, request(Work::Pipeline, &script, 500));
        cluster.settle();
        assert!(cluster.replies(1).starts_with(&format!("*2 {exists} $10000")), "{write}");
        assert_eq!(lookups(&cluster), [runs, 0, 0], "{write}");
    }
}

#[test]
fn the_rest_of_a_pipeline_waits_for_the_commit_of_what_it_has_read() {
    let mut cluster = Cluster::start();
    cluster.ask(1, "SETRANGE a 99999 x");
    cluster.nodes[1].delay_ms = 50;
    cluster.submit(1, 1, reads(&("GET a; ".repeat(11) + "TTL b")));
    cluster.settle();

    // The first response is on its way while the key is written.
    cluster.stalled = Some(Vec::new());
    cluster.send(0, 2, "SET b 1");
    cluster.pass(200);
    assert!(cluster.replies(1).ends_with('x'));
    cluster.resume_log();
    cluster.pass(50);
    assert_eq!(cluster.replies(1), ":-1");
}

#[test]
fn a_follower_applies_the_read_index_or_leaves_the_read_to_the_leader() {
    for (delay_ms, expected) in [(100, [0, 1, 0]), (1_000, [1, 0, 0])] {
        let mut cluster = Cluster::start();
        cluster.nodes[1].delay_ms = delay_ms;
        cluster.ask(0, "SET a 1");
        assert_eq!(read(&mut cluster, 1, reads("GET a")), "");
        cluster.pass(3_000);
        assert_eq!((cluster.replies(1), lookups(&cluster)), ("$1 1".into(), expected));
    }
}

#[test]
fn only_the_reads_of_uncommitted_keys_wait_for_a_commit() {
    for (write, other, expected) in [
        ("SET a 2", "$1 1", "$1 2"),
        ("RENAME a c", "$1 1", "$-1"),
        ("FLUSHALL", "", "$-1"),
        ("SWAPDB 0 1", "", "$-1"),
    ] {
        let mut cluster = Cluster::start();
        cluster.ask(0, "MSET a 1 b 1");
        cluster.stalled = Some(Vec::new());
        // The write runs between the start of this read and its confirmation.
        cluster.begin_read(0, 2, reads("GET a"));
        cluster.send(0, 3, write);
        assert_eq!(read(&mut cluster, 0, reads("GET b")), other, "{write}");
        assert_eq!(cluster.replies(2), "", "{write}");

        cluster.resume_log();
        assert_eq!(cluster.replies(2), expected, "{write}");
    }
}

#[test]
fn a_follower_leaves_a_key_to_the_leader_shortly_before_its_deadline() {
    let mut cluster = Cluster::start();
    cluster.ask(1, "SET a 1 PX 1500");
    assert_eq!(read(&mut cluster, 1, reads("GET a")), "$1 1");
    assert_eq!(lookups(&cluster), [0, 1, 0]);

    // The follower's clock is now behind the deadline, and no tick has removed the key.
    cluster.nodes[1].frozen_ms = 500;
    cluster.now_ms += 1_501;
    cluster.settle();
    assert_eq!(read(&mut cluster, 1, reads("GET a")), "$-1");
    assert_eq!((lookups(&cluster), cluster.log.len()), ([1, 1, 0], 2));
}

#[test]
fn each_reply_that_shows_an_expiry_follows_the_removal_in_the_log() {
    for line in ["GET a", "KEYS *", "SCAN 0", "RANDOMKEY", "COPY a b", "MOVE a 1"] {
        let mut cluster = Cluster::start();
        cluster.ask(0, "SET a 1 PX 10");
        cluster.now_ms += 20;
        cluster.settle();
        assert_ne!(read(&mut cluster, 0, reads(line)), "");
        assert_eq!(cluster.nodes[1].server.state().used_bytes(), 0, "{line}");
    }
}

/// A cluster whose nodes have all reported their subscribers, because they have seen a message.
fn listed_cluster() -> Cluster {
    let mut cluster = Cluster::start();
    cluster.ask(0, "PUBLISH other first");
    cluster.pass(50);
    cluster.messages.clear();
    cluster
}

#[test]
fn a_message_without_subscribers_costs_a_confirmation_and_no_entry() {
    let mut cluster = listed_cluster();
    cluster.nodes[2].server.listen(Channel::Pattern, b"news.*", 1);
    cluster.settle();
    cluster.confirmations = 0;

    assert_eq!(cluster.ask(1, "PUBLISH sport a; SPUBLISH news.a b"), ":0 :0");
    assert_eq!((cluster.confirmations, cluster.log.len()), (1, 1));
    assert_eq!(cluster.ask(1, "PUBLISH news.a c"), ":1");
    assert!(cluster.messages.contains(&(2, "c".into())));
}

#[test]
fn no_message_is_dropped_while_a_client_subscribes() {
    let is_logged = |cluster: &mut Cluster| {
        cluster.pass(100);
        cluster.messages.clear();
        cluster.ask(1, "PUBLISH sport a");
        cluster.messages.contains(&(2, "a".into()))
    };
    let mut cluster = listed_cluster();
    cluster.nodes[2].server.listen(Channel::Plain, b"news", 1);
    assert!(!is_logged(&mut cluster));

    cluster.nodes[2].server.begin_subscribing();
    cluster.nodes[2].server.begin_subscribing();
    assert!(is_logged(&mut cluster));
    cluster.nodes[2].server.end_subscribing();
    assert!(is_logged(&mut cluster), "another client still subscribes");

    // The first message makes the idle nodes report to the new leader.
    cluster.elect(1);
    assert!(is_logged(&mut cluster) && is_logged(&mut cluster));
    cluster.nodes[2].server.end_subscribing();
    assert!(!is_logged(&mut cluster));
}

#[test]
fn a_subscriber_that_a_new_leader_does_not_know_misses_no_message() {
    let mut cluster = listed_cluster();
    cluster.nodes[2].server.listen(Channel::Plain, b"news", 1);
    cluster.settle();

    cluster.nodes[2].is_stopped = true;
    cluster.elect(1);
    assert_eq!(cluster.ask(0, "PUBLISH news a"), ":0");
    cluster.nodes[2].is_stopped = false;
    cluster.elect(1);
    assert!(cluster.messages.contains(&(2, "a".into())));
}

#[test]
fn a_subscription_deposes_an_earlier_leader_that_would_drop_its_messages() {
    for refusal in [None, Some(Fate::DiskFull), Some(Fate::Refused)] {
        let mut cluster = listed_cluster();
        cluster.nodes[0].is_stopped = true;
        cluster.refusal = refusal;
        cluster.elect(1);
        cluster.nodes[2].server.listen(Channel::Plain, b"news", 1);
        cluster.submit(2, 2, Request { commands: Commands::default(), ..reads("") });
        cluster.pass(2_000);
        assert_eq!(cluster.is_answered(2), refusal.is_none(), "{refusal:?}");
        assert_eq!(read(&mut cluster, 2, reads("TTL a")), ":-2", "reads go on");

        cluster.refusal = None;
        cluster.pass(1_100);
        assert!(cluster.is_answered(2) && cluster.log.len() == 2, "the new leader has a batch");

        // The old leader runs the command before it learns of the entry or of the closed links.
        cluster.submit(0, 1, request(Work::Pipeline, "PUBLISH news a", 500));
        cluster.nodes[0].is_stopped = false;
        cluster.nodes[0].server.set_leader(Some(NodeId(1)));
        cluster.pass(100);
        assert_eq!(cluster.replies(1), ":1");
    }
}
