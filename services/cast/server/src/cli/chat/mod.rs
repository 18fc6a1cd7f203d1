//! `synod chat`: a terminal chat with ordered delivery over an unreliable network.
//! [`crate::chat`] does the ordering; this module reads and prints lines.

mod demo;
mod lines;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::chat::{Chat, Plan, Report, Shown, Update};
use crate::{Config, Error, Faults, JoinOptions, KeyFile};
use clap::Args;
use serde_json::json;
use synod_cli::access::AccessArgs;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::input::read_bytes;
use synod_cli::interrupt::Stop;
use synod_cli::output::{escape_for_terminal, make_nonblocking, print_json, start_logging};
use synod_cli::{LogFormat, backlog, block_on, note, outln};

use self::lines::Lines;

/// While this much output waits for its reader, no further lines are taken from the group.
const MAX_BACKLOG_BYTES: usize = 256 << 10;

/// Interval between checks of a backlog.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(5);

/// After an interrupt, the process ends once its reader has taken nothing for this long.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

const USAGE: &str = "\
synod chat PROCESS_ID [DELAY [DROP_RATE]] [--config FILE] [--key-file FILE]
       synod chat --demo N [DELAY DROP_RATE]";

const EXAMPLES: &str = "\
Example (run each line in its own terminal, then type):
  synod chat 0
  synod chat 1
  synod chat 2 200ms 0.3    # with delay and loss

Commands while chatting:
  /who    list the members
  /quit   leave, as at the end of input
  Any other line is sent to all members, including you. `//who` sends `/who`.

The configuration file lists the processes and the delivery order. It is TOML, or a Python file that
assigns the same keys to a dictionary `config`, which is parsed but never run:
  ordering = \"total\"        # causal, total, fifo, none
  hosts = [\"127.0.0.1:16400\", \"127.0.0.1:16401\"]
  multicast = \"239.255.77.72:7472\"    # optional
  silence_ms = 2000         # timeout after which a silent member is removed";

/// The arguments of `synod chat`. They are parsed here instead of by clap, so that every error
/// prints the usage.
#[derive(Args, Debug)]
#[command(override_usage = USAGE, after_help = EXAMPLES)]
pub struct ChatArgs {
    /// This process's index in the list of hosts, from 0
    #[arg(allow_hyphen_values = true)]
    process_id: Option<String>,
    /// Mean of a random delay of each datagram, such as 200ms or 0.2 [default: 0]
    #[arg(allow_hyphen_values = true)]
    delay: Option<String>,
    /// Share of datagrams to drop on purpose: from 0 to less than 1 [default: 0]
    #[arg(allow_hyphen_values = true)]
    drop_rate: Option<String>,
    /// The file with the hosts and the delivery order [default: six processes, 127.0.0.1:16400 to
    /// 16405, in causal order]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The group's key, from `synod key create`. It encrypts all traffic, and admits only those who
    /// have it. An address beyond loopback needs it, or --insecure
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArgs,
    /// Run N processes with automatic messages, by default with DELAY 0.2 and DROP_RATE 0.3
    #[arg(long, value_name = "N")]
    demo: Option<String>,
    /// Exit if the reader of the output takes nothing for this long [default: only warn]
    #[arg(long, value_name = "DURATION", conflicts_with = "demo", value_parser = synod_io::duration::parse_nonzero)]
    stall_timeout: Option<Duration>,
    /// Print one JSON object per line, for programs
    #[arg(long)]
    json: bool,
}

pub fn run(args: &ChatArgs, log_format: LogFormat) -> Result<Exit> {
    start_logging(log_format, "warn")?;
    let run = async {
        args.access.install()?;
        match &args.demo {
            Some(count) => demo::run(args, count).await,
            None => talk(args).await,
        }
    };
    block_on(run).map_err(|failure| failure.in_json(args.json))
}

impl ChatArgs {
    fn options(&self) -> Result<JoinOptions> {
        Ok(JoinOptions {
            key: self.key_file.as_ref().map(KeyFile::open).transpose().map_err(Failure::usage)?,
        })
    }
}

async fn talk(args: &ChatArgs) -> Result<Exit> {
    let Some(id) = &args.process_id else {
        let what = "PROCESS_ID is missing: run `synod chat 0` here, and `synod chat 1` in another terminal";
        return Err(usage_error(what));
    };
    let [delay, drop_rate] =
        [&args.delay, &args.drop_rate].map(|word| word.as_deref().unwrap_or("0"));
    let member = id.parse::<usize>();
    let member = member.map_err(|_| {
        usage_error(format!(
            "PROCESS_ID must be a number from 0 on, not {id:?}; `synod chat 0` sends the lines \
             that you type, and has no further commands"
        ))
    })?;
    let faults = faults(delay, drop_rate)?;
    let plan = plan(args.config.as_deref())?;
    let count = plan.hosts.len();
    if member >= count {
        let what = format!("there is no process {member}: there are {count}, numbered from 0");
        return Err(usage_error(what));
    }
    let mut config = Config::new(member, plan.hosts);
    (config.multicast, config.faults) = (plan.multicast, faults);
    config.silence = plan.silence.unwrap_or(config.silence);
    let mut chat = Chat::join(plan.ordering, config, &args.options()?).map_err(failure)?;
    note!("process {member} of {count}, {} order; /who, /quit", plan.ordering);

    // A process that is blocked in a write could neither report that nor be interrupted.
    make_nonblocking()?;
    let mut stop = Stop::listen()?;
    let interrupted = async {
        stop.requested().await;
        while backlog::stalled_for() < STOP_TIMEOUT {
            tokio::time::sleep(BACKLOG_INTERVAL).await;
        }
    };
    let printed = async {
        let ended = take_part(&mut chat, args.json).await;
        while backlog::bytes() > 0 {
            tokio::time::sleep(BACKLOG_INTERVAL).await;
        }
        ended
    };
    tokio::select! {
        ended = printed => ended,
        failure = backlog::stalled(args.stall_timeout) => Err(failure),
        () = interrupted => {
            let what = "lines are lost, because the reader of standard output did not take them";
            Err(Failure::new(Exit::Untold, what))
        }
    }
}

/// Exchanges lines until this process leaves, and prints its report.
async fn take_part(chat: &mut Chat, json: bool) -> Result<Exit> {
    let mut lines = Lines::read()?;
    let Counts { earlier, refused } = exchange_lines(chat, &mut lines, json).await?;
    let report = chat.report();
    if json {
        print_json(&as_json(&report, earlier, chat.missed_lines()));
    } else if earlier > 0 {
        outln!("{report}; {earlier} earlier lines were shown outside any order");
    } else {
        outln!("{report}");
    }
    if chat.is_cut_off() && report.sent > 0 {
        let what = "other processes answered but could not be joined: the lines reached nobody";
        return Err(Failure::new(Exit::Unreachable, what));
    }
    if report.broken.is_some() {
        return Ok(Exit::Violation);
    }

    // A script sees only the exit code, so 0 must mean that all its lines were sent.
    lines.finish()?;
    if refused > 0 {
        return Err(Failure::new(Exit::NotDone, format!("lines that were not sent: {refused}")));
    }
    Ok(Exit::Done)
}

/// The numbers of lines that the chat's report leaves out.
#[derive(Default)]
struct Counts {
    /// Lines that were said before this process joined.
    earlier: u64,
    /// Typed lines that were not sent.
    refused: u64,
}

/// Sends typed lines and prints delivered ones until this process leaves.
async fn exchange_lines(chat: &mut Chat, lines: &mut Lines, json: bool) -> Result<Counts> {
    let mut stop = Stop::listen()?;
    let mut counts = Counts::default();
    let (mut has_more, mut has_met) = (true, false);
    loop {
        // The output queue drops lines when it is full. Waiting here slows the group down instead.
        let can_print = backlog::bytes() < MAX_BACKLOG_BYTES;
        tokio::select! {
            () = tokio::time::sleep(BACKLOG_INTERVAL), if !can_print => {}
            line = lines.next(), if can_print && has_more && chat.has_room() => match line.as_deref() {
                Some("/who") => show_who(chat, json),
                Some("/quit") | None => {
                    has_more = false;
                    chat.leave();
                }
                Some(line) if line.starts_with("//") => chat.send_line(&line[1..]),
                Some(line) => chat.send_line(line),
            },
            update = chat.next_update(), if can_print => match update.map_err(failure)? {
                Some(Update::Shown(event)) => {
                    counts.earlier += u64::from(matches!(event, Shown::Earlier { .. }));
                    counts.refused += u64::from(matches!(event, Shown::Refused(_)));
                    has_met |= matches!(event, Shown::Changed { .. });
                    show(&event, json);
                }
                Some(Update::Missed { by, lines }) => show_missed(by, lines, json),
                None => break,
            },
            () = stop.requested() => {
                if !has_more {
                    // A second interrupt, or one after the end of input: stop waiting for the
                    // others.
                    break;
                }
                has_more = false;
                chat.leave();
            }
        }
    }
    if !has_met && let Some(mismatch) = chat.key_mismatch() {
        return Err(Failure::new(
            Exit::Unreachable,
            format!("this process could not join the chat: {mismatch}"),
        ));
    }
    if !has_met && chat.report().sent > 0 {
        note!("no other process was here: nobody else saw these lines");
    }
    Ok(counts)
}

fn show_missed(by: usize, lines: u64, json: bool) {
    if json {
        print_json(&json!({ "event": "missed", "by": by, "lines": lines }));
    } else {
        note!("missed {lines} lines of {by} while cut off");
    }
}

fn show_who(chat: &Chat, json: bool) {
    let here: Vec<_> = chat.here().collect();
    if json {
        print_json(&json!({ "event": "who", "here": here }));
    } else {
        note!("here: {}", list(&here));
    }
}

/// Prints an event: lines to standard output, membership changes to standard error.
fn show(event: &Shown, json: bool) {
    if json {
        return print_json(&match event {
            Shown::Line { by, text } => json!({ "event": "said", "by": by, "text": text }),
            Shown::Earlier { by, text } => json!({ "event": "earlier", "by": by, "text": text }),
            Shown::Changed { came, went } => {
                json!({ "event": "changed", "came": came, "went": went })
            }
            Shown::Slow(member) => json!({ "event": "slow", "process": member }),
            Shown::Refused(why) => json!({ "event": "refused", "why": why.to_string() }),
        });
    }
    match event {
        Shown::Line { by, text } => {
            outln!("{by} says: {}", String::from_utf8_lossy(&escape_for_terminal(text.as_bytes())));
        }
        Shown::Earlier { by, text } => {
            outln!(
                "{by} said earlier: {}",
                String::from_utf8_lossy(&escape_for_terminal(text.as_bytes()))
            );
        }
        Shown::Changed { came, went } => {
            let is_one = |all: &[usize]| if all.len() == 1 { "is" } else { "are" };
            if !came.is_empty() {
                note!("{} {} here", list(came), is_one(came));
            }
            if !went.is_empty() {
                note!("{} {} gone", list(went), is_one(went));
            }
        }
        Shown::Slow(member) => note!("the others wait for {member}"),
        Shown::Refused(why) => note!("not sent: {why}"),
    }
}

fn list(all: &[usize]) -> String {
    all.iter().map(usize::to_string).collect::<Vec<_>>().join(", ")
}

fn as_json(report: &Report, earlier: u64, missed: u64) -> serde_json::Value {
    let counts = &report.counts;
    json!({
        "event": "report",
        "sent": report.sent,
        "delivered": report.delivered,
        "earlier": earlier,
        "missed": missed,
        "repaired": counts.messages.repaired,
        "datagrams": counts.sent + counts.lost,
        "dropped": counts.lost + counts.overrun,
        "order": report.order,
        "held": report.broken.is_none(),
        "broken": report.broken,
    })
}

fn plan(path: Option<&Path>) -> Result<Plan> {
    let Some(path) = path else { return Ok(Plan::default()) };
    let refused = |why| Failure::usage(format!("{}: {why}; nothing was sent", path.display()));
    Plan::read(&read_bytes(path)?).map_err(refused)
}

fn faults(delay: &str, drop_rate: &str) -> Result<Faults> {
    let number = |text: &str| text.parse::<f64>().ok().filter(|number| *number >= 0.0);
    let with_unit = || synod_io::duration::parse(delay).ok().map(|delay| delay.as_secs_f64());
    let seconds = number(delay).or_else(with_unit).filter(|seconds| *seconds <= 3_600.0);
    let Some(seconds) = seconds else {
        return Err(usage_error(format!(
            "DELAY must be at most an hour, such as 200ms or 0.2, not {delay:?}"
        )));
    };
    let Some(rate) = number(drop_rate).filter(|rate| *rate < 1.0) else {
        return Err(usage_error(format!(
            "DROP_RATE must be from 0 to less than 1, not {drop_rate:?}"
        )));
    };
    let drop_per_million = (rate * 1e6).min(999_999.0) as u32;
    Ok(Faults { delay: Duration::from_secs_f64(seconds), drop_per_million })
}

/// A usage error, with the usage text.
fn usage_error(what: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{what}\n\nUsage: {USAGE}\n\nFor more, try 'synod chat --help'."))
}

fn failure(error: Error) -> Failure {
    let exit = match &error {
        Error::Nobody { .. } | Error::TooMany(_) | Error::Twice(..) => Exit::Usage,
        Error::Unknown { .. } | Error::Listen { .. } | Error::Join { .. } | Error::Taken { .. } => {
            Exit::Address
        }
        Error::Io(error) if error.kind() == ErrorKind::InvalidInput => Exit::Usage,
        Error::Io(_) => Exit::Fatal,
    };
    Failure::new(exit, error)
}
