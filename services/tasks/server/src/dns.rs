//! The DNS server for apps, over UDP and TCP. Every node answers from its own copy of the registry, so
//! it needs no master. `message` reads the queries, and `zone` makes the answers.

mod message;
mod udp;
mod zone;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use synod_runtime::{Handle, Oneshot};
use synod_tasks_agent::DnsSettings;
use synod_tasks_core::Replicated;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::probes::Probes;
use message::{MAX_QUERY_BYTES, Transport};
use zone::Zone;

/// Maximum queries over UDP in progress. Further ones are dropped, and their senders repeat them.
const MAX_QUERIES: usize = 1_024;
/// Maximum connections over TCP. A further one closes the oldest.
const MAX_CONNECTIONS: usize = 128;
/// Time for each query over TCP, including the wait for it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens the port, and serves it on the current runtime.
pub(crate) fn start(
    settings: &DnsSettings,
    group: Handle<Replicated, Oneshot<Replicated>>,
    own_http: String,
) -> io::Result<()> {
    let socket = udp::Socket::bind(settings.listen)?;
    let listener = std::net::TcpListener::bind(settings.listen)?;
    listener.set_nonblocking(true)?;

    let zone = Arc::new(Zone::new(&settings.domain, group, Probes::with_witness(own_http)));
    synod_io::task::spawn(serve_udp(socket.into(), zone.clone()));
    synod_io::task::spawn(accept_connections(TcpListener::from_std(listener)?, zone));
    tracing::info!(address = %settings.listen, domain = settings.domain, "tasks: answering DNS");
    Ok(())
}

async fn serve_udp(socket: Arc<udp::Socket>, zone: Arc<Zone>) {
    let slots = Arc::new(Semaphore::new(MAX_QUERIES));
    let mut buffer = vec![0; udp::BUFFER_BYTES];
    loop {
        // An error concerns one datagram.
        let Ok((route, queries)) = socket.receive(&mut buffer).await else { continue };
        for query in queries {
            let Ok(slot) = slots.clone().try_acquire_owned() else { break };
            let query = query[..query.len().min(MAX_QUERY_BYTES)].to_vec();
            let (socket, zone) = (socket.clone(), zone.clone());
            synod_io::task::spawn_tolerant(async move {
                if let Some(response) = zone.respond(&query, Transport::Udp).await {
                    socket.answer(route, &response).await.ok();
                }
                drop(slot);
            });
        }
    }
}

async fn accept_connections(listener: TcpListener, zone: Arc<Zone>) {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    loop {
        let (stream, _) = synod_net::accept(&listener).await;
        connections.retain(|connection| !connection.is_finished());

        // Idle connections must not keep a new client waiting. A client whose connection is closed
        // repeats its open queries (RFC 7766, 6.2.4).
        if connections.len() == MAX_CONNECTIONS {
            connections.pop_front().expect("the limit is not zero").abort();
        }
        let zone = zone.clone();
        connections.push_back(synod_io::task::spawn_tolerant(async move {
            serve_tcp(stream, zone).await;
        }));
    }
}

/// Each message follows its length in two bytes (RFC 1035, 4.2.2).
async fn serve_tcp(mut stream: TcpStream, zone: Arc<Zone>) -> Option<()> {
    loop {
        let exchange = async {
            let mut query = vec![0; stream.read_u16().await.ok()?.into()];
            stream.read_exact(&mut query).await.ok()?;
            let response = zone.respond(&query, Transport::Tcp).await?;
            let length = u16::try_from(response.len()).ok()?.to_be_bytes();
            stream.write_all(&[&length, &response[..]].concat()).await.ok()
        };
        timeout(IDLE_TIMEOUT, exchange).await.ok()??;
    }
}
