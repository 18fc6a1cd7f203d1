//! The predefined fault mixes.

use std::time::Duration;

use crate::faults::{Mix, Odds, Often, Span};

const MOST: u32 = 800_000;
const HALF: u32 = 500_000;
const FEW: u32 = 250_000;

/// The delay until each end notices that a session is over.
const NOTICE: Span = Span { low: Duration::ZERO, high: Duration::from_nanos(299_999_999) };
/// The delay of a connection attempt. Never zero, or all-zero draws would retry forever at one
/// instant.
const RECONNECT: Span = Span { low: Duration::from_millis(1), high: Duration::from_millis(200) };

impl Mix {
    /// No faults. Message delays and disk latencies vary slightly.
    pub const CALM: Self = Self {
        name: "calm",
        delay: Span::micros(100, 2_000),
        jitter: Span::micros(0, 500),
        late: Odds::NEVER,
        late_by: Span::NONE,
        late_answers_only: false,
        loss: Odds::NEVER,
        duplicate: Odds::NEVER,
        session_loss: Odds::NEVER,
        notice: NOTICE,
        reconnect: RECONNECT,
        partition: Often::NEVER,
        shapes_ppm: 0,
        clog: Often::NEVER,
        swizzle: Often::NEVER,
        crash: Often::NEVER,
        pause: Often::NEVER,
        busy: Span::NONE,
        batch: (1, 1),
        drift_ppm: 0,
        beyond_ppm: 0,
        suspend_ppm: 0,
        step: Often::NEVER,
        sync: Span::micros(100, 1_000),
        stall: Often::NEVER,
        full: Often::NEVER,
        failing_sync: Odds::NEVER,
        lie: Odds::NEVER,
    };

    /// A low rate of every fault that a correct protocol tolerates.
    pub const DEFAULT: Self = Self {
        name: "default",
        delay: Span::micros(50, 15_000),
        jitter: Span::micros(0, 20_000),
        late: Odds { runs_ppm: HALF, low_ppm: 100, high_ppm: 50_000 },
        late_by: Span::millis(1, 2_000),
        late_answers_only: false,
        loss: Odds { runs_ppm: HALF, low_ppm: 100, high_ppm: 100_000 },
        duplicate: Odds { runs_ppm: HALF, low_ppm: 100, high_ppm: 100_000 },
        session_loss: Odds { runs_ppm: HALF, low_ppm: 10, high_ppm: 10_000 },
        notice: NOTICE,
        reconnect: RECONNECT,
        partition: Often {
            runs_ppm: HALF,
            gap: Span::millis(1_000, 20_000),
            length: Span::millis(50, 8_000),
        },
        shapes_ppm: 400_000,
        clog: Often {
            runs_ppm: FEW,
            gap: Span::millis(200, 5_000),
            length: Span::millis(10, 2_000),
        },
        swizzle: Often {
            runs_ppm: FEW,
            gap: Span::millis(2_000, 20_000),
            length: Span::millis(500, 6_000),
        },
        crash: Often {
            runs_ppm: HALF,
            gap: Span::millis(500, 15_000),
            length: Span::millis(1, 4_000),
        },
        pause: Often {
            runs_ppm: FEW,
            gap: Span::millis(500, 15_000),
            length: Span::millis(10, 4_000),
        },
        busy: Span::micros(0, 300),
        batch: (1, 32),
        drift_ppm: 200,
        beyond_ppm: 0,
        suspend_ppm: 0,
        step: Often::NEVER,
        sync: Span::micros(50, 20_000),
        stall: Often {
            runs_ppm: FEW,
            gap: Span::millis(2_000, 20_000),
            length: Span::millis(100, 5_000),
        },
        full: Often {
            runs_ppm: FEW,
            gap: Span::millis(1_000, 20_000),
            length: Span::millis(50, 6_000),
        },
        failing_sync: Odds { runs_ppm: FEW / 2, low_ppm: 10, high_ppm: 1_000 },
        lie: Odds::NEVER,
    };

    /// Frequent message loss, duplication, delay and partitions, with few crashes.
    pub const LOSSY: Self = Self {
        name: "lossy",
        late: Odds { runs_ppm: MOST, low_ppm: 1_000, high_ppm: 200_000 },
        loss: Odds { runs_ppm: MOST, low_ppm: 10_000, high_ppm: 300_000 },
        duplicate: Odds { runs_ppm: MOST, low_ppm: 10_000, high_ppm: 500_000 },
        session_loss: Odds { runs_ppm: MOST, low_ppm: 1_000, high_ppm: 50_000 },
        partition: Often {
            runs_ppm: MOST,
            gap: Span::millis(300, 8_000),
            length: Span::millis(50, 6_000),
        },
        clog: Often { runs_ppm: HALF, ..Self::DEFAULT.clog },
        swizzle: Often { runs_ppm: HALF, ..Self::DEFAULT.swizzle },
        crash: Often { runs_ppm: FEW, ..Self::DEFAULT.crash },
        ..Self::DEFAULT
    };

    /// Nodes that crash and pause all the time.
    pub const CRASHY: Self = Self {
        name: "crashy",
        crash: Often {
            runs_ppm: 1_000_000,
            gap: Span::millis(100, 4_000),
            length: Span::millis(1, 2_000),
        },
        pause: Often { runs_ppm: HALF, ..Self::DEFAULT.pause },
        failing_sync: Odds { runs_ppm: HALF, low_ppm: 100, high_ppm: 5_000 },
        ..Self::DEFAULT
    };

    /// Slow disks with widely varying latency, which also stall and sometimes fill up.
    pub const SLOW_DISKS: Self = Self {
        name: "slow-disks",
        sync: Span::micros(50, 200_000),
        stall: Often {
            runs_ppm: MOST,
            gap: Span::millis(500, 8_000),
            length: Span::millis(500, 6_000),
        },
        full: Often { runs_ppm: HALF, ..Self::DEFAULT.full },
        ..Self::DEFAULT
    };

    /// Clock drift of up to 10 %, with frequent partitions. Leases with that drift bound must
    /// survive this.
    pub const DRIFTING: Self = Self {
        name: "drifting",
        drift_ppm: 100_000,
        partition: Often { runs_ppm: MOST, ..Self::LOSSY.partition },
        pause: Often { runs_ppm: HALF, ..Self::DEFAULT.pause },
        ..Self::DEFAULT
    };

    /// Clocks that sometimes jump ahead. Protocols that do not rely on clocks must survive this.
    /// Leases are unsafe here.
    pub const STEPPING: Self = Self {
        name: "stepping",
        step: Often {
            runs_ppm: 1_000_000,
            gap: Span::millis(300, 10_000),
            length: Span::millis(1, 60_000),
        },
        ..Self::DEFAULT
    };

    /// An injected bug: disks report data as durable and lose it in a crash. The checkers must
    /// detect it.
    pub const LYING_DISK: Self = Self {
        name: "lying-disk",
        lie: Odds { runs_ppm: 1_000_000, low_ppm: 500_000, high_ppm: 1_000_000 },
        ..Self::CRASHY
    };

    /// An injected bug: clocks drift far beyond their bound, jump, and stop during pauses. The
    /// checkers must catch protocols that rely on leases. Other protocols must be unaffected.
    pub const BAD_CLOCKS: Self = Self {
        name: "bad-clocks",
        beyond_ppm: 500_000,
        suspend_ppm: HALF,
        step: Often { runs_ppm: HALF, ..Self::STEPPING.step },
        pause: Often {
            runs_ppm: 1_000_000,
            gap: Span::millis(500, 5_000),
            length: Span::millis(100, 4_000),
        },
        ..Self::DRIFTING
    };

    /// The faults of [`DEFAULT`](Self::DEFAULT), and one random link at a time with a low rate, a
    /// short queue and sometimes a limit on datagrams. Needs
    /// [message sizes](crate::Sim::with_message_sizes).
    pub const CONGESTED: Self = Self { name: "congested", ..Self::DEFAULT };

    /// No random faults. A trial that lists this mix [limits](crate::Sim::limit_link) the link of
    /// one node, and checks that the other nodes keep working meanwhile.
    pub const SLOW_MEMBER: Self = Self { name: "slow-member", ..Self::CALM };

    /// Twelve turns for a trial with slow links: ten for the `usual` mixes, then
    /// [`CONGESTED`](Self::CONGESTED) and [`SLOW_MEMBER`](Self::SLOW_MEMBER). With three or four
    /// usual mixes, ten seeds of twelve get the same mix as without slow links.
    pub const fn with_slow_links(usual: &[Self]) -> [Self; 12] {
        let mut turns = [Self::CONGESTED; 12];
        let mut turn = 0;
        while turn < 10 {
            turns[turn] = Self { ..usual[turn % usual.len()] };
            turn += 1;
        }
        turns[11] = Self::SLOW_MEMBER;
        turns
    }

    /// The predefined mixes that suit every engine.
    pub const NAMED: [Self; 9] = [
        Self::CALM,
        Self::DEFAULT,
        Self::LOSSY,
        Self::CRASHY,
        Self::SLOW_DISKS,
        Self::DRIFTING,
        Self::STEPPING,
        Self::LYING_DISK,
        Self::BAD_CLOCKS,
    ];

    pub fn named(name: &str) -> Option<Self> {
        Self::NAMED.into_iter().find(|mix| mix.name == name)
    }
}
