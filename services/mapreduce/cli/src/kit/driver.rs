//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_kit::torture::Kind::{Kill, Stop};
use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::Jobs;

pub(super) static TORTURE: Subject = Subject {
    runs_on_nodes: false,
    can_attach: false,
    faults: &[Kill, Stop],
    clients: 2,
    rate: None,
    has_keys: false,
    ..Subject::new("job", "MapReduce jobs", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        Box::pin(async move { round.run(Jobs::new(round.new_dir("job")?)).await })
    }
}
