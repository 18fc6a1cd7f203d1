//! A client of the tunable store.
//!
//! ```no_run
//! # async fn example() -> Result<(), synod_store_client::Error> {
//! use synod_store_client::{Client, Level, Tuning};
//!
//! let store = Client::new(["127.0.0.1:7301", "127.0.0.1:7302", "127.0.0.1:7303"]);
//! store.put("cart", "milk").await?;
//!
//! let cart = store.get("cart").await?;
//! store.replace(&cart, cart.values.join(&b',')).await?; // settles the siblings that were read
//!
//! let hasty = store.tuned(Tuning::of(Some(Level::ONE), None, false));
//! hasty.put("seen", "now").await?;
//! # Ok(())
//! # }
//! ```
//!
//! A call that changed nothing is tried at the next node. A write whose answer is lost is not: it would leave a sibling.
//! Calls that are made at the same time share a request.

mod node;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
pub use synod_store::{
    Answer, Call, Conflicts, Entry, Error, Guarantee, Keyspace, Level, Operation, Tuning, View,
};
use tokio::time::{Instant, sleep, timeout_at};

use node::{DROP_PATH, Node};

/// Pause after all nodes have failed once.
const PAUSE: Duration = Duration::from_millis(100);

/// A client, for any number of calls at a time. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    nodes: Arc<[Arc<Node>]>,
    /// The node that is asked first.
    turn: Arc<AtomicUsize>,
    keyspace: String,
    tuning: Tuning,
    timeout: Duration,
}

impl Client {
    /// Creates a client of the nodes at these HTTP addresses, `host:port`. The defaults are the
    /// keyspace `default`, quorums, and a timeout of 5 s per call. The client connects on first
    /// use, within a tokio runtime, through the [`Connector`](synod_tls::Connector) that is current
    /// now.
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            nodes: addresses.into_iter().map(|address| Node::at(address.into())).collect(),
            turn: Arc::default(),
            keyspace: synod_store::DEFAULT_KEYSPACE.into(),
            tuning: Tuning::default(),
            timeout: Duration::from_secs(5),
        }
    }

    /// Clones the client for another keyspace.
    #[must_use]
    pub fn keyspace(&self, name: impl Into<String>) -> Self {
        Self { keyspace: name.into(), ..self.clone() }
    }

    /// Clones the client with another W and R.
    #[must_use]
    pub fn tuned(&self, tuning: Tuning) -> Self {
        Self { tuning, ..self.clone() }
    }

    /// Clones the client with another call timeout, at most one day.
    #[must_use]
    pub fn within(&self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(Duration::from_hours(24)), ..self.clone() }
    }

    /// Reads a key. One that is absent has no values.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Entry, Error> {
        let entry = self.perform(Operation::Get(key.into())).await?.entries.pop();
        entry.ok_or_else(|| Error::Unavailable("the answer is empty".into()))
    }

    /// Writes a key, in place of whatever R owners have.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Guarantee, Error> {
        self.write(key.into(), Some(value.into()), None).await
    }

    /// Replaces the values of `read`. Values written since then remain as siblings.
    pub async fn replace(&self, read: &Entry, value: impl Into<Bytes>) -> Result<Guarantee, Error> {
        self.write(read.key.clone(), Some(value.into()), Some(read.context.clone())).await
    }

    /// Deletes whatever R owners have of a key.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Guarantee, Error> {
        self.write(key.into(), None, None).await
    }

    async fn write(
        &self,
        key: Bytes,
        value: Option<Bytes>,
        context: Option<String>,
    ) -> Result<Guarantee, Error> {
        Ok(self.perform(Operation::Put { key, value, context }).await?.guarantee)
    }

    /// Reads a page of the keys with `prefix`. Pass `cursor` 0 for the first page, then the cursor
    /// of the previous answer.
    pub async fn scan(&self, prefix: impl Into<Bytes>, cursor: u64) -> Result<Answer, Error> {
        self.perform(Operation::Scan { prefix: prefix.into(), cursor }).await
    }

    /// Performs any operation and returns the full answer.
    pub async fn perform(&self, operation: Operation) -> Result<Answer, Error> {
        self.call(&Call { keyspace: self.keyspace.clone(), operation, tuning: self.tuning }).await
    }

    /// Performs a call with its own keyspace and tuning.
    pub async fn call(&self, call: &Call) -> Result<Answer, Error> {
        let size_bytes = call.check()?;
        let is_read = !matches!(call.operation, Operation::Put { .. });
        self.insist(is_read, |node| node.call(call.clone(), size_bytes)).await
    }

    /// The store's status, according to the first node that answers.
    pub async fn status(&self) -> Result<View, Error> {
        self.insist(true, |node| node.json("/store/status", None)).await
    }

    /// Creates a keyspace, unless an identical one exists. Requires a majority of the nodes.
    pub async fn create(&self, keyspace: &Keyspace) -> Result<(), Error> {
        self.until(|view| view.ring.epoch > 0).await?;
        let body = serde_json::json!(keyspace).to_string();
        let created =
            self.insist(false, |node| node.json("/store/keyspaces", Some(body.clone().into())));
        created.await.and_then(|created: Result<(), String>| created.map_err(Error::Invalid))?;
        // The keyspace exists even if no node confirms it in time.
        self.until(|view| view.ring.keyspace(&keyspace.name).is_some()).await.ok();
        Ok(())
    }

    /// Drops a keyspace with all its keys. That takes a majority of the nodes, and feature level 1.
    pub async fn drop_keyspace(&self, name: &str) -> Result<(), Error> {
        let body = serde_json::json!({ "name": name }).to_string();
        let dropped = self.insist(false, |node| node.json(DROP_PATH, Some(body.clone().into())));
        dropped.await.and_then(|dropped: Result<(), String>| dropped.map_err(Error::Invalid))?;
        // The keyspace is gone even if no node confirms it in time.
        self.until(|view| view.ring.keyspace(name).is_none()).await.ok();
        Ok(())
    }

    /// Waits until a node's view satisfies `is_so`, for example [settled](View::is_settled).
    pub async fn until(&self, is_so: impl Fn(&View) -> bool) -> Result<View, Error> {
        let is_so = &is_so;
        self.insist(true, |node| async move {
            let view = node.json("/store/status", None).await?;
            if is_so(&view) {
                Ok(view)
            } else {
                Err(Error::Unavailable(format!("the store is not so far: {view}")))
            }
        })
        .await
    }

    /// Tries one node after the other, until one succeeds, the call may have changed something, or time is over.
    async fn insist<T, F>(
        &self,
        is_read: bool,
        attempt: impl Fn(Arc<Node>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.timeout;
        let (count, first) = (self.nodes.len(), self.turn.load(Ordering::Relaxed));
        let mut reasons = Vec::new();
        for (tried, (turn, node)) in self.nodes.iter().enumerate().cycle().skip(first).enumerate() {
            if tried > 0 && tried % count == 0 {
                // An attempt that the deadline cuts off would turn a refusal into doubt.
                let is_late = Instant::now() + PAUSE + (self.timeout / 5).min(5 * PAUSE) > deadline;
                if is_late || self.nodes.iter().all(|node| node.is_refused()) {
                    break;
                }
                reasons.clear();
                sleep(PAUSE).await;
            }
            let ended = timeout_at(deadline, attempt(node.clone())).await;
            let error = match ended.unwrap_or_else(|_| Err(node.silence())) {
                ended @ (Ok(_) | Err(Error::Invalid(_))) => return ended,
                Err(error) => error,
            };
            self.turn.store((turn + 1) % count, Ordering::Relaxed);
            match error {
                Error::Unknown(_) if !is_read => return Err(error),
                Error::Unknown(why) | Error::Unavailable(why) | Error::Invalid(why) => {
                    reasons.push((node.is_reached(), why));
                }
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        // An error from a reachable node is more informative than a connection failure.
        let reason = reasons.into_iter().min_by_key(|(is_reached, _)| !is_reached);
        Err(Error::Unavailable(reason.map_or("the client has no address".into(), |(_, why)| why)))
    }

    /// Whether any node answered when it was last asked.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.nodes.iter().any(|node| node.is_reached())
    }
}
