//! Equal seeds give equal runs, and a run can be replayed from what it drew.

use crate::toy;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::toy::{Promises, Toy};
use synod_sim::{
    Chance, ClientId, Decisions, Mix, Outside, Plan, Report, Rng, Sim, Step, Transport, Workload,
    parting,
};

fn run(plan: Plan) -> (Report, String, Option<Decisions>) {
    let mut sim = Sim::<Toy, (), _, _>::new(plan, toy::configs(4), (), Promises::default(), ());
    let report = sim.run();
    (report, sim.trace().unwrap_or_default().to_owned(), sim.decisions())
}

fn plan(seed: u64, mix: Mix) -> Plan {
    Plan { seed, mix, max_events: 2_000, trace: true, ..Plan::default() }
}

#[test]
fn the_same_seed_gives_the_same_trace_to_the_byte() {
    for mix in Mix::NAMED {
        let (report, trace, _) = run(plan(7, mix.clone()));
        let (again, same, _) = run(plan(7, mix.clone()));
        assert_eq!(report, again);
        assert!(trace == same, "{}: traces differ", mix.name);
        let (other, _, _) = run(plan(8, mix));
        assert_ne!(report.trace_hash, other.trace_hash);
    }
}

#[test]
fn a_trace_that_is_written_changes_nothing() {
    let (written, trace, _) = run(plan(3, Mix::DEFAULT));
    let (silent, nothing, _) = run(Plan { trace: false, ..plan(3, Mix::DEFAULT) });
    assert_eq!(written, silent);
    assert!(trace.lines().count() > 2_000 && nothing.is_empty());
}

#[test]
fn a_run_is_replayed_from_its_decisions_alone() {
    for (seed, mix) in (0..).zip(Mix::NAMED) {
        for transport in [Transport::Sessions, Transport::Datagrams] {
            let plan = Plan { transport, ..plan(seed, mix.clone()) };
            let (drawn, trace, none) = run(plan.clone());
            assert!(none.is_none());
            let (recorded, _, log) = run(Plan { chance: Chance::Recorded, ..plan.clone() });
            assert_eq!(drawn, recorded);
            let log: Decisions = log.unwrap().to_string().parse().unwrap();
            let chance = Chance::Replayed(log);
            let (replayed, same, _) = run(Plan { chance, seed: 999, ..plan });
            assert_eq!(drawn, replayed);
            assert!(trace == same, "{}: traces differ", mix.name);
        }
    }
}

#[test]
fn a_log_that_is_cut_off_goes_on_calmly() {
    let plan = plan(5, Mix::CRASHY);
    let (loud, _, log) = run(Plan { chance: Chance::Recorded, ..plan.clone() });
    let mut log = log.unwrap();
    log.streams.iter_mut().skip(1).for_each(|draws| draws.truncate(20));
    let (calmer, _, _) = run(Plan { chance: Chance::Replayed(log), ..plan });
    assert!(calmer.verdict.is_sound());
    assert!(calmer.counts.lost < loud.counts.lost);
}

#[test]
fn an_rng_replays_what_it_recorded() {
    let roll = |rng: &mut Rng| {
        let rolls: Vec<u64> = (1..50).map(|bound| rng.below(bound)).collect();
        (rolls, rng.chance(500_000), rng.between(7, 9), rng.bits(), rng.chance(0))
    };
    let mut recording = Rng::recording(11);
    let rolled = roll(&mut recording);
    assert_eq!(roll(&mut Rng::new(11)), rolled);
    assert_eq!(roll(&mut Rng::replaying(recording.recorded().unwrap().to_vec())), rolled);
}

/// A non-deterministic client that reads state from outside the run.
struct Peeping<'a>(&'a AtomicU64);

impl Workload<Toy, ()> for Peeping<'_> {
    fn begin(&mut self, outside: &mut Outside<'_, Toy, ()>) {
        outside.wake(ClientId(7), Duration::from_secs(3));
    }

    fn woken(&mut self, outside: &mut Outside<'_, Toy, ()>, client: ClientId) {
        let seen = self.0.fetch_add(1, Ordering::Relaxed);
        outside.wake(client, Duration::from_secs(1 + seen));
    }

    fn answered(&mut self, _: &mut Outside<'_, Toy, ()>, _: ClientId, _: u64, (): ()) {}
}

#[test]
fn a_nondeterministic_run_is_reported_at_its_first_differing_step() {
    let shared = AtomicU64::new(0);
    let steps = |seen: &AtomicU64| -> Vec<Step> {
        let plan = Plan { keep_steps: true, max_events: 20_000, ..plan(1, Mix::DEFAULT) };
        let mut sim = Sim::new(plan, toy::configs(4), (), Promises::default(), Peeping(seen));
        sim.run();
        sim.steps()
    };
    let (one, two) = (steps(&shared), steps(&shared));
    let same = one.iter().zip(&two).take_while(|(one, two)| one == two).count();
    assert!(one[same].at > Duration::from_secs(3) && one.len() > 1_000);
    let difference = parting(&one, &two).unwrap();
    assert!(difference.starts_with(&format!("step {} is", same + 1)), "{difference}");
    assert_eq!(parting(&steps(&AtomicU64::new(0)), &steps(&AtomicU64::new(0))), None);
    assert_eq!(parting(&one, &one[..9]).unwrap(), format!("step 10 is {} or the end", one[9]));
}
