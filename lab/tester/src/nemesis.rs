//! Chooses the faults of a run.
//!
//! Some faults are scheduled in advance. In virtual time, others are aimed at the moments that
//! matter: right after a node has stored something, voted, won an election or committed. Random
//! timing almost never hits these moments. An aimed fault joins the plan, so replay needs no aim.

use synod_engine::Random;

use crate::options::{Clock, Nemesis, Options};
use crate::plan::{Effect, Fault};

/// Alternates between a fault and a time without one, separately for each kind of fault.
pub(crate) fn schedule(options: &Options, rng: &mut Random) -> Vec<Fault> {
    // A short run still gets a fault of each kind.
    let interval_ms = options.nemesis_interval_ms.min(options.time_limit_ms / 3).max(1);
    let is_real = options.clock == Clock::Real;
    let mut faults = Vec::new();
    for nemesis in &options.nemeses {
        // All kinds together would stop all progress. Each seed therefore leaves some kinds out
        // (Groce et al., *Swarm testing*, 2012).
        if !is_real && options.nemeses.len() > 1 && rng.below(options.nemeses.len() as u64) > 1 {
            continue;
        }

        // A test in real time is a single run. Its first partition must therefore be complete, or a
        // program that forwards messages without retries would pass.
        let mut bridge = if is_real { Bridge::Never } else { Bridge::Sometimes };
        let mut at_ms = rng.between(0, 2 * interval_ms);
        while at_ms < options.time_limit_ms {
            let length_ms = rng.between(interval_ms.div_ceil(2), interval_ms * 3 / 2);
            let until_ms = options.time_limit_ms.min(at_ms + length_ms);
            faults.push(Fault { at_ms, until_ms, effect: effect(*nemesis, options, bridge, rng) });
            bridge = Bridge::Sometimes;
            at_ms = until_ms + rng.between(1, 2 * interval_ms);
        }
    }
    faults
}

/// Whether a partition may leave out one node, which can then reach both groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bridge {
    Never,
    Sometimes,
}

fn effect(nemesis: Nemesis, options: &Options, bridge: Bridge, rng: &mut Random) -> Effect {
    let node = rng.below(options.nodes as u64) as usize;
    match nemesis {
        Nemesis::Partition => {
            let (left, right) = split(options.nodes, bridge, rng);
            Effect::Partition { left, right }
        }
        Nemesis::OneWay => {
            let (from, to) = split(options.nodes, bridge, rng);
            Effect::OneWay { from, to }
        }
        Nemesis::Loss => Effect::Loss { percent: rng.between(10, 50) },
        // A late request may arrive after its retry. It may also time out, which a goal for the
        // availability would count against the program.
        Nemesis::Delay
            if options.is_paced() && options.availability.is_none() && rng.below(2) == 0 =>
        {
            Effect::SlowClients { max_ms: options.pace_ms * rng.between(1, 4) }
        }
        Nemesis::Delay if options.is_paced() => {
            Effect::Delay { max_ms: (options.pace_ms << rng.below(4)) / 4 }
        }
        Nemesis::Delay => Effect::Delay { max_ms: rng.between(1, 4) * options.latency_ms.max(50) },
        Nemesis::Duplicate => Effect::Duplicate { percent: rng.between(10, 50) },
        Nemesis::Pause => Effect::Pause { node },
        Nemesis::Kill => Effect::Kill { node },
    }
}

/// Splits the nodes in two groups.
fn split(nodes: usize, bridge: Bridge, rng: &mut Random) -> (Vec<usize>, Vec<usize>) {
    let mut left: Vec<_> = (0..nodes).collect();
    for index in 1..nodes {
        left.swap(index, rng.between(0, index as u64) as usize);
    }
    if bridge == Bridge::Sometimes && nodes > 2 && rng.below(4) == 0 {
        left.pop();
    }
    let mut right = left.split_off(rng.between(1, left.len() as u64 - 1) as usize);
    left.sort_unstable();
    right.sort_unstable();
    (left, right)
}

/// A step of a node after which a fault is likely to reveal a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Moment {
    Stored,
    Voted,
    Elected,
    /// A leader advanced its commit index for the first time in its term.
    FirstCommit,
}

/// Aims faults at moments.
pub(crate) struct Aim {
    rng: Random,
    /// The chance of a fault, in percent, after each kind of moment.
    percents: [u64; 4],
}

impl Aim {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Random::new(seed).fork().fork();
        let choices = [[0, 0, 3], [0, 0, 70], [0, 50, 70], [0, 60, 90]];
        let percents = choices.map(|choices| choices[rng.below(3) as usize]);
        Self { rng, percents }
    }

    /// Decides whether a fault follows this moment of `node`, and returns its length in ms.
    pub(crate) fn after(
        &mut self,
        moment: Moment,
        node: usize,
        options: &Options,
    ) -> Option<(Effect, u64)> {
        if self.rng.below(100) >= self.percents[moment as usize] {
            return None;
        }
        let allows = |nemesis| options.nemeses.contains(&nemesis);
        let interval_ms = options.nemesis_interval_ms;
        let long_ms = self.rng.between(interval_ms.div_ceil(2), interval_ms * 3 / 2);
        match moment {
            // A quick restart lets the node receive messages that were sent before its crash.
            Moment::Stored | Moment::Voted => {
                allows(Nemesis::Kill).then_some((Effect::Kill { node }, 1))
            }
            // A leader that is cut off still accepts requests, so that the logs diverge.
            Moment::Elected | Moment::FirstCommit if allows(Nemesis::Partition) => {
                let right = (0..options.nodes).filter(|other| *other != node).collect();
                Some((Effect::Partition { left: vec![node], right }, long_ms))
            }
            Moment::Elected | Moment::FirstCommit => {
                allows(Nemesis::Kill).then_some((Effect::Kill { node }, long_ms))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::arguments::TestCommand;

    #[test]
    fn every_run_in_real_time_has_a_complete_partition() {
        let line = "test broadcast --bin node --time-limit 20 --nemesis partition";
        let options = TestCommand::parse_from(line.split(' ')).args.options(Clock::Real).unwrap();
        for seed in 0..200 {
            let first = schedule(&options, &mut Random::new(seed)).remove(0);
            let Effect::Partition { left, right } = first.effect else { panic!("{first:?}") };
            assert_eq!(left.len() + right.len(), options.nodes);
            assert!(first.until_ms - first.at_ms > 3_000);
        }
    }
}
