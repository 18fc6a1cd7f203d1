//! The transport to one node: a connection pool, and batching of calls into requests.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use synod_store::{Answer, Call, Error};
use synod_tls::{Connector, refusal_behind};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

pub(crate) const DROP_PATH: &str = "/store/keyspaces/drop";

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

type Connection = SendRequest<Full<Bytes>>;
type Waiting = (Call, usize, oneshot::Sender<Result<Answer, Error>>);

pub(crate) struct Node {
    address: String,
    connector: Connector,
    is_reached: AtomicBool,
    /// Whether the last attempt was refused by TLS, on either side.
    is_refused: AtomicBool,
    idle: Mutex<Vec<(Connection, Instant)>>,
    places: Semaphore,
    /// The queued calls. While there are any, one task is scheduled to send them.
    waiting: Mutex<VecDeque<Waiting>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Node {
    pub(crate) fn at(address: String) -> Arc<Self> {
        let (is_reached, is_refused, idle, waiting) = Default::default();
        Arc::new(Self {
            address,
            connector: Connector::current(),
            is_reached,
            is_refused,
            idle,
            places: Semaphore::new(MAX_CONNECTIONS),
            waiting,
        })
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.is_reached.load(Ordering::Relaxed)
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Returns the TLS refusal that caused `error`, if any.
    fn refusal(&self, error: &(dyn std::error::Error + 'static)) -> Option<Error> {
        let cause = refusal_behind(error)?;
        self.is_refused.store(true, Ordering::Relaxed);
        Some(Error::Unavailable(format!("{}: {cause}", self.address)))
    }

    pub(crate) fn silence(&self) -> Error {
        self.doubt("no answer in time")
    }

    fn doubt(&self, why: impl std::fmt::Display) -> Error {
        Error::Unknown(format!("{}: {why}", self.address))
    }

    pub(crate) async fn call(
        self: Arc<Self>,
        call: Call,
        size_bytes: usize,
    ) -> Result<Answer, Error> {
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
        let _place = self.places.acquire().await;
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
        let mut body = Vec::with_capacity(size_bytes + 16 * calls.len());
        synod_codec::encode(&calls, &mut body);
        let answers = self.request("/store/v1/calls", Some(body.into())).await;
        let answers =
            answers.and_then(|it| synod_codec::decode(&it).map_err(|why| self.doubt(why)));
        let answers = answers.unwrap_or_else(|error| vec![Err(error); calls.len()]);
        for (caller, answer) in callers.into_iter().zip(answers) {
            // The caller may have given up.
            caller.send(answer).ok();
        }
    }

    pub(crate) async fn json<T: DeserializeOwned>(
        self: Arc<Self>,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<T, Error> {
        serde_json::from_slice(&self.request(path, body).await?).map_err(|why| self.doubt(why))
    }

    /// Posts a body, or gets without one.
    async fn request(&self, path: &str, body: Option<Bytes>) -> Result<Bytes, Error> {
        let answered = timeout(ANSWER, self.exchange(path, body))
            .await
            .unwrap_or_else(|_| Err(self.silence()));
        self.is_reached.store(answered.is_ok(), Ordering::Relaxed);
        let ((status, body), address) = (answered?, &self.address);
        let why = || {
            let said: Value = serde_json::from_slice(&body).unwrap_or_default();
            let said = said["error"].as_str().and_then(|it| it.split(';').next());
            format!("{address}: {}", said.unwrap_or(&status.to_string()))
        };
        match status {
            StatusCode::OK => Ok(body),
            StatusCode::NOT_FOUND if path == DROP_PATH => Err(Error::Unavailable(format!(
                "{address} does not run the store, or is not upgraded: this needs feature level 1"
            ))),
            StatusCode::NOT_FOUND => Err(Error::Unavailable(format!(
                "{address} does not run the store, as `synod up store` would"
            ))),
            StatusCode::SERVICE_UNAVAILABLE => Err(Error::Unavailable(why())),
            _ if status.is_client_error() => Err(Error::Invalid(why())),
            _ => Err(Error::Unknown(why())),
        }
    }

    async fn exchange(
        &self,
        path: &str,
        body: Option<Bytes>,
    ) -> Result<(StatusCode, Bytes), Error> {
        let address = &self.address;
        let unsent = |why: &dyn std::fmt::Display| Error::Unavailable(format!("{address}: {why}"));
        self.is_refused.store(false, Ordering::Relaxed);
        let mut request =
            Request::builder().method(if body.is_some() { Method::POST } else { Method::GET });
        if let Some(credential) = self.connector.credential() {
            request = request.header(header::AUTHORIZATION, credential.to_header());
        }
        let request = request
            .uri(path)
            .header(header::HOST, address)
            .body(Full::new(body.unwrap_or_default()));
        let request = request.map_err(|why| unsent(&why))?;
        let mut connection = self
            .connection()
            .await
            .map_err(|why| self.refusal(&why).unwrap_or_else(|| unsent(&why)))?;
        let answer = connection.try_send_request(request).await.map_err(|mut error| {
            let (is_unsent, error) = (error.take_message().is_some(), error.into_error());
            match self.refusal(&error) {
                Some(refusal) => refusal,
                None if is_unsent => unsent(&error),
                None if self.is_reached() => self.doubt(error),
                None => self.doubt(format!("{error} (is this a node's address for HTTP?)")),
            }
        })?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
        let body = body.map_err(|why| self.doubt(why))?;
        lock(&self.idle).push((connection, Instant::now()));
        Ok((status, body.to_bytes()))
    }

    async fn connection(&self) -> io::Result<Connection> {
        let kept = || lock(&self.idle).pop();
        while let Some((mut connection, since)) = kept() {
            if since.elapsed() < IDLE && connection.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        let stream = timeout(CONNECT, self.connector.connect(&self.address)).await??;
        let (connection, driver) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The task ends with the connection.
        tokio::spawn(driver);
        Ok(connection)
    }
}
