//! The run of one seed with a guest that has its own address. Clients stream through an echo server
//! while replicas crash, pause and lose contact. No connection may break, lose a byte or repeat one.
//!
//! The replicas run the production [`synod_vm_core::tcp`] code. The TCP of clients and kernels is a model.

mod echo;
mod lan;
mod model;
mod replica;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Engine, NodeId, Token, Violation, Without};
use synod_sim::{ClientId, Outside, Plan, Run, Sim, Verdict, Workload};
use synod_vm_core::{Checks, Config, Request, Standing, Vm};

use crate::cluster::CONFIG;
use lan::Lan;
use replica::{Replica, Shared};

/// Number of replicas. A replica that has crashed or halted never returns.
const REPLICAS: u64 = 5;
/// The interval at which clients and the network take a step.
const STEP: Duration = Duration::from_millis(4);

type Nodes = Sim<Vm, Replica, Checks, Clients>;
type Context<'a> = Outside<'a, Vm, Replica>;

#[derive(Clone, Copy)]
enum Fault {
    CrashPrimary,
    CrashBackup,
    PausePrimary,
    /// The replicas lose contact with each other, but not with the clients.
    Partition,
    Move,
}

/// Drives the clients, and draws the faults, each with the time before it.
struct Clients {
    shared: Rc<RefCell<Shared>>,
    faults: Vec<(Duration, Fault)>,
}

impl Workload<Vm, Replica> for Clients {
    fn begin(&mut self, context: &mut Context<'_>) {
        use Fault::{CrashBackup, CrashPrimary, Move, Partition, PausePrimary};
        let (random, mut shared) = (context.rng(), self.shared.borrow_mut());
        (shared.takes_snapshots, shared.lan) = (random.chance(500_000), Lan::new(random));
        for _ in 0..2 {
            let faults = [CrashPrimary, CrashPrimary, CrashBackup, PausePrimary, Partition, Move];
            let fault = faults[random.below(faults.len() as u64) as usize];
            self.faults.push((Duration::from_micros(random.below(250_000)), fault));
        }
        context.wake(ClientId(0), STEP);
    }

    fn woken(&mut self, context: &mut Context<'_>, client: ClientId) {
        let now = context.now();
        match self.shared.borrow_mut().lan.step(now, context.rng()) {
            Ok(()) => context.wake(client, STEP),
            Err(why) => {
                context
                    .violated(Violation { invariant: "connections survive", detail: why.into() });
            }
        }
    }

    fn answered(&mut self, _: &mut Context<'_>, _: ClientId, _: u64, (): ()) {}
}

/// The primary and the backup, if either would survive a crash of the other.
fn pair(sim: &Nodes) -> Option<[NodeId; 2]> {
    sim.engines().find_map(|(primary, engine)| {
        let own = engine.view();
        let Standing::Primary { follower: Some(backup), .. } = own.standing else { return None };
        let other = sim.engine(backup)?.view();
        let is_stable =
            other.standing == Standing::Backup && !own.is_claiming && !other.is_claiming;
        is_stable.then_some([primary, backup])
    })
}

/// Runs the plan's seed without the given rules. A stall counts as a failure only if `must_finish`.
pub(crate) fn run(plan: Plan, rules: Without, must_finish: bool) -> Run {
    let (config, max_events) = (Config { has_own_address: true, ..CONFIG }, plan.max_events);
    let nodes = (0..=REPLICAS).map(NodeId).map(|id| (id, (id, config, rules)));
    let shared = Rc::new(RefCell::new(Shared { rules, ..Shared::default() }));
    let clients = Clients { shared: shared.clone(), faults: Vec::new() };
    let mut sim: Nodes = Sim::new(plan, nodes, shared.clone(), Checks::default(), clients);
    let result = Verdict::guard(|| {
        let is_over = |sim: &Nodes| shared.borrow().has_ended || sim.report().events >= max_events;
        for (delay, fault) in sim.workload().faults.clone() {
            sim.run_until(Duration::from_secs(2), |sim| is_over(sim) || pair(sim).is_some());
            sim.run_until(delay, is_over);
            if let Some(pair) = pair(&sim).filter(|_| !is_over(&sim) && sim.verdict().is_sound()) {
                inject(&mut sim, fault, pair);
                sim.run_until(Duration::from_millis(200), is_over);
            }
        }
        sim.calm();
        shared.borrow_mut().lan.calm();
        sim.run_until(Duration::from_secs(20), |_| shared.borrow().has_ended);
        let shared = shared.borrow();
        if !shared.has_started {
            sim.reached("guest never started");
        } else if !shared.has_ended && sim.verdict().is_sound() {
            sim.stuck(format!("the guest has not ended; {}", shared.lan.progress()));
        }
        sim.finish();
    });
    let mut run = sim.made();
    match (result, &run.report.verdict) {
        (Err(panicked), _) => run.report.verdict = panicked,
        (Ok(()), Verdict::Stuck(detail)) if !must_finish => {
            run.report.verdict = Verdict::Undecided(format!("{detail}; no pair survives this mix"));
        }
        (Ok(()), _) => {}
    }
    if let Some(decisions) = &mut run.decisions {
        decisions.ended = run.report.verdict.name();
    }
    run
}

fn inject(sim: &mut Nodes, fault: Fault, [primary, backup]: [NodeId; 2]) {
    match fault {
        Fault::CrashPrimary => sim.crash(primary),
        Fault::CrashBackup => sim.crash(backup),
        Fault::PausePrimary => sim.pause(primary, Duration::from_millis(300)),
        Fault::Partition => sim.star(Vm::RELAY),
        Fault::Move => sim.request(Vm::RELAY, Token(0), Request::Move),
    }
}
