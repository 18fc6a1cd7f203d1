//! What `synod bench` measures: how many calls a running cluster answers and how soon, how long it stands still when
//! its leader is killed, how soon an election replaces one, and what the machine could do at best.
//!
//! | part | what it does |
//! |---|---|
//! | [`load`], `schedule` | drives a service, closed or open |
//! | [`kv`], [`keys`] | what is asked of the key-value store |
//! | [`service`] | any service that nodes serve as JSON |
//! | [`report`] | what it comes to |
//! | [`failover`] | kills the leader of a cluster, again and again |
//! | [`succession`] | the same with `synod elect` |
//! | [`machine`] | syncs, loopback, memory |
//!
//! The load is closed by default: a fixed number of requests is under way, and each that ends is followed by the
//! next; the latency of a request is measured from the moment its caller makes it. With a rate it is open: requests
//! are due at that rate, and latencies count from when they are due.

mod error;
pub mod failover;
pub mod keys;
pub mod kv;
pub mod load;
pub mod machine;
pub mod report;
mod schedule;
pub mod service;
pub mod store;
pub mod succession;

use synod_clerk::{Clerk, Options};
use synod_workload::Server;
use tokio::sync::watch;

pub use error::{Error, Result};

/// A running cluster.
#[derive(Clone, Debug)]
pub struct Servers {
    /// Where its servers are.
    pub nodes: Vec<Server>,
    /// How they are called.
    pub options: Options,
}

impl Servers {
    /// A clerk of its own.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn connect(&self) -> Result<Clerk> {
        let clerk = Clerk::connect(self.addresses(), self.options.clone()).await;
        clerk.map_err(|error| Error::Unreachable(error.to_string()))
    }

    /// Where they serve the store.
    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }
}

/// True once whoever waits for the result has seen enough.
pub type Stop = watch::Receiver<bool>;

/// Waits until whoever waits has seen enough.
async fn stopped(stop: &Stop) {
    if stop.clone().wait_for(|is_stopped| *is_stopped).await.is_err() {
        // Nobody is left who could say so.
        std::future::pending::<()>().await;
    }
}
