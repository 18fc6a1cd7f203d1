//! Turns the resources of a container into the limits of its control groups.

use std::io;
use std::ops::Deref;
use std::path::PathBuf;

use synod_sandbox::cgroups;
use synod_tasks_core::{ContainerId, Resources};

/// Extra memory for the executor, which shares the group with its tasks.
pub(crate) const EXECUTOR_BYTES: u64 = 32 << 20;

/// The parent groups of the containers' groups.
#[derive(Debug)]
pub(crate) struct Cgroups(cgroups::Cgroups);

impl Cgroups {
    pub(crate) fn open(configured: Option<&[PathBuf]>) -> io::Result<Self> {
        cgroups::Cgroups::open(configured).map(Self)
    }

    pub(crate) fn describe(&self) -> String {
        let memory = if self.has_memory() { "mem (cgroup)" } else { "mem (sampled)" };
        let cpu = if self.cpu_parent().is_some() { "cpus (cgroup)" } else { "not cpus" };
        format!("{memory}, {cpu}")
    }

    /// Makes the groups of a container, or changes their limits.
    pub(crate) fn limit(&self, id: ContainerId, resources: &Resources) -> io::Result<()> {
        let memory_bytes = match resources.scalar("mem") {
            0 => 0,
            mem => (mem / 1_000).saturating_mul(1 << 20).saturating_add(EXECUTOR_BYTES),
        };
        self.set_limits(id, resources.scalar("cpus"), memory_bytes)
    }
}

impl Deref for Cgroups {
    type Target = cgroups::Cgroups;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
