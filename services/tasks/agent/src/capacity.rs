//! The processors and memory that an agent has: the machine's, unless a cgroup limits them, as in
//! a container.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::cgroups::Cgroups;
use crate::system;

pub(crate) struct Capacity {
    /// Thousandths of a core.
    pub(crate) cpus: u64,
    pub(crate) memory_bytes: u64,
}

impl Capacity {
    /// Tasks run below the parents in `cgroups`, or else in the agent's own groups.
    pub(crate) fn detect(cgroups: &Cgroups) -> io::Result<Self> {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let own = own_groups(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"));
        let groups =
            |parent: Option<&Path>| parent.map_or_else(|| own.clone(), |dir| vec![dir.into()]);
        let meminfo = fs::read_to_string("/proc/meminfo")?;
        let memory_kib = meminfo.split_whitespace().nth(1).and_then(|word| word.parse().ok());
        let cores = system::cores()
            .or_else(|_| std::thread::available_parallelism().map(|cores| cores.get() as u64))?;
        Ok(Self {
            cpus: lowest(1_000 * cores, &groups(cgroups.cpu_parent()), cpu_limit),
            memory_bytes: lowest(
                1_024 * memory_kib.unwrap_or(0),
                &groups(cgroups.memory_parent()),
                memory_limit,
            ),
        })
    }
}

/// The directories of the groups that `/proc/self/cgroup` lists.
fn own_groups(memberships: &str, mountinfo: &str) -> Vec<PathBuf> {
    let directory = |membership: &str, mount: &str| {
        let (controllers, group) = membership.split_once(':')?.1.split_once(':')?;
        let (mount, file_system) = mount.split_once(" - ")?;
        let [_, _, _, root, point, ..] = mount.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let is_its_tree = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => controllers.is_empty(),
            ["cgroup", _, options] => {
                controllers.split(',').all(|name| options.split(',').any(|option| option == name))
            }
            _ => false,
        };
        // A container may have only its own part of the tree mounted.
        let relative = Path::new(group).strip_prefix(root).ok()?;
        is_its_tree.then(|| Path::new(point).join(relative))
    };
    let directories = memberships
        .lines()
        .filter_map(|membership| mountinfo.lines().find_map(|mount| directory(membership, mount)));
    directories.collect()
}

/// The lowest of `machine` and the limits of these groups and their ancestors.
fn lowest(machine: u64, groups: &[PathBuf], limit: fn(&Path) -> Option<u64>) -> u64 {
    groups.iter().flat_map(|group| group.ancestors()).filter_map(limit).fold(machine, u64::min)
}

/// A word of a file as a number. The words for "no limit", `max` and `-1`, are no numbers.
fn number(group: &Path, file: &str, index: usize) -> Option<u64> {
    fs::read_to_string(group.join(file)).ok()?.split_whitespace().nth(index)?.parse().ok()
}

fn memory_limit(group: &Path) -> Option<u64> {
    number(group, "memory.max", 0).or_else(|| number(group, "memory.limit_in_bytes", 0))
}

fn cpu_limit(group: &Path) -> Option<u64> {
    let (quota, period) =
        number(group, "cpu.max", 0).zip(number(group, "cpu.max", 1)).or_else(|| {
            number(group, "cpu.cfs_quota_us", 0).zip(number(group, "cpu.cfs_period_us", 0))
        })?;
    quota.saturating_mul(1_000).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_own_groups_and_their_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("v2/pod/memory.max", "500\n"),
            ("v2/pod/cpu.max", "max 100000\n"),
            ("v2/pod/agent/memory.max", "max\n"),
            ("v2/pod/agent/cpu.max", "150000 100000\n"),
            ("memory/memory.limit_in_bytes", "300\n"),
            ("cpu/cpu.cfs_quota_us", "25000\n"),
            ("cpu/cpu.cfs_period_us", "50000\n"),
            ("cpu/free/cpu.cfs_quota_us", "-1\n"),
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let mounts = "1 0 0:1 / DIR/v2 rw shared:4 - cgroup2 cgroup2 rw\n\
                      2 0 0:2 /docker/a DIR/memory rw - cgroup cgroup rw,memory\n\
                      3 0 0:3 /docker/a DIR/cpu rw - cgroup cgroup rw,cpu,cpuacct\n"
            .replace("DIR", root.path().to_str().unwrap());
        for (memberships, expected) in [
            ("0::/pod/agent", (1_500, 500)),
            ("4:memory:/docker/a\n2:cpu,cpuacct:/docker/a/free\n0::/", (500, 300)),
            ("4:memory:/elsewhere\n0::/", (8_000, 900)),
        ] {
            let groups = own_groups(memberships, &mounts);
            let found = (lowest(8_000, &groups, cpu_limit), lowest(900, &groups, memory_limit));
            assert_eq!(found, expected, "{memberships}");
        }
    }
}
