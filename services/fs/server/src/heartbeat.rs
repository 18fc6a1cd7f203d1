//! A chunk server's heartbeats, and the handling of the leader's answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_fs_client::wire::{DiskSpace, Request, TIMEOUT};
use synod_fs_namespace::chunks::Fault;
use synod_fs_namespace::disks::{DiskQuery, Profile, Report};
use synod_fs_namespace::{Heartbeat, Query, Server};
use synod_io::random;
use synod_tls::{Connector, Tls};
use tokio::time::sleep;

use crate::pace::QUIET_HEARTBEAT;
use crate::server::Node;

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(250);
/// Interval between the warnings about unanswered heartbeats, whose cause may change.
const WARNING_INTERVAL: Duration = Duration::from_secs(20);

/// The state that one heartbeat hands to the next.
struct Reporter {
    instance: u64,
    /// The time of the last warning, while heartbeats get no answer.
    warned_at: Option<Instant>,
}

impl Node {
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut reporter = Reporter { instance: random::u64(), warned_at: None };
        loop {
            self.pushes.expire();
            self.rounds.expire();
            // While a directory is unproven, the audit looks for the proof and `doctor` reports it.
            if !self.disk.store().is_unproven()
                && let Err(fault) = self.send_heartbeat(&mut reporter).await
            {
                // Without heartbeats this server counts as down, and its chunks are copied elsewhere.
                let dir = self.config.dir.display();
                tracing::error!(%dir, %fault, "the directory of chunks cannot be written");
                self.standing.record_fault(format!("{dir} cannot be written: {fault}"));
                sleep(TIMEOUT).await;
            }
            self.master.pause(HEARTBEAT, QUIET_HEARTBEAT).await;
        }
    }

    /// Fails only if the directory does.
    async fn send_heartbeat(&self, reporter: &mut Reporter) -> Result<(), Fault> {
        let measure = self.disk.run(|store| {
            store.watch.timed(|| {
                store.probe()?;
                store.record_founding();
                Ok((store.space.measure()?, store.space.is_full()))
            })
        });
        let (space, is_at_reserve) = measure.await?;
        let reserve_bytes = self.disk.store().space.reserve.kept_bytes();
        let DiskSpace { size_bytes: capacity_bytes, available_bytes } =
            self.standing.record_space(space, reserve_bytes);
        // A server that sends no heartbeats gets no new chunks.
        if let Some(master) = self.master.local()
            && (master.members() == 0 || self.master.is_out_of_service())
        {
            return Ok(());
        }

        let heartbeat = self.heartbeat(is_at_reserve || self.standing.is_at_capacity());
        let profile = Profile::new(self.host(), capacity_bytes);
        let mut report =
            Report::new(self.id, heartbeat, profile, available_bytes, reporter.instance);
        report.revoked = Connector::current().tls().map_or(0, Tls::revoked) as u64;
        let query = Query::Disk(DiskQuery::Report(Box::new(report)));
        let request = Request::Query(query.clone());
        let locally = async { self.master.local()?.query(query).await.ok() };
        let answer = self.master.ask(&request, locally).await;
        reporter.warned_at.take_if(|at| answer.is_ok() || at.elapsed() > WARNING_INTERVAL);
        match answer {
            Ok(answer) => {
                let leader = self.client.links().master_address();
                for lease in self.standing.record_answer(answer, leader, Instant::now()) {
                    self.rounds.repair(lease);
                }
            }
            // A member reports a missing leader by other means.
            Err(error) if reporter.warned_at.is_none() && self.master.local().is_none() => {
                reporter.warned_at = Some(Instant::now());
                tracing::warn!(disk = self.id.0, %error, "the leader gets no heartbeats");
            }
            Err(_) => {}
        }
        Ok(())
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
            is_alone: self.master.local().is_some_and(|master| master.members() == 1),
        };
        self.disk.store().inventory().heartbeat(server)
    }
}
