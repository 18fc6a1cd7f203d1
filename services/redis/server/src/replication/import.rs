//! The target's end of a move: loads the slots, and passes them on to the target's replicas.
//!
//! The slots stay hidden until the map gives them to this shard.

use std::io;
use std::sync::Arc;

use synod_redis_core::replication::Primary;
use synod_redis_core::{Import, Move, Phase};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::link::{Link, Message, Purpose, RETRY_PAUSE, superseded, unexpected};
use super::roles::drop_foreign_slots;
use super::state::ShardReplication;
use crate::host::Host;
use crate::shard::{Shard, ShardState};

/// The progress of an import. An offset is the end of this shard's stream at that step.
#[derive(Clone, Copy, Debug)]
pub(super) enum Progress {
    Copied(u64),
    Sealed(u64),
    Failed,
}

/// The progress for the planner. It counts only data that the replicas have too.
pub(super) fn report(replication: &ShardReplication) -> Option<Import> {
    let progress = replication.import?;
    let primary = replication.primary()?;
    let has_replica = !primary.is_degraded();
    let is_sealed = replication.moving.as_ref()?.phase == Phase::Sealed;
    match progress {
        Progress::Failed => Some(Import::Failed),
        Progress::Copied(offset) => {
            (has_replica && primary.is_replicated(offset, 0)).then_some(Import::Copied)
        }
        Progress::Sealed(offset) => {
            let is_ready =
                is_sealed && has_replica && primary.is_replicated(offset, replication.map_version);
            Some(if is_ready { Import::Ready } else { Import::Copied })
        }
    }
}

/// Receives the slots once. After a failure, the planner orders a new move.
pub(super) async fn run(host: Arc<Host>, shard: Arc<Shard>, moving: Move) {
    let (link, first) = loop {
        match connect(&host, &moving).await {
            Ok(connected) => break connected,
            Err(error) => debug!(id = %moving.id, "no link to the source of a move: {error}"),
        }
        sleep(RETRY_PAUSE).await;
    };
    match receive(&host, &shard, &moving, link, first).await {
        Ok(()) => host.replication.imports.add(1),
        Err(error) => {
            info!(id = %moving.id, shard = %shard.id, "a move of slots has broken off: {error}");
            host.replication.failed_imports.add(1);
            let replication = &mut shard.lock().replication;
            if is_target(replication, &moving) {
                replication.import = Some(Progress::Failed);
            }
            host.replication.report_now.notify_one();
        }
    }
}

/// Returns the link with its first frame, which shows that the source has accepted it.
async fn connect(host: &Host, moving: &Move) -> io::Result<(Link, (Message, Vec<u8>))> {
    let source = host.picture().primary(moving.from);
    let source = source.ok_or_else(|| io::Error::other("the source has no primary"))?;
    let mut link =
        Link::open(host, source, Purpose::Import { shard: moving.from, id: moving.id }).await?;
    let first = link.reader.receive().await?;
    Ok((link, first))
}

async fn receive(
    host: &Host,
    shard: &Shard,
    moving: &Move,
    mut link: Link,
    first: (Message, Vec<u8>),
) -> io::Result<()> {
    {
        // A cancelled move of the same slots may have left keys.
        let mut state = shard.lock();
        check(&state.replication, moving)?;
        drop_foreign_slots(&mut state, moving.slots.clone());
    }
    let (mut message, mut data) = first;
    loop {
        host.replication.received_bytes.add(data.len());
        wait_for_replicas(shard).await;
        handle(&mut shard.lock(), moving, &message, data)?;
        match message {
            Message::Keys => yield_now().await,
            _ => host.replication.report_now.notify_one(),
        }
        if matches!(message, Message::Sealed) {
            return Ok(());
        }
        (message, data) = link.reader.receive().await?;
    }
}

/// Slows the import to the pace of the replicas.
async fn wait_for_replicas(shard: &Shard) {
    loop {
        let changed = shard.changed.notified();
        let is_backlogged = shard.lock().replication.primary().is_some_and(Primary::is_backlogged);
        if !is_backlogged {
            return;
        }
        timeout(RETRY_PAUSE, changed).await.ok();
    }
}

fn handle(
    state: &mut ShardState,
    moving: &Move,
    message: &Message,
    data: Vec<u8>,
) -> io::Result<()> {
    let replication = &mut state.replication;
    check(replication, moving)?;
    let offset = replication.written().ok_or_else(superseded)?.offset;
    replication.import = match message {
        Message::Keys => {
            let applied = state.keyspace.apply(&data, crate::host::now());
            applied.map_err(|_| io::Error::other("the source sent malformed data"))?;
            replication.effects = data;
            replication.commit();
            return Ok(());
        }
        Message::Copied => Some(Progress::Copied(offset)),
        Message::Sealed => Some(Progress::Sealed(offset)),
        other => return Err(unexpected(other)),
    };
    replication.request_ack();
    Ok(())
}

fn is_target(replication: &ShardReplication, moving: &Move) -> bool {
    replication.epoch() == Some(moving.to_epoch)
        && replication.moving.as_ref().is_some_and(|current| current.id == moving.id)
}

/// Checks that this copy may write the slots. A handover pauses all writes, and ends the move.
fn check(replication: &ShardReplication, moving: &Move) -> io::Result<()> {
    let may_write = is_target(replication, moving)
        && replication.is_map_current()
        && replication.handover_to.is_none();
    may_write.then_some(()).ok_or_else(superseded)
}
