//! Prints the progress, results and errors of a benchmark.

use std::time::Duration;

use indicatif::ProgressBar;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt;
use synod_cli::outln;
use synod_cli::output::table;

use crate::bench::Error;
use crate::bench::load::{Plan, Tally};
use crate::bench::report::{bars, per_second};

/// Prints what was measured during `time`, under a load that is described as `about`.
pub fn print_results(about: &str, plan: &Plan, tally: &Tally, time: Duration) {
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

/// Fails if no request was measured.
pub fn require_results(tally: &Tally) -> Result<Exit> {
    match tally.done() {
        0 if interrupt::is_stop_requested() => {
            Err(Failure::new(Exit::NotDone, "stopped before anything was measured"))
        }
        0 => Err(Failure::new(
            Exit::NotDone,
            "no request was done; check the cluster with `synod status`",
        )),
        _ => Ok(Exit::Done),
    }
}

pub fn failure(error: Error) -> Failure {
    match error {
        Error::Unreachable(what) => Failure::unreachable(what),
        Error::Write(error) => error.into(),
        Error::Usage(what) => Failure::usage(what),
        Error::Processes(what) => Failure::new(Exit::Fatal, what),
        Error::NotDone(what) => Failure::new(Exit::NotDone, what),
    }
}

pub fn spinner(what: &'static str) -> ProgressBar {
    let spinner = ProgressBar::new_spinner().with_message(what);
    spinner.enable_steady_tick(Duration::from_millis(200));
    spinner
}
