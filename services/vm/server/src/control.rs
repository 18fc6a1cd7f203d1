//! Talking to the relay of a machine that runs here.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_vm::{Standing, Status, StreamId};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::wire::{Connection, Hello, PATIENCE};
use crate::{Error, Home, Result};

/// What a relay can be told. Each is answered by a [`Report`] of how things were then.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Nothing.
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

/// How a machine is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The relay's process.
    pub pid: u32,
    /// Where the guest's clients connect.
    pub listeners: Vec<SocketAddr>,
    /// How many of them are connected.
    pub connections: usize,
    /// The replicas that the relay hears from.
    pub replicas: Vec<Replica>,
}

/// A replica, as the relay knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// Replicas are numbered as they come.
    pub id: u64,
    /// Where it listens for backups.
    pub address: SocketAddr,
    /// Its process on that machine.
    pub pid: u32,
    /// What it said last.
    pub status: Status,
}

impl Report {
    /// The replica that is live.
    #[must_use]
    pub fn primary(&self) -> Option<&Replica> {
        self.replicas.iter().find(|it| matches!(it.status.standing, Standing::Primary { .. }))
    }

    /// The replica that can go live.
    #[must_use]
    pub fn backup(&self) -> Option<&Replica> {
        self.replicas.iter().find(|it| it.status.standing == Standing::Backup)
    }
}

/// The report, or why the command is refused.
pub(crate) type Reply = std::result::Result<Report, String>;

async fn open(home: &Home, command: Command) -> Result<(Report, Connection)> {
    let name = &home.name;
    let ticket = home.ticket().filter(|_| home.is_running());
    let ticket = ticket.ok_or_else(|| Error::Unreachable(format!("{name} is not running")))?;
    let asked = async {
        let mut connection = Connection::open(&*ticket.address).await?;
        connection.greet(ticket.key, Hello::Command(command)).await?;
        io::Result::Ok((
            timeout(PATIENCE, connection.reader.receive::<Reply>()).await??,
            connection,
        ))
    };
    match asked.await {
        Ok((Ok(report), connection)) => Ok((report, connection)),
        Ok((Err(why), _)) => Err(Error::Refused(format!("{name} {why}; nothing was changed"))),
        Err(error) => {
            Err(Error::Unreachable(format!("the relay of {name} does not answer: {error}")))
        }
    }
}

/// Gives a command.
pub async fn ask(home: &Home, command: Command) -> Result<Report> {
    Ok(open(home, command).await?.0)
}

/// Sends the guest `input`, and gives `written` what it prints from now on, until it ends.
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
            let behind =
                || Error::Halted("the guest prints faster than this is read; detached".into());
            let (stream, data) = printed.ok_or_else(behind)?;
            written(stream, &data);
        }
        Ok(())
    };
    tokio::select! { never = typing => never, end = printing => end }
}

/// What is typed on standard input, read by a thread of its own.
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
