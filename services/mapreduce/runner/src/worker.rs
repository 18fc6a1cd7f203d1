//! The worker process, which runs one task at a time. It receives orders over the socket on its
//! standard input, and ends when the coordinator does.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use rustix::process::{Signal, getpgrp, getpid, kill_process_group};
use synod_engine::{Effect, Input, NodeId, TaskId};
use synod_jobs::{Config, Event, Failure, Message, Output, Request, Work};

use crate::JobError;
use crate::host::{Host, hear, say};
use crate::plan::Plan;
use crate::work::{Factory, Progress, TaskContext};

/// The environment variable with a worker's job folder. `NUMBER` has the worker's number.
pub(crate) const FOLDER: &str = "SYNOD_JOB_FOLDER";
pub(crate) const NUMBER: &str = "SYNOD_JOB_WORKER";

pub(crate) const COORDINATOR: NodeId = NodeId(0);

enum WorkerInput {
    Message(Message),
    Done(TaskId, Result<Output, Failure>),
    Disconnected,
}

/// The plan of this worker's job, or `None` if this process is not a worker.
pub(crate) fn plan() -> Option<Result<Plan, JobError>> {
    std::env::var_os(FOLDER).map(|folder| Plan::read(Path::new(&folder)))
}

/// Works until the job is over.
pub(crate) fn serve(factory: Option<&Factory<'_>>) -> ! {
    match prepare() {
        Ok((plan, node, socket)) => work(&plan, node, &socket, factory),
        Err(what) => {
            // The reader may have closed standard error.
            writeln!(io::stderr(), "the worker cannot start: {what}").ok();
            std::process::exit(2)
        }
    }
}

fn prepare() -> Result<(Plan, NodeId, UnixStream), String> {
    let number = std::env::var(NUMBER).ok().and_then(|number| number.parse().ok());
    let node = NodeId(number.ok_or("SYNOD_JOB_WORKER is not set to a number")?);
    let plan = plan().ok_or("SYNOD_JOB_FOLDER is not set")?.map_err(|error| error.to_string())?;
    let socket = io::stdin().as_fd().try_clone_to_owned();
    let socket =
        socket.map_err(|error| format!("cannot use the socket to the coordinator: {error}"))?;
    Ok((plan, node, socket.into()))
}

fn work(plan: &Plan, node: NodeId, socket: &UnixStream, factory: Option<&Factory<'_>>) -> ! {
    let (sender, inputs) = channel();
    let progress = Progress::default();
    thread::scope(|scope| {
        let listener = sender.clone();
        scope.spawn(move || {
            hear(socket, |message| drop(listener.send(WorkerInput::Message(message))));
            listener.send(WorkerInput::Disconnected).ok();
        });
        let start = |id: TaskId, work: Work| {
            let (done, progress) = (sender.clone(), &progress);
            scope.spawn(move || {
                let output = run_attempt(plan, &work, factory, progress);
                done.send(WorkerInput::Done(id, output)).ok();
            });
        };
        let host = Host::new(Config::new(node, COORDINATOR, [], 0), seed());
        event_loop(host, socket, &inputs, &progress, &start);
    });
    std::process::exit(0)
}

fn run_attempt(
    plan: &Plan,
    work: &Work,
    factory: Option<&Factory<'_>>,
    progress: &Progress,
) -> Result<Output, Failure> {
    // Redirect the output of Rust functions to their task's log.
    let log = plan.log_of(work.attempt);
    if plan.program(work.attempt.task.phase).is_none()
        && let Ok(log) = File::create(&log)
    {
        let kept = rustix::stdio::dup2_stderr(&log).and_then(|()| rustix::stdio::dup2_stdout(&log));
        assert!(kept.is_ok(), "redirecting to an open file succeeds");
    }
    progress.begin();
    TaskContext { plan, work, factory, progress, log }.run()
}

/// The main loop of a worker. It ends by exiting the process, because a running task thread cannot
/// be stopped.
fn event_loop(
    mut host: Host,
    socket: &UnixStream,
    inputs: &Receiver<WorkerInput>,
    progress: &Progress,
    start: &dyn Fn(TaskId, Work),
) {
    let mut effects = host.step(Input::Start);
    loop {
        for effect in effects.drain(..) {
            match effect {
                Effect::Send { message, .. } => {
                    if say(socket, &message).is_err() {
                        exit_group(Signal::KILL);
                    }
                }
                Effect::StartTask { id, task, .. } => start(id, task),
                Effect::AbortTask(_) => exit_group(Signal::KILL),
                Effect::Emit { event: Event::Left, .. } => std::process::exit(0),
                Effect::Emit { .. }
                | Effect::Persist(_)
                | Effect::SetTimer { .. }
                | Effect::CancelTimer(_) => {}
            }
        }
        effects = match inputs.recv_timeout(host.patience(Duration::from_secs(1))) {
            Ok(WorkerInput::Message(message)) => {
                host.step(Input::Message { from: COORDINATOR, message })
            }
            Ok(WorkerInput::Done(id, output)) => host.step(Input::TaskDone { id, output }),
            Ok(WorkerInput::Disconnected) | Err(RecvTimeoutError::Disconnected) => {
                exit_group(Signal::KILL)
            }
            Err(RecvTimeoutError::Timeout) => {
                let mut effects = host.request(Request::Progress(progress.millionths()));
                if let Some(timer) = host.due() {
                    effects.extend(host.step(Input::Timer(timer)));
                }
                effects
            }
        };
    }
}

/// Ends this process and the programs that it runs, which are all in its group.
fn exit_group(signal: Signal) -> ! {
    if getpgrp() == getpid() {
        kill_process_group(getpid(), signal).ok();
    }
    std::process::exit(0);
}

/// A random seed that differs between processes.
pub(crate) fn seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::SystemTime::UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_nanos() as u64);
    now ^ (u64::from(std::process::id()) << 32)
}
