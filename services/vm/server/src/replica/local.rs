//! The duties of the primary of a machine that runs on one host: it starts its own backup's
//! process, and removes the processes and logs of earlier replicas.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use synod_engine::{Engine, NodeId};
use synod_io::driver::Driver;
use synod_io::process::{Signal, signal};
use synod_vm_core::{Request, Standing, Vm};
use tokio::process::Child;
use tokio::time::Instant;

use crate::mesh::Mesh;
use crate::relay::{Settings, backoff, spawn_local};
use crate::wire::LinkMessage;
use crate::{Home, Ticket, remove_log};

/// Number of failed backups before the guest's start at which the machine gives up.
const MAX_FAILED_STARTS: u32 = 5;
/// Failure timeouts for which a guest outlives a foreground `run`, unless a new relay starts.
const ORPHAN_TIMEOUTS: u32 = 60;

pub(super) struct Local {
    command: Vec<OsString>,
    /// The process of the next backup, until it follows this replica.
    spare: Option<Child>,
    /// Whether `spare` has had a link to this replica.
    was_spare_linked: bool,
    /// Whether this replica may have a former primary or backup to remove.
    has_had_peer: bool,
    /// Number of processes that were started since a backup last caught up.
    starts: u32,
    not_before: Instant,
    orphaned_rounds: u32,
}

fn log_name(id: NodeId) -> String {
    format!("replica-{}.log", id.0)
}

pub(super) fn log_path(home: &Home, id: NodeId) -> PathBuf {
    home.dir.join(log_name(id))
}

impl Local {
    pub(super) fn new(command: Vec<OsString>) -> Self {
        Self {
            command,
            spare: None,
            was_spare_linked: false,
            has_had_peer: true,
            starts: 0,
            not_before: Instant::now(),
            orphaned_rounds: 0,
        }
    }

    /// Does what is due. Only a primary without a follower removes anything, because only that
    /// primary cannot have a successor.
    pub(super) fn maintain(&mut self, mesh: &mut Mesh, driver: &mut Driver<Vm>) {
        let status = driver.engine().view();
        let Standing::Primary { follower, .. } = status.standing else { return };
        if follower.is_some() {
            (self.spare, self.has_had_peer) = (None, true);
            if mesh.report(driver.engine()).backup().is_some() {
                (self.starts, self.not_before) = (0, Instant::now());
            }
            return;
        }
        if std::mem::take(&mut self.has_had_peer) {
            // A suspended process would never end. Its open link shows that the pid is still its own.
            for peer in mesh.linked().filter(|contact| contact.listeners.is_none()) {
                signal(peer.pid, Signal::KILL).ok();
            }
            promote_log(mesh);
        }
        let is_wanted = mesh.welcome.config.replicated && status.log_stop.is_none();
        if !is_wanted || self.has_spare(mesh) || Instant::now() < self.not_before {
            return;
        }
        if self.starts >= MAX_FAILED_STARTS && status.position.entries == 0 {
            return driver.request(Request::Halt("its backups keep exiting".into()));
        }
        remove_other_logs(mesh);
        (self.starts, self.was_spare_linked) = (self.starts + 1, false);
        self.not_before = Instant::now() + backoff(self.starts);
        let ticket = Ticket { key: mesh.key, addresses: vec![mesh.own.address.to_string()] };
        match spawn_local(&self.command, &ticket) {
            Ok(spare) => self.spare = Some(spare),
            Err(error) => mesh.broadcast(&LinkMessage::Warning(error.to_string())),
        }
    }

    /// Whether the last process that was started may still become the backup.
    fn has_spare(&mut self, mesh: &Mesh) -> bool {
        let Some(spare) = &mut self.spare else { return false };
        let is_linked = mesh.linked().any(|contact| Some(contact.pid) == spare.id());
        self.was_spare_linked |= is_linked;
        if self.was_spare_linked && !is_linked {
            spare.start_kill().ok();
        }
        matches!(spare.try_wait(), Ok(None))
    }

    /// Called at each round. Returns whether the guest must end, because its foreground command was
    /// killed and no relay has followed. A suspended command still holds its lock.
    pub(super) fn is_orphaned(&mut self, mesh: &Mesh) -> bool {
        let is_alone = mesh.linked().all(|contact| contact.listeners.is_none())
            && !mesh.home.has_relay()
            && Settings::read(&mesh.home).is_none_or(|settings| settings.owns_guest);
        self.orphaned_rounds = if is_alone { self.orphaned_rounds + 1 } else { 0 };
        self.orphaned_rounds > mesh.rounds(ORPHAN_TIMEOUTS)
    }

    /// Kills a process that is still starting, when the machine has ended.
    pub(super) async fn close(self) {
        if let Some(mut spare) = self.spare {
            spare.kill().await.ok();
        }
    }
}

/// Points the home's log link, which a replay by name reads, to this replica's log.
fn promote_log(mesh: &Mesh) {
    let draft = mesh.home.dir.join("log.new");
    fs::remove_file(&draft).ok();
    symlink(log_name(mesh.own.id), &draft).and_then(|()| fs::rename(draft, mesh.home.log())).ok();
}

/// Removes the logs of all other replicas, provided that the home's link points to this one's.
pub(super) fn remove_other_logs(mesh: &Mesh) {
    let own = log_name(mesh.own.id);
    if !fs::read_link(mesh.home.log()).is_ok_and(|target| target.as_os_str() == &*own) {
        return;
    }
    for entry in fs::read_dir(&mesh.home.dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("replica-") && name.ends_with(".log") && name != own {
            remove_log(&entry.path());
        }
    }
}
