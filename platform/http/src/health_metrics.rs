//! Publishes the health of all services in `/metrics`.

use std::fmt;
use std::sync::{Arc, Mutex};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use synod_engine::SmallMap;
use synod_io::sync::lock;
use synod_lifecycle::{FeatureLevel, ServiceHealth, Severity};

/// The feature level and the health of each service, as of the latest scrape.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthMetrics(Arc<Mutex<(FeatureLevel, SmallMap<String, ServiceHealth>)>>);

/// The labels of one series, and its value.
type Series<'a> = (Vec<(&'a str, &'a str)>, u64);

impl HealthMetrics {
    pub(crate) fn update(&self, level: FeatureLevel, services: SmallMap<String, ServiceHealth>) {
        *lock(&self.0) = (level, services);
    }
}

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (level, services) = &*lock(&self.0);
        let mut gauge = |name: &str, help: &str, series: Vec<Series<'_>>| {
            let mut encoder = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, value) in series {
                let value = ConstGauge::new(value);
                if labels.is_empty() {
                    return value.encode(encoder);
                }
                value.encode(encoder.encode_family(&labels)?)?;
            }
            Ok(())
        };
        gauge(
            "synod_feature_level",
            "The cluster's feature level.",
            vec![(vec![], level.0.into())],
        )?;
        let (mut counts, mut kinds, mut used, mut reclaimable) =
            (vec![], SmallMap::new(), vec![], vec![]);
        for (name, ServiceHealth { health, disk, .. }) in services {
            let service = ("service", name.as_str());
            for severity in [Severity::Warning, Severity::Error] {
                let count =
                    health.problems.iter().filter(|problem| problem.severity == severity).count();
                counts.push((vec![service, ("severity", severity.name())], count as u64));
            }
            for problem in &health.problems {
                let labels = vec![service, ("kind", problem.kind.as_str())];
                *kinds.entry(labels).or_default() += problem.affected_count.max(1);
            }
            used.push((vec![service], disk.used_bytes));
            reclaimable.push((vec![service], disk.reclaimable_bytes));
            for own in &health.gauges {
                gauge(&format!("synod_{name}_{}", own.name), &own.help, vec![(vec![], own.value)])?;
            }
        }
        gauge("synod_problems", "Problems that this node reports.", counts)?;
        let help = "Files, keyspaces or apps that a kind of problem affects; at least 1.";
        gauge("synod_problem_affected", help, kinds.into_iter().collect())?;
        gauge("synod_service_disk_bytes", "Disk space that a service uses beside the log.", used)?;
        gauge(
            "synod_service_reclaimable_bytes",
            "Disk space that a service can give back.",
            reclaimable,
        )
    }
}
