//! Builds the trial of a service: [`on_log`] for a state machine that implements [`Simulated`], and
//! [`trial!`](crate::trial) for a service with a `sim` crate.

use synod_consensus::Scripted;
use synod_engines::{Wired, Without};
use synod_sim::{Plan, Run};
use synod_trials::Trial;

use super::callers::{Callers, Serving, Simulated};
use super::subject::{MIXES, TRANSPORTS};
use super::{finish, serve};

/// Builds the trial of a service from its `sim` crate.
#[macro_export]
macro_rules! trial {
    ($name:literal, $about:literal, $sim:ident) => {
        $crate::sim::Trial {
            name: $name,
            about: $about,
            rules: $sim::RULES,
            meanings: $sim::MEANINGS,
            mixes: $sim::MIXES,
            transports: $sim::TRANSPORTS,
            points: $sim::POINTS,
            without: $sim::run,
        }
    };
}

/// Builds the trial of a service on a log. Sound runs also use the log type with removable rules,
/// because each further instantiation doubles the compile time.
pub const fn on_log<L, W>(name: &'static str, about: &'static str) -> Trial
where
    L: Wired + Scripted<Rules = Without>,
    W: Simulated,
{
    Trial {
        name,
        about,
        rules: L::RULES,
        meanings: L::MEANINGS,
        mixes: MIXES,
        transports: TRANSPORTS,
        points: W::POINTS,
        without: run::<L, W>,
    }
}

fn run<L, W>(plan: Plan, rules: Without) -> Run
where
    L: Wired + Scripted<Rules = Without>,
    W: Simulated,
{
    let workload = W::under(&plan);
    let state = workload.state();
    let callers = |settings| Callers::new(workload, settings);
    finish(&mut serve::<L, _, Serving<W>, _>(plan, rules, state, callers))
}
