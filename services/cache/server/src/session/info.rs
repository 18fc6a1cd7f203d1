//! `INFO`. All figures are those of this node, at both ports. An unknown section is empty.

use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use synod_cache_keyspace::{Reply, Stats};
use synod_io::sync::lock;

use super::{REDIS_VERSION, cluster};
use crate::access::is_word;
use crate::connection::PortKind;
use crate::host::Host;

/// The text of a reply, with the sections that the client has asked for.
struct Sections<'a> {
    wanted: &'a [&'a [u8]],
    text: String,
}

impl Sections<'_> {
    fn add(&mut self, title: &str, rows: &[(&str, &dyn Display)]) {
        let selects = |word: &&[u8]| {
            [title, "default", "all", "everything"].iter().any(|name| is_word(word, name))
        };
        if self.wanted.is_empty() || self.wanted.iter().any(selects) {
            let gap = if self.text.is_empty() { "" } else { "\r\n" };
            write!(self.text, "{gap}# {title}\r\n").ok();
            for (name, value) in rows {
                write!(self.text, "{name}:{value}\r\n").ok();
            }
        }
    }
}

pub(super) fn run(host: &Host, port: PortKind, args: &[&[u8]], reply: &mut Reply<'_>) {
    let mut copies = Vec::new();
    for shard in host.shards() {
        let state = shard.lock();
        copies.push((state.replication.is_primary(), state.keyspace.stats()));
    }
    let mut sections = Sections { wanted: &args[1..], text: String::new() };
    add_server(host, port, &mut sections);
    add_memory(host, &copies, &mut sections);
    sections.add("Persistence", &[("loading", &0), ("aof_enabled", &0)]);
    add_stats(host, &copies, &mut sections);
    sections.add("Replication", &[("role", &"master"), ("connected_slaves", &0)]);
    sections.add("Cluster", &[("cluster_enabled", &u8::from(port == PortKind::Cluster))]);
    let primaries = || copies.iter().filter(|(is_primary, _)| *is_primary).map(|(_, stats)| stats);
    let keys: u64 = primaries().map(|stats| stats.keys).sum();
    let expiring: u64 = primaries().map(|stats| stats.expiring_keys).sum();
    let database = format!("keys={keys},expires={expiring},avg_ttl=0");
    let rows: [(&str, &dyn Display); 1] = [("db0", &database)];
    sections.add("Keyspace", &rows[..usize::from(keys > 0)]);
    reply.verbatim(&sections.text);
}

fn add_server(host: &Host, port: PortKind, sections: &mut Sections<'_>) {
    let (picture, is_cluster) = (host.picture(), port == PortKind::Cluster);
    let addresses = picture.map.hosts.get(&picture.me);
    let address = addresses.map_or("", |own| if is_cluster { &own.cluster } else { &own.plain });
    let uptime_s = host.started.elapsed().as_secs();
    sections.add(
        "Server",
        &[
            ("redis_version", &REDIS_VERSION),
            ("server_name", &"synod"),
            ("synod_version", &env!("CARGO_PKG_VERSION")),
            ("synod_safe_mode", &u8::from(picture.map.safe)),
            ("redis_mode", &if is_cluster { "cluster" } else { "standalone" }),
            ("os", &std::env::consts::OS),
            ("arch_bits", &usize::BITS),
            ("process_id", &std::process::id()),
            ("tcp_port", &cluster::endpoint(address).1),
            ("uptime_in_seconds", &uptime_s),
            ("uptime_in_days", &(uptime_s / 86_400)),
        ],
    );
    let clients = lock(&host.clients).len();
    sections
        .add("Clients", &[("connected_clients", &clients), ("maxclients", &host.max_connections)]);
}

fn add_memory(host: &Host, copies: &[(bool, Stats)], sections: &mut Sections<'_>) {
    let used_bytes: u64 = copies.iter().map(|(_, stats)| stats.used_bytes).sum();
    let (max_memory_bytes, policy) = host.memory_limit();
    sections.add(
        "Memory",
        &[
            ("used_memory", &used_bytes),
            ("used_memory_human", &format!("{:.2}M", used_bytes as f64 / f64::from(1 << 20))),
            ("used_memory_lua", &host.with_scripts(|scripts| scripts.memory_bytes())),
            ("used_memory_scripts", &host.scripts.bytes()),
            ("number_of_cached_scripts", &host.scripts.len()),
            ("maxmemory", &max_memory_bytes),
            ("maxmemory_policy", &policy),
            ("mem_clients_normal", &host.budget.used_bytes()),
        ],
    );
}

fn add_stats(host: &Host, copies: &[(bool, Stats)], sections: &mut Sections<'_>) {
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let sum = |field: fn(&Stats) -> u64| copies.iter().map(|(_, stats)| field(stats)).sum::<u64>();
    let mut counts = vec![
        ("total_connections_received", load(&host.stats.connections)),
        ("total_commands_processed", load(&host.stats.commands)),
        ("rejected_connections", load(&host.stats.refused_connections)),
        ("dropped_connections", load(&host.stats.dropped_connections)),
        ("redirected_commands", load(&host.stats.redirects)),
        ("unavailable_commands", load(&host.stats.unavailable)),
        ("expired_keys", sum(|stats| stats.expired)),
        ("evicted_keys", sum(|stats| stats.evicted)),
        ("keyspace_hits", sum(|stats| stats.hits)),
        ("keyspace_misses", sum(|stats| stats.misses)),
    ];
    counts.extend(host.replication.rows().map(|(name, _, count)| (name, count)));
    let rows: Vec<_> = counts.iter().map(|(name, count)| (*name, count as &dyn Display)).collect();
    sections.add("Stats", &rows);
}
