//! `synod kv lock`: holds a lock while a command runs, or until a stop signal.

use std::ffi::OsString;
use std::future::pending;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::guarded::{Running, cannot_start};
use synod_cli::interrupt::Stop;
use synod_cli::output::{self, print_json};
use synod_cli::terminal::Terminal;
use synod_cli::{note, outln};
use synod_client::{KvClient, Lock, LockError, Lost};
use synod_io::duration;
use synod_io::process::Signal;
use tokio::time::{sleep, timeout};

use super::lease::{format_id, parse_ttl};

/// Maximum time between SIGTERM and SIGKILL after the lock is lost.
const MAX_GRACE: Duration = Duration::from_secs(1);

const HELP: &str = "\
The command gets SYNOD_LOCK_KEY, SYNOD_LOCK_LEASE and SYNOD_LOCK_REVISION. Every later holder has
a higher revision. The exit code is that of the command.

If the lock is lost, the command and its children get SIGTERM, and SIGKILL within a second. The exit
code is then 4.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct LockArgs {
    /// The lock's name, as for `etcdctl lock`
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// Time after which the lock is released if this process dies
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_ttl)]
    ttl: Duration,
    /// Exit with code 1 if the lock is not free within this time; 0s tries once [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// The command to run, with its arguments
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(kv: &KvClient, args: LockArgs, json: bool) -> Result<Exit> {
    let mut stop = Stop::listen()?;
    let lock = acquire(kv, &args, &mut stop).await?;
    let (key, lease) = (String::from_utf8_lossy(lock.key()), format_id(lock.lease().id()));
    let revision = lock.revision();
    if json {
        print_json(&json!({ "key": key, "lease": lease, "revision": revision }));
    } else if args.command.is_empty() {
        outln!("locked {key}, revision {revision}");
    }
    let environment = [
        ("SYNOD_LOCK_KEY", key.into_owned()),
        ("SYNOD_LOCK_LEASE", lease),
        ("SYNOD_LOCK_REVISION", revision.to_string()),
    ];
    let held = match args.command.split_first() {
        None => tokio::select! {
            lost = lock.lost() => Err(Interrupted::Lost(lost)),
            () = stop.requested() => Ok(ExitStatus::default()),
        },
        Some((program, arguments)) => {
            match Running::start(program, arguments, environment, None, json) {
                Ok(command) => supervise(command, &lock, &mut stop).await,
                Err(error) => Err(Interrupted::Failed(cannot_start(program, &error))),
            }
        }
    };
    // Without a cluster or a permission, a release would only delay the exit.
    if !matches!(held, Err(Interrupted::Lost(Lost::Unconfirmed | Lost::Denied)))
        && let Err(error) = lock.unlock().await
    {
        note!("warning: the lock is released only when its lease expires: {error}");
    }
    match held {
        Ok(status) => {
            kv.without_deadline().close().await;
            if status.success() {
                return Ok(Exit::Done);
            }
            output::is_lost();
            // A shell reports a death by signal in the same way.
            std::process::exit(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))
        }
        Err(Interrupted::Lost(lost)) => {
            let stopped = if args.command.is_empty() { "" } else { "; the command was stopped" };
            let what = format!("the lock {:?} was lost: {lost}{stopped}", args.name);
            Err(Failure::new(Exit::Unknown, what))
        }
        Err(Interrupted::Failed(failure)) => Err(failure),
    }
}

/// The reason why the lock was not held until the end of the work.
enum Interrupted {
    Lost(Lost),
    Failed(Failure),
}

async fn acquire(kv: &KvClient, args: &LockArgs, stop: &mut Stop) -> Result<Lock> {
    let wait = async {
        match args.wait {
            Some(wait) => sleep(wait).await,
            None => pending().await,
        }
    };
    let give_up = async {
        tokio::select! {
            () = wait => {}
            () = stop.requested() => {}
        }
    };
    match kv.lock_until(&args.name, args.ttl, give_up).await {
        Ok(Some(lock)) => Ok(lock),
        Ok(None) => {
            Err(Failure::new(Exit::No, format!("another client holds the lock {:?}", args.name)))
        }
        Err(LockError::Request(error)) => Err(error.into()),
        Err(error) => Err(Failure::new(Exit::NotDone, error)),
    }
}

/// Waits for the command's exit. Passes a stop signal on as SIGTERM, and a second one as SIGKILL.
async fn supervise(
    mut command: Running,
    lock: &Lock,
    stop: &mut Stop,
) -> std::result::Result<ExitStatus, Interrupted> {
    let mut is_stopping = false;
    let mut terminal = Terminal::share(&command);
    let lost = loop {
        tokio::select! {
            // `kill` continues a stopped job so that it can end, which must come before another stop.
            biased;
            lost = lock.lost() => break lost,
            () = stop.requested() => {
                command.signal(if is_stopping { Signal::KILL } else { Signal::TERM });
                command.signal(Signal::CONT);
                is_stopping = true;
            }
            status = command.wait() => {
                let cannot = |error| Failure::new(Exit::Fatal, format!("cannot wait for the command: {error}"));
                let status = status.map_err(cannot).map_err(Interrupted::Failed)?;
                // A command that ends by itself may have started a server on purpose. One that was
                // interrupted leaves unfinished work, which must not go on without the lock.
                if is_stopping || status.signal().is_some() {
                    command.signal(Signal::KILL);
                }
                if let Some(terminal) = &terminal && status.signal() == Some(Signal::INT.as_raw()) {
                    terminal.pass_interrupt();
                }
                return Ok(status);
            }
            terminal = suspension_requested(terminal.as_mut()) => {
                terminal.suspend(&mut command).await;
                // A stopped process renews no lease, so the lock may have another holder by now.
                if Instant::now() >= lock.lease().valid_until() {
                    break Lost::Unconfirmed;
                }
                command.signal(Signal::CONT);
            }
        }
    };
    // The command must be gone before the lease can expire.
    let remaining = lock.lease().valid_until().saturating_duration_since(Instant::now());
    command.signal(Signal::TERM);
    timeout(MAX_GRACE.min(remaining / 2), command.wait()).await.ok();
    command.signal(Signal::KILL);
    command.wait().await.ok();
    Err(Interrupted::Lost(lost))
}

/// Returns the terminal once the job is to be stopped, as by Ctrl-Z.
async fn suspension_requested(terminal: Option<&mut Terminal>) -> &Terminal {
    let Some(terminal) = terminal else { return pending().await };
    terminal.stop_requested().await;
    terminal
}
