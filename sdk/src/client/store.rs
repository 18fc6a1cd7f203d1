//! The tunable store: leaderless replication, with a choice of quorums for each call.
//!
//! A write whose answer is lost is not repeated, because that would leave a sibling. It fails with
//! [`Error::Unknown`].
//!
//! ```no_run
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use synod_sdk::Cluster;
//! use synod_sdk::client::store::Client;
//!
//! let store = Client::new(&Cluster::new(["127.0.0.1:7301"]));
//! store.put("cart", "milk").await?;
//!
//! let cart = store.get("cart").await?;
//! store.replace(&cart, cart.values.join(&b',')).await?; // settles the siblings that were read
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

pub use synod_store_client::{
    Answer, Conflicts, Deadline, Entry, Error, Expiry, Guarantee, Keyspace, Level, Tuning,
};

use crate::{Bytes, Cluster};

/// A client of the tunable store.
#[derive(Clone)]
pub struct Client(synod_store_client::Client);

impl Client {
    /// A client of the keyspace `default` that reads and writes quorums. It connects on first use.
    #[must_use]
    pub fn new(cluster: &Cluster) -> Self {
        let create = || synod_store_client::Client::new(&cluster.addresses);
        Self(cluster.connector.clone().sync_scope(create).within(cluster.timeout))
    }

    /// Clones the client for another keyspace.
    #[must_use]
    pub fn with_keyspace(&self, name: impl Into<String>) -> Self {
        Self(self.0.keyspace(name))
    }

    /// Clones the client with another W and R.
    #[must_use]
    pub fn with_tuning(&self, tuning: Tuning) -> Self {
        Self(self.0.tuned(tuning))
    }

    /// Clones the client with another expiry for the values that it writes.
    #[must_use]
    pub fn with_expiry(&self, expiry: Expiry) -> Self {
        Self(self.0.expiring(expiry))
    }

    delegate! {
        /// Reads a key. An absent key has no values.
        fn get(key: impl Into<Bytes>) -> Result<Entry, Error>;
        /// Like `get`, with the deadline of each value; `None` if it never expires.
        fn get_timed(key: impl Into<Bytes>) -> Result<(Entry, Vec<Option<Deadline>>), Error>;
        /// Writes a key, in place of the values that R owners have.
        fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Guarantee, Error>;
        /// Replaces the values of `read`. Values written since then remain as siblings.
        fn replace(read: &Entry, value: impl Into<Bytes>) -> Result<Guarantee, Error>;
        /// Deletes the values that R owners have.
        fn delete(key: impl Into<Bytes>) -> Result<Guarantee, Error>;
        /// Reads a page of keys. `cursor` is 0 at first, and then that of the previous answer.
        fn scan(prefix: impl Into<Bytes>, cursor: u64) -> Result<Answer, Error>;
        /// Creates a keyspace, unless an identical one exists.
        fn create(keyspace: &Keyspace) -> Result<(), Error>;
        /// Like `create`. Values expire after `ttl`, unless their writes choose another [`Expiry`].
        fn create_expiring(keyspace: &Keyspace, ttl: Duration) -> Result<(), Error>;
    }
}
