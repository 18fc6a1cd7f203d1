//! The replica's end of the link to its primary.

use std::io;
use std::sync::Arc;

use synod_engine::NodeId;
use synod_redis_core::replication::{Batch, Replica};
use synod_redis_keyspace::Now;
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

/// Measures for how long messages were on their way, as when this process was paused. Their
/// lifetimes count from when they were sent.
#[derive(Default)]
struct Transit {
    /// The two clocks at the quickest message: the primary's, and this host's.
    quickest: Option<(u64, u64)>,
    delay_ms: u64,
}

impl Transit {
    fn observe(&mut self, sent_ms: u64, received_ms: u64) {
        let (first_sent_ms, first_received_ms) =
            *self.quickest.get_or_insert((sent_ms, received_ms));
        // The allowance for drift and rounding keeps the estimate below the true delay.
        let passed_ms = sent_ms.saturating_sub(first_sent_ms);
        self.delay_ms =
            received_ms.saturating_sub(first_received_ms + passed_ms + passed_ms / 1_000 + 2);
        if self.delay_ms == 0 {
            self.quickest = Some((sent_ms, received_ms));
        }
    }

    fn now(&self) -> Now {
        let now = crate::host::now();
        Now { monotonic_ms: now.monotonic_ms - self.delay_ms, ..now }
    }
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
    let (mut turn_bytes, mut transit) = (0, Transit::default());
    loop {
        let (message, data) = link.reader.receive().await?;
        if let Message::Clock(sent_ms) = message {
            transit.observe(sent_ms, crate::clock::now_ms());
            continue;
        }
        host.replication.received_bytes.add(data.len());
        turn_bytes += data.len();
        let changes_position = matches!(message, Message::Start(_) | Message::Copied);
        if matches!(message, Message::Copied) {
            info!(shard = %shard.id, primary = %source.host, "received a full copy of a cache shard");
        }
        handle(&mut shard.lock(), source, (message, data), transit.now(), &mut link.writer)?;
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
    (message, mut data): (Message, Vec<u8>),
    now: Now,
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
    if !data.is_empty() && state.keyspace.apply(&data, now).is_err() {
        replica.invalidate();
        error!(primary = %source.host, "the primary sent malformed data; asking for a full copy");
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(())
}
