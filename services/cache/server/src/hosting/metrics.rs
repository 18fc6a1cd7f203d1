//! The cache's counters in `/metrics`. Its gauges come with its health.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;

use super::Control;

/// Reads the counters of the data threads at each scrape.
pub(super) struct Counters(pub Arc<Control>);

impl Collector for Counters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(host) = self.0.host.get() else { return Ok(()) };
        let stats = &host.stats;
        let rows = [
            ("commands", "Requests that were received", &stats.commands),
            ("redirects", "Requests that were answered with MOVED", &stats.redirects),
            (
                "unavailable",
                "Requests that were answered with TRYAGAIN or CLUSTERDOWN",
                &stats.unavailable,
            ),
            ("connections", "Connections that were accepted", &stats.connections),
            (
                "refused_connections",
                "Connections beyond max_connections",
                &stats.refused_connections,
            ),
            (
                "dropped_connections",
                "Connections that broke the protocol or a limit",
                &stats.dropped_connections,
            ),
        ];
        let rows = rows.map(|(name, help, count)| (name, help, count.load(Relaxed)));
        for (name, help, count) in rows.into_iter().chain(host.replication.rows()) {
            let (name, counter) = (format!("synod_cache_{name}"), ConstCounter::new(count));
            counter.encode(encoder.encode_descriptor(
                &name,
                help,
                None,
                counter.metric_type(),
            )?)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the counters of the cache")
    }
}
