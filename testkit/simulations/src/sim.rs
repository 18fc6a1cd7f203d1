//! Simulates the store on a replicated log, for `synod sim` and the tests.
//!
//! One seed determines a run: the cluster's size and settings, the faults, the client calls and the
//! membership changes. A run is sound if the log's invariants held after every step, every
//! duplicate got the original's response, the cluster recovered after the faults, the client
//! history is linearizable, and watchers received the correct events. Runs of the mix `leases` have
//! their own clients, which check leases and compaction.

mod callers;
mod clients;
mod core;
mod draw;
mod history;
mod injected_bugs;
mod lab;
mod lanes;
mod leases;
mod operation;
mod operator;
mod planted;
mod queue;
mod recovery;
mod rivals;
mod runs;
mod served;
mod services;
mod shrink;
mod stale;
mod subject;
mod watchers;

use synod_consensus::Scripted;
use synod_engine::{Incarnation, NodeId};
use synod_kv_core::Store;
use synod_log::Part;
use synod_quorum::Voters;
use synod_sim::replicated::{Replica, Replicated};
use synod_sim::{App, Plan, Run, Sim, Wipe, Workload};

use crate::engines::Wired;

pub use callers::Simulated;
pub use clients::Clients;
use draw::{ClientSettings, Drawn};
pub(crate) use history::History;
pub use injected_bugs::{Found, InjectedBug};
pub use lab::lab_specs;
pub(crate) use lanes::write;
pub(crate) use operation::op;
pub use planted::Planted;
pub use runs::{Runs, narrated};
use served::{ClientSet, Served};
pub use shrink::{Budget, Shrunk, shrink, shrink_while};
pub use subject::Subject;

/// The number of entries that a recording for the lab keeps of each log, at each step.
const RECORDED_ENTRIES: usize = 12;

/// The former name of [`InjectedBug`].
#[deprecated(note = "renamed to `InjectedBug`")]
pub type Canary = InjectedBug;

/// A simulated cluster: the log `L`, the store keeping the rules `S`.
pub type Cluster<L, S> = Sim<L, Replica<Store<S>>, <L as Scripted>::Invariants, Clients>;

/// The cluster that `plan.seed` stands for, its log keeping `rules`, the stores theirs.
#[must_use]
pub fn cluster<L, S>(plan: Plan, rules: L::Rules, of_stores: S) -> Cluster<L, S>
where
    L: Wired<Rules: Copy>,
    S: synod_kv_core::rules::Rules,
{
    serve(plan, rules, Store::new().with_rules(of_stores), Clients::new)
}

/// The cluster that `plan.seed` stands for, with any service on it, and the clients that go with these habits.
fn serve<L, S, A, W>(
    mut plan: Plan,
    rules: L::Rules,
    empty: S,
    clients: impl FnOnce(ClientSettings) -> W,
) -> Sim<L, A, L::Invariants, W>
where
    L: Wired<Rules: Copy>,
    A: App<L, Config = Replicated<S>>,
    W: Workload<L, A>,
{
    let drawn = draw::draw(plan.seed, &plan.mix);
    let Drawn { options, founders, spares, mut settings, lag, cancel_ppm } = drawn;
    settings.arbiters = L::ARBITERS;
    if settings.rivals.is_some() {
        plan.mix = draw::stormy(&plan.mix);
    }
    let app = Replicated { lag, cancel_ppm, ..Replicated::new(empty) };
    let count = founders.len() as u64 + spares;
    let engines = (1..=count).map(NodeId).map(|node| {
        let initial_voters = founders.contains(&node).then(|| Voters::new(founders.clone()));
        (node, L::config(Part { node, initial_voters, incarnation: None }, &options, rules))
    });
    let sim = Sim::new(plan, engines, app, L::Invariants::default(), clients(settings));
    let details = |log: &L| synod_lab::log::view(log, RECORDED_ENTRIES).to_string();
    sim.with_wipes(newborn::<L>).with_details(details)
}

/// The configuration of a node that comes back as this incarnation, after its disk was wiped.
pub fn newborn<L: Wired>(config: &L::Config, wipe: Wipe, incarnation: Incarnation) -> L::Config {
    let part = L::part(config);
    let part = match wipe {
        Wipe::Repaired => part.reborn(incarnation),
        Wipe::Emptied => Part { incarnation: Some(incarnation), ..part.clone() },
    };
    L::with_part(config, part)
}

/// Runs the fault phase, then checks recovery and the history.
fn finish<L: Wired, A: Served<L>, W: Workload<L, A> + ClientSet>(
    cluster: &mut Sim<L, A, L::Invariants, W>,
) -> Run {
    cluster.run_events();
    recovery::recover(cluster);
    cluster.check_history();
    cluster.made()
}
