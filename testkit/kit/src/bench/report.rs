//! Formats benchmark results.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::bench::load::{Plan, Tally, histogram};

const WIDTH: u64 = 40;

/// The throughput of one kind of request, per second.
pub fn per_second(histogram: &Histogram<u64>, time: Duration) -> f64 {
    histogram.len() as f64 / time.as_secs_f64()
}

/// Draws a histogram with one line per doubling of the latency.
pub fn bars(histogram: &Histogram<u64>) -> Vec<String> {
    let doublings = doublings(histogram);
    let most = doublings.iter().map(|(_, count)| *count).max().unwrap_or(1).max(1);
    let line = |(up_to_ns, count): &(u64, u64)| {
        let bar = "█".repeat((count * WIDTH).div_ceil(most) as usize);
        let share = 100.0 * *count as f64 / histogram.len() as f64;
        format!("{:>12} us {share:6.2} % {bar}", format!("<= {}", up_to_ns / 1_000))
    };
    doublings.iter().map(line).collect()
}

/// Counts requests in buckets with the upper bounds 1 us, 2 us, 4 us, and so on.
fn doublings(histogram: &Histogram<u64>) -> Vec<(u64, u64)> {
    let mut bounds: Vec<(u64, u64)> = Vec::new();
    let mut up_to_ns = 1_000;
    for value in histogram.iter_recorded() {
        while value.value_iterated_to() > up_to_ns {
            up_to_ns *= 2;
        }
        match bounds.last_mut() {
            Some((bound, count)) if *bound == up_to_ns => {
                *count += value.count_since_last_iteration();
            }
            _ => bounds.push((up_to_ns, value.count_since_last_iteration())),
        }
    }
    bounds
}

/// Converts the results measured during `time` to JSON, with one field for each of `kinds`.
pub fn as_json(kinds: &[&'static str], plan: &Plan, tally: &Tally, time: Duration) -> Value {
    let kind = |histogram: &Histogram<u64>| {
        let us = |quantile| histogram.value_at_quantile(quantile) as f64 / 1_000.0;
        let doublings = doublings(histogram);
        let bars = doublings
            .iter()
            .map(|(ns, count)| json!({ "up_to_us": ns / 1_000, "requests": count }));
        json!({
            "requests": histogram.len(),
            "per_second": per_second(histogram, time),
            "mean_us": histogram.mean() / 1_000.0,
            "p50_us": us(0.5),
            "p90_us": us(0.9),
            "p99_us": us(0.99),
            "p999_us": us(0.999),
            "max_us": histogram.max() as f64 / 1_000.0,
            "histogram": bars.collect::<Vec<_>>(),
        })
    };
    let mut report = json!({
        "in_flight": plan.in_flight,
        "rate": plan.rate,
        "dropped": tally.dropped,
        "elections": tally.elections,
        "connections": plan.connections,
        "seconds": time.as_secs_f64(),
        "per_second": tally.done() as f64 / time.as_secs_f64(),
        "errors": { "not_done": tally.not_done, "unknown": tally.unknown, "last": tally.last_error },
    });
    for name in kinds {
        report[name] = kind(tally.kinds.get(name).unwrap_or(&histogram()));
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_by_doublings_of_their_latency() {
        let mut tally = Tally::new();
        for nanos in [500, 900, 1_500, 3_900, 4_100, 4_200, 1_000_000] {
            tally.of("puts").record(nanos).unwrap();
        }
        let counts = [(1_000, 2), (2_000, 1), (4_000, 1), (8_000, 2), (1_024_000, 1)];
        assert_eq!(doublings(&tally.kinds["puts"]), counts);
        assert_eq!(bars(&tally.kinds["puts"]).len(), counts.len());
    }

    #[test]
    fn throughput_is_requests_by_time() {
        let mut tally = Tally::new();
        (0..50).for_each(|_| tally.of("reads").record(1_000_000).unwrap());
        assert!((per_second(&tally.kinds["reads"], Duration::from_secs(2)) - 25.0).abs() < 1e-9);
    }
}
