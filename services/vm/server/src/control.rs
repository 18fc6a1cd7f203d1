//! The client for a running machine. Any of its members reports on it and passes commands on.

mod search;

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_vm_core::{Standing, Status, StreamId};
use tokio::net::ToSocketAddrs;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::wire::{Connection, Hello, TIMEOUT, with_zone_of};
use crate::{Error, Home, Result};
pub use search::{Found, NotFound, find};

/// A command to a machine. Each is answered by a [`Report`] of the state before it.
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
    /// Switch the machine off, and give up its state.
    Stop,
    /// Pass the standard streams on over this connection.
    Attach,
    /// Like [`Move`](Self::Move), even if the guest could not get a backup afterwards.
    ForcedMove,
    /// Switch the machine off, and keep its state on every host.
    StopAndKeep,
}

/// The state of a machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The process id of the member that reports.
    pub pid: u32,
    pub member: u64,
    /// The machine's name on the host where it was started.
    pub name: String,
    /// The newest relay that the member reaches.
    pub relay: Option<Replica>,
    /// The addresses to which the guest's clients connect.
    pub listeners: Vec<SocketAddr>,
    /// Number of connected clients, if the relay reports.
    pub connections: usize,
    /// The replicas that the member reaches.
    pub replicas: Vec<Replica>,
    /// Whether the member knows that the machine has had a primary.
    pub has_had_primary: bool,
    /// Whether clients reach the guest without a relay.
    pub has_own_address: bool,
    /// The settings of that address.
    pub address: Option<crate::address::Address>,
    /// Whether the relay answers, but does not reach the primary that other members reach.
    pub is_primary_cut_off: bool,
    /// Whether the relay answers, but does not reach the backup that other members reach.
    pub is_backup_cut_off: bool,
    /// A random number that identifies the guest's last start or restart.
    pub run: u64,
    /// From the relay of a restart: the reason why it waits for more machines.
    pub restart_waits_because: Option<String>,
    /// The troubles of replicas with the arbiter, their clocks or their disks: an id, and the
    /// predicate of a sentence.
    pub remarks: Vec<(u64, String)>,
    /// Whether this run continues the guest from a stored log.
    pub is_restart: bool,
    /// Whether the guest is meant to have a backup.
    pub is_replicated: bool,
    /// Whether the relay takes no more clients.
    pub is_relay_full: bool,
    /// The arbiter, as it was named when the guest was created.
    pub arbiter: crate::Arbiter,
}

/// A replica or a relay, as another member knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// The replica's id, assigned in order of arrival.
    pub id: u64,
    /// The address at which the replica listens for other members.
    pub address: SocketAddr,
    /// The process id on the replica's machine.
    pub pid: u32,
    /// The last reported status.
    pub status: Status,
}

/// The remark on a primary whose guest waits for free space.
pub(crate) const NO_ROOM: &str =
    "has no room for its log; the guest waits until you free space on its disk";

impl Report {
    /// Whether the guest waits until the disk of the primary's log has free space.
    pub fn waits_for_room(&self) -> bool {
        self.remarks.iter().any(|(_, remark)| remark == NO_ROOM)
    }

    pub fn is_from_relay(&self) -> bool {
        self.relay.is_some_and(|relay| relay.id == self.member)
    }

    pub fn epoch(&self) -> Option<u64> {
        let Standing::Primary { epoch, .. } = self.primary()?.status.standing else { return None };
        Some(epoch)
    }

    /// The reason why a restart could not continue the guest where a stop would leave it.
    pub fn objection_to_stop(&self) -> Option<String> {
        let why = self.primary()?.status.log_stop?;
        Some(format!(
            "loses its latest memory if it stops, because {why}; `synod vm kill` stops it anyway"
        ))
    }

    /// Whether a restart has begun, and has not chosen a log yet.
    pub fn is_waiting_restart(&self) -> bool {
        let is_spare = |replica: &Replica| replica.status.standing == Standing::Spare;
        self.is_restart && !self.has_had_primary && self.replicas.iter().all(is_spare)
    }

    /// The replica that is live.
    pub fn primary(&self) -> Option<&Replica> {
        self.replicas
            .iter()
            .find(|replica| matches!(replica.status.standing, Standing::Primary { .. }))
    }

    /// The replica that can go live.
    pub fn backup(&self) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.status.standing == Standing::Backup)
    }
}

/// The report, or why the command is refused.
pub(crate) type Reply = std::result::Result<Report, String>;

pub(crate) async fn call(
    address: impl ToSocketAddrs,
    key: u128,
    command: Command,
) -> io::Result<(Reply, Connection)> {
    let mut connection = Connection::open(address, key, Hello::Command(command)).await?;
    Ok((timeout(TIMEOUT, connection.reader.receive()).await??, connection))
}

/// Finds a member of the machine in `home`. Also returns the machine's key.
async fn locate(home: &Home) -> Result<(Found, u128)> {
    let name = &home.name;
    let ticket = home.members();
    let ticket = ticket.ok_or_else(|| Error::Unreachable(format!("{name} is not running")))?;
    let found = find(&ticket).await;
    let found =
        found.map_err(|why| Error::Unreachable(format!("{name} does not answer: {why}")))?;
    Ok((found, ticket.key))
}

async fn open(home: &Home, command: Command) -> Result<(Report, Connection)> {
    let (name, (Found { report, mut address }, key)) = (&home.name, locate(home).await?);
    if matches!(command, Command::Stop | Command::StopAndKeep | Command::Attach)
        && !report.is_from_relay()
    {
        let no_relay = format!("{name} has no relay; `synod vm relay {name}` starts one");
        address = with_zone_of(report.relay.ok_or(Error::Refused(no_relay))?.address, address);
    }
    match call(address, key, command).await {
        Ok((Ok(report), connection)) => Ok((report, connection)),
        Ok((Err(why), _)) => Err(Error::Refused(format!("{name} {why}; nothing was changed"))),
        Err(error) => Err(Error::Unreachable(format!("{name} does not answer: {error}"))),
    }
}

/// Sends a command to a machine and returns its report.
pub async fn ask(home: &Home, command: Command) -> Result<Report> {
    match command {
        Command::Report => Ok(locate(home).await?.0.report),
        _ => Ok(open(home, command).await?.0),
    }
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
