//! Sends requests to the HTTP routes of one queue.
//!
//! Requests are numbered, so one that gets no answer is repeated at another node and applied once.

use std::fmt::Debug;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::target::ClusterArgs;
use synod_io::random;
use synod_net::http::{self, Request, StatusCode, Timeouts};
use synod_net::{Error, Failover, Outcome, Retry};
use synod_queue_core::{Action, Answer, Name, Question, Response};
use synod_tls::Connector;

/// Maximum size of a task's description that is read from standard input.
pub(super) const MAX_WORK_BYTES: usize = 1 << 20;
/// Room for the largest description with every byte escaped.
const MAX_RESPONSE_BYTES: usize = 8 * MAX_WORK_BYTES;
/// Pause after all nodes have failed once.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// The route that lists the queues. Those of each queue are below it.
const NAMED: &str = "/queue/named";

/// The body of a request to one queue.
#[derive(Default, Serialize)]
pub(super) struct Body {
    /// The fields of the [`Action`] or the [`Question`].
    #[serde(flatten)]
    fields: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<u64>,
    /// Time for which a node may hold a `take`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wait_ms: Option<u64>,
}

impl Body {
    /// Returns the verb of the route, and the body.
    pub(super) fn of_question(question: &Question) -> (String, Self) {
        Self::split(json!(question))
    }

    /// Returns the verb of the route, and the body.
    pub(super) fn of_action(action: &Action, client: Option<u64>, number: u64) -> (String, Self) {
        let (verb, body) = Self::split(json!(action));
        (verb, Self { client, number: Some(number), ..body })
    }

    fn split(variant: Value) -> (String, Self) {
        if let Value::Object(tagged) = variant
            && let Some((verb, Value::Object(fields))) = tagged.into_iter().next()
        {
            return (verb, Self { fields, ..Self::default() });
        }
        unreachable!("each variant has named fields")
    }
}

/// A request, which can be sent repeatedly.
pub(super) struct Call {
    path: String,
    body: Body,
}

impl Call {
    pub(super) fn list_queues() -> Self {
        Self { path: NAMED.into(), body: Body::default() }
    }

    /// Lets a node wait this long for a task.
    pub(super) fn waiting(mut self, wait: Duration) -> Self {
        self.body.wait_ms = Some(millis(wait));
        self
    }

    /// Converts the error of a request that changes the queue.
    pub(super) fn failure(&self, error: &Error) -> Failure {
        let what = match error.outcome {
            Outcome::Unknown if self.path.ends_with("/take") => {
                "if a task was taken, it is offered again after --silence"
            }
            Outcome::Unknown => "it may or may not have taken effect",
            _ => return not_done(error),
        };
        Failure::new(Exit::Unknown, format!("{error}; {what}"))
    }
}

pub(super) struct Client {
    pub(super) queue: Name,
    /// Time for which a request is retried.
    pub(super) timeout: Duration,
    nodes: Failover,
    id: u64,
    /// The number of the last request that changes the queue.
    number: u64,
}

impl Client {
    pub(super) fn find(cluster: &ClusterArgs, queue: Name) -> Result<Self> {
        let target = cluster.target()?;
        let timeout = target.deadline.saturating_duration_since(Instant::now());
        let addresses = target.http_or_client_addresses();
        Ok(Self { queue, timeout, nodes: Failover::new(addresses), id: random::u64(), number: 0 })
    }

    /// Builds a request that changes nothing.
    pub(super) fn question(&self, question: &Question) -> Call {
        let (verb, body) = Body::of_question(question);
        Call { path: self.path_of(&verb), body }
    }

    /// Builds the next request that changes the queue.
    pub(super) fn change(&mut self, action: &Action) -> Call {
        self.number += 1;
        let (verb, body) = Body::of_action(action, Some(self.id), self.number);
        Call { path: self.path_of(&verb), body }
    }

    fn path_of(&self, verb: &str) -> String {
        format!("{NAMED}/{}/{verb}", self.queue)
    }

    pub(super) async fn write(&self, call: &Call) -> Result<Response> {
        self.post(call, self.timeout).await.map_err(|error| call.failure(&error))
    }

    pub(super) async fn read(&self, call: &Call) -> Result<Answer> {
        self.post(call, self.timeout).await.map_err(|error| not_done(&error))
    }

    /// Tries the nodes in turn until one answers, or `timeout` has passed.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        call: &Call,
        timeout: Duration,
    ) -> std::result::Result<T, Error> {
        let wait = Duration::from_millis(call.body.wait_ms.unwrap_or(0));
        // A node that hangs gets half of the time, so that another can still be asked.
        let timeouts = Timeouts::new(timeout / 4, wait + timeout / 2);
        let client = &http::Client::new(Connector::current(), timeouts);
        let request = &Request::post_json(call.path.clone(), json!(call.body).to_string());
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
            let body = response?.bytes(MAX_RESPONSE_BYTES).await?;
            serde_json::from_slice(&body).map_err(|error| {
                Error::new(Outcome::Unknown, &address, format!("invalid response: {error}"))
            })
        };
        let retry = Retry::within(wait + timeout, PAUSE).repeatable(true);
        self.nodes.run(retry, attempt).await.map_err(|error| match denial.get() {
            // The end of a user's access interrupts a request, and only the retry is plainly denied.
            Some(denial) => Error::new(error.outcome, &denial.address, &denial.reason),
            None => error,
        })
    }
}

/// Rounds up, so that a short duration does not become zero.
pub(super) fn millis(duration: Duration) -> u64 {
    duration.as_nanos().div_ceil(1_000_000) as u64
}

pub(super) fn unexpected(response: impl Debug) -> Failure {
    Failure::new(Exit::Unknown, format!("the queue gave an unexpected response: {response:?}"))
}

/// Converts the error of a request that changed nothing.
pub(super) fn not_done(error: &Error) -> Failure {
    match error.outcome {
        Outcome::NotSent | Outcome::Unknown => Failure::unreachable(error),
        Outcome::Unavailable | Outcome::Denied | Outcome::Refused => {
            Failure::new(Exit::NotDone, format!("{error}; nothing was changed"))
        }
    }
}
