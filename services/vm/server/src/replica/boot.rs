//! The two ends of a new logging channel, and the start of a guest or of a log.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_vm::Position;

use super::{Context, TaskEvent};
use crate::guest::Guest;
use crate::log::Log;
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

/// Starts the guest: as the backup of this primary, or as the first primary.
pub(super) async fn boot(
    context: Arc<Context>,
    primary: Option<(NodeId, SocketAddr)>,
) -> Result<TaskEvent> {
    let (mut peer, mut snapshot) = (None, None);
    if let Some((id, address)) = primary {
        let hello =
            Hello::Backup { id: context.welcome.id, heartbeat_port: context.heartbeat_port };
        let greeted = async {
            let mut connection = Connection::open(address).await?;
            connection.greet(context.key, hello).await?;
            Ok::<_, std::io::Error>((connection.reader.receive::<Start>().await?, connection))
        };
        let failed =
            |error| Error::Halted(format!("cannot reach the primary at {address}: {error}"));
        let (start, connection) = greeted.await.map_err(failed)?;
        let heartbeats = with_port(address, start.heartbeat_port);
        (peer, snapshot) =
            (Some(Peer { id, connection, heartbeats, log_reader: None }), start.snapshot);
    }
    let started = tokio::task::spawn_blocking(move || start(&context, snapshot.as_ref()));
    let (log, position) = started.await.expect("a panic ends the process")?;
    Ok(TaskEvent::Booted { log, position, peer })
}

fn start(context: &Context, snapshot: Option<&Bytes>) -> Result<(Log, Position)> {
    let image = &context.welcome.image;
    let guest = Guest::new(image, snapshot)?;
    let position = guest.world.position();
    let log = Log::create(&context.log, image, snapshot, position.entries)?;
    let task_events = context.task_events.clone();
    guest.spawn(context.program.clone(), context.channel.clone(), move |state| {
        if let Err(error) = state {
            task_events.blocking_send(TaskEvent::Failed(error)).ok();
        }
    })?;
    Ok((log, position))
}

/// Creates a log at `path` that begins with a new snapshot of the guest.
pub(super) async fn snapshot_log(context: Arc<Context>, path: PathBuf) -> Result<Log> {
    let snapshot = context.channel.snapshot().await;
    let (snapshot, position) =
        snapshot.map_err(|_| Error::Refused("the guest has ended".into()))?;
    let created = tokio::task::spawn_blocking(move || {
        let log = Log::create(&path, &context.welcome.image, Some(&snapshot), position.entries)?;
        log.sync().map(|()| log)
    });
    created.await.expect("a panic ends the process")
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
