//! Schedules for Raft's snapshots (section 7 of the paper).

use serde_json::{Value, json};

use super::Schedule;
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::Director;
use crate::workloads::snapshots::REPEAT;

/// Two clients that no other request uses, so that they stay silent until they repeat their own.
const WRITER: usize = 490;
const READER: usize = 491;
/// The key of these two clients. It is above all others, so that the final reads include it.
const KEY: u64 = 1_000_000;
/// Enough requests for several snapshots, even if reads stay out of the log.
const MAX_REQUESTS_PER_SNAPSHOT: usize = 200;

pub(crate) const SNAPSHOTS: &[&Schedule] = &[
    &Schedule {
        name: "installed snapshot",
        situation: "a node leads with the state from another's snapshot, and gets old requests again",
        sizes: &[3, 5],
        rounds: 4,
        script: installed_snapshot,
    },
    &Schedule {
        name: "late snapshots",
        situation: "snapshots reach a follower that already has their entries",
        sizes: &[3],
        rounds: 3,
        script: late_snapshots,
    },
    &Schedule {
        name: "empty log",
        situation: "a node votes right after a snapshot, and its rival lags",
        sizes: &[3],
        rounds: 4,
        script: empty_log,
    },
    &Schedule {
        name: "long history",
        situation: "hundreds of requests pass, for a time without one follower",
        sizes: &[3],
        rounds: 1,
        script: long_history,
    },
];

/// Sends the workload's requests to a leader, one at a time.
fn load(director: &mut Director<'_, '_>, leader: usize, count: usize) -> Result<(), Stop> {
    for _ in 0..count {
        let ticket = director.ask_anything(leader)?;
        director.wait_until(4 * director.pace_ms, |director| director.outcome(ticket).is_some())?;
        if !director.is_served(ticket) {
            return Err(Stop::Missed);
        }
    }
    Ok(())
}

/// Sends requests until the leader's snapshot covers an entry that does not exist yet.
fn outrun(director: &mut Director<'_, '_>, leader: usize) -> Result<(), Stop> {
    let committed = director.number(leader, "commitIndex");
    for _ in 0..MAX_REQUESTS_PER_SNAPSHOT {
        if director.number(leader, "snapshotIndex") > committed {
            return Ok(());
        }
        load(director, leader, 1)?;
    }
    Err(Stop::Missed)
}

/// Sends an append and a read of the two silent clients. With `repeats`, they are their last ones.
fn ask_silent(director: &mut Director<'_, '_>, leader: usize, repeats: bool) -> Result<(), Stop> {
    let append = json!({"type": "append", "key": KEY, "value": "[1]"});
    for (client, mut body) in [(WRITER, append), (READER, json!({"type": "get", "key": KEY}))] {
        if repeats {
            body[REPEAT] = Value::Bool(true);
        }
        let ticket = director.ask_as(client, leader, body);
        director.wait_until(4 * director.pace_ms, |director| director.outcome(ticket).is_some())?;
        if !director.is_served(ticket) {
            return Err(Stop::Missed);
        }
    }
    Ok(())
}

fn installed_snapshot(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let first = director.leader(&all)?;

    // A deposed leader has conflicting entries, beyond the end of the snapshot that it will get.
    let has_conflict = director.round % 4 >= 2;
    let laggard = if has_conflict { first } else { director.others(&[first])[0] };
    let rest = director.others(&[laggard]);
    director.connect(&[&rest]);
    if has_conflict {
        director.write(laggard, 40)?;
    }
    let leader = director.leader(&rest)?;
    ask_silent(director, leader, false)?;
    outrun(director, leader)?;

    // The majority needs the laggard, which must keep the snapshot in a crash.
    let spare = director.others(&[leader, laggard]);
    let (helpers, behind) = spare.split_at(director.majority() - 2);
    let group = [&[leader, laggard], helpers].concat();
    director.connect(&[&group]);
    if director.round.is_multiple_of(2) {
        let before = director.number(laggard, "snapshotIndex");
        let has_installed =
            |director: &Director<'_, '_>| director.number(laggard, "snapshotIndex") > before;
        director.wait_until(10 * director.pace_ms, has_installed)?;
        director.restart(&[laggard])?;
    }
    director.serve(&group)?;

    // Now only the laggard has the last write, so it must lead. After that, all rely on storage.
    let group = [&[laggard], behind].concat();
    director.connect(&[&group]);
    let leader = director.leader(&group)?;
    ask_silent(director, leader, true)?;
    outrun(director, leader)?;
    director.heal();
    director.restart(&all)?;
    let leader = director.leader(&all)?;
    ask_silent(director, leader, true)
}

fn late_snapshots(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    for burst in [7, 13, 33] {
        let leader = director.leader(&all)?;
        let follower = director.others(&[leader])[0];

        // Without the follower's replies, the leader sends it a snapshot of entries that it has.
        // A burst leaves further entries after the snapshot, before the follower commits any.
        let cut = director.cut(&[follower], &all);
        director.write(leader, burst)?;
        director.wait(director.pace_ms / 2)?;
        outrun(director, leader)?;

        // Copies of the snapshot and of old entries arrive when the follower has gone on.
        let copies = director.begin(Effect::Duplicate { percent: 100 });
        director.wait(director.pace_ms / 2)?;
        director.end(cut);
        load(director, leader, 20)?;
        director.end(copies);
        load(director, leader, 20)?;

        // The follower's state machine becomes visible when it leads.
        let group = director.others(&[leader]);
        director.connect(&[&group]);
        director.serve(&group)?;
        director.heal();
    }
    Ok(())
}

fn empty_log(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    let followers = director.others(&[leader]);
    let voter = followers[0];
    director.wait(director.pace_ms)?;
    director.connect(&[&[leader, voter]]);

    // The next heartbeat lets the voter take the same snapshot. Only that shows its last entry.
    outrun(director, leader)?;
    director.wait(director.pace_ms)?;
    director.connect(&[&followers]);
    if director.round.is_multiple_of(2) {
        director.restart(&[voter])?;
    }
    director.serve(&followers).map(drop)
}

fn long_history(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    load(director, leader, 300)?;
    let away = director.others(&[leader])[0];
    director.begin(Effect::Kill { node: away });
    load(director, leader, 200)
}
