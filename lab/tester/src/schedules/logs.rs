//! Schedules for Raft's log (sections 5.3 and 5.4 of the paper).

use serde_json::Value;

use super::Schedule;
use super::elections::{ONE_WAY_MS, campaign};
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::{Director, FaultId};

pub(crate) const FIGURE_8: Schedule = Schedule {
    name: "figure 8",
    situation: "an entry of an old term reaches a majority, and is then overwritten",
    sizes: &[3],
    rounds: 4,
    script: figure_8,
};

pub(crate) const LAGGARD: Schedule = Schedule {
    name: "lagging candidate",
    situation: "a node that lacks committed entries asks for votes first",
    sizes: &[3],
    rounds: 2,
    script: laggard,
};

pub(crate) const DIVERGENT_LOGS: Schedule = Schedule {
    name: "divergent logs",
    situation: "a long log of an old term meets a short log of a new term",
    sizes: &[3],
    rounds: 3,
    script: divergent_logs,
};

pub(crate) const OLD_REPLIES: Schedule = Schedule {
    name: "old replies",
    situation: "a node leads again, after entries that a follower acknowledged were overwritten",
    sizes: &[5],
    rounds: 2,
    script: old_replies,
};

pub(crate) const OLD_PROGRESS: Schedule = Schedule {
    name: "returning leader",
    situation: "a node leads again with an overwritten log, and needs its former follower",
    sizes: &[5],
    rounds: 1,
    script: old_progress,
};

pub(crate) const OLD_REQUESTS: Schedule = Schedule {
    name: "old requests",
    situation: "a follower refuses a request from an earlier term of the current leader",
    sizes: &[3],
    rounds: 1,
    script: old_requests,
};

pub(crate) const EMPTY_FOLLOWER: Schedule = Schedule {
    name: "empty follower",
    situation: "the second leader needs a follower that has never had an entry",
    sizes: &[3],
    rounds: 2,
    script: empty_follower,
};

pub(crate) const POWER_CUT: Schedule = Schedule {
    name: "power cut",
    situation: "all nodes crash right after a write was acknowledged",
    sizes: &[3],
    rounds: 1,
    script: power_cut,
};

pub(crate) const RETRIES: Schedule = Schedule {
    name: "late retries",
    situation: "old requests arrive again: at once, at a new leader, and after a restart",
    sizes: &[3],
    rounds: 3,
    script: retries,
};

/// Figure 8 of the paper, with three nodes. There, the logs alone decide each election.
fn figure_8(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let first = director.leader(&director.nodes())?;
    director.wait(director.pace_ms)?;
    let rest = director.others(&[first]);

    // A leader may begin its term with an empty entry. Many old entries then still travel without
    // it, if the program limits the size of its messages.
    director.connect(&[&rest]);
    let writes = director.write(first, if director.round % 4 < 2 { 1 } else { 20 })?;

    // The second leader gets an entry of a later term, and cannot send it.
    let second = director.election(&rest)?;
    let third = director.others(&[first, second])[0];
    director.connect(&[&[first, third]]);
    director.write(second, 1)?;

    // The first leader wins again, and copies its old entries. It must not commit them by counting.
    let term = director.term(second);
    let committed = director.number(first, "commitIndex");
    let has_committed = |director: &Director<'_, '_>| {
        director.number(first, "commitIndex") > committed
            || writes.iter().any(|write| director.is_served(*write))
    };
    let leads = |director: &Director<'_, '_>| {
        director.has_role(first, "leader") && director.term(first) > term
    };
    let is_elected = director
        .wait_until(12 * director.pace_ms, |director| leads(director) || has_committed(director))?;
    if !is_elected && director.reports_roles() {
        director.serve(&[first, third])?;
        return Err(Stop::Missed);
    }
    director.wait_until(3 * director.pace_ms, has_committed)?;

    // The second leader's log ends in the later term, so it wins and overwrites those entries.
    director.connect(&[&[second, third]]);
    director.serve(&[second, third]).map(drop)
}

fn laggard(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    let laggard = director.others(&[leader])[0];
    let rest = director.others(&[laggard]);
    director.cut(&rest, &[laggard]);
    director.hold(&[laggard], &rest);
    director.serve(&rest)?;
    campaign(director, laggard)?;

    // The laggard's partner must refuse its vote, and then win itself. A leader that was deposed
    // in this way needs its election timer again.
    let follower = director.others(&[leader, laggard])[0];
    let group = [laggard, if director.round.is_multiple_of(2) { follower } else { leader }];
    director.heal();
    director.connect(&[&group]);
    if group[1] == follower {
        director.restart(&[follower])?;
    }
    director.serve(&group).map(drop)
}

fn divergent_logs(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let old = director.leader(&director.nodes())?;
    let rest = director.others(&[old]);

    // The old leader's first entries reach the others, but it never learns that. They will be
    // committed, so their clients must not be refused. Its later entries reach nobody.
    director.cut(&rest, &[old]);
    director.write(old, [2, 6, 18][director.round as usize % 3])?;
    director.wait(director.pace_ms / 2)?;
    director.heal();
    director.connect(&[&rest]);
    director.write(old, 8)?;
    let new = director.leader(&rest)?;
    director.wait(director.pace_ms)?;

    // Only the node with the shorter log may win. It has to search backwards for the last common
    // entry, while its commit index already covers entries that the old leader must replace.
    let group = director.others(&[new]);
    director.connect(&[&group]);
    director.serve(&group)?;

    // The replaced entries must not come back from storage.
    director.restart(&group)?;
    director.serve(&group).map(drop)
}

/// The nodes after a leader has lost some entries, and has then won another election.
struct Comeback {
    leader: usize,
    /// The follower that acknowledged the lost entries, and still has them. It is paused.
    witness: usize,
    /// The leader in between.
    second: usize,
    voters: [usize; 2],
    /// The fault that holds the witness's acknowledgements.
    replies: Option<FaultId>,
}

fn comeback(director: &mut Director<'_, '_>, holds_replies: bool) -> Result<Comeback, Stop> {
    let pace_ms = director.pace_ms;
    let leader = director.leader(&director.nodes())?;
    director.wait(pace_ms)?;
    let others = director.others(&[leader]);
    let (witness, rest) = (others[0], &others[1..]);

    // One follower acknowledges entries. The leader gets that reply now, or in its next term.
    director.connect(&[&[leader, witness], rest]);
    let replies = holds_replies.then(|| director.hold(&[witness], &[leader]));
    director.write(leader, 10)?;
    director.wait(pace_ms / 2)?;
    director.begin(Effect::Pause { node: witness });

    // Another leader overwrites these entries in the first one's log.
    let second = director.leader(rest)?;
    director.connect(&[&[rest, &[leader]].concat()]);
    director.wait(2 * pace_ms)?;

    // Only the first leader can reach a majority. A pause of its voters gives it a head start.
    let voters = director.others(&[leader, witness, second]);
    director.connect(&[&[leader, voters[0], voters[1]]]);
    director.begin(Effect::Partition { left: vec![voters[0]], right: vec![voters[1]] });
    let pauses = [voters[0], voters[1]].map(|node| director.begin(Effect::Pause { node }));
    campaign(director, leader)?;
    campaign(director, leader)?;
    for pause in pauses {
        director.end(pause);
    }
    let group = [leader, voters[0], voters[1]];
    if !director.reports_roles() {
        director.wait(pace_ms)?;
    } else if !director
        .wait_until(20 * pace_ms, |director| director.reported_leader(&group) == Some(leader))?
    {
        return Err(Stop::Missed);
    }
    Ok(Comeback { leader, witness, second, voters: [voters[0], voters[1]], replies })
}

fn old_replies(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let pace_ms = director.pace_ms;
    let Comeback { leader, witness, second, voters, replies } =
        comeback(director, director.round.is_multiple_of(2))?;

    // New entries reach one follower. The old acknowledgement must not count as a third copy.
    director.connect(&[&[leader, voters[0], witness]]);
    director.write(leader, 10)?;
    director.wait(2 * ONE_WAY_MS)?;
    if let Some(replies) = replies {
        director.end(replies);
    }
    director.wait(pace_ms)?;

    let majority = [witness, second, voters[1]];
    director.heal();
    director.connect(&[&majority]);
    director.serve(&majority).map(drop)
}

fn old_progress(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let Comeback { leader, witness, voters, .. } = comeback(director, false)?;

    // The leader must repair the witness's log below the index that it once acknowledged.
    let majority = [leader, witness, voters[0]];
    director.heal();
    director.connect(&[&majority]);
    director.serve(&majority).map(drop)
}

fn old_requests(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let first = director.leader(&all)?;
    let rest = director.others(&[first]);

    // The delay outlasts two elections. The entry reaches nobody in time.
    let delay_ms = 8 * director.pace_ms;
    let arrival_ms = director.now_ms() + delay_ms;
    director.wait(ONE_WAY_MS)?;
    let lag = director.begin(Effect::Lag { from: first, to: rest[0], delay_ms });
    director.connect(&[&rest]);
    director.write(first, 1)?;
    director.wait(director.pace_ms / 2)?;
    director.end(lag);

    // The first leader wins again by its longer log, so the refusals have its current term.
    let second = director.election(&rest)?;
    let group = director.others(&[second]);
    director.connect(&[&group]);
    director.serve(&group)?;
    director.heal();
    director.wait(arrival_ms.saturating_sub(director.now_ms()) + director.pace_ms)?;

    // After a restart, the leader gets replies of its current term as a follower.
    let leader = director.leader(&all)?;
    let replies = director.hold(&all, &[leader]);
    director.write(leader, 1)?;
    director.wait(2 * ONE_WAY_MS)?;
    director.restart(&[leader])?;
    director.end(replies);
    director.wait(ONE_WAY_MS)
}

fn empty_follower(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let founders = &director.others(&[])[1..];
    director.connect(&[founders]);

    // A search that goes too far may put another entry at index 1. That shows only if it replaces a
    // write, and stays only if it has the same term, so the second leader must be idle at first.
    let starts_with_write = director.round % 2 == 1;
    if starts_with_write {
        let first = director.election(founders)?;
        director.write(first, 1)?;
    }
    let first = director.leader(founders)?;

    // The search for the last common entry must end at the start of the log.
    let group = director.others(&[first]);
    director.connect(&[&group]);
    if starts_with_write {
        director.election(&group)?;
        director.wait(director.pace_ms)?;
    }
    let leader = director.leader(&group)?;

    // Clients cannot notice a follower that commits nothing, but it could never compact its log.
    let committed = director.number(leader, "commitIndex");
    let limit_ms = director.progress_limit_ms();
    let lags = |director: &Director<'_, '_>, node: usize| {
        let reported = director.state(node).get("commitIndex").and_then(Value::as_u64);
        reported.is_some_and(|index| index < committed)
    };
    if director.wait_until(limit_ms, |director| !group.iter().any(|node| lags(director, *node)))? {
        return Ok(());
    }
    let text = format!(
        "n{leader} has committed index {committed}, and its follower did not within {} s. A follower \
         must take its commit index from the leader's requests.",
        limit_ms / 1_000
    );
    Err(director.fail("a follower does not commit", text, &[]))
}

fn power_cut(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    for turn in 0..3 {
        director.heal();
        let server = director.serve(&all)?;
        // Without the leader, the followers' storage alone must have the write.
        let group = if turn == 1 { all.clone() } else { director.others(&[server]) };
        director.connect(&[&group]);
        director.restart(&all)?;
        director.serve(&group)?;
    }
    Ok(())
}

fn retries(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let mut leader = director.leader(&all)?;
    let repeat_at = |director: &mut Director<'_, '_>, node| {
        let fault = director.begin(Effect::LateRequests { node });
        director.end(fault);
        director.wait(director.pace_ms)
    };

    // One client makes several requests in turn, so its last one is not the only duplicate.
    director.serve(&all)?;
    director.serve(&all)?;
    match director.round % 3 {
        // The copy enters the log before its original is applied.
        0 => {
            director.write(leader, 2)?;
            director.wait(1)?;
        }
        // The next leader applies the originals while it is still a follower.
        1 => {
            director.wait(director.pace_ms)?;
            let rest = director.others(&[leader]);
            director.connect(&[&rest]);
            leader = director.election(&rest)?;
        }
        _ => {
            director.restart(&all)?;
            leader = director.election(&all)?;
        }
    }
    repeat_at(director, leader)
}
