//! The table of services that can be tortured, with the faults and settings that each supports.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::nemesis::Kind;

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
        !matches!(self, Self::Job | Self::Vm)
    }

    /// Whether an external cluster can be used. The checker of `tasks` observes local processes.
    #[must_use]
    pub fn can_attach(self) -> bool {
        self.runs_on_nodes() && self != Self::Tasks
    }

    /// The faults that can be injected into the service.
    #[must_use]
    pub fn faults(self) -> &'static [Kind] {
        use Kind::{
            Agent, Bitflip, Churn, Damage, Disk, Kill, Lead, Partition, Restart, Slow, Stop, Task,
            Torn,
        };
        match self {
            Self::Kv | Self::Etcd | Self::Queue | Self::Store => {
                &[Kill, Stop, Partition, Slow, Torn, Damage, Restart, Churn, Lead, Disk]
            }
            Self::Fs => {
                &[Kill, Stop, Partition, Slow, Torn, Damage, Restart, Churn, Lead, Disk, Bitflip]
            }
            // Removing or replacing a node ends its tasks or runs them twice, by design.
            Self::Tasks => &[Kill, Stop, Partition, Slow, Torn, Restart, Lead, Agent, Task],
            // The cache keeps no data on disks.
            Self::Cache => &[Kill, Stop, Partition, Slow, Restart, Churn, Lead],
            Self::Job => &[Kill, Stop],
            Self::Vm => &[Kill, Stop, Lead],
        }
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
        self.faults().iter().copied().filter(|kind| *kind != Kind::Disk).collect()
    }

    /// The default time limit for recovery.
    #[must_use]
    pub fn default_recovery_time(self) -> Duration {
        Duration::from_secs(match self {
            // A drain waits for unused leases that name the node. They expire after 60 s.
            Self::Fs => 150,
            Self::Kv
            | Self::Etcd
            | Self::Queue
            | Self::Store
            | Self::Cache
            | Self::Tasks
            | Self::Job
            | Self::Vm => 60,
        })
    }

    /// The default number of clients.
    #[must_use]
    pub fn default_clients(self) -> u64 {
        match self {
            Self::Kv | Self::Etcd | Self::Queue | Self::Store | Self::Cache | Self::Fs => 12,
            Self::Tasks | Self::Vm => 4,
            Self::Job => 2,
        }
    }

    /// The default number of calls per second. `None` if each call follows the last without a pause.
    #[must_use]
    pub fn default_rate(self) -> Option<u64> {
        match self {
            Self::Kv | Self::Etcd | Self::Queue | Self::Store | Self::Cache | Self::Vm => Some(300),
            Self::Fs => Some(100),
            Self::Tasks => Some(5),
            Self::Job => None,
        }
    }

    /// Whether the clients choose among a configurable number of keys or files.
    #[must_use]
    pub fn has_keys(self) -> bool {
        matches!(self, Self::Kv | Self::Etcd | Self::Store | Self::Cache | Self::Fs)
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
