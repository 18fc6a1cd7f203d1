//! `synod queue work`: takes tasks, and runs a command for each while it keeps the attempt alive.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::guarded::{Running, cannot_start};
use synod_cli::interrupt::Stop;
use synod_cli::note;
use synod_cli::output::{confirm, print_json};
use synod_io::process::{Signal, describe_exit, is_executable};
use synod_net::Outcome;
use synod_queue_core::{Action, Answer, Failed, Offer, Question, Response};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::args::WorkArgs;
use super::client::{Call, Client, PAUSE, millis, unexpected};

/// Maximum time that one request for a task waits at a node. A stopping worker waits for the answer,
/// because an abandoned request could still take a task.
const POLL: Duration = Duration::from_secs(2);
/// Maximum time between SIGTERM and SIGKILL.
const MAX_GRACE: Duration = Duration::from_secs(5);
/// Signals within this time count as one. The program `timeout` signals a process and then its group.
const SAME_SIGNAL: Duration = Duration::from_millis(200);

/// The progress of the worker's shutdown. Each stop signal advances it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Working,
    /// The running command may finish, and no further one starts.
    Finishing,
    Aborting,
}

/// The end of the work on one task.
enum Ending {
    Exited(ExitStatus),
    /// The worker is stopping, and the task is not to blame.
    Aborted,
    /// Another worker may have the task, for this reason.
    Lost(&'static str),
}

struct Worker {
    client: Client,
    args: WorkArgs,
    json: bool,
    phase: watch::Receiver<Phase>,
    /// Whether the cluster has answered before. If not, an error is probably in the command line.
    has_connected: bool,
}

pub(super) fn check_command(args: &WorkArgs) -> Result<()> {
    // Otherwise every task would fail, and might end up dead.
    let program = &args.command[0];
    match is_executable(program) {
        true => Ok(()),
        false => Err(cannot_start(program, &std::io::Error::other("no such executable file"))),
    }
}

pub(super) async fn run(client: Client, args: WorkArgs, json: bool) -> Result<()> {
    let mut worker = Worker { client, args, json, phase: follow_signals()?, has_connected: false };
    confirm(format_args!("taking tasks from the queue {}", worker.client.queue));
    while let Some((offer, asked)) = worker.take().await? {
        match worker.work_on(&offer, asked).await {
            Ok(ending) => worker.report(&offer, ending).await?,
            Err(failure) => {
                worker.report(&offer, Ending::Aborted).await?;
                return Err(failure);
            }
        }
    }
    Ok(())
}

fn follow_signals() -> Result<watch::Receiver<Phase>> {
    let mut stop = Stop::listen()?;
    let (sender, phase) = watch::channel(Phase::Working);
    synod_io::task::spawn(async move {
        stop.requested().await;
        sender.send_replace(Phase::Finishing);
        note!("stopping after the current task, if any; a second signal gives it back");
        let first = Instant::now();
        stop.requested().await;
        while first.elapsed() < SAME_SIGNAL {
            stop.requested().await;
        }
        sender.send_replace(Phase::Aborting);
    });
    Ok(phase)
}

impl Worker {
    fn is_stopping(&self) -> bool {
        *self.phase.borrow() != Phase::Working
    }

    fn grace(&self) -> Duration {
        MAX_GRACE.min(self.args.silence / 6)
    }

    /// Waits for a task, and returns it with the time of the request. `None` ends the worker.
    async fn take(&mut self) -> Result<Option<(Offer, Instant)>> {
        let deadline = self.args.wait.map(|wait| Instant::now() + wait);
        while !self.is_stopping() {
            let asked = Instant::now();
            let poll = deadline.map_or(POLL, |deadline| POLL.min(deadline - asked));
            let take = Action::Take { silence_ms: millis(self.args.silence) };
            let take = self.client.change(&take).waiting(poll);
            match self.send(&take).await {
                Ok(Response::Offered(offer)) => return Ok(Some((offer, asked))),
                Ok(Response::Empty) if deadline.is_some_and(|end| end <= Instant::now()) => break,
                Ok(Response::Empty) => {}
                Ok(other) => return Err(unexpected(other)),
                // No work is unreported. A task that this request took is offered again.
                Err(_) if self.is_stopping() => break,
                Err(failure) => return Err(failure),
            }
        }
        Ok(None)
    }

    /// Sends a request until it is answered or refused, or the worker is stopping.
    async fn send(&mut self, call: &Call) -> Result<Response> {
        let mut has_warned = false;
        let mut may_have_applied = false;
        loop {
            let mut error = match self.client.post(call, self.client.timeout).await {
                Ok(response) => {
                    self.has_connected = true;
                    return Ok(response);
                }
                Err(error) => error,
            };
            let is_final = matches!(error.outcome, Outcome::Refused | Outcome::Denied);
            may_have_applied |= error.outcome == Outcome::Unknown;
            if is_final || !self.has_connected || self.is_stopping() {
                if may_have_applied {
                    error.outcome = Outcome::Unknown;
                }
                return Err(call.failure(&error));
            }
            if !std::mem::replace(&mut has_warned, true) {
                note!("warning: {error}; trying again until the cluster answers");
            }
            sleep(PAUSE).await;
        }
    }

    async fn work_on(&self, offer: &Offer, mut confirmed: Instant) -> Result<Ending> {
        // The attempt's time counts from the request, which may have waited or been repeated.
        if confirmed.elapsed() > self.args.silence / 3 {
            match self.extend(offer.attempt, Instant::now() + self.args.silence).await {
                Ok(asked) => confirmed = asked,
                Err(why) => return Ok(Ending::Lost(why)),
            }
        }
        if self.is_stopping() {
            return Ok(Ending::Aborted);
        }

        let (program, arguments) = self.args.command.split_first().expect("clap requires one");
        let environment = [
            ("SYNOD_QUEUE_NAME", self.client.queue.to_string()),
            ("SYNOD_QUEUE_TASK", offer.task.to_string()),
            ("SYNOD_QUEUE_ATTEMPT", offer.attempt.to_string()),
        ];
        let input = Some(offer.work.as_bytes().to_vec());
        let mut command = Running::start(program, arguments, environment, input, self.json)
            .map_err(|error| cannot_start(program, &error))?;

        let mut phase = self.phase.clone();
        let ending = tokio::select! {
            // Work that is finished is reported, even if the attempt may have been lost.
            biased;
            status = command.wait() => {
                // Processes that the command has started must not overlap with the next attempt.
                command.signal(Signal::KILL);
                // The task is not to blame, and every other one would fail too.
                if command.failed_to_start() {
                    return Err(Failure::usage("the command cannot be started, so the task was given back"));
                }
                let cannot = |error| Failure::new(Exit::Fatal, format!("cannot wait for the command: {error}"));
                return Ok(self.ending(status.map_err(cannot)?, &mut command).await);
            }
            why = self.keep_alive(offer.attempt, confirmed) => Ending::Lost(why),
            _ = phase.wait_for(|phase| *phase == Phase::Aborting) => Ending::Aborted,
        };

        // The exit code no longer counts: many programs exit with 0 on SIGTERM. SIGKILL is sent in any
        // case, for the processes that the command has started.
        command.signal(Signal::TERM);
        timeout(self.grace(), command.wait()).await.ok();
        command.signal(Signal::KILL);
        command.wait().await.ok();
        Ok(ending)
    }

    /// Judges the exit of a command. A supervisor may send SIGTERM to the worker and its command at
    /// once, as systemd does by default. The task is not to blame for that.
    async fn ending(&self, status: ExitStatus, command: &mut Running) -> Ending {
        // The worker's own signal may have arrived together with the command's exit.
        tokio::task::yield_now().await;

        // Many programs exit with 0 on SIGTERM, so the exit code does not show that the work is done.
        // A supervisor signals one process after the other, and may not have reached them all yet.
        let wait = if self.is_stopping() { SAME_SIGNAL } else { Duration::ZERO };
        if command.was_interrupted(wait).await {
            return Ending::Aborted;
        }

        // A shell reports the signal that ended its child as an exit code.
        let term = Signal::TERM.as_raw();
        let is_terminated = status.signal() == Some(term) || status.code() == Some(128 + term);

        // The command may get its signal first.
        let mut phase = self.phase.clone();
        let stopping = phase.wait_for(|phase| *phase != Phase::Working);
        match is_terminated && timeout(SAME_SIGNAL, stopping).await.is_ok() {
            true => Ending::Aborted,
            false => Ending::Exited(status),
        }
    }

    /// Extends the attempt three times per period. Returns once it is lost, with the reason.
    async fn keep_alive(&self, attempt: u64, mut confirmed: Instant) -> &'static str {
        loop {
            sleep_until(confirmed + self.args.silence / 3).await;
            // The command must be gone before the task can be offered to another worker.
            match self.extend(attempt, confirmed + self.args.silence - self.grace()).await {
                Ok(asked) => confirmed = asked,
                Err(why) => return why,
            }
        }
    }

    /// Returns the time from which the new period counts, or the reason why the attempt is lost.
    async fn extend(
        &self,
        attempt: u64,
        deadline: Instant,
    ) -> std::result::Result<Instant, &'static str> {
        let working = self.client.question(&Question::Working { attempt });
        // A node that hangs must not use up the period.
        let call_timeout = self.client.timeout.min(self.args.silence / 3);
        let extend = async {
            loop {
                let asked = Instant::now();
                match self.client.post(&working, call_timeout).await {
                    Ok(Answer::GoOn) => return Ok(asked),
                    Ok(_) => return Err("the attempt has expired, or the task was purged"),
                    Err(_) => sleep(PAUSE).await,
                }
            }
        };
        timeout_at(deadline, extend).await.unwrap_or(Err("the attempt was not extended in time"))
    }

    /// Reports the end of an attempt to the queue, and the task's new state to the user.
    async fn report(&mut self, offer: &Offer, ending: Ending) -> Result<()> {
        let attempt = offer.attempt;
        let (call, reason) = match ending {
            Ending::Lost(why) => {
                self.show(offer, "lost", Some(why));
                return Ok(());
            }
            Ending::Exited(status) if status.success() => {
                (self.client.change(&Action::Done { attempt }), None)
            }
            Ending::Exited(status) => {
                let reason = describe_exit(status);
                let delay_ms = millis(self.args.delay);
                let failed = Failed {
                    attempt,
                    delay_ms,
                    reason: Some(reason.as_str().into()),
                    uncounted: false,
                };
                (self.client.change(&Action::Fail(failed)), Some(reason))
            }
            Ending::Aborted => {
                let failed = Failed { attempt, uncounted: true, ..Failed::default() };
                (self.client.change(&Action::Fail(failed)), Some("the worker is stopping".into()))
            }
        };

        let response = self.send(&call).await.map_err(|failure| {
            let what = format!("cannot report on task {}: {}", offer.task, failure.what);
            Failure::new(failure.exit, what)
        });
        match response? {
            Response::Done => self.show(offer, "done", None),
            Response::Failed(state) => self.show(offer, state.name(), reason.as_deref()),
            Response::Over => {
                self.show(offer, "lost", Some("the attempt ended before the command"));
            }
            other => return Err(unexpected(other)),
        }
        Ok(())
    }

    /// Standard output is left to the command, unless the user has asked for JSON.
    fn show(&self, Offer { task, attempt, .. }: &Offer, state: &str, reason: Option<&str>) {
        match reason {
            _ if self.json => print_json(
                &json!({ "task": task, "attempt": attempt, "state": state, "reason": reason }),
            ),
            Some(reason) => note!("task {task}: {state} ({reason})"),
            None => note!("task {task}: {state}"),
        }
    }
}
