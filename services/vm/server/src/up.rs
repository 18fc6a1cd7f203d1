//! Keeps a guest running on a fixed set of hosts, each of which runs the same command.
//!
//! The command is a *supervisor*. It holds no guest itself, but starts a replica and sometimes a
//! relay as child processes. In each round it asks the other supervisors what their hosts store and
//! run (`presence`), and derives the next step from that (`decision`).
//!
//! Supervisors need no agreement. If two of them begin a restart at once, the arbiter lets only one
//! go live. A supervisor ends only processes that do not hold the guest.

mod decision;
mod presence;
mod relay_watch;
mod supervisor;

use std::fs::{self, File};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::error::cannot;
use crate::relay::{Plan, Ports, Relay, Replicas, Settings};
use crate::wire::{Welcome, with_port};
use crate::{Arbiter, Error, Home, Image, Result, Ticket, remove_log, restart};

/// The environment variable that makes a supervisor's command act as its relay. It names a [`Task`].
const TASK: &str = "SYNOD_VM_TASK";
/// The environment variable with the process id of a child's supervisor.
const SUPERVISOR: &str = "SYNOD_VM_SUPERVISOR";
/// The file in the home by which the user asks the supervisor for a forced restart.
const FORCE: &str = "force";
/// The file by which the user asks it to continue a failed guest from before its last input.
pub(crate) const REWIND: &str = "rewind";
const KEY_DIGITS: usize = 32;

/// The job of a relay that a supervisor starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Task {
    /// Start a new guest.
    Create,
    /// Continue the guest from its stored logs.
    Restart,
    /// Continue the guest even from a stale log.
    ForcedRestart,
    /// Become the relay of the running guest.
    Resume,
}

impl Task {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Restart => "restart",
            Self::ForcedRestart => "forced-restart",
            Self::Resume => "resume",
        }
    }

    /// The task of this process, if a supervisor has started it as a relay.
    pub fn of_this_process() -> Option<Self> {
        let name = std::env::var(TASK).ok()?;
        let all = [Self::Create, Self::Restart, Self::ForcedRestart, Self::Resume];
        all.into_iter().find(|task| task.name() == name)
    }
}

/// Makes this process end with its supervisor, if it has one. The next supervisor could not control it.
pub fn end_with_supervisor() -> Result<()> {
    let Some(pid) = std::env::var(SUPERVISOR).ok().and_then(|pid| pid.parse().ok()) else {
        return Ok(());
    };
    synod_io::process::die_with_parent(pid).map_err(|error| Error::Halted(error.to_string()))
}

/// Whether a supervisor runs for the guest in this home.
pub fn is_supervised(home: &Home) -> bool {
    let lock = home.ticket().and_then(|ticket| File::open(lock_path(&ticket).ok()?).ok());
    lock.is_some_and(|lock| lock.try_lock_shared().is_err())
}

/// Asks the home's supervisor to restart the guest even from a stale log.
pub fn request_forced_restart(home: &Home) -> Result<()> {
    home.write(FORCE, b"")
}

/// Asks the home's supervisor to continue the failed guest from before its last input.
pub fn request_restart_before_failure(home: &Home) -> Result<()> {
    home.write(REWIND, b"")
}

/// Whether the home's supervisor has yet to begin a restart from before a failure.
pub fn has_request(home: &Home) -> bool {
    home.dir.join(REWIND).exists()
}

/// The sentence about a failed guest that its supervisor does not start.
pub fn waits_for_owner(home: &Home) -> Option<String> {
    let (name, ending) = (&home.name, home.failure()?.ending);
    Some(format!(
        "{ending}, and waits for you. `synod vm replay {name}` shows the run, `synod vm restart {name} \
         --before-failure` continues it, and `synod vm rm {name}` on each machine makes way for a new guest"
    ))
}

/// Supervises a failed guest on one host until its owner acts. Returns whether it must continue from
/// before its failure.
pub async fn wait_for_owner(home: &Home) -> Result<bool> {
    let _lock = home.ticket().map(|ticket| lock_for_supervisor(home, &ticket)).transpose()?;
    while home.failure().is_some() {
        if has_request(home) {
            return Ok(true);
        }
        tokio::time::sleep(supervisor::SEARCH_INTERVAL).await;
    }
    Ok(false)
}

fn lock_for_supervisor(home: &Home, ticket: &Ticket) -> Result<File> {
    let path = lock_path(ticket)?;
    let lock = File::create(&path).map_err(cannot("create", &path))?;
    if lock.try_lock().is_err() || home.is_running() {
        return Err(Error::Usage(format!(
            "{} is already running on this machine; nothing was changed",
            home.name
        )));
    }
    // A request from before a reboot was made for other circumstances.
    for request in [FORCE, REWIND] {
        fs::remove_file(home.dir.join(request)).ok();
    }
    Ok(lock)
}

/// The supervisor's lock. It is outside the home, which may not exist yet.
fn lock_path(ticket: &Ticket) -> Result<PathBuf> {
    Ok(Home::base()?.join(format!(".up-{:08x}.lock", ticket.digest())))
}

/// The names of the given settings that differ from those of the guest that is stored in `home`.
pub fn changed_settings(home: &Home, plan: &Plan) -> Vec<&'static str> {
    let Some(mut stored) = Welcome::load(home) else { return Vec::new() };
    // A guest on one host has its image in its logs.
    if stored.image.module.is_empty()
        && let Ok((_, header)) = crate::log::Reader::open(&home.log())
    {
        stored.image = header.image;
    }
    let (old, new) = (&stored.image, &plan.image);
    // This variable depends on the folders, which are read only when the guest is created.
    let variables = |image: &Image| {
        let own = image.setup.env.iter().filter(|variable| !variable.starts_with("LISTEN_FD="));
        own.cloned().collect::<Vec<_>>()
    };
    let is_same_arbiter = match (&stored.arbiter, &plan.arbiter) {
        // New addresses apply at once, if they lead to the guest's marker.
        (Arbiter::Store(_, old), Arbiter::Store(_, new)) => {
            old.zip(*new).is_none_or(|(old, new)| old == new)
        }
        (_, Arbiter::Directory(dir)) if *dir == home.dir => true,
        (old, new) => old.location() == new.location(),
    };
    let addresses = [&stored.address, &plan.address]
        .map(|address| address.as_ref().map(crate::address::Address::shared_part));
    let differences = [
        ("the module", old.module != new.module),
        ("the arguments", old.setup.args.get(1..) != new.setup.args.get(1..)),
        ("--env", variables(old) != variables(new)),
        ("--tcplisten", old.setup.listeners != new.setup.listeners),
        ("--memory-mib", old.memory_bytes != new.memory_bytes),
        ("--disk-mib", old.setup.disk_bytes != new.setup.disk_bytes),
        ("--arbiter", !is_same_arbiter),
        ("the address", addresses[0] != addresses[1]),
        ("the replication settings", stored.config != plan.config),
    ];
    differences.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}

/// The hosts of one guest, as one of them sees them.
pub struct Group {
    /// The home under the name that the user gave.
    named: Home,
    /// The key, with the addresses of this host's members.
    ticket: Ticket,
    /// The addresses of all supervisors, in ascending order.
    hosts: Vec<SocketAddr>,
    own: SocketAddr,
    /// Whether the guest has folders, which are on the first host.
    has_folders: bool,
}

/// Whether this host has the IP address. Binding would not show that where `ip_nonlocal_bind` is set.
pub(crate) fn is_own(address: SocketAddr) -> bool {
    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    // Connecting a datagram socket sends nothing. It selects the source address of the route.
    let source =
        UdpSocket::bind(any).and_then(|socket| socket.connect(address).and(socket.local_addr()));
    source.is_ok_and(|source| source.ip() == address.ip())
}

/// Reads a file with 32 hexadecimal digits, or with a ticket.
fn read_key(path: &Path) -> Result<u128> {
    let refuse = |why: &str| Error::Usage(format!("--key-file {} {why}", path.display()));
    let unreadable = |error| refuse(&format!("cannot be read: {error}"));
    if fs::metadata(path).map_err(unreadable)?.permissions().mode() & 0o007 != 0 {
        return Err(refuse("is open to all users; run `chmod o=` on it"));
    }
    let text = fs::read_to_string(path).map_err(unreadable)?;
    let digits = text.trim().split('@').next().filter(|digits| digits.len() == KEY_DIGITS);
    let key = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    key.ok_or_else(|| {
        refuse("must hold 32 hexadecimal digits, as `openssl rand -hex 16` prints them")
    })
}

impl Group {
    /// Reads the key, and finds this host among `hosts`.
    pub fn new(named: Home, key_file: &Path, hosts: &[SocketAddr]) -> Result<Self> {
        let key = read_key(key_file)?;
        let mut hosts = hosts.to_vec();
        hosts.sort();
        let has_duplicate = hosts.windows(2).any(|pair| pair[0].ip() == pair[1].ip());
        if hosts.len() < 2 || has_duplicate || hosts.iter().any(|host| host.port() == 0) {
            return Err(Error::Usage(
                "--hosts needs at least two machines, each once, and ports other than 0".into(),
            ));
        }

        let own: Vec<_> = hosts.iter().copied().filter(|host| is_own(*host)).collect();
        let [own] = own[..] else {
            let count = own.len();
            return Err(Error::Address(format!(
                "exactly one address of --hosts must be this machine's, but {count} are"
            )));
        };
        let mut ticket = Ticket { key, addresses: Vec::new() };
        ticket.extend(ticket.ports().map(|port| with_port(own, port).to_string()));
        Ok(Self { named, ticket, hosts, own, has_folders: false })
    }

    /// Sets whether the guest has folders. Only the host with the lowest address creates such a guest.
    pub fn with_folders(self, has_folders: bool) -> Self {
        Self { has_folders, ..self }
    }

    /// The guest's home on this host, which may not exist yet.
    pub fn home(&self) -> Home {
        Home::with_ticket(&self.ticket).unwrap_or_else(|| self.named.clone())
    }

    /// The key, with the addresses of this host's members.
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    fn logs(&self) -> Vec<PathBuf> {
        self.named.joined_logs(self.ticket.key)
    }

    /// Locks the guest on this host for a supervisor. With `must_discard`, also removes its state.
    pub fn lock(&self, must_discard: bool) -> Result<File> {
        let home = self.home();
        let lock = lock_for_supervisor(&home, &self.ticket)?;
        if must_discard {
            if home.exists() {
                home.remove()?;
            }
            self.logs().iter().for_each(|log| remove_log(log));
        } else if home.ticket().is_some_and(|stored| stored.key != self.ticket.key) {
            return Err(Error::Usage(format!(
                "this machine stores a guest {} with another key; use that key or another --name, or add \
                 --discard to remove it. Nothing was changed",
                home.name
            )));
        }
        Ok(lock)
    }

    /// Opens the relay for a task. `plan` has the settings of the command line, and the folders only
    /// for [`Task::Create`]. Also returns the lock of the home, which the caller keeps until the end.
    pub async fn open_relay(&self, task: Task, mut plan: Plan) -> Result<(Relay, File)> {
        let home = self.home();
        // Replicas take the machine's ports from the first one on.
        let listen = with_port(self.own, self.ticket.ports().end - 1).to_string();
        if task == Task::Create {
            let lock = home
                .lock_if_idle()?
                .ok_or_else(|| Error::Refused(format!("{} is running", home.name)))?;
            (plan.home, plan.replicas) = (home, Replicas::Joining(listen));
            return Ok((Relay::open_with_key(plan, self.ticket.key).await?, lock));
        }

        // The ports belong to the host, but their number is fixed when the guest is created.
        let mut settings = Settings::for_restart(&home).unwrap_or_default();
        if plan.ports.len() == settings.ports.len() {
            settings.ports = plan.ports;
        }
        if task == Task::Resume {
            return Relay::resume_at(
                &self.ticket,
                Ports::Given(settings.ports),
                true,
                Some(listen),
            )
            .await;
        }
        settings.listen = Some(listen);
        let options = restart::Options {
            is_before_failure: has_request(&home),
            is_forced: task == Task::ForcedRestart,
            is_detached: true,
            log_limit_bytes: plan.image.log_limit_bytes,
            replica: Vec::new(),
        };
        let lock = restart::lock(&home)?;
        Ok((restart::open_locked(home, Some(settings), options).await?, lock))
    }
}
