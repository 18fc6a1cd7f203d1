//! `status`: the addresses, the shards and the moves.

use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::{print_json, table};
use synod_io::size;
use synod_redis_client::{Client, Outcome, Status, is_settled};
use tokio::time::{Instant, sleep};

use crate::read_failure;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn show(cache: &Client, wait: Option<Duration>, json: bool) -> Result<Exit> {
    let deadline = wait.map(|wait| Instant::now() + wait);
    let status = loop {
        // The last report of a node that has just restarted still shows its copies as complete.
        let status = if wait.is_some() { cache.fresh_status().await } else { cache.status().await };
        let is_final = match &status {
            Ok(status) => is_settled(status),
            Err(error) => matches!(error.outcome, Outcome::Denied | Outcome::Refused),
        };
        if is_final || deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            break status.map_err(read_failure)?;
        }
        sleep(POLL_INTERVAL).await;
    };
    match json {
        true => print_json(&json!(status)),
        false => print(&status),
    }
    if wait.is_some() && !is_settled(&status) {
        return Err(Failure::new(Exit::NotDone, "the cache has not settled in time"));
    }
    Ok(Exit::Done)
}

pub(crate) async fn show_durable(
    cache: &Client,
    wait: Option<Duration>,
    json: bool,
) -> Result<Exit> {
    let deadline = wait.map(|wait| Instant::now() + wait);
    let (nodes, is_ready) = loop {
        let nodes = cache.durable_nodes().await;
        let is_ready = nodes.iter().all(|node| node.as_ref().is_ok_and(|node| node.ready));
        let is_refused = nodes.iter().any(|node| {
            node.as_ref()
                .is_err_and(|error| matches!(error.outcome, Outcome::Denied | Outcome::Refused))
        });
        if is_ready || is_refused || deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            break (nodes, is_ready);
        }
        sleep(POLL_INTERVAL).await;
    };
    let (up, mut errors): (Vec<_>, Vec<_>) = (
        nodes.iter().flatten().cloned().collect(),
        nodes.into_iter().filter_map(std::result::Result::err).collect(),
    );
    if up.is_empty() {
        return Err(errors.pop().map_or_else(
            || Failure::unreachable("no HTTP address of a node is known"),
            read_failure,
        ));
    }
    if json {
        print_json(
            &json!({ "nodes": up, "unreachable": Vec::from_iter(errors.iter().map(ToString::to_string)) }),
        );
    } else {
        let mut rows = table(&["node", "state", "address", "keys", "memory", "clients"]);
        for node in up {
            let state = if !node.ready {
                "not ready"
            } else if node.leader == Some(node.id) {
                "leader"
            } else {
                "follower"
            };
            let memory = format!(
                "{} of {}",
                size::format(node.used_bytes),
                size::format(node.max_memory_bytes)
            );
            let address = node.address.unwrap_or("-".into());
            rows.add_row([
                node.id.to_string(),
                state.into(),
                address,
                node.keys.to_string(),
                memory,
                node.connections.to_string(),
            ]);
        }
        outln!("{rows}");
        errors.iter().for_each(|error| outln!("{error}"));
    }
    if wait.is_some() && !is_ready {
        return Err(Failure::new(Exit::NotDone, "not all nodes have become ready in time"));
    }
    Ok(Exit::Done)
}

fn print(status: &Status) {
    let mut hosts = table(&["node", "state", "plain port", "cluster port", "memory"]);
    for host in &status.hosts {
        let memory = match host.max_memory_bytes {
            _ if !host.up => "-".into(),
            0 => size::format(host.used_bytes),
            limit => format!("{} of {}", size::format(host.used_bytes), size::format(limit)),
        };
        let state = if host.up { "up" } else { "down" };
        hosts.add_row([&host.id.0.to_string(), state, &host.plain, &host.cluster, &memory]);
    }
    let mut shards = table(&["shard", "slots", "primary", "replicas", "keys"]);
    for shard in &status.shards {
        let primary = shard.copies.iter().find(|copy| Some(copy.host) == shard.primary);
        let replicas = shard.copies.iter().filter(|copy| Some(copy.host) != shard.primary);
        let replicas = replicas.map(|copy| match (copy.up, copy.in_sync) {
            (false, _) => format!("{} (down)", copy.host.0),
            (true, false) => format!("{} (not in sync)", copy.host.0),
            (true, true) => copy.host.0.to_string(),
        });
        shards.add_row([
            shard.id.0.to_string(),
            shard.slots.to_string(),
            primary.map_or("none".into(), |copy| copy.host.0.to_string()),
            replicas.collect::<Vec<_>>().join(", "),
            primary.map_or("-".into(), |copy| copy.keys.to_string()),
        ]);
    }
    outln!("{hosts}\n\n{shards}\n");
    for moving in &status.moves {
        let (first, last) = (moving.first_slot, moving.last_slot);
        outln!("slots {first}-{last} move from shard {} to shard {}", moving.from.0, moving.to.0);
    }
    match status.safe {
        true => outln!("safe mode: a write is acknowledged once the replica has it"),
        false => outln!("replication is asynchronous: a failover can lose the last writes"),
    }
}
