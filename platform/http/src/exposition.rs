//! Metrics as text, in the two formats that scrapers ask for.
//!
//! They differ in how a counter is named above its figure: OpenMetrics has `# TYPE synod_reads counter`
//! over `synod_reads_total 1`; Prometheus's older text format wants the name of the series itself, and
//! takes a counter that is described under another name for untyped.

use std::collections::HashSet;
use std::fmt;

use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;

/// A text format of metrics, identified by `content-type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    OpenMetrics,
    /// The older Prometheus format, also served to browsers and curl.
    Plain,
}

impl Format {
    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Plain => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// All metrics of `registry`.
    pub(crate) fn encode(self, registry: &Registry) -> Result<String, fmt::Error> {
        let mut page = String::new();
        text::encode(&mut page, registry)?;
        Ok(match self {
            Self::OpenMetrics => page,
            Self::Plain => plain(&page),
        })
    }
}

/// A page of OpenMetrics in the older format: counters are described by the names of their series, and
/// the lines that only OpenMetrics knows are left out.
fn plain(page: &str) -> String {
    fn counter(line: &str) -> Option<&str> {
        line.strip_prefix("# TYPE ")?.strip_suffix(" counter")
    }
    let counters: HashSet<&str> = page.lines().filter_map(counter).collect();
    let mut plain = String::with_capacity(page.len() + page.len() / 16);
    for line in page.lines().filter(|line| !line.starts_with("# UNIT ") && *line != "# EOF") {
        let described = ["# HELP ", "# TYPE "].into_iter().find_map(|word| {
            let name = line.strip_prefix(word)?.split(' ').next()?;
            counters.contains(name).then_some(word.len() + name.len())
        });
        let (before, after) = line.split_at(described.unwrap_or(line.len()));
        plain.extend([before, if described.is_some() { "_total" } else { "" }, after, "\n"]);
    }
    plain
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use prometheus_client::registry::Unit;

    use super::*;

    #[test]
    fn a_counter_is_described_by_the_name_that_its_format_wants() {
        let mut registry = Registry::default();
        registry.register("reads", "Reads taken in", Counter::<u64>::default());
        registry.register_with_unit("sent", "Sent", Unit::Bytes, Counter::<u64>::default());
        registry.register("reads_waiting", "Reads that wait", Gauge::<i64>::default());
        let page = Format::Plain.encode(&registry).unwrap();
        assert_eq!(
            page,
            "# HELP reads_total Reads taken in.\n# TYPE reads_total counter\nreads_total 0\n\
             # HELP sent_bytes_total Sent.\n# TYPE sent_bytes_total counter\nsent_bytes_total 0\n\
             # HELP reads_waiting Reads that wait.\n# TYPE reads_waiting gauge\nreads_waiting 0\n"
        );
        let page = Format::OpenMetrics.encode(&registry).unwrap();
        assert!(page.contains("# TYPE reads counter\nreads_total 0\n"), "{page}");
        assert!(page.ends_with("# EOF\n"), "{page}");
    }
}
