//! Describes in sentences the steps that all replicated logs share: entries stored and replaced,
//! commits and their quorums, and events for users.
//!
//! Each protocol's own `narrate.rs` describes its elections, rejections and follower catch-up.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_consensus::{
    Batch, Epoch, Event, Index, LogRecord, Output, Payload, Refusal, Role, Scripted, Status,
};
use synod_engine::{Effect, Input, Narrative, NodeId, Scene, Span, all};

/// Maximum length of a command that is printed, in bytes.
const MAX_PRINTED_BYTES: usize = 20;

/// A protocol's vocabulary for the shared steps.
#[derive(Clone, Copy, Debug)]
pub struct Words {
    /// The verb for a leader that adds an entry to its log.
    pub appended: &'static str,
    /// The verb for a follower that adds an entry to its log.
    pub stored: &'static str,
    /// The verb for a leader that finds an entry on a majority.
    pub committed: &'static str,
    /// The verb for the majority that holds the entry.
    pub held: &'static str,
    /// The verb for another node that learns of the commit.
    pub learned: &'static str,
    /// The remark about an entry that was replaced.
    pub never: &'static str,
    /// Whether entries are independent: a new one replaces no later ones, and the same command in
    /// another epoch is the same entry.
    pub stands_alone: bool,
}

/// Describes the protocol-independent effects of a step. `stored` is the last index that is durable
/// on the leader.
pub fn narrate<E: Scripted>(
    scene: &Scene<'_, E>,
    narrative: &mut Narrative,
    words: &Words,
    stored: Index,
) {
    let node = scene.node;
    let status = scene.after.status();
    let leads = status.role == Role::Leader;
    for effect in scene.effects {
        match effect {
            Effect::Persist(record) => {
                if let Some(batch) = record.entries() {
                    replaced(scene, narrative, words, batch);
                    let did = if leads { words.appended } else { words.stored };
                    narrative.detail(node, did, span::<E>(batch), "");
                }
            }
            Effect::Emit { event: Event::Committed { batch, .. }, .. } if leads => {
                // The status shows only each follower's prefix. Multi-Paxos also counts values
                // after a gap, so the majority cannot always be named.
                let holders = holders(&status, stored, status.commit);
                let is_known = status.members.quorum().is_quorum(|node| holders.contains(&node));
                let why = if is_known {
                    format!(" because a majority ({}) had {} it", all(holders), words.held)
                } else {
                    String::new()
                };
                narrative.repeated(node, words.committed, span::<E>(batch), why);
            }
            Effect::Emit { event: Event::Committed { batch, .. }, .. } => {
                narrative.detail(node, words.learned, span::<E>(batch), "");
            }
            Effect::Emit { event, .. } if !matches!(scene.input, Input::Start) => {
                narrate_event(node, event, narrative);
            }
            _ => {}
        }
    }

    if let Input::TaskDone { output: Output::Snapshot { index, .. }, .. } = scene.input {
        narrative.action(node, format!("replaced the entries up to {index} with a snapshot"));
    }
}

/// The voters that a leader knows to hold everything up to an index.
pub fn holders(status: &Status, stored: Index, index: Index) -> Vec<NodeId> {
    let matched = |node: NodeId| {
        let peer = status.peers.iter().find(|peer| peer.node == node);
        peer.map_or(if node == status.node { stored } else { Index::ZERO }, |peer| peer.matched)
    };
    status.members.quorum().iter().filter(|node| matched(*node) >= index).collect()
}

/// Describes the entries that `batch` replaces with different ones. They were never reported as
/// committed.
fn replaced<E: Scripted>(
    scene: &Scene<'_, E>,
    narrative: &mut Narrative,
    words: &Words,
    batch: &Batch,
) {
    let new = |index: Index| {
        let offset = index.0.checked_sub(batch.first().0)? as usize;
        batch.payloads().get(offset).map(|payload| (batch.epoch(), payload))
    };
    cut(scene, narrative, words, batch.first(), new);
}

/// Describes the removal of the entries from `first` on, except those that `new` replaces with the
/// same entry.
pub fn cut<'a, E: Scripted>(
    scene: &Scene<'_, E>,
    narrative: &mut Narrative,
    words: &Words,
    first: Index,
    new: impl Fn(Index) -> Option<(Epoch, &'a Payload)>,
) {
    if scene.before.status().last < first {
        return;
    }

    let mut gone = Vec::new();
    for old in scene.before.entries() {
        let is_gone = |(index, payload): &(Index, &Payload)| match new(*index) {
            _ if *index < first => false,
            Some((_, new)) if words.stands_alone => new != *payload,
            Some((epoch, new)) => new != *payload || epoch != old.epoch(),
            None => !words.stands_alone,
        };
        let spell = |(index, payload)| one::<E>(index, old.epoch(), payload);
        gone.extend(old.iter().filter(is_gone).map(spell));
    }

    if let (Some(first), Some(last)) = (gone.first(), gone.last()) {
        narrative.repeated(scene.node, "discarded", (first.clone(), last.clone()), words.never);
    }
}

fn narrate_event(node: NodeId, event: &Event, narrative: &mut Narrative) {
    match event {
        Event::Install(snapshot) => {
            let index = snapshot.index;
            narrative.action(node, format!("installed a snapshot of the entries up to {index}"));
        }
        Event::ReadReady { index, tokens } => {
            if let (Some(first), Some(last)) = (tokens.first(), tokens.last()) {
                let why = format!(" after applying entry {index}");
                narrative.detail(node, "answered read", (first.to_string(), last.to_string()), why);
            }
        }
        Event::Refused { token, refusal: Refusal::NotLeader { leader } } => {
            let why = match leader {
                Some(leader) => format!(" because {leader} is the leader"),
                None => " because no leader is known".into(),
            };
            narrative.detail(node, "refused request", (token.to_string(), token.to_string()), why);
        }
        Event::Refused { token, refusal } => {
            let why = format!(": {refusal}");
            narrative.detail(node, "refused request", (token.to_string(), token.to_string()), why);
        }
        Event::Unknown { token } => {
            let span = (token.to_string(), token.to_string());
            let why = ": it may or may not take effect";
            narrative.detail(node, "reported an unknown outcome for request", span, why);
        }
        Event::Members(members) => {
            let span = (members.to_string(), members.to_string());
            narrative.detail(node, "switched to the membership", span, "");
        }
        Event::Committed { .. } | Event::Transferred { .. } | Event::Leadership { .. } => {}
    }
}

/// Formats the first and the last entry of a batch, each as `2@1 (payload)`.
fn span<E: Scripted>(batch: &Batch) -> Span {
    let spell = |(index, payload)| one::<E>(index, batch.epoch(), payload);
    let mut entries = batch.iter().map(spell);
    let first = entries.next().expect("a batch has entries");
    let last = entries.last().unwrap_or_else(|| first.clone());
    (first, last)
}

fn one<E: Scripted>(index: Index, epoch: Epoch, payload: &Payload) -> String {
    let id = entry::<E>(index, epoch);
    match payload {
        Payload::Noop => format!("{id} (no-op)"),
        Payload::Members(members) => format!("{id} (members {members})"),
        Payload::Command(command) => match core::str::from_utf8(command) {
            Ok(text) if text == id => id,
            Ok(text)
                if text.len() <= MAX_PRINTED_BYTES && text.chars().all(|c| !c.is_control()) =>
            {
                format!("{id} ({text})")
            }
            _ => id,
        },
    }
}

/// Formats an entry for narrated traces: its index, and its epoch in the protocol's notation.
pub fn entry<E: Scripted>(index: Index, epoch: Epoch) -> String {
    format!("{index}@{}", E::spell(epoch))
}
