//! Health checks.

use std::io;

use synod_tasks_client::command::{HealthCheck, Probe};
use synod_tasks_client::http::{Ask, ask_local};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::task::TaskContext;

pub(super) const REASON: &str = "REASON_TASK_HEALTH_CHECK_STATUS_UPDATED";

/// Checks a task and reports each change of its health; returns why it must be killed, if it ever must.
pub(super) async fn until_failed(task: &TaskContext, check: Option<&HealthCheck>) -> String {
    let Some(check) = check else { return std::future::pending().await };
    let (begin, mut failures, mut has_passed) = (Instant::now(), 0, false);
    sleep(check.delay).await;
    loop {
        match timeout(check.timeout, probe(task, &check.probe))
            .await
            .unwrap_or_else(|error| Err(error.into()))
        {
            Ok(()) => {
                if !has_passed || failures > 0 {
                    task.report_health(true).await;
                }
                (has_passed, failures) = (true, 0);
            }
            Err(_) if !has_passed && begin.elapsed() < check.grace => {}
            Err(error) => {
                failures += 1;
                if failures == check.failures {
                    return format!("its health check failed {failures} times in a row: {error}");
                }
                if has_passed && failures == 1 {
                    task.report_health(false).await;
                }
            }
        }
        sleep(check.interval).await;
    }
}

async fn probe(task: &TaskContext, probe: &Probe) -> io::Result<()> {
    let first = || task.resources.ports().next()?.try_into().ok();
    let port = |port: &Option<u16>| {
        port.or_else(first).ok_or_else(|| io::Error::other("the task has no port"))
    };
    let failure = match probe {
        Probe::Command(command) => {
            let group = task.spawn(command, true).map_err(io::Error::other)?;
            let ended = group.wait().await;
            (!ended.success()).then(|| ended.to_string())
        }
        Probe::Http(at, path) => {
            let code = ask_local(port(at)?, path, Ask::Get).await?.status();
            (!code.is_success() && !code.is_redirection()).then(|| code.to_string())
        }
        Probe::Tcp(at) => TcpStream::connect(("127.0.0.1", port(at)?)).await.map(|_| None)?,
    };
    failure.map_or(Ok(()), |why| Err(io::Error::other(why)))
}
