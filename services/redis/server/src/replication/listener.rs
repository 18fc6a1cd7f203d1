//! Takes connections from the peer port, and passes each to the task that its hello asks for.

use std::io;
use std::sync::Arc;

use synod_engine::NodeId;
use synod_net::Arrival;
use synod_redis_core::LINK_MARK;
use synod_tls::Stream;
use tokio::io::AsyncReadExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tracing::debug;

use super::link::{Hello, Link, Message, Purpose, SILENCE_TIMEOUT, unexpected};
use super::{export, feed};
use crate::host::Host;
use crate::peer_port::serve_nodes;

/// Maximum number of connections that have not sent their hello.
const MAX_HANDSHAKES: usize = 64;

pub(super) async fn run(host: Arc<Host>, arrivals: mpsc::Receiver<Arrival>) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let start = |stream| {
        let (host, Ok(permit)) = (host.clone(), handshakes.clone().try_acquire_owned()) else {
            return;
        };
        synod_io::task::spawn_tolerant(async move {
            if let Err(error) = serve(&host, stream, permit).await {
                debug!("a link from another cache has ended: {error}");
            }
        });
    };
    serve_nodes(host.http.clone(), arrivals, start).await;
}

async fn serve(host: &Host, mut stream: Stream, permit: OwnedSemaphorePermit) -> io::Result<()> {
    stream.move_to_current_runtime()?;
    stream.socket().set_nodelay(true)?;
    let preamble = async {
        stream.read_exact(&mut [0; LINK_MARK.len()]).await?;
        stream.read_u64_le().await
    };
    let from = NodeId(timeout(SILENCE_TIMEOUT, preamble).await??);
    let mut link = Link::new(stream);
    let Hello { address, purpose } = match link.reader.receive_message(SILENCE_TIMEOUT).await? {
        Message::Hello(hello) => hello,
        other => return Err(unexpected(&other)),
    };
    drop(permit);
    if host.picture().map.hosts.get(&from).is_none_or(|known| known.peer != address) {
        return refuse(link, "the caller is not in the map").await;
    }
    let (Purpose::Follow { shard, .. } | Purpose::Import { shard, .. }) = purpose;
    let Some(shard) = host.shard(shard) else {
        return refuse(link, "the host has no copy of the shard").await;
    };
    match purpose {
        Purpose::Follow { epoch, position, .. } => {
            match feed::Feed::attach(host, &shard, from, epoch, position) {
                Some(feed) => feed.run(link).await,
                None => refuse(link, "the host is not the primary of that replica").await,
            }
        }
        Purpose::Import { id, .. } => match export::begin(&shard, id) {
            Some(number) => export::run(host, &shard, number, link.writer).await,
            None => refuse(link, "the host cannot begin that move").await,
        },
    }
}

async fn refuse(mut link: Link, why: &str) -> io::Result<()> {
    link.writer.push(&Message::Refused(why.into()), &[])?;
    link.writer.flush().await.map(drop)
}
