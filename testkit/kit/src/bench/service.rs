//! Benchmarks any service that nodes serve as JSON.
//!
//! The clients would consume data left by other users, so the service must be empty before the run
//! and is emptied afterwards.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_harness::workload::http::{Client, Posted};
use synod_harness::workload::{CheckedWorkload, Live, Outcome, Server};

use crate::bench::load::{Plan, Tally, block_on, drive};
use crate::bench::{Error, Result, Stop};

/// Time limit for the cleanup.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the load until the time is over or `stop` is set. Returns the results and the measured
/// time.
///
/// # Errors
/// If no server answers, or the service is in use.
pub fn measure<W: Posted + CheckedWorkload>(
    plan: &Plan,
    workload: &Arc<W>,
    servers: &[Server],
    stop: &Stop,
) -> Result<(Tally, Duration)> {
    if !block_on(is_free(&**workload, servers))? {
        let what = format!("the {} is in use; nothing was changed", W::SERVICE);
        return Err(Error::Usage(what));
    }
    drive(plan, workload, servers, stop)
}

/// Whether a single call shows that the service is empty.
async fn is_free<W: Posted + CheckedWorkload>(workload: &W, servers: &[Server]) -> Result<bool> {
    let (connection, mut client) = last(workload, servers).await?;
    let Some(call) = workload.last(&mut client) else { return Ok(true) };
    let outcome = workload.call(&connection, &call).await;
    workload.ended(&mut client, &call, &outcome);
    match outcome {
        Outcome::Done(_) => Ok(workload.last(&mut client).is_none()),
        Outcome::NotDone(why) | Outcome::Unknown(why) => Err(Error::Unreachable(why)),
    }
}

/// Runs a final client that drains the service.
///
/// # Errors
/// If that takes too long.
pub async fn empty<W: Posted + CheckedWorkload>(workload: &W, servers: &[Server]) -> Result<()> {
    let (connection, mut client) = last(workload, servers).await?;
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

/// Connects the final client, which observes the remaining data.
async fn last<W: Posted>(workload: &W, servers: &[Server]) -> Result<(Client, W::Client)> {
    let connection = workload.connect(servers, u64::MAX).await.map_err(Error::Unreachable)?;
    Ok((connection, workload.client(u64::MAX)))
}
