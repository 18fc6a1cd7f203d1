//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_cluster::config::{Node, Setting};
use synod_kit::torture::Kind::{Churn, Kill, Lead, Partition, Restart, Slow, Stop};
use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::Cache;

pub(super) static TORTURE: Subject = Subject {
    // The cache keeps no data on disks.
    faults: &[Kill, Stop, Partition, Slow, Restart, Churn, Lead],
    ..Subject::new("cache", "The cache, in safe mode", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn configure(&self, node: &mut Node) {
        node.set(&Setting::new("cache", "safe", true));
    }

    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        round.run(Cache::new(format!("{}/", round.name), round.keys))
    }
}
