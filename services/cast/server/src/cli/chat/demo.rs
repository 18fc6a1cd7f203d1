//! `synod chat --demo`: several chat members in one terminal, with a column for each member's
//! deliveries.

use std::collections::VecDeque;
use std::net::UdpSocket;
use std::time::Duration;

use crate::chat::{Chat, Report, Shown};
use crate::{Config, Order};
use synod_cli::exit::{Exit, Result};
use synod_cli::interrupt::Stop;
use synod_cli::output::{cannot_start, escape_for_terminal};
use synod_cli::{note, outln};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::lines::Lines;
use super::{ChatArgs, failure, faults, plan, usage_error};

/// Maximum number of members. More columns would not fit on a screen.
const MAX_COUNT: usize = 9;

/// Width of a column, in characters.
const WIDTH: usize = 14;

/// The lines that each member sends automatically.
const SENTENCES: [&str; 2] = ["hello", "who else?"];

/// Interval between automatic lines.
const PAUSE: Duration = Duration::from_millis(100);

/// A long failure timeout. No member crashes alone here, and a dropped member would miss lines that
/// the demo waits for.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(3);

enum MemberEvent {
    Shown(usize, Shown),
    Ended(usize, Result<Report>),
}

pub(super) async fn run(args: &ChatArgs, count: &str) -> Result<Exit> {
    let count = count.parse::<usize>().ok().filter(|count| (2..=MAX_COUNT).contains(count));
    let count =
        count.ok_or_else(|| usage_error(format!("--demo shows 2 to {MAX_COUNT} processes")))?;
    let words = [&args.process_id, &args.delay, &args.drop_rate].map(Option::as_deref);
    let faults = match words {
        [None, None, None] => faults("0.2", "0.3")?,
        [Some(delay), Some(drop_rate), None] | [Some(_), Some(delay), Some(drop_rate)] => {
            faults(delay, drop_rate)?
        }
        _ => return Err(usage_error("--demo takes DELAY and DROP_RATE, or neither")),
    };
    // Default to total order, which is the easiest to see in the columns.
    let order = match &args.config {
        Some(path) => plan(Some(path))?.ordering,
        None => Order::Total,
    };
    let options = args.options()?;
    let hosts = free_hosts(count).map_err(|error| cannot_start(&error))?;
    let (events_out, mut events) = mpsc::channel(64);
    let mut inputs = Vec::new();
    for member in 0..count {
        let mut config = Config::new(member, hosts.clone());
        (config.faults, config.silence) = (faults, FAILURE_TIMEOUT);
        let (lines, typed) = mpsc::channel(16);
        inputs.push(lines);
        tokio::spawn(run_member(
            Chat::join(order, config, &options).map_err(failure)?,
            typed,
            events_out.clone(),
        ));
    }
    drop(events_out);
    note!(
        "{count} processes, {order} order; the processes take turns to send the lines that you type; /quit"
    );
    outln!("{}", row((0..count).map(|member| member.to_string())));
    let reports = show(&mut events, inputs).await?;
    let mut exit = Exit::Done;
    for (member, (report, _)) in reports.iter().enumerate() {
        outln!("{member}: {report}");
        if report.broken.is_some() {
            exit = Exit::Violation;
        }
    }
    let is_same = reports.iter().all(|(_, seen)| *seen == reports[0].1);
    if order == Order::Total && is_same {
        outln!("all {count} saw the same {} messages in the same order", reports[0].1.len());
    }
    Ok(exit)
}

/// Runs the chat until input ends. Returns each member's report and delivered lines.
async fn show(
    events: &mut mpsc::Receiver<MemberEvent>,
    mut inputs: Vec<mpsc::Sender<String>>,
) -> Result<Vec<(Report, Vec<String>)>> {
    let count = inputs.len();
    let (mut lines, mut stop) = (Lines::read()?, Stop::listen()?);
    let mut here = vec![1; count];
    let mut seen = vec![Vec::new(); count];
    let mut reports = vec![Report::default(); count];
    let sentences = SENTENCES.iter().flat_map(|text| (0..count).map(move |by| (by, *text)));
    let mut sentences: VecDeque<_> = sentences.collect();
    let (mut automatic, mut next, mut ended, mut has_more) = (0, 0, 0, true);
    while ended < count {
        // A member that leaves receives nothing more, so none leaves before all have every line.
        if !has_more && seen.iter().all(|seen| seen.len() == next + automatic) {
            inputs.clear();
        }
        let is_complete = here.iter().all(|here| *here == count);
        // Waiting for room could deadlock: a member accepts no lines while its events are not read.
        let reads = has_more && sentences.is_empty() && inputs[next % count].capacity() > 0;
        tokio::select! {
            event = events.recv() => match event {
                Some(MemberEvent::Shown(member, Shown::Line { by, text })) => {
                    let text = format!("{by}: {}", String::from_utf8_lossy(&escape_for_terminal(text.as_bytes())));
                    outln!("{}", row(vec![String::new(); member].into_iter().chain([text.clone()])));
                    seen[member].push(text);
                }
                Some(MemberEvent::Shown(member, Shown::Changed { came, went })) => {
                    here[member] = here[member] + came.len() - went.len();
                }
                Some(MemberEvent::Shown(..)) => {}
                Some(MemberEvent::Ended(member, report)) => {
                    reports[member] = report?;
                    ended += 1;
                }
                None => break,
            },
            () = sleep(PAUSE), if is_complete && !sentences.is_empty() => {
                if let Some((by, text)) = sentences.pop_front() {
                    automatic += 1;
                    inputs[by].send(text.to_owned()).await.ok();
                }
            }
            // Read typed lines only after the automatic ones.
            line = lines.next(), if reads => match line.as_deref() {
                None | Some("/quit") => has_more = false,
                Some(line) => {
                    inputs[next % count].send(line.to_owned()).await.ok();
                    next += 1;
                }
            },
            () = stop.requested() => {
                has_more = false;
                sentences.clear();
                inputs.clear();
            }
        }
    }
    lines.finish()?;
    Ok(reports.into_iter().zip(seen).collect())
}

/// Runs one member: sends the lines from `typed`, and leaves when that channel closes.
async fn run_member(
    mut chat: Chat,
    mut typed: mpsc::Receiver<String>,
    events_out: mpsc::Sender<MemberEvent>,
) {
    let me = chat.here().next().unwrap_or_default();
    let mut has_more = true;
    let ended = loop {
        let event = tokio::select! {
            line = typed.recv(), if has_more && chat.has_room() => {
                match line {
                    Some(line) => chat.send_line(line),
                    None => {
                        has_more = false;
                        chat.leave();
                    }
                }
                continue;
            }
            event = chat.next() => event,
        };
        match event {
            // Sending fails only if the display has ended.
            Ok(Some(shown)) => drop(events_out.send(MemberEvent::Shown(me, shown)).await),
            Ok(None) => break Ok(chat.report()),
            Err(error) => break Err(failure(error)),
        }
    };
    events_out.send(MemberEvent::Ended(me, ended)).await.ok();
}

/// Cells of a row, each as wide as a column.
fn row(cells: impl Iterator<Item = String>) -> String {
    let cell =
        |text: String| format!("{:WIDTH$}", text.chars().take(WIDTH - 1).collect::<String>());
    cells.map(cell).collect::<String>().trim_end().to_owned()
}

/// Finds unused UDP addresses on loopback.
fn free_hosts(count: usize) -> std::io::Result<Vec<String>> {
    let sockets = (0..count).map(|_| UdpSocket::bind(("127.0.0.1", 0)));
    let sockets = sockets.collect::<std::io::Result<Vec<_>>>()?;
    sockets.iter().map(|socket| Ok(socket.local_addr()?.to_string())).collect()
}
