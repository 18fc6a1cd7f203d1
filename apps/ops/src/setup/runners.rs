//! Installs the units that run the programs of users. They need root to keep those programs from
//! the node's key, and the node itself stays unprivileged.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use synod_cli::exit::Result;
use synod_cli::note;
use synod_cluster::config::Node;
use synod_io::file::{create_new, write_durably};
use synod_tls::address::host;

use super::failed;
use super::home::Home;
use super::launch::Process;
use super::systemd::{UNIT_FOLDERS, install_unit, run};

const AGENT: &str = "synod-agent";
const JOB_WORKER: &str = "synod-job-worker";
/// The first line of the files that `init` and `join` may write again.
const HEADER: &str =
    "# From `synod init` or `synod join`. Remove this line to keep your changes.\n";
/// Distance from a node's client port to the port of its worker for jobs.
const WORKER_PORT_OFFSET: u16 = 500;

/// The units that a machine needs.
#[derive(Default)]
pub(super) struct Runners {
    pub(super) has_agent: bool,
    /// The flags of the worker for jobs, if the machine has one.
    pub(super) job_worker: Option<String>,
}

impl Runners {
    pub(super) fn of_member(home: &Home, node: &Node) -> Self {
        let client = &node.me().client;
        let port = client.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.and_then(|port| port.checked_add(WORKER_PORT_OFFSET)).unwrap_or(0);
        let (cluster, host) = (home.cluster_file(), host(client));
        let host = if host.contains(':') { format!("[{host}]") } else { host.into() };
        let flags = format!(
            "--cluster {} --near {} --host {host} --port {port}",
            cluster.display(),
            node.id
        );
        Self {
            has_agent: node.services.has("tasks"),
            job_worker: node.services.has("jobs").then_some(flags),
        }
    }
}

/// Installs and starts the units. A running node hands its tasks over to the agent's unit.
pub(super) fn start(home: &Home, process: &Process<'_>) -> Result<()> {
    let Runners { has_agent, job_worker } = &process.runners;
    if !has_agent && job_worker.is_none() {
        return Ok(());
    }
    // The units would fail, and take the node's own agent and worker away.
    if let Err(why) = synod_sandbox::isolation::check() {
        note!("This machine cannot isolate apps and jobs, because {why}.");
        return Ok(());
    }

    let prepare = || {
        let mut units = Vec::new();
        if *has_agent {
            prepare_agent(process.data)?;
            units.push(AGENT);
        }
        if let Some(flags) = job_worker
            && prepare_job_worker(home, process.data, flags)?
        {
            units.push(JOB_WORKER);
        }
        io::Result::Ok(units)
    };
    let units = prepare()
        .map_err(|error| failed(format!("cannot prepare the files for systemd: {error}")))?;

    run(Command::new("systemctl").arg("daemon-reload"))?;
    for unit in units {
        run(Command::new("systemctl").args(["enable", unit]))?;
        // The settings may have changed, and tasks outlast the restart.
        run(Command::new("systemctl").args(["restart", unit]))?;
    }
    Ok(())
}

fn prepare_agent(data: &Path) -> io::Result<()> {
    install_unit(AGENT, include_str!("../../synod-agent.service"))?;
    let folder = Path::new(UNIT_FOLDERS[0]).join(format!("{AGENT}.service.d"));
    fs::create_dir_all(&folder)?;
    let dir = data.display().to_string();
    let dir = dir.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
    write_durably(
        &folder.join("dir.conf"),
        format!("[Service]\nEnvironment=\"DIR={dir}\"\n").as_bytes(),
    )
}

/// Replaces the node's own worker with the unit. Returns false if the operator has settings for
/// either, because the unit would ignore or overwrite them.
fn prepare_job_worker(home: &Home, data: &Path, flags: &str) -> io::Result<bool> {
    let (of_node, of_unit) = (data.join("jobs.toml"), home.dir.join("job-worker.conf"));
    let is_edited =
        |path: &Path| fs::read(path).is_ok_and(|text| !text.starts_with(HEADER.as_bytes()));
    if is_edited(&of_node) || is_edited(&of_unit) {
        note!("The worker for jobs keeps your settings in jobs.toml and job-worker.conf.");
        return Ok(false);
    }

    install_unit(JOB_WORKER, include_str!("../../synod-job-worker.service"))?;
    write_durably(&of_unit, format!("{HEADER}OPTIONS={flags}\n").as_bytes())?;
    // The node's user may have put a link there, which only the creation of a new file never follows.
    match create_new(&of_node, 0o644) {
        Ok(mut file) => {
            file.set_permissions(Permissions::from_mode(0o644))?;
            file.write_all(format!("{HEADER}worker = false\n").as_bytes())?;
            file.sync_all()?;
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    Ok(true)
}
