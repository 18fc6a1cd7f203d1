//! Derives the setup of a run from its seed: the cluster's size and settings, and the clients'
//! behaviour.
//!
//! Every setting that changes the engine's behaviour is on in some runs and off in others, because
//! a feature that is always on hides the behaviour without it. Timeouts are random too. If an
//! election takes about as long as a late message, replies arrive for obsolete requests.

use std::time::Duration;

use synod_engine::{NodeId, Random};
use synod_engines::settings::LogSettings;
use synod_sim::{Mix, Often, Span};

/// Interval, in seeds, between runs whose values are so large that the store compacts its history.
const BULKY_EVERY: u64 = 996;
/// The offset of those seeds. It selects the mix `default` over sessions, which completes many
/// writes.
const BULKY_SEED: u64 = 120;

/// The longest command, and all that may be uncommitted at a time, in bytes.
const MAX_COMMAND_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, Debug)]
pub struct ClientSettings {
    pub sessions: u32,
    /// Lanes of each session.
    pub lanes: u32,
    /// Number of keys that the clients contend on.
    pub keys: u64,
    /// The longest pause between two calls of a lane.
    pub think: Duration,
    /// Commands sent twice, in millionths.
    pub twice_ppm: u32,
    /// Calls that read, in millionths.
    pub reads_ppm: u32,
    /// Reads that go to any node, in millionths; others go to the one that is believed to lead.
    pub anywhere_ppm: u32,
    /// Writes that go to any node, in millionths.
    pub writes_anywhere_ppm: u32,
    /// The longest pause between two steps of the operator, if there is one.
    pub churn: Option<Duration>,
    /// Whether the operator may add an arbiter.
    pub arbiters: bool,
    /// The longest pause of its rivals, if there are any.
    pub rivals: Option<Duration>,
    /// Number of clients that watch keys.
    pub watchers: usize,
    /// Minimum value size. Large values make the store compact its history.
    pub value_bytes: usize,
}

/// The setup derived from a seed.
pub(super) struct Drawn {
    /// The log settings of every node.
    pub(super) options: LogSettings,
    /// The founders, and those that may join them.
    pub(super) founders: Vec<NodeId>,
    pub(super) spares: u64,
    pub(super) settings: ClientSettings,
    /// Maximum delay in applying entries.
    pub(super) lag: Duration,
    /// Callers that give up, in millionths.
    pub(super) cancel_ppm: u32,
}

/// Derives the setup for `seed` under these faults.
pub(super) fn draw(seed: u64, mix: &Mix) -> Drawn {
    let mut shape = Random::new(seed ^ 0x5eed);
    let bulky = seed % BULKY_EVERY == BULKY_SEED;
    let rivals = shape.chance(250_000) && !bulky;
    // Concurrent changes can have disjoint majorities only if the number of voters is even.
    let founders = if rivals && shape.chance(500_000) { 4 } else { shape.between(2, 5) };
    let churn = shape.chance(800_000).then(|| Duration::from_millis(shape.between(20, 1_000)));
    let spares = if churn.is_some() || rivals { shape.between(1, 2) } else { 0 };
    let founders: Vec<_> = (1..=founders).map(NodeId).collect();
    let mut options = draw_settings(&mut shape, mix);
    if rivals {
        draw_timeouts(&mut shape, mix, &mut options, 300);
    }
    let mut settings = ClientSettings {
        sessions: shape.between(1, 4) as u32,
        lanes: shape.between(1, 3) as u32,
        keys: shape.between(1, 6),
        think: Duration::from_millis(shape.between(1, 100)),
        twice_ppm: 50_000,
        reads_ppm: [350_000, 350_000, 700_000, 900_000][shape.below(4) as usize],
        anywhere_ppm: shape.below(1_000_000) as u32,
        writes_anywhere_ppm: 0,
        churn: churn.filter(|_| !rivals),
        arbiters: false,
        rivals: rivals.then(|| Duration::from_millis(shape.between(20, 120))),
        watchers: shape.below(4) as usize,
        value_bytes: 0,
    };
    if options.forward_proposals == Some(true) {
        settings.writes_anywhere_ppm = shape.below(1_000_000) as u32;
    }
    if options.hibernate_after_heartbeats.is_some() {
        settings.think = Duration::from_millis(shape.between(500, 4_000));
    }
    if rivals {
        // Rivals generate enough events. With fewer other clients, the run covers more time.
        (settings.sessions, settings.lanes, settings.watchers) = (1, settings.lanes.min(2), 0);
        settings.think = Duration::from_millis(shape.between(100, 1_000));
    }
    if bulky {
        options.snapshot_every = Some(1_000);
        (settings.value_bytes, settings.watchers, settings.keys) = (1_000_000, 1, 2);
        (settings.reads_ppm, settings.think, settings.churn) =
            (100_000, Duration::from_millis(10), None);
        (settings.sessions, settings.lanes) = (3, 3);
    }
    Drawn {
        options,
        founders,
        spares,
        settings,
        lag: Duration::from_millis(if shape.chance(250_000) { shape.below(20) } else { 0 }),
        cancel_ppm: if shape.chance(250_000) { 50_000 } else { 0 },
    }
}

/// Adds the faults that rivals need: repeated partitions that isolate each new leader, so that
/// returning nodes hold entries that no other node has.
pub(super) fn stormy(mix: &Mix) -> Mix {
    let partition = Often {
        runs_ppm: 1_000_000,
        gap: Span::millis(2_000, 4_000),
        length: Span::millis(500, 4_000),
    };
    Mix { partition, shapes_ppm: 800_000, ..mix.clone() }
}

fn draw_settings(shape: &mut Random, mix: &Mix) -> LogSettings {
    let mut options = LogSettings {
        max_command_bytes: Some(MAX_COMMAND_BYTES),
        max_uncommitted_bytes: Some(MAX_COMMAND_BYTES),
        snapshot_every: Some(shape.between(5, 200)),
        keep_log_bytes: Some(100 * shape.below(20) as usize),
        max_cached_log_bytes: Some(200 * shape.below(20) as usize),
        max_append_bytes: Some(64 << shape.below(12)),
        max_in_flight_appends: Some(shape.between(1, 16) as usize),
        forward_proposals: Some(shape.chance(400_000)),
        hibernate_after_heartbeats: shape.chance(150_000).then(|| shape.between(1, 5) as u32),
        priority_takeover_ms: Some(if shape.chance(700_000) {
            shape.between(200, 5_000)
        } else {
            0
        }),
        ..LogSettings::default()
    };
    if shape.chance(500_000) {
        draw_timeouts(shape, mix, &mut options, 1_000);
    }
    let drifts = mix.drift_ppm >= 10_000;
    let jumps = mix.step.runs_ppm > 0 && mix.beyond_ppm == 0;
    if shape.chance(if drifts { 800_000 } else { 400_000 }) && !jumps {
        let max_drift_percent = mix.drift_ppm.div_ceil(10_000).max(1) as u8;
        options.lease_max_drift_percent = Some(max_drift_percent);
        if drifts && shape.chance(500_000) {
            // A node campaigns as soon as its promise expires, so that an overlong lease overlaps
            // another leader.
            let min = shape.between(600, 1_000);
            options.election_timeout_min_ms = Some(min);
            options.election_timeout_max_ms = Some(min + 100);
            options.heartbeat_ms = Some(min / shape.between(2, 8));
        }
    }
    options
}

/// Timeouts in which a vote can still be written and answered, but not always at the first attempt.
fn draw_timeouts(shape: &mut Random, mix: &Mix, options: &mut LogSettings, most: u64) {
    let is_slow = mix.sync.high > Duration::from_millis(50);
    // A vote waits for two syncs, each queued behind another. With a shorter timeout, two slow
    // disks elect a leader only after a long backoff.
    let least = if is_slow { 800 } else { 150 };
    let min = shape.between(least, most.max(least));
    options.election_timeout_min_ms = Some(min);
    let spread = if is_slow || shape.chance(500_000) { min.max(200) } else { 200 };
    options.election_timeout_max_ms = Some(min + shape.between(100, spread));
    options.heartbeat_ms = Some(min / shape.between(2, 8));
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;
    use synod_log::Part;

    use synod_engines::{EngineName, Wired, with_engine};

    #[test]
    fn what_is_drawn_fits_together_and_no_lease_trusts_clocks_beyond_their_bound() {
        let (mut leases, mut bulky) = (0, 0);
        for seed in 0..2_000 {
            for mix in Mix::NAMED {
                let Drawn { options, founders, settings, .. } = draw(seed, &mix);
                for engine in EngineName::value_variants() {
                    let part = Part::founder(NodeId(1), founders.iter().copied());
                    let checked = with_engine!(engine, Log => {
                        Log::check(&Log::config(part, &options, synod_engine::Sound))
                    });
                    assert_eq!(checked, Ok(()), "seed {seed}, {engine}");
                }
                if let Some(percent) = options.lease_max_drift_percent {
                    assert!(u32::from(percent) * 10_000 >= mix.drift_ppm);
                    assert_ne!(mix.name, Mix::STEPPING.name);
                    leases += 1;
                }
                bulky += u64::from(settings.value_bytes > 0);
            }
        }
        assert!(leases > 0 && bulky > 0);
    }
}
