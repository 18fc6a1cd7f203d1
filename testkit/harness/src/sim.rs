//! Seeded runs of services and protocols, for `synod sim`, `synod swarm` and the tests.
//!
//! One seed determines a run: the cluster's size and settings, the faults, the client calls and the
//! membership changes. A run on a replicated log is sound if the log's invariants held after every
//! step, the cluster recovered after the faults, and the client history passes the service's checks.

mod callers;
mod core;
mod draw;
mod injected;
mod injected_bugs;
mod lab;
mod operator;
mod recovery;
mod rivals;
mod runs;
mod served;
mod services;
mod shrink;
mod subject;

use synod_engine::quorum::Voters;
use synod_engine::{Incarnation, NodeId};
use synod_engines::Wired;
use synod_log::Part;
use synod_sim::replicated::Replicated;
use synod_sim::{App, Plan, Run, Sim, Wipe, Workload};

pub use callers::Simulated;
pub use draw::ClientSettings;
use draw::Drawn;
pub use injected::Injected;
pub use injected_bugs::{Found, InjectedBug};
pub use lab::{lab_spec, open_in_lab};
pub use operator::{OPERATOR, Operator};
pub use rivals::{RIVALS, Rivals};
pub use runs::{Runs, narrated};
pub use served::{ClientSet, Served};
pub use services::on_log;
pub use shrink::{Budget, Shrunk, shrink, shrink_while};
pub use subject::{LogService, MIXES, Subject};
pub use synod_trials::Trial;

/// The coverage point of a write that stored data. A batch of any size gets no verdict if its subject
/// lists this point and no run reaches it, because a service that refuses all writes breaks no
/// invariant. Simulations that demand a write after the faults of every run need not list it.
pub const WRITE_ACKNOWLEDGED: &str = "write acknowledged";

/// The number of entries that a recording for the lab keeps of each log, at each step.
const RECORDED_ENTRIES: usize = 12;

/// The cluster that `plan.seed` stands for, with any service on it, and clients with the drawn settings.
pub fn serve<L, S, A, W>(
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
pub fn finish<L: Wired, A: Served<L>, W: Workload<L, A> + ClientSet>(
    cluster: &mut Sim<L, A, L::Invariants, W>,
) -> Run {
    cluster.run_events();
    recovery::recover(cluster);
    cluster.check_history();
    cluster.made()
}
