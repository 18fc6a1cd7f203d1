//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_cluster::config::Node;
use synod_cluster::ports;
use synod_kit::torture::Kind::{Churn, Kill, Lead, Partition, Restart, Slow, Stop};
use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::Cache;

/// The subject of `synod torture cache`.
pub(super) static TORTURE: Subject = Subject {
    // The cache keeps no data on disks.
    faults: &[Kill, Stop, Partition, Slow, Restart, Churn, Lead],
    ..Subject::new("cache", "The cache, in safe mode", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    /// Selects safe mode, on two free ports.
    fn configure(&self, node: &mut Node) -> std::result::Result<(), synod_cluster::Error> {
        let ports = ports::free(2)?;
        [node.cache.address, node.cache.plain_address] =
            [0, 1].map(|index| Some(format!("127.0.0.1:{}", ports[index])));
        node.cache.safe = Some(true);
        Ok(())
    }

    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        round.run(Cache::new(format!("{}/", round.name), round.keys))
    }
}
