//! The networks of the course.

use synod_sim::{Mix, Odds, Span};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Network {
    /// All arrive after a moment, in order.
    Reliable,
    /// A tenth is lost. A request and its reply are up to 26 ms under way, and overtake others.
    Unreliable,
    /// Like `Unreliable`, and two of three replies are late: by 0.7 s on average, as in the course,
    /// and at most twice that.
    Reordering,
}

impl Network {
    /// The faults of a run on this network.
    pub(super) fn mix(self, name: &'static str) -> Mix {
        const fn always(ppm: u32) -> Odds {
            Odds { runs_ppm: 1_000_000, low_ppm: ppm, high_ppm: ppm }
        }
        let reliable = Mix { name, jitter: Span::NONE, ..Mix::CALM };
        let unreliable =
            Mix { jitter: Span::millis(13, 13), loss: always(100_000), ..reliable.clone() };
        match self {
            Self::Reliable => reliable,
            Self::Unreliable => unreliable,
            Self::Reordering => Mix {
                late: always(666_667),
                late_by: Span::millis(1_400, 1_400),
                late_answers_only: true,
                ..unreliable
            },
        }
    }
}
