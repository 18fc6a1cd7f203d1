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
        let redirects = (
            "redirects",
            "Requests that were answered with MOVED",
            host.stats.redirects.load(Relaxed),
        );
        let rows = host.stats.rows().into_iter().chain([redirects]).chain(host.replication.rows());
        encode_counters("cache", rows, &mut encoder)
    }
}

/// Writes a service's counters, each with its name and description.
pub(crate) fn encode_counters(
    service: &str,
    rows: impl IntoIterator<Item = (&'static str, &'static str, u64)>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    rows.into_iter().try_for_each(|(name, help, count)| {
        let (name, counter) = (format!("synod_{service}_{name}"), ConstCounter::new(count));
        counter.encode(encoder.encode_descriptor(&name, help, None, counter.metric_type())?)
    })
}

impl fmt::Debug for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the counters of the cache")
    }
}
