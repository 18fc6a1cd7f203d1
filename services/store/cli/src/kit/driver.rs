//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::Store;

/// The subject of `synod torture store`.
pub(super) static TORTURE: Subject = Subject {
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("store", "The tunable store", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        round.run(Store::new(format!("{}/", round.name), round.keys))
    }
}
