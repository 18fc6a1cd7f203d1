//! Single operator requests: membership and leader changes of a group, and the status and data of
//! one node.
//!
//! Only the leader executes changes; other nodes name the leader. A change that is already in
//! effect is refused as unchanged, so retries are safe.

use synod_api::message::{Answer, Query, Revision};
use synod_api::wire::{NodeReport, Operation, Outcome, Reply, write_stale, write_status};
use synod_consensus::Refusal;
use synod_net::hello::Version;
use synod_tls::Denial;
use tokio::time::timeout;

use crate::connection::{Connection, OpenError};
use crate::error::{ReadError, Reason};
use crate::options::Options;
use crate::search::{Search, SearchTarget};
use crate::wire::{FromServer, write_operation};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Operated {
    /// The operation took effect.
    Done,
    /// The operation did not take effect and never will.
    Refused {
        refusal: Refusal,
        /// The leader's client address, if another node leads and the server knows it.
        leader: Option<String>,
    },
    /// The operation may or may not take effect.
    Unknown,
}

/// Returns the status of the node at `address`, which need not be the leader.
/// Fails with [`OpenError`] if the node cannot be reached or does not answer in time.
pub async fn status_of(address: &str, options: &Options) -> Result<NodeReport, OpenError> {
    match ask(address, options, |_, out| write_status(0, out)).await? {
        Outcome::Status(report) => Ok(report),
        _ => Err(OpenError::NoWelcome),
    }
}

/// Reads from the applied state of the node at `address` only. Returns `None` if the node has not
/// reached revision `at_least`.
/// Fails with [`OpenError`] if the node cannot be reached or does not answer in time.
pub async fn look(
    address: &str,
    query: &Query,
    at_least: Revision,
    options: &Options,
) -> Result<Option<Answer>, OpenError> {
    match ask(address, options, |_, out| write_stale(0, query, at_least, out)).await? {
        Outcome::Read(answer) => Ok(Some(answer)),
        Outcome::Behind { .. } => Ok(None),
        _ => Err(OpenError::NoWelcome),
    }
}

/// Finds the leader's client address, starting from some of the cluster's servers.
/// Fails with [`ReadError`] if the leader was not found or not reached in time.
pub async fn leader_of<A: Into<String>>(
    addresses: impl IntoIterator<Item = A>,
    options: &Options,
) -> Result<String, ReadError> {
    let addresses = addresses.into_iter().map(Into::into).collect();
    let mut search = Search::new(SearchTarget::Leader, addresses, options.clone().into());
    let found = search.found().await;
    match (found, search.trouble()) {
        (Some(connection), None) => Ok(connection.address),
        (_, trouble) => Err(ReadError(Reason::Deadline(trouble.unwrap_or_default()))),
    }
}

/// Asks the node at `address` to operate on its group.
/// Fails with [`OpenError`] if it cannot be reached, or does not answer in time: the operation may or may not
/// have taken effect.
pub async fn operate(
    address: &str,
    operation: &Operation,
    options: &Options,
) -> Result<Operated, OpenError> {
    match ask(address, options, |version, out| write_operation(version, 0, operation, out)).await? {
        Outcome::Operated => Ok(Operated::Done),
        Outcome::Refused { refusal, leader } => {
            let leader = leader.and_then(|leader| leader.address);
            Ok(Operated::Refused { refusal, leader })
        }
        Outcome::Unknown => Ok(Operated::Unknown),
        _ => Err(OpenError::NoWelcome),
    }
}

/// Sends one request over a new connection, within the call timeout.
async fn ask(
    address: &str,
    options: &Options,
    write: impl FnOnce(Version, &mut Vec<u8>),
) -> Result<Outcome, OpenError> {
    let answer = async {
        let mut connection = open(address, options).await?;
        let version = connection.version;
        connection.write(|out| write(version, out));
        connection.flush()?;
        loop {
            match connection.read()? {
                Some(FromServer::Reply(Reply { outcome: Outcome::Denied(why), .. })) => {
                    return Err(OpenError::Denied(Denial::Rejected(why)));
                }
                Some(FromServer::Reply(Reply { outcome, .. })) => return Ok(outcome),
                Some(FromServer::Goodbye(goodbye)) => return Err(goodbye.into()),
                Some(FromServer::Members(_)) => {}
                Some(_) => return Err(OpenError::NoWelcome),
                None => connection.progress().await?,
            }
        }
    };
    timeout(options.timeout(), answer).await.unwrap_or(Err(OpenError::Timeout))
}

/// Connects to `address`, with further attempts in case a packet was lost.
pub(crate) async fn open(address: &str, options: &Options) -> Result<Connection, OpenError> {
    let mut search =
        Search::new(SearchTarget::Anyone, vec![address.to_owned()], options.clone().into())
            .for_one_request();
    match search.found().await {
        Some(connection) => Ok(connection),
        None => Err(search.into_errors().pop().map_or(OpenError::Timeout, |(_, error)| error)),
    }
}
