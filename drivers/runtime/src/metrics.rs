//! The Prometheus metrics of a node. Hot paths count once per batch.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use synod_consensus::{Role, Status};
use synod_engine::GroupId;

use crate::AnySeed;
use crate::api::groups::{GroupSlot, Groups};

/// Groups up to which each has metrics of its own: every one of them is a dozen lines to be scraped.
const MAX_LABELLED: usize = 16;
/// Time above which a sync of the log counts as slow. etcd and ZooKeeper warn at the same time.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Shared by all threads of a node.
pub(crate) struct Metrics {
    pub(crate) proposals: Counter,
    pub(crate) reads: Counter,
    pub(crate) refused: Counter,
    pub(crate) unknown: Counter,
    pub(crate) committed: Counter,
    pub(crate) elections: Counter,
    pub(crate) snapshots: Counter,
    pub(crate) installs: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) messages_out: Counter,
    pub(crate) sessions: Counter,
    pub(crate) overflows: Counter,
    pub(crate) dropped: Counter,
    pub(crate) stall_handovers: Counter,
    syncs: Counter,
    synced_bytes: Counter,
    sync_us: Counter,
    slow_syncs: Counter,
    pub(crate) snapshot_us: Counter,
    pub(crate) commit_seconds: Histogram,
    sync_seconds: Histogram,
    sync_records: Histogram,
    pub(crate) batch_entries: Histogram,
    pub(crate) undurable_bytes: Gauge,
    pub(crate) unapplied: Gauge,
    pub(crate) unanswered: Gauge,
    pub(crate) disk_free_bytes: Gauge,
    totals: LogGauges,
    /// Gauges per group, if there are few groups.
    groups: Vec<LogGauges>,
    /// For each group, the bytes that its service sends to peers. Empty if there are many groups.
    group_bytes_out: Vec<Counter>,
}

impl Metrics {
    /// Registers all metrics under `synod_`. Log gauges are summed over all groups. With few
    /// groups, each also gets labelled gauges.
    pub(crate) fn new(registry: &mut Registry, groups: &Groups) -> Self {
        let mut metrics = Self {
            proposals: Counter::default(),
            reads: Counter::default(),
            refused: Counter::default(),
            unknown: Counter::default(),
            committed: Counter::default(),
            elections: Counter::default(),
            snapshots: Counter::default(),
            installs: Counter::default(),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            messages_out: Counter::default(),
            sessions: Counter::default(),
            overflows: Counter::default(),
            dropped: Counter::default(),
            stall_handovers: Counter::default(),
            syncs: Counter::default(),
            synced_bytes: Counter::default(),
            sync_us: Counter::default(),
            slow_syncs: Counter::default(),
            snapshot_us: Counter::default(),
            commit_seconds: Histogram::new(exponential_buckets(20e-6, 2.0, 20)),
            sync_seconds: Histogram::new(exponential_buckets(20e-6, 2.0, 20)),
            sync_records: Histogram::new(exponential_buckets(1.0, 2.0, 14)),
            batch_entries: Histogram::new(exponential_buckets(1.0, 2.0, 14)),
            undurable_bytes: Gauge::default(),
            unapplied: Gauge::default(),
            unanswered: Gauge::default(),
            disk_free_bytes: Gauge::default(),
            totals: LogGauges::default(),
            groups: Vec::new(),
            group_bytes_out: Vec::new(),
        };
        let registry = registry.sub_registry_with_prefix("synod");
        metrics.register(registry);
        metrics.totals.register(registry);
        if (2..=MAX_LABELLED).contains(&groups.len()) {
            metrics.groups = LogGauges::of_each(groups, registry.sub_registry_with_prefix("group"));
        }
        metrics
    }

    /// Adds a counter of the bytes for peers to each service. `seeds` are in the order of their slots.
    pub(crate) fn with_services(mut self, registry: &mut Registry, seeds: &[AnySeed]) -> Self {
        if seeds.len() > MAX_LABELLED {
            return self;
        }
        let family = Family::<[(&str, String); 1], Counter>::default();
        for seed in seeds {
            let name = seed.names.clone().map_or(seed.group.0.to_string(), |(service, _)| service);
            self.group_bytes_out.push(family.get_or_create_owned(&[("service", name)]));
        }
        let help = "Bytes of messages and snapshots for peers";
        registry.register_with_unit("synod_service_peer_out", help, Unit::Bytes, family);
        self
    }

    fn register(&self, registry: &mut Registry) {
        let counters = [
            ("proposals", "Proposals taken in", &self.proposals),
            ("reads", "Reads taken in", &self.reads),
            ("requests_refused", "Requests refused", &self.refused),
            ("requests_unknown", "Proposals whose outcome is unknown", &self.unknown),
            ("entries_committed", "Entries known to be committed", &self.committed),
            ("leadership_changes", "Changes of role, leader or epoch", &self.elections),
            ("snapshots_written", "Snapshots written", &self.snapshots),
            ("snapshots_installed", "Snapshots installed", &self.installs),
            ("peer_sessions", "Sessions opened with peers", &self.sessions),
            ("peer_overflows", "Sessions ended by a full queue", &self.overflows),
            (
                "peer_out_messages",
                "Messages for peers, of which many may share a frame",
                &self.messages_out,
            ),
            (
                "peer_messages_dropped",
                "Messages dropped because a queue or the disk was full",
                &self.dropped,
            ),
            (
                "stall_handovers",
                "Leadership transfers requested because of a fault, such as a stalled or low disk",
                &self.stall_handovers,
            ),
            ("log_syncs", "Batches made durable", &self.syncs),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let byte_counters = [
            ("peer_in", "Bytes received from peers", &self.bytes_in),
            ("peer_out", "Bytes sent to peers", &self.bytes_out),
            ("log_synced", "Bytes of records made durable", &self.synced_bytes),
        ];
        for (name, help, counter) in byte_counters {
            registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
        }
        let byte_gauges = [
            ("log_undurable", "Bytes of records on their way to the disk", &self.undurable_bytes),
            ("disk_free", "Free space of the file system", &self.disk_free_bytes),
        ];
        for (name, help, gauge) in byte_gauges {
            registry.register_with_unit(name, help, Unit::Bytes, gauge.clone());
        }
        let gauges = [
            ("unapplied", "Entries and reads that wait for the state machine", &self.unapplied),
            ("unanswered", "Requests that wait for an answer", &self.unanswered),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        let help = "How long a batch takes to become durable";
        registry.register_with_unit("log_sync", help, Unit::Seconds, self.sync_seconds.clone());
        registry.register("log_sync_records", "Records per batch", self.sync_records.clone());
        let help = "Time from proposal to commit, for a sample of the writes";
        registry.register_with_unit("commit", help, Unit::Seconds, self.commit_seconds.clone());
        let help = "Entries committed at a time";
        registry.register("commit_batch_entries", help, self.batch_entries.clone());
    }

    pub(crate) fn group_sent(&self, slot: GroupSlot, bytes: usize) {
        if let Some(counter) = self.group_bytes_out.get(slot.0) {
            counter.inc_by(bytes as u64);
        }
    }

    /// A batch became durable.
    pub(crate) fn synced(&self, took: Duration, records: usize, bytes: usize) {
        self.syncs.inc();
        self.synced_bytes.inc_by(bytes as u64);
        self.sync_us.inc_by(took.as_micros() as u64);
        self.slow_syncs.inc_by((took > SLOW_SYNC).into());
        self.sync_seconds.observe(took.as_secs_f64());
        self.sync_records.observe(records as f64);
    }

    /// Updates the gauges after the status of the group at `slot` changed from `before` to `now`.
    pub(crate) fn update_gauges(&self, slot: GroupSlot, before: Option<&Status>, now: &Status) {
        let own = self.groups.get(slot.0);
        for gauges in own.into_iter().chain([&self.totals]) {
            gauges.change(before, now);
        }
    }
}

/// The metrics of a node's disk and links, for a service that also exports them under other names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IoMetrics {
    /// The time that a batch of the log takes to become durable.
    pub sync_seconds: Histogram,
    /// The sum of these times, in microseconds.
    pub sync_us: Counter,
    /// Batches of the log that took more than a second to become durable.
    pub slow_syncs: Counter,
    /// The time spent on writing snapshots, in microseconds. It includes pauses in favour of the log.
    pub snapshot_us: Counter,
    /// Bytes received from all peers.
    pub peer_in_bytes: Counter,
    /// Bytes sent to all peers.
    pub peer_out_bytes: Counter,
    /// The sum of the last indexes of all logs, which rises with each entry.
    pub log_entries: Gauge,
}

impl crate::AnyNode {
    /// The metrics of the node's disk and links. `None` if the node has stopped.
    pub fn io_metrics(&self) -> Option<IoMetrics> {
        let metrics = &self.net.upgrade()?.metrics;
        Some(IoMetrics {
            sync_seconds: metrics.sync_seconds.clone(),
            sync_us: metrics.sync_us.clone(),
            slow_syncs: metrics.slow_syncs.clone(),
            snapshot_us: metrics.snapshot_us.clone(),
            peer_in_bytes: metrics.bytes_in.clone(),
            peer_out_bytes: metrics.bytes_out.clone(),
            log_entries: metrics.totals.named("last_index").clone(),
        })
    }
}

/// A gauge's name, its help text, and the function that reads its value.
type GaugeSpec = (&'static str, &'static str, fn(&Status) -> u64);

/// The gauges of a log.
const LOG_GAUGES: [GaugeSpec; 6] = [
    ("is_leader", "1 on the leader", |log| u64::from(log.role == Role::Leader)),
    ("epoch", "The term, ballot or epoch", |log| log.epoch.0),
    ("last_index", "Last entry in the log", |log| log.last.0),
    ("commit_index", "Last entry known to be committed", |log| log.commit.0),
    ("applied_index", "Last entry applied", |log| log.applied.0),
    ("snapshot_index", "Last entry in the newest snapshot", |log| log.snapshot.0),
];

/// The gauges of one group's log, or their sum over all groups.
#[derive(Default)]
struct LogGauges([Gauge; LOG_GAUGES.len()]);

impl LogGauges {
    fn named(&self, name: &str) -> &Gauge {
        let slot = LOG_GAUGES.iter().position(|(other, ..)| *other == name);
        &self.0[slot.expect("the gauge is in the table")]
    }

    fn register(&self, registry: &mut Registry) {
        for ((name, help, _), gauge) in LOG_GAUGES.into_iter().zip(&self.0) {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Creates gauges for each group. A name can be registered only once, so all groups share a
    /// family.
    fn of_each(groups: &Groups, registry: &mut Registry) -> Vec<Self> {
        let families = LOG_GAUGES.map(|(name, help, _)| {
            let family = Family::<[(&str, u32); 1], Gauge>::default();
            registry.register(name, help, family.clone());
            family
        });
        let gauge =
            |group: GroupId, slot: usize| families[slot].get_or_create_owned(&[("group", group.0)]);
        groups.iter().map(|group| Self(std::array::from_fn(|slot| gauge(group, slot)))).collect()
    }

    fn change(&self, before: Option<&Status>, now: &Status) {
        for ((_, _, figure), gauge) in LOG_GAUGES.into_iter().zip(&self.0) {
            let before = before.map_or(0, figure);
            gauge.inc_by(figure(now).cast_signed().wrapping_sub(before.cast_signed()));
        }
    }
}
