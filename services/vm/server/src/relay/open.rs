//! The start of a relay: the first one of a new machine, or a later one of a running machine.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use synod_engine::{Engine, Without};
use synod_io::driver::Driver;
use synod_io::random;
use synod_tls::address::resolvable;
use synod_vm_core::{Config, Request, Vm};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::clients::{Clients, first_connection};
use super::console::Console;
use super::{Queues, Relay, Settings, spawn_local};
use crate::address::Address;
use crate::arbiter::{Claims, Route};
use crate::error::cannot;
use crate::folders::Writer;
use crate::mesh::{self, Admitted, Mesh};
use crate::restart::{Election, no_arbiter};
use crate::wire::{Contact, Run, TIMEOUT, Welcome, with_port};
use crate::{Arbiter, Error, Home, Image, Result, Ticket};

pub struct Plan {
    /// The machine's directory, which the caller has [locked](Home::lock_if_idle). The relay replaces
    /// an earlier guest there, as [`Home::take`] does, once nothing else can keep it from starting.
    pub home: Home,
    pub image: Image,
    pub config: Config,
    /// The arbiter that decides which replica is live.
    pub arbiter: Arbiter,
    /// The addresses to listen on for the guest's clients.
    pub ports: Vec<String>,
    /// The host paths of the image's folders.
    pub folders: Vec<PathBuf>,
    /// The source of replicas.
    pub replicas: Replicas,
    /// Whether the guest prints into the home's output file, and reads only from attached clients.
    pub is_detached: bool,
    /// A digest of the command that starts the machine. The same command may later resume it.
    pub command_digest: u64,
    /// The guest's own address. With one, `ports` is empty.
    pub address: Option<Address>,
}

/// The source of a machine's replicas.
pub enum Replicas {
    /// Started on this host by this command, which is given the ticket.
    Here(Vec<OsString>),
    /// Started elsewhere. They connect to this address.
    Joining(String),
}

/// The addresses on which a later relay listens for clients.
pub enum Ports {
    /// One address for each of the guest's listeners.
    Given(Vec<String>),
    /// The addresses of the last relay on this host.
    Previous,
    /// None: the relay only stops the guest.
    Closed,
}

struct Sockets {
    members: TcpListener,
    /// The address of `members`.
    address: SocketAddr,
    clients: Vec<TcpListener>,
    /// The addresses of `clients`.
    listeners: Vec<SocketAddr>,
}

impl Sockets {
    async fn bind(members: &str, ports: &[String]) -> Result<Self> {
        raise_descriptor_limit();
        let (mut clients, mut listeners) = (Vec::new(), Vec::new());
        for port in ports {
            let (socket, address) = listen(port).await?;
            clients.push(socket);
            listeners.push(address);
        }
        let (members, address) = listen(members).await?;
        Ok(Self { members, address, clients, listeners })
    }

    fn ports(&self) -> Vec<String> {
        self.listeners.iter().map(ToString::to_string).collect()
    }

    fn new_run(&self, generation: Option<u64>) -> Run {
        Run { id: random::u64(), ports: self.listeners.clone(), generation }
    }

    /// An address at which this host reaches `members`.
    fn reachable_address(&self) -> SocketAddr {
        match self.address {
            address if !address.ip().is_unspecified() => address,
            SocketAddr::V4(any) => (Ipv4Addr::LOCALHOST, any.port()).into(),
            SocketAddr::V6(any) => (Ipv6Addr::LOCALHOST, any.port()).into(),
        }
    }
}

async fn listen(address: &str) -> Result<(TcpListener, SocketAddr)> {
    let bound = TcpListener::bind(&*resolvable(address))
        .await
        .and_then(|socket| Ok((socket.local_addr()?, socket)));
    let (local, listener) =
        bound.map_err(|error| Error::Address(format!("cannot listen on {address}: {error}")))?;
    Ok((listener, local))
}

/// Raises the descriptor limit, whose default is often below the relay's number of clients.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(4096);
    setrlimit(
        Resource::Nofile,
        Rlimit { current: current.map(|limit| limit.max(wanted)), maximum },
    )
    .ok();
}

/// Writes the marker of a new guest, and removes the last guest from the home.
async fn mark_and_clear(home: &Home, welcome: &mut Welcome, ticket: &Ticket) -> Result<()> {
    let has_same_key = home.ticket().is_some_and(|old| old.key == ticket.key);
    let clear = || {
        if !has_same_key {
            home.remove_route();
        }
        home.clear(&[])
    };
    // An arbiter elsewhere may fail, and the last guest must then stay. The home as the arbiter
    // would lose the new marker.
    let is_own_arbiter = matches!(&welcome.arbiter, Arbiter::Directory(dir) if *dir == home.dir);
    if is_own_arbiter {
        clear()?;
    }
    welcome.arbiter.offer_to(ticket)?;
    let claims = Claims::new(welcome, ticket.key)?;
    let marked = claims.mark(0, Vm::RELAY).await;
    if marked.is_err() && !has_same_key {
        Route::of(ticket.key)?.remove();
    }
    welcome.run.generation = Some(marked.map_err(no_arbiter)?);

    // A service that keeps failing would otherwise fill the arbiter.
    if let Some(failed) = home.abandoned().first().filter(|_| home.is_cleared()) {
        timeout(TIMEOUT, claims.of_machine(*failed).forget()).await.ok();
    }
    if is_own_arbiter { Ok(()) } else { clear() }
}

impl Relay {
    /// Opens the first relay of a machine: opens all listeners, and checks that the arbiter answers.
    pub async fn open(plan: Plan) -> Result<Self> {
        let mut key = [0; 16];
        random::fill(&mut key);
        Self::open_with_key(plan, u128::from_le_bytes(key)).await
    }

    pub(crate) async fn open_with_key(plan: Plan, key: u128) -> Result<Self> {
        let Plan { home, image, config, arbiter, ports, folders, replicas, .. } = plan;
        let (listen, command) = match replicas {
            Replicas::Here(command) => (None, Some(command)),
            Replicas::Joining(address) => (Some(address), None),
        };
        let sockets = Sockets::bind(listen.as_deref().unwrap_or("127.0.0.1:0"), &ports).await?;
        let machine = random::u64();
        let addresses = vec![sockets.reachable_address().to_string()];
        let ticket = Ticket { key, addresses };
        let mut welcome = Welcome {
            id: Vm::RELAY,
            name: home.name.clone(),
            machine,
            config,
            arbiter,
            image,
            restart: None,
            address: plan.address,
            run: sockets.new_run(None),
        };
        mark_and_clear(&home, &mut welcome, &ticket).await?;
        home.write("ticket", ticket.to_string().as_bytes())?;

        let settings = Settings {
            ports: sockets.ports(),
            listen: listen.map(|_| sockets.address.to_string()),
            folders,
            is_detached: plan.is_detached,
            owns_guest: !plan.is_detached,
            command_digest: Some(plan.command_digest),
        };
        home.note_created()?;
        settings.write(&home)?;
        home.set_unsaved(!settings.folders.is_empty())?;
        welcome.store(&home, settings.is_local())?;
        let mut relay = Self::new(home, ticket, settings, sockets, welcome, Vec::new())?;
        if let Some(command) = command {
            relay.first_replica = Some(spawn_local(&command, &relay.ticket)?);
        }
        Ok(relay)
    }

    /// Opens the first relay of a machine that starts again, with the same key and addresses.
    pub(crate) async fn reopen(
        home: Home,
        settings: Settings,
        mut welcome: Welcome,
        election: Election,
        command: &[OsString],
    ) -> Result<Self> {
        let lost = || Error::File(format!("the ticket in {} cannot be read", home.dir.display()));
        let (key, is_local) = (home.ticket().ok_or_else(lost)?.key, settings.is_local());
        let address = settings.listen.as_deref().unwrap_or("127.0.0.1:0");
        let sockets = Sockets::bind(address, &settings.ports).await?;
        let ticket = Ticket { key, addresses: vec![sockets.reachable_address().to_string()] };
        welcome.run = sockets.new_run(welcome.run.generation);
        home.remove_outcome()?;
        settings.write(&home)?;
        welcome.store(&home, is_local)?;
        home.write("ticket", ticket.to_string().as_bytes())?;
        home.set_unsaved(!settings.folders.is_empty())?;
        let mut relay = Self::new(home, ticket, settings, sockets, welcome, Vec::new())?;
        relay.election = Some(election);
        if is_local {
            relay.first_replica = Some(spawn_local(command, &relay.ticket)?);
        }
        Ok(relay)
    }

    /// Opens a new relay for a running machine. It replaces any other relay once it
    /// [serves](Self::serve). Also returns the lock of its home, which the caller keeps until the end.
    pub async fn resume(ticket: &Ticket, ports: Ports, is_detached: bool) -> Result<(Self, File)> {
        Self::resume_at(ticket, ports, is_detached, None).await
    }

    /// Like [`resume`](Self::resume). `listen` replaces the stored address for other members.
    pub(crate) async fn resume_at(
        ticket: &Ticket,
        ports: Ports,
        is_detached: bool,
        listen: Option<String>,
    ) -> Result<(Self, File)> {
        let has_relay = |Home { name, .. }: &Home| {
            Error::Usage(format!("{name} already has a relay on this host; nothing was changed"))
        };
        if let Some(home) = Home::with_ticket(ticket).filter(Home::has_relay) {
            return Err(has_relay(&home));
        }
        let Admitted { welcome, contacts, local, .. } = mesh::join(ticket).await?;
        let known = Home::with_ticket(ticket).and_then(|home| Settings::read(&home));
        let mut settings = Settings { is_detached, owns_guest: false, ..known.unwrap_or_default() };
        let (name, wanted) = (&welcome.name, welcome.image.setup.listeners as usize);
        let is_open = !matches!(ports, Ports::Closed);
        match ports {
            Ports::Given(ports) => settings.ports = ports,
            Ports::Previous => {}
            Ports::Closed => settings.ports.clear(),
        }
        // A guest with its own address has listeners that need no relay.
        if welcome.config.has_own_address && !settings.ports.is_empty() {
            return Err(Error::Usage(format!(
                "{name} has its own address, so its relay takes no --tcplisten"
            )));
        }
        let is_enough =
            settings.ports.len() == wanted || !is_open || welcome.config.has_own_address;
        if !is_enough || settings.ports.len() > wanted {
            return Err(Error::Usage(format!(
                "{name} needs one --tcplisten for each of its listeners, which are {wanted}; nothing was changed"
            )));
        }
        settings.listen = listen.or(settings.listen);
        let address = settings.listen.clone().unwrap_or_else(|| with_port(local, 0).to_string());
        let sockets = Sockets::bind(&address, &settings.ports).await?;
        let home = Home::adopt(name, ticket)?;
        let lock = home.lock()?.ok_or_else(|| has_relay(&home))?;
        if is_open {
            settings.ports = sockets.ports();
            settings.write(&home)?;
        }
        let ticket = home.ticket().unwrap_or_else(|| ticket.clone());
        Ok((Self::new(home, ticket, settings, sockets, welcome, contacts)?, lock))
    }

    fn new(
        home: Home,
        ticket: Ticket,
        settings: Settings,
        sockets: Sockets,
        welcome: Welcome,
        contacts: Vec<Contact>,
    ) -> Result<Self> {
        let (id, (input, inputs), output) = (welcome.id, mpsc::channel(1024), home.output());
        let open_output = || File::options().append(true).create(true).open(&output);
        let detached = settings.is_detached.then(open_output).transpose();
        let detached = detached.map_err(cannot("create", &output))?;
        let console =
            Console::new(detached, input.clone()).map_err(cannot("print into", &output))?;
        let own = Contact {
            run: welcome.run.id,
            id,
            address: sockets.reachable_address(),
            pid: std::process::id(),
            listeners: Some(welcome.address.as_ref().map_or(sockets.listeners, Address::listeners)),
        };
        home.reserve_space();
        let first = first_connection(id, welcome.stored_epoch(0));
        let (clients, accepted) = Clients::new(first, sockets.clients, input.clone());
        let mut driver =
            Driver::start(Vm::new((id, welcome.config, Without::default())), random::u64());
        driver.request(Request::Relay);
        // A program in the foreground of one host ends with its command, as any other does.
        let gives_up_state =
            settings.owns_guest && settings.is_local() && welcome.restart.is_none();
        let has_folders = settings.folders.len() == welcome.image.setup.folders.len();
        let (warning, warnings) = mpsc::channel(4);
        let host =
            has_folders.then(|| Writer::start(settings.folders, &welcome, &home, input, warning));
        let (mesh, inbox) =
            Mesh::start(ticket.key, own, sockets.members, home, Arc::new(welcome), contacts);
        Ok(Self {
            ticket,
            driver,
            mesh,
            first_replica: None,
            clients,
            console,
            host,
            election: None,
            queues: Queues { inbox, inputs, clients: accepted, warnings },
            is_attached: id == Vm::RELAY,
            has_seen_replica: false,
            has_had_primary: id != Vm::RELAY,
            has_started: id != Vm::RELAY,
            announces_backups: id != Vm::RELAY,
            deserted_rounds: 0,
            warned_at: None,
            gives_up_state,
            outcome: None,
            deadline: None,
            failure: None,
        })
    }
}
