//! `CLUSTER`: the map as Redis Cluster shows it.
//!
//! Each host that leads a shard appears as one primary, with the slots of all its shards. Replicas
//! do not appear, because clients allow only one role for each address.

use std::fmt::Write;
use std::ops::RangeInclusive;

use synod_engine::{NodeId, SmallMap};
use synod_redis_core::Picture;
use synod_redis_keyspace::{Keyspace, Reply, SLOTS, key_slot, parse_i64};

use crate::client::subcommand;
use crate::host::Host;

/// Maximum number of keys in a reply to `CLUSTER GETKEYSINSLOT`.
const MAX_LISTED_KEYS: i64 = 100_000;

/// A host, as clients see it.
struct Node<'a> {
    host: &'a str,
    port: u16,
    slots: Vec<RangeInclusive<u16>>,
    /// The number of its slots whose shard is electing a primary.
    leaderless_slots: usize,
    epoch: u64,
}

/// The host and port of an announced address. Redis writes IPv6 addresses without brackets.
pub(crate) fn endpoint(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port.parse().unwrap_or(0))
}

/// A node's name in Redis Cluster: 40 hexadecimal digits.
pub(super) fn node_name(node: NodeId) -> String {
    format!("{:040x}", node.0)
}

/// This host and those that serve slots. During an election a shard's slots stay with one of its
/// copies, because clients reject a map with gaps. That host answers `CLUSTERDOWN` or `MOVED`.
fn nodes(picture: &Picture) -> SmallMap<NodeId, Node<'_>> {
    let new = |id: NodeId| {
        let address = picture.map.hosts.get(&id).map_or("", |addresses| &addresses.cluster);
        let (host, port) = endpoint(address);
        Node { host, port, slots: Vec::new(), leaderless_slots: 0, epoch: 0 }
    };
    let mut nodes = SmallMap::new();
    nodes.insert(picture.me, new(picture.me));
    for range in &picture.map.ranges {
        let primary = picture.primary(range.shard).filter(|id| picture.map.hosts.contains_key(id));
        let copy = || picture.map.shards.get(&range.shard)?.copies.last().copied();
        let Some(id) = primary.or_else(copy) else { continue };
        let node = nodes.entry(id).or_insert_with(|| new(id));
        let (first, last) = (range.slots.start, range.slots.end - 1);
        match node.slots.last_mut() {
            Some(previous) if previous.end() + 1 == first => *previous = *previous.start()..=last,
            _ => node.slots.push(first..=last),
        }
        node.leaderless_slots += if primary.is_none() { range.slots.len() } else { 0 };
        let epoch = picture.assignments.get(&range.shard).map_or(0, |shard| shard.epoch);
        node.epoch = node.epoch.max(epoch);
    }
    nodes
}

pub(super) fn run(host: &Host, args: &[&[u8]], reply: &mut Reply<'_>) {
    let picture = host.picture();
    let slot = |text: &[u8]| parse_i64(text).filter(|slot| (0..SLOTS as i64).contains(slot));
    match (subcommand(args).as_str(), &args[2..]) {
        ("info", []) => reply.verbatim(&info(&picture)),
        ("myid" | "myshardid", []) => reply.bulk(node_name(picture.me).as_bytes()),
        ("nodes", []) => reply.verbatim(&node_lines(&picture)),
        ("slots", []) => write_slots(&picture, reply),
        ("shards", []) => write_shards(&picture, reply),
        ("replicas" | "slaves", [name]) => {
            let is_known = nodes(&picture).keys().any(|id| node_name(*id).as_bytes() == *name);
            if is_known { reply.array(0) } else { reply.error("ERR Unknown node") }
        }
        ("help", []) => {
            let of_nodes = ["INFO", "MYID", "MYSHARDID", "NODES", "REPLICAS <node-id>", "SHARDS"];
            let of_slots = [
                "SLOTS",
                "KEYSLOT <key>",
                "COUNTKEYSINSLOT <slot>",
                "GETKEYSINSLOT <slot> <count>",
            ];
            reply.help("CLUSTER", &[&of_nodes[..], &of_slots].concat());
        }
        ("keyslot", [key]) => reply.integer(key_slot(key).into()),
        ("countkeysinslot", [text]) => match slot(text) {
            Some(slot) => {
                let count = |keyspace: &Keyspace| keyspace.slot_len(slot as u16) as i64;
                reply.integer(inspect(host, &picture, slot as u16, count));
            }
            None => reply.error("ERR Invalid slot"),
        },
        ("getkeysinslot", [text, count]) => match (slot(text), parse_i64(count)) {
            (Some(slot), Some(count @ 0..)) => {
                let limit = count.min(MAX_LISTED_KEYS + 1) as usize;
                let list = |keyspace: &Keyspace| keyspace.keys_in_slot(slot as u16, limit);
                let keys = inspect(host, &picture, slot as u16, list);
                if keys.len() as i64 > MAX_LISTED_KEYS {
                    return reply.error(&format!("ERR at most {MAX_LISTED_KEYS} keys are listed"));
                }
                reply.array(keys.len());
                keys.iter().for_each(|key| reply.bulk(key));
            }
            _ => reply.error("ERR Invalid slot or number of keys"),
        },
        (
            name @ ("info" | "myid" | "myshardid" | "nodes" | "slots" | "shards" | "replicas"
            | "slaves" | "keyslot" | "countkeysinslot" | "getkeysinslot"),
            _,
        ) => reply.wrong_arity(&format!("cluster|{name}")),
        _ => reply.unknown_subcommand(args),
    }
}

/// Reads the keys of `slot`. A host that does not serve the slot has none.
fn inspect<T: Default>(
    host: &Host,
    picture: &Picture,
    slot: u16,
    read: impl Fn(&Keyspace) -> T,
) -> T {
    let shard = picture.map.shard_of(slot).filter(|id| picture.primary(*id) == Some(picture.me));
    shard
        .and_then(|id| host.shard(id))
        .map(|shard| read(&shard.lock().keyspace))
        .unwrap_or_default()
}

fn info(picture: &Picture) -> String {
    let nodes = nodes(picture);
    let assigned: usize =
        nodes.values().flat_map(|node| &node.slots).map(ExactSizeIterator::len).sum();
    let failed: usize = nodes.values().map(|node| node.leaderless_slots).sum();
    let state = if assigned - failed == SLOTS { "ok" } else { "fail" };
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{}\r\n\
         cluster_size:{}\r\ncluster_current_epoch:{}\r\ncluster_my_epoch:{}\r\n",
        assigned - failed,
        nodes.len(),
        nodes.values().filter(|node| !node.slots.is_empty()).count(),
        nodes.values().map(|node| node.epoch).max().unwrap_or(0),
        nodes[&picture.me].epoch,
    )
}

fn node_lines(picture: &Picture) -> String {
    let mut text = String::new();
    for (id, Node { host, port, slots, epoch, .. }) in nodes(picture) {
        let flags = if id == picture.me { "myself,master" } else { "master" };
        let peer = picture.map.hosts.get(&id).map_or(0, |addresses| endpoint(&addresses.peer).1);
        write!(text, "{} {host}:{port}@{peer} {flags} - 0 0 {epoch} connected", node_name(id)).ok();
        for (first, last) in slots.into_iter().map(RangeInclusive::into_inner) {
            let range = if first == last { first.to_string() } else { format!("{first}-{last}") };
            text.extend([" ", &range]);
        }
        text.push('\n');
    }
    text
}

fn write_slots(picture: &Picture, reply: &mut Reply<'_>) {
    let nodes = nodes(picture);
    let ranges =
        nodes.iter().flat_map(|(id, node)| node.slots.iter().map(move |slots| (slots, id, node)));
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable_by_key(|(slots, ..)| *slots.start());
    reply.array(ranges.len());
    for (slots, id, node) in ranges {
        reply.array(3);
        reply.integer((*slots.start()).into());
        reply.integer((*slots.end()).into());
        reply.array(4);
        reply.bulk(node.host.as_bytes());
        reply.integer(node.port.into());
        reply.bulk(node_name(*id).as_bytes());
        reply.map(0);
    }
}

fn write_shards(picture: &Picture, reply: &mut Reply<'_>) {
    let nodes = nodes(picture);
    reply.array(nodes.len());
    for (id, node) in nodes {
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * node.slots.len());
        for slots in &node.slots {
            reply.integer((*slots.start()).into());
            reply.integer((*slots.end()).into());
        }
        reply.bulk(b"nodes");
        reply.array(1);
        reply.map(7);
        for text in ["id", &node_name(id), "port"] {
            reply.bulk(text.as_bytes());
        }
        reply.integer(node.port.into());
        for text in ["ip", node.host, "endpoint", node.host, "role", "master", "replication-offset"]
        {
            reply.bulk(text.as_bytes());
        }
        // Clients compare offsets only between a primary and its replicas, which do not appear.
        reply.integer(0);
        reply.bulk(b"health");
        reply.bulk(b"online");
    }
}
