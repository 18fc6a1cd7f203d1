//! The folder of a machine's configuration, and that of its data.

use std::fs::{self, DirBuilder, File};
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{Access, access};
use rustix::process::geteuid;
use synod_auth_server::folder::Folder;
use synod_cli::exit::Result;
use synod_cli::note;
use synod_cli::program::shell_quote;
use synod_cluster::config::Node;
use synod_cluster::directory::Layout;
use synod_cluster::discovery::{self, SYSTEM_HOME, TLS_FOLDER, user_home};
use synod_cluster::layout::CLUSTER_FILE;
use synod_tls::{Connector, Tls};

use super::{failed, refused};

const NODE_FILE: &str = "node.toml";
/// The command line of a storage node or an agent.
pub(super) const WORKER_FILE: &str = "worker.toml";
/// The id of the member that an unfinished `join --replace` was to replace.
pub(super) const REPLACES_FILE: &str = "replaces";
/// The id of the member that the last `join --replace` has replaced.
pub(super) const REPLACED_FILE: &str = "replaced";
/// The data directory in the shipped unit.
const SYSTEM_DATA: &str = "/var/lib/synod";

/// The flags that `init` and `join` share.
#[derive(Args, Debug)]
pub(super) struct MachineArgs {
    /// The address under which others reach this machine. A node's other ports keep their distance from
    /// this one [default: found by itself, with port 7101]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(super) address: Option<String>,
    /// The local address to listen at, if it is not that of --address, as behind NAT. 0.0.0.0 means all
    #[arg(long, value_name = "IP")]
    pub(super) listen: Option<IpAddr>,
    /// The data directory [default: /var/lib/synod for root, otherwise ~/.local/share/synod]
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
    /// The folder for node.toml and the keys [default: /etc/synod for root, otherwise ~/.config/synod]
    #[arg(long, value_name = "DIR")]
    pub(super) config_dir: Option<PathBuf>,
    /// Run in the background, without systemd
    #[arg(long)]
    pub(super) detach: bool,
    /// Run in the foreground [default: if systemd cannot be used]
    #[arg(long, conflicts_with = "detach")]
    pub(super) foreground: bool,
    /// Print JSON, for programs
    #[arg(long)]
    pub(super) json: bool,
}

pub(super) struct Home {
    pub(super) dir: PathBuf,
    /// The data directory for a new configuration.
    pub(super) data: PathBuf,
    pub(super) folder: Folder,
}

fn absolute(path: &Path) -> Result<PathBuf> {
    let path = std::path::absolute(path)
        .map_err(|error| refused(format!("{}: {error}", path.display())))?;
    match path.to_str() {
        Some(_) => Ok(path),
        None => Err(refused(format!("{} is not valid UTF-8", path.display()))),
    }
}

impl Home {
    pub(super) fn of_machine(args: &MachineArgs) -> Result<Self> {
        let is_system = args.config_dir.is_none() && geteuid().is_root();
        let named = if is_system { Some(SYSTEM_HOME.into()) } else { args.config_dir.clone() };
        let mut home = Self::of_user(named.as_deref())?;
        let base =
            std::env::var_os("XDG_DATA_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
        let base = base.or_else(|| Some(std::env::home_dir()?.join(".local/share")));
        match (&args.dir, base) {
            (Some(dir), _) => home.data = absolute(dir)?,
            _ if is_system => home.data = SYSTEM_DATA.into(),
            (None, Some(base)) if named.is_none() => home.data = absolute(&base.join("synod"))?,
            (None, _) => {}
        }
        Ok(home)
    }

    pub(super) fn of_user(named: Option<&Path>) -> Result<Self> {
        let dir = named.map(Path::to_owned).or_else(user_home);
        let dir = absolute(
            &dir.ok_or_else(|| refused("there is no home folder; name one in --config-dir"))?,
        )?;
        Ok(Self { data: dir.join("data"), folder: Folder(dir.join(TLS_FOLDER)), dir })
    }

    /// Creates the folders, and keeps other commands out until the result is dropped.
    pub(super) fn create(&self) -> Result<File> {
        let create = || {
            if !self.dir.exists() {
                fs::create_dir_all(&self.dir)?;
                // The node's user must pass through, whatever root's umask is.
                fs::set_permissions(&self.dir, fs::Permissions::from_mode(0o755))?;
            }
            let lock = File::open(&self.dir)?;
            lock.lock()?;
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder.0).map(|()| lock)
        };
        create().map_err(|error: std::io::Error| {
            failed(format!("cannot use {}: {error}", self.dir.display()))
        })
    }

    pub(super) fn node_file(&self) -> PathBuf {
        self.dir.join(NODE_FILE)
    }

    pub(super) fn cluster_file(&self) -> PathBuf {
        self.folder.0.join(CLUSTER_FILE)
    }

    pub(super) fn is_worker(&self) -> bool {
        self.dir.join(WORKER_FILE).exists()
    }

    /// The node that an earlier command has set up here, if any.
    pub(super) fn node(&self) -> Result<Option<Node>> {
        let file = self.node_file();
        if !file.exists() {
            return Ok(None);
        }
        let node = Node::read(&file)?;
        match Folder::of(&node) {
            Some(folder) if folder.0 == self.folder.0 => Ok(Some(node)),
            _ => Err(refused(format!(
                "{} is not from `synod init` or `synod join`, or its keys are missing; start that node with \
                 `synod node`, or name another --config-dir",
                file.display()
            ))),
        }
    }

    /// Refuses to set up a new machine over the files of another use.
    pub(super) fn check_unused(&self) -> Result<()> {
        if let Some(layout) = Layout::of(&self.data) {
            return Err(refused(format!(
                "{} holds {layout}; move it away, or name another --dir",
                self.data.display()
            )));
        }
        // The node would find this out only after the cluster has given it an id.
        let existing = self.data.ancestors().find(|path| path.exists()).unwrap_or(&self.data);
        if let Err(error) = access(existing.join("."), Access::WRITE_OK) {
            let data = self.data.display();
            return Err(refused(format!("cannot use {data}: {error}; name another --dir")));
        }
        if self.is_worker() || self.folder.0.join(super::connect::LINEAGE_FILE).exists() {
            let dir = self.dir.display();
            return Err(refused(format!(
                "{dir} belongs to a storage node, an agent or `synod connect`; name another --config-dir"
            )));
        }
        Ok(())
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        // Unlike a key, this file stays with its owner, and the node only reads it.
        let path = self.dir.join(name);
        let write = || {
            let old = path.metadata().ok();
            synod_cluster::layout::write_node_file(&path, text)?;
            old.map_or(Ok(()), |old| super::systemd::copy_owner(&old, &path))
        };
        write().map_err(|error| failed(format!("cannot write {}: {error}", path.display())))
    }

    pub(super) fn write_node(&self, node: &Node) -> Result<()> {
        self.write(NODE_FILE, &node.to_toml())
    }

    /// Makes this process a client with the machine's certificate, which the node may be about to renew.
    pub(super) fn log_in(&self) -> Result<()> {
        let tls = Tls::client(Folder::settings(&self.folder.0).files()).map_err(failed)?;
        Connector::new(tls).install();
        Ok(())
    }

    /// Says how commands find the cluster, unless they do so by themselves.
    pub(super) fn note_cluster_file(&self) {
        let file = self.cluster_file();
        let is_named = std::env::var_os("SYNOD_CLUSTER").is_some_and(|name| !name.is_empty());
        if is_named || !discovery::is_default(&file) {
            note!("Commands find this cluster with: export SYNOD_CLUSTER={}", shell_quote(&file));
        }
    }
}

/// Refuses to start a member whose data is gone. Its cluster would not take it back by itself.
pub(super) fn check_data(node: &Node) -> Result<()> {
    // The request of an `init` whose node never started may have expired.
    let first_start = if node.join {
        ""
    } else {
        "; only if the cluster has never run, use `synod node --config FILE --found`"
    };
    Layout::of(&node.dir).map(drop).ok_or_else(|| {
        refused(format!(
            "{} has no data of node {1}; mount the volume, or if the data is lost, run `synod join --replace {1}`{first_start}",
            node.dir.display(),
            node.id
        ))
    })
}

/// Refuses a flag that differs from what an earlier command has written.
pub(super) fn check_same<T: PartialEq>(
    flag: &str,
    given: Option<&T>,
    written: &T,
    file: &Path,
) -> Result<()> {
    match given {
        Some(given) if given != written => Err(refused(format!(
            "this machine is set up already, and {flag} differs from {}; change that file, or leave the flag out",
            file.display()
        ))),
        _ => Ok(()),
    }
}

impl MachineArgs {
    pub(super) fn check_same(&self, home: &Home, node: &Node) -> Result<()> {
        let file = home.node_file();
        check_same("--dir", self.dir.as_ref().map(|_| &home.data), &node.dir, &file)
    }
}
