//! Ends a task that makes no progress for the time that `Spec::timeout_ms` allows.
//!
//! The worker exits, and the coordinator then kills its process group. Killing only the program
//! would leave its children running with the pipes open.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use synod_mapreduce_client::step::TIMEOUT_EXIT_CODE;

use super::TaskContext;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `task`, and exits the process if the task times out.
pub(super) fn supervise<T>(context: &TaskContext<'_>, task: impl FnOnce() -> T) -> T {
    let Some(timeout) = context.plan.spec.timeout_ms.map(Duration::from_millis) else {
        return task();
    };
    let output = context.plan.output_of(context.work.attempt);
    let (progress, is_on_cluster) = (context.progress, context.plan.is_on_cluster);
    let sample = move || {
        let written = std::fs::metadata(&output).map_or(0, |file| file.len());
        (progress.read.load(Ordering::Relaxed), progress.events.load(Ordering::Relaxed), written)
    };
    thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            let (mut last, mut since) = (sample(), Instant::now());
            while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let now = sample();
                if now != last || progress.is_sorting.load(Ordering::Relaxed) {
                    (last, since) = (now, Instant::now());
                } else if since.elapsed() > timeout {
                    if is_on_cluster {
                        // The lock keeps the attempt from reporting the killed program as the cause.
                        std::mem::forget(std::io::stdout().lock());
                        synod_sandbox::descendants::end();
                    }
                    std::process::exit(TIMEOUT_EXIT_CODE);
                }
            }
        });
        task()
    })
}
