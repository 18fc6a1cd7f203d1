//! `INFO`, `WAIT` and `MONITOR` of the durable mode, and the metrics that Redis's exporter makes of them.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::{connect, http_get, locate, start};
use crate::cache_clients::resp::Client;
use crate::cluster::{STEADY, TIMEOUT, three_ports, until};

/// The metrics of the exporter's dashboards and alerts, and those of replicas and errors.
const METRICS: &str = "uptime_in_seconds connected_clients blocked_clients config_maxclients \
    commands_total commands_duration_seconds_total commands_processed_total \
    commands_failed_calls_total commands_rejected_calls_total errors_total latency_percentiles_usec \
    keyspace_hits_total keyspace_misses_total expired_keys_total evicted_keys_total db_keys \
    db_keys_expiring memory_used_bytes memory_max_bytes memory_used_rss_bytes memory_used_peak_bytes \
    mem_fragmentation_ratio total_system_memory_bytes cpu_user_seconds_total cpu_sys_seconds_total \
    net_input_bytes_total net_output_bytes_total rejected_connections_total connected_slaves \
    connected_slave_offset_bytes connected_slave_lag_seconds master_repl_offset \
    aof_last_write_status slowlog_length";

async fn until_field(client: &mut Client, field: &str, value: &str) {
    let what = format!("{field} is {value}");
    until(&what, async || (client.info(field).await == value).then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn info_and_wait_count_the_living_replicas_at_any_node() {
    let mut cluster = start(3, STEADY).await;
    let leader = locate(&cluster, 1).await.1;
    let mut clients = [connect(&cluster, leader).await, connect(&cluster, leader % 3 + 1).await];
    for client in &mut clients {
        client.expect(&[("SET a 1; WAIT 2 0; WAIT 1 0; WAIT 2 -1", "+OK :2 :1 -ERR ...")]).await;
        until("both replicas are listed with the leader's offset", async || {
            let info = client.send("INFO replication").await;
            let offset = info.split_once("master_repl_offset:")?.1.split(' ').next()?;
            let count = info.matches(&format!("state=online,offset={offset},lag=0")).count();
            (info.contains("role:master connected_slaves:2 ") && count == 2).then_some(())
        })
        .await;
    }

    let dead = (leader + 1) % 3 + 1;
    cluster.kill(dead);
    for client in &mut clients {
        client
            .expect(&[("SET a 2; WAIT 2 50; MULTI; WAIT 2 0; EXEC", "+OK :1 +OK +QUEUED *1 :1")])
            .await;
        until_field(client, "connected_slaves", "1").await;
        assert!(!client.send("INFO replication").await.contains("slave1:"));
    }

    // A wait without a timeout ends only when the replica is back.
    let [mut waiter, _] = clients;
    let wait = tokio::spawn(async move { waiter.send("WAIT 2 0").await });
    until_field(&mut connect(&cluster, leader).await, "blocked_clients", "1").await;
    cluster.run(dead);
    assert_eq!(wait.await.unwrap(), ":2");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn commands_are_counted_and_shown_at_the_node_of_their_client() {
    let cluster = start(2, STEADY).await;
    let leader = locate(&cluster, 1).await.1;
    let follower = 3 - leader;
    let mut client = connect(&cluster, follower).await;
    client
        .expect(&[
            ("SET a -x; GET a; GET; INCR a; NOSUCH", "+OK $2 -x -ERR ... -ERR ... -ERR ..."),
            ("GET b; BLPOP none 0.3; LPUSH a 1", "$-1 *-1 -WRONGTYPE ..."),
            ("MULTI; LLEN a; EXEC", "+OK +QUEUED *1 -WRONGTYPE ..."),
            ("CONFIG SET maxmemory 1; SET b 1; CONFIG SET maxmemory 0", "+OK -OOM ... +OK"),
        ])
        .await;
    for (command, calls, rejected, failed) in [
        ("get", 2, 1, 0),
        ("set", 1, 1, 0),
        ("incr", 1, 0, 1),
        ("lpush", 1, 0, 1),
        ("exec", 1, 0, 1),
    ] {
        let line = client.info(&format!("cmdstat_{command}")).await;
        assert!(line.starts_with(&format!("calls={calls},")), "{command}: {line}");
        let errors = format!("rejected_calls={rejected},failed_calls={failed}");
        assert!(line.ends_with(&errors), "{command}: {line}");
    }
    assert!(!client.info("cmdstat_set").await.contains("usec=0,"));
    let errors = client.send("INFO errorstats").await;
    let expected = "errorstat_ERR:count=3 errorstat_OOM:count=1 errorstat_WRONGTYPE:count=2";
    assert!(errors.ends_with(expected), "{errors}");
    assert!(!connect(&cluster, leader).await.send("INFO all").await.contains("cmdstat_get"));

    // The calls of a script come back from the leader.
    let mut monitor = TcpStream::connect(locate(&cluster, follower).await.0).await.unwrap();
    monitor.write_all(b"MONITOR\r\n").await.unwrap();
    let mut monitor = BufReader::new(monitor).lines();
    let mut next_line =
        async || timeout(TIMEOUT, monitor.next_line()).await.unwrap().unwrap().unwrap();
    assert_eq!(next_line().await, "+OK");
    until("MONITOR shows the call of a script", async || {
        client.send("EVAL return(redis.call('get','a')) 0").await;
        client.send("ECHO end").await;
        let mut lines = String::new();
        while !lines.ends_with("\"end\"") {
            lines += &next_line().await;
        }
        lines.contains("[0 lua] \"get\" \"a\"").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: needs the Redis exporter"]
async fn the_exporter_yields_the_metrics_of_its_dashboards_and_alerts() {
    let program = std::env::var("SYNOD_TEST_REDIS_EXPORTER")
        .unwrap_or_else(|_| "prometheus-redis-exporter".into());
    if Command::new(&program).arg("-version").output().await.is_err() {
        return synod_skip::skipped(
            "the Redis exporter is not installed; SYNOD_TEST_REDIS_EXPORTER names it",
        );
    }
    let cluster = start(2, STEADY).await;
    let follower = 3 - locate(&cluster, 1).await.1;
    let address = locate(&cluster, follower).await.0;
    let mut client = Client::open(&address).await;
    client.expect(&[("SET a 1 EX 600; LPOP a; WAIT 1 0", "+OK -WRONGTYPE ... :1")]).await;
    until("the replica is listed", async || {
        client.send("INFO replication").await.contains("slave0:").then_some(())
    })
    .await;

    let web = format!("127.0.0.1:{}", three_ports());
    let mut exporter = Command::new(&program);
    exporter.args([
        "-redis.addr",
        &address,
        "-web.listen-address",
        &web,
        "-include-system-metrics",
    ]);
    let _exporter = exporter.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let scrape = async || http_get(&web, "/metrics").await;
    until("the exporter answers", scrape).await;
    let metrics = until("the exporter answers again", scrape).await;
    for name in METRICS.split_whitespace() {
        let is_there =
            [' ', '{'].iter().any(|end| metrics.contains(&format!("\nredis_{name}{end}")));
        assert!(is_there, "{name} is missing: {metrics}");
    }

    // The exporter's own commands cause no errors.
    for line in ["up 1", "total_error_replies 1", "commands_total{cmd=\"set\"} 1"] {
        assert!(metrics.contains(&format!("\nredis_{line}\n")), "{line} is missing: {metrics}");
    }
}
