//! Runs one step of a job in a child process, which has its own process group.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use synod_io::process::{Child, describe_exit};
use synod_io::task::spawn_blocking;
use synod_mapreduce_client::step::{ARGUMENTS, Order, TIMEOUT_EXIT_CODE, Update};
use synod_mapreduce_core::cluster::StepId;
use synod_mapreduce_core::{Failure, Output};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot};

use super::Event;

/// Size of the end of an attempt's log that is reported.
const LOG_BYTES: u64 = 8 << 10;
/// Maximum size of the reason of a failure.
const MAX_REASON_BYTES: usize = 4 << 10;
/// Maximum size of the names of an attempt's counters. They are stored in the replicated log.
const MAX_COUNTER_BYTES: usize = 64 << 10;

/// Runs a step until it ends or the sender of `killed` is dropped. Keeps only the output of maps.
pub(super) async fn run(order: Order, killed: oneshot::Receiver<()>, events: mpsc::Sender<Event>) {
    let id @ (job, step) = order.assignment.id;
    let attempt = match step {
        StepId::Attempt(attempt) => Some(attempt),
        StepId::Finish(_) => None,
    };
    let log_path = attempt.map(|attempt| order.scratch.log(job, attempt));
    let result = tokio::select! {
        biased;
        _ = killed => None,
        result = execute(&order, log_path.as_deref(), &events) => Some(result.unwrap_or_else(|error| {
            let why = format!("cannot start a process: {error}");
            // Another worker must take over. The last steps of a job move on after any failure.
            Err(if attempt.is_some() { Failure::Fatal(why) } else { Failure::Task(why) })
        })),
    };
    let log = log_path.and_then(|path| tail(&path).ok()).unwrap_or_default();
    if let Some(attempt) = attempt
        && !(matches!(result, Some(Ok(_))) && order.scratch.index(job, attempt).exists())
    {
        let folder = order.scratch.attempt(job, attempt);
        spawn_blocking(move || remove(&folder)).await.ok();
    }
    if let Some(result) = result {
        events.send(Event::Ended(id, bounded(result), log)).await.ok();
    }
}

async fn execute(
    order: &Order,
    log: Option<&Path>,
    events: &mpsc::Sender<Event>,
) -> io::Result<Result<Output, Failure>> {
    let mut command = Command::new(program()?);
    command.args(ARGUMENTS).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    if let Some(log) = log {
        fs::create_dir_all(log.parent().unwrap_or(log))?;
        command.stderr(File::options().create(true).append(true).open(log)?);
    }
    // Programs get neither the worker's credentials nor its other settings.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"SYNOD_") {
            command.env_remove(name);
        }
    }
    let mut child = Child::spawn_group(&mut command)?;
    let pipes = child.take_stdin().zip(child.take_stdout_lines());
    let (mut input, mut lines) = pipes.expect("both are piped");
    let mut line = serde_json::to_vec(order)?;
    line.push(b'\n');
    // A process that does not read its order has exited, which is reported below.
    input.write_all(&line).await.ok();
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line)? {
            Update::Progress(done) => {
                events.try_send(Event::Progress(order.assignment.id, done)).ok();
            }
            Update::Ended(result) => {
                child.kill().await?;
                return Ok(result);
            }
        }
    }
    let status = child.wait().await?;
    Ok(Err(Failure::Task(match status.code() {
        Some(TIMEOUT_EXIT_CODE) => {
            "the program read nothing, printed nothing and reported nothing \
                                    for too long (mapreduce.task.timeout)"
                .into()
        }
        _ => format!("the task ended its process ({})", describe_exit(status)),
    })))
}

/// This program. On Linux the path stays valid when an upgrade replaces the file.
fn program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

fn tail(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut text = vec![0; length.min(LOG_BYTES) as usize];
    file.read_exact_at(&mut text, length.saturating_sub(LOG_BYTES))?;
    if length > LOG_BYTES {
        text.splice(..0, "… (only the end of the log is kept)\n".bytes());
    }
    Ok(text)
}

/// Limits the size of a result.
fn bounded(mut result: Result<Output, Failure>) -> Result<Output, Failure> {
    match &mut result {
        Ok(output)
            if output.counters.keys().map(String::len).sum::<usize>() > MAX_COUNTER_BYTES =>
        {
            let limit = MAX_COUNTER_BYTES >> 10;
            return Err(Failure::Fatal(format!("the names of the counters exceed {limit} KiB")));
        }
        Err(Failure::Task(why) | Failure::Fatal(why)) => {
            why.truncate(why.floor_char_boundary(MAX_REASON_BYTES));
        }
        Ok(_) | Err(Failure::Missing(_)) => {}
    }
    result
}

/// Removes a folder. Programs that were just killed may still add files to it for a moment.
pub(super) fn remove(folder: &Path) {
    for _ in 0..5 {
        match fs::remove_dir_all(folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound || folder.exists() => {
                std::thread::sleep(Duration::from_millis(100));
            }
            _ => return,
        }
    }
    tracing::warn!(folder = %folder.display(), "cannot remove the files of a job");
}
