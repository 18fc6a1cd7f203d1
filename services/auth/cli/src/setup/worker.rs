//! A storage node or an agent that has joined with a token.
//!
//! `synod join` becomes the worker's own command, which knows nothing of tokens. A small child process
//! keeps the files of its TLS up to date, and dies with it.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use synod_auth_server::folder::Folder;
use synod_auth_server::wire::Directory;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::address::host;
use synod_tls::{Connector, Files, Tls};
use tokio::time::{Instant, sleep};

use super::enrol::{store, verify};
use super::home::{Home, WORKER_FILE, check_same};
use super::join::JoinArgs;
use super::launch::{POLL, Process, Way, is_locked, own_command};
use super::runners::Runners;
use super::{address, failed, refused, task_settings};
use crate::nodes::Nodes;
use crate::token::{Kind, Token};

/// Pause between two updates of the roster and the certificate.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a new worker has to register.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_FILE: &str = "worker.lock";

/// The contents of `worker.toml`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Worker {
    /// The directory of an agent, and of the log.
    dir: PathBuf,
    /// The address of a storage node's first disk. For an agent, only the host counts.
    address: String,
    /// The disks of a storage node.
    disks: Vec<PathBuf>,
    /// Further arguments of `synod fs serve` or `synod tasks agent`.
    #[serde(default)]
    flags: Vec<String>,
}

impl Worker {
    fn read(home: &Home) -> Result<Self> {
        let path = home.dir.join(WORKER_FILE);
        let text = synod_cli::input::read_text(&path)?;
        toml::from_str(&text).map_err(|error| refused(format!("{}: {error}", path.display())))
    }

    fn kind(&self) -> Kind {
        if self.disks.is_empty() { Kind::Agent } else { Kind::Storage }
    }

    fn arguments(&self, home: &Home) -> Vec<String> {
        let text = |path: &Path| path.display().to_string();
        let mut arguments = match self.kind() {
            Kind::Storage => {
                ["fs", "serve", "--listen", &self.address, "--advertise", host(&self.address)]
                    .map(str::to_owned)
                    .to_vec()
            }
            _ => vec!["tasks".into(), "agent".into(), "--dir".into(), text(&self.dir)],
        };
        arguments.extend(self.disks.iter().flat_map(|disk| ["--disk".into(), text(disk)]));
        arguments.extend(["--cluster".into(), text(&home.cluster_file())]);
        arguments.extend(self.flags.iter().cloned());
        arguments
    }

    /// Has the agent give this host to the users of its tasks, unless it has settings of its own.
    fn name_agent(&self) -> std::io::Result<()> {
        let file = self.dir.join("tasks.toml");
        if file.exists() {
            return Ok(());
        }
        fs::create_dir_all(&self.dir)?;
        fs::write(file, format!("[agent]\nhostname = {}\n", toml::Value::from(host(&self.address))))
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
    if let Some((members, token)) = &ticket
        && let Some(cluster) = verify(home, members, token).await?
    {
        let _lock = home.create()?;
        let key = home.folder.make_key().map_err(failed)?.public();
        let welcome = cluster.admit(key, Some(worker.address.clone()), None, None).await?;
        store(home, &welcome)?;
        if !home.is_worker() {
            if worker.kind() == Kind::Agent && args.machine.address.is_some() {
                worker.name_agent().map_err(failed)?;
            }
            if worker.kind() == Kind::Agent {
                task_settings::inherit(
                    &worker.dir,
                    &welcome.task_settings,
                    task_settings::OF_AGENTS,
                )?;
            }
            home.write(WORKER_FILE, &toml::to_string(&worker).map_err(failed)?)?;
        }
    }

    let lock = home.folder.0.join(LOCK_FILE);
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
    let with_port = |typed: &str| address::with_default_port(typed, address::DISK_PORT);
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
        check_same("--address", typed.as_ref(), &worker.address, &file)?;
        check_same("--dir", args.machine.dir.as_ref().map(|_| &home.data), &worker.dir, &file)?;
        check_same("--disk", Some(&disks).filter(|disks| !disks.is_empty()), &worker.disks, &file)?;
        return Ok(worker);
    }

    let (members, token) = ticket.expect("only a token makes a new worker");
    if home.node_file().exists() {
        return Err(refused(format!("{} belongs to a member", home.dir.display())));
    }
    home.check_unused()?;
    let address = typed.map_or_else(|| with_port(&address::towards(members)?), Ok)?;
    let worker = Worker { dir: home.data.clone(), address, disks, flags: Vec::new() };
    match token.kind {
        Kind::Storage if worker.disks.is_empty() => Err(refused("a storage node needs --disk")),
        Kind::Storage => address::check_free([&worker.address]).map(|()| worker),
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
