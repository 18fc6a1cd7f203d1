//! Schedules for MapReduce: a cluster without faults, workers that report late, and a last worker.

use super::Schedule;
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::{Director, Ticket};
use crate::workloads::map_reduce::{Attempt, COORDINATOR, JOB_LIMIT_MS, MapReduce, Phase, job};

/// A time after which any permitted timeout of a task has expired.
const BEYOND_TIMEOUT_MS: u64 = 13_000;

/// For each variant of `late_workers`: the phase of the first job in which workers become slow,
/// and the job and phase in which they go on.
const DELAYS: [(Phase, u64, Phase); 5] = [
    (Phase::Map, 1, Phase::Reduce),
    (Phase::Map, 2, Phase::Map),
    (Phase::Map, 2, Phase::Reduce),
    (Phase::Reduce, 2, Phase::Map),
    (Phase::Reduce, 2, Phase::Reduce),
];

pub(crate) const MAP_REDUCE: &[&Schedule] = &[
    &Schedule {
        name: "healthy workers",
        situation: "jobs run without any fault",
        sizes: &[5],
        rounds: 2,
        script: healthy_workers,
    },
    &Schedule {
        name: "late workers",
        situation: "workers finish their tasks during a later phase or job",
        sizes: &[5],
        rounds: 4 * DELAYS.len() as u64,
        script: late_workers,
    },
    &Schedule {
        name: "last worker",
        situation: "only one worker remains, which has failed before",
        sizes: &[3, 4],
        rounds: 6,
        script: last_worker,
    },
    &Schedule {
        name: "duplicate reports",
        situation: "all reports arrive twice, while one task is lost",
        sizes: &[4],
        rounds: 2,
        script: duplicate_reports,
    },
];

fn submit(director: &mut Director<'_, '_>, number: u64) -> Result<Ticket, Stop> {
    director.ask(COORDINATOR, job(number, 8, 4))
}

/// Demands that a job ends, unless the condition holds before that.
fn run_until(
    director: &mut Director<'_, '_>,
    ticket: Ticket,
    condition: impl Fn(&MapReduce) -> bool,
) -> Result<(), Stop> {
    let is_over = |director: &Director<'_, '_>| {
        director.outcome(ticket).is_some() || condition(director.observed())
    };
    if director.wait_until(JOB_LIMIT_MS, is_over)? {
        return Ok(());
    }
    let text = "A worker could reach the coordinator, but a job did not end within 120 s. Every \
                task needs a timeout, and a worker must recover from a lost message or a crash.";
    Err(director.fail("a job does not end", text.into(), &[ticket]))
}

fn finish(director: &mut Director<'_, '_>, ticket: Ticket) -> Result<(), Stop> {
    run_until(director, ticket, |_| false)
}

/// Waits until this many workers run tasks of a phase of the latest job, and returns them.
fn busy_workers(
    director: &mut Director<'_, '_>,
    ticket: Ticket,
    phase: Phase,
    count: usize,
) -> Result<Vec<usize>, Stop> {
    let earlier = director.observed::<MapReduce>().attempts.len();
    let busy = |seen: &MapReduce| {
        let is_busy = |attempt: &&Attempt| attempt.phase == phase && seen.is_running(attempt);
        let mut nodes: Vec<_> =
            seen.attempts[earlier..].iter().filter(is_busy).map(|attempt| attempt.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    };
    run_until(director, ticket, |seen| busy(seen).len() >= count)?;
    Some(busy(director.observed())).filter(|nodes| nodes.len() >= count).ok_or(Stop::Missed)
}

fn healthy_workers(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    for number in 1..=3 {
        let ticket = submit(director, number)?;
        finish(director, ticket)?;
        // Workers must outlast a time without work.
        director.wait((number - 1) * BEYOND_TIMEOUT_MS / 2)?;
    }

    let workers = director.others(&[COORDINATOR]);
    let seen: &MapReduce = director.observed();
    let repeated = seen.pairs().find(|(first, second)| first.file == second.file);
    if let Some((first, second)) = repeated {
        let text = format!(
            "Without any fault, n{} used {} in step {}, and n{} again in step {}. A task may be \
             repeated only after 2 s.",
            first.node, first.file, first.began, second.node, second.began
        );
        return Err(director.fail("a task runs twice without a fault", text, &[]));
    }

    let is_parallel = |phase| {
        seen.pairs().any(|(first, next)| {
            let overlap = first.node != next.node && first.ended > Some(next.began);
            overlap && first.phase == phase && next.phase == phase
        })
    };
    let is_idle = |worker: &usize| seen.attempts.iter().all(|attempt| attempt.node != *worker);
    let lack = match workers.into_iter().filter(is_idle).min() {
        Some(idle) => format!("n{idle} ran no task"),
        None if !is_parallel(Phase::Map) => "no two workers ran map tasks at one time".into(),
        None if !is_parallel(Phase::Reduce) => "no two workers ran reduce tasks at one time".into(),
        None => return Ok(()),
    };
    let text = format!("In three jobs without any fault, {lack}.");
    Err(director.fail("the work is not spread", text, &[]))
}

fn late_workers(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let (slow_in, late_job, late_in) = DELAYS[director.round as usize % DELAYS.len()];
    let mut ticket = submit(director, 1)?;
    let slow = busy_workers(director, ticket, slow_in, 2)?;

    // A paused worker also writes its files late. Otherwise only its report is late.
    let faults = if director.round.is_multiple_of(2) {
        slow.iter().map(|node| director.begin(Effect::Pause { node: *node })).collect()
    } else {
        vec![director.hold(&slow, &[COORDINATOR])]
    };
    if late_job == 2 {
        finish(director, ticket)?;
        ticket = submit(director, 2)?;
    }

    // The running tasks are lost, so a late report that is taken for one of them leaves a gap.
    busy_workers(director, ticket, late_in, 1)?;
    for fault in faults {
        director.end(fault);
    }
    let others = director.others(&[&slow[..], &[COORDINATOR]].concat());
    director.restart(&others)?;
    finish(director, ticket)
}

fn last_worker(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let phase = if director.round.is_multiple_of(2) { Phase::Map } else { Phase::Reduce };
    let ticket = submit(director, 1)?;
    let last = busy_workers(director, ticket, phase, 1)?[0];

    // The worker loses its task and its messages, and the coordinator may give it up.
    let rest = director.others(&[last]);
    director.begin(match director.round % 3 {
        0 => Effect::Kill { node: last },
        1 => Effect::Pause { node: last },
        _ => Effect::Partition { left: vec![last], right: rest },
    });
    director.wait(BEYOND_TIMEOUT_MS)?;
    finish(director, ticket)?;
    director.heal();

    // The other workers crash for good, in the middle of their tasks.
    let ticket = submit(director, 2)?;
    busy_workers(director, ticket, phase, 1)?;
    for node in director.others(&[COORDINATOR, last]) {
        director.begin(Effect::Kill { node });
    }
    finish(director, ticket)
}

fn duplicate_reports(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let phase = if director.round.is_multiple_of(2) { Phase::Map } else { Phase::Reduce };
    let ticket = submit(director, 1)?;
    let node = busy_workers(director, ticket, phase, 1)?[0];
    director.begin(Effect::Kill { node });
    director.begin(Effect::Duplicate { percent: 100 });
    finish(director, ticket)?;

    // The copy of the last report arrives when no job runs.
    director.wait(director.pace_ms)
}
