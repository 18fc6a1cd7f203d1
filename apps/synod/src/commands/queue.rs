//! `synod queue`: pushes tasks into the work queue, takes them, and reports on them.
//!
//! Requests are numbered, so one that gets no answer is repeated at another node and applied once.

use std::fmt::Debug;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::listing::EscapeArgs;
use synod_cli::output::print_json;
use synod_cli::target::ClusterArgs;
use synod_cli::{input, outln};
use synod_io::{duration, random};
use synod_net::http::{Client, Request, StatusCode, Timeouts};
use synod_net::{Error, Failover, Outcome, Retry};
use synod_queue::{Answer, MAX_TASKS, Offer, Response};
use synod_tls::Connector;

pub(crate) use declaration::COMMANDS;

mod declaration;

/// Maximum size of a task's description that is read from standard input.
const MAX_WORK_BYTES: usize = 1 << 20;
/// Room for the largest description with every byte escaped.
const MAX_RESPONSE_BYTES: usize = 8 * MAX_WORK_BYTES;
/// Maximum time that one request of `take` waits at a node.
const POLL: Duration = Duration::from_secs(5);
/// Pause after all nodes have failed once.
const PAUSE: Duration = Duration::from_millis(100);

const EXAMPLE: &str = "\
A worker:
  while task=$(synod queue take --wait 1h); do
    read -r attempt work <<<\"$task\"
    ./handle \"$work\" && synod queue done \"$attempt\"
  done";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Add a task, and print its number
    #[command(visible_aliases = ["put", "set"])]
    Push {
        /// The description of the task, as text; `-` reads it from standard input
        #[arg(allow_negative_numbers = true)]
        work: String,
    },
    /// Take the oldest task, and print the attempt's number, a tab and the description; exit code 1
    /// if no task is waiting
    Take {
        /// Time without `working` or `done` after which the task is offered again
        #[arg(long, default_value = "30s", value_parser = duration::parse_nonzero)]
        silence: Duration,
        /// Maximum time to wait for a task
        #[arg(long, default_value = "0s", value_parser = duration::parse)]
        wait: Duration,
        #[command(flatten)]
        escape: EscapeArgs,
    },
    /// Keep a task for another period of --silence; exit code 1 if the attempt has ended
    Working {
        /// The number that `take` printed
        attempt: u64,
    },
    /// Remove a finished task; exit code 1 if the attempt has ended, so that another worker may have
    /// the task
    Done {
        /// The number that `take` printed
        attempt: u64,
    },
    /// Print the numbers of waiting and of taken tasks
    #[command(visible_alias = "size")]
    Status,
}

pub(crate) async fn run(QueueArgs { cluster, command }: QueueArgs) -> Result<Exit> {
    let done = dispatch(&cluster, command).await;
    done.map(|()| Exit::Done).map_err(|failure| failure.in_json(cluster.json))
}

async fn dispatch(cluster: &ClusterArgs, command: Command) -> Result<()> {
    let mut requests = synod_queue::Client::new(random::u64());
    let show = |text: &str, object: Value| match cluster.json {
        true => print_json(&object),
        false => outln!("{text}"),
    };
    let ended = |attempt| {
        let what = format!(
            "there is no attempt {attempt}: it is done, has expired, or never began; use the \
             number that `take` printed, not the task's"
        );
        Failure::new(Exit::No, what)
    };
    match command {
        Command::Push { work } => {
            let push = json!(requests.push(if work == "-" { read_work()? } else { work }));
            match Queue::find(cluster)?.write("push", &push, Duration::ZERO).await? {
                Response::Pushed(task) => show(&format!("task {task}"), json!({ "task": task })),
                Response::Full => {
                    let what = format!("the queue holds {MAX_TASKS} tasks; nothing was changed");
                    return Err(Failure::new(Exit::NotDone, what));
                }
                other => return Err(unexpected(other)),
            }
        }
        Command::Take { silence, wait, escape } => {
            let offer = take(&Queue::find(cluster)?, &mut requests, silence, wait).await?;
            match cluster.json {
                true => print_json(&json!(offer)),
                false => {
                    escape.print(&[offer.attempt.to_string().as_bytes(), offer.work.as_bytes()]);
                }
            }
        }
        Command::Working { attempt } => {
            match Queue::find(cluster)?.read("working", &json!({ "attempt": attempt })).await? {
                Answer::GoOn => show("extended", json!({ "attempt": attempt, "state": "working" })),
                Answer::Stop => return Err(ended(attempt)),
                other => return Err(unexpected(other)),
            }
        }
        Command::Done { attempt } => {
            let done = json!(requests.done(attempt));
            match Queue::find(cluster)?.write("done", &done, Duration::ZERO).await? {
                Response::Done => show("done", json!({ "attempt": attempt, "state": "done" })),
                Response::Over => return Err(ended(attempt)),
                other => return Err(unexpected(other)),
            }
        }
        Command::Status => match Queue::find(cluster)?.read("size", &Value::Null).await? {
            Answer::Size(waiting, taken) => show(
                &format!("{waiting} waiting, {taken} taken"),
                json!({ "waiting": waiting, "taken": taken }),
            ),
            other => return Err(unexpected(other)),
        },
    }
    Ok(())
}

async fn take(
    queue: &Queue,
    requests: &mut synod_queue::Client,
    silence: Duration,
    wait: Duration,
) -> Result<Offer> {
    let begin = Instant::now();
    loop {
        let poll = wait.saturating_sub(begin.elapsed()).min(POLL);
        let mut body = json!(requests.take(silence));
        body["wait_ms"] = json!(poll.as_micros().div_ceil(1_000) as u64);
        match queue.write("take", &body, poll).await? {
            Response::Offered(offer) => return Ok(offer),
            Response::Empty if begin.elapsed() < wait => {}
            Response::Empty => return Err(Failure::new(Exit::No, "no task is waiting")),
            other => return Err(unexpected(other)),
        }
    }
}

fn read_work() -> Result<String> {
    let text = input::stdin(MAX_WORK_BYTES).and_then(|bytes| std::io::read_to_string(&bytes[..]));
    text.map_err(|why| Failure::usage(format!("cannot read the task: {why}; nothing was changed")))
}

fn unexpected(response: impl Debug) -> Failure {
    Failure::new(Exit::Unknown, format!("the queue gave an unexpected response: {response:?}"))
}

/// The queue's HTTP routes at the nodes of a cluster.
struct Queue {
    nodes: Failover,
    timeout: Duration,
}

impl Queue {
    fn find(cluster: &ClusterArgs) -> Result<Self> {
        let target = cluster.target()?;
        let timeout = target.deadline.saturating_duration_since(Instant::now());
        let addresses = target.cluster.map_or(target.addresses, |file| {
            file.nodes.into_iter().map(|node| node.http.unwrap_or(node.client)).collect()
        });
        Ok(Self { nodes: Failover::new(addresses), timeout })
    }

    /// Sends a command that the node may hold for `wait`.
    async fn write(&self, route: &str, body: &Value, wait: Duration) -> Result<Response> {
        let response = self.post(route, body, wait).await.map_err(|error| match error.outcome {
            Outcome::Unknown if route == "take" => Failure::new(
                Exit::Unknown,
                format!("{error}; if a task was taken, it is offered again after --silence"),
            ),
            Outcome::Unknown => {
                Failure::new(Exit::Unknown, format!("{error}; it may or may not have taken effect"))
            }
            _ => not_done(&error),
        })?;
        serde_json::from_slice(&response).map_err(unexpected)
    }

    async fn read(&self, route: &str, body: &Value) -> Result<Answer> {
        let response = self.post(route, body, Duration::ZERO).await;
        serde_json::from_slice(&response.map_err(|error| not_done(&error))?).map_err(unexpected)
    }

    async fn post(
        &self,
        route: &str,
        body: &Value,
        wait: Duration,
    ) -> std::result::Result<Bytes, Error> {
        // A node that hangs gets half of the time, so that another can still be asked.
        let timeouts = Timeouts::new(self.timeout / 4, wait + self.timeout / 2);
        let client = &Client::new(Connector::current(), timeouts);
        let request = &Request::post_json(format!("/queue/{route}"), body.to_string());
        let denial = &OnceLock::new();
        let attempt = |address: String| async move {
            let response = client.send(&address, request).await?;
            if response.status() == StatusCode::NOT_FOUND {
                let why = "this node hosts no queue; `synod up queue` starts one";
                return Err(Error::new(Outcome::Refused, &address, why));
            }
            let is_denied =
                matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            let response = response.success().await.inspect_err(|error| {
                if is_denied {
                    denial.get_or_init(|| error.clone());
                }
            });
            response?.bytes(MAX_RESPONSE_BYTES).await
        };
        let retry = Retry::within(wait + self.timeout, PAUSE).repeatable(true);
        self.nodes.run(retry, attempt).await.map_err(|error| match denial.get() {
            // The end of a user's access interrupts a request, and only the retry is plainly denied.
            Some(denial) => Error::new(error.outcome, &denial.address, &denial.reason),
            None => error,
        })
    }
}

/// Converts the error of a request that changed nothing.
fn not_done(error: &Error) -> Failure {
    match error.outcome {
        Outcome::NotSent | Outcome::Unknown => Failure::unreachable(error),
        Outcome::Unavailable | Outcome::Denied | Outcome::Refused => {
            Failure::new(Exit::NotDone, format!("{error}; nothing was changed"))
        }
    }
}
