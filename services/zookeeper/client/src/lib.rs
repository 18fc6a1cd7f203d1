//! A small client of ZooKeeper's protocol, for `synod zookeeper`, the benchmark and the tests. It
//! works with ZooKeeper too. Programs should use a ZooKeeper library.
//!
//! A [`Client`] has one session. Concurrent calls share its connection, and it moves to another server
//! when that is lost. [`status`] finds the servers of a synod cluster.

mod documents;
mod link;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_io::sync::lock;
use synod_net::http::{self, StatusCode, Timeouts};
use synod_net::{Error as NetError, Outcome};
use synod_tls::{Connector, Credential};
use synod_zookeeper_core as core;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub use documents::{Figures, Offered, Server, Status};
pub use synod_zookeeper_core::{Acl, Create, Error, Event, EventKind, Request, Response, Stat};

/// Timeout of one attempt to reach a server. Another one is tried then.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_STATUS_BYTES: usize = 1 << 20;

#[derive(Clone, Debug)]
pub struct Options {
    /// The requested session timeout.
    pub session_timeout: Duration,
    /// Time for which a call waits for a connection.
    pub connect_timeout: Duration,
    /// Schemes with their secrets, as `addauth` takes them.
    pub logins: Vec<(String, Vec<u8>)>,
    /// TLS, and the login as a user of synod.
    pub connector: Connector,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(10),
            logins: Vec::new(),
            connector: Connector::current(),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Answer {
    /// The server's last transaction.
    pub zxid: i64,
    /// The events that have arrived before the answer, and that nobody has taken.
    pub events: Vec<Event>,
    pub result: Result<Response, Error>,
}

/// The reason why a request has no answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unanswered {
    /// No server was reached, for this reason. The request was not sent.
    #[error("no server accepts a session: {0}")]
    NotSent(String),
    /// The connection was lost. The request may have taken effect.
    #[error("{}", Error::ConnectionLoss)]
    Lost,
    /// The session has expired, or its login has failed. The request was not sent.
    #[error("{0}")]
    Ended(Error),
}

/// A session. Dropping it closes the connection, and leaves the session to expire.
#[derive(Debug)]
pub struct Client {
    shared: Arc<Shared>,
    task: JoinHandle<()>,
    connect_timeout: Duration,
}

#[derive(Debug)]
struct Shared {
    session: Mutex<Session>,
    /// Changes only under the lock of `session`. An error ends the session.
    is_connected: watch::Sender<Result<bool, Error>>,
    has_output: Notify,
    has_news: Notify,
}

#[derive(Debug)]
struct Session {
    protocol: core::client::Client<oneshot::Sender<Answer>>,
    output: Vec<u8>,
    events: VecDeque<Event>,
    /// The reason why the last attempt to connect has failed.
    failure: String,
    /// Whether a connection was lost since the last call of `next_event`.
    has_gap: bool,
}

impl Client {
    /// Starts to connect to `servers`, in their order. Must be called within a runtime.
    ///
    /// # Panics
    /// If there is no server.
    pub fn new(servers: Vec<String>, options: Options) -> Self {
        assert!(!servers.is_empty(), "a client needs a server");
        let Options { session_timeout, connect_timeout, logins, connector } = options;
        let user = connector.credential().map(|credential| match credential {
            Credential::Password(user, password) => {
                ("digest".into(), format!("{user}:{password}").into())
            }
            Credential::Token(token) => ("token".into(), token.clone().into_bytes()),
        });
        let timeout_ms = session_timeout.as_millis().try_into().unwrap_or(i32::MAX);
        let session = Session {
            protocol: core::client::Client::new(
                timeout_ms,
                user.into_iter().chain(logins).collect(),
            ),
            output: Vec::new(),
            events: VecDeque::new(),
            failure: "no answer in time".into(),
            has_gap: false,
        };
        let shared = Arc::new(Shared {
            session: Mutex::new(session),
            is_connected: watch::Sender::new(Ok(false)),
            has_output: Notify::new(),
            has_news: Notify::new(),
        });
        let task = synod_io::task::spawn(link::run(shared.clone(), servers, connector));
        Self { shared, task, connect_timeout }
    }

    /// The session's id, or 0 before the first connection.
    pub fn session(&self) -> i64 {
        lock(&self.shared.session).protocol.handshake().session
    }

    /// Sends a request once, and waits for its answer.
    ///
    /// # Errors
    /// [`Unanswered`].
    pub async fn send(&self, request: &Request<'_>) -> Result<Answer, Unanswered> {
        let answer = loop {
            if let Some(answer) = self.try_send(request)? {
                break answer;
            }
            let mut changes = self.shared.is_connected.subscribe();
            let connected = changes.wait_for(|state| *state != Ok(false));
            if timeout(self.connect_timeout, connected).await.is_err() {
                return Err(Unanswered::NotSent(lock(&self.shared.session).failure.clone()));
            }
        };
        answer.await.map_err(|_| match *self.shared.is_connected.borrow() {
            // A server runs no request that follows a failed login.
            Err(error @ Error::AuthFailed) => Unanswered::Ended(error),
            _ => Unanswered::Lost,
        })
    }

    fn try_send(
        &self,
        request: &Request<'_>,
    ) -> Result<Option<oneshot::Receiver<Answer>>, Unanswered> {
        let Session { protocol, output, .. } = &mut *lock(&self.shared.session);
        if !self.shared.is_connected.borrow().map_err(Unanswered::Ended)? {
            return Ok(None);
        }
        if output.is_empty() {
            self.shared.has_output.notify_one();
        }
        let (sender, receiver) = oneshot::channel();
        protocol.send(request, sender, output);
        Ok(Some(receiver))
    }

    /// Like [`send`](Self::send), with only the result. A missing answer is an error too.
    ///
    /// # Errors
    /// The server's error, the reason why the session has ended, or [`Error::ConnectionLoss`].
    pub async fn call(&self, request: &Request<'_>) -> Result<Response, Error> {
        match self.send(request).await {
            Ok(answer) => answer.result,
            Err(Unanswered::Ended(error)) => Err(error),
            Err(Unanswered::NotSent(_) | Unanswered::Lost) => Err(Error::ConnectionLoss),
        }
    }

    /// Waits for the next event. `None` means that the client has moved to a new connection, so
    /// persistent watches may have missed events. Only one task may wait.
    ///
    /// # Errors
    /// The reason why the session has ended.
    pub async fn next_event(&self) -> Result<Option<Event>, Error> {
        loop {
            {
                let mut session = lock(&self.shared.session);
                if let Some(event) = session.events.pop_front() {
                    return Ok(Some(event));
                }
                if (*self.shared.is_connected.borrow())? && std::mem::take(&mut session.has_gap) {
                    return Ok(None);
                }
            }
            self.shared.has_news.notified().await;
        }
    }

    /// Ends the session, if the client has a connection. Otherwise the session expires later.
    pub async fn close(&self) {
        if let Ok(Some(answer)) = self.try_send(&Request::CloseSession) {
            timeout(ATTEMPT_TIMEOUT, answer).await.ok();
        }
        self.task.abort();
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Fetches `/zookeeper/status` from the first of these nodes that answers.
///
/// # Errors
/// The most specific failure, if none answers.
pub async fn status(nodes: &[String], connector: &Connector) -> Result<Status, NetError> {
    let http =
        http::Client::new(connector.clone(), Timeouts::new(ATTEMPT_TIMEOUT, ATTEMPT_TIMEOUT));
    let ask = async |node: &str| {
        let response = http.send(node, &http::Request::get("/zookeeper/status")).await?;
        if response.status() == StatusCode::NOT_FOUND {
            let why = "the node does not run the service, as `synod up zookeeper` would";
            return Err(NetError::new(Outcome::Refused, node, why));
        }
        let body = response.success().await?.bytes(MAX_STATUS_BYTES).await?;
        serde_json::from_slice(&body).map_err(|why| NetError::new(Outcome::Refused, node, why))
    };

    let mut failure = NetError::new(Outcome::NotSent, "", "no HTTP address of a node is known");
    for node in nodes {
        match ask(node).await {
            Ok(status) => return Ok(status),
            Err(error) if matches!(failure.outcome, Outcome::NotSent | Outcome::Unknown) => {
                failure = error;
            }
            Err(_) => {}
        }
    }
    Err(failure)
}
