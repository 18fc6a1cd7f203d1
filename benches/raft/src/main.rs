//! Compares the throughput of synod's Raft and openraft, in memory and under the same load.
//!
//! Three nodes run in one process, each with a log and a state machine. Messages are function
//! calls. Each client is an async task. A commit counts when the leader has applied it and the
//! client has the response. synod runs on one thread. openraft is measured with one thread and with
//! one thread per core.
//!
//! Runs are interleaved, so that noise affects all alike. Each figure is the median of its runs.
//! The benchmark panics if the three state machines differ after a run.
//!
//! `ours` runs synod and `theirs` runs openraft. `load` has the clients, and `tally` the state
//! machine.

mod load;
mod ours;
mod tally;
mod theirs;

use std::time::Duration;

use load::{By, Found, Shape};
use synod_error::{ErrorMessage, bail, message};
use synod_io::statistics::median;

const HELP: &str = "\
usage: synod-raft-bench [--clients 1,64,1024,4096] [--values 0,256] [--runs 5] [--seconds 1.0]
                        [--only synod|openraft] [--cpu]

--cpu counts commits per second of processor time instead: for busy machines, one thread only
";

/// The command-line arguments.
struct Args {
    clients: Vec<usize>,
    values: Vec<usize>,
    runs: usize,
    seconds: f64,
    only: Option<String>,
    by: By,
}

impl Args {
    fn parse() -> Result<Self, ErrorMessage> {
        let mut args = Self {
            clients: vec![1, 64, 1024, 4096],
            values: vec![0, 256],
            runs: 5,
            seconds: 1.0,
            only: None,
            by: By::Wall,
        };
        let mut words = std::env::args().skip(1);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or(format!("{word} wants a value"));
            match word.as_str() {
                "--clients" => args.clients = list(&value()?)?,
                "--values" => args.values = list(&value()?)?,
                "--runs" => args.runs = number(&value()?)?,
                "--seconds" => args.seconds = number(&value()?)?,
                "--cpu" => args.by = By::Cpu,
                "--only" => args.only = Some(value()?),
                _ => bail!("unknown: {word}"),
            }
        }
        Ok(args)
    }

    fn wants(&self, side: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only == side)
    }
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, ErrorMessage> {
    word.parse().map_err(|_| message!("not a number: {word}"))
}

fn list(words: &str) -> Result<Vec<usize>, ErrorMessage> {
    words.split(',').map(number).collect()
}

fn main() {
    let args = match Args::parse() {
        Ok(args) => args,
        Err(fault) => {
            eprint!("{fault}\n{HELP}");
            std::process::exit(2);
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from).max(2);
    println!(
        "commits per second{}, median of {} runs of {} s; openraft 0.10.0-alpha.37\n",
        if args.by == By::Cpu { " of processor time" } else { "" },
        args.runs,
        args.seconds
    );
    println!(
        "| value bytes | clients | synod, 1 thread | openraft, 1 thread | openraft, {cores} threads | \
         synod / better openraft | runs of synod (lowest..highest) |"
    );
    println!("|---|---|---|---|---|---|---|");
    for &value_bytes in &args.values {
        for &clients in &args.clients {
            let measured = Duration::from_secs_f64(args.seconds);
            let shape =
                Shape { clients, value_bytes, warm_up: measured / 4, measured, by: args.by };
            row(&args, shape, cores);
        }
    }
}

/// Measures and prints one row.
fn row(args: &Args, shape: Shape, cores: usize) {
    let (mut ours, mut one, mut many) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..args.runs {
        if args.wants("synod") {
            ours.push(checked(ours::run(shape)));
        }
        if args.wants("openraft") {
            one.push(checked(theirs::run(shape, 1)));
            if args.by == By::Wall {
                many.push(checked(theirs::run(shape, cores)));
            }
        }
    }
    let [ours_, one, many] =
        [&ours, &one, &many].map(|runs| median(runs.iter().copied()).unwrap_or(0.0));
    println!(
        "| {} | {} | {} | {} | {} | {:.1} | {}..{} |",
        shape.value_bytes,
        shape.clients,
        rounded(ours_),
        rounded(one),
        rounded(many),
        ours_ / one.max(many),
        rounded(ours.first().copied().unwrap_or(0.0)),
        rounded(ours.last().copied().unwrap_or(0.0)),
    );
}

/// Returns a run's commits per second. Panics unless all three state machines are equal and have
/// applied as many commands as were acknowledged.
fn checked(found: Found) -> f64 {
    let first = found.states[0];
    assert_eq!(found.states, [first; 3], "the state machines differ");
    assert_eq!(first.applied, found.answered, "each answered write was applied once");
    found.per_second
}

/// Formats a rate as an integer with thousands separators.
fn rounded(rate: f64) -> String {
    let digits = format!("{rate:.0}");
    let groups = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<_> = groups.map(|group| String::from_utf8_lossy(group)).collect();
    groups.join(",")
}
