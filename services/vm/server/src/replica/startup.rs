//! The start of a replica's process: it joins its machine, and opens its sockets.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Engine, NodeId, SmallMap, Without};
use synod_io::driver::Driver;
use synod_vm_core::{ArbiterFault, Vm};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::local::{self, Local};
use super::{Channel, Context, End, Heartbeats, OldLogs, Replica};
use crate::address::{Address, Front};
use crate::arbiter::{Claims, Witness};
use crate::engine::Program;
use crate::mesh::{self, Admitted, Mesh};
use crate::wire::{Closure, Contact, Welcome, with_port};
use crate::{Arbiter, Error, Home, Result, Ticket};

/// Maximum wait for the arbiter before a replica joins.
const MARKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The way a replica was started.
pub enum Place {
    /// By `join`, which also replaces it. The replica stores its log in this file.
    Joined(PathBuf),
    /// For a machine on one host. The replica stores its log in the home. As the primary, it starts
    /// its backups with this command.
    Local(Vec<OsString>),
}

/// Listens on a port that depends on the ticket, so that a host's next replica has the address that
/// other hosts remember. Any port will do if those are taken, and on the loopback interface.
async fn bind(ticket: &Ticket, host: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let preferred = ticket.ports().filter(|_| !host.ip().is_loopback());
    let addresses: Vec<_> = preferred.chain([0]).map(|port| with_port(host, port)).collect();
    Ok((TcpListener::bind(&addresses[..]).await?, UdpSocket::bind(with_port(host, 0)).await?))
}

/// Refuses a host whose arbiter is not the one that the guest's other hosts use. An arbiter that
/// does not answer is no reason to refuse: it is checked again, and every claim requires the marker.
async fn require_marker(welcome: &Welcome, claims: &Claims) -> Result<()> {
    let Ok(Err(fault)) = timeout(MARKER_TIMEOUT, claims.verify()).await else { return Ok(()) };
    let is_directory = matches!(welcome.arbiter, Arbiter::Directory(_));
    if fault.kind == ArbiterFault::Unmarked || is_directory && !fault.needs_new_marker() {
        return Err(Error::Usage(format!(
            "the arbiter {} lacks the marker of {}, so it is not the one that the guest's other machines use, \
             or it was emptied; is its file system mounted? This machine has not joined",
            welcome.arbiter.location(),
            welcome.name
        )));
    }
    Ok(())
}

/// Serves the machine of `ticket` until the machine ends or this replica halts. `interface` replaces
/// the one that was given for the guest's own address.
///
/// The guest cannot be interrupted: the process must end when this returns.
pub async fn serve(ticket: &Ticket, place: Place, interface: Option<&str>) -> Result<End> {
    let Admitted { welcome, contacts, local: host, is_live } = mesh::join(ticket).await?;
    let (id, key, welcome) = (welcome.id, ticket.key, Arc::new(welcome));
    let own_address = Address::on_this_machine(welcome.address.as_ref(), interface)?;
    let front = own_address.as_ref().map(Front::open).transpose()?;
    let is_joined = matches!(place, Place::Joined(_));
    let claims = Claims::new(&welcome, key)?;
    if is_joined {
        require_marker(&welcome, &claims).await?;
    }
    let home = Home::adopt(&welcome.name, ticket)?;
    let _lock = home.hold_for_replica()?;
    let witness = Witness::take(&home)?;
    // The backup of a live primary can only claim an epoch that is still to come, so earlier writes
    // do not matter. This lets a host return whose own disk was put back.
    if is_live {
        witness.waive().await;
    }
    let program = Program::load(&welcome.image, &|_| ())?;

    // Peers reach this host the way the member that admitted it does.
    let cannot_listen = |error| Error::Address(format!("cannot listen on {}: {error}", host.ip()));
    let (listener, socket) = bind(ticket, host).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let heartbeat_port = socket.local_addr().map_err(cannot_listen)?.port();
    if is_joined {
        home.store_for_member(key, &welcome, address)?;
    }
    let own =
        Contact { run: welcome.run.id, id, address, pid: std::process::id(), listeners: None };
    let (mesh, inbox) = Mesh::start(key, own, listener, home.clone(), welcome.clone(), contacts);

    let (log, local) = match place {
        Place::Joined(log) => (log, None),
        Place::Local(command) => (local::log_path(&home, id), Some(Local::new(command))),
    };
    let driver =
        Driver::start(Vm::new((id, welcome.config, Without::default())), synod_io::random::u64());
    let (task_events, finished) = mpsc::channel(16);
    let context = Arc::new(Context {
        key,
        // The highest bit keeps the name apart from the ids that earlier releases have stored.
        claimant: NodeId(synod_io::random::u64() | 1 << 63),
        welcome,
        claims: claims.with_witness(witness),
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
        heartbeats: Heartbeats::new(socket, id),
        isolated_rounds: 0,
        recorder: None,
        old_logs: OldLogs::Unknown,
        chosen_log: None,
        log_readers: SmallMap::new(),
        end: None,
    };

    // Tokio polls its sockets once more before it resumes the future of `block_on`, but not between
    // tasks. The set ends the task if this future is dropped.
    let mut task = JoinSet::new();
    task.spawn(replica.serve(inbox, finished));
    let closure = task.join_all().await.pop().expect("one task was spawned")?;
    home.leave(&closure)?;
    Ok(if closure == Closure::Saved { End::Saved } else { End::Disconnected })
}
