//! The two ends of a new logging channel, and the start of a guest.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_vm_core::Position;

use super::{Context, TaskEvent, resume};
use crate::guest::{self, Guest};
use crate::log::{Header, Log};
use crate::restart::Summary;
use crate::wire::{Connection, Hello, Start, with_port};
use crate::{Error, Result};

/// A peer that was greeted.
pub(super) struct Peer {
    pub(super) id: NodeId,
    pub(super) connection: Connection,
    pub(super) heartbeats: SocketAddr,
    /// For a new backup: a clone of [`Context::log_readers`].
    pub(super) log_reader: Option<Arc<()>>,
}

/// Starts the guest: as the backup of this primary, or as the first primary. The first primary
/// of a restart continues `old_log`.
pub(super) async fn boot(
    context: Arc<Context>,
    primary: Option<(NodeId, SocketAddr)>,
    old_log: Option<Summary>,
) -> Result<TaskEvent> {
    if let (None, Some(restart)) = (primary, context.welcome.restart) {
        let old_log =
            old_log.ok_or_else(|| Error::Halted("the relay has chosen no log for it".into()))?;
        restart.check_unclaimed(&context.claims).await?;
        let shared = context.clone();
        let resumed = synod_io::task::spawn_blocking(move || resume::resume(&shared, &old_log));
        let (log, position) = resumed.await.expect("a panic ends the process")?;
        restart.claim(&context.claims, context.claimant).await?;
        return Ok(TaskEvent::Booted { log, position, peer: None });
    }
    let (mut peer, mut snapshot) = (None, None);
    if let Some((id, address)) = primary {
        let hello =
            Hello::Backup { id: context.welcome.id, heartbeat_port: context.heartbeat_port };
        let greeted = async {
            let mut connection = Connection::open(address, context.key, hello).await?;
            Ok::<_, std::io::Error>((connection.reader.receive::<Start>().await?, connection))
        };
        let failed =
            |error| Error::Halted(format!("cannot reach the primary at {address}: {error}"));
        let (start, connection) = greeted.await.map_err(failed)?;
        let heartbeats = with_port(address, start.heartbeat_port);
        (peer, snapshot) =
            (Some(Peer { id, connection, heartbeats, log_reader: None }), start.snapshot);
    }
    let started = synod_io::task::spawn_blocking(move || start(&context, snapshot));
    let (log, position) = started.await.expect("a panic ends the process")?;
    Ok(TaskEvent::Booted { log, position, peer })
}

fn start(context: &Context, snapshot: Option<Bytes>) -> Result<(Log, Position)> {
    let (machine, image) = (context.welcome.machine, &context.welcome.image);
    let guest = Guest::new(image, snapshot.as_ref())?;
    let position = guest.world.position();
    let log =
        Log::create(&context.log, &Header { machine, first: position.entries, image, snapshot })?;
    spawn(context, guest, context.channel.clone())?;
    Ok((log, position))
}

/// Runs the guest on its own thread. The replica halts if the guest fails.
pub(super) fn spawn(
    context: &Context,
    guest: Guest,
    source: impl guest::Source + 'static,
) -> Result<()> {
    let task_events = context.task_events.clone();
    let thread = guest.spawn(context.program.clone(), source, move |state| {
        if let Err(error) = state {
            task_events.blocking_send(TaskEvent::Failed(error)).ok();
        }
    });
    thread.map(drop)
}

/// Answers a new backup.
pub(super) async fn welcome(
    context: Arc<Context>,
    hello: Hello,
    mut connection: Connection,
) -> Option<()> {
    let Hello::Backup { id, heartbeat_port } = hello else { return None };
    let log_reader = Some(context.log_readers.clone());
    let mut start = Start { heartbeat_port: context.heartbeat_port, snapshot: None };
    if context.welcome.image.takes_snapshots {
        start.snapshot = Some(context.channel.snapshot().await.ok()?.0);
    }
    connection.writer.send(&start).await.ok()?;
    let heartbeats = with_port(connection.peer, heartbeat_port);
    context
        .task_events
        .send(TaskEvent::Greeted(Peer { id, connection, heartbeats, log_reader }))
        .await
        .ok()
}
