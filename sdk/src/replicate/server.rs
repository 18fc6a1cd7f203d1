//! Serves the connections of clients.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_net::Arrival;
use synod_net::hello::{Hello, Version};
use synod_tls::Stranger;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::replica::Replica;
use super::wire::{
    Connection, Declined, HELLO, Reply, Request, Response, encode_response, receive,
    receive_request, release_0_1_6, with_names,
};

/// Maximum number of client connections. Further ones are closed, and their clients retry.
const MAX_CONNECTIONS: usize = 4_096;
/// Timeout for receiving the next message of a client, and for sending it a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum interval between two notices that a query is running.
const MIN_NOTICE_MS: u64 = 10;

pub(super) async fn run(replica: Arc<Replica>, mut arrivals: mpsc::Receiver<Arrival>) {
    let limit = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Some(arrival) = arrivals.recv().await {
        // Waiting for a permit would fill the port's queue of handshakes, and lock out peers.
        let Ok(permit) = limit.clone().try_acquire_owned() else { continue };
        let replica = replica.clone();
        tokio::spawn(async move {
            // The client notices a failed connection, and retries.
            serve(&replica, arrival).await.ok();
            drop(permit);
        });
    }
}

async fn serve(replica: &Replica, arrival: Arrival) -> io::Result<()> {
    let admitted = match &arrival {
        Arrival::Accepted(stream) if !stream.is_secure() => {
            let access = replica.dialler.connector.plain_access();
            access.admit(|| stream.source()).map_err(|Stranger(source)| {
                format!(
                    "without TLS, the node serves only its own user and root, and the caller is \
                     {source}; set `tls`, `local_users` or `insecure` in its `Config`"
                )
            })
        }
        Arrival::Accepted(stream) if stream.certificate().is_some() => Ok(()),
        Arrival::Accepted(_) | Arrival::LacksTls(_) => {
            Err("the node requires TLS with a client certificate".into())
        }
    };
    let (Arrival::Accepted(stream) | Arrival::LacksTls(stream)) = arrival;
    let may_operate =
        stream.certificate().is_none_or(|caller| caller.is_node() || caller.name == "root");
    let mut connection = Connection::new(stream);

    let Some(version) = welcome(replica, &mut connection, admitted).await? else { return Ok(()) };
    loop {
        let request = receive_request(&mut connection, version, || replica.facts());
        let request = timeout(CLIENT_TIMEOUT, request).await??;
        let reply = match request {
            Request::Change { .. }
            | Request::Transfer { .. }
            | Request::Inherit { .. }
            | Request::CompareDefault(_)
                if !may_operate =>
            {
                Err(Declined::Refused(
                    "only root and nodes may change the members or the leader".into(),
                ))
            }
            Request::Read { notice_ms, .. } => {
                read_with_notices(replica, &mut connection, version, request, notice_ms).await?
            }
            _ => replica.execute(request).await,
        };
        timeout(CLIENT_TIMEOUT, connection.send(&encode_response(version, reply))).await??;
    }
}

/// Performs the handshake. Returns the connection's version, unless the client is turned away.
async fn welcome(
    replica: &Replica,
    connection: &mut Connection,
    admitted: Result<(), String>,
) -> io::Result<Option<Version>> {
    let first = timeout(CLIENT_TIMEOUT, receive(connection, 0)).await??;
    let own = admitted.map(|()| replica.introduction()).map_err(Declined::Refused);
    let Some(hello) = Hello::from_frame(&first).or_else(|| release_0_1_6::hello_in(&first)) else {
        let (answer, is_welcome) = release_0_1_6::answer(&first, own)?;
        connection.send(&answer).await?;
        return Ok(is_welcome.then_some(Version::WITHOUT_HELLO));
    };

    // A client without a common version finds that out from the hello alone.
    let mut answer = Vec::new();
    HELLO.write_frame(&mut answer);
    let version = HELLO.agree(Some(hello)).ok();
    if version.is_some() {
        answer.extend(with_names(&own));
    }
    connection.send(&answer).await?;
    Ok(own.ok().and(version))
}

/// Keeps the client of a slow query waiting, which would otherwise repeat it at another node.
async fn read_with_notices(
    replica: &Replica,
    connection: &mut Connection,
    version: Version,
    request: Request,
    notice_ms: u64,
) -> io::Result<Response> {
    let interval = Duration::from_millis(notice_ms.max(MIN_NOTICE_MS));
    let mut read = pin!(replica.execute(request));
    loop {
        if let Ok(reply) = timeout(interval, &mut read).await {
            return Ok(reply);
        }

        // A node that is merely behind stays silent, because another one would answer sooner.
        if replica.program.running_queries.load(Relaxed) > 0 {
            let notice = encode_response(version, Ok(Reply::Working));
            timeout(CLIENT_TIMEOUT, connection.send(&notice)).await??;
        }
    }
}
