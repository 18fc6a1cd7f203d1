//! Measures the memory of a process.

use std::fs;

use crate::process::Stat;

/// The memory of a process that no file backs. A page that several processes share is divided
/// among them. Mapped files do not count, since the kernel can drop their pages.
pub fn used_bytes(process: &Stat) -> u64 {
    let sum = |file: &str, keys: &[&str]| {
        let text = fs::read_to_string(format!("/proc/{}/{file}", process.pid)).ok()?;
        let kib = |key: &&str| {
            let value = text.lines().find_map(|line| line.strip_prefix(*key))?;
            value.split_whitespace().next()?.parse::<u64>().ok()
        };
        keys.iter().map(kib).sum::<Option<u64>>()
    };
    let kib = sum("smaps_rollup", &["Pss_Anon:", "Pss_Shmem:"])
        // Kernels before 5.3 report only the total.
        .or_else(|| sum("smaps_rollup", &["Pss:"]))
        // Only root may read the mappings of a process that has disabled core dumps.
        .or_else(|| sum("status", &["RssAnon:", "RssShmem:"]));
    kib.unwrap_or(0) << 10
}
