//! A node of a replicated log as JSON.

use serde_json::{Map, Value, json};
use synod_consensus::{Batch, Details, Epoch, Payload, Scripted, Status};

const MAX_SHOWN_CHARS: usize = 40;

/// Describes a node, with its last `count` entries.
pub fn view<L: Scripted>(log: &L, count: usize) -> Value {
    describe(&log.status(), &log.details(), &log.entries(), count, L::spell)
}

/// The text of a command. `None` for other entries.
pub fn command_text(payload: &Payload) -> Option<String> {
    match payload {
        Payload::Noop | Payload::Members(_) => None,
        Payload::Command(command) => Some(String::from_utf8_lossy(command).into_owned()),
    }
}

/// A short text for any entry.
pub fn entry_text(payload: &Payload) -> String {
    contents(payload).1
}

fn describe(
    status: &Status,
    details: &Details,
    batches: &[Batch],
    count: usize,
    spell: fn(Epoch) -> String,
) -> Value {
    let skipped = batches.iter().map(Batch::len).sum::<usize>().saturating_sub(count);
    let entries = batches.iter().flat_map(|batch| batch.iter().map(|entry| (batch.epoch(), entry)));
    let entries = entries.skip(skipped).map(|(epoch, (index, payload))| {
        let (kind, text) = contents(payload);
        json!({
            "index": index, "epoch": epoch, "epoch_label": spell(epoch), "kind": kind, "text": text,
            "committed": index <= status.commit,
        })
    });
    let peers = status.peers.iter().map(|peer| {
        json!({ "node": peer.node, "next": details.next.get(&peer.node), "match": peer.matched })
    });
    let members = status.members.iter();
    let priorities =
        members.clone().map(|member| (member.node.0.to_string(), member.priority.into()));
    let mut view = json!({
        "role": status.role.to_string(),
        "phase": details.phase,
        "epoch": status.epoch,
        "epoch_label": spell(status.epoch),
        "leader": status.leader,
        "vote": details.vote,
        "votes": details.votes,
        "last": status.last,
        "commit": status.commit,
        "applied": status.applied,
        "snapshot": status.snapshot,
        "members": members.map(|member| member.node).collect::<Vec<_>>(),
        "voters": status.members.quorum().iter().collect::<Vec<_>>(),
        "priorities": priorities.collect::<Map<_, _>>(),
        "applies": [],
    });
    (view["entries"], view["peers"]) = (entries.collect(), peers.collect());
    view
}

/// The kind and the text of an entry.
fn contents(payload: &Payload) -> (&'static str, String) {
    match payload {
        Payload::Noop => ("noop", "no-op".into()),
        Payload::Members(members) => ("members", members.to_string()),
        Payload::Command(command) => {
            let text = std::str::from_utf8(command).ok().filter(|text| {
                text.chars().count() <= MAX_SHOWN_CHARS && !text.contains(char::is_control)
            });
            ("command", text.map_or_else(|| format!("{} bytes", command.len()), str::to_owned))
        }
    }
}
