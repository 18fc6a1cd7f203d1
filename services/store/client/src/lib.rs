//! A client of the tunable store.
//!
//! ```no_run
//! # async fn example() -> Result<(), synod_store_client::Error> {
//! use synod_store_client::{Client, Expiry, Level, Tuning};
//!
//! let store = Client::new(["127.0.0.1:7301", "127.0.0.1:7302", "127.0.0.1:7303"]);
//! store.put("cart", "milk").await?;
//!
//! let cart = store.get("cart").await?;
//! store.replace(&cart, cart.values.join(&b',')).await?; // settles the siblings that were read
//!
//! let hasty = store.tuned(Tuning::of(Some(Level::ONE), None, false));
//! hasty.put("seen", "now").await?;
//!
//! let hour = Expiry::After(std::time::Duration::from_secs(3_600));
//! store.expiring(hour).put("session", "ann").await?;
//! # Ok(())
//! # }
//! ```
//!
//! A call that changed nothing is tried at the next node. A write whose answer is lost is not: it would leave a sibling.
//! Calls that are made at the same time share a request.

mod expiry;
mod node;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use synod_io::sync::lock;
use synod_net::{Failover, Outcome, Retry};
use synod_store_core::TimedCall;
use synod_store_core::documents::{DropKeyspace, Status};
pub use synod_store_core::{
    Answer, Call, Conflicts, Deadline, Entry, Error, Expiry, Guarantee, Keyspace, Level, Operation,
    TimedAnswer, Tuning, View,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub use expiry::parse_ttl;
use node::Node;
pub use node::is_denial;

/// Pause after all nodes have failed once.
const PAUSE: Duration = Duration::from_millis(100);
/// Time that a node has to confirm that the store is settled.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which the peers of a dead node have dropped its reports.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// A client, for any number of calls at a time. Clones share their connections.
#[derive(Clone)]
pub struct Client {
    nodes: Arc<[Arc<Node>]>,
    failover: Arc<Failover>,
    keyspace: String,
    tuning: Tuning,
    expiry: Expiry,
    timeout: Duration,
}

impl Client {
    /// Creates a client of the nodes at these HTTP addresses, `host:port`. The defaults are the
    /// keyspace `default`, quorums, and a timeout of 5 s per call. The client connects on first
    /// use, within a tokio runtime, through the [`Connector`](synod_tls::Connector) that is current
    /// now.
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        Self {
            nodes: addresses.iter().cloned().map(Node::at).collect(),
            failover: Arc::new(Failover::new(addresses)),
            keyspace: synod_store_core::DEFAULT_KEYSPACE.into(),
            tuning: Tuning::default(),
            expiry: Expiry::KeyspaceDefault,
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

    /// Reads a key. An absent key has no values.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Entry, Error> {
        Ok(self.get_timed(key).await?.0)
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
        Ok(self.perform_timed(operation).await?.answer)
    }

    /// Like [`perform`](Self::perform), with the deadlines of the values that were read.
    pub async fn perform_timed(&self, operation: Operation) -> Result<TimedAnswer, Error> {
        self.send(Call { keyspace: self.keyspace.clone(), operation, tuning: self.tuning }).await
    }

    /// Performs a call with its own keyspace and tuning.
    pub async fn call(&self, call: &Call) -> Result<Answer, Error> {
        Ok(self.send(call.clone()).await?.answer)
    }

    async fn send(&self, call: Call) -> Result<TimedAnswer, Error> {
        let is_read = !matches!(call.operation, Operation::Put { .. });
        let timed = match call.operation {
            Operation::Put { value: Some(_), .. } => TimedCall::new(call, self.expiry),
            Operation::Put { .. } | Operation::Get(_) | Operation::Scan { .. } => call.into(),
        };
        let size_bytes = timed.check()?;
        self.try_nodes(is_read, |node| node.call(timed.clone(), size_bytes)).await
    }

    /// The store's status, according to the first node that answers.
    pub async fn status(&self) -> Result<View, Error> {
        self.try_nodes(true, |node| node.json("/store/status", None)).await
    }

    /// The nodes that have yet to bring their rows after `synod recover`. Only the node on which that
    /// command ran knows them.
    pub async fn awaited_survivors(&self) -> Result<Vec<u64>, Error> {
        let status: Status = self.try_nodes(true, |node| node.json("/store/status", None)).await?;
        Ok(status.awaited_survivors)
    }

    /// Creates a keyspace, unless an identical one exists. Requires a majority of the nodes.
    pub async fn create(&self, keyspace: &Keyspace) -> Result<(), Error> {
        self.post_keyspace("/store/keyspaces", &serde_json::json!(keyspace), &keyspace.name).await
    }

    async fn post_keyspace(
        &self,
        path: &str,
        body: &serde_json::Value,
        name: &str,
    ) -> Result<(), Error> {
        self.until(|view| view.ring.epoch > 0).await?;
        self.change_ring(path, body).await?;
        // The keyspace exists even if no node confirms it in time.
        self.until(|view| view.ring.keyspace(name).is_some()).await.ok();
        Ok(())
    }

    /// Drops a keyspace with all its keys. That takes a majority of the nodes.
    pub async fn drop_keyspace(&self, name: &str) -> Result<(), Error> {
        let request = DropKeyspace { name: name.into() };
        self.change_ring("/store/keyspaces/drop", &serde_json::json!(request)).await?;
        // The keyspace is gone even if no node confirms it in time.
        self.until(|view| view.ring.keyspace(name).is_none()).await.ok();
        Ok(())
    }

    async fn change_ring(&self, path: &str, body: &serde_json::Value) -> Result<(), Error> {
        let body = body.to_string();
        let changed = self.try_nodes(false, |node| node.json(path, Some(body.clone().into())));
        Result::map_err(changed.await?, Error::Invalid)
    }

    /// Waits until a node's view satisfies `condition`, for example [settled](View::is_settled).
    pub async fn until(&self, condition: impl Fn(&View) -> bool) -> Result<View, Error> {
        let condition = &condition;
        self.try_nodes(true, |node| async move {
            let view = node.json("/store/status", None).await?;
            if condition(&view) {
                Ok(view)
            } else {
                Err(Error::Unavailable(format!("the store is not so far: {view}")))
            }
        })
        .await
    }

    /// Waits until the store is [settled](View::is_settled) in the view of every node. One view is
    /// not enough, because its reports of the other nodes may be older than this call.
    ///
    /// Takes at least ten seconds if a node of the ring answers at none of the client's addresses.
    pub async fn until_settled(&self) -> Result<View, Error> {
        let begin = Instant::now();
        loop {
            let are_reports_new = begin.elapsed() >= REPORT_LIFETIME;
            let rest = self.timeout.saturating_sub(begin.elapsed());
            let view = self.within(rest).until(View::is_settled).await?;

            let mut unconfirmed = BTreeSet::from_iter(view.nodes.iter().map(|node| node.node));
            for node in self.nodes.iter() {
                let own =
                    timeout(CONFIRM_TIMEOUT, node.clone().json::<View>("/store/status", None))
                        .await;
                if let Ok(Ok(own)) = own
                    && own.is_settled()
                {
                    unconfirmed.remove(&own.node);
                }
            }
            let Some(node) = unconfirmed.first().filter(|_| !are_reports_new) else {
                return Ok(view);
            };
            if begin.elapsed() + PAUSE >= self.timeout {
                let why = format!("node {} has not confirmed that the store is settled", node.0);
                return Err(Error::Unavailable(why));
            }
            sleep(PAUSE).await;
        }
    }

    /// Tries one node after the other, until one succeeds, the call may have changed something, or time is over.
    async fn try_nodes<T, F>(
        &self,
        is_read: bool,
        attempt: impl Fn(Arc<Node>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.timeout;
        // No attempt starts shortly before the deadline, which would turn its refusal into doubt.
        let retry = Retry::within(self.timeout - (self.timeout / 5).min(5 * PAUSE), PAUSE);
        // An error from a reachable node is more informative than a connection failure.
        let (attempt, reported) = (&attempt, &Mutex::new(None));
        let result = self.failover.run(retry, |address| async move {
            let node = self.nodes.iter().find(|node| node.address == address);
            let node = node.expect("the failover knows only these nodes");
            let ended = timeout_at(deadline, attempt(node.clone())).await;
            match ended.unwrap_or_else(|_| Err(node.silence())) {
                Err(Error::Unknown(why)) if !is_read => {
                    Err(synod_net::Error::new(Outcome::Unknown, "", why))
                }
                Err(Error::Unknown(why) | Error::Unavailable(why)) => {
                    if node.is_reached() {
                        *lock(reported) = Some(why.clone());
                    }
                    let is_denied = self.nodes.iter().all(|node| node.is_refused());
                    let outcome = if is_denied { Outcome::Denied } else { Outcome::Unavailable };
                    Err(synod_net::Error::new(outcome, "", why))
                }
                ended @ (Ok(_) | Err(Error::Invalid(_))) => Ok(ended),
            }
        });
        result.await.unwrap_or_else(|error| match error.outcome {
            Outcome::Unknown => Err(Error::Unknown(error.reason)),
            _ => Err(Error::Unavailable(lock(reported).take().unwrap_or(error.reason))),
        })
    }

    /// Whether any node answered when it was last asked.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.nodes.iter().any(|node| node.is_reached())
    }
}
