//! `synod log`: the logs of a cluster's nodes, or the trace of a simulated run, side by side.

use std::convert::Infallible;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use clap::Args;
use rustix::termios::tcgetwinsize;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cluster::directory::Layout;
use synod_cluster::discovery::local_dir;
use synod_io::duration;
use synod_trace::{Clock, Columns, Filter, Mark, Topic, Trace, logs_in};

/// Polling interval for files that may still grow.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The page width if the output is not a terminal.
const DEFAULT_WIDTH: usize = 160;

/// Shown below the help.
const AFTER_HELP: &str = "\
By default, nodes log changes of leader, connections and problems. With SYNOD_LOG=debug in their
environment (`SYNOD_LOG=debug synod up`) they also log each message, record and event, in the
simulator's format. SYNOD_LOG=trace adds timers. Both slow the nodes down, and log the first bytes
of the values that clients write.

  synod log --topics votes,leader         who voted for whom
  synod log --last 30s --follow           live activity
  synod sim run --seed 7 --trace | synod log -";

/// Printed if no entry is shown.
const NO_ENTRIES: &str =
    "no entries match; nodes log messages, records and events only if started with SYNOD_LOG=debug";

#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct LogArgs {
    /// Logs of nodes, directories with `nodeN.log`, a simulation's trace, or `-` for standard input [default:
    /// the local cluster]
    #[arg(value_name = "DIR|FILE")]
    from: Vec<PathBuf>,
    /// Show only these topics [default: all but heartbeats and timers]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "TOPICS")]
    topics: Vec<Topic>,
    /// Hide these topics
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "TOPICS",
        hide_possible_values = true
    )]
    not: Vec<Topic>,
    /// Show only these nodes: 1,3
    #[arg(long, value_delimiter = ',', value_parser = node)]
    nodes: Vec<String>,
    /// Start at this time: 12.5 or 2m after the first entry, 19:21:42 by the nodes' clocks (UTC),
    /// or 2026-12-18T19:21:42Z
    #[arg(long, value_name = "TIME")]
    since: Option<Mark>,
    /// End at this time, written as for --since
    #[arg(long, value_name = "TIME")]
    until: Option<Mark>,
    /// Show only the last 30s, 10m or 2h
    #[arg(long, value_name = "LENGTH", value_parser = duration::parse_nonzero, conflicts_with = "since")]
    last: Option<Duration>,
    /// Keep printing new entries until Ctrl-C
    #[arg(long, short, conflicts_with = "until")]
    follow: bool,
    /// Print the time of day (UTC)
    #[arg(long)]
    absolute: bool,
    /// Width in characters [default: that of the terminal]
    #[arg(long, value_name = "COLUMNS")]
    width: Option<usize>,
    /// Print one JSON object per entry, for programs
    #[arg(long)]
    json: bool,
}

/// Converts a node id such as `1` to its column name, `n1`.
fn node(text: &str) -> std::result::Result<String, Infallible> {
    let is_id = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    Ok(if is_id { format!("n{text}") } else { text.to_owned() })
}

pub(crate) fn run(args: &LogArgs) -> Result<Exit> {
    show(args).map_err(|failure| failure.in_json(args.json))
}

fn show(args: &LogArgs) -> Result<Exit> {
    let filter = Filter {
        topics: args.topics.clone(),
        not: args.not.clone(),
        nodes: args.nodes.clone(),
        since: args.since,
        until: args.until,
        last: args.last,
        follow: args.follow,
    };
    let trace = Trace::open(&files(&args.from)?, filter).map_err(Failure::usage)?;
    print_entries(args, trace)
}

/// Expands directories to their log files. Without arguments, uses the local cluster.
fn files(from: &[PathBuf]) -> Result<Vec<PathBuf>> {
    if from.is_empty() {
        let what = "no cluster is running here; name a cluster's directory, or log files";
        let dir = local_dir()?.ok_or_else(|| Failure::usage(what))?;
        return logs_in(&dir).map_err(Failure::usage);
    }
    let mut files = Vec::new();
    for path in from {
        if let Some(layout @ (Layout::Member | Layout::Etcd)) = Layout::of(path) {
            return Err(Failure::usage(format!(
                "{} holds {layout}, which logs to standard error; name a file with that output",
                path.display()
            )));
        } else if path.is_dir() {
            files.extend(logs_in(path).map_err(Failure::usage)?);
        } else if !path.exists() && path != Path::new("-") {
            return Err(Failure::usage(format!(
                "{} cannot be read: there is no such file; `synod log --nodes 1` shows one node, and \
                 `synod tasks logs NAME` an app",
                path.display()
            )));
        } else {
            files.push(path.clone());
        }
    }
    Ok(files)
}

/// A page as wide as the terminal.
fn page(args: &LogArgs, trace: &Trace) -> Columns {
    let clock = if args.absolute { Clock::Absolute } else { Clock::Since(trace.begin()) };
    let terminal = io::stdout().is_terminal().then(|| tcgetwinsize(io::stdout()).ok()).flatten();
    let terminal = terminal.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    let width = terminal.map_or(DEFAULT_WIDTH, |size| size.ws_col.into());
    let height = terminal.map(|size| size.ws_row.into());
    Columns::new(clock, args.width.unwrap_or(width), height)
}

/// Prints the selected entries until they end or the output is closed.
fn print_entries(args: &LogArgs, mut trace: Trace) -> Result<Exit> {
    let mut columns = page(args, &trace);
    trace.nodes().map_err(Failure::usage)?.iter().for_each(|node| columns.add_node(node));
    let mut out = io::BufWriter::new(anstream::stdout().lock());
    let (mut page, mut is_empty) = (String::new(), true);
    let written = loop {
        let Some(entry) = trace.next().map_err(Failure::usage)? else {
            let flushed = out.flush();
            if flushed.is_err() || !trace.may_grow() {
                break flushed;
            }
            thread::sleep(POLL_INTERVAL);
            continue;
        };
        is_empty = false;
        page.clear();
        if args.json {
            page = format!("{}\n", entry.as_json(trace.begin()));
        } else {
            columns.write(&entry, &mut page);
        }
        if let Err(error) = out.write_all(page.as_bytes()) {
            break Err(error);
        }
    };
    match written {
        // A broken pipe only means that the reader has exited.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let what = format!("the output could not be written: {error}");
            return Err(Failure::new(Exit::Untold, what));
        }
        Ok(()) if is_empty => note!("{NO_ENTRIES}"),
        Ok(()) | Err(_) => {}
    }
    Ok(Exit::Done)
}
