//! The client for the relay of a local machine.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_vm::{Standing, Status, StreamId};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::wire::{Connection, Hello, TIMEOUT};
use crate::{Error, Home, Result};

/// A command to a relay. Each is answered by a [`Report`] of the state before it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Only return the report.
    Report,
    /// Let the backup take over.
    Move,
    /// End the primary as a crash would.
    KillPrimary,
    /// End the backup as a crash would.
    KillBackup,
    /// Switch the machine off.
    Stop,
    /// Pass the standard streams on over this connection.
    Attach,
}

/// The state of a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The relay's process id.
    pub pid: u32,
    /// The addresses to which the guest's clients connect.
    pub listeners: Vec<SocketAddr>,
    /// Number of connected clients.
    pub connections: usize,
    /// The replicas connected to the relay.
    pub replicas: Vec<Replica>,
}

/// A replica, as the relay knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// The replica's id, assigned in order of arrival.
    pub id: u64,
    /// The address at which the replica listens for backups.
    pub address: SocketAddr,
    /// The process id on the replica's machine.
    pub pid: u32,
    /// The last reported status.
    pub status: Status,
}

impl Report {
    /// The replica that is live.
    #[must_use]
    pub fn primary(&self) -> Option<&Replica> {
        self.replicas
            .iter()
            .find(|replica| matches!(replica.status.standing, Standing::Primary { .. }))
    }

    /// The replica that can go live.
    #[must_use]
    pub fn backup(&self) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.status.standing == Standing::Backup)
    }
}

/// The report, or why the command is refused.
pub(crate) type Reply = std::result::Result<Report, String>;

async fn open(home: &Home, command: Command) -> Result<(Report, Connection)> {
    let name = &home.name;
    let ticket = home.ticket().filter(|_| home.is_running());
    let ticket = ticket.ok_or_else(|| Error::Unreachable(format!("{name} is not running")))?;
    let asked = async {
        let mut connection = ticket.connect().await?;
        connection.greet(ticket.key, Hello::Command(command)).await?;
        io::Result::Ok((timeout(TIMEOUT, connection.reader.receive::<Reply>()).await??, connection))
    };
    match asked.await {
        Ok((Ok(report), connection)) => Ok((report, connection)),
        Ok((Err(why), _)) => Err(Error::Refused(format!("{name} {why}; nothing was changed"))),
        Err(error) => {
            Err(Error::Unreachable(format!("the relay of {name} does not answer: {error}")))
        }
    }
}

/// Sends a command to a machine's relay and returns its report.
pub async fn ask(home: &Home, command: Command) -> Result<Report> {
    Ok(open(home, command).await?.0)
}

/// Sends `input` to the guest, and passes its output to `written` until it ends.
pub async fn attach(
    home: &Home,
    mut input: mpsc::Receiver<Bytes>,
    written: fn(StreamId, &[u8]),
) -> Result<()> {
    let (_, Connection { mut reader, mut writer, .. }) = open(home, Command::Attach).await?;
    let typing = async {
        while let Some(data) = input.recv().await
            && writer.send(&data).await.is_ok()
        {}
        std::future::pending().await
    };
    let printing = async {
        while let Ok(printed) = reader.receive::<Option<(StreamId, Bytes)>>().await {
            let behind = || {
                Error::Halted(
                    "detached, because the guest prints faster than its output is read here".into(),
                )
            };
            let (stream, data) = printed.ok_or_else(behind)?;
            written(stream, &data);
        }
        Ok(())
    };
    tokio::select! { never = typing => never, end = printing => end }
}

/// Reads standard input on a separate thread.
#[must_use]
pub fn typed() -> mpsc::Receiver<Bytes> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut piece = vec![0; 32 << 10];
        loop {
            match io::Read::read(&mut io::stdin(), &mut piece) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(size @ 1..)
                    if sender.blocking_send(Bytes::copy_from_slice(&piece[..size])).is_ok() => {}
                _ => return,
            }
        }
    });
    receiver
}
