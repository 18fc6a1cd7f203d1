//! A chunk server's space, and its standing with the leader.

use std::time::{Duration, Instant};

use synod_fs_client::wire::DiskSpace;
use synod_fs_namespace::chunks::Lease;
use synod_fs_namespace::disks::{DiskAnswer, Receipt};
use synod_fs_namespace::{Answer, Error};
use tokio::sync::watch;

/// Time after which a disk is not served if the leader keeps rejecting its reports. A killed process of the
/// same disk causes rejections for 1 s.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The results of a chunk server's last heartbeats.
#[derive(Clone, Default)]
pub(crate) struct Standing {
    /// The time at which the leader last accepted a report.
    pub(crate) accepted_at: Option<Instant>,
    /// The address of that leader.
    pub(crate) leader: Option<String>,
    /// The bytes offered for chunks, as measured or configured.
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) available_bytes: u64,
    /// See [`Receipt::releases`].
    pub(crate) releases: u64,
    /// The reason why the directory cannot be used.
    pub(crate) fault: Option<String>,
    /// The reason why a disk must not be served.
    pub(crate) rejection: Option<Rejection>,
    rejected_since: Option<Instant>,
}

#[derive(Clone)]
pub(crate) enum Rejection {
    Removed,
    /// A process at this address serves the same disk.
    Duplicate(String),
    Unknown,
}

/// The current [`Standing`], which only the results of heartbeats change.
///
/// - A configured capacity is never exceeded. A measured one is never 0, and only rises.
/// - A rejection shows only after it has lasted, and ends with the next accepted report.
pub(crate) struct SharedStanding {
    configured_bytes: Option<u64>,
    current: watch::Sender<Standing>,
}

impl SharedStanding {
    pub(crate) fn new(configured_bytes: Option<u64>) -> Self {
        Self { configured_bytes, current: watch::Sender::default() }
    }

    pub(crate) fn get(&self) -> watch::Ref<'_, Standing> {
        self.current.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Standing> {
        self.current.subscribe()
    }

    pub(crate) fn record_fault(&self, why: String) {
        self.current.send_modify(|standing| standing.fault = Some(why));
    }

    /// Records the `space` of a directory that works. Returns the part that is offered for chunks.
    pub(crate) fn record_space(&self, space: DiskSpace, reserve_bytes: u64) -> DiskSpace {
        let Standing { capacity_bytes: before, used_bytes, .. } = *self.get();
        // A capacity of 0 would drain the server.
        let unreserved = space.size_bytes.saturating_sub(reserve_bytes).max(1);
        // The service's room follows the other services, and the master reports none beyond the capacity.
        let usable = space.available_bytes + used_bytes;
        let measured = unreserved.max(usable.min(space.size_bytes));
        // The capacity rises only in steps, because each change is written to the log.
        let has_grown = measured > before.saturating_add(before / 32);
        let size_bytes = self.configured_bytes.unwrap_or(if has_grown { measured } else { before });

        let available_bytes = self.within_capacity(space).available_bytes;
        self.current.send_modify(|standing| {
            (standing.capacity_bytes, standing.available_bytes) = (size_bytes, available_bytes);
            standing.fault = None;
        });
        DiskSpace { size_bytes, available_bytes }
    }

    /// Records the answer of the `leader` to a report, and returns the repairs in it.
    pub(crate) fn record_answer(
        &self,
        answer: Result<Answer, Error>,
        leader: Option<String>,
        now: Instant,
    ) -> Vec<Lease> {
        let rejection = match answer {
            Ok(Answer::Disk(DiskAnswer::Report(receipt))) => {
                let Receipt { repairs, used_bytes, releases, is_removed, .. } = receipt;
                self.current.send_modify(|standing| {
                    (standing.accepted_at, standing.leader) = (Some(now), leader);
                    (standing.used_bytes, standing.releases) = (used_bytes, releases);
                    standing.rejection = is_removed.then_some(Rejection::Removed);
                    standing.rejected_since = None;
                });
                return repairs;
            }
            Ok(Answer::Disk(DiskAnswer::Duplicate(address))) => Rejection::Duplicate(address),
            Err(Error::NotFound) => Rejection::Unknown,
            Ok(_) | Err(_) => return Vec::new(),
        };
        self.current.send_if_modified(|standing| {
            let has_lasted = now - *standing.rejected_since.get_or_insert(now) > REJECTION_TIMEOUT;
            if has_lasted {
                standing.rejection = Some(rejection);
            }
            has_lasted
        });
        Vec::new()
    }

    /// Whether the chunks have reached a configured capacity. A member that offers no space is
    /// drained instead, and must not make the leader empty the trash.
    pub(crate) fn is_at_capacity(&self) -> bool {
        let used_bytes = self.get().used_bytes;
        self.configured_bytes.is_some_and(|bytes| (1..=used_bytes).contains(&bytes))
    }

    /// The part of a file system's `space` that the configured capacity allows.
    pub(crate) fn within_capacity(&self, space: DiskSpace) -> DiskSpace {
        let Some(size_bytes) = self.configured_bytes else { return space };
        let unused_bytes = size_bytes.saturating_sub(self.get().used_bytes);
        DiskSpace { size_bytes, available_bytes: space.available_bytes.min(unused_bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measured_capacity_rises_in_steps_and_a_configured_one_stays() {
        let space = |size_bytes| DiskSpace { size_bytes, available_bytes: 0 };
        let offers = |configured_bytes| {
            let standing = SharedStanding::new(configured_bytes);
            [50, 1_100, 1_120, 600, 1_200]
                .map(|size| standing.record_space(space(size), 100).size_bytes)
        };
        assert_eq!(offers(None), [1, 1_000, 1_000, 1_000, 1_100]);
        assert_eq!(offers(Some(70)), [70; 5]);
    }

    #[test]
    fn a_rejection_shows_only_after_it_has_lasted() {
        let (standing, start) = (SharedStanding::new(None), Instant::now());
        let is_rejected = |answer, seconds| {
            standing.record_answer(answer, None, start + Duration::from_secs(seconds));
            standing.get().rejection.is_some()
        };
        assert!(!is_rejected(Err(Error::NotFound), 0));
        assert!(is_rejected(Err(Error::NotFound), 6));
        assert!(!is_rejected(Ok(Answer::Disk(DiskAnswer::Report(Receipt::default()))), 7));
        assert!(!is_rejected(Err(Error::NotFound), 8));
    }
}
