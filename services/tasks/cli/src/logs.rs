//! `logs`: copies the output of tasks, and explains their last failure.

mod stamps;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::output::{bytes_as_json, escape_for_terminal, is_lost, write_raw};
use synod_tasks_client::api::{Overview, Task};
use synod_tasks_client::http::Ask;
use synod_tasks_client::link::Stamp;
use synod_tasks_core::State;
use tokio::time::Instant;

pub(crate) use self::stamps::parse_since;
use crate::apps::{EXPLAIN_AFTER, explanation, latest, pause};
use crate::args::Logs;
use crate::master::{Answer, Master, escape};
use crate::show::{age, optional, print_json, text};

const STREAMS: [&str; 2] = ["stdout", "stderr"];
/// Number of bytes, and of lines among them, that are shown from each log of a failed task.
const TAIL_BYTES: i64 = 4_096;
const TAIL_LINES: usize = 15;
/// Time for which the failure of a replaced task is mentioned. A crash loop repeats sooner.
const RECENT_S: u64 = 300;

/// Prints the output of an app or a task. Fails if none of it could be read.
pub(crate) async fn logs(master: &mut Master, mut args: Logs, json: bool) -> Result<Exit> {
    let name = args.name.clone();
    let overview = master.overview(Some(&name)).await?;
    let failed = last_failed(&overview);
    if args.failed {
        let none = || Failure::new(Exit::No, format!("the master knows no failed task of {name}"));
        args.name = failed.ok_or_else(none)?.id.to_string();
    }

    // In a crash loop, the latest task has often printed nothing yet. Its predecessor is described
    // on standard error, so that standard output has only the bytes of the latest one.
    let is_printed =
        |task: &&Task| args.failed || latest(&overview).iter().any(|own| own.id == task.id);
    if let Some(task) = failed.filter(|task| !is_printed(task) && is_current(&overview, task)) {
        note!("{}", describe_end(task));
        for line in last_lines(master, task).await {
            note!("{line}");
        }
        note!("`synod tasks logs {name} --failed` prints all of that; the latest output follows");
    }

    // The output does not show a kill, or a program that could not be started. The reason comes
    // last, where it is seen, unless the output may never end.
    let mut reason = failed.filter(is_printed).map(describe_end);
    if let Some(reason) = reason.take_if(|_| args.follow) {
        note!("{reason}");
    }
    let is_unread = copy(master, &args, json).await?.is_unread;
    if let Some(reason) = reason {
        note!("{reason}");
    }
    match is_unread {
        true => Err(Failure::new(Exit::NotDone, format!("no log of {name} could be read"))),
        false => Ok(Exit::Done),
    }
}

/// The task that failed last, as far as the master remembers.
fn last_failed(overview: &Overview) -> Option<&Task> {
    let is_service =
        overview.apps.first().is_some_and(|app| !app.is_over && app.schedule.is_none());
    let has_failed = |task: &&Task| match task.state {
        State::Failed | State::Error => true,
        State::Killed => task.reason.as_deref() == Some("REASON_TASK_HEALTH_CHECK_STATUS_UPDATED"),
        // A program that exits with 0 again and again is in a crash loop too.
        State::Finished => is_service && !task.is_latest,
        _ => false,
    };
    // Ages are whole seconds. Among equal ones, the master lists the latest end first.
    overview.tasks.iter().filter(has_failed).min_by_key(|task| task.age_s)
}

/// Whether the failure of a replaced task may still explain the state of its app.
fn is_current(overview: &Overview, failed: &Task) -> bool {
    failed.age_s < RECENT_S && latest(overview).iter().any(|task| !task.has_ended)
}

fn describe_end(task: &Task) -> String {
    let message = optional(task.message.as_ref());
    format!("{} ended {} ago: {message}", text(&task.id), age(task.age_s))
}

/// The last lines of a task's logs, with headings, for a message about its failure.
pub(crate) async fn last_lines(master: &mut Master, task: &Task) -> Vec<String> {
    let (id, mut lines) = (text(&task.id), Vec::new());
    for file in STREAMS {
        let tail = master.read(&log_route(task, file, -TAIL_BYTES)).await.unwrap_or_default();
        let tail = String::from_utf8_lossy(&tail);
        let skipped = tail.lines().count().saturating_sub(TAIL_LINES);
        lines.extend((!tail.is_empty()).then(|| format!("last lines of {file} of {id}:")));
        lines.extend(tail.lines().skip(skipped).map(|line| format!("  {}", text(line))));
    }
    lines
}

pub(crate) struct Copied {
    /// The last overview.
    pub(crate) overview: Overview,
    /// Whether there are tasks, and no agent has answered for any of them.
    is_unread: bool,
}

/// The part of one log that has been printed.
#[derive(Default)]
struct Position {
    offset: u64,
    /// Whether the offset is at or after the time of `--since`.
    has_skipped: bool,
    /// Whether the last byte was no line end.
    is_in_line: bool,
}

/// Copies the tasks' stdout and stderr to the matching streams.
pub(crate) async fn copy(master: &mut Master, args: &Logs, json: bool) -> Result<Copied> {
    let (name, begin) = (&args.name, Instant::now());
    let mut positions = BTreeMap::<_, Position>::new();
    let mut tail = args.tail;
    let mut last_id = String::new();
    let (mut is_explained, mut has_read) = (false, false);
    loop {
        let overview = master.overview(Some(name)).await?;
        let (tasks, app) = (latest(&overview), overview.apps.first());
        if tasks.is_empty() && app.is_none() {
            return Err(Failure::new(Exit::No, format!("there is no app or task {name}")));
        }
        let is_last = !args.follow
            || app.map_or_else(|| tasks.iter().all(|task| task.has_ended), |app| app.is_over);
        if tasks.is_empty() && !is_explained && begin.elapsed() > EXPLAIN_AFTER {
            is_explained = true;
            note!("{}", explanation(master, name).await?);
        }

        for (task, file) in tasks.iter().flat_map(|task| STREAMS.map(|file| (*task, file))) {
            let id = text(&task.id);
            let position = positions.entry((task.container.clone(), file)).or_default();
            if let Some(lines) = tail {
                position.offset = start_of_tail(master, task, file, lines).await.unwrap_or(0);
            }
            let mut log = Log { master, task, file, is_last };
            while let Some((bytes, stamps)) = log.next(args, position).await? {
                has_read = true;
                if bytes.is_empty() {
                    break;
                }
                if !json && tasks.len() > 1 && std::mem::replace(&mut last_id, id.clone()) != id {
                    note!("== {id}");
                }
                log.print(&bytes, stamps.as_deref(), position, json);
            }
        }

        // Tasks that start later are printed whole.
        tail = None;
        if is_last || is_lost() {
            let is_unread = !has_read && !tasks.is_empty();
            return Ok(Copied { overview, is_unread });
        }
        pause(begin).await;
    }
}

/// A line of `--json`.
#[derive(Serialize)]
struct Record<'a> {
    task: &'a str,
    stream: &'a str,
    data: Value,
    /// Absent without `--timestamps`, and null if the time is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<Option<String>>,
}

/// A task's stdout or stderr, during one poll.
struct Log<'a> {
    master: &'a mut Master,
    task: &'a Task,
    file: &'static str,
    /// Whether no further poll follows.
    is_last: bool,
}

impl Log<'_> {
    /// The next piece, with its stamps if `args` asks for them. The piece is empty at the log's end,
    /// and `None` if the log cannot be read.
    async fn next(
        &mut self,
        args: &Logs,
        position: &mut Position,
    ) -> Result<Option<(Vec<u8>, Option<Vec<Stamp>>)>> {
        let (id, file) = (text(&self.task.id), self.file);
        let (bytes, next) = loop {
            let route = log_route(self.task, file, position.offset);
            let Some(Answer { bytes, next: Some(next) }) = self.read(&route).await else {
                return Ok(None);
            };
            // The times are asked only about a log that has output, so their failure is final.
            let Some(since) = args.since.filter(|_| !position.has_skipped && !bytes.is_empty())
            else {
                break (bytes, next);
            };
            position.offset = self.times(position.offset, since).await?.0;
            position.has_skipped = true;
        };

        let start = next - bytes.len() as u64;
        if start > position.offset {
            let dropped = start - position.offset;
            note!("{file} of {id}: {dropped} older bytes were dropped from the log");
        }
        position.offset = next;
        let stamps = match args.timestamps && !bytes.is_empty() {
            true => Some(self.times(start, Timestamp::UNIX_EPOCH).await?.1),
            false => None,
        };
        Ok(Some((bytes, stamps)))
    }

    /// On the last poll, waits for the agent, which may only be registering with a new master.
    async fn read(&mut self, route: &str) -> Option<Answer> {
        if !self.is_last {
            return self.master.ask(route, Ask::Get).await.ok();
        }
        let (id, file) = (text(&self.task.id), self.file);
        self.insist(route).await.inspect_err(|error| note!("{file} of {id}: {}", error.what)).ok()
    }

    /// Repeats a request while the task's agent is expected back.
    async fn insist(&mut self, route: &str) -> Result<Answer> {
        let begin = Instant::now();
        let is_away = matches!(self.task.state, State::Unreachable | State::GoneByOperator);
        loop {
            match self.master.ask(route, Ask::Get).await {
                Err(failure)
                    if failure.exit == Exit::NotDone
                        && !is_away
                        && begin.elapsed() < self.master.timeout =>
                {
                    pause(begin).await;
                }
                answer => return answer,
            }
        }
    }

    /// The offset of the first output at or after both `offset` and `since`, and the stamps of the
    /// piece that begins there.
    async fn times(&mut self, offset: u64, since: Timestamp) -> Result<(u64, Vec<Stamp>)> {
        let (id, file) = (text(&self.task.id), self.file);
        let fail = |why: String| Failure::new(Exit::NotDone, format!("{file} of {id}: {why}"));
        let query = log_query(self.task, file, offset);
        let route = format!("times?{query}&since_ms={}", since.as_millisecond().max(0));
        let Answer { bytes, next } = self.insist(&route).await.map_err(|error| fail(error.what))?;
        let stamps = serde_json::from_slice(&bytes).map_err(|error| fail(error.to_string()))?;
        Ok((next.unwrap_or(offset), stamps))
    }

    /// Prints the piece that ends at `position`.
    fn print(&self, bytes: &[u8], stamps: Option<&[Stamp]>, position: &mut Position, json: bool) {
        let record = |bytes: &[u8], time| Record {
            task: &self.task.id,
            stream: self.file,
            data: bytes_as_json(bytes),
            time,
        };
        let Some(stamps) = stamps else {
            return if json { print_json(&record(bytes, None)) } else { write(self.file, bytes) };
        };

        let mut stamped = Vec::new();
        for (time, line) in stamps::lines(bytes, position.offset - bytes.len() as u64, stamps) {
            if json {
                print_json(&record(line, Some(time)));
                continue;
            }
            if !position.is_in_line {
                stamped.extend(format!("{} ", time.as_deref().unwrap_or("-")).bytes());
            }
            stamped.extend(line);
            position.is_in_line = !line.ends_with(b"\n");
        }
        write(self.file, &stamped);
    }
}

/// The offset at which the last `lines` of a log begin. The log is read backwards, so the cost does not
/// depend on its length.
async fn start_of_tail(master: &mut Master, task: &Task, file: &str, lines: u32) -> Option<u64> {
    const STEP_BYTES: u64 = 64 << 10;
    let end = master.ask(&log_route(task, file, i64::MAX), Ask::Get).await.ok()?.next?;
    if lines == 0 {
        return Some(end);
    }

    // The line end of the last line begins no further one.
    let (mut until, mut missing) = (end.saturating_sub(1), lines);
    while until > 0 {
        let from = until.saturating_sub(STEP_BYTES);
        let Answer { bytes, next } =
            master.ask(&log_route(task, file, from), Ask::Get).await.ok()?;
        let start = next? - bytes.len() as u64;
        for (offset, _) in (start..until)
            .zip(&bytes)
            .filter(|(_, byte)| **byte == b'\n')
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            missing -= 1;
            if missing == 0 {
                return Some(offset + 1);
            }
        }
        if start > from {
            // The older output was dropped.
            return Some(start);
        }
        until = from;
    }
    Some(0)
}

/// The route of a task's log. A negative offset counts from its end.
fn log_route(task: &Task, file: &str, offset: impl Display) -> String {
    format!("log?{}", log_query(task, file, offset))
}

fn log_query(task: &Task, file: &str, offset: impl Display) -> String {
    let (agent, container) = (escape(&task.agent), escape(&task.container));
    format!("agent={agent}&container={container}&file={file}&offset={offset}")
}

fn write(file: &str, bytes: &[u8]) {
    // Errors in writing to standard error are ignored.
    match file {
        "stdout" => write_raw(&escape_for_terminal(bytes)),
        _ => drop(std::io::stderr().write_all(&escape_for_terminal(bytes))),
    }
    std::io::stdout().flush().ok();
}
