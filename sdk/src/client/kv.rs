//! The key-value store: linearizable reads, exactly-once writes, watches, leases and locks.
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::Cluster;
//! use synod_sdk::client::kv::{Client, Expect, Swap, WriteError};
//!
//! let kv = Client::connect(&Cluster::new(["127.0.0.1:7301"])).await?;
//! let revision = kv.put("colour", "green").await?;
//! println!("{:?}", kv.get("colour").await?);
//!
//! match kv.cas("colour", Expect::Revision(revision), "blue").await {
//!     Ok(Swap::Stored { revision }) => println!("swapped at revision {revision}"),
//!     Ok(Swap::Differs { .. }) => println!("another client changed the key first"),
//!     Err(WriteError::NotDone(why)) => println!("nothing changed: {why}"),
//!     Err(WriteError::Unknown(why)) => println!("read the key to find out: {why}"),
//! }
//! kv.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Watches
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::Cluster;
//! use synod_sdk::client::kv::{Client, WatchOptions};
//!
//! let kv = Client::connect(&Cluster::new(["127.0.0.1:7301"])).await?;
//! let (mut watcher, _) = kv.watch(WatchOptions::prefix("config/")).await?;
//! let revision = kv.put("config/colour", "green").await?;
//! assert_eq!(watcher.next().await?.revision(), revision);
//! # Ok(())
//! # }
//! ```
//!
//! # Leases and locks
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use synod_sdk::Cluster;
//! use synod_sdk::client::kv::{Client, Op, Put, Txn};
//!
//! let kv = Client::connect(&Cluster::new(["127.0.0.1:7301"])).await?;
//! let lease = kv.lease(Duration::from_secs(10)).await?;
//! kv.put_with_lease("workers/a", "10.0.0.7", lease.id()).await?;
//!
//! let lock = kv.lock("report", Duration::from_secs(10)).await?;
//! let success = vec![Op::Put(Put::new("latest-report", "all is well"))];
//! let fenced = Txn { compares: vec![lock.is_held()], success, failure: vec![] };
//! println!("{:?}", kv.txn(fenced).await?.output);
//! lock.unlock().await?;
//! lease.revoke().await?;
//! # Ok(())
//! # }
//! ```

use std::io;
use std::time::Duration;

use synod_client::{ConnectError, KvClient, OpenError, Options};
pub use synod_client::{
    Entry, Event, Expect, Filter, Happened, Lease, Lock, LockError, Lost, ReadError, Reads, Reason,
    Relation, RequestError, Revision, Span, Swap, Trouble, WatchError, WatchOptions, Watcher,
    WriteError,
};
pub use synod_consensus::{BadChange, Refusal};
pub use synod_kv_core::message::{Record, Rejected};
use synod_kv_core::mvcc::Write;
pub use synod_kv_core::mvcc::{
    Alarm, Compare, Delete, Done, Error as StoreError, KeyValue, LeaseId, LeaseInfo, Op, Output,
    Page, Put, Range, Settings, SortOrder, SortTarget, Stats, Target, Txn,
};
use synod_net::Outcome;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{Bytes, Cluster, Error};

/// Pause after no node has accepted the first connection.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

/// A client of the key-value store. Clones share a connection and a session.
#[derive(Clone)]
pub struct Client(KvClient);

impl Client {
    /// Connects to any node, and discovers the others.
    ///
    /// # Errors
    /// If no node accepts the connection within the cluster's timeout. The call is refused at once
    /// if access is denied, or if no address has the form `host:port`.
    pub async fn connect(cluster: &Cluster) -> Result<Self, Error> {
        let options =
            Options { timeout_ms: cluster.timeout.as_millis() as u64, ..Options::default() };
        let attempt = || {
            let connecting = KvClient::connect(cluster.addresses.clone(), options.clone());
            cluster.connector.clone().scope(connecting)
        };

        // An attempt fails at once while all ports are closed, as during a restart of the cluster.
        let deadline = Instant::now() + cluster.timeout;
        let mut result = attempt().await;
        while result.as_ref().is_err_and(|error| outcome(error) == Outcome::NotSent) {
            let retry = async {
                sleep(CONNECT_PAUSE).await;
                attempt().await
            };
            let Ok(retried) = timeout_at(deadline, retry).await else { break };
            result = retried;
        }
        result
            .map(Self)
            .map_err(|error| Error::of_request(synod_net::Error::new(outcome(&error), "", error)))
    }

    /// Clones the client with another read consistency.
    #[must_use]
    pub fn with_reads(&self, reads: Reads) -> Self {
        Self(self.0.with_reads(reads))
    }

    delegate! {
        /// Reads a key.
        fn get(key: impl Into<Bytes>) -> Result<Option<Entry>, ReadError>;
        /// Reads a range of keys, now or at an old revision.
        fn page(range: Range) -> Result<(Page, Revision), RequestError>;
        /// Writes a key, and returns the revision of the write.
        fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Revision, WriteError>;
        /// Appends to the value of a key.
        fn append(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Revision, WriteError>;
        /// Deletes a key. Returns `None` if it was absent.
        fn delete(key: impl Into<Bytes>) -> Result<Option<Revision>, WriteError>;
        /// Writes a key if it is as expected.
        fn cas(key: impl Into<Bytes>, expect: Expect, value: impl Into<Bytes>)
            -> Result<Swap, WriteError>;
        /// Watches keys. Each event arrives once and in order, also across failures.
        fn watch(options: WatchOptions) -> Result<(Watcher, Revision), WatchError>;
        /// Drops the history before a revision.
        fn compact(revision: Revision) -> Result<(), RequestError>;
        /// Grants a lease, which is renewed in the background until it is dropped.
        fn lease(ttl: Duration) -> Result<Lease, RequestError>;
        /// Writes a key that is deleted when the lease ends.
        fn put_with_lease(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: LeaseId)
            -> Result<Revision, RequestError>;
        /// Waits for a lock. Others can take it `ttl` after its holder has failed.
        fn lock(name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, LockError>;
        /// Waits for a lock, and returns `None` if `give_up` completes first.
        fn lock_until(name: impl AsRef<[u8]>, ttl: Duration, give_up: impl Future<Output = ()>)
            -> Result<Option<Lock>, LockError>;
    }

    /// Evaluates the comparisons and runs one branch, atomically.
    pub async fn txn(&self, txn: Txn) -> Result<Done, RequestError> {
        self.0.execute(Write::Txn(txn)).await
    }

    /// Ends the session of this client and its clones, which would otherwise expire.
    pub async fn close(self) {
        self.0.close().await;
    }
}

fn outcome(error: &ConnectError) -> Outcome {
    let is_malformed = |attempt: &OpenError| matches!(attempt, OpenError::Io(error) if error.kind() == io::ErrorKind::InvalidInput);
    if error.attempts.iter().any(|(_, attempt)| attempt.is_lasting_denial()) {
        Outcome::Denied
    } else if error.attempts.iter().all(|(_, attempt)| is_malformed(attempt)) {
        Outcome::Refused
    } else {
        Outcome::NotSent
    }
}
