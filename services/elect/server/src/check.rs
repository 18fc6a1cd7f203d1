//! Runs a health check again and again, and publishes its verdict.

use std::process::Stdio;
use std::time::Duration;

use synod_error::{ErrorMessage, message};
use synod_io::process::{Child, describe_exit};
use synod_sandbox::descendants::KillOnDrop;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

use crate::options::Checks;
use crate::orphans;

/// The judgement of a check's recent results.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CheckState {
    /// The check has neither passed nor used up its time to do so.
    Pending,
    Passing,
    /// Holds a description of the last failure.
    Failing(ErrorMessage),
}

/// A running check. Dropping it kills the check's processes.
pub(crate) struct Check(watch::Receiver<CheckState>);

impl Check {
    /// Starts to run `script`. Failures within `grace` do not count until it has passed once.
    pub(crate) fn start(script: &str, settings: &Checks, node: u64, grace: Duration) -> Self {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(script).env("SYNOD_NODE", node.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::null());

        let interval = Duration::from_millis(settings.interval_ms);
        let grace_end = Instant::now() + grace;
        let mut tally = Tally { verdict: CheckState::Pending, contrary: 0, count: settings.count };
        let (sender, verdict) = watch::channel(CheckState::Pending);
        let script = script.to_owned();
        let no_result = message!("no result within {} ms", settings.interval_ms);
        synod_io::task::spawn(async move {
            let repeat = async {
                let mut was_hung = false;
                loop {
                    let started = Instant::now();
                    let result = run_once(&mut command, interval).await;

                    // A hang is named at once, although it may never change the verdict.
                    let is_hung = result.is_none();
                    if is_hung && !was_hung {
                        warn!("the check `{script}` was killed: {no_result}");
                    }
                    was_hung = is_hung;

                    let result = result.unwrap_or_else(|| Err(no_result.clone()));
                    tally.record(result, Instant::now() >= grace_end);
                    if *sender.borrow() != tally.verdict {
                        sender.send_replace(tally.verdict.clone());
                    }
                    sleep_until(started + interval).await;
                }
            };
            tokio::select! {
                () = sender.closed() => {}
                () = repeat => {}
            }
        });
        Self(verdict)
    }

    pub(crate) fn verdict(&self) -> CheckState {
        self.0.borrow().clone()
    }
}

/// Waits for a new verdict. Never completes if there is no check.
pub(crate) async fn changed(check: &mut Option<Check>) {
    if let Some(Check(verdict)) = check
        && verdict.changed().await.is_ok()
    {
        return;
    }
    std::future::pending::<()>().await;
}

/// Runs the check once. Returns `None` if it exceeds the `limit`. Dropping the child kills what
/// remains of its process group.
async fn run_once(command: &mut Command, limit: Duration) -> Option<Result<(), ErrorMessage>> {
    let spawned = orphans::spawn_owned(|| Child::spawn_group(command), |child| Some(child.pid()));
    let (mut child, _owned) = match spawned {
        Ok(spawned) => spawned,
        Err(error) => return Some(Err(message!("it cannot be started: {error}"))),
    };
    // Programs such as `timeout` start a process group of their own.
    let mut descendants = KillOnDrop::below(child.pid());
    let exited = timeout(limit, child.wait()).await.ok()?;
    descendants.disarm();
    Some(match exited {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(describe_exit(status).into()),
        Err(error) => Err(ErrorMessage::new(error)),
    })
}

/// Counts results, so that a single outlier does not move the leadership.
struct Tally {
    verdict: CheckState,
    /// Number of consecutive results that contradict the verdict.
    contrary: u32,
    /// Number of contrary results that change the verdict.
    count: u32,
}

impl Tally {
    fn record(&mut self, result: Result<(), ErrorMessage>, is_grace_over: bool) {
        let (is_contrary, needed) = match self.verdict {
            CheckState::Pending => (result.is_ok() || is_grace_over, 1),
            CheckState::Passing => (result.is_err(), self.count),
            CheckState::Failing(_) => (result.is_ok(), self.count),
        };
        self.contrary = if is_contrary { self.contrary + 1 } else { 0 };
        if self.contrary >= needed {
            self.contrary = 0;
            self.verdict = result.map_or_else(CheckState::Failing, |()| CheckState::Passing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_after_the_grace_period_change_the_verdict() {
        let mut tally = Tally { verdict: CheckState::Pending, contrary: 0, count: 2 };
        let verdicts = "--+-+--+-++".chars().map(|result| {
            tally.record(if result == '+' { Ok(()) } else { Err("".into()) }, false);
            match tally.verdict {
                CheckState::Pending => '?',
                CheckState::Passing => '+',
                CheckState::Failing(_) => '-',
            }
        });
        assert_eq!(verdicts.collect::<String>(), "??++++----+");
    }

    #[tokio::test]
    async fn a_check_that_hangs_has_failed() {
        let settings = Checks { interval_ms: 20, ..Checks::default() };
        let mut check = Some(Check::start("sleep 600", &settings, 1, Duration::ZERO));
        changed(&mut check).await;
        assert_eq!(check.unwrap().verdict(), CheckState::Failing("no result within 20 ms".into()));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_check_that_is_stopped_leaves_no_process_of_another_group() {
        use synod_sandbox::process::Process;

        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sh");
        command
            .current_dir(&dir)
            .args(["-c", "timeout 600 sh -c 'echo $$ >pid; exec sleep 600'; :"]);
        let started = async {
            loop {
                let text = std::fs::read_to_string(dir.path().join("pid")).unwrap_or_default();
                if let Ok(pid) = text.trim().parse() {
                    return Process::of(pid).unwrap();
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let sleeper = tokio::select! {
            result = run_once(&mut command, Duration::from_secs(60)) => panic!("{result:?}"),
            sleeper = started => sleeper,
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        while sleeper.is_alive() {
            assert!(Instant::now() < deadline, "the process survives");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
