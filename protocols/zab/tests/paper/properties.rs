//! Section III: the properties of every execution, under any faults. Once the faults stop, all
//! nodes must agree.

use std::time::Duration;

use synod_engine::{Sometimes, Sound};

use crate::cluster::ZabCluster as _;
use crate::paper::chaos::{calm, chaos};

#[test]
fn the_properties_hold_over_random_schedules_and_all_nodes_converge() {
    let mut sometimes = Sometimes::default();
    for seed in synod_skip::seeds(60) {
        let mut cluster = chaos(seed, 6000, Sound);
        assert_eq!(cluster.violation, None, "seed {seed}");
        calm(&mut cluster);
        cluster.run(Duration::from_secs(20));
        cluster.establish();
        cluster.write(1_000_000, "last");
        let commits = cluster.commits();
        let all = cluster.lasts()[0];
        assert!(commits.iter().all(|commit| *commit == all), "seed {seed}: {commits:?}");
        cluster.assert_sound();
        sometimes.merge(&cluster.sometimes);
    }
    if synod_skip::has_all_seeds() {
        for point in [
            "DIFF",
            "TRUNC",
            "SNAP",
            "snapshot installed",
            "an epoch was accepted of another",
            "uncommitted entries replaced",
            "a leader gives up",
            "leader elected",
        ] {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}
