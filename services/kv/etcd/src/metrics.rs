//! The metrics of the API: synod's own, and those that etcd's dashboard and alert rules use.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use synod_runtime::IoMetrics;

use member::MemberMetrics;

pub(crate) mod calls;
mod member;
mod process;

#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) calls: Counter,
    pub(crate) unavailable: Counter,
    pub(crate) connections: Gauge,
    /// Connections that got only a slot of the reserve.
    pub(crate) reserved: Counter,
    pub(crate) watches: Gauge,
    pub(crate) member: MemberMetrics,
}

impl Metrics {
    pub(crate) fn register(
        registry: &mut Registry,
        refused: Counter,
        max_connections: u32,
    ) -> Self {
        let metrics = Self {
            calls: Counter::default(),
            unavailable: Counter::default(),
            connections: Gauge::default(),
            reserved: Counter::default(),
            watches: Gauge::default(),
            member: MemberMetrics::register(registry),
        };
        registry.register_collector(Box::new(calls::Calls));
        registry.register_collector(Box::new(process::Process));
        let name = "etcd_debugging_mvcc_watcher_total";
        registry.register(name, "Open watches", metrics.watches.clone());

        let registry = registry.sub_registry_with_prefix("synod_etcd");
        registry.register("calls", "Calls of the etcd API", metrics.calls.clone());
        let help = "Calls of the etcd API that failed for lack of a leader or of a majority";
        registry.register("unavailable", help, metrics.unavailable.clone());
        let help = "Open connections to the etcd API";
        registry.register("connections", help, metrics.connections.clone());
        let limit = ConstGauge::new(i64::from(max_connections));
        registry.register("max_connections", "The limit on connections", limit);
        let help = "Connections beyond the limit that were served short calls only";
        registry.register("connections_reserved", help, metrics.reserved.clone());
        registry.register("connections_refused", "Connections refused at the limit", refused);
        registry.register("watches", "Open watches of the etcd API", metrics.watches.clone());
        metrics
    }
}

/// Exports the metrics of the node's disk and links under etcd's names too.
pub(crate) fn register_io(registry: &mut Registry, io: IoMetrics) {
    let help = "How long a batch of the log takes to become durable";
    registry.register("etcd_disk_wal_fsync_duration_seconds", help, io.sync_seconds);
    registry.register("etcd_network_peer_received_bytes", "Bytes from peers", io.peer_in_bytes);
    registry.register("etcd_network_peer_sent_bytes", "Bytes to peers", io.peer_out_bytes);
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    let series = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(series)
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    let series = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    ConstCounter::new(value).encode(series)
}
