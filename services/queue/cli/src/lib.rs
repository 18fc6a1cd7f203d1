//! `synod queue`: pushes tasks into work queues, takes them, and reports on them.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{input, outln};
use synod_queue_core::{
    Action, Answer, Failed, MAX_QUEUES, MAX_TASKS, Name, Question, Response, State,
};

use args::{Command, ListArgs, MaxAttempts, QueueArgs};
use client::{Client, MAX_WORK_BYTES, millis, unexpected};
pub use declaration::COMMANDS;

mod args;
mod client;
mod declaration;
#[cfg(feature = "kit")]
pub mod kit;
mod listing;
mod work;

/// Maximum time that one request of `take` waits at a node.
const POLL: Duration = Duration::from_secs(5);

async fn run(QueueArgs { cluster, queue, command }: QueueArgs) -> Result<Exit> {
    let done = dispatch(&cluster, queue, command).await;
    let explain =
        |failure| synod_cli::hosting::explain(failure, "queue", cluster.cluster.as_deref());
    done.map(|()| Exit::Done).map_err(|failure| explain(failure).in_json(cluster.json))
}

async fn dispatch(cluster: &ClusterArgs, queue: Option<Name>, command: Command) -> Result<()> {
    let json = cluster.json;
    let find = || Client::find(cluster, queue.clone().unwrap_or_default());
    let (text, object) = match command {
        Command::Push { work, delay, .. } => {
            let work = if work == "-" { read_work()? } else { work };
            push(find()?, &work, delay).await?
        }
        Command::Working { attempt } => working(&find()?, attempt).await?,
        Command::Done { attempt } => done(find()?, attempt).await?,
        Command::Fail { attempt, delay, reason } => fail(find()?, attempt, delay, reason).await?,
        Command::Limit { attempts } => limit(find()?, attempts).await?,
        Command::Retry { task } => retry(find()?, task).await?,
        Command::Purge { task, only } => purge(find()?, task, only.state()).await?,
        Command::Take { silence, wait, escape, .. } => {
            return take(find()?, silence, wait, (!json).then_some(escape)).await;
        }
        Command::Work(args) => {
            work::check_command(&args)?;
            return work::run(find()?, args, json).await;
        }
        Command::Status(_) => return listing::status(&find()?, json).await,
        Command::List(ListArgs { only, after: None, limit: None, .. })
            if queue.is_none() && only.state().is_none() =>
        {
            return listing::queues(&find()?, json).await;
        }
        Command::List(args) => return listing::tasks(&find()?, &args, json).await,
    };
    match json {
        true => print_json(&object),
        false => outln!("{text}"),
    }
    Ok(())
}

/// A command's result, as text and as JSON.
type Printed = (String, Value);

async fn push(mut client: Client, work: &str, delay: Duration) -> Result<Printed> {
    let push = client.change(&Action::Push { work: work.into(), delay_ms: millis(delay) });
    match client.write(&push).await? {
        Response::Pushed(task) => Ok((format!("task {task}"), json!({ "task": task }))),
        Response::Full => Err(full()),
        other => Err(unexpected(other)),
    }
}

/// Prints the task as JSON if `escape` is `None`.
async fn take(
    mut client: Client,
    silence: Duration,
    wait: Duration,
    escape: Option<EscapeArgs>,
) -> Result<()> {
    let begin = Instant::now();
    let offer = loop {
        let poll = wait.saturating_sub(begin.elapsed()).min(POLL);
        let take = client.change(&Action::Take { silence_ms: millis(silence) });
        match client.write(&take.waiting(poll)).await? {
            Response::Offered(offer) => break offer,
            Response::Empty if begin.elapsed() < wait => {}
            Response::Empty => return Err(Failure::new(Exit::No, "no task is waiting")),
            other => return Err(unexpected(other)),
        }
    };
    match escape {
        Some(escape) => {
            escape.print(&[offer.attempt.to_string().as_bytes(), offer.work.as_bytes()]);
        }
        None => print_json(&json!(offer)),
    }
    Ok(())
}

async fn working(client: &Client, attempt: u64) -> Result<Printed> {
    let working = client.question(&Question::Working { attempt });
    match client.read(&working).await? {
        Answer::GoOn => Ok(("extended".into(), json!({ "attempt": attempt, "state": "working" }))),
        Answer::Stop => Err(ended(client, attempt)),
        other => Err(unexpected(other)),
    }
}

async fn done(mut client: Client, attempt: u64) -> Result<Printed> {
    let done = client.change(&Action::Done { attempt });
    match client.write(&done).await? {
        Response::Done => Ok(("done".into(), json!({ "attempt": attempt, "state": "done" }))),
        Response::Over => Err(ended(&client, attempt)),
        other => Err(unexpected(other)),
    }
}

async fn fail(
    mut client: Client,
    attempt: u64,
    delay: Duration,
    reason: Option<String>,
) -> Result<Printed> {
    let failed = Failed {
        attempt,
        delay_ms: millis(delay),
        reason: reason.map(Into::into),
        uncounted: false,
    };
    let fail = client.change(&Action::Fail(failed));
    match client.write(&fail).await? {
        Response::Failed(state) => {
            Ok((state.name().into(), json!({ "attempt": attempt, "state": state })))
        }
        Response::Over => Err(ended(&client, attempt)),
        other => Err(unexpected(other)),
    }
}

async fn limit(mut client: Client, MaxAttempts(attempts): MaxAttempts) -> Result<Printed> {
    let limit = client.change(&Action::Limit { max_attempts: attempts });
    let text = attempts.map_or("no limit".into(), |limit| format!("attempts limited to {limit}"));
    match client.write(&limit).await? {
        Response::Limited => Ok((text, json!({ "name": client.queue, "max_attempts": attempts }))),
        Response::Full => Err(full()),
        other => Err(unexpected(other)),
    }
}

async fn retry(mut client: Client, task: Option<u64>) -> Result<Printed> {
    let retry = client.change(&Action::Retry { task });
    match (client.write(&retry).await?, task) {
        (Response::Retried(0), Some(task)) => Err(no_task(&client, Some(State::Dead), task)),
        (Response::Retried(tasks), _) => {
            Ok((format!("{tasks} retried"), json!({ "retried": tasks })))
        }
        (other, _) => Err(unexpected(other)),
    }
}

async fn purge(mut client: Client, task: Option<u64>, state: Option<State>) -> Result<Printed> {
    let purge = client.change(&Action::Purge { state, task });
    match (client.write(&purge).await?, task) {
        (Response::Purged(0), Some(task)) => Err(no_task(&client, state, task)),
        (Response::Purged(tasks), _) => Ok((format!("{tasks} purged"), json!({ "purged": tasks }))),
        (other, _) => Err(unexpected(other)),
    }
}

fn read_work() -> Result<String> {
    let text = input::stdin(MAX_WORK_BYTES).and_then(|bytes| std::io::read_to_string(&bytes[..]));
    text.map_err(|why| Failure::usage(format!("cannot read the task: {why}; nothing was changed")))
}

fn full() -> Failure {
    let what = format!(
        "the cluster has {MAX_TASKS} tasks or {MAX_QUEUES} named queues; nothing was changed; \
         `synod queue list` shows them"
    );
    Failure::new(Exit::NotDone, what)
}

fn ended(client: &Client, attempt: u64) -> Failure {
    let place = match client.queue.is_default() {
        true => String::new(),
        false => format!(" in the queue {}", client.queue),
    };
    let what = format!(
        "there is no attempt {attempt}{place}: it is done, has expired, or never began; use the \
         number that `take` printed, not the task's"
    );
    Failure::new(Exit::No, what)
}

fn no_task(client: &Client, state: Option<State>, task: u64) -> Failure {
    let state = state.map(|state| format!("{} ", state.name())).unwrap_or_default();
    let what = format!(
        "there is no {state}task {task} in the queue {}; --queue names another queue",
        client.queue
    );
    Failure::new(Exit::No, what)
}
