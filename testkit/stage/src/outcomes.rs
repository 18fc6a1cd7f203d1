//! Reads the outcomes of requests from the events that a node reported.

use synod_consensus::{Event, Payload, Refusal, ReplicatedLog};
use synod_engine::Token;

use crate::Node;

/// Removes and returns the reads that are ready, as index and tokens.
pub fn ready<E: ReplicatedLog>(node: &mut Node<E>) -> Vec<(u64, Vec<u64>)> {
    let is_ready = |event: &mut Event| matches!(event, Event::ReadReady { .. });
    let events = node.events.extract_if(.., is_ready);
    let ready = |event| match event {
        Event::ReadReady { index, tokens } => {
            Some((index.0, tokens.into_iter().map(|token| token.0).collect()))
        }
        _ => None,
    };
    events.filter_map(ready).collect()
}

/// Removes and returns the refused requests.
pub fn refused<E: ReplicatedLog>(node: &mut Node<E>) -> Vec<(Token, Refusal)> {
    let is_refused = |event: &mut Event| matches!(event, Event::Refused { .. });
    let events = node.events.extract_if(.., is_refused);
    let refused = |event| match event {
        Event::Refused { token, refusal } => Some((token, refusal)),
        _ => None,
    };
    events.filter_map(refused).collect()
}

/// All outcomes that a node reported for this request.
pub fn endings<E: ReplicatedLog>(node: &Node<E>, token: u64) -> Vec<String> {
    let token = Token(token);
    let ending = |event: &Event| match event {
        Event::Committed { own, .. } => {
            let index = own.iter().find(|(_, own)| *own == token).map(|(index, _)| *index);
            index.map(|index| format!("committed at {index}"))
        }
        Event::Refused { token: ended, refusal } if *ended == token => Some(format!("{refusal}")),
        Event::Unknown { token: ended } if *ended == token => Some("unknown".into()),
        _ => None,
    };
    node.events.iter().filter_map(ending).collect()
}

/// The number of times that a node reported this command as committed.
pub fn effects<E: ReplicatedLog>(node: &Node<E>, command: &str) -> usize {
    let is_wanted =
        |payload: &&Payload| matches!(payload, Payload::Command(bytes) if bytes == command);
    let of = |event: &Event| match event {
        Event::Committed { batch, .. } => batch.payloads().iter().filter(is_wanted).count(),
        _ => 0,
    };
    node.events.iter().map(of).sum()
}
