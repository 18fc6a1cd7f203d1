//! The leader's duties: the timer, and the queries that only the leader answers.
//!
//! `monitor` tracks the servers, `repairs` schedules the movement of chunks, and `planner` chooses
//! their servers.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallMap};
use synod_replica::{Duties, Orders};

use crate::chunks::Lease;
use crate::disks::{DiskAnswer, DiskQuery};
use crate::monitor::Monitor;
use crate::repairs::Repairs;
use crate::{
    Answer, Command, Done, Duty, Entry, Error, Heartbeat, Namespace, PAGE, Query, Response,
};

/// Interval of the maintenance timer.
const INTERVAL_MS: u64 = 250;
/// Interval between [`Duty::Tick`]s, while a lease or the trash can expire.
const TICK_MS: u64 = 2_000;

/// The duties of the master's leader.
#[derive(Default)]
pub struct Maintenance {
    monitor: Monitor,
    repairs: Repairs,
    /// Leases of repairs, by their primary. Each goes out with the answer to its next heartbeat.
    unsent: SmallMap<NodeId, Vec<Lease>>,
}

fn entry(epoch: Epoch, duty: Duty) -> Bytes {
    Entry { now_ms: 0, command: Command::Duty(epoch, duty) }.encode()
}

fn propose(orders: &mut Orders<()>, duties: Vec<Duty>) {
    for duty in duties {
        orders.propose(entry(orders.epoch(), duty));
    }
}

impl Duties<Namespace> for Maintenance {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(entry(epoch, Duty::Begin))
    }

    fn has_begun(state: &Namespace, epoch: Epoch) -> bool {
        state.context.epoch() == epoch
    }

    fn start(_: &Namespace, orders: &mut Orders<()>) -> Self {
        orders.set_timer((), Duration::from_millis(INTERVAL_MS));
        Self::default()
    }

    fn applied(&mut self, response: &Response, _: &mut Orders<()>) {
        match response {
            Ok(Done::Committed(handle)) => self.repairs.committed(*handle),
            Ok(Done::Moved(handle)) => self.repairs.moved(*handle, self.monitor.reports.now_ms),
            Ok(Done::Repairing(lease)) => {
                let Some(primary) = lease.chain.first() else { return };
                let unsent = self.unsent.entry(*primary).or_default();
                if unsent.len() < PAGE {
                    // Among equally near holders, a fetch reads one whose bandwidth was charged.
                    let mut lease = Lease::clone(lease);
                    lease.base.holders.sort_by_key(|id| !lease.chain.contains(id));
                    unsent.push(lease);
                }
            }
            _ => {}
        }
    }

    fn fired(&mut self, state: &Namespace, (): (), orders: &mut Orders<()>) {
        orders.set_timer((), Duration::from_millis(INTERVAL_MS));
        self.monitor.reports.now_ms += INTERVAL_MS;
        let (policy, mut duties) = (state.policy, Vec::new());
        self.monitor.tick(state, &mut duties);
        // By the time that a server returns, other chains may be better.
        self.unsent.retain(|id, _| state.servers.is_up(*id));
        if self.monitor.reports.now_ms.is_multiple_of(TICK_MS) && state.has_expiring() {
            let trash_ms = state.shortened_trash_ms().unwrap_or(u64::MAX).min(policy.trash_ms);
            duties.push(Duty::Tick { elapsed_ms: TICK_MS, trash_ms });
        }
        // Repairs wait for the first roster, which may show that a silent server is restarting.
        if self.monitor.has_roster() {
            let allowance_bytes = policy.repair_bytes_per_s / (1_000 / INTERVAL_MS);
            let chains = self.repairs.tick(state, &self.monitor.reports, allowance_bytes);
            duties.extend(chains.into_iter().map(|(handle, chain)| Duty::Repair(handle, chain)));
        }
        propose(orders, duties);
    }

    fn asked(
        &mut self,
        state: &Namespace,
        query: &Query,
        orders: &mut Orders<()>,
    ) -> Option<Result<Answer, Error>> {
        let mut duties = Vec::new();
        let answer = match query {
            Query::Repairs(id, heartbeat) => {
                self.monitor.receive_heartbeat(state, *id, heartbeat, &mut duties);
                Ok(Answer::Repairs(self.exchange_repairs(*id, heartbeat)))
            }
            Query::Disk(DiskQuery::Report(report)) => {
                let mut answer = self.monitor.receive_report(state, report, &mut duties);
                if let Ok(DiskAnswer::Report(receipt)) = &mut answer {
                    receipt.repairs = self.exchange_repairs(report.id, &report.heartbeat);
                }
                answer.map(Answer::Disk)
            }
            Query::Roster(roster) => {
                self.monitor.receive_roster(state, roster, &mut duties);
                Ok(Answer::Roster)
            }
            Query::Health => Ok(Answer::Health(state.health(&self.monitor.reports))),
            Query::Reports if self.monitor.has_roster() => {
                self.monitor.merge_disks(state);
                Ok(Answer::Reports(self.monitor.reports.clone()))
            }
            Query::Disk(DiskQuery::Space) if self.monitor.has_roster() => {
                self.monitor.merge_disks(state);
                Ok(Answer::Disk(DiskAnswer::Space(self.monitor.space(state))))
            }
            _ => return None,
        };
        propose(orders, duties);
        Some(answer)
    }
}

impl Maintenance {
    /// Notes the damage that a server reports, and returns the repairs that it is to lead.
    fn exchange_repairs(&mut self, id: NodeId, heartbeat: &Heartbeat) -> Vec<Lease> {
        if self.monitor.has_roster() {
            self.repairs.suspect(heartbeat.damaged.iter().take(PAGE).copied());
        }
        self.unsent.remove(&id).unwrap_or_default()
    }
}
