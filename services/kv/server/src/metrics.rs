//! The server's metrics.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_http::ConnectionSlots;

use crate::feed::Feed;

/// Counters of one server. Clones count together.
#[derive(Clone, Default, Debug)]
pub(crate) struct Metrics {
    pub(crate) connections: Gauge,
    pub(crate) requests: Counter,
    pub(crate) garbled: Counter,
    pub(crate) stalled: Counter,
    pub(crate) sessions: Gauge,
    pub(crate) unread_bytes: Gauge,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry, places: &ConnectionSlots, feed: &Feed) -> Self {
        let metrics = Self::default();
        let mut counter = |name: &str, help: &str, counter: &Counter| {
            registry.register(name, help, counter.clone());
        };
        counter(
            "synod_client_connections_refused",
            "Connections refused at the limit",
            &places.refused,
        );
        counter("synod_client_requests", "Requests of clients", &metrics.requests);
        counter(
            "synod_client_garbled",
            "Connections closed because of invalid input",
            &metrics.garbled,
        );
        counter(
            "synod_client_stalled",
            "Connections closed because they did not read their answers",
            &metrics.stalled,
        );
        counter(
            "synod_client_sessions_closed_early",
            "Sessions that this node closed because too many were open, or they kept too much",
            &feed.evicted_sessions,
        );
        counter(
            "synod_kv_history_dropped_events",
            "Events that left the history because of its size limit",
            &feed.dropped_events,
        );
        registry.register(
            "synod_client_sessions",
            "Open sessions of clients, in the whole cluster",
            metrics.sessions.clone(),
        );
        registry.register(
            "synod_client_connections",
            "Open connections of clients",
            metrics.connections.clone(),
        );
        registry.register(
            "synod_client_unread_bytes",
            "Replies that clients have not read, beyond a small allowance for each",
            metrics.unread_bytes.clone(),
        );
        feed.sizes.register(registry);
        metrics
    }
}
