//! Cleans up after the benchmark of any service that nodes serve as JSON.

use std::time::{Duration, Instant};

use synod_harness::workload::http::Posted;
use synod_harness::workload::{CheckedWorkload, Live, Server};

use crate::bench::{Error, Result};

/// Time limit for the cleanup.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a final client that removes the workload's data.
/// Fails if that takes too long.
pub async fn empty<W: Posted + CheckedWorkload>(workload: &W, servers: &[Server]) -> Result<()> {
    let connection = workload.connect(servers, u64::MAX).await.map_err(Error::Unreachable)?;
    let mut client = workload.client(u64::MAX);
    let begin = Instant::now();
    while let Some(call) = workload.last(&mut client) {
        let outcome = workload.call(&connection, &call).await;
        workload.ended(&mut client, &call, &outcome);
        if begin.elapsed() > TIMEOUT {
            let what = format!("data of the benchmark remains in the {}", W::SERVICE);
            return Err(Error::NotDone(what));
        }
    }
    Ok(())
}
