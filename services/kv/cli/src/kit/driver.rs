//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::{Kv, LeasePlan};

pub(super) static TORTURE: Subject =
    Subject::new("kv", "The key-value store", || Box::new(Run { uses_etcd: false }));

pub(super) static ETCD_TORTURE: Subject = Subject {
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new(
        "etcd",
        "The key-value store, with leases and watches through the etcd API",
        || Box::new(Run { uses_etcd: true }),
    )
};

struct Run {
    uses_etcd: bool,
}

impl Driver for Run {
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        let is_external = round.target.cluster.is_none();
        let leases = LeasePlan { uses_etcd: self.uses_etcd, is_external, seed: round.seed };
        let options = round.target.options.clone();
        round.run(Kv::new(format!("{}/", round.name), round.keys, options, leases))
    }
}
