//! The pool of replica processes on the relay's own machine: started on demand, and cleaned up when
//! they end.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use synod_engine::NodeId;
use synod_io::process::Child;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::wire::TIMEOUT;
use crate::{Error, Home, Result, Ticket, remove_log};

/// The environment variable that passes the ticket to a replica. Arguments would be visible to
/// other users.
pub const TICKET: &str = "SYNOD_VM_TICKET";

/// Starts a replica by this command, which is given `--log FILE`, perhaps `--id N`, and the ticket.
#[must_use]
pub fn launch(command: &[std::ffi::OsString], ticket: &Ticket, log: &std::path::Path) -> Command {
    let mut replica = Command::new(&command[0]);
    replica.args(&command[1..]).arg("--log").arg(log).env(TICKET, ticket.to_string());
    // Ctrl-C is for the relay, which needs its replicas to stop the guest.
    replica.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0).kill_on_drop(true);
    replica
}

/// The delay before the next start, after `failures` consecutive failed replicas.
#[must_use]
pub fn backoff(failures: u32) -> Duration {
    (Duration::from_millis(50) * ((1 << failures.min(10)) - 1)).min(Duration::from_secs(30))
}

pub(super) struct ReplicaPool {
    command: Vec<std::ffi::OsString>,
    ticket: Ticket,
    home: Home,
    size: usize,
    children: BTreeMap<NodeId, Child>,
    /// The replica to whose log the home's link points.
    primary: Option<NodeId>,
    /// Number of replicas that ended since a backup last caught up.
    pub(super) failures: u32,
    not_before: Instant,
}

impl ReplicaPool {
    pub(super) fn new(
        command: Vec<std::ffi::OsString>,
        ticket: Ticket,
        home: Home,
        size: usize,
    ) -> Self {
        let (children, not_before) = (BTreeMap::new(), Instant::now());
        Self { command, ticket, home, size, children, primary: None, failures: 0, not_before }
    }

    fn log(&self, id: NodeId) -> PathBuf {
        self.home.dir.join(format!("replica-{}.log", id.0))
    }

    /// Starts the missing replicas, with ids from `next` on.
    pub(super) fn fill(&mut self, next: &mut NodeId) -> Result<()> {
        let ended =
            self.children.iter_mut().filter_map(|(id, child)| child.try_wait().ok()?.map(|_| *id));
        ended.collect::<Vec<_>>().into_iter().for_each(|id| self.remove(id));
        while self.children.len() < self.size && Instant::now() >= self.not_before {
            let mut replica = launch(&self.command, &self.ticket, &self.log(*next));
            // A replica reports its errors through the relay.
            replica.arg("--id").arg(next.0.to_string()).stderr(Stdio::null());
            let child = Child::spawn(&mut replica).map_err(|error| {
                self.failed();
                Error::Halted(format!("cannot start a replica: {error}"))
            });
            self.children.insert(*next, child?);
            next.0 += 1;
        }
        Ok(())
    }

    fn failed(&mut self) {
        self.not_before = Instant::now() + backoff(self.failures);
        self.failures += 1;
    }

    /// Kills a replica, if it belongs to this pool.
    pub(super) fn remove(&mut self, id: NodeId) {
        if self.children.remove(&id).is_some() {
            self.failed();
            if self.primary != Some(id) {
                remove_log(&self.log(id));
            }
        }
    }

    /// Points the home's log link, which a replay by name reads, to this replica's log.
    pub(super) fn promote(&mut self, id: NodeId) {
        if self.primary != Some(id) && self.children.contains_key(&id) {
            let draft = self.home.dir.join("log.new");
            let name = self.log(id).file_name().map(PathBuf::from).expect("it is a file");
            symlink(name, &draft).and_then(|()| fs::rename(draft, self.home.log())).ok();
            if let Some(old) = self.primary.replace(id) {
                remove_log(&self.log(old));
            }
        }
    }

    /// Kills the other replicas, and waits for the primary, whose link is closed, to write out its
    /// log.
    pub(super) async fn close(mut self) {
        let others = self.children.keys().filter(|id| self.primary != Some(**id));
        for id in others.copied().collect::<Vec<_>>() {
            if let Some(child) = self.children.get_mut(&id) {
                child.kill().await.ok();
            }
            self.remove(id);
        }
        for child in self.children.values_mut() {
            timeout(TIMEOUT, child.wait()).await.ok();
        }
    }
}
