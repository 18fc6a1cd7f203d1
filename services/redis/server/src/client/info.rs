//! `INFO`. An unknown section is empty. A field of Redis's that has no true value here is absent.

use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use synod_io::sync::lock;
use synod_redis_durable::Channel;
use synod_redis_keyspace::{Policy, Reply, Stats};
use synod_redis_scripts::ScriptCache;

use super::{Client, ClientInfo, REDIS_VERSION};
use crate::access::is_word;
use crate::connection::PortKind;
use crate::counters::CommandTotals;

pub(crate) type Rows = Vec<(&'static str, String)>;

/// The figures that depend on the mode.
pub(crate) struct Facts<'a> {
    pub tcp_port: u16,
    /// The totals of each keyspace on this node.
    pub copies: Vec<Stats>,
    /// For each database that the client sees: its number, its keys, the expiring ones, and the
    /// average time that these have left, in milliseconds.
    pub databases: Vec<(u8, u64, u64, u64)>,
    pub memory_limit: (u64, Policy),
    pub scripts: &'a ScriptCache,
    pub lua_bytes: usize,
    /// Further rows of three sections.
    pub server: Rows,
    pub persistence: Rows,
    pub stats: Rows,
    /// All rows of that section.
    pub replication: Vec<(String, String)>,
}

/// The text of a reply, with the sections that the client has asked for.
struct Sections<'a> {
    wanted: &'a [&'a [u8]],
    text: String,
}

/// Whether `INFO` with these arguments shows the section.
pub(crate) fn is_wanted(wanted: &[&[u8]], title: &str) -> bool {
    // The sections with a row for each command are long, and Redis shows them only on request.
    let is_default = !matches!(title, "Commandstats" | "Latencystats");
    let selects = |word: &&[u8]| {
        [title, "all", "everything"].iter().any(|name| is_word(word, name))
            || is_default && is_word(word, "default")
    };
    is_default && wanted.is_empty() || wanted.iter().any(selects)
}

/// A size as Redis shows it to people.
fn human(bytes: u64) -> String {
    let units = [(30, 'G'), (20, 'M'), (10, 'K')];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.2}{unit}", bytes as f64 / f64::from(1 << shift)),
        None => format!("{bytes}B"),
    }
}

/// The processor time of the whole process, with its other services. Only Linux reports it here.
fn processor_time() -> Rows {
    // The fields from the 14th on are hundredths of a second. The second may contain spaces.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit_once(") ").into_iter().flat_map(|(_, rest)| rest.split(' ').skip(11));
    let ticks = fields.map_while(|field| field.parse::<u64>().ok());
    let names =
        ["used_cpu_user", "used_cpu_sys", "used_cpu_user_children", "used_cpu_sys_children"];
    let seconds = ticks.map(|ticks| format!("{}.{:02}0000", ticks / 100, ticks % 100));
    names.into_iter().zip(seconds).collect()
}

impl Sections<'_> {
    /// Adds a section whose rows are computed only if it is wanted.
    fn add_rows(&mut self, title: &str, rows: impl Iterator<Item = (String, String)>) {
        if is_wanted(self.wanted, title) {
            self.add(title, &[], &Vec::from_iter(rows));
        }
    }

    fn add(&mut self, title: &str, rows: &[(&str, &dyn Display)], more: &[(impl Display, String)]) {
        if is_wanted(self.wanted, title) {
            let gap = if self.text.is_empty() { "" } else { "\r\n" };
            write!(self.text, "{gap}# {title}\r\n").ok();
            rows.iter().for_each(|(name, value)| _ = write!(self.text, "{name}:{value}\r\n"));
            more.iter().for_each(|(name, value)| _ = write!(self.text, "{name}:{value}\r\n"));
        }
    }
}

const NONE: &[(&str, String)] = &[];

impl Client {
    pub(crate) fn info(&self, facts: &Facts<'_>, args: &[&[u8]], reply: &mut Reply<'_>) {
        let sections = &mut Sections { wanted: &args[1..], text: String::new() };
        self.add_server(facts.tcp_port, &facts.server, sections);
        self.add_memory(facts, sections);
        let is_durable = u8::from(self.port == PortKind::Durable);
        sections.add(
            "Persistence",
            &[("loading", &0), ("aof_enabled", &is_durable)],
            &facts.persistence,
        );
        let commands = self.front.counters.commands();
        self.add_stats(facts, &commands, sections);
        sections.add("Replication", &[], &facts.replication);
        if is_wanted(sections.wanted, "CPU") {
            sections.add("CPU", &[], &processor_time());
        }
        self.add_commands(&commands, sections);
        sections.add(
            "Cluster",
            &[("cluster_enabled", &u8::from(self.port == PortKind::Cluster))],
            NONE,
        );
        let filled = facts.databases.iter().filter(|(_, keys, ..)| *keys > 0);
        let rows = filled.map(|(index, keys, expiring, ttl_ms)| {
            (format!("db{index}"), format!("keys={keys},expires={expiring},avg_ttl={ttl_ms}"))
        });
        sections.add_rows("Keyspace", rows);
        reply.verbatim(&sections.text);
    }

    /// Runs `INFO` at the port for Sentinel. `master` describes the only master.
    pub(crate) fn sentinel_info(
        &self,
        tcp_port: u16,
        master: &str,
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) {
        let sections = &mut Sections { wanted: &args[1..], text: String::new() };
        self.add_server(tcp_port, &Rows::new(), sections);
        sections.add("Sentinel", &[("sentinel_masters", &1), ("master0", &master)], NONE);
        reply.verbatim(&sections.text);
    }

    fn add_server(&self, tcp_port: u16, more: &Rows, sections: &mut Sections<'_>) {
        let uptime_s = self.front.started.elapsed().as_secs();
        sections.add(
            "Server",
            &[
                ("redis_version", &REDIS_VERSION),
                ("server_name", &"synod"),
                ("synod_version", &env!("CARGO_PKG_VERSION")),
                ("redis_mode", &self.mode()),
                ("os", &std::env::consts::OS),
                ("arch_bits", &usize::BITS),
                ("process_id", &std::process::id()),
                ("run_id", &format!("{:040x}", self.front.run_id)),
                ("tcp_port", &tcp_port),
                ("server_time_usec", &synod_io::clock::now().as_micros()),
                ("uptime_in_seconds", &uptime_s),
                ("uptime_in_days", &(uptime_s / 86_400)),
            ],
            more,
        );
        let clients = lock(&self.front.clients);
        let count = |is: fn(&ClientInfo) -> bool| clients.values().filter(|info| is(info)).count();
        sections.add(
            "Clients",
            &[
                ("connected_clients", &clients.len()),
                ("maxclients", &self.front.max_connections),
                ("blocked_clients", &count(|info| info.mailbox.is_blocked.load(Ordering::Relaxed))),
                ("pubsub_clients", &count(ClientInfo::is_subscriber)),
                ("watching_clients", &count(|info| info.is_watching)),
            ],
            NONE,
        );
    }

    fn add_memory(&self, facts: &Facts<'_>, sections: &mut Sections<'_>) {
        let used_bytes: u64 = facts.copies.iter().map(|stats| stats.used_bytes).sum();
        let peak_bytes = self.front.stats.note_memory(used_bytes);
        let resident_bytes = synod_io::capacity::resident_bytes().unwrap_or(0) as u64;
        let ratio = (used_bytes > 0 && resident_bytes > 0)
            .then(|| format!("{:.2}", resident_bytes as f64 / used_bytes as f64));
        let known = [
            ("mem_fragmentation_ratio", ratio),
            ("total_system_memory", self.front.system_bytes.map(|bytes| bytes.to_string())),
        ];
        let known = known.into_iter().filter_map(|(name, value)| Some((name, value?)));
        sections.add(
            "Memory",
            &[
                ("used_memory", &used_bytes),
                ("used_memory_human", &human(used_bytes)),
                ("used_memory_dataset", &used_bytes),
                ("used_memory_peak", &peak_bytes),
                ("used_memory_peak_human", &human(peak_bytes)),
                ("used_memory_rss", &resident_bytes),
                ("used_memory_rss_human", &human(resident_bytes)),
                ("used_memory_lua", &facts.lua_bytes),
                ("used_memory_scripts", &facts.scripts.bytes()),
                ("number_of_cached_scripts", &facts.scripts.len()),
                ("maxmemory", &facts.memory_limit.0),
                ("maxmemory_human", &human(facts.memory_limit.0)),
                ("maxmemory_policy", &facts.memory_limit.1),
                ("mem_clients_normal", &self.front.budget.used_bytes()),
            ],
            &Vec::from_iter(known),
        );
    }

    /// Adds the counters of commands and errors.
    fn add_commands(&self, commands: &[CommandTotals], sections: &mut Sections<'_>) {
        let calls = commands.iter().map(|totals| {
            let CommandTotals { command, calls, duration_us, rejected, failed, .. } = totals;
            let mean_us = *duration_us as f64 / (*calls).max(1) as f64;
            let figures = format!(
                "calls={calls},usec={duration_us},usec_per_call={mean_us:.2},\
                 rejected_calls={rejected},failed_calls={failed}"
            );
            (format!("cmdstat_{}", command.name), figures)
        });
        sections.add_rows("Commandstats", calls);

        let errors = self.front.counters.errors().into_iter();
        let errors =
            errors.map(|(code, count)| (format!("errorstat_{code}"), format!("count={count}")));
        sections.add_rows("Errorstats", errors);

        let latencies = commands.iter().filter_map(|totals| {
            let [median, high, highest] = [500, 990, 999].map(|part| totals.quantile_us(part));
            let figures = format!("p50={},p99={},p99.9={}", median?, high?, highest?);
            Some((format!("latency_percentiles_usec_{}", totals.command.name), figures))
        });
        sections.add_rows("Latencystats", latencies);
    }

    fn add_stats(
        &self,
        facts: &Facts<'_>,
        commands: &[CommandTotals],
        sections: &mut Sections<'_>,
    ) {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let sum = |field: fn(&Stats) -> u64| facts.copies.iter().map(field).sum::<u64>();
        let counters = &self.front.counters;
        let calls: u64 = commands.iter().map(|totals| totals.calls).sum();
        let (stats, subscribers) = (&self.front.stats, lock(&self.front.subscribers));
        sections.add(
            "Stats",
            &[
                ("total_connections_received", &load(&stats.connections)),
                ("total_commands_processed", &calls),
                ("total_net_input_bytes", &counters.sum(|table| &table.input_bytes)),
                ("total_net_output_bytes", &counters.sum(|table| &table.output_bytes)),
                ("total_error_replies", &counters.errors().values().sum::<u64>()),
                ("rejected_connections", &load(&stats.refused_connections)),
                ("dropped_connections", &load(&stats.dropped_connections)),
                ("redirected_commands", &load(&stats.redirects)),
                ("unavailable_commands", &load(&stats.unavailable)),
                ("expired_keys", &sum(|stats| stats.expired)),
                ("evicted_keys", &sum(|stats| stats.evicted)),
                ("keyspace_hits", &sum(|stats| stats.hits)),
                ("keyspace_misses", &sum(|stats| stats.misses)),
                ("pubsub_channels", &subscribers.len(Channel::Plain)),
                ("pubsub_patterns", &subscribers.len(Channel::Pattern)),
                ("pubsubshard_channels", &subscribers.len(Channel::Shard)),
            ],
            &facts.stats,
        );
    }
}
