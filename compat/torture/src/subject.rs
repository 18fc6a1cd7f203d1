//! The services that this package could torture, as an enum.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Kind;

/// A service that can be tortured.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The key-value store.
    #[default]
    Kv,
    /// The work queue.
    Queue,
    /// The tunable store.
    Store,
    /// The file system.
    Fs,
    /// The cluster manager.
    Tasks,
    /// MapReduce jobs.
    Job,
    /// The fault-tolerant virtual machine.
    Vm,
    /// The key-value store, with leases and watches through the etcd API.
    Etcd,
    /// The cache, in safe mode.
    Cache,
}

impl Subject {
    /// All services, with their names and descriptions.
    pub const ALL: [(Self, &'static str, &'static str); 9] = [
        (Self::Kv, "kv", "The key-value store"),
        (Self::Queue, "queue", "The work queue"),
        (Self::Store, "store", "The tunable store"),
        (Self::Fs, "fs", "The file system"),
        (Self::Tasks, "tasks", "The cluster manager"),
        (Self::Job, "job", "MapReduce jobs"),
        (Self::Vm, "vm", "The virtual machine; needs a build with its engine"),
        (Self::Etcd, "etcd", "The key-value store, with leases and watches through the etcd API"),
        (Self::Cache, "cache", "The cache, in safe mode"),
    ];

    /// The name of the service, on the command line and in a node's configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Whether the service runs on a cluster of nodes with a replicated log.
    #[must_use]
    pub fn runs_on_nodes(self) -> bool {
        self.current().runs_on_nodes
    }

    /// Whether an external cluster can be used. The checker of `tasks` observes local processes.
    #[must_use]
    pub fn can_attach(self) -> bool {
        self.current().can_attach
    }

    /// The faults that can be injected into the service.
    #[must_use]
    pub fn faults(self) -> &'static [Kind] {
        self.current().faults
    }

    /// The faults that can be injected into the service on storage nodes. Only `fs` has these.
    #[must_use]
    pub fn storage_faults(self) -> &'static [Kind] {
        use Kind::{Churn, Damage, Kill, Lead, Partition, Restart, Slow, Stop, Torn};
        match self {
            Self::Fs => &[Kill, Stop, Partition, Slow, Torn, Damage, Restart, Churn, Lead],
            _ => &[],
        }
    }

    /// The faults that are injected by default: all supported ones that need no root.
    #[must_use]
    pub fn default_faults(self) -> Vec<Kind> {
        self.current().default_faults()
    }

    /// The default time limit for recovery.
    #[must_use]
    pub fn default_recovery_time(self) -> Duration {
        self.current().recovery_time
    }

    /// The default number of clients.
    #[must_use]
    pub fn default_clients(self) -> u64 {
        self.current().clients
    }

    /// The default number of calls per second. `None` if each call follows the last without a pause.
    #[must_use]
    pub fn default_rate(self) -> Option<u64> {
        self.current().rate
    }

    /// Whether the clients choose among a configurable number of keys or files.
    #[must_use]
    pub fn has_keys(self) -> bool {
        self.current().has_keys
    }

    pub(crate) fn current(self) -> &'static synod_kit::torture::Subject {
        let kits = [
            &synod_kv_kit::KIT,
            &synod_queue_kit::KIT,
            &synod_store_cli::kit::KIT,
            &synod_cache_cli::kit::KIT,
            &synod_fs_cli::kit::KIT,
            &synod_tasks_cli::kit::KIT,
            &synod_mapreduce_cli::kit::KIT,
            &synod_vm_cli::kit::KIT,
        ];
        let mut subjects = kits.into_iter().flat_map(|kit| kit.tortures);
        subjects.find(|(_, subject)| subject.name == self.name()).expect("the service has a kit").1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_has_one_name() {
        for (subject, name, _) in Subject::ALL {
            assert_eq!(subject.name(), name);
            assert_eq!(serde_json::to_value(subject).unwrap(), name);
        }
    }
}
