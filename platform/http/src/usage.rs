//! Reports who uses the node's resources, and makes services give back disk space under pressure.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join;
use synod_engine::NodeId;
use synod_io::size;
use synod_io::task::next_tick;
use synod_lifecycle::{Health, Problem};
use synod_rights::CLUSTER;
use synod_runtime::budget::{Account, Budget, Resource};
use synod_runtime::{Disk, DiskReserve};

use crate::Hosted;
use crate::environment::Environment;

/// Interval between reports of a service's files, and between attempts to reclaim space.
const INTERVAL: Duration = Duration::from_secs(2);
/// With less room than this, a writer could fill the disk within a few intervals.
const SCARCE_BYTES: u64 = 2 << 30;
/// Room below which the disk counts as full. A large write is refused before the room is 0.
const FULL_BYTES: u64 = 16 << 20;
/// The part of a limit from which a node warns.
const WARNING_PERCENT: u64 = 80;

/// Each resource with its name and its unit in metrics.
const RESOURCES: [(Resource, &str, &str); 4] = [
    (Resource::Disk, "disk", "_bytes"),
    (Resource::Memory, "memory", "_bytes"),
    (Resource::Buffers, "buffers", "_bytes"),
    (Resource::Connections, "connections", ""),
];

/// Reads the node's budget. Each account is reported once, by the service that owns it.
pub(crate) struct Usage {
    node: NodeId,
    /// `None` if the first service is outside the memory quota. Nothing is reported then.
    budget: Option<Budget>,
}

impl Usage {
    pub(crate) fn new(node: NodeId, budget: Option<Budget>) -> Self {
        Self { node, budget }
    }

    /// The account of `service`. `None` for a front end, which uses that of another service.
    fn own_account(&self, service: &str) -> Option<Account> {
        let budget = self.budget.as_ref()?;
        Some(budget.account(service)).filter(|account| account.name() == service)
    }

    /// Reports the size of a service's files to the budget, and has it reclaim space while the disk
    /// is full.
    pub(crate) async fn watch_files(&self, hosted: &Hosted, reserve: &DiskReserve, dir: &Path) {
        let report = async {
            let Some(account) = self.own_account(hosted.service.name()) else { return };
            loop {
                account.report_files(hosted.lifecycle.disk_usage().await.used_bytes);
                let is_scarce = account.room(Resource::Disk) < SCARCE_BYTES;
                next_tick(if is_scarce { INTERVAL / 8 } else { INTERVAL }).await;
            }
        };
        let reclaim = async {
            loop {
                next_tick(INTERVAL).await;
                let room = reserve.available(dir);
                if hosted.is_founded() && room.is_ok_and(|bytes| bytes < FULL_BYTES) {
                    hosted.lifecycle.reclaim().await;
                }
            }
        };
        join(report, reclaim).await;
    }

    /// Adds the figures of the service's account.
    pub(crate) fn add_gauges(&self, service: &str, health: &mut Health) {
        let Some(account) = self.own_account(service) else { return };
        let budget = account.budget();
        for (resource, name, unit) in RESOURCES {
            if budget.total(resource) == u64::MAX {
                continue;
            }
            let used = account.used(resource);
            for (figure, help, value) in [
                ("used", "The amount that the service uses.", used),
                (
                    "guaranteed",
                    "The amount that is guaranteed to the service.",
                    account.guaranteed(resource),
                ),
                (
                    "limit",
                    "The amount at which the service would be refused now.",
                    used + account.room(resource),
                ),
            ] {
                health.gauge(&format!("budget_{name}_{figure}{unit}"), help, value);
            }
        }

        if service == CLUSTER {
            health.gauge("budget_log_bytes", "The size of the log's files.", budget.log_bytes());
            health.gauge(
                "budget_held_bytes",
                "Disk space that is held in advance.",
                budget.held_bytes(),
            );
        }
    }

    /// The resources that run out. `disk` is the state that the log has found.
    pub(crate) fn problems(&self, environment: &Environment, disk: Disk) -> Vec<Problem> {
        let Some(account) = self.own_account(CLUSTER) else { return Vec::new() };
        let budget = account.budget();
        let of_disk = self.disk_problem(budget, environment, disk);
        [self.quota_problem(budget), of_disk, self.connections_problem(budget)]
            .into_iter()
            .flatten()
            .collect()
    }

    fn quota_problem(&self, budget: &Budget) -> Option<Problem> {
        let greedy = budget.greediest(Resource::Memory)?;
        let used_bytes = budget.used(Resource::Memory);
        let room_bytes = greedy.room(Resource::Memory);
        if used_bytes < used_bytes.saturating_add(room_bytes) / 100 * WARNING_PERCENT {
            return None;
        }

        let name = greedy.name();
        let what = format!(
            "node {} uses {} of its memory quota of {}, of which {name} has taken {}",
            self.node.0,
            size::format(used_bytes),
            size::format(budget.total(Resource::Memory)),
            size::format(greedy.used(Resource::Memory)),
        );
        let advice = format!(
            "delete data of {name}, or give every node more memory or a higher `memory_quota_bytes`{}",
            propose_shares(&greedy, Resource::Memory)
        );
        Some(match room_bytes {
            0 => Problem::error("memory_quota_full", what + ", and refuses new data", advice),
            _ => Problem::warning("memory_quota_low", what, advice),
        })
    }

    fn disk_problem(
        &self,
        budget: &Budget,
        environment: &Environment,
        disk: Disk,
    ) -> Option<Problem> {
        let (reserve, dir) = environment.disk()?;
        let error = reserve.check(dir, FULL_BYTES).err()?;
        let greedy = budget.greediest(Resource::Disk)?;
        let name = greedy.name();
        let greedy_bytes = greedy.used(Resource::Disk);

        // Deleting helps only if the service holds more than the disk lacks.
        let lacks_inodes = reserve.lacks_inodes(dir);
        let helps = greedy_bytes > FULL_BYTES && !lacks_inodes;
        let node = self.node.0;
        let users = format!(
            "{name} has taken {}, and the log has {}",
            size::format(greedy_bytes),
            size::format(budget.log_bytes())
        );
        let free = match lacks_inodes {
            true => "delete files on that disk, however small, or enlarge it".into(),
            false => format!(
                "free space on that disk until {} more than the states' snapshots are free, or enlarge it",
                size::format(reserve.kept_bytes())
            ),
        };
        Some(match disk {
            // Services stop above the reserve, so something else has taken the space.
            Disk::Low => Problem::error(
                "disk_low",
                format!(
                    "node {node} refuses all writes except deletions and renewals: {error}; {users}"
                ),
                format!("{free}; writes resume by themselves"),
            ),
            Disk::Ample => Problem::warning(
                "disk_full",
                format!("node {node} has no room for more data: {error}; {users}"),
                match helps {
                    true => format!(
                        "delete data of {name}, or enlarge the disk; writes resume by themselves{}",
                        propose_shares(&greedy, Resource::Disk)
                    ),
                    false if lacks_inodes => format!("{free}; writes resume by themselves"),
                    false => {
                        "free space on that disk, or enlarge it; writes resume by themselves".into()
                    }
                },
            ),
        })
    }

    fn connections_problem(&self, budget: &Budget) -> Option<Problem> {
        let resource = Resource::Connections;
        let greedy = budget.greediest(resource).filter(|greedy| greedy.room(resource) == 0)?;
        let name = greedy.name();
        let what = format!(
            "{name} has {} of the {} connections of node {}, and refuses new ones",
            greedy.used(resource),
            budget.total(resource),
            self.node.0,
        );
        let advice = format!(
            "close connections to {name}, or raise LimitNOFILE or `ulimit -n` and restart the node{}",
            propose_shares(&greedy, resource)
        );
        Some(Problem::warning("connections_full", what, advice))
    }
}

/// Advice that guarantees half as much again to each other service that depends on borrowing. Empty
/// if there is none.
fn propose_shares(greedy: &Account, resource: Resource) -> String {
    let budget = greedy.budget();
    let total = budget.total(resource).max(budget.used(resource)).max(1);
    let mut shares = Vec::new();
    let mut left_percent = 75;
    for account in budget.accounts() {
        let wanted = account.used(resource) / 2 * 3;
        let percent = (wanted * 100).div_ceil(total).min(left_percent);
        let is_other = ![greedy.name(), CLUSTER].contains(&account.name());
        if is_other && wanted > account.guaranteed(resource) && percent > 0 {
            left_percent -= percent;
            shares.push(format!("{} = {percent}", account.name()));
        }
    }
    match shares.is_empty() {
        true => String::new(),
        false => format!(
            "; to keep room for the others, set `shares = {{ {} }}` under `[limits]` on every node",
            shares.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_that_has_taken_all_connections_is_reported() {
        let budget = Budget::default();
        budget.set_total(Resource::Connections, 100);
        let usage = Usage::new(NodeId(1), Some(budget.clone()));
        let problems = || usage.problems(&Environment::default(), Disk::Ample);
        assert!(problems().is_empty());

        budget.account("kv").take(Resource::Connections, 100);
        assert!(matches!(&problems()[..], [only] if only.kind == "connections_full"));
    }
}
