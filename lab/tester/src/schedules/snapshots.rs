//! Schedules for Raft's snapshots (section 7 of the paper).

use serde_json::{Value, json};

use super::Schedule;
use super::elections::{ONE_WAY_MS, campaign};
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
        name: "overtaken snapshot",
        situation: "a follower commits later entries before a snapshot arrives, and then leads",
        sizes: &[3],
        rounds: 4,
        script: overtaken_snapshot,
    },
    &Schedule {
        name: "follower compacts first",
        situation: "a follower's snapshot covers the entry after which a new leader's requests start",
        sizes: &[3],
        rounds: 2,
        script: follower_compacts_first,
    },
    &Schedule {
        name: "newer tail",
        situation: "a follower commits many old entries while its log ends in a newer term",
        sizes: &[3],
        rounds: 2,
        script: newer_tail,
    },
    &Schedule {
        name: "empty log",
        situation: "a node votes right after a snapshot, and its rival lags",
        sizes: &[3],
        rounds: 4,
        script: empty_log,
    },
    &Schedule {
        name: "restored snapshot",
        situation: "a node restarts, applies further entries, and then sends its snapshot",
        sizes: &[3],
        rounds: 1,
        script: restored_snapshot,
    },
    &Schedule {
        name: "conflicting tail",
        situation: "a follower has a snapshot's last entry, and conflicting entries after it",
        sizes: &[3],
        rounds: 1,
        script: conflicting_tail,
    },
    &Schedule {
        name: "stale snapshot",
        situation: "a deposed leader sends its snapshot to its successor",
        sizes: &[3],
        rounds: 1,
        script: stale_snapshot,
    },
    &Schedule {
        name: "snapshots as heartbeats",
        situation: "a follower's replies are lost, so the leader keeps sending it a snapshot",
        sizes: &[3],
        rounds: 2,
        script: snapshots_as_heartbeats,
    },
    &Schedule {
        name: "missed election",
        situation: "a snapshot is the first message of a term that reaches a follower",
        sizes: &[3],
        rounds: 1,
        script: missed_election,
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
    outrun_any(director, leader, &[leader])
}

/// Like [`outrun`], but ends with the first such snapshot of any of these nodes.
fn outrun_any(director: &mut Director<'_, '_>, leader: usize, nodes: &[usize]) -> Result<(), Stop> {
    let committed = director.number(leader, "commitIndex");
    for _ in 0..MAX_REQUESTS_PER_SNAPSHOT {
        if nodes.iter().any(|node| director.number(*node, "snapshotIndex") > committed) {
            return Ok(());
        }
        load(director, leader, 1)?;
    }
    Err(Stop::Missed)
}

/// Makes a follower compact `offset` entries later than the other nodes. The follower learns of the
/// commit that is due for a snapshot only together with that many later ones.
fn stagger(
    director: &mut Director<'_, '_>,
    leader: usize,
    follower: usize,
    offset: u64,
) -> Result<(), Stop> {
    outrun(director, leader)?;
    director.wait(ONE_WAY_MS)?;
    let cut = director.cut(&[leader], &[follower]);
    let writes = director.write(leader, offset)?;
    director.wait_until(director.pace_ms / 4, |director| {
        writes.iter().all(|write| director.is_served(*write))
    })?;
    // A request that is still in flight would bring the due commit alone.
    director.wait(ONE_WAY_MS)?;
    director.end(cut);
    Ok(())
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

fn overtaken_snapshot(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let pace_ms = director.pace_ms;
    let leader = director.leader(&director.nodes())?;
    let followers = director.others(&[leader]);
    let follower = followers[0];

    // Nodes that compact at the same indexes have no use for each other's snapshots.
    stagger(director, leader, follower, [5, 4, 3, 8][director.round as usize % 4])?;
    load(director, leader, 1)?;

    // Without the follower's replies, the leader sends it the next snapshot. Only one round of
    // messages is delayed, so that the follower starts no election.
    let replies = director.hold(&[follower], &[leader]);
    outrun(director, leader)?;
    let delay_ms = 2 * pace_ms;
    let lag = director.begin(Effect::Lag { from: leader, to: follower, delay_ms });
    director.wait(1)?;
    let sent = director.sent(leader);
    director.wait_until(pace_ms, |director| director.sent(leader) > sent)?;
    director.end(lag);
    director.end(replies);
    director.wait(2 * ONE_WAY_MS)?;

    // The follower applies a write, and then gets the snapshot, which lacks that write.
    director.connect(&[&[leader, follower]]);
    director.serve(&[leader, follower])?;
    director.wait(delay_ms)?;

    // The third node lacks the write too, so the follower must lead. Its first request reads it.
    director.connect(&[&followers]);
    director.serve(&followers).map(drop)
}

fn follower_compacts_first(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let first = director.leader(&director.nodes())?;
    let followers = director.others(&[first]);

    // The node that compacts last gets the longer log, so it becomes the next leader.
    stagger(director, first, followers[0], 3)?;
    director.connect(&[&[first, followers[0]]]);
    director.serve(&[first, followers[0]])?;

    // Without the first leader's replies, every request to it starts after an entry of the old term.
    // Its next snapshot ends in the new term.
    director.heal();
    director.cut(&[first], &followers);
    let leader = director.leader(&followers)?;
    outrun_any(director, leader, &[leader, first])?;
    director.wait(ONE_WAY_MS)?;

    // The leader now needs that follower. A refusal would only send it further back.
    director.heal();
    director.connect(&[&[leader, first]]);
    director.serve(&[leader, first]).map(drop)
}

fn newer_tail(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let pace_ms = director.pace_ms;
    let first = director.leader(&director.nodes())?;
    let followers = director.others(&[first]);
    let follower = followers[0];

    // The follower gets more entries than may follow a snapshot, and crashes before their commit.
    let replies = director.hold(&followers, &[first]);
    director.write(first, 32)?;
    director.wait(pace_ms / 4)?;
    let crash = director.begin(Effect::Kill { node: follower });
    director.end(replies);
    director.wait(pace_ms)?;

    // The next leader appends an entry of its own term, which it cannot commit without the follower.
    director.restart(&[first])?;
    let second = director.election(&[first, followers[1]])?;
    let group = [second, follower];
    director.connect(&[&group]);
    director.write(second, 1)?;
    director.wait(2 * ONE_WAY_MS)?;

    // One message brings that entry and the commit of the old ones, so a snapshot is due.
    let replies = director.hold(&[follower], &[second]);
    director.end(crash);
    director.wait(pace_ms / 2)?;
    director.end(replies);
    director.serve(&group).map(drop)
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

fn restored_snapshot(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let first = director.leader(&director.nodes())?;
    let laggard = director.others(&[first])[0];
    let rest = director.others(&[laggard]);
    director.connect(&[&rest]);
    outrun(director, first)?;
    director.wait(director.pace_ms / 2)?;

    // The snapshot is new, so the few requests after the restart do not replace it. They must not
    // change it either.
    director.restart(&rest)?;
    let leader = director.leader(&rest)?;
    ask_silent(director, leader, false)?;
    director.connect(&[&[leader, laggard]]);
    director.serve(&[leader, laggard])?;

    // Only the laggard has the last write, so it must lead. Clients then see its state machine.
    let group = director.others(&[leader]);
    director.connect(&[&group]);
    let leader = director.leader(&group)?;
    director.ask(leader, json!({"type": "get", "key": KEY}))?;
    director.wait(director.pace_ms / 2)
}

fn conflicting_tail(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let first = director.leader(&director.nodes())?;
    let followers = director.others(&[first]);

    // The followers get more entries than may follow a snapshot, and never learn of their commit.
    let replies = director.hold(&followers, &[first]);
    director.write(first, 32)?;
    director.wait(director.pace_ms / 4)?;
    director.cut(&[first], &followers);
    director.end(replies);
    director.wait(ONE_WAY_MS)?;

    // The first leader and its successor each add entries that reach nobody.
    director.write(first, 1)?;
    director.connect(&[&followers]);
    let second = director.election(&followers)?;
    let third = director.others(&[first, second])[0];
    director.heal();
    director.connect(&[&[first, third]]);
    director.write(second, 2)?;

    // The first leader wins by its longer log, and sends the second its snapshot. The reply must not
    // acknowledge the entries after that snapshot, which would commit the new writes.
    let leader = director.election(&[first, third])?;
    director.connect(&[&[leader, second]]);
    director.write(leader, 3)?;
    director.serve(&[leader, second]).map(drop)
}

fn stale_snapshot(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let old = director.leader(&director.nodes())?;
    let rest = director.others(&[old]);

    // Without one follower's replies, the leader keeps sending it a snapshot of entries that it has.
    director.cut(&rest[..1], &[old]);
    outrun(director, old)?;
    director.cut(&rest, &[old]);
    let silence = director.cut(&[old], &rest);

    // A pause of the other follower lets that one win.
    let pause = director.begin(Effect::Pause { node: rest[1] });
    campaign(director, rest[0])?;
    campaign(director, rest[0])?;
    director.end(pause);
    let new = director.leader(&rest)?;
    let term = director.term(new);
    if !director.has_role(new, "leader") {
        return Ok(());
    }

    // An old leader that has stepped down may campaign, and rightly depose the new one.
    director.end(silence);
    let has_resigned =
        director.wait_until(director.pace_ms, |director| !director.has_role(new, "leader"))?;
    if has_resigned && director.has_role(old, "leader") && director.term(new) == term {
        let text = format!(
            "n{new} led term {term} with a majority, and stepped down for n{old}, the leader of term \
             {}. A snapshot of an earlier term must be refused, like any other request.",
            director.term(old)
        );
        return Err(director.fail("a deposed leader is obeyed", text, &[]));
    }
    Ok(())
}

fn snapshots_as_heartbeats(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let pace_ms = director.pace_ms;
    let leader = director.leader(&all)?;
    let follower = director.others(&[leader])[0];
    let term = director.term(leader);
    let campaigns = |director: &Director<'_, '_>| director.term(follower) > term;
    // Returns the time until the follower receives from the leader or campaigns.
    let silence_ms = |director: &mut Director<'_, '_>| {
        let start_ms = director.now_ms();
        let before = director.delivered(leader, follower);
        director.wait_until(pace_ms, |director| {
            director.delivered(leader, follower) > before || campaigns(director)
        })?;
        Ok::<_, Stop>(director.now_ms() - start_ms)
    };

    // A leader may send snapshots rarely. Only a silence shorter than that between its heartbeats
    // is certainly no reason for an election. Each first wait ends at a message, where a silence begins.
    director.wait(pace_ms / 2)?;
    silence_ms(director)?;
    let heartbeat_ms = silence_ms(director)?;
    director.cut(&[follower], &all);
    outrun(director, leader)?;
    silence_ms(director)?;

    let end_ms = director.now_ms() + 2 * pace_ms;
    while !campaigns(director) && director.now_ms() < end_ms {
        let waited_ms = silence_ms(director)?;
        if campaigns(director) && waited_ms < heartbeat_ms && director.term(leader) == term {
            let text = format!(
                "n{follower} began an election {waited_ms} ms after a message from its leader \
                 n{leader}. A snapshot must start the election timer again, like a heartbeat."
            );
            return Err(director.fail("an election despite snapshots", text, &[]));
        }
    }
    Ok(())
}

fn missed_election(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let first = director.leader(&director.nodes())?;
    let rest = director.others(&[first]);
    let crash = director.begin(Effect::Kill { node: first });
    let leader = director.leader(&rest)?;
    outrun(director, leader)?;
    director.wait(ONE_WAY_MS)?;

    // The leader needs the returning node, and ignores replies of an earlier term.
    director.connect(&[&[leader, first]]);
    director.end(crash);
    director.serve(&[leader, first]).map(drop)
}

fn long_history(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    load(director, leader, 300)?;
    let away = director.others(&[leader])[0];
    director.begin(Effect::Kill { node: away });
    load(director, leader, 200)
}
