//! The start of a replica's process: it joins its machine, and opens its sockets.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use synod_engine::{Engine, Sound};
use synod_io::driver::Driver;
use synod_vm_core::Vm;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc;

use super::local::{self, Local};
use super::{Channel, Context, End, OldLogs, Replica, listen};
use crate::address::{Address, Front};
use crate::engine::Program;
use crate::mesh::{self, Admitted, Mesh};
use crate::relay::Settings;
use crate::wire::{Contact, with_port};
use crate::{Error, Home, Result, Ticket};

/// The range from which a machine's key selects its replicas' ports. It is below the ephemeral
/// ports of common systems.
const FIRST_PORT: u16 = 20_000;
const PORTS: u16 = 10_000;
/// Number of consecutive ports that a replica tries, since several may share a host.
const PORT_ATTEMPTS: u16 = 8;

/// The way a replica was started.
pub enum Place {
    /// By `join`, which also replaces it. The replica stores its log in this file.
    Joined(PathBuf),
    /// For a machine on one host. The replica stores its log in the home. As the primary, it starts
    /// its backups with this command.
    Local(Vec<OsString>),
}

/// Like [`serve`] for [`Place::Joined`], but does not report how the machine ended.
#[deprecated(note = "use `serve`; the machine assigns the id")]
pub async fn run(ticket: &Ticket, _id: Option<u64>, log: PathBuf) -> Result<()> {
    serve(ticket, Place::Joined(log), None).await.map(drop)
}

/// Listens on a port that depends on the ticket, so that a host's next replica has the address that
/// other hosts remember. Any port will do if those are taken, and on the loopback interface.
async fn bind(ticket: &Ticket, host: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let first = FIRST_PORT + (ticket.digest() % u32::from(PORTS)) as u16;
    let preferred = (first..first + PORT_ATTEMPTS).filter(|_| !host.ip().is_loopback());
    let addresses: Vec<_> = preferred.chain([0]).map(|port| with_port(host, port)).collect();
    Ok((TcpListener::bind(&addresses[..]).await?, UdpSocket::bind(with_port(host, 0)).await?))
}

/// Serves the machine of `ticket` until the machine ends or this replica halts. `interface` replaces
/// the one that was given for the guest's own address.
///
/// The guest cannot be interrupted: the process must end when this returns.
pub async fn serve(ticket: &Ticket, place: Place, interface: Option<&str>) -> Result<End> {
    let Admitted { welcome, contacts, local: host } = mesh::join(ticket).await?;
    let (id, key, welcome) = (welcome.id, ticket.key, Arc::new(welcome));
    let own_address = Address::on_this_machine(welcome.address.as_ref(), interface)?;
    let front = own_address.as_ref().map(Front::open).transpose()?;
    let home = Home::adopt(&welcome.name, ticket)?;
    let _lock = home.hold_for_replica()?;
    let program = Program::load(&welcome.image, &|_| ())?;

    // Peers reach this host the way the member that admitted it does.
    let cannot_listen = |error| Error::Address(format!("cannot listen on {}: {error}", host.ip()));
    let (listener, socket) = bind(ticket, host).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let heartbeat_port = socket.local_addr().map_err(cannot_listen)?.port();
    let own = Contact { id, address, pid: std::process::id(), listeners: None };
    let (mesh, inbox) = Mesh::start(key, own, listener, home.clone(), welcome.clone(), contacts);
    let socket = Arc::new(socket);
    synod_io::task::spawn(listen(socket.clone(), welcome.machine, mesh.link_events.clone()));

    let (log, local) = match place {
        Place::Joined(log) => (log, None),
        Place::Local(command) => (local::log_path(&home, id), Some(Local::new(command))),
    };
    let driver = Driver::start(Vm::new((id, welcome.config, Sound)), synod_io::random::u64());
    let (task_events, finished) = mpsc::channel(16);
    let context = Arc::new(Context {
        key,
        welcome,
        program,
        log,
        log_readers: Arc::new(()),
        channel: Channel::new(),
        heartbeat_port,
        task_events,
    });
    let replica = Replica {
        context,
        driver,
        mesh,
        local,
        front,
        socket,
        heartbeats: BTreeMap::new(),
        isolated_rounds: 0,
        recorder: None,
        old_logs: OldLogs::Unknown,
        log_readers: BTreeMap::new(),
        end: None,
    };
    let end = replica.serve(inbox, finished).await?;
    // A relay on this host does this when it has finished.
    if !home.has_relay() {
        home.forget_members();
        if Settings::read(&home).is_none() {
            fs::remove_dir_all(&home.dir).ok();
        }
    }
    Ok(end)
}
