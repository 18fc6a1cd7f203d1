//! The search for the best informed member of a machine, among addresses that may be stale.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use synod_tls::address::resolvable;
use synod_vm_core::Standing;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{Command, Report, call};
use crate::wire::{Rejection, TIMEOUT};
use crate::{Error, Ticket};

/// Time for the first address to answer before the others are asked too.
const HEAD_START: Duration = Duration::from_millis(200);
/// Time for a better report after the first one.
const SECOND_OPINION: Duration = Duration::from_millis(500);

/// A member that has answered.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Found {
    pub report: Report,
    /// The address at which the member answered.
    pub address: SocketAddr,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotFound {
    /// Every address refused the connection, so the machine does not run there.
    #[error("no relay answers at {0}")]
    Gone(String),
    /// A host did not answer, so the machine may still run.
    #[error("no relay answers at {0}")]
    Silent(String),
    /// No host is silent, and a process with another key or of another version has answered.
    #[error("no relay answers at {0}")]
    Rejected(String),
}

impl From<NotFound> for Error {
    fn from(why: NotFound) -> Self {
        Self::Unreachable(why.to_string())
    }
}

fn is_from_primary(report: &Report) -> bool {
    report.primary().is_some_and(|primary| primary.id == report.member)
}

/// Whether the member reaches the primary, and the primary's follower if there is one.
fn reaches_the_pair(report: &Report) -> bool {
    let Some(Standing::Primary { follower, .. }) = report.primary().map(|own| own.status.standing)
    else {
        return false;
    };
    follower.is_none_or(|id| report.replicas.iter().any(|replica| replica.id == id.0))
}

/// Whether no other member can know better.
fn is_conclusive(report: &Report) -> bool {
    let is_settled = report.primary().is_some_and(|primary| !primary.status.is_claiming);
    is_settled
        && reaches_the_pair(report)
        && (report.is_from_relay() || report.relay.is_none() && is_from_primary(report))
}

async fn query(address: String, key: u128) -> Result<Found, NotFound> {
    let error = match call(&*resolvable(&address), key, Command::Report).await {
        Ok((Ok(report), connection)) => return Ok(Found { report, address: connection.peer }),
        Ok((Err(why), _)) => io::Error::other(why),
        Err(error) => error,
    };
    let why = format!("{address}: {error}");
    Err(match error.kind() {
        _ if error
            .get_ref()
            .is_some_and(<dyn std::error::Error + Send + Sync>::is::<Rejection>) =>
        {
            NotFound::Rejected(why)
        }
        ErrorKind::ConnectionRefused
        | ErrorKind::UnexpectedEof
        | ErrorKind::ConnectionReset
        | ErrorKind::InvalidData => NotFound::Gone(why),
        _ => NotFound::Silent(why),
    })
}

/// Asks the ticket's addresses, and returns the member that knows the newest primary. Among those
/// it prefers one that also reaches the backup, then the relay, and then the primary.
pub async fn find(ticket: &Ticket) -> Result<Found, NotFound> {
    let (mut waiting, mut queries) = (ticket.addresses.iter().cloned(), JoinSet::new());
    let mut ask = |queries: &mut JoinSet<_>, count| {
        for address in waiting.by_ref().take(count) {
            queries.spawn(query(address, ticket.key));
        }
    };
    ask(&mut queries, 1);
    let mut next =
        timeout_at(Instant::now() + HEAD_START, queries.join_next()).await.ok().flatten();
    let (mut found, mut failure, mut deadline) = (Vec::new(), None, Instant::now() + TIMEOUT);
    loop {
        match next.and_then(Result::ok) {
            Some(Ok(one)) if is_conclusive(&one.report) => return Ok(one),
            Some(Ok(one)) => {
                found.push(one);
                deadline = deadline.min(Instant::now() + SECOND_OPINION);
            }
            Some(Err(why @ NotFound::Silent(_))) => failure = Some(why),
            Some(Err(why @ NotFound::Rejected(_)))
                if matches!(failure, Some(NotFound::Gone(_))) =>
            {
                failure = Some(why);
            }
            Some(Err(why)) => failure = failure.or(Some(why)),
            None => {}
        }
        ask(&mut queries, usize::MAX);
        next = timeout_at(deadline, queries.join_next()).await.ok().flatten();
        if next.is_none() {
            break;
        }
    }
    let failure = failure.filter(|_| queries.is_empty());
    let timed_out = || NotFound::Silent(format!("{}: timed out", ticket.addresses.join(" or ")));
    best(found).ok_or_else(|| failure.unwrap_or_else(timed_out))
}

fn best(found: Vec<Found>) -> Option<Found> {
    let of_relay =
        found.iter().map(|one| &one.report).find(|report| report.is_from_relay()).cloned();
    let mut best = found.into_iter().max_by_key(|Found { report, .. }| {
        (report.epoch(), reaches_the_pair(report), report.is_from_relay(), is_from_primary(report))
    })?;
    if let Some(of_relay) = of_relay {
        let report = &mut best.report;
        report.is_primary_cut_off = report.primary().is_some() && of_relay.primary().is_none();
        report.is_backup_cut_off = report.backup().is_some() && of_relay.backup().is_none();
    }
    Some(best)
}
