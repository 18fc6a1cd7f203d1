//! The guest's clocks on hosts whose own clocks disagree.

use std::time::Duration;

use synod_vm_core::{Buffer, Need, Order, Served, Setup, Time, World};

const SECOND: u64 = 1_000_000_000;
const NOW: u64 = 1_800_000_000;

/// A replica whose guest only reads its clocks.
struct Replica {
    world: World,
    buffer: Buffer,
}

impl Replica {
    fn new(order: Order) -> Self {
        let mut buffer = Buffer::default();
        buffer.order(order);
        Self { world: World::new(&Setup::default()), buffer }
    }

    fn serve(&mut self, need: Need, wall_s: u64, monotonic_s: u64) -> Served {
        let host = Time { wall_ns: wall_s * SECOND, monotonic_ns: monotonic_s * SECOND };
        self.buffer.serve(&mut self.world, need, host, |_| ()).unwrap()
    }

    /// The guest's wall clock and monotonic clock at these readings of its host's, in seconds.
    fn read(&mut self, wall_s: u64, monotonic_s: u64) -> (u64, u64) {
        assert_eq!(self.serve(Need::Now, wall_s, monotonic_s), Served::Entry);
        (self.world.time().wall_ns / SECOND, self.world.time().monotonic_ns / SECOND)
    }

    /// A backup that replays the log when its host's monotonic clock shows 500 s, and goes live.
    fn successor(&mut self) -> Self {
        let entries = self.buffer.take().unwrap().entries;
        let mut backup = Self::new(Order::Replay(entries));
        while backup.serve(Need::Now, 0, 500) == Served::Entry {}
        backup.buffer.order(Order::GoLive);
        backup
    }
}

#[test]
fn the_monotonic_clock_counts_the_pause_of_a_takeover_whatever_the_wall_clocks_show() {
    for wall_s in [NOW - 3_600, NOW, NOW + 3_600] {
        let mut primary = Replica::new(Order::GoLive);
        assert_eq!(primary.read(NOW, 7), (NOW, 1));
        assert_eq!(primary.successor().read(wall_s + 2, 502), (wall_s + 2, 3));
    }
}

#[test]
fn the_wall_clock_approaches_a_host_that_is_a_little_behind_at_half_speed() {
    let mut primary = Replica::new(Order::GoLive);
    primary.read(NOW, 7);
    let mut backup = primary.successor();
    let walls = [0, 4, 20, 24].map(|passed| backup.read(NOW - 10 + passed, 500 + passed).0);
    assert_eq!(walls, [NOW, NOW + 2, NOW + 10, NOW + 14]);
}

#[test]
fn one_wrong_reading_of_the_host_leaves_no_trace() {
    let mut primary = Replica::new(Order::GoLive);
    primary.read(NOW + 365 * 86_400, 7);
    assert_eq!(primary.read(NOW + 1, 8), (NOW + 1, 2));
}

#[test]
fn a_backup_that_joins_during_a_long_sleep_wakes_on_time() {
    let sleep = Need::Input { until_ns: Some(3_601 * SECOND) };
    let mut primary = Replica::new(Order::GoLive);
    primary.read(NOW, 0);
    primary.buffer.log_time();
    assert_eq!(primary.serve(sleep, NOW + 3_000, 3_000), Served::Entry);
    let left = primary.successor().serve(sleep, NOW + 3_100, 600);
    assert_eq!(left, Served::Wait(Some(Duration::from_secs(500))));
}
