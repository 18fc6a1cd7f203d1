//! Everything that a node can do: messages, timers, storage and random numbers.

use std::any::{Any, type_name};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Id, Node, Sender};

/// Receives the node and the body of a reply.
pub(crate) type Callback = Box<dyn FnOnce(&mut dyn Any, &mut Lab, &Value)>;

/// One node's access to the network, the clock and its storage.
pub struct Lab {
    id: Id,
    nodes: Vec<Id>,
    storage: BTreeMap<String, Value>,
    last_msg_id: u64,
    pub(crate) now_ms: u64,
    pub(crate) rng_state: u64,
    /// The calls that wait for a reply, by their `msg_id`.
    pub(crate) callbacks: BTreeMap<u64, Callback>,
    /// The lines that this step will print.
    pub(crate) output: Vec<u8>,
}

/// The body of the lab's message `start`.
#[derive(Deserialize)]
struct Start {
    node_id: Id,
    node_ids: Vec<Id>,
    storage: BTreeMap<String, Value>,
}

#[derive(Serialize)]
pub(crate) struct Envelope<'a> {
    pub(crate) src: Id,
    pub(crate) dest: Id,
    pub(crate) body: &'a Value,
}

impl Lab {
    pub(crate) fn new(start: &Value, now_ms: u64, rng_state: u64) -> Self {
        let Start { node_id, node_ids, storage } = decode(start);
        Self {
            id: node_id,
            nodes: node_ids,
            storage,
            // A late reply to a call from before a crash must not match a new call.
            last_msg_id: now_ms * 1_000_000,
            now_ms,
            rng_state,
            callbacks: BTreeMap::new(),
            output: Vec::new(),
        }
    }

    /// This node.
    pub fn id(&self) -> Id {
        self.id
    }

    /// All nodes, including this one. Every node sees the same order.
    pub fn nodes(&self) -> Vec<Id> {
        self.nodes.clone()
    }

    /// All other nodes.
    pub fn peers(&self) -> Vec<Id> {
        self.nodes.iter().copied().filter(|node| *node != self.id).collect()
    }

    /// The smallest number of nodes that is more than half of them.
    pub fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// The virtual time.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Draws a number from a range such as `150..=300`. Every run of a seed draws the same ones.
    pub fn random(&mut self, range: RangeInclusive<u64>) -> u64 {
        assert!(!range.is_empty(), "cannot draw a number from the empty range {range:?}");

        // SplitMix64 (Steele, Lea and Flood, 2014).
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.rng_state;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^= bits >> 31;

        let count = u128::from(range.end() - range.start()) + 1;
        range.start() + (u128::from(bits) % count) as u64
    }

    /// Sends a message. Between nodes, it may be lost, delayed or duplicated.
    ///
    /// A message is a variant of an enum with `#[serde(tag = "type")]`, or a `json!` object.
    #[track_caller]
    pub fn send(&mut self, to: Id, message: impl Serialize) {
        self.write(to, &body_of(message));
    }

    /// Answers a message. A client accepts no other kind of answer.
    #[track_caller]
    pub fn reply(&mut self, to: Sender, message: impl Serialize) {
        let mut body = body_of(message);
        if let Some(msg_id) = to.msg_id {
            body["in_reply_to"] = msg_id.into();
        }
        self.write(to.id, &body);
    }

    /// Refuses a request, with one of the numbers in [`code`](crate::code).
    pub fn reply_error(&mut self, to: Sender, code: u32, text: &str) {
        self.reply(to, json!({"type": "error", "code": code, "text": text}));
    }

    /// Sends a request. If a reply ever arrives, `on_reply` gets it in place of `on_message`.
    ///
    /// `N` is the type that was passed to [`run`](crate::run). `R` must cover errors too.
    #[track_caller]
    pub fn call<N: Node, R: DeserializeOwned>(
        &mut self,
        to: Id,
        request: impl Serialize,
        on_reply: impl FnOnce(&mut N, &mut Lab, R) + 'static,
    ) {
        self.last_msg_id += 1;
        let mut body = body_of(request);
        body["msg_id"] = self.last_msg_id.into();
        self.write(to, &body);

        let callback: Callback = Box::new(|node, lab, reply| {
            let node = node.downcast_mut().expect("a callback takes the type that `run` runs");
            on_reply(node, lab, decode(reply));
        });
        self.callbacks.insert(self.last_msg_id, callback);
    }

    /// Calls [`Node::on_timer`] once, after this time. Replaces an earlier timer of this name.
    pub fn set_timer(&mut self, name: &str, after_ms: u64) {
        self.write(Id::LAB, &json!({"type": "set_timer", "name": name, "after_ms": after_ms}));
    }

    /// Stops a timer, if it is set.
    pub fn cancel_timer(&mut self, name: &str) {
        self.write(Id::LAB, &json!({"type": "cancel_timer", "name": name}));
    }

    /// Saves a value. Nothing else survives a crash. Saving an unchanged value does nothing.
    #[track_caller]
    pub fn store(&mut self, key: &str, value: impl Serialize) {
        let value = serde_json::to_value(value).expect("a stored value must convert to JSON");
        if self.storage.get(key) != Some(&value) {
            self.write(Id::LAB, &json!({"type": "store", "key": key, "value": value}));
            self.storage.insert(key.to_owned(), value);
        }
    }

    /// Returns the value that was last saved under this key, if any.
    #[track_caller]
    pub fn load<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        Some(decode(self.storage.get(key)?))
    }

    fn write(&mut self, dest: Id, body: &Value) {
        let envelope = Envelope { src: self.id, dest, body };
        serde_json::to_writer(&mut self.output, &envelope).expect("writing to memory succeeds");
        self.output.push(b'\n');
    }
}

#[track_caller]
fn body_of(message: impl Serialize) -> Value {
    let body = serde_json::to_value(message).expect("a message must convert to JSON");
    assert!(
        body["type"].is_string(),
        "the message {body} has no type; send a variant of an enum with #[serde(tag = \"type\")]"
    );
    body
}

/// A value of an unexpected shape is a bug in the node, so it ends the run with an explanation.
#[track_caller]
pub(crate) fn decode<T: DeserializeOwned>(value: &Value) -> T {
    match T::deserialize(value) {
        Ok(decoded) => decoded,
        Err(error) => panic!("cannot read {value} as {}: {error}", type_name::<T>()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn lab() -> Lab {
        Lab::new(&json!({"node_id": "n0", "node_ids": ["n0"], "storage": {"term": 3}}), 0, 1)
    }

    #[test]
    fn random_numbers_cover_their_range_with_both_ends() {
        let mut lab = lab();
        let drawn: BTreeSet<_> = (0..100).map(|_| lab.random(5..=7)).collect();
        assert_eq!(drawn, BTreeSet::from([5, 6, 7]));
        assert_ne!(lab.random(0..=u64::MAX), lab.random(0..=u64::MAX));
    }

    #[test]
    fn only_a_changed_value_is_stored() {
        let mut lab = lab();
        lab.store("term", 3);
        assert!(lab.output.is_empty());
        lab.store("term", 4);
        assert!(!lab.output.is_empty());
        assert_eq!(lab.load("term"), Some(4));
        assert_eq!(lab.load::<u64>("vote"), None);
    }

    #[test]
    #[should_panic(expected = "has no type")]
    fn a_message_without_a_type_is_refused() {
        lab().send(Id::LIN_KV, json!({"key": 1}));
    }
}
