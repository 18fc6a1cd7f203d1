//! Any service that nodes serve as JSON, as fast as it can.
//!
//! Whoever uses such a service uses what others left there, so it is only driven while it is free, and left so.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_workload::http::{Client, Posted};
use synod_workload::{Judged, Live, Outcome, Server};

use crate::load::{Plan, Tally, block_on, drive};
use crate::{Error, Result, Stop};

/// How long it may take to remove what is left.
const PATIENCE: Duration = Duration::from_secs(30);

/// Drives a service until the time is over, or somebody has seen enough: what came of it, and in how long.
///
/// # Errors
/// If nobody answers, or the service is in use.
pub fn measure<W: Posted + Judged>(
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

/// Whether one look shows that nothing is left.
async fn is_free<W: Posted + Judged>(workload: &W, servers: &[Server]) -> Result<bool> {
    let (connection, mut client) = last(workload, servers).await?;
    let Some(call) = workload.last(&mut client) else { return Ok(true) };
    let outcome = workload.call(&connection, &call).await;
    workload.ended(&mut client, &call, &outcome);
    match outcome {
        Outcome::Done(_) => Ok(workload.last(&mut client).is_none()),
        Outcome::NotDone(why) | Outcome::Unknown(why) => Err(Error::Unreachable(why)),
    }
}

/// Has one more client do what is left.
///
/// # Errors
/// If that takes too long.
pub async fn empty<W: Posted + Judged>(workload: &W, servers: &[Server]) -> Result<()> {
    let (connection, mut client) = last(workload, servers).await?;
    let begin = Instant::now();
    while let Some(call) = workload.last(&mut client) {
        let outcome = workload.call(&connection, &call).await;
        workload.ended(&mut client, &call, &outcome);
        if begin.elapsed() > PATIENCE {
            let what = format!("something of the benchmark is left in the {}", W::SERVICE);
            return Err(Error::NotDone(what));
        }
    }
    Ok(())
}

/// The client that sees all that is left.
async fn last<W: Posted>(workload: &W, servers: &[Server]) -> Result<(Client, W::Client)> {
    let connection = workload.connect(servers, u64::MAX).await.map_err(Error::Unreachable)?;
    Ok((connection, workload.client(u64::MAX)))
}
