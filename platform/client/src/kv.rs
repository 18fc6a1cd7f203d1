//! The client handle, `KvClient`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use synod_api::message::{Answer, Entry, Expect, Op, Query, Revision, Span, Txn, TxnDone, Written};
use synod_api::wire::NodeReport;
use synod_tls::Connector;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::call::{Call, Work};
use crate::connection::Connection;
use crate::driver::{Ask, Driver};
use crate::error::{ConnectError, ReadError, Reason, Trouble, WriteError};
use crate::options::{Options, bounded};
use crate::route::{Route, Servers};
use crate::search::{Search, SearchTarget};
use crate::seen::Seen;
use crate::watch::{Happened, Waiting, WatchError, WatchOptions, Watcher};
use crate::watching::NewWatch;

mod requests;

/// A client of a key-value cluster. Clones share its connection and its session.
#[derive(Clone, Debug)]
pub struct KvClient {
    asks: mpsc::UnboundedSender<Ask>,
    aside: Arc<Aside>,
    permits: Arc<Semaphore>,
    /// The newest revision that the client has received.
    seen: Arc<Seen>,
    limit: Limit,
    reads: Reads,
}

/// The time limits of calls.
#[derive(Clone, Copy, Debug)]
struct Limit {
    /// Timeout of each call.
    timeout: Duration,
    deadline: Option<Instant>,
}

/// The consistency of reads, and the nodes that serve them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Reads {
    /// Reads reflect every write acknowledged before them. The leader serves them.
    #[default]
    Linearizable,
    /// Linearizable reads through any node. A node that cannot serve them redirects the client.
    LinearizableAnywhere,
    /// Reads may be stale, but never older than a revision that this client or a clone has seen. Any
    /// node serves them immediately.
    Stale,
}

/// The second driver, which connects to any node. Started on first use.
#[derive(Debug)]
struct Aside {
    options: Arc<Options>,
    connector: Connector,
    servers: Servers,
    asks: OnceLock<mpsc::UnboundedSender<Ask>>,
    watches: AtomicU64,
}

/// The result of a compare-and-swap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Swap {
    /// The key was as expected and has the new value.
    Stored {
        /// The revision of this write.
        revision: Revision,
    },
    /// The key was not as expected; nothing changed.
    Differs {
        /// The key's modification revision; `None` if there is no such key.
        revision: Option<Revision>,
    },
}

/// The keys of a range, all as of one revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Range {
    /// The revision of the store.
    pub revision: Revision,
    /// The keys and their entries, in order.
    pub entries: Vec<(Bytes, Entry)>,
    /// Whether there are more than the bounds allowed.
    pub more: bool,
}

/// The events of some keys after a revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changes {
    Happened(Happened),
    /// The requested events are no longer retained.
    Compacted {
        /// The last compacted revision.
        compacted: Revision,
    },
}

impl KvClient {
    /// Connects to the cluster with servers at `addresses` (`host:port`). A subset is enough: the
    /// client discovers the other members, including later ones. Spawns one task on the current
    /// tokio runtime.
    ///
    /// Takes at most the call timeout. Several servers are tried concurrently, and silent ones are
    /// retried. Fails immediately if all refuse.
    ///
    /// # Errors
    /// [`ConnectError`] if no server completed the handshake.
    pub async fn connect<A: Into<String>>(
        addresses: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Self, ConnectError> {
        let options = Arc::new(options);
        let servers = Servers::new(addresses.into_iter().map(Into::into).collect());
        let mut route = Route::new(servers);
        let mut search = Search::new(SearchTarget::Leader, route.next(), options.clone()).first();
        match search.found().await {
            Some(connection) => Ok(Self::start(search, connection, route, options)),
            None => Err(ConnectError { attempts: search.into_errors() }),
        }
    }

    fn start(search: Search, connection: Connection, route: Route, options: Arc<Options>) -> Self {
        let (asks, asked) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(options.max_in_flight()));
        let limit = Limit { timeout: options.timeout(), deadline: None };
        let seen = Arc::new(Seen::default());
        let servers = route.servers().clone();
        let (made, watches) = (OnceLock::new(), AtomicU64::new(0));
        let aside = Aside {
            options: options.clone(),
            connector: Connector::current(),
            servers,
            asks: made,
            watches,
        };
        let driver = Driver::new(options, asked, seen.clone(), SearchTarget::Leader, route);
        tokio::spawn(Connector::current().scope(driver.connected(search, connection).run()));
        Self { asks, aside: Arc::new(aside), permits, seen, limit, reads: Reads::default() }
    }

    /// Clones the client with another read consistency.
    pub fn with_reads(&self, reads: Reads) -> Self {
        Self { reads, ..self.clone() }
    }

    /// The newest revision that this client and its clones have received.
    pub fn seen(&self) -> Revision {
        self.seen.revision()
    }

    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let limit = Limit { timeout: bounded(timeout), ..self.limit };
        Self { limit, ..self.clone() }
    }

    /// Clones the client with a deadline for all calls, in addition to the timeout per call. Use it
    /// to bound the total time of several steps.
    pub fn with_deadline(&self, deadline: std::time::Instant) -> Self {
        let limit = Limit { deadline: Some(deadline.into()), ..self.limit };
        Self { limit, ..self.clone() }
    }

    /// Clones the client without the deadline that [`with_deadline`](Self::with_deadline) has set.
    pub fn without_deadline(&self) -> Self {
        Self { limit: Limit { deadline: None, ..self.limit }, ..self.clone() }
    }

    /// Sets a key to a value.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, WriteError> {
        stored(&self.write(Op::Put { key: key.into(), value: value.into() }).await?)
    }

    /// Adds to the end of a key's value; an absent key counts as empty.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn append(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, WriteError> {
        stored(&self.write(Op::Append { key: key.into(), value: value.into() }).await?)
    }

    /// Removes a key. `None` if there was none.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Option<Revision>, WriteError> {
        match self.write(Op::Delete { key: key.into() }).await? {
            Written::Deleted { revision } => Ok(Some(revision)),
            Written::Absent => Ok(None),
            Written::Stored { .. } | Written::Differs { .. } | Written::Txn(_) => Err(misfit()),
        }
    }

    /// Sets a key to a value if it is as expected.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn cas(
        &self,
        key: impl Into<Bytes>,
        expect: Expect,
        value: impl Into<Bytes>,
    ) -> Result<Swap, WriteError> {
        match self.write(Op::Cas { key: key.into(), expect, value: value.into() }).await? {
            Written::Stored { revision } => Ok(Swap::Stored { revision }),
            Written::Differs { revision } => Ok(Swap::Differs { revision }),
            Written::Deleted { .. } | Written::Absent | Written::Txn(_) => Err(misfit()),
        }
    }

    /// If every comparison holds, does the actions of one branch, else those of the other: all at one
    /// revision, or none of them.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn txn(&self, txn: Txn) -> Result<Arc<TxnDone>, WriteError> {
        match self.write(Op::Txn(txn)).await? {
            Written::Txn(done) => Ok(done),
            Written::Stored { .. }
            | Written::Deleted { .. }
            | Written::Absent
            | Written::Differs { .. } => Err(misfit()),
        }
    }

    /// Reads the entry of a key.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Entry>, ReadError> {
        match self.read(Query::Get { key: key.into() }).await? {
            Answer::Value { entry, .. } => Ok(entry),
            Answer::Range { .. } | Answer::Changes { .. } | Answer::Compacted { .. } => {
                Err(misread())
            }
        }
    }

    /// At most `limit` keys from `start` on and before `end`, in order.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn range(
        &self,
        start: impl Into<Bytes>,
        end: Option<Bytes>,
        limit: u64,
    ) -> Result<Range, ReadError> {
        match self.read(Query::Range { start: start.into(), end, limit }).await? {
            Answer::Range { revision, entries, more } => Ok(Range { revision, entries, more }),
            Answer::Value { .. } | Answer::Changes { .. } | Answer::Compacted { .. } => {
                Err(misread())
            }
        }
    }

    /// Returns the status of the connected node.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn status(&self) -> Result<NodeReport, ReadError> {
        let (result, answer) = oneshot::channel();
        self.ask(Work::Status { result }).await.map_err(ReadError)?;
        answer.await.unwrap_or(Err(ReadError(Reason::Closed)))
    }

    /// Returns the events of `keys` after a revision: a polling form of a watch.
    ///
    /// # Errors
    /// [`ReadError`]
    pub async fn changes(
        &self,
        keys: Span,
        after: Revision,
        limit: u64,
    ) -> Result<Changes, ReadError> {
        match self.read(Query::Changes { keys, after, limit }).await? {
            Answer::Changes { through, events, .. } => {
                Ok(Changes::Happened(Happened { through, events }))
            }
            Answer::Compacted { compacted, .. } => Ok(Changes::Compacted { compacted }),
            Answer::Value { .. } | Answer::Range { .. } => Err(misread()),
        }
    }

    /// Starts a watch at any node. Once a server has accepted it, returns the watcher and the first
    /// revision that it covers.
    ///
    /// # Errors
    /// [`WatchError`] if the start revision is compacted, or no server accepts the watch within the
    /// client's timeout.
    pub async fn watch(&self, options: WatchOptions) -> Result<(Watcher, Revision), WatchError> {
        let deadline = self.limit.ends_at();
        if options.from.is_none() {
            // A node that has not loaded its state would report old writes as new. It answers reads
            // only after loading, so read first and start the watch after that revision.
            let read = self.with_reads(Reads::Stale).get(Bytes::new()).await;
            read.map_err(|ReadError(why)| WatchError::not_taken(why))?;
        }
        let asks = self.aside();
        let (sender, updates) = mpsc::unbounded_channel();
        let waiting = Arc::new(Waiting::default());
        let id = self.aside.watches.fetch_add(1, Ordering::Relaxed);
        let watch = NewWatch { id, options, updates: sender, waiting: waiting.clone() };
        asks.send(Ask::Watch(watch)).map_err(|_| WatchError::Closed)?;
        let (sender, why) = oneshot::channel();
        let mut watcher = Watcher::new(id, asks.clone(), updates, waiting);
        match timeout_at(deadline, watcher.begun()).await {
            Ok(begun) => begun.map(|from| (watcher, from)),
            Err(_) => {
                asks.send(Ask::Why(sender)).map_err(|_| WatchError::Closed)?;
                Err(why.await.map_or(WatchError::Deadline, WatchError::not_taken))
            }
        }
    }

    /// Ends the session once all calls have ended, and with it the client and its clones. Takes at most
    /// the client's time limit; without it the store forgets the session when its lease is over.
    pub async fn close(self) {
        let (done, closed) = oneshot::channel();
        let deadline = self.limit.ends_at();
        if self.asks.send(Ask::Close { deadline, done }).is_ok() {
            closed.await.ok();
        }
        let (done, closed) = oneshot::channel();
        if let Some(asks) = self.aside.asks.get()
            && asks.send(Ask::Close { deadline, done }).is_ok()
        {
            closed.await.ok();
        }
    }

    /// Does `op` exactly once.
    async fn write(&self, op: Op) -> Result<Written, WriteError> {
        let (result, answer) = oneshot::channel();
        self.ask(Work::Write { op, result }).await.map_err(WriteError::NotDone)?;
        // The driver ends every call that it accepted. If the driver is gone, the outcome is
        // unknown.
        answer.await.unwrap_or(Err(WriteError::Unknown(Reason::Closed)))
    }

    async fn read(&self, query: Query) -> Result<Answer, ReadError> {
        let (result, answer) = oneshot::channel();
        let stale = (self.reads == Reads::Stale).then(|| self.seen());
        self.ask(Work::Read { query, stale, result }).await.map_err(ReadError)?;
        answer.await.unwrap_or(Err(ReadError(Reason::Closed)))
    }

    /// Waits for an in-flight permit, then passes the call to the driver.
    async fn ask(&self, work: Work) -> Result<(), Reason> {
        let deadline = self.limit.ends_at();
        let is_read = work.is_read();
        let call = Call::new(work, deadline, self.permit(deadline).await?);
        let sent = if is_read && self.reads != Reads::Linearizable {
            self.aside().send(Ask::Call(call))
        } else {
            self.asks.send(Ask::Call(call))
        };
        sent.map_err(|_| Reason::Closed)
    }

    /// The driver that talks to any node.
    fn aside(&self) -> mpsc::UnboundedSender<Ask> {
        let asks = self.aside.asks.get_or_init(|| {
            let (asks, asked) = mpsc::unbounded_channel();
            let (options, seen) = (self.aside.options.clone(), self.seen.clone());
            let route = Route::anywhere(self.aside.servers.clone());
            let driver = Driver::new(options, asked, seen, SearchTarget::Anyone, route);
            tokio::spawn(self.aside.connector.clone().scope(driver.run()));
            asks
        });
        asks.clone()
    }

    async fn permit(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, Reason> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        match timeout_at(deadline, self.permits.clone().acquire_owned()).await {
            Ok(permit) => permit.map_err(|_| Reason::Closed),
            Err(_) => Err(Reason::Deadline(Trouble::Busy)),
        }
    }
}

impl Limit {
    /// The deadline of a call that starts now.
    fn ends_at(self) -> Instant {
        let ends_at = Instant::now() + self.timeout;
        self.deadline.map_or(ends_at, |deadline| ends_at.min(deadline))
    }
}

const MISFIT: &str = "the reply does not match the request";

fn stored(written: &Written) -> Result<Revision, WriteError> {
    match written {
        Written::Stored { revision } => Ok(*revision),
        Written::Deleted { .. } | Written::Absent | Written::Differs { .. } | Written::Txn(_) => {
            Err(misfit())
        }
    }
}

/// The error for an answer that does not match the kind of read.
fn misread() -> ReadError {
    ReadError(Reason::BadRequest(MISFIT.into()))
}

/// The error for a response that does not match the kind of write.
fn misfit() -> WriteError {
    WriteError::Unknown(Reason::BadRequest(MISFIT.into()))
}
