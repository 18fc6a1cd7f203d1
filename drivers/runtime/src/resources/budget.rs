//! The one owner of a node's disk, memory, buffers and connections.
//!
//! Each service has an [`Account`] with a guaranteed share of every [`Resource`], and may borrow what
//! is not guaranteed to another. The greediest one stops a margin earlier than the others. A service
//! that has outgrown its guarantee therefore still has room when a greedy one is refused.
//!
//! The budget only counts. Its users ask for the [room](Account::room) before they take, and refuse
//! or wait in their own protocol. This module is for synod's own crates, and is not stable.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, RwLock};

use synod_engine::{GroupId, NodeId};
use synod_io::sync::{lock, read, write};

use super::pressure::Pressure;
use super::space::Space;
use crate::NodeConfig;

/// The account of the node itself: operators, probes, the console and backups.
const CLUSTER: &str = "cluster";

/// The total of a resource that has no limit.
const UNLIMITED: u64 = u64::MAX;

/// Something that the services of a node share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    /// Bytes of a service's files, its snapshot and its next snapshot.
    Disk,
    /// Bytes of replicated state.
    Memory,
    /// Bytes of requests, responses and watches.
    Buffers,
    /// Connections of clients.
    Connections,
}

/// The settings of a budget.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The guaranteed percentage of every resource, by service. Other services get the default.
    pub shares: BTreeMap<String, u8>,
    /// The service whose account a front end uses, by front end.
    pub front_ends: BTreeMap<String, String>,
    /// The size of the node's file system.
    pub disk_bytes: u64,
    /// The size at which the log is trimmed while the states are small and the disk has room.
    pub log_bytes: u64,
    /// The least that a group can still write once its snapshot is due, if that is known.
    pub snapshot_room_bytes: Option<u64>,
}

/// The resources of one node. Clones refer to the same budget. The default has no limits.
#[derive(Clone, Debug, Default)]
pub struct Budget(Arc<Ledger>);

#[derive(Debug)]
struct Ledger {
    plan: Plan,
    /// By resource. That of the disk excludes the services' files, whose sizes are reported late.
    totals: [AtomicU64; 4],
    accounts: RwLock<Vec<Arc<Usage>>>,
    /// `None` unless the budget has a plan.
    space: Option<Space>,
    pressure: Pressure,
}

/// One service's part of a [`Budget`]. Clones refer to the same account.
#[derive(Clone, Debug)]
pub struct Account {
    budget: Budget,
    usage: Arc<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    name: String,
    share_percent: Option<u8>,
    /// By resource. That of the disk has only the files.
    used: [AtomicU64; 4],
    /// By resource, the use at the last time when every service had ample room.
    baseline: [AtomicU64; 4],
    /// State that is in snapshots, but outside the memory quota.
    history_bytes: AtomicU64,
    stores_files: AtomicBool,
    snapshot: Mutex<LastSnapshot>,
}

/// The newest snapshot of a service.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastSnapshot {
    /// `None` if the service has no log.
    pub(crate) group: Option<GroupId>,
    pub(crate) size_bytes: u64,
    /// The state that the snapshot holds.
    pub(crate) state: StateSize,
}

/// The memory of everything that a snapshot holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StateSize {
    pub(crate) data_bytes: u64,
    pub(crate) history_bytes: u64,
}

impl StateSize {
    pub(crate) fn bytes(self) -> u64 {
        self.data_bytes + self.history_bytes
    }
}

impl Default for Ledger {
    fn default() -> Self {
        Self {
            plan: Plan::default(),
            totals: [UNLIMITED; 4].map(AtomicU64::new),
            accounts: RwLock::default(),
            space: None,
            pressure: Pressure::default(),
        }
    }
}

impl NodeConfig {
    /// Gives the node a budget. Set its directory, limits and `free_space` first.
    pub fn with_budget(mut self, plan: Plan) -> Self {
        let space = Some(Space::new(&self, &plan));
        self.free_space.budget =
            Some(Budget(Arc::new(Ledger { plan, space, ..Ledger::default() })));
        self
    }

    pub fn budget(&self) -> Option<&Budget> {
        self.free_space.budget.as_ref()
    }
}

impl Budget {
    /// The account of `service`, which is opened if it is new.
    pub fn account(&self, service: &str) -> Account {
        let Plan { shares, front_ends, .. } = &self.0.plan;
        let name = front_ends.get(service).map_or(service, String::as_str);
        let mut accounts = write(&self.0.accounts);
        let usage =
            accounts.iter().find(|usage| usage.name == name).cloned().unwrap_or_else(|| {
                let share_percent = shares.get(name).copied();
                let usage =
                    Arc::new(Usage { name: name.into(), share_percent, ..Usage::default() });
                accounts.push(usage.clone());
                usage
            });
        Account { budget: self.clone(), usage }
    }

    /// The account of the node itself.
    pub(crate) fn own_account(&self) -> Account {
        self.account(CLUSTER)
    }

    /// All accounts, in the order in which they were opened.
    pub fn accounts(&self) -> Vec<Account> {
        let account = |usage: &Arc<Usage>| Account { budget: self.clone(), usage: usage.clone() };
        read(&self.0.accounts).iter().map(account).collect()
    }

    /// Sets the amount of `resource` that the services share.
    pub fn set_total(&self, resource: Resource, total: u64) {
        self.0.totals[resource as usize].store(total, Relaxed);
    }

    /// The amount of `resource` that the services share. `u64::MAX` if there is no limit.
    pub fn total(&self, resource: Resource) -> u64 {
        self.0.total(&read(&self.0.accounts), resource)
    }

    pub(crate) fn snapshot_room_bytes(&self) -> u64 {
        self.0.plan.snapshot_room_bytes.unwrap_or(u64::MAX)
    }

    pub fn used(&self, resource: Resource) -> u64 {
        read(&self.0.accounts).iter().map(|usage| usage.used(resource)).sum()
    }

    /// The service that is refused first when `resource` runs out.
    pub fn greediest(&self, resource: Resource) -> Option<Account> {
        let margin = self.0.margin(resource, self.total(resource));
        let is_user =
            |account: &Account| resource == Resource::Connections || account.name() != CLUSTER;
        let users = self.accounts().into_iter().filter(is_user);
        users.max_by_key(|account| account.usage.greed(resource, margin))
    }

    /// Records the current use of the resources that are ample. Greed is growth beyond it.
    pub(crate) fn update_baselines(&self) {
        // Buffers are held too briefly for that, so their largest user is the greediest.
        for resource in [Resource::Disk, Resource::Memory, Resource::Connections] {
            let margin = self.0.margin(resource, self.total(resource));
            if self.greediest(resource).is_some_and(|first| first.room(resource) > 2 * margin) {
                for usage in read(&self.0.accounts).iter() {
                    usage.baseline[resource as usize].store(usage.used(resource), Relaxed);
                }
            }
        }
    }

    /// Forgets the baselines, because a state was loaded and did not grow.
    pub(crate) fn forget_baselines(&self) {
        for usage in read(&self.0.accounts).iter() {
            usage.baseline.iter().for_each(|baseline| baseline.store(0, Relaxed));
        }
    }

    /// The size of the log's files.
    pub fn log_bytes(&self) -> u64 {
        self.0.pressure.log_bytes.load(Relaxed)
    }

    /// The disk space that is held in advance.
    pub fn held_bytes(&self) -> u64 {
        self.space().map_or(0, Space::held_bytes)
    }

    /// Records a peer's report on its disk.
    pub(crate) fn set_peer_low(&self, peer: NodeId, is_low: bool) {
        self.0.pressure.set_peer_low(peer, is_low);
    }

    pub(crate) fn space(&self) -> Option<&Space> {
        self.0.space.as_ref()
    }

    pub(crate) fn pressure(&self) -> &Pressure {
        &self.0.pressure
    }
}

impl Ledger {
    fn total(&self, accounts: &[Arc<Usage>], resource: Resource) -> u64 {
        let total = self.totals[resource as usize].load(Relaxed);
        match resource {
            Resource::Disk => {
                accounts.iter().map(|usage| usage.file_bytes()).fold(total, u64::saturating_add)
            }
            Resource::Memory | Resource::Buffers | Resource::Connections => total,
        }
    }

    fn guaranteed(&self, accounts: &[Arc<Usage>], usage: &Usage, resource: Resource) -> u64 {
        let total = self.total(accounts, resource);
        // A node without a plan may have thousands of groups.
        let parts = if self.space.is_some() { accounts.len().max(4) as u64 } else { 8 };
        let default = match resource {
            Resource::Disk | Resource::Memory if usage.name == CLUSTER => 0,
            Resource::Disk => self.margin(resource, total) / parts,
            Resource::Memory | Resource::Buffers => total / 2 / parts,
            Resource::Connections => total / 4 / parts,
        };
        let Some(percent) = usage.share_percent else { return default };

        let share = total / 100 * u64::from(percent);
        if resource == Resource::Disk && !usage.stores_files.load(Relaxed) {
            // A service that keeps its data in memory has no use for more than two snapshots.
            return share.min(self.guaranteed(accounts, usage, Resource::Memory).saturating_mul(2));
        }
        share
    }

    /// The amount by which the greediest service stops earlier than the others.
    fn margin(&self, resource: Resource, total: u64) -> u64 {
        match resource {
            // A fixed part of a large disk would waste most of what it sets aside.
            Resource::Disk => {
                let disk_bytes = self.plan.disk_bytes;
                (disk_bytes / 256).clamp(64 << 20, 128 << 20).min(disk_bytes / 16)
            }
            Resource::Memory | Resource::Buffers => total / 16,
            Resource::Connections => total / 32,
        }
    }
}

impl Usage {
    fn used(&self, resource: Resource) -> u64 {
        let used = self.used[resource as usize].load(Relaxed);
        if resource == Resource::Disk { used + 2 * self.next_snapshot_bytes() } else { used }
    }

    /// Ranks a service by its recent growth, so that a large but quiet one is not refused for a
    /// smaller one. Size decides if no service has grown much.
    fn greed(&self, resource: Resource, margin: u64) -> (u64, u64) {
        let used = self.used(resource);
        let growth = used.saturating_sub(self.baseline[resource as usize].load(Relaxed));
        (if growth > margin { growth } else { 0 }, used)
    }

    fn state(&self) -> StateSize {
        StateSize {
            data_bytes: self.used(Resource::Memory),
            history_bytes: self.history_bytes.load(Relaxed),
        }
    }

    fn file_bytes(&self) -> u64 {
        self.used[Resource::Disk as usize].load(Relaxed)
    }

    fn next_snapshot_bytes(&self) -> u64 {
        // Deletions do not lower the estimate, because the old snapshot is still on the disk.
        let LastSnapshot { size_bytes, state: then, .. } = *lock(&self.snapshot);

        // History may share its values with the data, so losing history makes up for no new data.
        let now = self.state();
        size_bytes
            + now.data_bytes.saturating_sub(then.data_bytes)
            + now.history_bytes.saturating_sub(then.history_bytes)
    }
}

impl Account {
    pub fn name(&self) -> &str {
        &self.usage.name
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    pub fn used(&self, resource: Resource) -> u64 {
        self.usage.used(resource)
    }

    /// The amount that the service may use whatever the others do.
    pub fn guaranteed(&self, resource: Resource) -> u64 {
        let ledger = &self.budget.0;
        ledger.guaranteed(&read(&ledger.accounts), &self.usage, resource)
    }

    /// The amount that the service may take in addition to what it uses.
    pub fn room(&self, resource: Resource) -> u64 {
        let ledger = &self.budget.0;
        let used = self.used(resource);
        if ledger.totals[resource as usize].load(Relaxed) == UNLIMITED {
            return UNLIMITED - used;
        }

        // The totals of memory are fractions of what the node has. Default guarantees and the margin
        // come out of the rest, so a service that is used alone gets the whole quota.
        let is_elastic = matches!(resource, Resource::Memory | Resource::Buffers);
        let accounts = read(&ledger.accounts);
        let total = ledger.total(&accounts, resource);
        let margin = ledger.margin(resource, total);
        let greed = self.usage.greed(resource, margin);
        let mut taken = used;
        let mut is_greediest = true;
        for other in accounts.iter().filter(|other| !Arc::ptr_eq(other, &self.usage)) {
            let other_used = other.used(resource);
            is_greediest &= other.greed(resource, margin) <= greed;
            taken += match is_elastic && other.share_percent.is_none() {
                true => other_used,
                false => other_used.max(ledger.guaranteed(&accounts, other, resource)),
            };
        }

        // The size of the node's backups is not reported, so they leave the margin to the services.
        let stops_first = is_greediest || resource == Resource::Disk && self.name() == CLUSTER;
        let limit = match (is_elastic, stops_first) {
            (true, false) => total.saturating_add(margin),
            (false, true) => total.saturating_sub(margin),
            (true, true) | (false, false) => total,
        };
        let guaranteed = ledger.guaranteed(&accounts, &self.usage, resource);
        limit.saturating_sub(taken).max(guaranteed.saturating_sub(used))
    }

    /// Adds to the amount in use, whether or not there is room.
    pub fn take(&self, resource: Resource, amount: u64) {
        self.usage.used[resource as usize].fetch_add(amount, Relaxed);
    }

    /// Subtracts from the amount in use.
    pub fn give_back(&self, resource: Resource, amount: u64) {
        self.usage.used[resource as usize].fetch_sub(amount, Relaxed);
    }

    /// Records the size of the files that the service keeps beside the log.
    pub fn report_files(&self, bytes: u64) {
        // The size is part of both the total and the use. The lock keeps `room` from seeing two sizes.
        let _accounts = write(&self.budget.0.accounts);
        self.usage.used[Resource::Disk as usize].store(bytes, Relaxed);
        self.usage.stores_files.fetch_or(bytes > 0, Relaxed);
    }

    /// Records the size of the state that is in snapshots, but outside the memory quota.
    pub fn report_history(&self, bytes: u64) {
        self.usage.history_bytes.store(bytes, Relaxed);
    }

    pub(crate) fn state(&self) -> StateSize {
        self.usage.state()
    }

    /// The bytes of files that the service may still write.
    pub(crate) fn file_room_bytes(&self) -> u64 {
        self.usage.stores_files.store(true, Relaxed);

        // Another program may have taken the guaranteed room. Files must not take the log's instead.
        let disk = Resource::Disk;
        self.room(disk).min(self.budget.total(disk).saturating_sub(self.budget.used(disk)))
    }

    /// An estimate of the size of the service's next snapshot.
    pub(crate) fn next_snapshot_bytes(&self) -> u64 {
        self.usage.next_snapshot_bytes()
    }

    pub(crate) fn last_snapshot(&self) -> &Mutex<LastSnapshot> {
        &self.usage.snapshot
    }
}

#[cfg(test)]
mod tests;
