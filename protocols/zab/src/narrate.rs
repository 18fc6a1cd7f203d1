//! Describes ZAB's steps in sentences, phase by phase: votes, accepted epochs, the synchronisation
//! of histories, and the acknowledgements behind each commit.
//!
//! Core's [`synod_log::narrate()`] describes the steps that all replicated logs share.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use synod_consensus::{Index, ReplicatedLog};
use synod_election::fle;
use synod_engine::{Effect, Input, Narrate, Narrative, NodeId, Scene, To, all};
use synod_log::{Words, cut, holders};

use crate::role::{Leader, Role};
use crate::{Message, Record, Rules, Timer, Zab};

const WORDS: Words = Words {
    appended: "proposed",
    stored: "logged",
    committed: "committed",
    held: "acknowledged",
    learned: "applied",
    never: ", which was not in the leader's history",
    stands_alone: false,
};

impl<R: Rules> Narrate for Zab<R> {
    fn tell(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        match scene.input {
            Input::Start => started(scene, narrative),
            Input::Timer(Timer::Ping) if leads(scene.before).is_some() => narrative.heartbeat(),
            _ => {}
        }

        role_changed(scene, narrative);
        voted(scene, narrative);
        discovered(scene, narrative);
        for effect in scene.effects {
            if let Effect::Persist(Record::Truncated(last)) = effect {
                cut(scene, narrative, &WORDS, last.next(), |_| None);
            }
        }

        let stored = leads(scene.after).map_or(Index::ZERO, |leader| leader.stored);
        synod_log::narrate(scene, narrative, &WORDS, stored);
        synchronised(scene, narrative);
    }
}

fn leads<R: Rules>(zab: &Zab<R>) -> Option<&Leader> {
    if let Role::Leader(leader) = &zab.role { Some(leader) } else { None }
}

fn started<R: Rules>(scene: &Scene<'_, Zab<R>>, narrative: &mut Narrative) {
    let state = &scene.before.state;
    if !state.has_no_record() {
        let epochs = state.epochs;
        let last = state.log.last();
        let what = format!(
            "restarted from disk with accepted epoch {}, current epoch {} and a history that ends with {last}",
            epochs.accepted, epochs.current
        );
        narrative.action(scene.node, what);
    }
}

fn role_changed<R: Rules>(scene: &Scene<'_, Zab<R>>, narrative: &mut Narrative) {
    let Scene { node, before, input, after, .. } = scene;
    let epoch = before.state.epoch();
    match (&before.role, &after.role) {
        (Role::Leader(_), Role::Looking(_) | Role::Discovery(_) | Role::Follower(_)) => {
            let why = match input {
                Input::Timer(_) => "no quorum answered in time".into(),
                Input::Message { from, .. } => format!("{from} reported a later epoch"),
                _ => "it handed over its leadership".into(),
            };
            narrative
                .action(*node, format!("stepped down as leader of epoch {epoch} because {why}"));
        }
        (Role::Follower(follower), Role::Looking(_)) => {
            narrative.action(*node, format!("lost contact with the leader {}", follower.leader));
        }
        (Role::Looking(_), Role::Discovery(_)) => {
            narrative.action(*node, "was elected and waited for a quorum of followers");
        }
        (Role::Looking(_), Role::Follower(follower)) => {
            narrative.action(*node, format!("became a follower of {}", follower.leader));
        }
        (Role::Discovery(discovery), Role::Leader(_)) => {
            let from = if let Input::Message { from, .. } = input { Some(*from) } else { None };
            let accepted: Vec<NodeId> = discovery.accepted_by(from);
            let epoch = after.state.epoch();
            let what = format!(
                "became leader of epoch {epoch}, which a quorum ({}) had accepted",
                all(accepted)
            );
            narrative.action(*node, what);
        }
        (Role::Discovery(_), Role::Looking(_)) => {
            narrative.action(
                *node,
                "gave up because no quorum accepted its epoch, or a follower had a newer history",
            );
        }
        _ => {}
    }
}

/// Describes phase 0: the votes of a looking node.
fn voted<R: Rules>(scene: &Scene<'_, Zab<R>>, narrative: &mut Narrative) {
    let before = &scene.before.election;
    let after = &scene.after.election;
    let Some(vote) = after.vote().filter(|_| after.state() == fle::State::Looking) else { return };
    let looked = before.state() == fle::State::Looking;
    match before.vote().filter(|_| looked) {
        Some(old) if old == vote => {}
        Some(old) if old.standing() < vote.standing() => {
            let what = format!("switched to voting for {}, whose history is newer", vote.leader);
            narrative.action(scene.node, what);
        }
        Some(_) => {
            let what = format!(
                "switched to voting for {}, which has an equal history and a higher id",
                vote.leader
            );
            narrative.action(scene.node, what);
        }
        None => narrative
            .action(scene.node, format!("started an election and voted for {}", vote.leader)),
    }
}

/// Describes phase 1: a new epoch, later than any that a quorum knows.
fn discovered<R: Rules>(scene: &Scene<'_, Zab<R>>, narrative: &mut Narrative) {
    let Scene { node, before, after, .. } = scene;
    let epoch = after.state.epoch();
    if epoch <= before.state.epoch() {
        return;
    }

    match &after.role {
        Role::Discovery(_) | Role::Leader(_) => {
            let what = format!(
                "proposed epoch {epoch}, which is later than any that its quorum had accepted"
            );
            narrative.action(*node, what);
        }
        Role::Follower(follower) => {
            let leader = follower.leader;
            narrative.action(
                *node,
                format!(
                    "accepted epoch {epoch} from {leader} and promised to reject earlier epochs"
                ),
            );
        }
        Role::Looking(_) => {}
    }
}

/// Describes phase 2: the followers adopt the leader's history.
fn synchronised<R: Rules>(scene: &Scene<'_, Zab<R>>, narrative: &mut Narrative) {
    let Scene { node, before, after, .. } = scene;
    for effect in scene.effects {
        match effect {
            Effect::Send { to: To::Node(to), message, .. } => {
                let what = match message {
                    Message::Diff { after, .. }
                        if after.index < scene.after.state.log.last().index =>
                    {
                        let span = (after.to_string(), after.to_string());
                        narrative.detail(
                            *node,
                            "sent the entries after",
                            span,
                            format!(" to {to} (DIFF)"),
                        );
                        continue;
                    }
                    Message::Trunc { to: end, .. } => {
                        format!("told {to} to discard the entries after {end} (TRUNC)")
                    }
                    Message::Snap { snapshot, .. } => {
                        format!("sent {to} a snapshot up to {} (SNAP)", snapshot.index)
                    }
                    Message::HandOver { successor, .. } if *successor == *to => {
                        format!("asked {successor} to take over as leader")
                    }
                    _ => continue,
                };
                narrative.action(*node, what);
            }
            Effect::Persist(Record::Epochs(epochs))
                if epochs.current > before.state.epochs.current && leads(after).is_none() =>
            {
                let what = format!(
                    "finished copying the history of the leader of epoch {}",
                    epochs.current
                );
                narrative.action(*node, what);
            }
            _ => {}
        }
    }

    let is_established = |zab| leads(zab).is_some_and(Leader::is_established);
    if let Some(leader) = leads(after)
        && is_established(after)
        && !is_established(before)
    {
        let status = after.status();
        let quorum = all(holders(&status, leader.stored, leader.began));
        let epoch = after.state.epoch();
        let what = format!(
            "began to accept writes in epoch {epoch} because a quorum ({quorum}) had its history"
        );
        narrative.action(*node, what);
    }
}
