//! The agent as a unit of its own, which runs as root beside an unprivileged node.
//!
//! ```text
//!  node, or `synod tasks agent`  ── agent/unit.sock ──▶  `synod tasks agent --for USER`
//!  (`delegate`)                      placement, faults    (`serve`: a supervisor, as root)
//! ```
//!
//! While the socket exists, the node runs no agent itself. The agent outlasts a restart of
//! its node, so its fixed ports stay open.
//!
//! The node's user holds the cluster's key, and so decides which tasks run. It must not gain root
//! that way. Tasks therefore run only as the [`Accounts`] that root has named, or without an
//! account, and `home` takes the agent's files out of that user's reach.

mod home;

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::fd::AsRawFd;
use std::path::{Component, Path};
use std::time::Duration;
use std::{fs, io};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};
use synod_io::task::spawn_blocking;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::node_fault::Faults;
use crate::user::User;
use crate::volume::PATH_ONLY;
use crate::{Config, Ending, Failures, Placement, Stop, Supervisor, config, inspect, supervisor};
use home::Home;

const SOCKET: &str = "unit.sock";
/// Interval between the checks of both sides.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A unit that is away for longer is reported. Its restart takes about a second.
const SILENCE: Duration = Duration::from_secs(10);
const MAX_LINE_BYTES: u64 = 1 << 20;
/// The pause after a measurement of the disk is this multiple of its duration.
const MEASURE_PAUSE_FACTOR: u32 = 50;
const LOCAL_USERS: &str = "SYNOD_LOCAL_USERS";
/// The variables that a node may set. Another one, such as `LD_PRELOAD`, could run code as root.
const VARIABLES: [&str; 6] =
    ["SYNOD_CA", "SYNOD_CERT", "SYNOD_KEY", "SYNOD_INSECURE", "SYNOD_TRUSTED_HOSTS", LOCAL_USERS];

/// The accounts as which the agent of a unit runs tasks.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Accounts {
    /// The node's user, who runs the tasks that name none.
    pub default: String,
    /// Further accounts that tasks may name.
    pub others: Vec<String>,
}

/// The agent that a node asks for.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) placement: Placement,
    /// The text of `tasks.toml`.
    pub(crate) settings: String,
    pub(crate) environment: Vec<(String, OsString)>,
}

/// A line from the node. Each line of the unit is the reason why its agent does not run.
#[derive(Serialize, Deserialize)]
enum Order {
    Start(Box<Start>),
    Fault(Option<String>),
    /// Ends the agent with its tasks. The unit then closes the connection.
    Shutdown,
}

/// Whether a unit runs the agent in `dir` for this process.
pub(crate) fn is_delegated(dir: &Path) -> bool {
    !rustix::process::geteuid().is_root() && supervisor::home(dir).join(SOCKET).exists()
}

/// The path of a socket may have 107 bytes, so it leads through a descriptor of the agent's folder.
fn socket_path(home: &impl AsRawFd) -> String {
    format!("/proc/self/fd/{}/{SOCKET}", home.as_raw_fd())
}

async fn send(socket: &mut (impl AsyncWriteExt + Unpin), order: &Order) -> io::Result<()> {
    socket.write_all(format!("{}\n", serde_json::to_string(order)?).as_bytes()).await
}

async fn connect(start: &Start) -> io::Result<UnixStream> {
    let flags = PATH_ONLY | OFlags::CLOEXEC;
    let home = rustix::fs::open(start.placement.home(), flags, Mode::empty())?;
    let mut socket = UnixStream::connect(socket_path(&home)).await?;
    send(&mut socket, &Order::Start(start.clone().into())).await?;
    Ok(socket)
}

/// The node's part: has the unit run the agent, until `stop` completes.
pub(crate) async fn delegate(
    start: &Start,
    stop: impl Future<Output = Stop>,
    mut faults: Faults,
    failures: &Failures,
) {
    let mut connection = None;
    let stop = tokio::select! {
        stop = stop => stop,
        never = keep_connected(start, &mut connection, &mut faults, failures) => match never {},
    };

    let keep_tasks = Config::read(&start.placement.dir).ok().and_then(|file| file.agent.keep_tasks);
    if let Some(socket) = &mut connection
        && (stop == Stop::Shutdown || keep_tasks == Some(false))
        && send(socket, &Order::Shutdown).await.is_ok()
    {
        // The connection ends when the tasks have. After the timeout, the unit goes on alone.
        timeout(SILENCE, socket.read_to_end(&mut Vec::new())).await.ok();
    }
}

async fn keep_connected(
    start: &Start,
    connection: &mut Option<UnixStream>,
    faults: &mut Faults,
    failures: &Failures,
) -> Infallible {
    let mut report_at = Instant::now() + SILENCE;
    loop {
        match connect(start).await {
            Ok(socket) => {
                let Err(error) = exchange(connection.insert(socket), faults, failures).await;
                tracing::debug!(%error, "the connection to the agent's unit has ended");
                report_at = Instant::now() + SILENCE;
            }
            Err(error) if Instant::now() > report_at => {
                let why = format!("synod-agent.service does not answer: {error}");
                tracing::warn!("this machine runs no agent: {why}");
                failures.record(why, SILENCE);
                report_at = Instant::now() + SILENCE;
            }
            Err(_) => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn exchange(
    socket: &mut UnixStream,
    faults: &mut Faults,
    failures: &Failures,
) -> io::Result<Infallible> {
    let (reader, mut writer) = socket.split();
    let mut lines = BufReader::new(reader).lines();
    faults.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = faults.changed() => {
                let fault = faults.borrow().clone();
                send(&mut writer, &Order::Fault(fault)).await?;
            }
            line = lines.next_line() => {
                failures.record(line?.ok_or(io::ErrorKind::UnexpectedEof)?, INTERVAL);
            }
        }
    }
}

/// The state that the unit's supervisor must reach.
#[derive(Clone, PartialEq, Default)]
enum Wanted {
    #[default]
    Idle,
    Running(Box<Start>),
    /// The unit exits, and its tasks keep running.
    Exit,
}

struct Unit {
    home: Home,
    accounts: Accounts,
    wanted: watch::Sender<Wanted>,
    is_running: watch::Sender<bool>,
    faults: watch::Sender<Option<String>>,
    failures: Failures,
}

/// The unit's part: runs the agent in `dir` for the node of the default account, until `stop`
/// completes or the unit must be started again. Call it before this thread starts any other.
/// Fails if this process is not root, or the directory cannot be taken over.
pub async fn serve_unit(
    dir: &Path,
    accounts: Accounts,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Err(io::Error::other("--for needs root"));
    }
    let user = User::find(&accounts.default).map_err(|why| io::Error::other(why.to_string()))?;
    let user = user.ok_or_else(|| io::Error::other("--for needs a user other than root"))?;
    synod_runtime::private::restrict_umask();

    let mut stop = std::pin::pin!(stop);
    let (home, listener) = tokio::select! {
        taken = Home::take(dir, &user) => taken?,
        () = &mut stop => return Ok(()),
    };
    let unit = Unit {
        home,
        accounts,
        wanted: watch::Sender::default(),
        is_running: watch::Sender::default(),
        faults: watch::Sender::default(),
        failures: Failures::default(),
    };
    let follow = async {
        tokio::select! {
            () = stop => {}
            () = unit.accept(&listener) => tracing::info!("the unit restarts with the new program"),
            () = unit.home.moved() => tracing::info!("the unit restarts, because its folder was replaced"),
            never = unit.measure() => match never {},
        }
        unit.wanted.send_replace(Wanted::Exit);
    };
    tokio::join!(follow, unit.supervise());
    Ok(())
}

impl Unit {
    /// Serves one node at a time. Returns when a node starts after an upgrade of the program.
    async fn accept(&self, listener: &UnixListener) {
        loop {
            let Ok((socket, _)) = listener.accept().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            if !std::env::current_exe().is_ok_and(|program| program.exists()) {
                return;
            }
            let ended = self.serve_node(socket).await;
            tracing::debug!(?ended, "the node has left");
            self.faults.send_replace(Some("its node does not run".into()));
        }
    }

    async fn serve_node(&self, mut socket: UnixStream) -> io::Result<()> {
        let (reader, mut writer) = socket.split();
        let report = async {
            loop {
                sleep(INTERVAL).await;
                if let Some(why) = self.failures.current() {
                    writer.write_all(format!("{}\n", why.replace('\n', " ")).as_bytes()).await?;
                }
            }
        };
        let receive = async {
            let mut reader = BufReader::new(reader);
            loop {
                let mut line = String::new();
                (&mut reader).take(MAX_LINE_BYTES).read_line(&mut line).await?;
                match serde_json::from_str(&line)? {
                    Order::Start(start) => drop(self.wanted.send_replace(Wanted::Running(start))),
                    Order::Fault(fault) => drop(self.faults.send_replace(fault)),
                    Order::Shutdown => break,
                }
            }
            self.wanted.send_replace(Wanted::Idle);
            self.is_running.subscribe().wait_for(|is_running| !is_running).await.ok();
            io::Result::Ok(())
        };
        tokio::select! {
            ended = report => ended,
            ended = receive => ended,
        }
    }

    /// Runs the wanted agent, and starts it again when the node asks for other settings.
    async fn supervise(&self) {
        loop {
            let current = self.wanted.borrow().clone();
            let changed = async || {
                let mut wanted = self.wanted.subscribe();
                let next = wanted.wait_for(|wanted| *wanted != current).await;
                let is_idle = next.is_ok_and(|next| *next == Wanted::Idle);
                if is_idle { Stop::Shutdown } else { Stop::Restart }
            };
            match &current {
                Wanted::Exit => return,
                Wanted::Idle => drop(changed().await),
                Wanted::Running(start) => match self.prepare(start).await {
                    Ok(supervisor) => {
                        self.is_running.send_replace(true);
                        let faults = self.faults.subscribe();
                        let ending = supervisor.run_own(changed(), faults, &self.failures).await;
                        self.is_running.send_replace(false);
                        // A refused copy stays off, and is reported, until its node asks for another agent.
                        while ending == Ending::Duplicate
                            && timeout(INTERVAL, changed()).await.is_err()
                        {
                            self.failures.record(Ending::DUPLICATE_MESSAGE.into(), INTERVAL);
                        }
                    }
                    Err(error) => {
                        tracing::error!(%error, "the agent cannot start");
                        self.failures.record(error.to_string(), SILENCE);
                        timeout(SILENCE, changed()).await.ok();
                    }
                },
            }
        }
    }

    /// Checks all that comes from the node, which root does not trust.
    async fn prepare(&self, start: &Start) -> io::Result<Supervisor> {
        let dir = self.home.dir.clone();
        fs::write(dir.join(config::FILE), &start.settings)?;
        let config = Config::read(&dir).map_err(io::Error::other)?;
        // Elsewhere, a link in the place of a control file would let root write to any file.
        let is_cgroup = |path: &Path| {
            path.starts_with("/sys/fs/cgroup")
                && !path.components().any(|part| part == Component::ParentDir)
        };
        if !config.agent.cgroups.iter().flatten().all(|path| is_cgroup(path)) {
            return Err(io::Error::other("tasks.toml: cgroups must be below /sys/fs/cgroup"));
        }

        let mut environment = start.environment.clone();
        environment.retain(|(name, _)| VARIABLES.contains(&name.as_str()));
        // Without TLS, an agent takes orders only from its own user and from those named here.
        for (_, users) in environment.iter_mut().filter(|(name, _)| name == LOCAL_USERS) {
            users.push(format!(",{}", self.accounts.default));
        }

        let placement =
            Placement { dir, accounts: Some(self.accounts.clone()), ..start.placement.clone() };
        Ok(Supervisor::take(placement).await?.with_environment(environment))
    }

    /// Publishes the use of the disk, because the node may not look into the agent's folders.
    async fn measure(&self) -> Infallible {
        loop {
            let (dir, begin) = (self.home.dir.clone(), Instant::now());
            // After a failure, the node reports the previous figures.
            spawn_blocking(move || inspect::publish_usage(&dir)).await.ok();
            sleep(SILENCE.max(MEASURE_PAUSE_FACTOR * begin.elapsed())).await;
        }
    }
}
