//! The worker process, which runs one task at a time. It receives orders over the socket on its
//! standard input, and ends when the coordinator does.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{getpgrp, getpid};
use synod_engine::{Engine, Input, NodeId, TaskId};
use synod_error::{Context, ErrorMessage};
use synod_io::driver::{Action, Driver};
use synod_io::process::{Signal, signal_group};
use synod_io::random;
use synod_mapreduce_core::{Config, Event, Failure, Message, Node, Output, Request, Work};

use crate::plan::Plan;
use crate::work::{Factory, Progress, TaskContext};
use crate::{JobError, link};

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

fn prepare() -> Result<(Plan, NodeId, UnixStream), ErrorMessage> {
    let number = std::env::var(NUMBER).ok().and_then(|number| number.parse().ok());
    let node = NodeId(number.ok_or("SYNOD_JOB_WORKER is not set to a number")?);
    let plan = plan().ok_or("SYNOD_JOB_FOLDER is not set")?.map_err(ErrorMessage::new)?;
    let socket = io::stdin().as_fd().try_clone_to_owned();
    let socket = socket.context("cannot use the socket to the coordinator")?;
    Ok((plan, node, socket.into()))
}

fn work(plan: &Plan, node: NodeId, socket: &UnixStream, factory: Option<&Factory<'_>>) -> ! {
    let (sender, inputs) = channel();
    let progress = Progress::default();
    thread::scope(|scope| {
        let listener = sender.clone();
        scope.spawn(move || {
            for message in link::messages(socket) {
                listener.send(WorkerInput::Message(message)).ok();
            }
            listener.send(WorkerInput::Disconnected).ok();
        });
        let start = |id: TaskId, work: Work| {
            let (done, progress) = (sender.clone(), &progress);
            scope.spawn(move || {
                let output = run_attempt(plan, &work, factory, progress);
                done.send(WorkerInput::Done(id, output)).ok();
            });
        };
        let driver = Driver::start(Node::new(Config::new(node, COORDINATOR, [], 0)), random::u64());
        event_loop(driver, socket, &inputs, &progress, &start);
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
    TaskContext { plan, work, factory, progress, log, segments: None, result: None }.run()
}

/// The main loop of a worker. It ends by exiting the process, because a running task thread cannot
/// be stopped.
fn event_loop(
    mut driver: Driver<Node>,
    socket: &UnixStream,
    inputs: &Receiver<WorkerInput>,
    progress: &Progress,
    start: &dyn Fn(TaskId, Work),
) {
    loop {
        for action in driver.flush() {
            match action {
                Action::Send(_, message) => {
                    if link::send(socket, &message).is_err() {
                        kill_own_group();
                    }
                }
                Action::StartTask(id, work) => start(id, work),
                Action::AbortTask(_) => kill_own_group(),
                Action::Emit(Event::Left) => std::process::exit(0),
                Action::Emit(Event::Ended(_)) | Action::Persist(_) => {
                    unreachable!("a worker has no such effect")
                }
            }
        }
        match inputs.recv_timeout(wait_time(&driver, Duration::from_secs(1))) {
            Ok(WorkerInput::Message(message)) => {
                driver.step(Input::Message { from: COORDINATOR, message });
            }
            Ok(WorkerInput::Done(id, output)) => driver.step(Input::TaskDone { id, output }),
            Ok(WorkerInput::Disconnected) | Err(RecvTimeoutError::Disconnected) => kill_own_group(),
            Err(RecvTimeoutError::Timeout) => {
                driver.request(Request::Progress(progress.millionths()));
                driver.fire_timer();
            }
        }
    }
}

/// The time until the driver's next timer, capped at `limit`.
pub(crate) fn wait_time(driver: &Driver<Node>, limit: Duration) -> Duration {
    driver.next_timer().map_or(limit, |due| due.duration_since(Instant::now()).min(limit))
}

/// Ends this process and the programs that it runs, which are all in its group.
pub(crate) fn kill_own_group() -> ! {
    if getpgrp() == getpid() {
        signal_group(std::process::id(), Signal::KILL).ok();
    }
    std::process::exit(0);
}
