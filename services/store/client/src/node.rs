//! The transport to one node: HTTP requests, and batching of calls into them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use synod_io::sync::lock;
use synod_net::Outcome;
use synod_net::http::{self, Request, Response, StatusCode, Timeouts};
use synod_store_core::{Call, Error, TimedAnswer, TimedCall};
use synod_tls::{Connector, Denial};
use tokio::sync::{Semaphore, oneshot};

const CALLS_PATH: &str = "/store/v2/calls";

const CONNECT: Duration = Duration::from_secs(1);
/// Timeout of a request. Longer than a node's timeout for replicas.
const ANSWER: Duration = Duration::from_secs(3);
/// Maximum idle time of a pooled connection. Shorter than the node's, so that no write uses a
/// closing connection.
const IDLE: Duration = Duration::from_secs(10);

const MAX_CONNECTIONS: usize = 32;
/// Size at which a request accepts no more calls. With the largest call added, it stays below a
/// node's limit of 1 MiB.
const FULL_BYTES: usize = 256 << 10;
const MAX_ANSWER_BYTES: usize = 512 << 20;

type Waiting = (TimedCall, usize, oneshot::Sender<Result<TimedAnswer, Error>>);

pub(crate) struct Node {
    pub(crate) address: String,
    http: http::Client,
    is_reached: AtomicBool,
    /// Whether the last attempt was refused by TLS, on either side.
    is_refused: AtomicBool,
    connections: Semaphore,
    /// The queued calls. While there are any, one task is scheduled to send them.
    waiting: Mutex<VecDeque<Waiting>>,
}

impl Node {
    pub(crate) fn at(address: String) -> Arc<Self> {
        let timeouts = Timeouts::new(CONNECT, ANSWER).keep_idle(IDLE);
        Arc::new(Self {
            address,
            http: http::Client::new(Connector::current(), timeouts),
            is_reached: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
            connections: Semaphore::new(MAX_CONNECTIONS),
            waiting: Mutex::default(),
        })
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    pub(crate) fn silence(&self) -> Error {
        self.doubt("no answer in time")
    }

    fn doubt(&self, why: impl std::fmt::Display) -> Error {
        Error::Unknown(format!("{}: {why}", self.address))
    }

    pub(crate) async fn call(
        self: Arc<Self>,
        call: TimedCall,
        size_bytes: usize,
    ) -> Result<TimedAnswer, Error> {
        let (caller, answer) = oneshot::channel();
        {
            let mut waiting = lock(&self.waiting);
            if waiting.is_empty() {
                self.send_soon();
            }
            waiting.push_back((call, size_bytes, caller));
        }
        answer.await.unwrap_or_else(|_| Err(self.silence()))
    }

    /// Spawns the sending task. Calls queued before it gets a connection share its request.
    fn send_soon(self: &Arc<Self>) {
        tokio::spawn(self.clone().send());
    }

    async fn send(self: Arc<Self>) {
        let _permit = self.connections.acquire().await;
        let (mut calls, mut callers, mut size_bytes) = (Vec::new(), Vec::new(), 0);
        {
            let mut waiting = lock(&self.waiting);
            while calls.len() < Call::MAX_AT_ONCE
                && size_bytes < FULL_BYTES
                && let Some((call, bytes, caller)) = waiting.pop_front()
            {
                if !caller.is_closed() {
                    size_bytes += bytes;
                    calls.push(call);
                    callers.push(caller);
                }
            }
            if !waiting.is_empty() {
                self.send_soon();
            }
        }
        let answers = self.exchange(&calls, size_bytes).await;
        let answers = answers.unwrap_or_else(|error| vec![Err(error); calls.len()]);
        for (caller, answer) in callers.into_iter().zip(answers) {
            // The caller may have given up.
            caller.send(answer).ok();
        }
    }

    async fn exchange(
        &self,
        calls: &[TimedCall],
        size_bytes: usize,
    ) -> Result<Vec<Result<TimedAnswer, Error>>, Error> {
        let mut body = Vec::with_capacity(size_bytes + 16 * calls.len());
        synod_codec::encode(calls, &mut body);
        let request = Request::post(CALLS_PATH, body);
        let body = read_body(self.request(&request).await?).await?;
        synod_codec::decode(&body).map_err(|why| self.doubt(why))
    }

    /// Posts a body, or gets without one.
    pub(crate) async fn json<T: DeserializeOwned>(
        self: Arc<Self>,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<T, Error> {
        let request = body.map_or_else(|| Request::get(path), |body| Request::post(path, body));
        let body = read_body(self.request(&request).await?).await?;
        serde_json::from_slice(&body).map_err(|why| self.doubt(why))
    }

    /// Sends a request, and returns its response if that is a success.
    async fn request(&self, request: &Request) -> Result<Response, Error> {
        let response = self.http.send(&self.address, request).await;
        let is_refused = response.as_ref().is_err_and(|error| error.outcome == Outcome::Denied);
        self.is_reached.store(response.is_ok(), Ordering::Relaxed);
        self.is_refused.store(is_refused, Ordering::Relaxed);
        // Without a response, `Refused` means a malformed address. Another node may still work.
        let response = response.map_err(|error| match error.outcome {
            Outcome::Refused => Error::Unavailable(error.to_string()),
            _ => convert(&error),
        })?;
        let address = &self.address;
        match response.status() {
            StatusCode::OK => Ok(response),
            StatusCode::NOT_FOUND => Err(Error::Unavailable(format!(
                "{address} does not run the store, as `synod up store` would"
            ))),
            _ => Err(convert(&response.into_error().await)),
        }
    }
}

async fn read_body(response: Response) -> Result<Bytes, Error> {
    response.bytes(MAX_ANSWER_BYTES).await.map_err(|error| convert(&error))
}

fn convert(error: &synod_net::Error) -> Error {
    let why = error.to_string();
    match error.outcome {
        Outcome::NotSent | Outcome::Unavailable | Outcome::Denied => Error::Unavailable(why),
        Outcome::Refused => Error::Invalid(why),
        Outcome::Unknown => Error::Unknown(why),
    }
}

/// Whether a node denied the call. The wire and the SDK have [`Error`] without such a variant.
pub fn is_denial(error: &Error) -> bool {
    let Error::Invalid(why) = error else { return false };

    // If the whole request was denied, `convert` has put the node's address before the reason.
    let after_address = || Denial::decode(why.split_once(": ")?.1);
    Denial::decode(why).or_else(after_address).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_is_recognized_for_a_call_and_for_a_request_but_not_in_a_name() {
        let reason = "permission denied: ann may not read";
        assert!(is_denial(&Error::Invalid(reason.into())));
        assert!(is_denial(&convert(&synod_net::Error::new(Outcome::Refused, "a:7301", reason))));
        assert!(!is_denial(&Error::Invalid("there is no keyspace permission denied".into())));
    }
}
