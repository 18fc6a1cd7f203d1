//! A client of the key-value store that keeps its session.
//!
//! `synod kv put` opens and closes a session, which adds two entries to the log. With this client,
//! each further write is one entry.

use std::time::Duration;

use synod_cli::exit::Result;
use synod_client::{KvClient, Options};
use tokio::runtime::Runtime;

use crate::demo::cannot;

/// Timeout of a write that must succeed. It may have to wait for an election.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A timeout that ends before the nodes can have elected another leader.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The client works only during its calls, so use it within one step.
pub(crate) struct Client {
    kv: KvClient,
    runtime: Runtime,
    has_given_up: bool,
}

impl Client {
    pub(crate) fn connect(addresses: Vec<String>) -> Result<Self> {
        let runtime = synod_io::task::runtime().map_err(cannot("start a client"))?;
        let kv = runtime.block_on(KvClient::connect(addresses, Options::default()))?;
        Ok(Self { kv, runtime, has_given_up: false })
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> Result<()> {
        let kv = self.kv.with_timeout(TIMEOUT);
        Ok(self.runtime.block_on(kv.put(key.to_owned(), value.to_owned())).map(drop)?)
    }

    pub(crate) fn append(&self, key: &str, value: &str) -> Result<()> {
        let kv = self.kv.with_timeout(TIMEOUT);
        Ok(self.runtime.block_on(kv.append(key.to_owned(), value.to_owned())).map(drop)?)
    }

    /// Tries a write for a short time, and then stops as a crashed client would. Returns whether the
    /// write was acknowledged.
    pub(crate) fn put_and_give_up(mut self, key: &str, value: &str) -> bool {
        self.has_given_up = true;
        let kv = self.kv.with_timeout(SHORT_TIMEOUT);
        self.runtime.block_on(kv.put(key.to_owned(), value.to_owned())).is_ok()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // While a session is open, the leader logs the passing of time, which would fill the tables.
        if !self.has_given_up {
            self.runtime.block_on(self.kv.with_timeout(SHORT_TIMEOUT).close());
        }
    }
}
