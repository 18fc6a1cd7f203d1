//! Fills a database, adds a member while writes go on, and restarts a node. Linux only.
//!
//!     cargo bench --bench large [-- MEGABYTES]
//!
//! The default is 2,000 MB, which needs eight times that in TMPDIR.

#[path = "../tests/bank/mod.rs"]
mod bank;

use std::fs;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bank::{Nodes, Transfers, sql};
use replicated_sqlite::Value;

/// A number from a file in `/proc` of a node.
fn figure(nodes: &Nodes, id: usize, file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{}/{file}", nodes.running[&id].id())).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

fn peaks_mb(nodes: &Nodes) -> Vec<u64> {
    nodes
        .running
        .keys()
        .map(|id| figure(nodes, *id, "status", "VmHWM:") * 1_024 / 1_000_000)
        .collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let megabytes = std::env::args().find_map(|word| word.parse().ok()).unwrap_or(2_000);
    let mut nodes = Nodes::new(100_000).await;
    let client = nodes.client();
    client.write(vec![sql("CREATE TABLE ballast(text)", &[])]).await.unwrap().unwrap();
    let start = Instant::now();
    for number in 0..megabytes * 2 {
        let mut insert = sql("INSERT INTO ballast VALUES (?)", &[]);
        insert.1.push(Value::Text(format!("{number:01000}")));
        client.write(vec![insert; 500]).await.unwrap().unwrap();
    }
    let size_mb = fs::metadata(nodes.dir(1).join("state/main.db")).unwrap().len() / 1_000_000;
    println!("filled {size_mb} MB in {:.0?}", start.elapsed());

    let transfers = Transfers::start(&nodes, Duration::from_millis(2));
    let start = Instant::now();
    nodes.start(4);
    while client.add_member(&nodes.addresses[3]).await.is_err() {}
    nodes.numbers(4, "SELECT 1").await;
    let (took, count) = (start.elapsed(), transfers.next.load(SeqCst));
    let longest = transfers.finish(&nodes).await.into_iter().max().unwrap();
    println!(
        "a new member caught up in {took:.0?}, beside {count} transfers, of which the longest took {longest:.1?}"
    );
    println!("peak memory of the nodes: {:?} MB", peaks_mb(&nodes));

    for id in [1, 4] {
        nodes.kill(id);
        let start = Instant::now();
        nodes.start(id);
        nodes.numbers(id, "SELECT 1").await;
        let read_mb = figure(&nodes, id, "io", "rchar:") / 1_000_000;
        println!(
            "node {id} served {:.1?} after a kill, and had read {read_mb} MB",
            start.elapsed()
        );
    }
    println!("peak memory of the nodes: {:?} MB", peaks_mb(&nodes));
    assert_eq!(nodes.numbers(4, "SELECT count(*) FROM ballast").await, [megabytes * 1_000]);
}
