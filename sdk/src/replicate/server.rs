//! Serves the connections of clients.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_net::Arrival;
use synod_tls::Stranger;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::messages::MAX_REQUEST_BYTES;
use super::replica::Replica;
use super::wire::{
    Connection, Declined, Hello, REVISION, Reply, Request, framed, framed_in, receive,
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

    let hello: Hello = timeout(CLIENT_TIMEOUT, receive(&mut connection, 0)).await??;
    if let Err(why) = admitted.and_then(|()| hello.check(&replica.name)) {
        return connection.send(&framed(&Err::<(), _>(Declined::Refused(why)))).await;
    }
    let welcome = Ok::<_, Declined>((&replica.welcome, replica.group()));
    connection.send(&framed_in(REVISION, &welcome)).await?;

    loop {
        let request =
            timeout(CLIENT_TIMEOUT, receive(&mut connection, MAX_REQUEST_BYTES)).await??;
        let reply = match request {
            Request::Change(_)
            | Request::Transfer(_)
            | Request::Inherit(_)
            | Request::CompareDefault(_)
                if !may_operate =>
            {
                Err(Declined::Refused(
                    "only root and nodes may change the members or the leader".into(),
                ))
            }
            Request::Read { notice_ms, .. } => {
                read_with_notices(replica, &mut connection, request, notice_ms).await?
            }
            _ => replica.execute(request).await,
        };
        timeout(CLIENT_TIMEOUT, connection.send(&framed(&reply))).await??;
    }
}

/// Keeps the client of a slow query waiting, which would otherwise repeat it at another node.
async fn read_with_notices(
    replica: &Replica,
    connection: &mut Connection,
    request: Request,
    notice_ms: u64,
) -> io::Result<Result<Reply, Declined>> {
    let interval = Duration::from_millis(notice_ms.max(MIN_NOTICE_MS));
    let mut read = pin!(replica.execute(request));
    loop {
        if let Ok(reply) = timeout(interval, &mut read).await {
            return Ok(reply);
        }

        // A node that is merely behind stays silent, because another one would answer sooner.
        if replica.program.running_queries.load(Relaxed) > 0 {
            let notice = framed(&Ok::<_, Declined>(Reply::Working));
            timeout(CLIENT_TIMEOUT, connection.send(&notice)).await??;
        }
    }
}
