//! Describes the steps of Multi-Paxos in sentences: requested and granted promises, the values that
//! a new leader proposes again, and the acceptors of chosen values.
//!
//! Core's [`synod_log::narrate()`] describes the steps that all replicated logs share.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_consensus::{Batch, Index};
use synod_engine::{Effect, Input, Narrate, Narrative, NodeId, Scene, To, all};
use synod_log::{Words, entry};

use crate::Ballot;
use crate::multi::role::Role;
use crate::multi::{Message, MultiPaxos, Rules, Timer};

const WORDS: Words = Words {
    appended: "proposed",
    stored: "accepted",
    committed: "decided",
    held: "accepted",
    learned: "applied",
    never: " in favour of another value",
    stands_alone: true,
};

impl<R: Rules> Narrate for MultiPaxos<R> {
    fn tell(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        match scene.input {
            Input::Start => started(scene, narrative),
            Input::Message { from, message } => received(scene, narrative, *from, message),
            Input::Timer(Timer::Heartbeat) if leads(scene.before) => narrative.heartbeat(),
            _ => {}
        }

        role_changed(scene, narrative);
        prepared(scene, narrative);
        let stored = match &scene.after.role {
            Role::Leader(leader) => leader.stored,
            Role::Follower(_) | Role::Candidate(_) => Index::ZERO,
        };
        let adopts = !leads(scene.before) && leads(scene.after);
        let appended = if adopts { "re-proposed" } else { WORDS.appended };
        synod_log::narrate(scene, narrative, &Words { appended, ..WORDS }, stored);
        helped(scene, narrative);
    }
}

fn leads<R: Rules>(paxos: &MultiPaxos<R>) -> bool {
    matches!(paxos.role, Role::Leader(_))
}

fn started<R: Rules>(scene: &Scene<'_, MultiPaxos<R>>, narrative: &mut Narrative) {
    let state = &scene.before.state;
    if !state.has_no_record() {
        let promised = state.promised;
        let last = state.slots.last();
        let what = format!(
            "restarted from disk with a promise for ballot {promised} and values up to slot {last}"
        );
        narrative.action(scene.node, what);
    }
}

/// Describes the node's answer to a message, and the reason.
fn received<R: Rules>(
    scene: &Scene<'_, MultiPaxos<R>>,
    narrative: &mut Narrative,
    from: NodeId,
    message: &Message,
) {
    let ballot = message.ballot();
    for effect in scene.effects {
        let Effect::Send { to: To::Node(to), message: answer, .. } = effect else { continue };
        if *to != from {
            continue;
        }

        match answer {
            Message::Promise { accepted, .. }
                if matches!(message, Message::Prepare { .. })
                    && scene.before.state.promised != ballot =>
            {
                let reported = match (accepted.first(), accepted.last()) {
                    (Some(first), Some(last)) => {
                        format!(" and reported having accepted {}", span::<R>(first, last))
                    }
                    _ => String::new(),
                };
                narrative
                    .action(scene.node, format!("promised ballot {ballot} to {from}{reported}"));
            }
            Message::Refused { promised, .. } if *promised > ballot => {
                let what =
                    format!("refused ballot {ballot} because of a promise for ballot {promised}");
                narrative.action(scene.node, what);
            }
            Message::Refused { .. } => {
                let what =
                    format!("refused ballot {ballot} because another leader is still in contact");
                narrative.action(scene.node, what);
            }
            _ => {}
        }
    }
}

fn span<R: Rules>(first: &Batch, last: &Batch) -> String {
    let first = entry::<MultiPaxos<R>>(first.first(), first.epoch());
    let last = entry::<MultiPaxos<R>>(last.last(), last.epoch());
    if first == last { first } else { format!("{first} to {last}") }
}

fn role_changed<R: Rules>(scene: &Scene<'_, MultiPaxos<R>>, narrative: &mut Narrative) {
    let Scene { node, before, input, after, .. } = scene;
    let was = before.state.promised;
    let is = after.state.promised;
    match (&before.role, &after.role) {
        (Role::Leader(_), Role::Follower(_) | Role::Candidate(_)) => {
            let why = match input {
                Input::Message { from, message: Message::Refused { promised, .. } } => {
                    format!("{from} had promised ballot {promised}")
                }
                Input::Message { from, .. } if is > was => {
                    format!("{from} reported ballot {is}")
                }
                Input::Timer(_) => "no majority answered within an election timeout".into(),
                _ => "it handed over its leadership".into(),
            };
            narrative
                .action(*node, format!("stepped down as leader of ballot {was} because {why}"));
        }
        (Role::Candidate(candidate), Role::Leader(_)) => {
            let from = if let Input::Message { from, .. } = input { Some(*from) } else { None };
            let promised: Vec<NodeId> = candidate.promised_by(from);
            let what =
                format!("became leader of ballot {is} with the promises of {}", all(promised));
            narrative.action(*node, what);
        }
        (Role::Candidate(candidate), Role::Follower(follower)) => {
            let own = candidate.ballot;
            let what = match follower.leader {
                Some(leader) => format!("gave up ballot {own} and became a follower of {leader}"),
                None if is > own => format!("gave up ballot {own} because ballot {is} is higher"),
                None => format!("gave up ballot {own} because too many nodes refused it"),
            };
            narrative.action(*node, what);
        }
        _ => {}
    }
}

/// Describes the start of phase 1.
fn prepared<R: Rules>(scene: &Scene<'_, MultiPaxos<R>>, narrative: &mut Narrative) {
    let ballot_of = |paxos: &MultiPaxos<R>| -> Option<Ballot> {
        if let Role::Candidate(candidate) = &paxos.role { Some(candidate.ballot) } else { None }
    };
    let Some(ballot) = ballot_of(scene.after).filter(|own| ballot_of(scene.before) != Some(*own))
    else {
        return;
    };
    let asked = scene.effects.iter().filter_map(|effect| match effect {
        Effect::Send { to: To::Node(to), message: Message::Prepare { .. }, .. } => Some(*to),
        _ => None,
    });
    let why = match scene.input {
        Input::Timer(_) => "timed out without a leader and asked",
        _ => "asked",
    };
    narrative.action(scene.node, format!("{why} {} to promise ballot {ballot}", all(asked)));
}

/// Describes requests for missed values, snapshots and transfer requests that the node sent.
fn helped<R: Rules>(scene: &Scene<'_, MultiPaxos<R>>, narrative: &mut Narrative) {
    for effect in scene.effects {
        match effect {
            Effect::Send { to: To::Node(to), message: Message::Learn { .. }, .. } => {
                narrative.action(scene.node, format!("asked {to} for the missing chosen values"));
            }
            Effect::Send {
                to: To::Node(to), message: Message::Install { snapshot, .. }, ..
            } => {
                let index = snapshot.index;
                let what = format!(
                    "sent {to} a snapshot because the values up to slot {index} are compacted"
                );
                narrative.action(scene.node, what);
            }
            Effect::Send { to: To::Node(to), message: Message::TakeOver { .. }, .. } => {
                narrative.action(scene.node, format!("asked {to} to take over as leader"));
            }
            _ => {}
        }
    }
}
