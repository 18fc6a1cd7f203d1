//! The processors and memory that an agent has: the machine's, unless a cgroup limits them, as in
//! a container.

use std::io;
use std::path::Path;

use synod_io::capacity;
use synod_sandbox::system;

use crate::cgroups::Cgroups;

pub(crate) struct Capacity {
    /// Thousandths of a core.
    pub(crate) cpus: u64,
    pub(crate) memory_bytes: u64,
}

impl Capacity {
    /// Tasks run below the parents in `cgroups`, or else in the agent's own groups.
    pub(crate) fn detect(cgroups: &Cgroups) -> io::Result<Self> {
        let groups = |parent: Option<&Path>| {
            parent.map_or_else(capacity::own_cgroups, |dir| vec![dir.into()])
        };
        let cores = system::cores()
            .or_else(|_| std::thread::available_parallelism().map(|cores| cores.get() as u64))?;
        let memory_bytes = capacity::memory_bytes(&groups(cgroups.memory_parent()))
            .ok_or_else(|| io::Error::other("cannot read /proc/meminfo"))?;
        Ok(Self { cpus: capacity::cpus(cores, &groups(cgroups.cpu_parent())), memory_bytes })
    }
}
