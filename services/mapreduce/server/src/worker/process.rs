//! Runs one step of a job in a process of the pool, and reports its end.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_io::process::describe_exit;
use synod_io::task::spawn_blocking;
use synod_mapreduce_client::step::{Order, TIMEOUT_EXIT_CODE, Update};
use synod_mapreduce_core::cluster::StepId;
use synod_mapreduce_core::{Failure, Output};
use tokio::io::AsyncWriteExt;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Event;
use super::pool::{Pool, Process};

/// Time without a report after which a step's process is ended. It reports four times per second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Size of the end of an attempt's log that is reported.
const LOG_BYTES: u64 = 8 << 10;
/// Maximum size of the reason of a failure.
const MAX_REASON_BYTES: usize = 4 << 10;
/// Maximum size of the names of an attempt's counters. They are stored in the replicated log.
const MAX_COUNTER_BYTES: usize = 64 << 10;

/// Runs a step until it ends or the sender of `killed` is dropped. Keeps only the output of maps.
pub(super) async fn run(
    pool: Arc<Pool>,
    order: Order,
    killed: oneshot::Receiver<()>,
    events: mpsc::Sender<Event>,
) {
    let id @ (job, step) = order.assignment.id;
    let attempt = match step {
        StepId::Attempt(attempt) => Some(attempt),
        StepId::Finish(_) => None,
    };
    let log_path = attempt.map(|attempt| order.scratch.log(job, attempt));
    let result = match pool.take(job) {
        Ok(process) => execute(&pool, process, &order, killed, &events).await,
        Err(error) => {
            let why = format!("cannot start a process: {error}");
            // Another worker must take over. The last steps of a job move on after any failure.
            Some(Err(if attempt.is_some() { Failure::Fatal(why) } else { Failure::Task(why) }))
        }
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

/// Returns the step's result, or `None` if it was killed. No program of the step runs afterwards.
async fn execute(
    pool: &Pool,
    mut process: Process,
    order: &Order,
    killed: oneshot::Receiver<()>,
    events: &mpsc::Sender<Event>,
) -> Option<Result<Output, Failure>> {
    let reported = tokio::select! {
        biased;
        _ = killed => None,
        reported = exchange(&mut process, order, events) => Some(reported),
    };
    // A program may survive the loss of a helper process, and print a wrong result.
    let is_out_of_memory = pool.is_out_of_memory(&process);
    if matches!(reported, Some(Some(Ok(_)))) && !is_out_of_memory {
        if let Some(surplus) = pool.put_back(process) {
            // An idle process has no result to lose.
            pool.retire(surplus).await.ok();
        }
        return reported.flatten();
    }

    let status = pool.retire(process).await;
    Some(Err(match (reported?, status) {
        _ if is_out_of_memory => order.confinement.out_of_memory(),
        (Some(result), _) => return Some(result),
        (None, Ok(status)) if status.code() == Some(TIMEOUT_EXIT_CODE) => Failure::Task(
            "the task read nothing, printed nothing and reported nothing for too long \
             (--task-timeout, mapreduce.task.timeout)"
                .into(),
        ),
        (None, Ok(status)) => {
            Failure::Task(format!("the task ended its process ({})", describe_exit(status)))
        }
        (None, Err(error)) => Failure::Task(format!("cannot wait for the task's process: {error}")),
    }))
}

/// Sends the order, and passes on the progress. Returns `None` if the process reports no result.
async fn exchange(
    process: &mut Process,
    order: &Order,
    events: &mpsc::Sender<Event>,
) -> Option<Result<Output, Failure>> {
    let mut line = serde_json::to_vec(order).expect("an order is plain data");
    line.push(b'\n');
    // The worker's own reports go on while this process is stopped, so the leader cannot notice it.
    let silent = || {
        let seconds = SILENCE_TIMEOUT.as_secs();
        Some(Err(Failure::Task(format!("the task's process has not responded for {seconds} s"))))
    };
    let Ok(sent) = timeout(SILENCE_TIMEOUT, process.input.write_all(&line)).await else {
        return silent();
    };
    sent.ok()?;
    loop {
        let Ok(line) = timeout(SILENCE_TIMEOUT, process.output.next_line()).await else {
            return silent();
        };
        match serde_json::from_str(&line.ok()??).ok()? {
            Update::Progress(done) => {
                events.try_send(Event::Progress(order.assignment.id, done)).ok();
            }
            Update::Ended(result) => return Some(result),
        }
    }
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
