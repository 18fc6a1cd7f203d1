//! Sends clients away from a node whose disk hangs, and from a follower that has used up its disk
//! reserve. Their watches would fall silent. A follower whose disk is only low goes on serving.

use std::time::Duration;

use synod_consensus::Role;
use synod_io::task::next_tick;
use synod_kv_core::mvcc::Read;
use synod_kv_server::Consistency;
use synod_runtime::Disk;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::call::Api;
use crate::{Code, Status};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time in which a member must show that it has every committed write.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The methods that operators need at such a member, by the start of their paths.
const OPERATORS: [&str; 2] = ["/etcdserverpb.Maintenance/", "/etcdserverpb.Cluster/"];

/// `Unavailable` makes a client try another member.
pub(crate) const LOW_HERE: Status = Status::constant(
    Code::Unavailable,
    "synod: this member's disk is nearly full (disk_reserve_bytes); use another member",
);

const HUNG_HERE: Status =
    Status::constant(Code::Unavailable, "synod: this member's disk hangs; use another member");

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Hung,
    /// The node lacks committed writes because its disk is full.
    Behind,
}

/// The effect of a node's disk on its clients.
#[derive(Default)]
pub(crate) struct BadDisk {
    fault: watch::Sender<Option<Fault>>,
}

impl BadDisk {
    /// Refuses a call of the method at `path` while the disk has a fault.
    pub(crate) fn check(&self, path: &str) -> Result<(), Status> {
        match *self.fault.borrow() {
            None => Ok(()),
            Some(_) if OPERATORS.iter().any(|start| path.starts_with(start)) => Ok(()),
            Some(Fault::Hung) => Err(HUNG_HERE),
            Some(Fault::Behind) => Err(LOW_HERE),
        }
    }

    /// Waits until [`check`](Self::check) refuses `path`.
    pub(crate) async fn refusal(&self, path: &str) -> Status {
        let mut changes = self.fault.subscribe();
        loop {
            if let Err(status) = self.check(path) {
                return status;
            }
            changes.changed().await.expect("the sender is a field of this value");
        }
    }
}

/// Keeps `api.bad_disk` up to date. Never returns.
pub(crate) async fn follow(api: &Api) {
    loop {
        let status = api.store.status();
        let is_low = status.disk == Disk::Low;

        // If all reserves are used up, nothing is committed, and every member can go on serving reads.
        let is_behind = is_low && status.log.role != Role::Leader && {
            let read = api.store.read(Read::Settings, Consistency::Linearizable);
            !timeout(READ_TIMEOUT, read).await.is_ok_and(|read| read.is_ok())
        };
        let fault = match api.http.is_disk_hung() {
            true => Some(Fault::Hung),
            false => is_behind.then_some(Fault::Behind),
        };
        api.bad_disk.fault.send_if_modified(|old| std::mem::replace(old, fault) != fault);
        next_tick(CHECK_INTERVAL).await;
    }
}
