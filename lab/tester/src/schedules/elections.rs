//! Schedules for Raft's elections (sections 5.1 and 5.2 of the paper).

use super::Schedule;
use super::progress::deposed;
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::Director;
use crate::shape::DIRECTED_LATENCY_MS;

/// Every message has arrived after this time, unless a fault holds it.
pub(super) const ONE_WAY_MS: u64 = 2 * DIRECTED_LATENCY_MS + 1;

pub(crate) const RIVALS: Schedule = Schedule {
    name: "rival candidates",
    situation: "several nodes campaign at once, and their messages arrive in any order",
    sizes: &[3, 4, 5],
    rounds: 2,
    script: rivals,
};

pub(crate) const LATE_VOTES: Schedule = Schedule {
    name: "late votes",
    situation: "the votes for a candidate arrive during its next campaign",
    sizes: &[3],
    rounds: 1,
    script: late_votes,
};

pub(crate) const NO_MAJORITY: Schedule = Schedule {
    name: "no majority",
    situation: "only two nodes at a time can reach each other",
    sizes: &[4, 5],
    rounds: 1,
    script: no_majority,
};

pub(crate) const STALE_LEADER: Schedule = Schedule {
    name: "stale leader",
    situation: "a deposed leader still sends, but receives nothing",
    sizes: &[5],
    rounds: 1,
    script: stale_leader,
};

pub(crate) const STEP_DOWN: Schedule = Schedule {
    name: "step down",
    situation: "a leader learns of a later term from a reply, and is then cut off",
    sizes: &[3],
    rounds: 1,
    script: step_down,
};

pub(crate) const LATE_RIVALS: Schedule = Schedule {
    name: "late rivals",
    situation: "the losers of an election ask for votes after the winner's first heartbeat",
    sizes: &[5],
    rounds: 1,
    script: late_rivals,
};

pub(crate) const STALE_CANDIDATE: Schedule = Schedule {
    name: "stale candidate",
    situation: "a request for votes from an earlier term reaches a node that has not voted",
    sizes: &[3],
    rounds: 1,
    script: stale_candidate,
};

fn rivals(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let pace_ms = director.pace_ms;
    for turn in 0..3 {
        director.leader(&all)?;
        // Equal logs let every node vote for every other.
        director.wait(pace_ms / 2)?;
        let mut links = Vec::new();
        for from in &all {
            for to in all.iter().filter(|to| *to != from) {
                links.push((*to, director.hold(&[*from], &[*to])));
            }
        }

        // A candidate's requests of every term wait on its links, so the terms need not be equal.
        let wanted = director.rng.between(2, all.len() as u64 - 1) as usize;
        director.wait_until(2 * pace_ms, |director| {
            all.iter().filter(|node| director.has_role(**node, "candidate")).count() >= wanted
        })?;
        director.wait(if turn == 0 { pace_ms / 4 } else { ONE_WAY_MS })?;

        // A restart between two requests finds a vote that was not saved.
        director.shuffle(&mut links);
        for (to, link) in links {
            if director.round % 2 == 1 && turn > 0 {
                director.restart(&[to])?;
            }
            director.end(link);
            let gap_ms = director.rng.between(1, 60 / all.len().pow(2) as u64 + 2);
            director.wait(gap_ms)?;
        }
        director.heal();
        losers_follow(director)?;
    }
    Ok(())
}

/// A leader that every node has heard from must keep its term, also against the losers.
fn losers_follow(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    director.wait(4 * ONE_WAY_MS)?;
    let Some(leader) = director.reported_leader(&all) else { return Ok(()) };
    let term = director.term(leader);
    let followers = director.others(&[leader]);
    let before: Vec<_> = all.iter().map(|node| director.delivered(leader, *node)).collect();
    let have_heard = director.wait_until(director.pace_ms, |director| {
        followers.iter().all(|node| director.delivered(leader, *node) > before[*node])
    })?;

    // A campaign that began before the heartbeat arrived is no mistake. Neither is a leader that
    // has stepped down because its messages were held.
    director.wait(4 * ONE_WAY_MS)?;
    if have_heard
        && director.has_role(leader, "leader")
        && director.highest_term() == term
        && director.wait_until(director.pace_ms, |director| {
            all.iter().any(|node| director.term(*node) > term)
        })?
    {
        let sign = format!("a node began a new term after the heartbeats of term {term}");
        return Err(deposed(director, &sign, &[]));
    }
    Ok(())
}

/// Waits until a node that receives nothing sends, and until those messages have arrived.
pub(super) fn campaign(director: &mut Director<'_, '_>, node: usize) -> Result<(), Stop> {
    director.wait(1)?;
    let sent = director.sent(node);
    director.wait_until(6 * director.pace_ms, |director| director.sent(node) > sent)?;
    director.wait(ONE_WAY_MS)
}

fn late_votes(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    director.wait(director.pace_ms)?;
    let candidate = director.others(&[leader])[0];
    let voters = director.others(&[candidate]);

    let votes = director.hold(&voters, &[candidate]);
    campaign(director, candidate)?;
    // The voters never learn of the second campaign, and elect one of their own in its term.
    director.cut(&[candidate], &voters);
    let pauses: Vec<_> =
        voters.iter().map(|node| director.begin(Effect::Pause { node: *node })).collect();
    campaign(director, candidate)?;
    director.end(votes);
    director.wait(ONE_WAY_MS)?;
    director.cut(&voters, &[candidate]);
    for pause in pauses {
        director.end(pause);
    }
    director.serve(&voters)?;
    director.read(candidate)?;
    director.wait(2 * ONE_WAY_MS)
}

fn no_majority(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let leader = director.leader(&director.nodes())?;
    let followers = director.others(&[leader]);

    // One acknowledgement must not commit an entry. With five nodes, the others then overwrite it.
    director.connect(&[&[leader, followers[0]], &followers[1..]]);
    director.write(leader, 2)?;
    director.wait(2 * director.pace_ms)?;
    if followers.len() > director.majority() {
        director.serve(&followers[1..])?;
    }

    // A node is linked to each other node in turn. Their votes belong to different terms, and do not add up.
    // Neither does a vote that arrives twice.
    director.begin(Effect::Duplicate { percent: 100 });
    for partner in &followers[..followers.len() - 1] {
        director.connect(&[&[followers[followers.len() - 1], *partner]]);
        director.wait(3 * director.pace_ms)?;
    }
    Ok(())
}

fn stale_leader(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let old = director.leader(&director.nodes())?;
    let rest = director.others(&[old]);
    director.cut(&rest, &[old]);
    let silence = director.cut(&[old], &rest);
    director.write(old, 2)?;
    let new = director.leader(&rest)?;
    director.wait(director.pace_ms)?;

    // The old leader's messages must change no log, and must not delay the next election.
    let majority = director.others(&[old, new]);
    director.end(silence);
    director.connect(&[&[&majority[..], &[old]].concat()]);
    director.wait(director.pace_ms / 2)?;
    for node in &majority {
        director.read(*node)?;
    }
    let limit_s = director.progress_limit_ms() / 1_000;
    match director.try_serve(&majority)? {
        // A leader that has stepped down campaigns, and may then depose every successor.
        Err(asked) if director.has_role(old, "leader") => {
            Err(director.no_progress(&majority, limit_s, &asked))
        }
        _ => Ok(()),
    }
}

fn step_down(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let old = director.leader(&director.nodes())?;
    let rest = director.others(&[old]);
    director.connect(&[&rest]);
    let new = director.leader(&rest)?;
    let follower = director.others(&[old, new])[0];

    // The follower answers the old leader's heartbeats, unless the program ignores old terms.
    director.heal();
    director.begin(Effect::Partition { left: vec![old], right: vec![new] });
    let term = director.term(follower);
    let before = director.delivered(follower, old);
    let has_replies = |director: &Director<'_, '_>| director.delivered(follower, old) >= before + 3;
    director.wait_until(4 * director.pace_ms, |director| {
        director.term(old) >= term || has_replies(director)
    })?;
    if has_replies(director) && director.has_role(old, "leader") && director.term(old) < term {
        let text = format!(
            "n{old} got three messages from n{follower}, which is in term {term}, and still leads \
             an earlier term. Every message, also a reply, must carry its sender's term."
        );
        return Err(director.fail("a deposed leader goes on", text, &[]));
    }

    // A former leader needs its election timer again, and so does a candidate that gets no votes.
    director.connect(&[&rest]);
    for _ in 0..2 {
        director.wait(ONE_WAY_MS)?;
        let sent = director.sent(old);
        let limit_ms = director.progress_limit_ms();
        if !director.wait_until(limit_ms, |director| director.sent(old) > sent)? {
            let text = format!(
                "n{old} heard from no leader for {} s, and started no election. Its election timer \
                 must run whenever it does not lead.",
                limit_ms / 1_000
            );
            return Err(director.fail("a node starts no election", text, &[]));
        }
    }
    Ok(())
}

fn late_rivals(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    // A program with pre-votes never has isolated candidates, so failing to get them is no miss.
    for _ in 0..3 {
        let leader = director.leader(&all)?;
        director.wait(director.pace_ms / 2)?;
        let followers = director.others(&[leader]);
        let candidates = &followers[1..];

        // The leader's heartbeats keep one follower from campaigning. These two are the voters.
        let votes = director.hold(&[leader, followers[0]], candidates);
        let winner = director.hold(&candidates[..1], &all);
        let losers = director.hold(&candidates[1..], &all);
        let share_a_term = director.wait_until(2 * director.pace_ms, |director| {
            let term = director.term(candidates[0]);
            let campaigns = |node: &usize| {
                director.has_role(*node, "candidate") && director.term(*node) == term
            };
            candidates.iter().all(campaigns)
        })?;

        // The new term has no leader yet, so no node may name the old one for it.
        director.end(winner);
        director.wait(ONE_WAY_MS)?;
        director.read(followers[0])?;
        director.read(candidates[1])?;
        director.wait(ONE_WAY_MS)?;

        // Every node has voted in this term, and must remember that when it follows the winner.
        director.end(votes);
        director.wait(4 * ONE_WAY_MS)?;
        director.end(losers);
        director.wait(ONE_WAY_MS)?;
        director.read(candidates[0])?;
        director.wait(2 * ONE_WAY_MS)?;
        if share_a_term {
            break;
        }
    }
    Ok(())
}

fn stale_candidate(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let leader = director.leader(&all)?;
    let followers = director.others(&[leader]);
    let (stale, ahead) = (followers[0], followers[1]);

    // One follower campaigns once. The other goes on until it has a later term.
    let heartbeats = director.hold(&[leader], &followers);
    let requests = director.hold(&[stale], &all);
    let cut = director.cut(&[ahead], &all);
    campaign(director, stale)?;
    director.begin(Effect::Pause { node: stale });
    director
        .wait_until(4 * director.pace_ms, |director| director.term(ahead) > director.term(stale))?;
    director.wait(ONE_WAY_MS)?;

    // The leader learns that term from a reply, so its vote is still free when the request arrives.
    director.end(cut);
    director.end(heartbeats);
    director.wait(2 * ONE_WAY_MS)?;
    director.end(requests);
    director.wait(ONE_WAY_MS)
}
