//! Simulation of file transfers in virtual time: `synod swarm cast`.
//!
//! The production state machines of the sender and the receivers exchange real datagrams, with
//! congestion control, parity, the rate limit and one-way transfers. The sockets and the folders
//! are models. Each receiver is behind a link with a rate, a queue, random loss and possibly a
//! limit on the size of datagrams.
//!
//! | check | requirement |
//! |---|---|
//! | content | every block that a receiver stores is the sender's |
//! | progress | the sender ends, and every receiver that full blocks can reach has all of them |
//! | overhead | the sender sends little more than the worst loss requires |

mod host;
mod receiving;
mod scenario;
mod sending;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::time::Duration;

use synod_engine::{NodeId, Random, Without};
use synod_sim::{Mix, Odds, Often, Plan, Run, Sim, Span, Transport};

use host::{Checks, Host, SENDER};
use scenario::Scenario;

/// The names of the rules that a run can disable.
pub const RULES: &[&str] = super::rules::RULES;

pub const MEANINGS: &[&str] = super::rules::MEANINGS;

/// The mixes of faults, beyond those of the links. Only runs of the first have a bound on overhead.
pub const MIXES: &[Mix] = &[STEADY, ROUGH];

pub const TRANSPORTS: &[Transport] = &[Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "blocks restored from parity",
    "blocks held until the folder was open",
    "queue overflowed",
    "datagram too large",
    "deaf receiver given up",
    "rate limited",
    "one-way transfer received",
    "sent again",
];

const STEADY: Mix = Mix { name: "steady", jitter: Span::NONE, ..Mix::CALM };

const OUTAGES: Often =
    Often { runs_ppm: 500_000, gap: Span::millis(30, 1_000), length: Span::millis(10, 3_000) };

const ROUGH: Mix = Mix {
    name: "rough",
    delay: Span::micros(50, 10_000),
    late: Odds { runs_ppm: 500_000, low_ppm: 100, high_ppm: 10_000 },
    late_by: Span::millis(1, 500),
    duplicate: Odds { runs_ppm: 500_000, low_ppm: 100, high_ppm: 50_000 },
    partition: OUTAGES,
    pause: Often { length: Span::millis(5, 500), ..OUTAGES },
    crash: Often { runs_ppm: 300_000, ..OUTAGES },
    ..Mix::CALM
};

/// Maximum time for which the faults of the mix last.
const FAULTS_TIME: Duration = Duration::from_secs(5);

type Cluster = Sim<Host, (), Checks, ()>;

/// Runs the plan's seed without the given rules. The plan's number of events sets the files' size.
pub fn run(plan: Plan, rules: Without) -> Run {
    // Delays alone excuse no overhead and no failure.
    let Mix { delay, sync, .. } = plan.mix;
    let is_steady = plan.mix == Mix { name: plan.mix.name, delay, sync, ..STEADY };
    let longest_crash = plan.mix.crash.length.high;

    let mut random = Random::new(plan.seed);
    let scenario = Rc::new(Scenario::draw(&mut random, plan.max_events, is_steady, rules));
    let hosts = (0..=scenario.links.len() as u64).map(|id| (NodeId(id), (id, scenario.clone())));
    let mut sim = Cluster::new(plan, hosts, (), Checks, ());

    if !is_steady {
        sim.run_until(FAULTS_TIME, has_ended);
        sim.calm();
        sim.run_for(longest_crash);
    }
    await_end(&mut sim, &scenario);

    // After an outage, the user of a real sender would send again too.
    if !is_steady && unserved(&sim).is_some() {
        sim.reached("sent again");
        sim.crash(SENDER);
        sim.restart(SENDER);
        await_end(&mut sim, &scenario);
    }
    if let Some(detail) = unserved(&sim).filter(|_| sim.verdict().is_sound()) {
        sim.stuck(detail);
    }

    let points: Vec<_> = sim.engines().flat_map(|(_, host)| host.points()).collect();
    points.into_iter().for_each(|point| sim.reached(point));
    sim.finish();
    sim.made()
}

fn has_ended(sim: &Cluster) -> bool {
    sim.engine(SENDER).is_some_and(Host::is_done)
}

fn await_end(sim: &mut Cluster, scenario: &Scenario) {
    let limit = scenario.time_limit();
    if !sim.run_until(limit, has_ended) && sim.verdict().is_sound() {
        sim.stuck(format!("the sender has not ended after {limit:.0?}: {scenario:?}"));
    }
    // The last datagrams of a one-way transfer are still on their way.
    sim.run_for(Duration::from_secs(1));
}

/// Describes a receiver that should have all blocks and does not.
fn unserved(sim: &Cluster) -> Option<String> {
    let (node, _) = sim.engines().find(|(_, host)| !host.is_done())?;
    Some(format!("the transfer has ended, and {node} lacks blocks"))
}
