//! MapReduce in the test tools.

mod driver;
mod torture;

use synod_harness::sim::Subject;
use synod_harness::trial;
use synod_kit::Kit;
use synod_mapreduce_sim::cluster;

pub static KIT: Kit = Kit {
    simulations: &[(70, SIMULATIONS)],
    tortures: &[(70, &driver::TORTURE)],
    lab: &[(60, &synod_mapreduce_sim::LAB)],
    ..Kit::EMPTY
};

static SIMULATIONS: &[Subject] = &[
    Subject::Alone(trial!(
        "mapreduce",
        "MapReduce: a replicated coordinator, workers and their shuffle",
        cluster
    )),
    Subject::Alone(trial!("job-local", "MapReduce on one machine", synod_mapreduce_sim)),
];
