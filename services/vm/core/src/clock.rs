//! The guest's clocks, which continue across hosts whose own clocks disagree.

use crate::Time;

/// The largest lead over its host's wall clock that the guest's works off by running at half speed.
/// Beyond it, the time would be wrong for too long, so the clock is set back.
const MAX_SLEW_NS: u64 = 60_000_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Clocks {
    /// The monotonic clocks of host and guest at one moment. Those of two hosts have nothing in
    /// common, so only this host measures the time since then.
    origin_ns: Option<(u64, u64)>,
}

impl Clocks {
    /// Notes the time of an entry that a backup replays. The guest's clock then counts the pause of
    /// a failover, and a guest that has slept through it wakes on time.
    pub(crate) fn follow(&mut self, logged: Time, host: Time) {
        self.origin_ns = Some((host.monotonic_ns, logged.monotonic_ns));
    }

    /// The time of a new entry, after one with the time `last`.
    pub(crate) fn read(&mut self, last: Time, host: Time) -> Time {
        let (host_ns, guest_ns) =
            *self.origin_ns.get_or_insert((host.monotonic_ns, last.monotonic_ns));
        let monotonic_ns = guest_ns + host.monotonic_ns.saturating_sub(host_ns);

        let slewed_ns = last.wall_ns + monotonic_ns.saturating_sub(last.monotonic_ns) / 2;
        let lead_ns = slewed_ns.saturating_sub(host.wall_ns);
        let wall_ns = if lead_ns > MAX_SLEW_NS { host.wall_ns } else { host.wall_ns + lead_ns };
        Time { wall_ns, monotonic_ns }
    }
}
