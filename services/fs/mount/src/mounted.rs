//! Mounts the file system, runs the mount's background tasks, and unmounts it.

use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path as LocalPath, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use fuser::{Config, MountOption, SessionACL};
use nix::mount::{MntFlags, umount2};
use synod_fs_client::inode::{Kind, Op};
use synod_fs_client::{Client, Error, Layout, Path, Refusal, Session};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::callers::identify;
use crate::dispatch::{Connected, Fuse};
use crate::handles::Handles;
use crate::mount::Mount;
use crate::nodes::Nodes;
use crate::queue;
use crate::reservation::Reservation;

/// Time allowed for ending the session. After that, the session ends with its timeout.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a hard mount waits for the cluster before it mounts. A wrong path or login is
/// reported within that time, and an election fits into it.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts to connect after that.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The settings of a mount. Start with the default and change fields as needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The directory of the file system that is mounted. Default: `/`.
    pub root: Path,
    /// The source that the table of mounts shows. Default: `synod`.
    pub source: String,
    /// Whether the kernel refuses to run the mount's files as programs.
    pub forbids_programs: bool,
    pub is_read_only: bool,
    /// Whether users other than the mounting one have access, as the modes allow.
    pub allows_others: bool,
    /// Time for which attributes and the names of directories are cached. Default: 1 s.
    pub cache_time: Duration,
    /// Time without contact after which the mount's locks are lost. Default: 30 s.
    pub session_timeout: Duration,
    /// Whether calls wait through an outage. The client's timeout should then be the longest possible.
    pub is_hard: bool,
    /// The replication and chunk size of new files.
    pub layout: Layout,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            root: Path::root(),
            source: "synod".into(),
            forbids_programs: false,
            is_read_only: false,
            allows_others: false,
            cache_time: Duration::from_secs(1),
            session_timeout: Duration::from_secs(30),
            is_hard: false,
            layout: Layout::default(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MountError {
    /// The cluster is unreachable, or refused.
    #[error("{0}")]
    Cluster(Error),
    /// This machine refused.
    #[error("{0}")]
    Local(io::Error),
}

/// A mounted file system. The tokio runtime that mounted it must keep running.
pub struct Mounted {
    mount: Connected,
    directory: PathBuf,
    /// Is closed when the kernel has ended the connection; `None` afterwards.
    ended: Option<oneshot::Receiver<()>>,
    _background: JoinSet<()>,
}

impl Mounted {
    /// Mounts the file system at a local `directory`. A hard mount succeeds even if the cluster does
    /// not answer, and its calls then wait.
    pub async fn new(
        client: &Client,
        directory: &LocalPath,
        options: Options,
    ) -> Result<Self, MountError> {
        let directory = directory.canonicalize().map_err(MountError::Local)?;
        if !directory.is_dir() {
            return Err(MountError::Local(io::ErrorKind::NotADirectory.into()));
        }

        // At boot, the cluster may be down for any time. Waiting here would hold up the logins until
        // systemd gives up, and programs would then write to the disk below the mount point.
        let limit = if options.is_hard { START_TIMEOUT } else { Duration::MAX };
        let mount: Connected = match timeout(limit, connect(client, &options)).await {
            Ok(Ok(mount)) => Arc::new(mount.into()),
            Ok(Err(Error::Unavailable(_))) if options.is_hard => Arc::default(),
            Ok(Err(error)) => return Err(MountError::Cluster(error)),
            Err(_) => Arc::default(),
        };

        let fuse = Fuse::new(mount.clone());
        let session = match fuser::Session::new(fuse, &directory, &config(&options)) {
            Ok(session) => session,
            Err(error) => {
                if let Some(mount) = mount.get() {
                    timeout(END_TIMEOUT, mount.master.session().end()).await.ok();
                }
                return Err(MountError::Local(error));
            }
        };
        let (end, ended) = oneshot::channel();
        let mut background = JoinSet::new();
        let device = identify(&directory).map(|(device, _)| device);
        background.spawn(serve(session, mount.clone(), client.clone(), options, device, end));
        Ok(Self { mount, directory, ended: Some(ended), _background: background })
    }

    /// Whether the cluster has answered since the start. Until then, all calls wait.
    pub fn has_connected(&self) -> bool {
        self.mount.get().is_some()
    }

    /// Waits until another program has unmounted the file system. Cancel safe.
    pub async fn unmounted(&mut self) {
        if let Some(ended) = &mut self.ended {
            ended.await.ok();
            self.ended = None;
        }
    }

    /// Unmounts the file system, even if it is in use, and writes back the buffered changes.
    /// Programs that still have files open get errors once this process has ended.
    /// Fails if the directory is still mounted, or changes are lost.
    pub async fn unmount(self) -> io::Result<()> {
        if let Some(mount) = self.mount.get() {
            mount.writer.stop_buffering();
        }
        let (directory, is_mounted) = (self.directory, self.ended.is_some());
        let detach = move || if is_mounted { detach(&directory) } else { Ok(()) };
        let detached = tokio::task::spawn_blocking(detach).await?;
        let Some(mount) = self.mount.get() else { return detached };

        // A hard mount would wait for ever.
        let limit =
            if mount.options.is_hard { mount.options.session_timeout } else { Duration::MAX };
        let is_complete = timeout(limit, mount.write_back_all()).await == Ok(true);
        timeout(END_TIMEOUT, mount.master.session().end()).await.ok();
        if is_complete { detached } else { Err(io::Error::other("buffered changes are lost")) }
    }
}

/// Answers the kernel's requests once the cluster has answered, and runs the background work.
/// Dropping `end` reports that the kernel has ended the connection.
async fn serve(
    session: fuser::Session<Fuse>,
    connected: Connected,
    client: Client,
    options: Options,
    device: Option<u64>,
    end: oneshot::Sender<()>,
) {
    // If this task is cancelled, `unmount` has detached the mount. A dropped session would unmount
    // the directory again, and so remove a disk that is mounted below.
    let session = ManuallyDrop::new(session);

    // The requests wait in the kernel's queue, where a signal can still kill their callers.
    let mount = match connected.get() {
        Some(mount) => mount,
        None => tokio::select! {
            mount = keep_connecting(&client, &options, session.as_fd()) => connected.get_or_init(|| mount),
            () = queue::disconnection(session.as_fd()) => return,
        },
    };

    mount.callers.set_device(device);
    mount.nodes.attach(session.notifier());
    std::thread::spawn(move || {
        if let Err(error) = ManuallyDrop::into_inner(session).run() {
            tracing::error!(%error, "the connection to the kernel has failed");
        }
        drop(end);
    });
    mount.run_background_work().await;
}

/// Retries after a refusal too, because giving up would uncover the disk below the mount point.
async fn keep_connecting(client: &Client, options: &Options, device: BorrowedFd<'_>) -> Arc<Mount> {
    let mut logged = None;
    loop {
        let error = match connect(client, options).await {
            Ok(mount) => return mount,
            Err(error) => error,
        };
        let reason = error.to_string();
        if logged.as_ref() != Some(&reason) {
            tracing::error!("cannot open {}: {reason}", options.root);
            logged = Some(reason);
        }

        // Only an outage ends by itself. With a wrong path or login, the calls would wait for ever.
        if !matches!(error, Error::Unavailable(_) | Error::Unknown(_))
            && let Err(error) = queue::fail_requests(device)
        {
            tracing::warn!(%error, "the waiting calls cannot be answered");
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn connect(client: &Client, options: &Options) -> Result<Arc<Mount>, Error> {
    let root = client.stat(&options.root).await?;
    if root.kind != Kind::Directory {
        return Err(Refusal::NotADirectory.into());
    }
    let handles = Arc::new(Handles::default());
    let listed = handles.clone();
    let list = move || listed.open_files();
    let session = Session::begin_with_files(client, options.session_timeout, list).await?;
    if options.is_hard {
        session.outlast_outages();
    }

    let nodes = Arc::new(Nodes::new(root));
    // A user with rights to one folder is denied this, and works without reservations.
    let may_reserve = !options.is_read_only && client.perform(Op::Release).await.is_ok();
    let reservation = Arc::new(Reservation::new(may_reserve));
    Ok(Arc::new(Mount::new(options.clone(), session, handles, nodes, reservation)))
}

fn config(options: &Options) -> Config {
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName(options.source.clone()),
        MountOption::Subtype("synod".into()),
        MountOption::DefaultPermissions,
        MountOption::NoAtime,
        // Any client of the cluster can make devices and setuid programs.
        MountOption::NoDev,
        MountOption::NoSuid,
        if options.is_read_only { MountOption::RO } else { MountOption::RW },
    ];
    config.mount_options.extend(options.forbids_programs.then_some(MountOption::NoExec));
    config.acl = if options.allows_others { SessionACL::All } else { SessionACL::Owner };
    config
}

/// Takes the mount out of the tree of directories, without waiting for its users.
fn detach(directory: &LocalPath) -> io::Result<()> {
    match umount2(directory, MntFlags::MNT_DETACH) {
        Err(nix::errno::Errno::EPERM) => {}
        // Another program has detached the mount already.
        Err(nix::errno::Errno::EINVAL) => return Ok(()),
        result => return Ok(result?),
    }
    let run = |program| Command::new(program).args(["-u", "-z", "--"]).arg(directory).output();
    let output = run("fusermount3").or_else(|_| run("fusermount"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim_end())),
    }
}
