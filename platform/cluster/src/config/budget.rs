//! The node's budget, and the defaults that depend on the size of its disk.

use synod_engines::settings::LogSettings;
use synod_error::{ErrorMessage, bail};
use synod_log::Bounds;
use synod_runtime::Limits;
use synod_runtime::budget::Plan;

use super::{Node, Profile};

/// The smallest disk for which the log's defaults are derived. Below it, few commands would fit.
const MIN_DISK_BYTES: u64 = 512 << 20;

impl Node {
    /// The size of the file system that has, or will have, the node's directory.
    pub(super) fn disk_bytes(&self) -> u64 {
        let dir = std::path::absolute(&self.dir).unwrap_or_default();
        let system = dir.ancestors().find_map(|level| rustix::fs::statvfs(level).ok());
        let bytes = system.map(|system| system.f_blocks.saturating_mul(system.f_frsize));
        bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
    }

    pub(super) fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        plan.shares = self.limits.shares.clone();
        plan.disk_bytes = self.disk_bytes();
        for Profile { name, front_end_of, .. } in Profile::declared() {
            plan.front_ends.extend(front_end_of.map(|service| (name.to_string(), service.into())));
        }

        // A log is trimmed without a snapshot while half of it is dead, so this size suits one busy
        // service.
        let settings = self.log_settings();
        let usual = Bounds::default();
        let kept_bytes = settings.keep_log_bytes.unwrap_or(usual.keep_log_bytes) as u64;
        let fresh_bytes =
            settings.snapshot_every_bytes.unwrap_or(usual.snapshot_every_bytes) as u64;
        let usual_bytes = kept_bytes.saturating_add(fresh_bytes).saturating_mul(2);
        plan.log_bytes = self.limits.log_trim_above_bytes.unwrap_or(usual_bytes);

        // A snapshot is due at half of the limit at the latest, but not before `fresh_bytes`.
        let max_bytes = settings.max_log_bytes.unwrap_or(usual.max_log_bytes) as u64;
        plan.snapshot_room_bytes = Some(max_bytes.saturating_sub(fresh_bytes.max(max_bytes / 2)));
        plan
    }

    /// Checks that each share belongs to a service with an account on this node.
    pub(super) fn check_shares(&self) -> Result<(), ErrorMessage> {
        for name in self.limits.shares.keys() {
            let profile = Profile::declared().into_iter().find(|profile| profile.name == name);
            if let Some(service) = profile.and_then(|profile| profile.front_end_of) {
                bail!("[limits] shares: {name} uses the share of {service}; set that one");
            }
            let is_hosted = self.services.hosted().any(|hosted| hosted == name);
            if !(is_hosted || self.joins_all_services() && profile.is_some()) {
                bail!("[limits] shares has {name:?}, but `services` does not name it");
            }
        }
        Ok(())
    }
}

/// Lowers the reserve and the size of the log, if they are too large for the disk.
pub(super) fn fit_limits(limits: &mut Limits, disk_bytes: u64) {
    limits.disk_reserve_bytes = (disk_bytes / 16).clamp(64 << 20, limits.disk_reserve_bytes);
    limits.log_trim_above_bytes = (disk_bytes / 8).clamp(48 << 20, limits.log_trim_above_bytes);
    if disk_bytes < 8 << 30 {
        limits.log_segment_bytes = 16 << 20;
    }
}

/// Lowers the bounds on each group's log that `settings` leaves unset, to fit the disk and the memory.
pub(super) fn fit_log(settings: LogSettings, memory_bytes: usize, disk_bytes: u64) -> LogSettings {
    // The bounds are the same fractions of the memory and of half the disk.
    let half_bytes = usize::try_from(disk_bytes.max(MIN_DISK_BYTES) / 2).unwrap_or(usize::MAX);
    super::memory::fit_log(settings, memory_bytes.min(half_bytes))
}
