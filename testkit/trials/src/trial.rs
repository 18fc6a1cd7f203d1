//! The description shared by all trials.

use synod_engine::Without;
use synod_sim::{Mix, Plan, Run, Transport};

use crate::{
    anti_entropy, basic_paxos, bully, failover, fle, gossip, maximum, multicast, ring, swim,
};

/// A seeded simulation of one protocol.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    /// The trial's name on the command line.
    pub name: &'static str,
    /// A short description of the protocol.
    pub about: &'static str,
    /// The names of the protocol's safety rules.
    pub rules: &'static [&'static str],
    /// A description of each rule.
    pub meanings: &'static [&'static str],
    /// The fault mixes that the protocol survives. Seeds use them in turn.
    pub mixes: &'static [Mix],
    /// The supported transports. Seeds use them in turn.
    pub transports: &'static [Transport],
    /// Coverage points that a thousand runs must reach.
    pub points: &'static [&'static str],
    /// Makes a run with some rules disabled. This should not be a generic function, which would be
    /// compiled again in every crate that names the trial's constant.
    pub without: fn(Plan, Without) -> Run,
}

const TRIALS: [Trial; 10] = [
    basic_paxos::TRIAL,
    bully::TRIAL,
    failover::TRIAL,
    fle::TRIAL,
    gossip::TRIAL,
    maximum::TRIAL,
    multicast::TRIAL,
    ring::TRIAL,
    anti_entropy::TRIAL,
    swim::TRIAL,
];

impl Trial {
    pub fn all() -> impl Iterator<Item = Self> {
        TRIALS.into_iter()
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|trial| trial.name == name)
    }

    /// The plan of a seed: mixes and transports take turns.
    pub fn plan(&self, seed: u64) -> Plan {
        let turn = seed as usize;
        let transport = self.transports[turn % self.transports.len()];
        let mix = self.mixes[turn / self.transports.len() % self.mixes.len()].clone();
        Plan { seed, mix, transport, ..Plan::default() }
    }

    /// The run of this plan, all rules kept. It disables none through [`Without`], so that the simulator
    /// is compiled once per protocol.
    pub fn run(&self, plan: Plan) -> Run {
        self.run_without(Without::default(), plan)
    }

    /// The run of this plan with some rules taken out.
    pub fn run_without(&self, rules: Without, plan: Plan) -> Run {
        (self.without)(plan, rules)
    }
}
