//! Varies the settings of a test from seed to seed, and scales them to the program's timeouts.
//!
//! A bug often needs one shape of run: five nodes, a burst of requests, or a fault that outlasts an
//! election timeout. Every setting that no flag fixes is therefore drawn from the seed.

use synod_engine::Random;

use crate::arguments::{MAX_CLIENTS, MAX_SECONDS};
use crate::options::{Distribution, Options};

/// The clients of a directed run. Most stay unused.
const DIRECTED_CLIENTS: usize = 500;
/// Directed runs have a quick network, so that only their faults decide what happens.
pub(crate) const DIRECTED_LATENCY_MS: u64 = 2;

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each stands for a flag that was left out")]
pub(crate) struct Variation {
    /// The numbers of nodes to choose from. Without any, the number is fixed.
    pub(crate) sizes: &'static [usize],
    pub(crate) clients: bool,
    pub(crate) time_limit: bool,
    pub(crate) rate: bool,
    pub(crate) latency: bool,
    pub(crate) nemesis_interval: bool,
}

impl Variation {
    /// The settings of one seed. `base` has the program's pace.
    pub(crate) fn apply(&self, base: &Options, seed: u64) -> Options {
        let mut rng = Random::new(!seed);
        let mut choose = |choices: &[u64]| choices[rng.below(choices.len() as u64) as usize];
        let mut options = base.clone();

        // The sizes take turns, so that even a few seeds have each.
        if !self.sizes.is_empty() {
            options.nodes = self.sizes[(seed % self.sizes.len() as u64) as usize];
            options.clients = base.clients.div_ceil(base.nodes) * options.nodes;
        }
        if self.clients {
            options.clients = (options.nodes * choose(&[1, 2, 3, 6]) as usize).min(MAX_CLIENTS);
        }
        // A given rate is per second, so a longer run could exceed the limit on requests.
        if self.time_limit && self.rate {
            options.time_limit_ms = base.pace_ms * choose(&[6, 10, 16]);
        }
        if self.rate {
            let requests = choose(&[20, 40, 60, 100]) as f64;
            let window_ms = options.time_limit_ms.min(20 * base.pace_ms);
            options.rate = requests * 1_000.0 / window_ms as f64;
        }
        // Latency lasts beyond the faults. It stays far below any election timeout, because no
        // program has to make progress on a network that is slower than its timeouts.
        if self.latency {
            options.latency_ms = choose(&[1, 5, 10, 20]);
        }
        if self.nemesis_interval {
            options.nemesis_interval_ms = base.pace_ms * choose(&[1, 4, 6, 12]) / 4;
        }
        options
    }
}

/// The settings of a directed run, which makes its own requests and faults.
pub(crate) fn directed(base: &Options, nodes: usize) -> Options {
    Options {
        nodes,
        clients: DIRECTED_CLIENTS,
        time_limit_ms: MAX_SECONDS * 1_000,
        rate: 0.0,
        latency_ms: DIRECTED_LATENCY_MS,
        distribution: Distribution::Uniform,
        ..base.clone()
    }
}
