//! The allocator: freed memory returns to the system, and other programs inherit none of its settings.

use std::fs;
use std::path::Path;

use crate::cache_cluster::FREE_PORTS;
use crate::cluster::{Cluster, TIMEOUT, synod_of, until};

/// The number on the first line that begins with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_quiet_node_returns_the_memory_of_deleted_values_that_lay_between_live_ones() {
    let settings = format!("services = ['kv', 'cache']\n{FREE_PORTS}");
    let cluster = Cluster::start_with(1, &settings).await;
    let cache = synod_redis_client::Client::new(cluster.https.clone(), TIMEOUT);
    let resident_mib = || {
        let status = fs::read_to_string(format!("/proc/{}/status", cluster.pid(1))).unwrap();
        field(&status, "RssAnon:").unwrap() / 1024
    };

    // 56 MiB in all, of which every eighth value stays.
    for key in 0..240_usize {
        let (name, value) = (key.to_string(), vec![7; 100_000 + key / 8 * 10_000]);
        let set = [b"SET", name.as_bytes(), &value];
        until("the cache takes a key", async || cache.call(&set).await.ok()).await;
    }
    let full_mib = resident_mib();
    for key in (0..240).filter(|key| key % 8 != 0) {
        cache.call(&[b"DEL", key.to_string().as_bytes()]).await.unwrap();
    }

    until("the memory is returned", async || (resident_mib() + 35 < full_mib).then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_under_a_small_limit_uses_its_memory_again() {
    let mut cluster = Cluster::make(1, &format!("services = ['kv', 'cache']\n{FREE_PORTS}"));
    let mut shell = synod_of(Path::new("sh"), &cluster.path(""));
    shell.args(["-c", "ulimit -d 131072 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_synod")]);
    cluster.run_command(1, shell);
    cluster.ready().await;
    let cache = synod_redis_client::Client::new(cluster.https.clone(), TIMEOUT);

    // Each round has 10 MB, and all together have more than the limit. Small values fill many pages.
    let set = |key: u32| vec![b"SET".to_vec(), key.to_string().into_bytes(), vec![7; 1_000]];
    let sets = Vec::from_iter((0..10_000).map(set));
    until("the cache serves", async || cache.call(&[b"SET", b"k", b"v"]).await.ok()).await;
    for _ in 0..15 {
        for batch in sets.chunks(200) {
            assert!(cache.pipeline(batch).await.unwrap().iter().all(Result::is_ok));
        }
        cache.call(&[b"FLUSHALL"]).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_asks_for_no_huge_pages_and_commands_keep_the_setting_of_their_caller() {
    let cluster = Cluster::start(1).await;
    let mappings = fs::read_to_string(format!("/proc/{}/smaps", cluster.pid(1))).unwrap();
    // mimalloc maps its page map of about 2 MiB before it can be configured.
    let heaps =
        mappings.split("\nSize:").skip(1).filter(|mapping| field(mapping, "") > Some(4_096));
    assert_eq!(heaps.filter(|mapping| mapping.contains(" hg")).count(), 0, "{mappings}");

    for is_forbidden in [true, false] {
        rustix::thread::disable_transparent_huge_pages(is_forbidden).unwrap();
        let own = fs::read_to_string("/proc/self/status").unwrap();
        let child = cluster.synod(&["kv", "lock", "name", "--", "cat", "/proc/self/status"]);
        assert_eq!(field(&child.out, "THP_enabled:"), field(&own, "THP_enabled:"), "{child:?}");
    }
}
