//! Schedules for any program with a leader: it must keep a healthy one, and outlive any minority.

use super::Schedule;
use crate::options::Nemesis;
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::{Director, Ticket};

/// The time for which a program without a leader is watched for its timers.
const WATCH_MS: u64 = 500;

pub(crate) const TIMEOUTS: Schedule = Schedule {
    name: "timeouts",
    situation: "the lab measures the program's timeouts",
    sizes: &[],
    rounds: 1,
    script: timeouts,
};

pub(crate) const HEALTHY: Schedule = Schedule {
    name: "healthy leader",
    situation: "a leader works without any fault, idle and busy",
    sizes: &[3, 5],
    rounds: 1,
    script: healthy,
};

pub(crate) const MINORITY: Schedule = Schedule {
    name: "minority away",
    situation: "each node in turn stays away, the leader first",
    sizes: &[3, 4, 5],
    rounds: 2,
    script: minority,
};

/// Lets the program elect a leader and replace it. The run's longest wait is then an election.
fn timeouts(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    if !director.workload.has_leader() {
        let requests = if director.workload.coordinator().is_some() { 1 } else { 4 };
        for _ in 0..requests {
            director.ask_anything(0)?;
        }
        director.wait(WATCH_MS)?;
    } else if let Ok(server) = director.try_serve(&all)?
        && all.len() >= 3
        && director.allows(Nemesis::Partition)
    {
        // One node may campaign at once after its start, so only a replacement shows the timeout.
        let leader = director.leader_beside(server, &all)?;
        let rest = director.others(&[leader]);
        director.connect(&[&rest]);
        director.try_serve(&rest)?.ok();
    }
    // The final requests would show nothing about timeouts.
    Err(Stop::Missed)
}

fn healthy(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    // A candidate of the first election may still depose its winner, so one change is allowed.
    let mut change = None;
    for _ in 0..2 {
        let server = director.serve(&all)?;
        change = watch_leader(director, server)?;
        if change.is_none() {
            break;
        }
    }
    change.map_or(Ok(()), |(text, proof)| Err(deposed(director, &text, &proof)))
}

/// Describes the first sign that the leader has changed, if there is any.
fn watch_leader(
    director: &mut Director<'_, '_>,
    server: usize,
) -> Result<Option<(String, Vec<Ticket>)>, Stop> {
    let pace_ms = director.pace_ms;
    let term = director.highest_term();
    director.wait(5 * pace_ms)?;

    // Enough requests that each kind succeeds, whatever the seeds bring.
    for _ in 0..40 {
        let ticket = director.ask_anything(server)?;
        director.wait_until(4 * pace_ms, |director| director.outcome(ticket).is_some())?;
        let latest = director.highest_term();
        if latest > term {
            return Ok(Some((format!("the term rose from {term} to {latest}"), vec![])));
        }
        if !director.is_served(ticket) {
            return Ok(Some((format!("n{server} stopped serving requests"), vec![ticket])));
        }
        director.wait(pace_ms / 20)?;
    }
    Ok(None)
}

/// Fails a program that has changed its leader without a reason.
pub(super) fn deposed(director: &mut Director<'_, '_>, sign: &str, proof: &[Ticket]) -> Stop {
    let text = format!(
        "All nodes could reach the leader, but {sign}. Heartbeats must come more often than \
         election timeouts, and must keep every node, the leader too, from starting an election."
    );
    director.fail("a healthy leader is deposed", text, proof)
}

fn minority(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let mut leader = director.leader(&all)?;
    let mut waiting = director.others(&[leader]);
    waiting.insert(0, leader);
    let crashes = director.round % 2 == 1 && director.allows(Nemesis::Kill);

    // The previous minority returns as the next one leaves. Progress then needs nodes that lag.
    for away in waiting.chunks(all.len() - director.majority()) {
        let rest = director.others(away);
        director.heal();
        if crashes {
            for node in away {
                director.begin(Effect::Kill { node: *node });
            }
        } else {
            director.connect(&[&rest, away]);
        }

        // A leader that is cut off must neither acknowledge a write nor answer from its old state.
        if away.contains(&leader) {
            director.write(leader, 1)?;
        }
        leader = director.leader(&rest)?;
        for node in away {
            director.read(*node)?;
        }
        director.wait(director.pace_ms * (1 + 2 * (director.round % 2)) / 2)?;
    }
    Ok(())
}
