//! Reports the node's memory and its quota: to clients, in `/metrics`, and as problems.

use std::fmt;

use axum::http::StatusCode;
use axum::response::Response;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use synod_engine::NodeId;
use synod_io::{capacity, size};
use synod_lifecycle::{Health, Problem};
use synod_runtime::{MemoryQuota, QuotaExceeded};

use crate::{Hosted, refuse};

/// The part of the process's memory limit from which a node warns.
const PROCESS_WARNING_PERCENT: usize = 90;

/// The response to a write beyond the memory quota. Its status is 507, which is final, or 503 if the
/// write may fit once those in flight are answered.
pub fn refuse_over_quota(exceeded: QuotaExceeded) -> Response {
    let status = match exceeded.is_transient() {
        true => StatusCode::SERVICE_UNAVAILABLE,
        false => StatusCode::INSUFFICIENT_STORAGE,
    };
    refuse(status, format!("{exceeded}; nothing was changed"))
}

/// The gauges of the whole node.
#[derive(Debug)]
pub(crate) struct MemoryMetrics(pub(crate) Option<MemoryQuota>);

impl Collector for MemoryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let quota = self.0.as_ref();
        let gauges = [
            ("state", "Memory of the replicated state.", quota.map(MemoryQuota::node_bytes)),
            ("quota", "The quota of the replicated state.", quota.map(MemoryQuota::limit_bytes)),
            ("resident", "Memory that the process uses.", capacity::resident_bytes()),
            ("limit", "Memory that the process may use.", Some(capacity::own_memory_bytes())),
        ];
        for (name, help, bytes) in gauges {
            // An unknown or unlimited value has no series.
            if let Some(bytes) = bytes.and_then(|bytes| i64::try_from(bytes).ok()) {
                let name = format!("synod_memory_{name}_bytes");
                let series = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
                ConstGauge::new(bytes).encode(series)?;
            }
        }
        Ok(())
    }
}

impl Hosted {
    /// The memory of the service's state. `None` if it is outside the quota.
    fn state_bytes(&self) -> Option<usize> {
        Some(self.service.memory()?.group_bytes()).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn add_memory_gauge(&self, health: &mut Health) {
        if let Some(bytes) = self.state_bytes() {
            health.gauge("state_bytes", "Memory that counts towards the quota.", bytes as u64);
        }
    }
}

pub(crate) fn process_problem(node: NodeId) -> Option<Problem> {
    let limit_bytes = capacity::own_memory_bytes();
    let used_bytes = capacity::resident_bytes()?;
    if used_bytes < limit_bytes / 100 * PROCESS_WARNING_PERCENT {
        return None;
    }

    let what = format!(
        "the process of node {} uses {} of its {} of memory",
        node.0,
        size::format(used_bytes as u64),
        size::format(limit_bytes as u64),
    );
    Some(Problem::warning("memory_low", what, "give the node more memory, or delete data"))
}
