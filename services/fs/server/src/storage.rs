//! A storage node: a process that serves disks, and holds neither a log nor a namespace.
//!
//! Each disk is a chunk server with its own id, port and thread, so it can fail alone or move to
//! another node.
//!
//! | module | job |
//! |---|---|
//! | `disk` | starts and stops one disk, and reports its problems |
//! | `join` | reaches the cluster, and finds or allocates the disk's id |
//! | `pages` | the routes of a disk's port |
//! | `visitor` | asks a member whether a caller may send a request |

mod disk;
mod join;
mod pages;
mod visitor;

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use rustix::fs::Access;
use synod_engine::ClusterId;
use synod_error::ErrorMessage;
use synod_http::StandaloneServer;
use synod_tls::{Mode, PlainAccess, Tls};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::owner::Owner;
use disk::{Disk, Ending};
pub(crate) use visitor::Visitor;

/// Maximum number of disks of one process.
const MAX_DISKS: usize = 256;
/// Maximum length of a host or rack.
const MAX_NAME_BYTES: usize = 255;
/// Time that the disks get to announce their restart and to finish their requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a [`StorageNode`]. Start with the default and change fields as needed.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct StorageOptions {
    /// Addresses of members, as `host:port`.
    pub members: Vec<String>,
    /// The id of the cluster. Without it, the first that answers is taken.
    pub cluster: Option<ClusterId>,
    /// The directory of each disk, and the bytes that it offers. The default capacity is the size
    /// of the directory's file system without the reserve.
    pub disks: Vec<(PathBuf, Option<u64>)>,
    /// The address of the first disk; the others take the following ports. Port 0 gives each a free
    /// port. Default: free ports at the local address from which the cluster is reached.
    pub listen: Option<SocketAddr>,
    /// The host at which others reach the disks. Default: the address that they listen on.
    pub advertise: Option<String>,
    /// The name of the machine, for placement. Default: the advertised host.
    pub host: Option<String>,
    /// The name of the rack, for placement. Default: the host.
    pub rack: Option<String>,
    /// The bytes that each disk leaves free on its file system. Default: 512 MiB.
    pub reserve_bytes: Option<u64>,
    /// The node's certificate. The process's [connector](synod_tls::Connector) must use it too.
    pub tls: Option<Tls>,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The options are invalid. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Options(String),
    /// An address cannot be used. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Address(String),
    /// No disk can be used, for these reasons.
    #[error("no disk can be used: {}", .0.join("\n"))]
    Disks(Vec<String>),
    /// The system has refused a thread.
    #[error("cannot start: {0}")]
    System(io::Error),
}

impl StorageOptions {
    /// Checks the options without looking at the network or at the contents of a disk.
    pub fn check(&self) -> Result<(), StorageError> {
        let invalid = |why: String| Err(StorageError::Options(why));
        if !(1..=MAX_DISKS).contains(&self.disks.len()) {
            return invalid(format!("a storage node has 1 to {MAX_DISKS} disks"));
        }
        if self.members.is_empty() {
            return invalid("no node of the cluster has an HTTP address".into());
        }
        let mut seen = BTreeSet::new();
        for (dir, capacity_bytes) in &self.disks {
            if !seen.insert(fs::canonicalize(dir).unwrap_or_else(|_| dir.clone())) {
                return invalid(format!("the disk {} is given twice", dir.display()));
            }
            if *capacity_bytes == Some(0) {
                return invalid(
                    "a capacity must not be 0; `synod fs disks drain` empties a disk".into(),
                );
            }
        }
        let names =
            [("advertised host", &self.advertise), ("host", &self.host), ("rack", &self.rack)];
        for (what, name) in names {
            if name.as_ref().is_some_and(|name| !(1..=MAX_NAME_BYTES).contains(&name.len())) {
                return invalid(format!("the {what} must have 1 to {MAX_NAME_BYTES} bytes"));
            }
        }
        if self.listen.is_some_and(|first| usize::from(first.port()) + self.disks.len() > 1 << 16) {
            return invalid("each disk needs a port, and the last would be above 65535".into());
        }
        if let Some(Err(why)) = self.listen.map(|first| self.check_listen(first)) {
            return invalid(why.to_string());
        }
        Ok(())
    }

    fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.mode() == Mode::Require)
    }

    /// Refuses an address at which other machines could call without TLS, unless that is allowed.
    fn check_listen(&self, address: SocketAddr) -> Result<(), ErrorMessage> {
        let safe_way = match self.tls {
            Some(_) if self.requires_tls() => return Ok(()),
            Some(_) => "remove --accept-plain",
            None => "set up TLS with `synod init` and `synod join`",
        };
        PlainAccess::current().check_listen(address, safe_way)
    }
}

pub struct StorageNode {
    disks: usize,
    endings: mpsc::UnboundedReceiver<Ending>,
    stopping: watch::Sender<bool>,
}

impl StorageNode {
    /// Checks that `dir` could be a disk, and returns the line of its file `owner` if it has one.
    /// Changes nothing.
    /// The error is a message for the operator, if the directory is missing or cannot be written.
    pub fn inspect(dir: &Path) -> Result<Option<String>, String> {
        let owner = require_writable(dir).and_then(|()| Owner::read(dir));
        let owner = owner.map_err(|error| format!("{}: {error}", dir.display()))?;
        Ok(owner.map(|owner| owner.to_string()))
    }

    /// Starts a thread for each disk. The disks wait for their volumes and for the cluster.
    /// Fails if the options are invalid, or a port is taken.
    pub fn start(options: StorageOptions) -> Result<Self, StorageError> {
        options.check()?;
        let disks = options.disks.len();
        let listen = |index| options.listen.map(|first| listen_after(first, index)).transpose();
        let listeners: Vec<_> = (0..disks).map(listen).collect::<Result<_, _>>()?;
        let http = StandaloneServer::new(options.tls.clone()).map_err(StorageError::System)?;
        let (options, stopping) = (Arc::new(options), watch::Sender::new(false));
        let (ended, endings) = mpsc::unbounded_channel();
        for (index, listener) in listeners.into_iter().enumerate() {
            let disk = Arc::new(Disk::new(options.clone(), index, http.clone()));
            let (stopping, ended) = (stopping.subscribe(), ended.clone());
            let runtime = synod_io::task::runtime();
            let runtime = runtime.map_err(StorageError::System)?;
            if index == 0 {
                let (http, members) = (http.clone(), options.members.clone());
                runtime.spawn(async move { http.follow_revocations(&members).await });
            }
            let run = move || {
                runtime.block_on(disk.run(listener, stopping, &ended));
                // A thread that waits for a broken disk may never return.
                runtime.shutdown_background();
            };
            let thread = thread::Builder::new().name(format!("disk-{index}"));
            thread.spawn(run).map_err(StorageError::System)?;
        }
        Ok(Self { disks, endings, stopping })
    }

    /// Serves until `stop` completes or all disks have ended. Before it stops, it reports to the
    /// master that the disks are restarting, so that their chunks stay.
    /// Fails with [`StorageError::Disks`] if all disks have ended, and not all of them by their removal.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), StorageError> {
        let all_ended = async {
            let mut failures = Vec::new();
            for _ in 0..self.disks {
                match self.endings.recv().await {
                    Some(Ending::Removed) => {}
                    Some(Ending::Failed(why)) => failures.push(why),
                    None => failures.push("the disk's thread has panicked".into()),
                }
            }
            failures
        };
        let failures = tokio::select! {
            failures = all_ended => failures,
            () = stop => Vec::new(),
        };
        self.stopping.send_replace(true);
        // The channel closes when the last thread ends.
        timeout(STOP_TIMEOUT, async { while self.endings.recv().await.is_some() {} }).await.ok();
        if failures.is_empty() { Ok(()) } else { Err(StorageError::Disks(failures)) }
    }
}

/// A missing directory is not created: its disk may not be mounted, and chunks would fill another.
fn require_writable(dir: &Path) -> io::Result<()> {
    let access = |_| Ok(rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK)?);
    fs::read_dir(dir).and_then(access).map_err(|error| {
        io::Error::other(format!("{error}; mount the disk, or create a writable directory"))
    })
}

/// Listens at the `index`th port after `first`, or at a free one.
fn listen_after(mut address: SocketAddr, index: usize) -> Result<TcpListener, StorageError> {
    if address.port() != 0 {
        address.set_port(address.port() + index as u16);
    }
    TcpListener::bind(address)
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .map_err(|error| StorageError::Address(format!("cannot listen at {address}: {error}")))
}
