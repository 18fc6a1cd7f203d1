//! The workload `kafka`: logs that give each message one offset, and from which polls skip nothing.
//!
//! Offsets may have gaps, and a poll may return any number of messages. Each client polls from
//! where its last poll ended, and commits what it has polled.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use synod_engine::Random;

use super::keys::Keys;
use super::{Ending, Workload, elements, expect};
use crate::history::{Operation, successes};
use crate::message::kind;
use crate::options::{Options, Task};
use crate::problem::{Problem, clip};

/// The number of keys in one final poll. A program must read all their messages within a timeout.
const KEYS_PER_FINAL_POLL: usize = 4;

pub(super) struct Kafka {
    keys: Keys,
    /// The offset from which each client polls each key next.
    positions: BTreeMap<(usize, String), u64>,
    /// Whether all nodes must share their commits at once. Maelstrom does not ask for that.
    is_shared: bool,
    nodes: usize,
}

/// An offset and its message.
type Entry = (u64, u64);

impl Kafka {
    pub(super) fn new(options: &Options) -> Self {
        let is_shared = options.task == Task::SharedLog;
        Self {
            keys: Keys::new(options),
            positions: BTreeMap::new(),
            is_shared,
            nodes: options.nodes,
        }
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn entries(list: &Value) -> Option<Vec<Entry>> {
    let entry = |pair: &Value| Some((pair[0].as_u64()?, pair[1].as_u64()?));
    (list.is_array() || list.is_null()).then(|| elements(list).iter().map(entry).collect())?
}

/// The entries of each key in the reply to a poll. Keys without entries are left out.
fn polled(reply: &Value) -> impl Iterator<Item = (&String, Vec<Entry>)> {
    let lists = fields(&reply["msgs"]).filter_map(|(key, list)| Some((key, entries(list)?)));
    lists.filter(|(_, entries)| !entries.is_empty())
}

impl Workload for Kafka {
    fn generate(&mut self, rng: &mut Random) -> Value {
        let choice = rng.below(10);
        if choice < 5 {
            let key = self.keys.for_write(rng);
            return json!({"type": "send", "key": key.name.to_string(), "msg": key.writes});
        }
        let keys: BTreeSet<_> = (0..2).map(|_| self.keys.for_read(rng).name.to_string()).collect();
        json!({"type": if choice < 9 { "poll" } else { "list_committed_offsets" }, "keys": keys})
    }

    fn prepare(&mut self, client: usize, request: Value) -> Value {
        if kind(&request) != "poll" || request.get("offsets").is_some() {
            return request;
        }
        let offsets = elements(&request["keys"]).iter().filter_map(Value::as_str).map(|key| {
            let position = self.positions.get(&(client, key.to_owned()));
            (key.to_owned(), position.copied().unwrap_or(0).into())
        });
        json!({"type": "poll", "offsets": offsets.collect::<Map<_, _>>()})
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        let is_map = |name, is_valid: fn(&Value) -> bool| {
            reply.get(name).is_some_and(|map| {
                (map.is_object() || map.is_null()) && fields(map).all(|(_, value)| is_valid(value))
            })
        };
        match kind(request) {
            "send" => expect(reply["offset"].is_u64(), "an integer of at least 0 in `offset`"),
            "poll" => expect(
                is_map("msgs", |list| entries(list).is_some()),
                "a map from keys to lists of [offset, message] in `msgs`",
            ),
            "list_committed_offsets" => {
                expect(is_map("offsets", Value::is_i64), "a map from keys to numbers in `offsets`")
            }
            _ => Ok(()),
        }
    }

    fn follow_up(&mut self, operation: &Operation) -> Option<Value> {
        let mut offsets = Map::new();
        for (key, entries) in polled(operation.success().filter(|_| operation.kind() == "poll")?) {
            let last = entries.last()?.0;
            let next = last.saturating_add(1);
            // Without this condition, a program that ignores offsets would be polled forever.
            if operation.request["offsets"][key].as_u64().is_some_and(|from| from < next) {
                self.positions.insert((operation.client, key.clone()), next);
                offsets.insert(key.clone(), if operation.is_final { next } else { last }.into());
            }
        }
        // A final poll goes on until it returns nothing.
        let kind = if operation.is_final { "poll" } else { "commit_offsets" };
        (!offsets.is_empty()).then(|| json!({"type": kind, "offsets": offsets}))
    }

    fn needs_recovery(&self) -> bool {
        true
    }

    fn ending(&self, history: &[Operation]) -> Ending {
        // Some programs answer a poll with an error if a key has no messages.
        let sends = successes(history, "send").map(|(_, send, _)| key_of(send));
        let keys = Vec::from_iter(sends.collect::<BTreeSet<_>>());
        let poll = |keys: &[&str]| {
            let offsets: BTreeMap<_, _> = keys.iter().map(|key| (*key, 0)).collect();
            json!({"type": "poll", "offsets": offsets})
        };
        let polls = keys.chunks(KEYS_PER_FINAL_POLL).map(poll);
        if !self.is_shared {
            return Ending::AnyNode(polls.collect());
        }
        // Consecutive requests go to different nodes, so that each node gets each request.
        let requests = polls.chain([json!({"type": "list_committed_offsets", "keys": keys})]);
        Ending::AnyNode(requests.flat_map(|request| vec![request; self.nodes]).collect())
    }

    fn situations(&self, history: &[Operation]) -> Vec<(&'static str, bool)> {
        let is_positive = |(_, offset): (&String, &Value)| offset.as_u64() > Some(0);
        let has_commit = successes(history, "commit_offsets")
            .any(|(_, commit, _)| fields(&commit.request["offsets"]).any(is_positive));
        let is_listed = successes(history, "list_committed_offsets")
            .any(|(_, _, reply)| fields(&reply["offsets"]).any(is_positive));
        Vec::from_iter(has_commit.then_some(("a committed offset is listed", is_listed)))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let logs = Logs::of(history)?;
        check_send_order(history)?;
        logs.check_polls(history)?;
        logs.check_losses(history)?;
        check_commits(history)?;
        if self.is_shared { check_lost_commits(history) } else { Ok(()) }
    }

    fn promise(&self) -> String {
        "no message was lost, skipped, duplicated or reordered".into()
    }
}

/// The known contents of the logs. Each fact has the operation that first showed it.
#[derive(Default)]
struct Logs<'a> {
    messages: BTreeMap<(&'a str, u64), (u64, usize)>,
    offsets: BTreeMap<(&'a str, u64), (u64, usize)>,
}

fn key_of(send: &Operation) -> &str {
    send.request["key"].as_str().unwrap_or_default()
}

fn entry_of(send: &Operation, reply: &Value) -> Entry {
    (reply["offset"].as_u64().unwrap_or_default(), send.request["msg"].as_u64().unwrap_or_default())
}

impl<'a> Logs<'a> {
    fn of(history: &'a [Operation]) -> Result<Self, Box<Problem>> {
        let mut logs = Self::default();
        for (index, send, reply) in successes(history, "send") {
            logs.add(key_of(send), entry_of(send, reply), index)?;
        }
        let sends = history.iter().filter(|send| send.kind() == "send" && !send.is_refused());
        let sent: BTreeSet<_> =
            sends.map(|send| (key_of(send), send.request["msg"].as_u64())).collect();
        for (index, _, reply) in successes(history, "poll") {
            for (key, entries) in polled(reply) {
                for entry in entries {
                    if !sent.contains(&(key.as_str(), Some(entry.1))) {
                        let key = clip(key, 40);
                        let text = format!("No request added message {} to key {key}.", entry.1);
                        return Err(Problem::violation("unexpected message", text, [index]));
                    }
                    logs.add(key, entry, index)?;
                }
            }
        }
        Ok(logs)
    }

    fn add(&mut self, key: &'a str, entry: Entry, index: usize) -> Result<(), Box<Problem>> {
        let (offset, message) = entry;
        let (other, first) = *self.messages.entry((key, offset)).or_insert((message, index));
        if other != message {
            let text = format!("Offset {offset} of key {key} holds both {other} and {message}.");
            return Err(Problem::violation("two messages at one offset", text, [first, index]));
        }
        let (other, first) = *self.offsets.entry((key, message)).or_insert((offset, index));
        if other != offset {
            let text =
                format!("Message {message} of key {key} has the offsets {other} and {offset}.");
            return Err(Problem::violation("duplicate message", text, [first, index]));
        }
        Ok(())
    }

    fn check_polls(&self, history: &'a [Operation]) -> Result<(), Box<Problem>> {
        for (index, poll, reply) in successes(history, "poll") {
            for (key, entries) in polled(reply) {
                let mut next = poll.request["offsets"][key].as_u64().unwrap_or_default();
                for (offset, _) in entries {
                    if offset < next {
                        let text = format!(
                            "A poll of key {key} has offset {offset} where at least {next} is due."
                        );
                        return Err(Problem::violation("a poll goes backwards", text, [index]));
                    }
                    let mut gap = self.messages.range((key.as_str(), next)..(key.as_str(), offset));
                    if let Some(((_, skipped), (_, shown_by))) = gap.next() {
                        let text =
                            format!("A poll of key {key} has offset {offset}, but not {skipped}.");
                        return Err(Problem::violation(
                            "skipped message",
                            text,
                            [*shown_by, index],
                        ));
                    }
                    next = offset.saturating_add(1);
                }
            }
        }
        Ok(())
    }

    /// The final polls have skipped nothing, so a message is lost only if they end before it.
    fn check_losses(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        for (index, poll, reply) in successes(history, "poll").filter(|(_, poll, _)| poll.is_final)
        {
            for (key, from) in fields(&poll.request["offsets"]) {
                let from = from.as_u64().unwrap_or_default();
                let mut rest = self.messages.range((key.as_str(), from)..=(key.as_str(), u64::MAX));
                if elements(&reply["msgs"][key]).is_empty()
                    && let Some(((_, offset), (_, shown_by))) = rest.next()
                {
                    let text = format!("After the recovery time, key {key} lacks offset {offset}.");
                    return Err(Problem::violation("lost message", text, [*shown_by, index]));
                }
            }
        }
        Ok(())
    }
}

/// The messages that one client sends to one key get increasing offsets.
fn check_send_order(history: &[Operation]) -> Result<(), Box<Problem>> {
    let mut last = BTreeMap::new();
    for (index, send, reply) in successes(history, "send") {
        let (offset, _) = entry_of(send, reply);
        if let Some((before, first)) = last.insert((send.client, key_of(send)), (offset, index))
            && before > offset
        {
            let text = "The later message of one client got the lower offset.";
            return Err(Problem::violation("reordered messages", text, [first, index]));
        }
    }
    Ok(())
}

/// A committed offset that is too high would make a new consumer skip messages. Some programs store
/// the offset after the committed one, which is harmless.
fn check_commits(history: &[Operation]) -> Result<(), Box<Problem>> {
    let mut highest = BTreeMap::new();
    for commit in history.iter().filter(|operation| operation.kind() == "commit_offsets") {
        for (key, offset) in fields(&commit.request["offsets"]) {
            let known = highest.entry(key).or_insert(0);
            *known = offset.as_u64().unwrap_or_default().saturating_add(1).max(*known);
        }
    }
    for (index, _, reply) in successes(history, "list_committed_offsets") {
        for (key, offset) in fields(&reply["offsets"]) {
            if offset.as_u64() > Some(highest.get(key).copied().unwrap_or(0)) {
                let text = format!("No client committed offset {offset} of key {}.", clip(key, 40));
                return Err(Problem::violation("unexpected commit", text, [index]));
            }
        }
    }
    Ok(())
}

/// A listed offset is at least that of a commit which no later one has certainly replaced. A program
/// may keep the last commit or the highest one.
fn check_lost_commits(history: &[Operation]) -> Result<(), Box<Problem>> {
    for (index, list, reply) in successes(history, "list_committed_offsets") {
        for key in elements(&list.request["keys"]).iter().filter_map(Value::as_str) {
            let offset_of = |commit: &Operation| commit.request["offsets"][key].as_u64();
            let acknowledged = successes(history, "commit_offsets").filter(|(_, commit, _)| {
                offset_of(commit).is_some() && commit.end_step() < list.invoked.step
            });
            let Some((latest_index, latest, _)) = acknowledged.last() else { continue };

            // A commit without an answer may take effect at any later time.
            let may_be_last = |commit: &&Operation| {
                commit.kind() == "commit_offsets"
                    && !commit.is_refused()
                    && commit.invoked.step < list.end_step()
                    && (commit.success().is_none() || commit.end_step() > latest.invoked.step)
            };
            let lowest = history.iter().filter(may_be_last).filter_map(offset_of).min();
            if reply["offsets"][key].as_u64() < lowest {
                let text = format!(
                    "A commit of key {key} was acknowledged, but n{} lists no offset of at least {}.",
                    list.node,
                    lowest.unwrap_or_default()
                );
                return Err(Problem::violation("lost commit", text, [latest_index, index]));
            }
        }
    }
    Ok(())
}
