//! Limits on data in flight, in memory and on disk. These settings are shared by all protocols.

use synod_consensus::Refusal;
use synod_engine::ConfigError;

use crate::SnapshotBounds;

/// Limits on what a node accepts, sends and keeps. The defaults suit ordinary networks and disks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// Maximum bytes of entries in one message. Large enough to fill a network link, small enough
    /// that a heartbeat never waits long behind one message.
    pub max_append_bytes: usize,
    /// Maximum number of unacknowledged messages with entries per follower. The default is sized
    /// for a fast network and a slow disk.
    pub max_in_flight_appends: usize,
    /// Maximum bytes of unacknowledged entries per follower. Bounds the memory of the link, and the
    /// follower's buffer of entries that arrived out of order.
    pub max_in_flight_bytes: usize,
    /// Maximum size of a command, in bytes. A longer command is refused.
    pub max_command_bytes: usize,
    /// Proposals are refused while this many bytes are uncommitted, or not durable on the leader.
    /// Bounds the memory of a leader that is isolated or has a stalled disk.
    pub max_uncommitted_bytes: usize,
    /// Maximum number of committed entries that are not applied yet. Beyond it, proposals are
    /// refused and a follower accepts no more entries. Bounds the queue to the state machine.
    pub max_unapplied_entries: u64,
    /// Maximum bytes of committed entries that are not applied yet. Beyond it, proposals are
    /// refused and a follower accepts no more entries. Bounds the memory of those entries.
    pub max_unapplied_bytes: usize,
    /// Maximum number of pending reads. Further reads are refused.
    pub max_pending_reads: usize,
    /// Maximum bytes of forwarded proposals that are unsent or unanswered. Further proposals are
    /// refused.
    pub max_forwarded_bytes: usize,
    /// A snapshot is due when the entries since the last snapshot reach this multiple of its size,
    /// subject to `snapshot_every_bytes`, `snapshot_every` and `max_log_bytes`. Each snapshot
    /// writes the whole state: a multiple of 4 adds a quarter to the log's writes, and 1 doubles
    /// them.
    pub snapshot_growth: u32,
    /// Minimum bytes of entries before a snapshot is due by size, since even a small snapshot has a
    /// cost. The maximum is half of `max_log_bytes`.
    pub snapshot_every_bytes: usize,
    /// Number of entries after which a snapshot is due regardless of size. Bounds the entries
    /// applied at a restart: one or two seconds of work.
    pub snapshot_every: u64,
    /// Bytes of entries before a snapshot that stay on disk, so that a slightly lagging follower
    /// needs no snapshot. The default covers a few seconds of peak load.
    pub keep_log_bytes: usize,
    /// Maximum bytes of applied entries cached in memory. A follower that needs older entries is
    /// served from disk. The default covers about a quarter of a second of peak load.
    pub max_cached_log_bytes: usize,
    /// Maximum bytes written since the last snapshot, reached when snapshots cannot be written.
    /// Beyond it, proposals are refused. A restart holds at most half of this in memory until it is
    /// applied.
    pub max_log_bytes: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            max_append_bytes: 1 << 20,
            max_in_flight_appends: 256,
            max_in_flight_bytes: 32 << 20,
            max_command_bytes: 2 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_unapplied_entries: 200_000,
            max_unapplied_bytes: 64 << 20,
            max_pending_reads: 100_000,
            max_forwarded_bytes: 8 << 20,
            snapshot_growth: 4,
            snapshot_every_bytes: 64 << 20,
            snapshot_every: 2_000_000,
            keep_log_bytes: 128 << 20,
            max_cached_log_bytes: 16 << 20,
            max_log_bytes: 1 << 30,
        }
    }
}

impl Bounds {
    /// Changes the setting named `name`, for scenario scripts. Returns whether scripts support that
    /// setting.
    pub fn set(&mut self, name: &str, value: u64) -> bool {
        match name {
            "snapshot_every" => self.snapshot_every = value,
            "keep_log_bytes" => self.keep_log_bytes = value as usize,
            "max_cached_log_bytes" => self.max_cached_log_bytes = value as usize,
            _ => return false,
        }
        true
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.max_append_bytes == 0, "max_append_bytes must be above 0"),
            (self.max_in_flight_appends == 0, "max_in_flight_appends must be above 0"),
            (self.max_in_flight_bytes == 0, "max_in_flight_bytes must be above 0"),
            (self.max_command_bytes == 0, "max_command_bytes must be above 0"),
            (
                self.max_uncommitted_bytes < self.max_command_bytes,
                "max_uncommitted_bytes must be at least max_command_bytes",
            ),
            (self.max_unapplied_entries == 0, "max_unapplied_entries must be above 0"),
            (self.max_unapplied_bytes == 0, "max_unapplied_bytes must be above 0"),
            (self.max_pending_reads == 0, "max_pending_reads must be above 0"),
            (self.snapshot_every == 0, "snapshot_every must be above 0"),
            (self.snapshot_every_bytes == 0, "snapshot_every_bytes must be above 0"),
            (self.snapshot_growth == 0, "snapshot_growth must be above 0"),
            (
                self.max_log_bytes <= self.snapshot_every_bytes,
                "max_log_bytes must be above snapshot_every_bytes",
            ),
        ])
    }

    /// Checks the size of a command.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`].
    pub fn admit(&self, command: &[u8]) -> Result<(), Refusal> {
        let max_bytes = self.max_command_bytes;
        if command.len() > max_bytes {
            return Err(Refusal::TooLarge { max_bytes: max_bytes as u64 });
        }
        Ok(())
    }

    /// The settings that decide when a snapshot is due.
    #[must_use]
    pub fn snapshots(&self) -> SnapshotBounds {
        SnapshotBounds {
            growth: self.snapshot_growth,
            every_bytes: self.snapshot_every_bytes,
            every: self.snapshot_every,
            max_log_bytes: self.max_log_bytes,
        }
    }

    /// Size in bytes of a stretch, the unit in which the log is located on disk. Small enough that
    /// a checkpoint keeps about the configured amount, large enough that a log of 1 GiB has 16,000
    /// stretches.
    #[must_use]
    pub fn stretch_bytes(&self) -> usize {
        (self.keep_log_bytes / 16).min(64 << 10)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    /// For each limit, the last valid value passes and the first invalid one gives an error that
    /// names the setting.
    #[test]
    fn every_setting_is_validated_at_its_limit() {
        type Set = fn(&mut Bounds, u64);
        let settings: [(&str, Set, u64, u64); 12] = [
            ("max_append_bytes", |bounds, to| bounds.max_append_bytes = to as usize, 1, 0),
            (
                "max_in_flight_appends",
                |bounds, to| bounds.max_in_flight_appends = to as usize,
                1,
                0,
            ),
            ("max_in_flight_bytes", |bounds, to| bounds.max_in_flight_bytes = to as usize, 1, 0),
            ("max_command_bytes", |bounds, to| bounds.max_command_bytes = to as usize, 1, 0),
            (
                "max_uncommitted_bytes",
                |bounds, to| bounds.max_uncommitted_bytes = to as usize,
                2 << 20,
                (2 << 20) - 1,
            ),
            ("max_unapplied_entries", |bounds, to| bounds.max_unapplied_entries = to, 1, 0),
            ("max_unapplied_bytes", |bounds, to| bounds.max_unapplied_bytes = to as usize, 1, 0),
            ("max_pending_reads", |bounds, to| bounds.max_pending_reads = to as usize, 1, 0),
            ("snapshot_every ", |bounds, to| bounds.snapshot_every = to, 1, 0),
            ("snapshot_growth", |bounds, to| bounds.snapshot_growth = to as u32, 1, 0),
            ("snapshot_every_bytes", |bounds, to| bounds.snapshot_every_bytes = to as usize, 1, 0),
            (
                "max_log_bytes",
                |bounds, to| bounds.max_log_bytes = to as usize,
                (256 << 20) + 1,
                256 << 20,
            ),
        ];
        for (name, set, passes, refused) in settings {
            let mut bounds = Bounds { snapshot_every_bytes: 256 << 20, ..Bounds::default() };
            set(&mut bounds, passes);
            assert_eq!(bounds.check(), Ok(()), "{name} {passes}");
            set(&mut bounds, refused);
            let fault = bounds.check().expect_err(name).to_string();
            assert!(fault.starts_with(name), "{name} {refused}: {fault}");
        }
    }

    #[test]
    fn the_default_cache_is_smaller_than_the_log_kept_on_disk() {
        let mut bounds = Bounds::default();
        assert_eq!(bounds.check(), Ok(()));
        assert!(bounds.keep_log_bytes >= bounds.max_cached_log_bytes);
        assert!(bounds.keep_log_bytes < bounds.max_log_bytes);
        assert!(bounds.max_forwarded_bytes >= bounds.max_command_bytes);
        assert_eq!((1 << 30) / bounds.stretch_bytes(), 16 * 1024, "of a log of 1 GiB");
        bounds.keep_log_bytes = 1000;
        assert_eq!(bounds.stretch_bytes(), 62);
    }
}
