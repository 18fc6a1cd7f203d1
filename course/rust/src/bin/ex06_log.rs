//! Exercise 6: a log on a linearizable store.
//!
//! Build logs like Kafka's. Each key has its own, in which every message gets one offset.
//!
//! ```text
//! send(key, msg)                 -> send_ok(offset)
//! poll(offsets)                  -> poll_ok(msgs)   {key: offset} -> {key: [[offset, msg], ...]}
//! commit_offsets(offsets)        -> commit_offsets_ok
//! list_committed_offsets(keys)   -> list_committed_offsets_ok(offsets)
//! ```
//!
//! A poll returns the messages from each offset on, and skips none. Every node must list a commit
//! once it is acknowledged. Nodes crash, so keep everything in the lab's service `lin-kv`, which
//! never fails. The functions `read`, `read_all` and `compare_and_set` call it, and run a closure
//! when it has answered. `commit` shows their use.
//!
//! Try a plain `write` in place of `cas` first, and look at the failure. Exercises 7 to 10 build a
//! store such as `lin-kv`.
//!
//! Check: `synod lab check 6`

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use synod_lab::{Id, Lab, Node, Sender};

/// An offset for each key.
type Offsets = BTreeMap<String, usize>;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    Send { key: String, msg: u64 },
    Poll { offsets: Offsets },
    CommitOffsets { offsets: Offsets },
    ListCommittedOffsets { keys: Vec<String> },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Reply {
    SendOk { offset: usize },
    PollOk { msgs: BTreeMap<String, Vec<(usize, u64)>> },
    CommitOffsetsOk,
    ListCommittedOffsetsOk { offsets: Offsets },
}

fn send(lab: &mut Lab, client: Sender, key: String, msg: u64) {
    // solution: append the message to the list "log/KEY", although other nodes append too.
    let name = format!("log/{key}");
    read(lab, name.clone(), move |lab, log: Option<Vec<u64>>| {
        let old = log.unwrap_or_default();
        let offset = old.len();
        let mut new = old.clone();
        new.push(msg);

        compare_and_set(lab, name, old, new, move |lab, is_set| {
            if is_set {
                lab.reply(client, Reply::SendOk { offset });
            } else {
                // Another request has appended since the read.
                send(lab, client, key, msg);
            }
        });
    });
    // end
}

fn poll(lab: &mut Lab, client: Sender, offsets: Offsets) {
    // solution: reply with the messages of each key, from its offset on.
    let keys = offsets.keys().cloned().collect();
    read_all(lab, "log/", keys, BTreeMap::<_, Vec<u64>>::new(), move |lab, logs| {
        let mut msgs = BTreeMap::new();
        for (key, log) in logs {
            let newer = log.into_iter().enumerate().skip(offsets[&key]).collect();
            msgs.insert(key, newer);
        }
        lab.reply(client, Reply::PollOk { msgs });
    });
    // end
}

/// Raises the committed offsets, one key after the other.
fn commit(lab: &mut Lab, client: Sender, mut offsets: Offsets) {
    let Some((key, offset)) = offsets.pop_first() else {
        return lab.reply(client, Reply::CommitOffsetsOk);
    };
    let name = format!("commit/{key}");
    read(lab, name.clone(), move |lab, old: Option<usize>| {
        // A late request must not move the offset back.
        if old >= Some(offset) {
            return commit(lab, client, offsets);
        }
        compare_and_set(lab, name, old, Some(offset), move |lab, is_set| {
            if !is_set {
                offsets.insert(key, offset);
            }
            commit(lab, client, offsets);
        });
    });
}

fn list_committed(lab: &mut Lab, client: Sender, keys: Vec<String>) {
    read_all(lab, "commit/", keys, Offsets::new(), move |lab, offsets| {
        lab.reply(client, Reply::ListCommittedOffsetsOk { offsets });
    });
}

/// A reply of `lin-kv`. An error means that the key is missing, or that the comparison failed.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum StoreReply<T> {
    ReadOk { value: T },
    WriteOk,
    CasOk,
    Error,
}

/// Reads a key. `then` gets its value, if it has one.
fn read<T: DeserializeOwned>(
    lab: &mut Lab,
    key: String,
    then: impl FnOnce(&mut Lab, Option<T>) + 'static,
) {
    let request = json!({"type": "read", "key": key});
    lab.call(Id::LIN_KV, request, |_: &mut Logs, lab, reply| match reply {
        StoreReply::ReadOk { value } => then(lab, Some(value)),
        _ => then(lab, None),
    });
}

/// Reads `prefix` + key for each key, and adds the values that exist to `found`. `then` gets them.
fn read_all<T: DeserializeOwned + 'static>(
    lab: &mut Lab,
    prefix: &'static str,
    mut keys: Vec<String>,
    mut found: BTreeMap<String, T>,
    then: impl FnOnce(&mut Lab, BTreeMap<String, T>) + 'static,
) {
    let Some(key) = keys.pop() else { return then(lab, found) };
    read(lab, format!("{prefix}{key}"), move |lab, value| {
        found.extend(value.map(|value| (key, value)));
        read_all(lab, prefix, keys, found, then);
    });
}

/// Sets a key to `new` if it has the value `old`, or none. `then` learns whether it was set.
fn compare_and_set<T: Serialize>(
    lab: &mut Lab,
    key: String,
    old: T,
    new: T,
    then: impl FnOnce(&mut Lab, bool) + 'static,
) {
    let request =
        json!({"type": "cas", "key": key, "from": old, "to": new, "create_if_not_exists": true});
    lab.call(Id::LIN_KV, request, |_: &mut Logs, lab, reply: StoreReply<()>| {
        then(lab, !matches!(reply, StoreReply::Error));
    });
}

/// The node has no state of its own.
struct Logs;

impl Node for Logs {
    type Message = Message;

    fn start(_lab: &mut Lab) -> Self {
        Self
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::Send { key, msg } => send(lab, from, key, msg),
            Message::Poll { offsets } => poll(lab, from, offsets),
            Message::CommitOffsets { offsets } => commit(lab, from, offsets),
            Message::ListCommittedOffsets { keys } => list_committed(lab, from, keys),
        }
    }
}

fn main() {
    synod_lab::run::<Logs>();
}
