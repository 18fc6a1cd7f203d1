//! The question about one member of three behind a link of 1 Mbit/s with a queue of 64 KiB.
//!
//! Every service must work through all members while the link is idle, and through the other two
//! while it is overloaded. Afterwards the slow member must have all data.

use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use super::namespace::is_isolated;
use super::outside::open_ports;
use super::{free_ports, profiles};
use crate::cluster::{Cluster, TIMEOUT, run};
use crate::fs::noise;
use crate::operations::data::{Clients, Data};
use crate::operations::records::Records;
use crate::operations::site::{Site, ensure, eventually};

/// The lower id dials, so every link to this member ends at a port on which it listens.
const SLOW: usize = 3;

/// Creates a slow class for each direction. Traffic that no filter selects bypasses both.
const SETUP: &str = "ip link set lo mtu 1500 && tc qdisc add dev lo root handle 1: htb &&
    for class in 1 2; do
        tc class add dev lo parent 1: classid 1:$class htb rate 1gbit quantum 1500 &&
        tc qdisc add dev lo parent 1:$class tbf rate 1mbit burst 16kb limit 64kb || exit
    done &&
    tc filter add dev lo parent 1: protocol ip pref 1 u32 match ip dport 1 0xffff flowid 1:1";

/// The writes that overload the link. It would need more than two minutes to carry them.
const BULK_WRITES: u64 = 32;
const BULK_BYTES: usize = 512 << 10;

fn tc(words: &str) -> String {
    run(Command::new("tc").args(words.split(' '))).expect_code(0).out
}

/// Sends all traffic of these ports through the slow classes.
fn slow_down(ports: &[u16]) {
    for port in ports {
        for (end, class) in [("dport", 1), ("sport", 2)] {
            let selector = format!("u32 match ip {end} {port} 0xffff flowid 1:{class}");
            tc(&format!("filter add dev lo parent 1: protocol ip pref 1 {selector}"));
        }
    }
}

/// The number of bytes that the link has carried towards the slow member.
fn carried_bytes() -> u64 {
    let queues: Vec<Value> = serde_json::from_str(&tc("-s -j qdisc show dev lo")).unwrap();
    let inbound = queues.iter().find(|queue| queue["parent"] == "1:1").unwrap();
    inbound["bytes"].as_u64().unwrap()
}

/// Writes far more than the link can carry, and checks that the writes did not wait for it.
async fn overload(site: &Site) {
    let kv = site.cluster.kv(TIMEOUT).await;
    let before = carried_bytes();
    for seed in 0..BULK_WRITES {
        let value = noise(seed, BULK_BYTES);
        let put = async || kv.put("bulk", value.clone()).await;
        eventually(async || put().await.map_err(|error| error.to_string())).await;
    }
    let carried = carried_bytes() - before;
    assert!(carried < BULK_WRITES * BULK_BYTES as u64, "the writes waited for the slow member");

    // Traffic that bypassed the filters would make this test pass for no reason.
    eventually(async || {
        let carried = carried_bytes() - before;
        ensure(carried > 100_000, || format!("the link carried only {carried} bytes"))
    })
    .await;
}

pub(super) async fn one_slow_member() {
    if !is_isolated(SETUP, "a slow link needs a network namespace and `tc` with htb, tbf and u32") {
        return;
    }
    let began = Instant::now();
    let done = |step: &str| eprintln!("{:>4} s: {step}", began.elapsed().as_secs());

    // The users need TLS. Their log is that of the key-value store.
    let services =
        Vec::from_iter(profiles().map(|profile| profile.name).filter(|name| *name != "auth"));
    let settings = format!("services = {services:?}\n{}", free_ports());
    let mut site =
        Site { cluster: Cluster::start_with(3, &settings).await, members: [1, 2, 3].into() };
    let mut data = Data::create(&site).await;
    let mut records = Records::create(&site).await;
    // The cache and the workers open their ports last.
    records.verify(&site, "the start").await;
    done("started");

    slow_down(&open_ports(site.cluster.pid(SLOW)));
    let clients = Clients::connect(&site).await;
    data.write(&clients).await;
    data.check(&clients).await;
    records.verify(&site, "a slow link").await;
    done("served over an idle slow link");

    // A leader is as slow as its link. The leaders of the other services stay where they are.
    site.synod("members lead 1").await;
    site.members.remove(&SLOW);
    overload(&site).await;
    done("overloaded the link");
    data.write_replicated(&Clients::connect(&site).await).await;
    records.verify(&site, "an overloaded link").await;
    done("served beside an overloaded link");

    tc("qdisc del dev lo root");
    site.members.insert(SLOW);
    site.cluster.caught_up(SLOW).await;
    data.check(&Clients::connect(&site).await).await;
    records.verify(&site, "a restored link").await;
    done("caught up");
}
