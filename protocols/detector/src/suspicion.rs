//! The suspicion timeout, which shrinks as more nodes accuse the suspect independently (Lifeguard).

use alloc::vec::Vec;

use synod_engine::NodeId;

use crate::Config;

/// A suspicion of one incarnation of one member.
#[derive(Clone, Default, Hash)]
pub(crate) struct Suspicion {
    pub(crate) accusers: Vec<NodeId>,
    /// Whether another node has declared the suspect dead, which counts as full confirmation.
    pub(crate) reported_dead: bool,
    /// Counted in timer ticks, so that time in which this node was paused does not count against the suspect.
    pub(crate) age_ms: u64,
}

impl Suspicion {
    /// Adds accusers as long as they shorten the timeout. Returns whether any was new.
    pub(crate) fn confirm(&mut self, accusers: &[NodeId], confirmations: usize) -> bool {
        let before = self.accusers.len();
        for accuser in accusers {
            if self.accusers.len() <= confirmations && !self.accusers.contains(accuser) {
                self.accusers.push(*accuser);
            }
        }
        self.accusers.len() > before
    }

    /// max - (max - min) log(C + 1) / log(K + 1), where `witnesses` other members are alive and could confirm it.
    pub(crate) fn timeout_ms<R>(&self, config: &Config<R>, witnesses: usize) -> u64 {
        let group = (witnesses + 2).max(10);
        let min = config.period_ms * u64::from(config.suspicion_periods) * log(group) / log(10);
        let expected = config.confirmations.min(witnesses);
        let confirmed = self.accusers.len().saturating_sub(1);
        if self.reported_dead || confirmed >= expected {
            return min;
        }
        let max = min * u64::from(config.unconfirmed_factor);
        max - (max - min) * log(confirmed + 1) / log(expected + 1)
    }
}

/// Eight times log2, rounded down: engines use no floats.
fn log(number: usize) -> u64 {
    u64::from((number as u128).saturating_pow(8).ilog2())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_new_accuser_shortens_a_suspicion_down_to_the_minimum() {
        let config = Config { confirmations: 3, ..Config::new(NodeId(1), []) };
        let mut suspicion = Suspicion::default();
        let timeouts = [1, 1, 2, 3, 4, 5].map(|accuser| {
            suspicion.confirm(&[NodeId(accuser)], config.confirmations);
            suspicion.timeout_ms(&config, 8)
        });
        assert_eq!(timeouts, [4800, 4800, 2800, 1800, 800, 800]);
        assert_eq!(suspicion.timeout_ms(&config, 998) / 100, 24, "three times as long among 1000");
        assert_eq!(Suspicion::default().timeout_ms(&config, 0), 800, "nobody could confirm it");
    }
}
