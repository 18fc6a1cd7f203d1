//! Prints the results of a benchmark.

use std::time::Duration;

use synod_bench::load::{Plan, Tally};
use synod_bench::report::{bars, per_second};
use synod_cli::outln;
use synod_cli::output::table;

/// Prints what was measured during `time`, under a load that is described as `about`.
pub(super) fn show(about: &str, plan: &Plan, tally: &Tally, time: Duration) {
    let at_most = if plan.rate.is_some() { "at most " } else { "" };
    outln!("{at_most}{} in flight {about}, {time:?}", plan.in_flight);
    if let Some(rate) = plan.rate {
        let done = tally.done() as f64 / time.as_secs_f64();
        outln!("asked for {rate} a second, done {done:.0}, dropped {}", tally.dropped);
    }
    let headings =
        ["", "per second", "p50 us", "p90 us", "p99 us", "p99.9 us", "max us", "requests"];
    let mut table = table(&headings);
    for (name, histogram) in &tally.kinds {
        let micros = |nanos: u64| format!("{:.0}", nanos as f64 / 1_000.0);
        let speed = format!("{:.0}", per_second(histogram, time));
        let latencies =
            [0.5, 0.9, 0.99, 0.999].map(|share| micros(histogram.value_at_quantile(share)));
        let rest = [micros(histogram.max()), histogram.len().to_string()];
        table.add_row([(*name).to_owned(), speed].into_iter().chain(latencies).chain(rest));
    }
    outln!("\n{table}");
    for (name, histogram) in &tally.kinds {
        outln!("\n{name}, latency:");
        bars(histogram).iter().for_each(|bar| outln!("{bar}"));
    }
    let (not_done, unknown) = (tally.not_done, tally.unknown);
    outln!("\nerrors: {not_done} not done, {unknown} unknown");
    if tally.elections > 0 {
        outln!("elections meanwhile: {}", tally.elections);
    }
    if let Some(error) = &tally.last_error {
        outln!("the last one: {error}");
    }
}
