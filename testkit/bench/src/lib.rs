//! The measurements of `synod bench`: throughput and latency of a running cluster, downtime after
//! its leader is killed, election time, and the limits of the machine.
//!
//! | part | purpose |
//! |---|---|
//! | [`load`], `schedule` | generates a closed or open load |
//! | [`kv`], [`keys`] | the workload for the key-value store |
//! | [`service`] | the benchmark for any service that nodes serve as JSON |
//! | [`cache`], [`fs`], [`tasks`] | the benchmarks of the cache, the file system and the cluster manager |
//! | [`report`] | formats the results |
//! | [`failover`] | repeatedly kills the leader of a cluster |
//! | [`succession`] | repeatedly kills the leader of a `synod elect` group |
//! | [`machine`] | syncs, loopback, memory |
//!
//! The load is closed by default: a fixed number of requests is in flight, and each completion
//! starts the next request. Latency is measured from the start of the request. With a rate, the
//! load is open: requests are due at that rate, and latency is measured from the due time.

pub mod cache;
mod error;
pub mod failover;
pub mod fs;
pub mod keys;
pub mod kv;
pub mod load;
pub mod machine;
pub mod report;
mod schedule;
pub mod service;
pub mod store;
pub mod succession;
pub mod tasks;

use synod_kv_client::{Clerk, Options};
use synod_workload::Server;
use tokio::sync::watch;

pub use error::{Error, Result};

/// A running cluster.
#[derive(Clone, Debug)]
pub struct Servers {
    /// The servers' addresses.
    pub nodes: Vec<Server>,
    /// Client options for the servers.
    pub options: Options,
}

impl Servers {
    /// Connects a new clerk.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn connect(&self) -> Result<Clerk> {
        let clerk = Clerk::connect(self.addresses(), self.options.clone()).await;
        clerk.map_err(|error| Error::Unreachable(error.to_string()))
    }

    /// The client addresses of the key-value store.
    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }
}

/// A flag that is set to stop a benchmark early.
pub type Stop = watch::Receiver<bool>;

/// Waits until `stop` is set.
async fn stopped(stop: &Stop) {
    if stop.clone().wait_for(|is_stopped| *is_stopped).await.is_err() {
        // The sender was dropped, so no stop can come.
        std::future::pending::<()>().await;
    }
}
