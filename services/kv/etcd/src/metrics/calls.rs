//! The metrics of calls, under the names of etcd and of gRPC.
//!
//! Each [`Method`] holds its counters, so a call costs a few relaxed additions. Names and labels are
//! produced only when the metrics are read. Like the table of methods, they belong to the process.

use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::{counter, gauge};
use crate::messages::{HEALTH_WATCH_PATH, OBSERVE_PATH};
use crate::method::Method;
use crate::streams::Outbound;
use crate::{Code, Status, dispatch};

/// The number of gRPC's status codes, with `OK` as 0.
const CODES: usize = Code::Unauthenticated as usize + 1;
/// The upper bounds of the buckets of durations. From 5 ms on, they are those of etcd.
const BOUNDS_US: [u32; 14] = [
    100, 500, 1_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];
/// The methods that change the store. Their calls are etcd's proposals.
const WRITES: [&str; 6] = ["Put", "DeleteRange", "Txn", "Compact", "LeaseGrant", "LeaseRevoke"];

static RECEIVED_BYTES: AtomicU64 = AtomicU64::new(0);
static SENT_BYTES: AtomicU64 = AtomicU64::new(0);

pub(crate) fn count_received(bytes: usize) {
    RECEIVED_BYTES.fetch_add(bytes as u64, Relaxed);
}

pub(crate) fn count_sent(bytes: usize) {
    SENT_BYTES.fetch_add(bytes as u64, Relaxed);
}

#[derive(Default)]
pub(crate) struct Counters {
    started: AtomicU64,
    /// Ended calls, by status code.
    handled: [AtomicU64; CODES],
    /// Timed calls, by the first bound that they are within.
    durations: [AtomicU64; BOUNDS_US.len() + 1],
    total_us: AtomicU64,
}

/// A call in flight. It counts as cancelled if it is dropped before its outcome is recorded.
#[derive(Default)]
pub(crate) struct Counted {
    counters: Option<&'static Counters>,
    began: Option<Instant>,
}

impl Counters {
    /// Counts a new call. Its duration is recorded if it has the time at which it `began`.
    pub(crate) fn start(&'static self, began: Option<Instant>) -> Counted {
        self.started.fetch_add(1, Relaxed);
        Counted { counters: Some(self), began }
    }

    fn handled(&self, code: usize) -> u64 {
        self.handled[code].load(Relaxed)
    }

    fn in_flight(&self) -> u64 {
        let ended: u64 = (0..CODES).map(|code| self.handled(code)).sum();
        self.started.load(Relaxed).saturating_sub(ended)
    }

    fn observe(&self, duration: Duration) {
        let duration_us = duration.as_micros() as u64;
        let bucket = BOUNDS_US.partition_point(|bound| u64::from(*bound) < duration_us);
        self.durations[bucket].fetch_add(1, Relaxed);
        self.total_us.fetch_add(duration_us, Relaxed);
    }
}

impl Counted {
    /// Records the outcome of the call, unless that has been done.
    pub(crate) fn end(&mut self, error: Option<Code>) {
        let Some(counters) = self.counters.take() else { return };
        counters.handled[error.map_or(0, |code| code as usize)].fetch_add(1, Relaxed);
        if let Some(began) = self.began {
            counters.observe(began.elapsed());
        }
    }

    /// Like [`end`](Self::end), and counts the bytes of a response that is complete.
    pub(crate) fn answered(&mut self, answer: &Result<Outbound, Status>) {
        if let Ok(Outbound::Ready(Some(message))) = answer {
            count_sent(message.len());
        }
        self.end(answer.as_ref().err().map(|status| status.code));
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.end(Some(Code::Canceled));
    }
}

#[derive(Debug)]
pub(super) struct Calls;

impl Collector for Calls {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let encoder = &mut encoder;
        encode_counts(encoder)?;
        encode_durations(encoder)?;

        let name = "etcd_network_client_grpc_received_bytes";
        counter(encoder, name, "Bytes of requests.", RECEIVED_BYTES.load(Relaxed))?;
        let name = "etcd_network_client_grpc_sent_bytes";
        counter(encoder, name, "Bytes of responses.", SENT_BYTES.load(Relaxed))?;

        let writes = || {
            let writes = dispatch::all().filter(|method| WRITES.contains(&labels(method)[0].1));
            writes.map(|method| &method.counters)
        };
        let failed: u64 = writes().map(|write| write.handled(Code::Unavailable as usize)).sum();
        let help = "Writes that failed for lack of a leader or of a majority.";
        counter(encoder, "etcd_server_proposals_failed", help, failed)?;
        let pending = writes().map(Counters::in_flight).sum();
        gauge(encoder, "etcd_server_proposals_pending", "Writes in flight.", pending)
    }
}

fn labels(method: &Method) -> [(&'static str, &'static str); 3] {
    let (service, name) = method.path[1..].split_once('/').unwrap_or_default();
    let kind = match method.path {
        "/etcdserverpb.Maintenance/Snapshot" | OBSERVE_PATH | HEALTH_WATCH_PATH => "server_stream",
        _ if method.is_streaming() => "bidi_stream",
        _ => "unary",
    };
    [("grpc_method", name), ("grpc_service", service), ("grpc_type", kind)]
}

fn encode_counts(encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (name, help) = ("grpc_server_started", "Calls that have started.");
    let mut series = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for method in dispatch::all() {
        let started = ConstCounter::new(method.counters.started.load(Relaxed));
        started.encode(series.encode_family(&labels(method))?)?;
    }

    let (name, help) = ("grpc_server_handled", "Calls that have ended, by their status.");
    let mut series = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for method in dispatch::all() {
        // A rate misses the first failures unless their series existed before. Unused methods are
        // left at one line, since all their codes would be most of the page.
        let is_used = method.counters.started.load(Relaxed) > 0;
        for code in 0..if is_used { CODES } else { 1 } {
            let text = if code == 0 { "OK".into() } else { format!("{:?}", Code::of(code as u32)) };
            let [name, service, kind] = labels(method);
            let labels = [("grpc_code", text.as_str()), name, service, kind];
            let handled = ConstCounter::new(method.counters.handled(code));
            handled.encode(series.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_durations(encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let (name, help) = ("grpc_server_handling_seconds", "Duration of calls.");
    let mut series = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for method in dispatch::all() {
        let Counters { durations, total_us, .. } = &method.counters;
        let bounds = BOUNDS_US.iter().map(|bound| f64::from(*bound) / 1e6).chain([f64::MAX]);
        let buckets = Vec::from_iter(bounds.zip(durations.iter().map(|count| count.load(Relaxed))));
        let count: u64 = buckets.iter().map(|(_, count)| count).sum();
        if count > 0 {
            let sum_s = total_us.load(Relaxed) as f64 / 1e6;
            let labels = labels(method);
            let mut histogram = series.encode_family(&labels)?;
            histogram.encode_histogram::<NoLabelSet>(sum_s, count, &buckets, None)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_ends_once_and_a_dropped_one_counts_as_cancelled() {
        let counters: &Counters = Box::leak(Box::default());
        let [mut answered, dropped, _open] = [(); 3].map(|()| counters.start(None));
        answered.end(None);
        drop((answered, dropped));
        assert_eq!((counters.handled(0), counters.handled(Code::Canceled as usize)), (1, 1));
        assert_eq!(counters.in_flight(), 1);
    }
}
