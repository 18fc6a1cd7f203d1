//! The registry behind `/metrics`.

use std::sync::Mutex;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_engine::SmallMap;
use synod_io::sync::{inspect, lock};
use synod_lifecycle::{FeatureLevel, ServiceHealth};
use synod_runtime::MemoryQuota;

use crate::exposition::Format;
use crate::health_metrics::HealthMetrics;
use crate::memory::MemoryMetrics;

/// The metrics of a node. Those of its health exist only as a [`Sample`], taken for each page.
pub(crate) struct Metrics {
    registry: Mutex<Registry>,
    ready: Gauge,
    disk_size: Gauge,
    health: HealthMetrics,
}

#[derive(Default)]
pub(crate) struct Sample {
    pub(crate) is_ready: bool,
    pub(crate) disk_size_bytes: u64,
    pub(crate) level: FeatureLevel,
    pub(crate) services: SmallMap<String, ServiceHealth>,
}

impl Metrics {
    pub(crate) fn new(
        mut registry: Registry,
        refused: Counter,
        quota: Option<MemoryQuota>,
    ) -> Self {
        let ready = Gauge::default();
        let help = "1 if the node passed its last readiness probe and knows of no problem since";
        registry.register("synod_ready", help, ready.clone());
        let help = "Connections and requests over HTTP that were refused because of a limit";
        registry.register("synod_http_refused", help, refused);
        let disk_size = Gauge::default();
        let help = "Size of the file system that holds the node's directory";
        registry.register("synod_disk_size_bytes", help, disk_size.clone());
        registry.register_collector(Box::new(MemoryMetrics(quota)));
        let health = HealthMetrics::default();
        registry.register_collector(Box::new(health.clone()));
        Self { registry: Mutex::new(registry), ready, disk_size, health }
    }

    pub(crate) fn register<T>(&self, add: impl FnOnce(&mut Registry) -> T) -> T {
        add(&mut lock(&self.registry))
    }

    /// The page in OpenMetrics if the request's `headers` accept that, and otherwise in the older format.
    pub(crate) fn page(&self, sample: Sample, headers: &HeaderMap) -> Response {
        self.ready.set(sample.is_ready.into());
        self.disk_size.set(sample.disk_size_bytes as i64);
        self.health.update(sample.level, sample.services);

        let mut accepts =
            headers.get_all(header::ACCEPT).iter().filter_map(|kinds| kinds.to_str().ok());
        let is_open = accepts.any(|kinds| kinds.contains("application/openmetrics-text"));
        let format = if is_open { Format::OpenMetrics } else { Format::Plain };
        match inspect(lock(&self.registry), |registry| format.encode(registry)) {
            Ok(page) => ([(header::CONTENT_TYPE, format.content_type())], page).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_page_shows_its_own_sample() {
        let metrics = Metrics::new(Registry::default(), Counter::default(), None);
        for (is_ready, line) in [(true, "synod_ready 1"), (false, "synod_ready 0")] {
            let page = metrics.page(Sample { is_ready, ..Sample::default() }, &HeaderMap::new());
            let page = axum::body::to_bytes(page.into_body(), usize::MAX).await.unwrap();
            assert!(String::from_utf8_lossy(&page).lines().any(|shown| shown == line));
        }
    }
}
