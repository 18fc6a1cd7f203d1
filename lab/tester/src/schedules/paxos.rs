//! Schedules for Basic Paxos. They follow the ballots that the workload has seen.

use super::Schedule;
use crate::plan::Effect;
use crate::problem::Stop;
use crate::run::{Director, Ticket};
use crate::workloads::paxos::{Paxos, propose};

/// The time in which a node that reaches a majority must answer.
const ANSWER_MS: u64 = 10_000;
/// A time in which any message of a directed run arrives.
const DELIVERY_MS: u64 = 10;
const INSTANCE: u64 = 1;

pub(crate) const PAXOS: &[&Schedule] = &[
    &Schedule {
        name: "any majority",
        situation: "all nodes of a bare majority propose at once, after their first messages were lost",
        sizes: &[3, 4, 5],
        rounds: 4,
        script: any_majority,
    },
    &Schedule {
        name: "late accept",
        situation: "acceptors promise a higher ballot and restart, before an older `accept` arrives",
        sizes: &[3, 5],
        rounds: 6,
        script: late_accept,
    },
    &Schedule {
        name: "rival values",
        situation: "a proposer learns of two values that different acceptors have accepted",
        sizes: &[5],
        rounds: 16,
        script: rival_values,
    },
    &Schedule {
        name: "late replies",
        situation: "replies for an earlier ballot reach a proposer that has tried again",
        sizes: &[3, 5],
        rounds: 8,
        script: late_replies,
    },
    &Schedule {
        name: "mixed ballots",
        situation: "a majority has accepted one value, but not in one ballot",
        sizes: &[5],
        rounds: 2,
        script: mixed_ballots,
    },
    &Schedule {
        name: "duplicate replies",
        situation: "a proposer gets each reply of a minority several times",
        sizes: &[5],
        rounds: 2,
        script: duplicate_replies,
    },
    &Schedule {
        name: "late promise",
        situation: "a promise reports another value after the proposer has sent `accept`",
        sizes: &[3],
        rounds: 1,
        script: late_promise,
    },
    &Schedule {
        name: "high ballot",
        situation: "a proposer must outbid a node that has tried alone for a long time",
        sizes: &[3],
        rounds: 1,
        script: high_ballot,
    },
];

/// Demands an answer to these proposals.
fn answers(director: &mut Director<'_, '_>, tickets: &[Ticket]) -> Result<(), Stop> {
    let open = |director: &Director<'_, '_>| {
        tickets.iter().copied().find(|ticket| !director.is_served(*ticket))
    };
    director.wait_until(ANSWER_MS, |director| open(director).is_none())?;
    let Some(ticket) = open(director) else { return Ok(()) };
    let text = "A node could reach a majority for 10 s, and did not answer this proposal. It must \
                try again with a higher ballot, and answer every client.";
    Err(director.fail("a majority makes no progress", text.into(), &[ticket]))
}

/// Lets a node propose, and waits for the step in which it sends `accept`.
fn until_accept(director: &mut Director<'_, '_>, node: usize) -> Result<Ticket, Stop> {
    let ticket = director.ask(node, propose(INSTANCE, 1 + node as u64))?;
    next_accept(director, node)?;
    Ok(ticket)
}

/// Waits for the step in which a node sends `accept` for a further ballot.
fn next_accept(director: &mut Director<'_, '_>, node: usize) -> Result<(), Stop> {
    let proposals = |director: &Director<'_, '_>| {
        let ballots = director.observed::<Paxos>().ballots.of(INSTANCE);
        ballots.filter(|(_, ballot)| ballot.owner == node && ballot.value.is_some()).count()
    };
    let before = proposals(director);
    let has_sent = director.wait_until(ANSWER_MS, |director| proposals(director) > before)?;
    if has_sent { Ok(()) } else { Err(Stop::Missed) }
}

fn any_majority(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let mut nodes = director.others(&[]);
    for instance in 1..=nodes.len() as u64 {
        nodes.rotate_left(1);
        let (group, away) = nodes.split_at(director.majority());
        director.heal();
        for node in away {
            director.begin(Effect::Kill { node: *node });
        }
        let loses_messages = director.round.is_multiple_of(2);
        if loses_messages {
            director.connect(&[]);
        }

        // Each node has two clients in this instance, and one in an instance of its own.
        let mut tickets = Vec::new();
        for (value, node) in (1..).zip(group.iter().chain(group)) {
            tickets.push(director.ask(*node, propose(instance, value))?);
        }
        for node in group {
            tickets.push(director.ask(*node, propose(100 * instance + *node as u64, 1))?);
        }
        if loses_messages {
            director.wait(2_000)?;
            director.connect(&[group]);
        }
        answers(director, &tickets)?;

        // A proposal after the choice must be answered too.
        let late = director.ask(group[0], propose(instance, 100))?;
        answers(director, &[late])?;
    }
    Ok(())
}

fn late_accept(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let all = director.nodes();
    let nodes = director.others(&[]);
    until_accept(director, nodes[0])?;
    let first = director.hold(&[nodes[0]], &all);

    // The second ballot is only promised, or also accepted by a node that missed its `prepare`.
    let unprepared = director.round.is_multiple_of(3) && nodes.len() > 3;
    let cut = unprepared.then(|| director.cut(&[nodes[1]], &[nodes[2]]));
    until_accept(director, nodes[1])?;
    match cut {
        Some(cut) => director.end(cut),
        None => drop(director.hold(&[nodes[1]], &all)),
    }
    director.wait(DELIVERY_MS)?;

    director.restart(&all)?;
    director.end(first);
    director.wait(DELIVERY_MS)?;
    director.heal();
    director.wait(DELIVERY_MS)?;

    // Proposers and acceptors now have only their storage.
    director.restart(&all)?;
    for node in nodes {
        let ticket = director.ask(node, propose(INSTANCE, 100 + node as u64))?;
        answers(director, &[ticket])?;
    }
    Ok(())
}

fn rival_values(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let nodes = director.others(&[]);
    let [first, second, first_acceptor, second_acceptor, third] = nodes[..] else {
        unreachable!("the schedule has five nodes")
    };

    // Each proposer's `accept` reaches one other node, and the proposer then crashes.
    for (proposer, acceptor) in [(first, first_acceptor), (second, second_acceptor)] {
        director.connect(&[&[proposer, acceptor, third]]);
        until_accept(director, proposer)?;
        director.connect(&[&[proposer, acceptor]]);
        director.wait(DELIVERY_MS)?;
        director.begin(Effect::Kill { node: proposer });
    }

    // The order of the promises, and of their nodes and values, varies with the round.
    director.connect(&[&[first_acceptor, second_acceptor, third]]);
    if director.round.is_multiple_of(4) {
        director.restart(&[first_acceptor, second_acceptor])?;
    }
    let ticket = director.ask(third, propose(INSTANCE, 100))?;
    answers(director, &[ticket])
}

fn late_replies(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let proposer = director.others(&[])[0];
    let rest = director.others(&[proposer]);
    let own_ballots = |director: &Director<'_, '_>| {
        let ballots = director.observed::<Paxos>().ballots.of(INSTANCE);
        ballots.filter(|(_, ballot)| ballot.owner == proposer).count()
    };

    // The replies of the first phase are late, or those of the second.
    let mut ticket = if director.round.is_multiple_of(2) {
        director.ask(proposer, propose(INSTANCE, 100))?
    } else {
        until_accept(director, proposer)?
    };
    let replies = director.hold(&rest, &[proposer]);
    director.wait(3 * DELIVERY_MS)?;

    // The next ballot reaches nobody, so only the old replies could complete it.
    director.cut(&[proposer], &rest);
    if director.round % 4 >= 2 {
        director.restart(&[proposer])?;
        ticket = director.ask(proposer, propose(INSTANCE, 200))?;
    }
    let before = own_ballots(director);
    director.wait_until(ANSWER_MS, |director| own_ballots(director) > before)?;
    director.end(replies);
    director.wait(DELIVERY_MS)?;

    director.heal();
    answers(director, &[ticket])
}

fn mixed_ballots(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let nodes = director.others(&[]);
    let (proposer, first, second) = (nodes[0], nodes[1], nodes[2]);

    // One other node accepts the first ballot. Its reply arrives now, or during the next ballot.
    let ticket = until_accept(director, proposer)?;
    director.connect(&[&[proposer, first]]);
    let late = director.round.is_multiple_of(2).then(|| director.hold(&[first], &[proposer]));
    director.wait(DELIVERY_MS)?;

    // A proposer that repeats `accept` needs no second ballot, and leaves nothing to test.
    director.connect(&[&[proposer, second, nodes[3]]]);
    match next_accept(director, proposer) {
        Err(Stop::Missed) => return answers(director, &[ticket]),
        result => result?,
    }

    // Only one other node accepts the second ballot.
    director.connect(&[&[proposer, first, second]]);
    director.cut(&[proposer], &[first]);
    if let Some(late) = late {
        director.end(late);
    }
    director.wait(DELIVERY_MS)?;
    director.heal();
    answers(director, &[ticket])
}

fn duplicate_replies(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let nodes = director.others(&[]);
    let ticket = if director.round.is_multiple_of(2) {
        director.ask(nodes[0], propose(INSTANCE, 100))?
    } else {
        until_accept(director, nodes[0])?
    };
    director.connect(&[&nodes[..2]]);
    // Each fault adds a copy with its own delay, so that some arrive before the next ballot.
    for _ in 0..4 {
        director.begin(Effect::Duplicate { percent: 100 });
    }
    director.wait(director.pace_ms)?;
    director.heal();
    answers(director, &[ticket])
}

fn late_promise(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let nodes = director.others(&[]);
    let (first, second) = (nodes[0], nodes[1]);

    // Only the first proposer accepts its own value. A restart keeps it from trying again.
    until_accept(director, first)?;
    director.connect(&[]);
    director.wait(DELIVERY_MS)?;
    director.restart(&[first])?;
    director.heal();

    // The second proposer has chosen its value when that promise arrives, and must keep it.
    let promise = director.hold(&[first], &[second]);
    let ticket = until_accept(director, second)?;
    director.hold(&[second], &nodes);
    director.end(promise);
    director.wait(DELIVERY_MS)?;
    director.heal();
    answers(director, &[ticket])
}

fn high_ballot(director: &mut Director<'_, '_>) -> Result<(), Stop> {
    let nodes = director.others(&[]);
    director.connect(&[]);
    let ticket = director.ask(nodes[0], propose(INSTANCE, 100))?;
    director.wait(3 * ANSWER_MS)?;
    director.heal();
    answers(director, &[ticket])?;

    // A proposer that only counts up its own ballots needs as long as the first one was alone.
    let ticket = director.ask(nodes[1], propose(INSTANCE, 200))?;
    answers(director, &[ticket])
}
