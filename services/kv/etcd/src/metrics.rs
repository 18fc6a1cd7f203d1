//! The metrics of the API.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Default)]
pub(crate) struct Metrics {
    pub(crate) calls: Counter,
    pub(crate) unavailable: Counter,
    pub(crate) connections: Gauge,
    pub(crate) watches: Gauge,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry, refused: Counter) -> Self {
        let metrics = Self::default();
        let registry = registry.sub_registry_with_prefix("synod_etcd");
        registry.register("calls", "Calls of the etcd API", metrics.calls.clone());
        let help = "Calls of the etcd API that failed for lack of a leader or of a majority";
        registry.register("unavailable", help, metrics.unavailable.clone());
        let help = "Open connections to the etcd API";
        registry.register("connections", help, metrics.connections.clone());
        registry.register("connections_refused", "Connections refused at the limit", refused);
        registry.register("watches", "Open watches of the etcd API", metrics.watches.clone());
        metrics
    }
}
