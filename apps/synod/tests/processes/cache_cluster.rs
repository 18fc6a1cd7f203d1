//! The cache while nodes join, leave, restart and die, and in the operator's commands.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::Write;
use std::net::TcpListener;
use std::time::Duration;

use synod_error::ErrorMessage;
use synod_redis_client::{Client, Status, is_settled, reply};

use crate::cluster::{Cluster, run, synod};
use crate::operations::site::{Site, ensure, eventually};

pub(crate) const FREE_PORTS: &str =
    "cache.listen = '127.0.0.1:0'\ncache.plain_listen = '127.0.0.1:0'";
/// The number of keys in one `MSET` or `MGET`.
const BATCH: u64 = 50;

/// Starts nodes with the cache and these settings, and waits until it has settled.
async fn start(nodes: usize, settings: &str) -> Site {
    let text = format!("services = ['kv', 'cache']\n{FREE_PORTS}\n{settings}");
    let site =
        Site { cluster: Cluster::start_with(nodes, &text).await, members: (1..=nodes).collect() };
    balanced(&site).await;
    site
}

fn client(site: &Site) -> Client {
    Client::new(site.https(), Duration::from_secs(10))
}

/// Waits until each member leads one shard, and all shards have their share of the slots.
async fn balanced(site: &Site) -> Status {
    let (client, count) = (client(site), site.members.len());
    eventually(async || {
        let status = client.status().await.map_err(|error| error.to_string())?;
        let primaries = status.shards.iter().filter_map(|shard| Some(shard.primary?.0 as usize));
        let is_even = status.shards.len() == count
            && BTreeSet::from_iter(primaries) == site.members
            && status.shards.iter().all(|shard| {
                usize::from(shard.slots).abs_diff(16384 / count) <= 1
                    && shard.copies.len() == count.min(2)
            });
        ensure(is_even && is_settled(&status), || format!("{status:?}")).map(|()| status)
    })
    .await
}

/// Writes batches of keys that are spread over all slots, and remembers the acknowledged ones.
struct Writer {
    client: Client,
    next: Cell<u64>,
    acknowledged: RefCell<Vec<u64>>,
}

impl Writer {
    fn new(site: &Site) -> Self {
        Self { client: client(site), next: Cell::new(0), acknowledged: RefCell::default() }
    }

    /// Each key is its own value.
    fn keys(batch: u64) -> Vec<String> {
        (0..BATCH).map(|key| format!("{batch}:{key}")).collect()
    }

    async fn write(&self) -> Result<(), ErrorMessage> {
        let batch = self.next.replace(self.next.get() + 1);
        let keys = Self::keys(batch);
        let pairs = keys.iter().flat_map(|key| [key.as_bytes(); 2]);
        let args = Vec::from_iter([&b"MSET"[..]].into_iter().chain(pairs));
        self.client.call(&args).await.map_err(ErrorMessage::new)?;
        self.acknowledged.borrow_mut().push(batch);
        Ok(())
    }

    /// Writes before, during and after `change`, and checks that every acknowledged key is there.
    async fn across(&self, change: impl Future<Output = ()>) {
        eventually(async || self.write().await).await;
        let writes = async {
            loop {
                self.write().await.ok();
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
        };
        tokio::select! {
            () = change => {}
            _ = writes => {}
        }
        eventually(async || self.write().await).await;
        for batch in self.acknowledged.clone().into_inner() {
            let keys = Self::keys(batch);
            let args =
                Vec::from_iter([&b"MGET"[..]].into_iter().chain(keys.iter().map(String::as_bytes)));
            let values = eventually(async || {
                self.client.call(&args).await.map_err(|error| error.to_string())
            })
            .await;
            let values = reply::elements(&values)
                .map(|value| reply::bulk(value).map(String::from_utf8_lossy));
            assert_eq!(Vec::from_iter(values.flatten()), keys);
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn slots_follow_a_node_that_is_added_and_one_that_is_drained() {
    let mut site = start(3, "cache.safe = true").await;
    let writer = Writer::new(&site);
    // The new node names no service and no mode.
    let node = site.cluster.join_with(FREE_PORTS);
    site.wait_until_listening(node).await;
    let add = async {
        site.synod(&format!("members add {}", site.address(node))).await;
        site.set_members((1..=4).collect());
        assert!(balanced(&site).await.safe);
    };
    writer.across(add).await;
    let remove = async {
        site.synod("members drain 2").await;
        let status = client(&site).status().await.unwrap();
        let mut copies = status.shards.iter().flat_map(|shard| &shard.copies);
        assert!(copies.all(|copy| copy.host.0 != 2), "{status:?}");
        site.synod("members remove 2").await;
        site.cluster.kill(2);
        site.set_members([1, 3, 4].into());
        balanced(&site).await;
    };
    writer.across(remove).await;
    site.doctor_finds_nothing().await;
    assert!(!site.doctor().await.concat().contains("started empty"));
}

#[tokio::test]
async fn keys_survive_restarts_and_the_loss_of_a_node() {
    let mut site = start(3, "cache.safe = true\ncache.replace_after_ms = 5000").await;
    let writer = Writer::new(&site);
    let restart_at_once = async {
        site.cluster.kill(1);
        site.cluster.run(1);
        site.cluster.ready().await;
        balanced(&site).await;
    };
    writer.across(restart_at_once).await;
    writer.across(async { site.cluster.kill(3) }).await;
    let replace_replicas = eventually(async || {
        let status = writer.client.status().await.map_err(|error| error.to_string())?;
        let mut copies = status.shards.iter().flat_map(|shard| &shard.copies);
        ensure(copies.all(|copy| copy.in_sync), || format!("{status:?}"))
    });
    writer.across(replace_replicas).await;
    site.cluster.run(3);
    writer.across(async { _ = balanced(&site).await }).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn replicas_take_over_from_a_node_whose_cache_has_panicked() {
    let mut site = start(3, "cache.safe = true").await;
    site.cluster.prepare_panic(1).await;
    balanced(&site).await;
    let writer = Writer::new(&site);
    writer.across(async {}).await;

    // Without clients, the panic hits the host's own work on the keys.
    site.cluster.stop_by_panic(1, "cache").await;
    writer.across(async {}).await;

    site.cluster.signal(1, synod_io::process::Signal::TERM);
    assert_eq!(site.cluster.ended(1).await, Some(0));
    site.cluster.run(1);
    writer.across(async { _ = balanced(&site).await }).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn keys_survive_a_planned_stop_of_all_nodes() {
    let mut site = start(3, "").await;
    let writer = Writer::new(&site);
    writer.across(async {}).await;
    (1..=3).for_each(|node| site.cluster.signal(node, synod_io::process::Signal::TERM));
    for node in 1..=3 {
        assert_eq!(site.cluster.ended(node).await, Some(0));
    }
    site.cluster.run_all();
    balanced(&site).await;
    writer.across(async {}).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn saved_keys_survive_a_stop_while_they_are_loaded() {
    let mut site = start(1, "").await;
    let writer = Writer::new(&site);
    writer.across(async {}).await;
    site.cluster.signal(1, synod_io::process::Signal::TERM);
    assert_eq!(site.cluster.ended(1).await, Some(0));

    // A pipe in the place of the file holds the node within its load.
    let path = site.cluster.path("node1/cache-copies");
    let saved = std::fs::read(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert_eq!(run(std::process::Command::new("mkfifo").arg(&path)).code, Some(0));
    site.cluster.run(1);
    let mut pipe = std::fs::File::options().write(true).open(&path).unwrap();
    site.cluster.led().await;
    site.cluster.signal(1, synod_io::process::Signal::TERM);
    tokio::time::sleep(Duration::from_secs(1)).await;
    pipe.write_all(&saved).unwrap();
    drop(pipe);
    assert_eq!(site.cluster.ended(1).await, Some(0));

    site.cluster.run(1);
    writer.across(async {}).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn doctor_names_missing_replicas_another_mode_and_lost_keys() {
    let mut site = start(3, "cache.safe = true").await;
    let writer = Writer::new(&site);
    writer.across(site.stop(2)).await;
    site.doctor_finds(&["no replica in sync", "shard 1 (5462 slots"]).await;
    site.edit(2, |text| text.replace("safe = true", "safe = false"));
    site.cluster.run(2);
    site.doctor_finds(&["problem", "node 2 has safe = false, but the cache runs with safe = true"])
        .await;
    site.cluster.kill_all();
    site.cluster.run_all();
    site.wait_until_listening(1).await;
    site.doctor_finds(&["started empty"]).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_leaves_the_cache_out_and_a_recovered_node_serves_it_empty() {
    let mut site = start(2, "").await;
    Writer::new(&site).across(async {}).await;
    let saved = site.attempt("backup saved.backup").await;
    assert!(
        format!("{saved:?}").contains("NOT in this backup: cache; its keys may be lost"),
        "{saved:?}"
    );
    let restored =
        run(synod(&site.cluster.path("."))
            .args("restore saved.backup --dir new --port 0".split(' ')));
    assert!(restored.err.contains("cache, which begins empty"), "{restored:?}");
    synod_host::declare_services();
    assert!(
        synod_cluster::config::Node::read(&site.cluster.path("new/node1.toml"))
            .unwrap()
            .services
            .has("cache")
    );

    site.cluster.kill_all();
    let checked = site.cluster.synod(&["repair", "--dry-run", "node1"]);
    assert!(checked.out.contains("Nothing is damaged"), "{checked:?}");
    let recovered = site.cluster.synod(&["recover", "--accept-data-loss", "--json", "node1"]);
    let recovered: serde_json::Value = serde_json::from_str(&recovered.out).unwrap();
    let old = format!("{:016x}", site.cluster.id);
    site.edit(1, |text| text.replace(&old, recovered["cluster"].as_str().unwrap()));
    site.members = [1].into();
    site.cluster.run(1);
    assert_eq!(balanced(&site).await.shards[0].copies[0].keys, 0);
    Writer::new(&site).across(async {}).await;

    // The records of the election do not keep a node from starting without the cache.
    site.cluster.kill_all();
    site.edit(1, |text| text.replace(", 'cache'", "").replace(FREE_PORTS, ""));
    site.cluster.run(1);
    site.wait_until_listening(1).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn up_adds_the_cache_to_a_cluster_and_returns_once_it_serves() {
    let dir = tempfile::tempdir().unwrap();
    let up = |words: &str| run(synod(dir.path()).args(words.split(' ')).args(["--dir", "."]));
    assert_eq!(up("up --safe").code, Some(2));
    assert_eq!(up("up --detach --port 0 --nodes 1").code, Some(0));
    assert_eq!(up("down").code, Some(0));
    let printed = up("up cache --safe --detach").out;
    let site = Site { cluster: Cluster::adopt(dir), members: [1].into() };
    let status = client(&site).status().await.unwrap();
    assert!(status.safe && is_settled(&status), "{status:?}");
    let host = &status.hosts[0];
    assert!(printed.contains(&host.cluster) && printed.contains(&host.plain), "{printed}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn check_refuses_bad_settings_and_ports_in_use() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let in_use = format!(
        "cache.listen = '127.0.0.1:0'\ncache.plain_listen = '{}'",
        taken.local_addr().unwrap()
    );
    for (settings, words) in [
        (format!("{FREE_PORTS}\ncache.eviction = 'lru'"), "allkeys-lru"),
        (format!("{FREE_PORTS}\ncache.max_memory_bytes = 64"), "max_memory_bytes must be"),
        (format!("{FREE_PORTS}\ncache.failover_timeout_ms = 100"), "must be from 2000"),
        (
            format!("{FREE_PORTS}\ncache.safe = true\ncache.eviction = 'allkeys-lru'"),
            "safe mode allows only",
        ),
        (in_use, "`plain_listen` in `[cache]`"),
    ] {
        let cluster = Cluster::make(1, &format!("services = ['kv', 'cache']\n{settings}"));
        let ran = cluster.synod(&["node", "--check", "--config", "node1.toml"]);
        assert!(ran.code == Some(2) && ran.out.contains(words), "{settings}: {ran:?}");
    }
}
