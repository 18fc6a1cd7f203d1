//! The replica's end of the link to its primary.

use std::io;
use std::sync::Arc;

use synod_cache_core::replication::{Batch, Replica};
use synod_engine::NodeId;
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::{debug, error, info};

use super::link::{Link, Message, Purpose, RETRY_PAUSE, Writer, superseded, unexpected};
use super::state::{Role, ShardReplication};
use crate::host::Host;
use crate::shard::{Shard, ShardState};

/// Amount of data after which the thread's other tasks get a turn.
const TURN_BYTES: usize = 256 << 10;

/// The primary that a replica is assigned to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Source {
    pub(super) host: NodeId,
    pub(super) epoch: u64,
}

/// Follows `source` until the task is aborted.
pub(super) async fn run(host: Arc<Host>, shard: Arc<Shard>, source: Source) {
    loop {
        if let Err(error) = follow(&host, &shard, source).await {
            debug!(shard = %shard.id, primary = %source.host, "no link to the primary: {error}");
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn follow(host: &Host, shard: &Shard, source: Source) -> io::Result<()> {
    let position = replica(&mut shard.lock().replication, source)?.position();
    let purpose = Purpose::Follow { shard: shard.id, epoch: source.epoch, position };
    let mut link = Link::open(host, source.host, purpose).await?;
    let mut turn_bytes = 0;
    loop {
        let (message, data) = link.reader.receive().await?;
        host.replication.received_bytes.add(data.len());
        turn_bytes += data.len();
        let changes_position = matches!(message, Message::Start(_) | Message::Copied);
        if matches!(message, Message::Copied) {
            info!(shard = %shard.id, primary = %source.host, "received a full copy of a cache shard");
        }
        handle(&mut shard.lock(), source, message, data, &mut link.writer)?;
        if changes_position {
            host.replication.report_now.notify_one();
        }
        if link.writer.pending_bytes() > 0 {
            link.writer.flush().await?;
        }
        if turn_bytes >= TURN_BYTES {
            turn_bytes = 0;
            yield_now().await;
        }
    }
}

/// The replica, while it is assigned to `source`.
fn replica(replication: &mut ShardReplication, source: Source) -> io::Result<&mut Replica> {
    match &mut replication.role {
        Role::Replica(replica) if replication.source == Some(source) => Ok(replica),
        Role::Replica(_) | Role::Primary(_) => Err(superseded()),
    }
}

fn handle(
    state: &mut ShardState,
    source: Source,
    message: Message,
    mut data: Vec<u8>,
    writer: &mut Writer,
) -> io::Result<()> {
    let replica = replica(&mut state.replication, source)?;
    match message {
        Message::Start(start) => {
            replica.start(source.epoch, &start).map_err(io::Error::other)?;
            if start.is_full {
                state.keyspace.clear();
            }
        }
        Message::Batch { history, offset, map_version } => {
            let batch = Batch { history, offset, map_version, effects: data };
            replica.batch(&batch).map_err(io::Error::other)?;
            data = batch.effects;
        }
        Message::Keys if replica.position().is_none() => {}
        Message::Copied => replica.finish_copy(),
        Message::AckRequest => writer.push(&Message::Ack(replica.ack()), &[])?,
        other => return Err(unexpected(&other)),
    }
    if !data.is_empty() && state.keyspace.apply(&data, crate::host::now()).is_err() {
        replica.invalidate();
        error!(primary = %source.host, "the primary sent malformed data; asking for a full copy");
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(())
}
