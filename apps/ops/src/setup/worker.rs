//! A storage node or an agent that has joined with a token.
//!
//! `synod join` becomes the worker's own command, which knows nothing of tokens. A small child process
//! keeps the files of its TLS up to date, and dies with it.

use std::fs::{self, File};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use synod_auth_server::canonical_host;
use synod_auth_server::folder::Folder;
use synod_auth_server::wire::{Directory, Join};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_net::http::{Client, Request, Timeouts};
use synod_rights::trust::{Holder, Roster};
use synod_tls::address::host;
use synod_tls::{Connector, Files, Tls};
use tokio::time::{Instant, sleep};

use super::admission::Verified;
use super::enrol::{admit_machine, store, verify};
use super::home::{Home, WORKER_FILE, check_same};
use super::join::JoinArgs;
use super::launch::{POLL, Process, Way, own_command};
use super::proof::Proof;
use super::runners::Runners;
use super::{address, failed, refused, task_settings};
use synod_auth_cli::nodes::Nodes;
use synod_auth_cli::token::{Kind, Token};
use synod_io::file::is_locked;

/// Pause between two updates of the roster and the certificate.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a new worker has to register.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_FILE: &str = "worker.lock";
/// The host that was last proved for an agent. The roster has only its first one. 0.1.5 wrote no such file.
const HOST_FILE: &str = "host";
/// The first and the last port of tasks, unless an agent's `tasks.toml` has others.
const TASK_PORTS: (u16, u16) = (31_000, 32_000);

/// The contents of `worker.toml`.
#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Worker {
    /// The directory of an agent, and of the log.
    dir: PathBuf,
    /// The address of a storage node's first disk. For an agent, only the host counts.
    address: String,
    /// The local address of a storage node, if it differs.
    listen: Option<IpAddr>,
    disks: Vec<PathBuf>,
    /// Further arguments of `synod fs serve` or `synod tasks agent`.
    #[serde(default)]
    flags: Vec<String>,
}

/// The settings in an agent's `tasks.toml` that decide where others reach it.
#[derive(Default, Deserialize)]
struct AgentSettings {
    hostname: Option<String>,
    ports: Option<(u16, u16)>,
    confirm_port: Option<u16>,
}

impl AgentSettings {
    /// The defaults if the file is invalid, which the agent reports at its start.
    fn read(dir: &Path) -> Self {
        let read = || {
            let mut file: toml::Table =
                fs::read_to_string(dir.join("tasks.toml")).ok()?.parse().ok()?;
            file.remove("agent")?.try_into().ok()
        };
        read().unwrap_or_default()
    }
}

impl Worker {
    fn read(home: &Home) -> Result<Self> {
        let path = home.dir.join(WORKER_FILE);
        let text = synod_cli::input::read_text(&path)?;
        let worker: Self = toml::from_str(&text)
            .map_err(|error| refused(format!("{}: {error}", path.display())))?;
        Ok(Self { address: with_port(&worker.address)?, ..worker })
    }

    fn kind(&self) -> Kind {
        if self.disks.is_empty() { Kind::Agent } else { Kind::Storage }
    }

    fn arguments(&self, home: &Home) -> Vec<String> {
        let text = |path: &Path| path.display().to_string();
        let mut arguments = match self.kind() {
            Kind::Storage => {
                let local = address::listening_at(&self.address, self.listen);
                vec!["fs".into(), "serve".into(), "--listen".into(), local]
            }
            _ => vec!["tasks".into(), "agent".into(), "--dir".into(), text(&self.dir)],
        };
        arguments.extend(["--advertise".into(), host(&self.address).into()]);
        arguments.extend(self.disks.iter().flat_map(|disk| ["--disk".into(), text(disk)]));
        arguments.extend(["--cluster".into(), text(&home.cluster_file())]);
        arguments.extend(self.flags.iter().cloned());
        arguments
    }

    /// Opens the ports that others must reach.
    async fn proof(&self) -> Result<Proof> {
        if self.kind() == Kind::Storage {
            address::check_not_loopback(&self.address, self.listen)?;
            return Proof::of_disks(&self.address, self.listen, self.disks.len()).await;
        }

        // The agent would publish that name, whatever address was proved.
        let settings = AgentSettings::read(&self.dir);
        if let Some(name) = settings.hostname
            && host(&with_port(&name)?) != host(&self.address)
        {
            let file = self.dir.join("tasks.toml");
            return Err(refused(format!(
                "{} has the hostname {name}; delete that line, or give the name in --address",
                file.display()
            )));
        }

        // The agent itself takes the highest port of its tasks.
        let (first, last) = settings.ports.unwrap_or(TASK_PORTS);
        let ports = settings.confirm_port.into_iter().chain((first..=last).rev());
        Proof::of_agent(&self.address, ports).await
    }

    /// Whether the roster has another host for a storage node. Its certificate would not fit.
    fn has_moved_in(&self, roster: &Roster, home: &Home) -> Result<bool> {
        let holder = roster.holders.get(&home.folder.public_key().map_err(failed)?);
        let Some(Holder::Worker { host, .. }) = holder else { return Ok(false) };
        Ok(self.kind() == Kind::Storage && *host != canonical_host(&self.address))
    }

    /// Has the cluster prove the worker's address and record its key, and then writes its file.
    async fn enrol(&self, home: &Home, cluster: Verified, is_running: bool) -> Result<()> {
        let proof = if is_running { Proof::none(&self.address) } else { self.proof().await? };
        let _lock = home.create()?;
        let welcome = admit_machine(home, cluster, proof, Join::default()).await?;
        store(home, &welcome)?;
        if self.kind() == Kind::Agent {
            home.folder.write(HOST_FILE, &canonical_host(&self.address)).map_err(failed)?;
        }
        if self.kind() == Kind::Agent && !home.is_worker() {
            task_settings::inherit(
                &self.dir,
                &welcome.directory.task_settings,
                task_settings::OF_AGENTS,
            )?;
        }

        // A file that stays the same keeps its comments.
        if home.is_worker() && Self::read(home)? == *self {
            return Ok(());
        }
        home.write(WORKER_FILE, &toml::to_string(self).map_err(failed)?)
    }

    /// Whether the cluster has accepted the running worker.
    async fn is_registered(&self, home: &Home) -> bool {
        if self.kind() == Kind::Agent {
            return self.dir.join("agent/founding").exists()
                && is_locked(&home.folder.0.join(LOCK_FILE));
        }
        let Ok(connector) = connector(home, Login::None) else { return false };
        let client = Client::new(connector, Timeouts::new(TIMEOUT, TIMEOUT));
        let answer = client.send(&self.address, &Request::get("/readyz")).await;
        answer.is_ok_and(|answer| answer.status().is_success())
    }
}

pub(super) async fn join(
    args: &JoinArgs,
    home: &Home,
    way: Way,
    ticket: Option<(Vec<String>, Token)>,
) -> Result<Exit> {
    let worker = describe(args, home, ticket.as_ref())?;
    if worker.listen.is_some() && worker.kind() == Kind::Agent {
        return Err(refused("an agent listens at all addresses, so it takes no --listen"));
    }
    let lock = home.folder.0.join(LOCK_FILE);
    let has_moved = has_moved(&worker, home)?;
    if has_moved && is_locked(&lock) {
        return Err(address::still_running());
    }
    let cluster = match &ticket {
        Some((members, token)) => verify(home, members, token).await?,
        None => None,
    };
    match cluster {
        Some(cluster) => worker.enrol(home, cluster, is_locked(&lock)).await?,
        None if has_moved => return Err(address::needs_token()),
        None => {}
    }

    let arguments = ["join", "--foreground", "--config-dir", &home.dir.display().to_string()]
        .map(str::to_owned);
    if way == Way::Foreground && !is_locked(&lock) {
        // A failure is reported by the child, which keeps trying.
        update(home).await.ok();
        let renewing = own_command(&arguments)?
            .arg(format!("--renew-for={}", std::process::id()))
            .process_group(0)
            .spawn();
        renewing.map_err(failed)?;
        return Err(failed(own_command(&worker.arguments(home))?.exec()));
    }

    let runners = Runners { has_agent: worker.kind() == Kind::Agent, job_worker: None };
    let process = Process {
        arguments: arguments.into(),
        data: &worker.dir,
        disks: &worker.disks,
        lock,
        runners,
    };
    let work = async {
        wait_for_registration(&worker, home).await?;
        match (args.machine.json, worker.kind()) {
            (true, kind) => {
                print_json(&json!({ "kind": kind.name(), "host": host(&worker.address) }));
            }
            (false, Kind::Storage) => {
                outln!("This machine is a storage node at {}.", worker.address);
            }
            (false, _) => outln!("This machine is an agent."),
        }
        Ok(())
    };
    process.start(way, home)?.accompany(work, false).await
}

/// Whether the flags, or a change of its file, give another address to a worker that has joined before.
fn has_moved(worker: &Worker, home: &Home) -> Result<bool> {
    if !home.is_worker() {
        return Ok(false);
    }
    let proved = home.folder.read(HOST_FILE).map_err(failed)?;
    if proved.is_some_and(|host| host != canonical_host(&worker.address)) {
        return Ok(true);
    }
    let roster = home.folder.roster().map_err(failed)?.unwrap_or_default();
    Ok(Worker::read(home)? != *worker || worker.has_moved_in(&roster, home)?)
}

fn with_port(typed: &str) -> Result<String> {
    address::with_default_port(typed, address::DISK_PORT)
}

async fn wait_for_registration(worker: &Worker, home: &Home) -> Result<()> {
    let start = Instant::now();
    loop {
        // The worker's own state may date from before a revocation.
        match update(home).await {
            Ok(()) if worker.is_registered(home).await => return Ok(()),
            // A member that lags refuses a new key only briefly.
            Err(failure) if failure.exit == Exit::NotDone && start.elapsed() > TIMEOUT => {
                return Err(failure);
            }
            _ if start.elapsed() > START_TIMEOUT => {
                return Err(Failure::new(
                    Exit::NotDone,
                    "the cluster has not accepted this machine yet",
                ));
            }
            _ => sleep(POLL).await,
        }
    }
}

/// The worker that was set up earlier, or else the one that the flags describe. Changes nothing.
fn describe(args: &JoinArgs, home: &Home, ticket: Option<&(Vec<String>, Token)>) -> Result<Worker> {
    let typed = args.machine.address.as_deref().map(with_port).transpose()?;
    let existing = |disk: &PathBuf| match fs::read_dir(disk).and_then(|_| disk.canonicalize()) {
        Ok(disk) => Ok(disk),
        Err(error) => Err(refused(format!(
            "--disk {}: {error}; mount the disk, or create the directory",
            disk.display()
        ))),
    };
    let disks = args.disks.iter().map(existing).collect::<Result<Vec<_>>>()?;
    if home.is_worker() {
        let (worker, file) = (Worker::read(home)?, home.dir.join(WORKER_FILE));
        check_same(
            "the token's kind",
            ticket.map(|(_, token)| &token.kind),
            &worker.kind(),
            &file,
        )?;
        check_same("--dir", args.machine.dir.as_ref().map(|_| &home.data), &worker.dir, &file)?;
        check_same("--disk", Some(&disks).filter(|disks| !disks.is_empty()), &worker.disks, &file)?;

        // The old `listen` belongs to the old address.
        let listen = args.machine.listen;
        return Ok(match typed.filter(|typed| *typed != worker.address) {
            Some(address) => Worker { address, listen, ..worker },
            None => Worker { listen: listen.or(worker.listen), ..worker },
        });
    }

    let (members, token) = ticket.expect("only a token makes a new worker");
    if home.node_file().exists() {
        return Err(refused(format!("{} belongs to a member", home.dir.display())));
    }
    home.check_unused()?;
    let hostname = AgentSettings::read(&home.data).hostname.filter(|_| token.kind == Kind::Agent);
    let address = match (typed, hostname) {
        (Some(typed), _) => typed,
        (None, Some(name)) => with_port(&name)?,
        (None, None) => with_port(&address::towards(members)?)?,
    };
    let listen = args.machine.listen;
    let worker = Worker { dir: home.data.clone(), address, listen, disks, flags: Vec::new() };
    match token.kind {
        Kind::Storage if worker.disks.is_empty() => Err(refused("a storage node needs --disk")),
        Kind::Storage => Ok(worker),
        _ if worker.disks.is_empty() => Ok(worker),
        _ => Err(refused("--disk needs the token of a storage node")),
    }
}

/// Keeps the files up to date until the worker ends.
pub(super) async fn renew_for(parent: u32, home: &Home) -> Result<Exit> {
    synod_io::process::die_with_parent(parent).map_err(failed)?;
    let lock = File::create(home.folder.0.join(LOCK_FILE)).map_err(failed)?;
    lock.lock().map_err(failed)?;
    let mut has_failed = false;
    loop {
        let outcome = update(home).await;
        if let (Err(failure), false) = (&outcome, has_failed) {
            note!(
                "cannot update this machine's certificate and roster, and will keep trying: {}",
                failure.what
            );
        }
        has_failed = outcome.is_err();
        sleep(INTERVAL).await;
    }
}

#[derive(Clone, Copy)]
enum Login {
    None,
    Certificate,
}

fn connector(home: &Home, login: Login) -> Result<Connector> {
    let files = Folder::settings(&home.folder.0).files();
    let files = match login {
        Login::None => Files::trusting(files.ca),
        Login::Certificate => files,
    };
    Ok(Connector::new(Tls::client(files).map_err(failed)?))
}

async fn update(home: &Home) -> Result<()> {
    let folder = &home.folder;
    let lacks = || failed("the files from `synod join` are incomplete");
    let roster = folder.roster().map_err(failed)?.ok_or_else(lacks)?;
    let mut members = Vec::from_iter(
        folder.cluster().ok_or_else(lacks)?.nodes.into_iter().map(|node| node.client),
    );

    // A member that is cut off would answer with an old roster for ever.
    let first = synod_io::random::u64() as usize % members.len();
    members.rotate_left(first);
    let nodes = Nodes::new(members, TIMEOUT, false);

    // The renewal comes first and needs no login, because the certificate may have expired.
    if folder.is_due(&roster, &roster.authorities.last().ok_or_else(lacks)?.certificate) {
        let key = json!(folder.public_key().map_err(failed)?).to_string();
        let chain: String = connector(home, Login::None)?.scope(nodes.ask("renew", &key)).await?;
        folder.store_certificate(&chain).map_err(failed)?;
    }

    let known = json!((roster.cluster, roster.version)).to_string();
    let route = format!("directory?time_s={}", synod_io::clock::now_s());
    let directory: Directory =
        connector(home, Login::Certificate)?.scope(nodes.ask(&route, &known)).await?;
    if let Some(other) = &directory.roster {
        if other.cluster == roster.cluster && other.version < roster.version {
            return Ok(());
        }
        folder.store_roster(other).map_err(failed)?;
    }
    folder.store_cluster(&directory, Folder::settings(Path::new(""))).map_err(failed)
}
