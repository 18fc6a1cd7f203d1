//! Pipelines with transactions, and with replies that the gateway has made.

use super::cluster::Cluster;
use super::request;
use crate::{Commands, Request, Work};

fn commands(lines: &str) -> Commands {
    request(Work::Pipeline, lines, 0).commands
}

fn run(cluster: &mut Cluster, request: Request) -> String {
    cluster.submit(1, 1, request);
    cluster.settle();
    cluster.replies(1)
}

#[test]
fn transactions_share_an_entry_and_each_has_its_own_outcome() {
    let mut cluster = Cluster::start();
    cluster.nodes[0].server.pressure_mut().is_disk_low = true;
    let mut pipeline = request(Work::Pipeline, "EXISTS n", 500);
    pipeline.commands.push_transaction(0, &commands("INCR n"));
    let replies = run(&mut cluster, pipeline);
    assert!(replies.starts_with(":0 -EXECABORT"), "an error keeps the earlier replies: {replies}");
    cluster.nodes[0].server.pressure_mut().is_disk_low = false;

    let mut pipeline = request(Work::Pipeline, "SELECT 2; WATCH n; INCR n", 500);
    pipeline.commands.push_transaction(1, &commands("INCR n"));
    pipeline.commands.push_replies(b"+PONG\r\n");
    for line in [&["WATCH", "n"][..], &["INCR", "n"], &["UNWATCH"]] {
        pipeline.commands.push(line);
    }
    pipeline.commands.push_transaction(0, &commands("INCR n; GET n"));
    assert_eq!(run(&mut cluster, pipeline), "+OK +OK :1 *-1 +PONG +OK :2 +OK *2 :3 $1 3");
    assert_eq!(cluster.log.len(), 1);
    assert_eq!(cluster.ask(2, "GET n; SELECT 2; GET n"), "$-1 +OK $1 3");
}

#[test]
fn a_monitored_request_gets_the_calls_of_its_scripts() {
    let mut cluster = Cluster::start();
    let lines = "INCR n; EVAL redis.call('select',3);redis.call('set','k','v') 0";
    let plain = request(Work::Pipeline, lines, 500);
    let monitored = Request { is_monitored: true, ..plain.clone() };
    assert_eq!(run(&mut cluster, plain), ":1 $-1");
    assert_eq!(run(&mut cluster, monitored), ":2 $-1 [0 select 3][3 set k v]");
}
