//! The measurements of `synod bench`: throughput and latency of a running cluster, and the limits
//! of the machine.
//!
//! | part | purpose |
//! |---|---|
//! | [`load`], `schedule` | generates a closed or open load |
//! | [`service`] | the cleanup for any service that nodes serve as JSON |
//! | `args`, `output` | the flags and the output that the commands share |
//! | [`report`] | formats the results |
//! | [`machine`] | syncs, loopback, memory |
//!
//! The load is closed by default: a fixed number of requests is in flight, and each completion
//! starts the next request. Latency is measured from the start of the request. With a rate, the
//! load is open: requests are due at that rate, and latency is measured from the due time.

mod args;
mod error;
pub mod load;
pub mod machine;
mod output;
pub mod report;
mod schedule;
pub mod service;

use tokio::sync::watch;

pub use args::{LoadArgs, servers};
pub use error::{Error, Result};
pub use output::{failure, print_results, require_results, spinner};

/// A flag that is set to stop a benchmark early.
pub type Stop = watch::Receiver<bool>;

/// Waits until `stop` is set.
pub async fn stopped(stop: &Stop) {
    if stop.clone().wait_for(|is_stopped| *is_stopped).await.is_err() {
        // The sender was dropped, so no stop can come.
        std::future::pending::<()>().await;
    }
}
