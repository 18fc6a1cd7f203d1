//! `synod log`: the logs of a cluster's nodes, or the trace of a simulated run, side by side.

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;
use rustix::termios::tcgetwinsize;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cluster::sign::local_dir;
use synod_trace::{Clock, Columns, Mark, Topic, Trace, Wish, logs_in, span};

/// Polling interval for files that may still grow.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The page width if the output is not a terminal.
const USUAL_WIDTH: usize = 160;

/// Shown below the help.
const LEVELS: &str = "\
Nodes tell who leads, who is connected, and what ails them. Started with SYNOD_LOG=debug in their
environment (`SYNOD_LOG=debug synod up`) they also tell each message, record and event, in the words
of the simulator; with SYNOD_LOG=trace each timer too. That costs speed, and shows the beginning of
what clients write.

  synod log --topics votes,leader         who voted for whom
  synod log --last 30s --follow           what happens now
  synod sim run --seed 7 --trace | synod log -";

/// Printed if no entry is shown.
const SILENT: &str = "nothing of that was told; messages, records and events are if the nodes are started \
                      with SYNOD_LOG=debug";

#[derive(Args, Debug)]
#[command(after_help = LEVELS)]
pub(crate) struct LogArgs {
    /// Logs of nodes, directories with `nodeN.log`, a simulation's trace, or `-` for standard input [default:
    /// the local cluster]
    #[arg(value_name = "DIR|FILE")]
    from: Vec<PathBuf>,
    /// Show only this [default: all but heartbeats and timers]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "TOPICS")]
    topics: Vec<Topic>,
    /// Leave this out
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
    /// Begin here: 12.5 or 2m after the beginning, 19:21:42 by the nodes' clocks (UTC), or
    /// 2026-12-18T19:21:42Z
    #[arg(long, value_name = "TIME")]
    since: Option<Mark>,
    /// End here
    #[arg(long, value_name = "TIME")]
    until: Option<Mark>,
    /// Show only the last 30s, 10m or 2h
    #[arg(long, value_name = "LENGTH", value_parser = span::parse, conflicts_with = "since")]
    last: Option<Duration>,
    /// Keep printing new entries until Ctrl-C
    #[arg(long, short, conflicts_with = "until")]
    follow: bool,
    /// Print the time of day (UTC), not the seconds since the beginning
    #[arg(long)]
    absolute: bool,
    /// Width in characters [default: that of the terminal]
    #[arg(long, value_name = "LETTERS")]
    width: Option<usize>,
    /// Print one JSON object per entry, for programs
    #[arg(long)]
    json: bool,
}

/// The name of a column.
fn node(text: &str) -> std::result::Result<String, String> {
    let is_id = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    Ok(if is_id { format!("n{text}") } else { text.to_owned() })
}

pub(crate) fn run(args: &LogArgs) -> Result<Exit> {
    show(args).map_err(|failure| failure.in_json(args.json))
}

fn show(args: &LogArgs) -> Result<Exit> {
    let wish = Wish {
        topics: args.topics.clone(),
        not: args.not.clone(),
        nodes: args.nodes.clone(),
        since: args.since,
        until: args.until,
        last: args.last,
        follow: args.follow,
    };
    let trace = Trace::open(&files(&args.from)?, wish).map_err(Failure::usage)?;
    tell(args, trace)
}

/// The files that are meant.
fn files(from: &[PathBuf]) -> Result<Vec<PathBuf>> {
    if from.is_empty() {
        let what = "no cluster is running here; name the directory of one, or files";
        let dir = local_dir().ok_or_else(|| Failure::usage(what))?;
        return logs_in(&dir).map_err(Failure::usage);
    }
    let mut files = Vec::new();
    for path in from {
        if path.is_dir() {
            files.extend(logs_in(path).map_err(Failure::usage)?);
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
    let width = terminal.map_or(USUAL_WIDTH, |size| size.ws_col.into());
    let height = terminal.map(|size| size.ws_row.into());
    Columns::new(clock, args.width.unwrap_or(width), height)
}

/// Prints the selected entries until they end or the output is closed.
fn tell(args: &LogArgs, mut trace: Trace) -> Result<Exit> {
    let mut columns = page(args, &trace);
    trace.nodes().map_err(Failure::usage)?.iter().for_each(|node| columns.seat(node));
    let mut out = io::BufWriter::new(anstream::stdout().lock());
    let (mut page, mut is_silent) = (String::new(), true);
    let told = loop {
        let Some(entry) = trace.next().map_err(Failure::usage)? else {
            let flushed = out.flush();
            if flushed.is_err() || !trace.may_grow() {
                break flushed;
            }
            thread::sleep(LOOK_EVERY);
            continue;
        };
        is_silent = false;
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
    match told {
        // A broken pipe only means that the reader has exited.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let what = format!("what nodes told could not be written: {error}");
            return Err(Failure::new(Exit::Untold, what));
        }
        Ok(()) if is_silent => note!("{SILENT}"),
        Ok(()) | Err(_) => {}
    }
    Ok(Exit::Done)
}
