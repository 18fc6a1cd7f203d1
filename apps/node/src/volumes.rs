//! The reaction of `synod node` to a volume that is missing: it waits, and then starts again.
//!
//! The waiting node holds no lock and no open folder, so a disk can be mounted anywhere, and
//! `synod repair --replaced` can run. It needs no supervisor that would restart it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::interrupt::stop_signal;
use synod_cli::output::cannot_start;
use synod_cli::program::shell_quote;
use synod_cluster::config::Node;
use synod_host::{check_volumes, volumes_of};
use synod_http::rejoin::answer_as_waiting;
use synod_io::task::{next_tick, spawn_blocking};
use synod_runtime::volumes::{MARKER_FILE, VolumeFault};
use synod_runtime::{FaultKind, Founding, Identity};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Ending, founding};

/// Interval between two looks at the volumes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of looks after which a running node takes a volume that still changes for complete.
const MAX_UNSETTLED_LOOKS: usize = 60;

/// The failure of a node that does not wait for `fault` to end.
pub(crate) fn refusal(fault: &VolumeFault) -> Failure {
    match fault.kind() {
        // Operators close a mount point so that nothing is written below it. The shipped unit
        // retries this code, so the node serves once the disk is mounted.
        FaultKind::Inaccessible => {
            Failure::new(Exit::Fatal, format!("{fault}{}", access_advice(fault.path())))
        }
        FaultKind::Absent | FaultKind::Damaged => Failure::new(Exit::Data, fault),
    }
}

/// Refuses a data directory that this process cannot write or create. The error of the first file in
/// it would advise a command for that file alone.
pub(crate) fn check_access(dir: &Path) -> Result<()> {
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let nearest = absolute.ancestors().find(|path| path.symlink_metadata().is_ok());
    let (errno, advice) =
        match (access_advice(dir), nearest.map(|path| access(path, Access::WRITE_OK))) {
            (advice, _) if !advice.is_empty() => (Errno::ACCESS, advice),
            (_, Some(Err(errno))) => {
                (errno, "; mount its disk, and let the node's user write there".into())
            }
            (_, Some(Ok(())) | None) => return Ok(()),
        };

    // The directory may be at or below a bare mount point, or a link to a place there. The exit code
    // is therefore that of a closed volume.
    let what = format!("{} cannot be written: {errno}", dir.display());
    Err(Failure::new(Exit::Fatal, format!("{what}; nothing was changed{advice}")))
}

/// The end of a message, with the command that gives this process access to `path`. Empty if
/// neither an owner nor a mode is in the way.
pub(crate) fn access_advice(path: &Path) -> String {
    let user = rustix::process::geteuid().as_raw();
    let advice = |path: &Path| {
        let found = fs::metadata(path).ok()?;
        let search = if found.is_dir() { Access::EXEC_OK } else { Access::empty() };
        access(path, Access::READ_OK | Access::WRITE_OK | search)
            .err()
            .filter(|errno| *errno == Errno::ACCESS)?;

        // `chown -R` would change only the link itself.
        let target = path.canonicalize().ok().filter(|_| path.is_symlink());
        let path = shell_quote(target.as_deref().unwrap_or(path));
        if found.uid() != user {
            let owner = found.uid();
            return Some(format!(
                "; it belongs to user {owner}; if the node is meant to run as user {user}, run \
                 `chown -R {user} {path}`"
            ));
        }
        Some(format!("; run `chmod -R u+rwX {path}`"))
    };
    advice(path).or_else(|| advice(&path.join(MARKER_FILE))).unwrap_or_default()
}

/// Waits until the node's volumes are back, or it is asked to stop. Meanwhile `listeners` answer
/// with the reason.
pub(crate) async fn wait(config: &Node, listeners: Vec<TcpListener>) -> Result<Ending> {
    let (reason, shown) = watch::channel("it looks for its volumes".to_owned());
    tokio::select! {
        biased;
        signal = stop_signal()? => signal.map(|_| Ending::Stopped),
        () = until_back(config, &reason) => Ok(Ending::Restart),
        Err(error) = answer_as_waiting(listeners, (config.cluster(), config.id()), shown) => {
            Err(cannot_start(&error))
        }
    }
}

/// Whether the whole directory of a node that has run is away.
pub(crate) fn lacks_identity(config: &Node) -> bool {
    matches!(Identity::stored(&config.dir), Ok(None))
}

async fn until_back(config: &Node, shown: &watch::Sender<String>) {
    let mut logged = String::new();
    loop {
        let Some((summary, description)) = obstacle(config) else {
            let paths = volumes_of(config).iter().map(|volume| volume.path().into()).collect();
            if is_settled(paths).await && obstacle(config).is_none() {
                return info!("the node's volumes are back");
            }
            continue;
        };
        if description != logged {
            warn!("the node waits for a volume: {description}");
            shown.send_replace(summary);
            logged = description;
        }
        sleep(INTERVAL).await;
    }
}

/// The reason for waiting, without and with paths.
fn obstacle(config: &Node) -> Option<(String, String)> {
    match check_volumes(config) {
        Err(fault) if fault.kind() == FaultKind::Absent => {
            Some((fault.summary(), fault.to_string()))
        }
        _ if founding::waits_alone(config) => {
            let summary =
                "its data directory is empty; for a new cluster, use `synod node --found`";
            Some((summary.into(), founding::advice(config)))
        }
        // While an operator remounts the disks, all may be away. That is no new node.
        _ if lacks_identity(config) && !Founding::is_requested(&config.dir) => {
            let dir = config.dir.display();
            let description = format!("{dir} is empty or gone; mount it or put it back");
            Some(("its data directory is empty or gone".into(), description))
        }
        // The next start reports any other fault.
        Ok(()) | Err(_) => None,
    }
}

/// Whether the folders keep their size for a while. Half of a copy would look damaged.
async fn is_settled(paths: Vec<PathBuf>) -> bool {
    let compared = spawn_blocking(move || {
        let measure = || Vec::from_iter(paths.iter().map(|path| size(path)));
        let before = measure();
        std::thread::sleep(INTERVAL);
        before == measure()
    });
    compared.await.unwrap_or(false)
}

/// The bytes below `folder`, plus the number of entries.
fn size(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    });
    sizes.map(|bytes| bytes + 1).sum()
}

/// Returns once a service's volume has left the running node and is back. The other services go
/// on meanwhile, but the affected one needs a new start.
pub(crate) async fn until_remounted(config: &Node) {
    let paths = Vec::from_iter(volumes_of(config).of_services().map(|own| own.path().to_owned()));
    if paths.is_empty() {
        return std::future::pending().await;
    }
    let look = async || {
        let paths = paths.clone();
        spawn_blocking(move || Vec::from_iter(paths.iter().map(|path| inode(path))))
            .await
            .unwrap_or_default()
    };

    let directory = inode(&config.dir);
    let first = look().await;
    let path = loop {
        next_tick(INTERVAL).await;
        let now = look().await;
        // On a full disk, a folder may be created only later.
        if let Some(changed) =
            first.iter().zip(&now).position(|(old, new)| old.is_some() && old != new)
        {
            break &paths[changed];
        }
    };

    if let Some((_, description)) = obstacle(config) {
        warn!("a volume has left the running node: {description}");
    }
    let is_back = || path.join(MARKER_FILE).exists() && check_volumes(config).is_ok();
    while !is_back() {
        next_tick(INTERVAL).await;
    }

    // The service may write to the folder again, so the node does not wait for rest for ever.
    for _ in 0..MAX_UNSETTLED_LOOKS {
        if is_settled(vec![path.clone()]).await {
            break;
        }
    }

    // The runtime stops by itself in another directory. A graceful stop would save files into it.
    if inode(&config.dir) != directory {
        return std::future::pending().await;
    }
    info!("{} is back; the node starts again", path.display());
}

fn inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}
