//! The defaults that depend on the memory that a node may use.

use rustix::process::{Resource, getrlimit};
use synod_engines::settings::LogSettings;
use synod_log::Bounds;

/// The smallest memory for which defaults are derived. Below it, the longest command would not fit.
const MIN_MEMORY_BYTES: usize = 128 << 20;

/// The memory from which the defaults are derived.
pub(super) fn usable_bytes() -> usize {
    // These limits count mapped memory, used or not: whole stacks, and the allocator's arenas of
    // 128 MiB. An allocation can fail long before the resident memory reaches them.
    let mapped = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    let halves = mapped.into_iter().filter_map(|bytes| usize::try_from(bytes? / 2).ok());
    halves.fold(synod_io::capacity::own_memory_bytes(), usize::min)
}

/// The default quota. A follower holds its state twice while it installs a snapshot, and the other
/// half of the memory is for logs, caches and connections.
pub(super) fn quota_bytes() -> usize {
    usable_bytes() / 4
}

/// Lowers the limits that `settings` leaves unset, if their defaults are too large for the memory.
pub(super) fn fit_log(mut settings: LogSettings, memory_bytes: usize) -> LogSettings {
    let usual = Bounds::default();
    let fit = |setting: &mut Option<usize>, usual_bytes: usize, divisor: usize| {
        let bytes = memory_bytes.max(MIN_MEMORY_BYTES) / divisor;
        if bytes < usual_bytes {
            setting.get_or_insert(bytes);
        }
    };
    fit(&mut settings.max_cached_log_bytes, usual.max_cached_log_bytes, 128);
    fit(&mut settings.max_uncommitted_bytes, usual.max_uncommitted_bytes, 32);

    // A node that starts holds the logs of all groups in memory, beside their states.
    fit(&mut settings.keep_log_bytes, usual.keep_log_bytes, 64);

    // One of these must exceed the other, so a file that sets either keeps both as they were.
    if settings.snapshot_every_bytes.is_none() && settings.max_log_bytes.is_none() {
        fit(&mut settings.snapshot_every_bytes, usual.snapshot_every_bytes, 32);
        fit(&mut settings.max_log_bytes, usual.max_log_bytes, 8);
    }
    settings
}

/// Lowers the bounds on a group's queues, if they are too large for the memory.
pub(super) fn fit_queues(limits: &mut synod_runtime::Limits, memory_bytes: usize) {
    let max_bytes = (memory_bytes / 32).max(2 * limits.max_command_bytes_per_turn);
    limits.max_queued_request_bytes = limits.max_queued_request_bytes.min(max_bytes);
    limits.max_undurable_bytes = limits.max_undurable_bytes.min(max_bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unset_limits_of_a_small_node_are_lowered() {
        assert!(fit_log(LogSettings::default(), 8 << 30).is_default());
        assert_eq!(fit_log(LogSettings::default(), 512 << 20).max_log_bytes, Some(64 << 20));

        let set = LogSettings { snapshot_every_bytes: Some(100 << 20), ..LogSettings::default() };
        let fitted = fit_log(set, 512 << 20);
        assert_eq!((fitted.snapshot_every_bytes, fitted.max_log_bytes), (Some(100 << 20), None));
    }
}
