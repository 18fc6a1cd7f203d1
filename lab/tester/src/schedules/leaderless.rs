//! Schedules for programs whose nodes serve requests on their own.

use super::Schedule;
use crate::problem::Stop;
use crate::run::{Director, Ticket};

/// The time in which a node must answer, as for the clients of any seed.
const ANSWER_MS: u64 = 5_000;
/// The length of an outage. It outlasts any limited number of retries that a student would choose.
const OUTAGE_MS: u64 = 30_000;

pub(crate) const BURSTS: Schedule = Schedule {
    name: "bursts",
    situation: "all nodes get many requests in the same millisecond",
    sizes: &[],
    rounds: 2,
    script: bursts,
};

pub(crate) const OUTAGE: Schedule = Schedule {
    name: "long outage",
    situation: "every node serves requests alone, and stays cut off for long",
    sizes: &[],
    rounds: 2,
    script: outage,
};

pub(crate) const MANY_IDS: Schedule = Schedule {
    name: "many ids",
    situation: "twelve nodes give out ids, and one crashes after round numbers of them",
    sizes: &[12],
    rounds: 1,
    script: many_ids,
};

/// Sends each of these nodes several requests at once, and waits for their answers.
fn burst(
    director: &mut Director<'_, '_>,
    nodes: &[usize],
    count: usize,
) -> Result<Vec<Ticket>, Stop> {
    let targets = nodes.iter().cycle().take(count * nodes.len());
    let asked = targets.map(|node| director.ask_anything(*node)).collect::<Result<Vec<_>, _>>()?;
    let deadline_ms = director.now_ms() + ANSWER_MS;
    for ticket in &asked {
        let left_ms = deadline_ms - director.now_ms();
        director.wait_until(left_ms, |director| director.outcome(*ticket).is_some())?;
    }
    Ok(asked)
}

fn bursts(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    for _ in 0..3 {
        burst(director, &all, 4)?;
        // Nodes crash before they have passed anything on, or after all have agreed.
        director.wait(director.round % 2 * 4 * director.pace_ms)?;
        director.restart(&all)?;
    }
    Ok(())
}

fn outage(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    director.connect(&[]);
    let asked = burst(director, &all, 3)?;
    if let Some(unserved) = asked.into_iter().find(|ticket| !director.is_served(*ticket)) {
        let text = "A node must serve requests although it can reach no other node.";
        return Err(director.fail("a node alone makes no progress", text.into(), &[unserved]));
    }
    if director.round.is_multiple_of(2) { director.wait(OUTAGE_MS) } else { director.restart(&all) }
}

fn many_ids(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    // Ids that join numbers without a separator collide once two of them have two digits.
    burst(director, &director.nodes(), 12)?;
    // Ids that are reserved in blocks collide at the end of a block.
    for mut count in [12, 1, 2, 10, 11, 12, 12, 12, 12, 12, 12, 12, 100, 101, 1_025, 12] {
        director.restart(&[0])?;
        while count > 0 {
            count -= burst(director, &[0], count.min(10))?.len();
        }
    }
    Ok(())
}
