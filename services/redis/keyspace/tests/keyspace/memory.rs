//! Allocations, their accounting, and eviction.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use synod_redis_keyspace::command::Command;
use synod_redis_keyspace::{Config, OOM_ERROR, Policy, Protocol, Reply};

use crate::Node;

#[derive(Clone, Copy, Default)]
pub(crate) struct Heap {
    allocations: usize,
    bytes: isize,
    largest: usize,
    /// All allocations, including those that were freed.
    pub(crate) total_bytes: usize,
}

thread_local! {
    static HEAP: Cell<Heap> = const { Cell::new(Heap { allocations: 0, bytes: 0, largest: 0, total_bytes: 0 }) };
}

/// Counts the allocations of each thread.
struct Counting;

// SAFETY: every call is passed to the system allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HEAP.with(|heap| {
            heap.update(|old| Heap {
                allocations: old.allocations + 1,
                bytes: old.bytes + layout.size() as isize,
                largest: old.largest.max(layout.size()),
                total_bytes: old.total_bytes + layout.size(),
            });
        });
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HEAP.with(|heap| {
            heap.update(|old| Heap { bytes: old.bytes - layout.size() as isize, ..old });
        });
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

pub(crate) fn measure(action: impl FnOnce()) -> Heap {
    HEAP.set(Heap::default());
    action();
    HEAP.get()
}

#[test]
fn get_does_not_allocate() {
    let mut node = Node::new();
    node.run("SET key value EX 10");
    let mut out = Vec::with_capacity(100);
    let heap = measure(|| {
        let (get, mut reply) =
            (Command::find(b"GET").unwrap(), Reply::new(&mut out, Protocol::Resp2));
        node.keyspace.execute(get, &[b"GET", b"key"], node.now, &mut reply, &mut node.effects);
    });
    assert_eq!((heap.allocations, out.as_slice()), (0, &b"$5\r\nvalue\r\n"[..]));
}

#[test]
fn a_large_slot_is_small_per_key_and_is_never_moved_or_freed_at_once() {
    const KEYS: usize = 20_000;
    let (mut node, value) = (Node::new(), "v".repeat(64));
    let heap = measure(|| {
        for index in 0..KEYS {
            node.run(&format!("SET {{t}}{index:013} {value}"));
            node.effects.clear();
        }
    });
    assert!(heap.largest <= 8192);
    assert_eq!(heap.bytes as usize / KEYS, 104);
    assert_eq!(node.keyspace.stats().used_bytes as usize / KEYS, 104);
    assert!(measure(|| node.expect("FLUSHALL => +OK")).bytes > -1000);
    let mut steps = 0;
    let freed = measure(|| steps = (1..).find(|_| !node.maintain()).unwrap());
    assert!(steps >= 10 && freed.bytes + heap.bytes < 1000);
}

#[test]
fn every_kind_of_entry_keeps_its_value_and_frees_its_memory() {
    let heap = measure(|| {
        let mut node = Node::new();
        for (key, length) in [("", 0), ("k", 1), ("key", 16_383), ("key", 16_384)] {
            let value = "v".repeat(length);
            let many: String = (0..100).map(|index| format!(" {index} {value}")).collect();
            for (write, read) in [
                (format!("SET {key} {value}"), "GET new"),
                (format!("APPEND {key} {value}"), "GET new"),
                (format!("HSET {key}{many}"), "HGET new 7"),
                (format!("RPUSH {key}{many}"), "LINDEX new 7"),
            ] {
                node.run(&write);
                node.expect(&format!(
                    "EXPIRE {key} 9 => :1\nRENAME {key} new => +OK\nTTL new => :9"
                ));
                assert_eq!(node.run(read), format!("${length} {value}").trim_end());
                node.expect("PERSIST new => :1");
                assert!(node.keyspace.stats().used_bytes as usize > length);
            }
        }
        node.expect("DEL new => :1");
        assert_eq!(node.keyspace.stats().used_bytes, 0);
    });
    assert_eq!(heap.bytes, 0);
}

/// The limits are below 1.5 times the figures of Valkey 9.1 from `benches/cache/memory`.
#[test]
fn small_collections_and_streams_are_compact_and_counted() {
    let words = |count: usize, pattern: &str| {
        String::from_iter((0..count).map(|item| pattern.replace('N', &item.to_string())))
    };
    for (line, max_bytes) in [
        (format!("HSET {{t}}I{}", words(10, " fieldN valueN")), 300),
        (format!("SADD {{t}}I{}", words(5, " wordN")), 120),
        (format!("SADD {{t}}I{}", words(100, " 1N0")), 350),
        ("XADD x * sensor I value 20.5".to_owned(), 25),
    ] {
        const COUNT: usize = 5_000;
        let mut node = Node::new();
        let heap = measure(|| {
            for index in 0..COUNT {
                node.run(&line.replace('I', &index.to_string()));
            }
            node.effects = Vec::new();
        });
        let counted = node.keyspace.stats().used_bytes as usize;
        assert!(counted / COUNT <= max_bytes, "{line}: {}", counted / COUNT);
        assert!(heap.bytes as usize <= counted + counted / 20, "{line}: {} {counted}", heap.bytes);
    }
}

#[test]
fn dropped_watches_are_forgotten() {
    let mut node = Node::new();
    let heap = measure(|| {
        for index in 0..20_000u64 {
            node.keyspace.watch(&index.to_le_bytes(), node.now);
        }
    });
    assert!(heap.bytes < 100_000);
}

fn limited(policy: Policy) -> Node {
    Node::with(Config { max_memory_bytes: 100_000, policy, ..Config::default() })
}

#[test]
fn safe_mode_refuses_writes_instead_of_evicting() {
    let mut node = limited(Policy::default_for(true));
    node.run("SET lock me EX 100");
    node.run("SETRANGE big 100000 x");
    node.expect(&format!(
        "SET k v => -{OOM_ERROR}\nGET lock => $2 me\nDEL big => :1\nSET k v => +OK"
    ));
}

#[test]
fn each_policy_keeps_the_limit_and_the_keys_that_it_prefers() {
    for policy in &Policy::ALL[1..] {
        let (mut node, mut replica) = (limited(*policy), Node::new());
        for index in 0..20 {
            node.run(&format!("MSET permanent{index} v hot{index} v"));
            node.run(&format!("EXPIRE hot{index} 99999"));
        }
        for index in 0..3000 {
            assert_eq!(
                node.run(&format!("SET {{t}}{index} {index:064} EX 1000")),
                "+OK",
                "{policy}"
            );
            node.run(&format!("GET hot{}", index % 20));
            node.wait(10);
            assert!(node.keyspace.stats().used_bytes < 101_000, "{policy}");
        }
        let [hot, permanent] =
            ["hot*", "permanent*"].map(|keys| node.strings(&format!("KEYS {keys}")).len());
        assert_eq!(permanent == 20, policy.name().starts_with("volatile"), "{policy}");
        assert_eq!(hot == 20, !policy.name().ends_with("random"), "{policy}: {hot}");
        node.send_to(&mut replica);
        assert_eq!(replica.keyspace.len(), node.keyspace.len());
    }
}
