//! A supervisor's judgement whether the guest has lost its relay. A new relay breaks all connections of
//! the old one, so only the primary's report counts.

use std::net::SocketAddr;

use crate::control::{Replica, Report};

/// Rounds without a relay after which the first host starts one. Each further host waits this much longer.
const DELAY_ROUNDS: usize = 2;

#[derive(Default)]
pub(super) struct RelayWatch {
    /// Consecutive rounds in which the primary had no relay. A time would include this host's own pauses.
    lost_rounds: usize,
}

impl RelayWatch {
    /// Counts a round. `own` is the report of this host's replica, and `ask` gets that of another member.
    pub(super) async fn observe<F: Future<Output = Option<Report>>>(
        &mut self,
        own: Option<&Report>,
        ask: impl FnOnce(SocketAddr) -> F,
    ) {
        // If the primary has died too, its backup takes over without a relay, and is asked then.
        let is_lost = match own.filter(|own| own.relay.is_none()).and_then(Report::primary) {
            Some(primary) => ask(primary.address).await.as_ref().is_some_and(needs_relay),
            None => false,
        };
        self.lost_rounds = if is_lost { self.lost_rounds + 1 } else { 0 };
    }

    /// Whether the host with this position among all hosts must start a relay.
    pub(super) fn is_due(&self, rank: usize) -> bool {
        self.lost_rounds >= DELAY_ROUNDS * (rank + 1)
    }
}

/// A primary that waits for the arbiter may be cut off, while its successor has the relay. One that reaches its
/// backup has no successor, and serves for as long as the arbiter is down.
fn needs_relay(report: &Report) -> bool {
    let own = report.primary().filter(|primary| primary.id == report.member);
    let serves = |primary: &Replica| !primary.status.is_claiming || report.backup().is_some();
    report.relay.is_none() && own.is_some_and(serves)
}

#[cfg(test)]
mod tests {
    use synod_vm_core::{Metrics, Standing, Status};

    use super::*;
    use crate::Arbiter;

    const RELAY: u64 = 0;
    const PRIMARY: u64 = 1;
    const BACKUP: u64 = 2;
    const SPARE: u64 = 3;

    fn member(id: u64, standing: Standing) -> Replica {
        let address = ([10, 0, 0, id as u8], 7500).into();
        Replica { id, address, pid: 1, status: Status { standing, ..Status::default() } }
    }

    /// The report of the member `id`, which reaches this primary, and maybe the relay.
    fn report(id: u64, primary: Option<u64>, has_relay: bool) -> Report {
        let standing = Standing::Primary { epoch: 0, follower: None, metrics: Metrics::default() };
        Report {
            pid: 1,
            member: id,
            name: String::new(),
            relay: has_relay.then(|| member(RELAY, Standing::Relay)),
            listeners: Vec::new(),
            connections: 0,
            replicas: Vec::from_iter(primary.map(|id| member(id, standing))),
            has_had_primary: true,
            has_own_address: false,
            address: None,
            is_primary_cut_off: false,
            is_backup_cut_off: false,
            run: 1,
            restart_waits_because: None,
            remarks: Vec::new(),
            is_restart: false,
            is_replicated: true,
            is_relay_full: false,
            arbiter: Arbiter::Directory("arbiter".into()),
        }
    }

    impl RelayWatch {
        /// Runs rounds on a spare that reaches no relay, and gets this answer from the primary.
        async fn run(&mut self, rounds: usize, primary: Option<u64>, answer: Option<Report>) {
            for _ in 0..rounds {
                let ask = |address| {
                    assert_eq!(address, member(primary.unwrap(), Standing::Spare).address);
                    std::future::ready(answer.clone())
                };
                self.observe(Some(&report(SPARE, primary, false)), ask).await;
            }
        }
    }

    #[tokio::test]
    async fn a_relay_stays_unless_the_primary_itself_reports_its_loss() {
        let mut claiming = report(PRIMARY, Some(PRIMARY), false);
        claiming.replicas[0].status.is_claiming = true;
        let attended = report(PRIMARY, Some(PRIMARY), true);
        let replaced = report(PRIMARY, Some(BACKUP), false);
        for answer in [Some(attended), Some(claiming), Some(replaced), None] {
            let mut watch = RelayWatch::default();
            watch.run(100, Some(PRIMARY), answer).await;
            assert!(!watch.is_due(0));
        }
    }

    #[tokio::test]
    async fn a_dead_relay_is_replaced_after_a_false_suspicion_while_the_arbiter_is_down() {
        let mut answer = report(PRIMARY, Some(PRIMARY), false);
        answer.replicas[0].status.is_claiming = true;
        answer.replicas.push(member(BACKUP, Standing::Backup));
        let mut watch = RelayWatch::default();
        watch.run(DELAY_ROUNDS, Some(PRIMARY), Some(answer)).await;
        assert!(watch.is_due(0));
    }

    #[tokio::test]
    async fn single_reports_without_a_relay_as_after_a_pause_replace_none() {
        let mut watch = RelayWatch::default();
        for has_relay in [false, true, false, true, false] {
            watch.run(1, Some(PRIMARY), Some(report(PRIMARY, Some(PRIMARY), has_relay))).await;
            assert!(!watch.is_due(0));
        }
    }

    #[tokio::test]
    async fn a_dead_relay_is_replaced_by_one_host_after_another_also_if_the_primary_has_died() {
        for primary in [PRIMARY, BACKUP] {
            let mut watch = RelayWatch::default();
            if primary == BACKUP {
                watch.run(10, None, None).await;
            }
            for rank in 0..3 {
                assert!(!watch.is_due(rank));
                let answer = report(primary, Some(primary), false);
                watch.run(DELAY_ROUNDS, Some(primary), Some(answer)).await;
                assert!(watch.is_due(rank));
            }
        }
    }
}
