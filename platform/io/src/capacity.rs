//! The processors and memory that a process may use: the machine's, unless a cgroup limits them, as
//! in a container.

use std::fs;
use std::path::{Path, PathBuf};

#[cfg(unix)]
use rustix::process::{Resource, getrlimit};

pub fn own_cgroups() -> Vec<PathBuf> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    own_groups(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"))
}

/// The thousandths of a core that `cgroups` allow on a machine with `cores` cores.
pub fn cpus(cores: u64, cgroups: &[PathBuf]) -> u64 {
    lowest(1_000 * cores, cgroups, cpu_limit)
}

/// The memory that the machine has and `cgroups` allow. `None` on Windows.
pub fn memory_bytes(cgroups: &[PathBuf]) -> Option<u64> {
    // A container may show its own limit in this file, which only Linux has.
    let machine_bytes = field_bytes("/proc/meminfo", "MemTotal:").or_else(physical_bytes)?;
    Some(lowest(machine_bytes, cgroups, memory_limit))
}

#[cfg(windows)]
fn physical_bytes() -> Option<u64> {
    None
}

#[cfg(unix)]
#[allow(unsafe_code, reason = "there is no safe interface to sysconf")]
fn physical_bytes() -> Option<u64> {
    // SAFETY: The call takes no pointer. It returns -1 for a value that it does not know.
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)?)
}

/// The memory that this process may use: the lowest of the machine's, its cgroups' limits, and
/// `ulimit -d` and `-v`. `usize::MAX` if none is known.
pub fn own_memory_bytes() -> usize {
    let limits = [
        memory_bytes(&own_cgroups()),
        #[cfg(unix)]
        getrlimit(Resource::Data).current,
        #[cfg(unix)]
        getrlimit(Resource::As).current,
    ];
    let lowest = limits.into_iter().flatten().min();
    lowest.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
}

/// The resident memory of this process, without mapped files, which the kernel can reclaim.
pub fn resident_bytes() -> Option<usize> {
    #[cfg(target_os = "macos")]
    let bytes = footprint_bytes();
    #[cfg(not(target_os = "macos"))]
    let bytes = field_bytes("/proc/self/status", "RssAnon:");
    bytes?.try_into().ok()
}

/// The memory that macOS charges to this process.
#[cfg(target_os = "macos")]
#[allow(unsafe_code, reason = "there is no safe interface to proc_pid_rusage")]
fn footprint_bytes() -> Option<u64> {
    let pid = std::process::id().cast_signed();
    // SAFETY: The structure holds only integers, and is the one that this flavour fills.
    unsafe {
        let mut usage: libc::rusage_info_v0 = std::mem::zeroed();
        let status = libc::proc_pid_rusage(pid, libc::RUSAGE_INFO_V0, (&raw mut usage).cast());
        (status == 0).then_some(usage.ri_phys_footprint)
    }
}

/// Reads a line such as `MemTotal: 1024 kB`.
fn field_bytes(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let size_kib: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(1_024 * size_kib)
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
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_memory_is_known_without_proc() {
        let physical_bytes = physical_bytes().unwrap();
        assert!(physical_bytes >= memory_bytes(&[]).unwrap());
        assert!((1..physical_bytes).contains(&(resident_bytes().unwrap() as u64)));
    }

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
