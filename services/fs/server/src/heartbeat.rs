//! A chunk server's heartbeats, and the handling of the leader's answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_fs_client::wire::{DiskSpace, Request, TIMEOUT};
use synod_fs_core::server::primaries;
use synod_fs_namespace::chunks::{Fault, Lease};
use synod_fs_namespace::disks::{DiskAnswer, DiskQuery, Profile, Receipt, Report};
use synod_fs_namespace::{Answer, Error, Heartbeat, Query, Server};
use synod_io::random;
use synod_io::sync::lock;
use synod_tls::{Connector, Tls};
use tokio::time::sleep;

use crate::pace::QUIET_HEARTBEAT;
use crate::server::Node;

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(250);
/// Time after which a disk is not served if the leader keeps rejecting its reports. A killed process of the
/// same disk causes rejections for 1 s.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between the warnings about unanswered heartbeats, whose cause may change.
const WARNING_INTERVAL: Duration = Duration::from_secs(20);

/// The results of a chunk server's last heartbeats.
#[derive(Clone, Default)]
pub(crate) struct Standing {
    /// The time at which the leader last accepted a [`Report`].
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
}

#[derive(Clone)]
pub(crate) enum Rejection {
    Removed,
    /// A process at this address serves the same disk.
    Duplicate(String),
    Unknown,
}

/// The state that one heartbeat hands to the next.
struct Reporter {
    instance: u64,
    /// Raised only in steps, because each change is written to the log.
    capacity_bytes: Option<u64>,
    rejected_since: Option<Instant>,
    /// The time of the last warning, while heartbeats get no answer.
    warned_at: Option<Instant>,
}

impl Node {
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let capacity_bytes = self.config.capacity_bytes;
        let mut reporter = Reporter {
            instance: random::u64(),
            capacity_bytes,
            rejected_since: None,
            warned_at: None,
        };
        loop {
            lock(&self.buffers).expire(self.now());
            self.buffering.expire(Instant::now());
            lock(&self.primaries).expire(self.now());
            // While a directory is unproven, the audit looks for the proof and `doctor` reports it.
            if !self.store.is_unproven()
                && let Err(fault) = self.send_heartbeat(&mut reporter).await
            {
                // Without heartbeats this server counts as down, and its chunks are copied elsewhere.
                let dir = self.config.dir.display();
                tracing::error!(%dir, %fault, "the directory of chunks cannot be written");
                let why = format!("{dir} cannot be written: {fault}");
                self.standing.send_modify(|standing| standing.fault = Some(why));
                sleep(TIMEOUT).await;
            }
            self.pause(HEARTBEAT, QUIET_HEARTBEAT).await;
        }
    }

    /// Fails only if the directory does.
    async fn send_heartbeat(self: &Arc<Self>, reporter: &mut Reporter) -> Result<(), Fault> {
        let measure = self.on_disk(|store| {
            store.watch.timed(|| {
                store.probe()?;
                store.record_founding();
                Ok((store.space.measure()?, store.space.is_full()))
            })
        });
        let (space, is_at_reserve) = measure.await?;
        // A capacity of 0 would drain the server.
        let unreserved =
            space.size_bytes.saturating_sub(self.store.space.reserve.kept_bytes()).max(1);
        // The service's room follows the other services, and the master reports none beyond the capacity.
        let usable = space.available_bytes + self.standing.borrow().used_bytes;
        let measured = unreserved.max(usable.min(space.size_bytes));
        let has_grown = |bytes: &mut u64| measured > bytes.saturating_add(*bytes / 32);
        reporter
            .capacity_bytes
            .take_if(|bytes| self.config.capacity_bytes.is_none() && has_grown(bytes));
        let capacity_bytes = *reporter.capacity_bytes.get_or_insert(measured);
        let available_bytes = self.within_capacity(space).available_bytes;
        self.standing.send_modify(|standing| {
            (standing.capacity_bytes, standing.available_bytes) = (capacity_bytes, available_bytes);
            standing.fault = None;
        });
        // A server that sends no heartbeats gets no new chunks.
        if let Some(master) = self.local_master()
            && (master.members() == 0 || self.is_out_of_service())
        {
            return Ok(());
        }

        let heartbeat = self.heartbeat(is_at_reserve || self.is_at_capacity());
        let profile = Profile::new(self.host(), capacity_bytes);
        let mut report =
            Report::new(self.id, heartbeat, profile, available_bytes, reporter.instance);
        report.revoked = Connector::current().tls().map_or(0, Tls::revoked) as u64;
        let query = Query::Disk(DiskQuery::Report(Box::new(report)));
        let request = Request::Query(query.clone());
        let locally = async { self.local_master()?.query(query).await.ok() };
        let answer = self.ask_master(&request, locally).await;
        reporter.warned_at.take_if(|at| answer.is_ok() || at.elapsed() > WARNING_INTERVAL);
        match answer {
            Ok(answer) => {
                for lease in self.record(answer, reporter) {
                    self.drive(lease, primaries::Input::Repair);
                }
            }
            // A member reports a missing leader by other means.
            Err(error) if reporter.warned_at.is_none() && self.local_master().is_none() => {
                reporter.warned_at = Some(Instant::now());
                tracing::warn!(disk = self.id.0, %error, "the leader gets no heartbeats");
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Updates the standing from the leader's answer, and returns the repairs in it.
    fn record(&self, answer: Result<Answer, Error>, reporter: &mut Reporter) -> Vec<Lease> {
        let rejection = match answer {
            Ok(Answer::Disk(DiskAnswer::Report(receipt))) => {
                let Receipt { repairs, used_bytes, releases, is_removed, .. } = receipt;
                reporter.rejected_since = None;
                self.standing.send_modify(|standing| {
                    standing.accepted_at = Some(Instant::now());
                    standing.leader = self.client.links().master_address();
                    (standing.used_bytes, standing.releases) = (used_bytes, releases);
                    standing.rejection = is_removed.then_some(Rejection::Removed);
                });
                return repairs;
            }
            Ok(Answer::Disk(DiskAnswer::Duplicate(address))) => Rejection::Duplicate(address),
            Err(Error::NotFound) => Rejection::Unknown,
            Ok(_) | Err(_) => return Vec::new(),
        };
        if reporter.rejected_since.get_or_insert_with(Instant::now).elapsed() > REJECTION_TIMEOUT {
            self.standing.send_modify(|standing| standing.rejection = Some(rejection));
        }
        Vec::new()
    }

    /// Whether the chunks have reached a configured capacity. A member that offers no space is
    /// drained instead, and must not make the leader empty the trash.
    pub(crate) fn is_at_capacity(&self) -> bool {
        let used_bytes = self.standing.borrow().used_bytes;
        self.config.capacity_bytes.is_some_and(|bytes| (1..=used_bytes).contains(&bytes))
    }

    /// The part of a file system's `space` that the configured capacity allows.
    pub(crate) fn within_capacity(&self, space: DiskSpace) -> DiskSpace {
        let Some(capacity_bytes) = self.config.capacity_bytes else { return space };
        let unused_bytes = capacity_bytes.saturating_sub(self.standing.borrow().used_bytes);
        DiskSpace {
            size_bytes: capacity_bytes,
            available_bytes: space.available_bytes.min(unused_bytes),
        }
    }

    fn host(&self) -> &str {
        let of_address = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        self.config.host.as_deref().unwrap_or(of_address)
    }

    fn heartbeat(&self, is_full: bool) -> Heartbeat {
        let server = Server {
            address: self.address.clone(),
            rack: self.config.rack.as_deref().unwrap_or(self.host()).into(),
            is_up: true,
            is_full,
            is_alone: self.local_master().is_some_and(|master| master.members() == 1),
        };
        self.store.inventory().heartbeat(server)
    }
}
