//! Describes a step in one sentence. Heartbeats and acknowledgements are left out.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::{Input, NodeId, Scene, To, all};

use crate::{Event, Message, Multicast, Packet, Rules, Wait};

/// Longest payload that is quoted, in bytes.
const MAX_QUOTED_BYTES: usize = 24;

/// Maximum number of messages that a sentence names.
const MAX_NAMED: usize = 3;

/// The node's action, or `None` for routine work.
pub(crate) fn describe<R: Rules>(scene: &Scene<'_, Multicast<R>>) -> Option<String> {
    let mut clauses = Vec::new();
    if let Input::Message { message: Message::Data { of, packet, .. }, .. } = scene.input {
        clauses.extend(held_back(scene, usize::from(*of), packet));
    }
    clauses.extend(scene.sent().filter_map(|(to, message)| sent(scene, to, message)));
    clauses.dedup();
    clauses.extend(delivered(scene));
    clauses.extend(scene.events().filter_map(reported));
    let last = clauses.pop()?;
    Some(if clauses.is_empty() { last } else { format!("{}, and {last}", clauses.join(", ")) })
}

/// Describes a new packet that the end of the batch will not deliver.
fn held_back<R: Rules>(
    scene: &Scene<'_, Multicast<R>>,
    of: usize,
    packet: &Packet,
) -> Option<String> {
    let sender = scene.after.group.members.get(of)?.node;
    let find = |member: &Multicast<R>| {
        member
            .held_back()
            .into_iter()
            .find(|held| (held.sender, held.number) == (sender, packet.first))
    };
    if find(scene.before).is_some() {
        return None;
    }
    let mut later = scene.after.clone();
    later.group.deliver(later.config.rules, false, &mut Vec::new());
    let held = find(&later)?;
    let reason = match held.waits_for {
        Wait::EarlierPacket => format!("an earlier packet of {sender} is missing"),
        Wait::Cause => format!("{sender} had delivered a message that is still missing here"),
        // The sequencer orders the message at the end of this batch.
        Wait::TotalOrder if later.group.is_first() => return None,
        Wait::TotalOrder => "it is not yet next in the sequencer's order".into(),
        Wait::AllMembers => "some member may not have it yet".into(),
    };
    Some(format!("held back {}, because {reason}", name(sender, held.number, &held.payload)))
}

fn sent<R: Rules>(scene: &Scene<'_, Multicast<R>>, to: To, message: &Message) -> Option<String> {
    let node = |index: u8| Some(scene.after.group.members.get(usize::from(index))?.node);
    Some(match message {
        Message::Data { of, answers: Some(_), .. } if node(*of)? == scene.node => {
            format!("repeated a packet for {to}")
        }
        Message::Data { of, answers: Some(_), .. } => {
            format!("gave {to} its copy of a packet of {}", node(*of)?)
        }
        Message::Data { packet, .. } if !packet.ranges.is_empty() => {
            let senders = all(packet.ranges.iter().filter_map(|(of, _)| node(*of)));
            format!("announced as the sequencer that the new messages of {senders} come next")
        }
        Message::Data { .. } => {
            let (first, last) = (scene.before.group.sent() + 1, scene.after.group.sent());
            match last.checked_sub(first)? {
                0 => format!("sent its packet {first} to the group"),
                _ => format!("sent its packets {first} to {last} to the group"),
            }
        }
        Message::Nack { of, asks, missing, .. } => {
            format!("asked {} for packet {missing} of {} (NACK)", node(*asks)?, node(*of)?)
        }
        Message::Flush(flush) if scene.before.change.is_none() => {
            format!(
                "began to change to a view of {}",
                all(flush.members.iter().map(|member| member.node))
            )
        }
        _ => return None,
    })
}

fn delivered<R: Rules>(scene: &Scene<'_, Multicast<R>>) -> Option<String> {
    let names = scene.events().filter_map(|event| match event {
        Event::Delivered { sender, number, payload, .. } => Some(name(*sender, *number, payload)),
        _ => None,
    });
    let names: Vec<_> = names.collect();
    match names.len() {
        0 => None,
        1..=MAX_NAMED => Some(format!("delivered {}", names.join(", then "))),
        count => Some(format!("delivered {count} messages")),
    }
}

fn reported(event: &Event) -> Option<String> {
    Some(match event {
        Event::View { members, .. } => {
            format!("installed a view of {}", all(members.iter().map(|member| member.node)))
        }
        Event::Refused { refusal, .. } => format!("refused a message: {refusal}"),
        Event::Lost { sender, .. } => format!("gave up on lost messages of {sender}"),
        Event::Slow { member, .. } => format!("waited for the slow {member}"),
        Event::Left => "left the group".into(),
        Event::Sent { .. } | Event::Delivered { .. } | Event::Earlier { .. } | Event::Twins(_) => {
            return None;
        }
    })
}

/// Quotes a short text. Any other message is named by its sender and number.
fn name(sender: NodeId, number: u64, payload: &[u8]) -> String {
    if payload.len() <= MAX_QUOTED_BYTES && payload.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        format!("\"{}\"", String::from_utf8_lossy(payload))
    } else {
        format!("message {number} of {sender}")
    }
}
