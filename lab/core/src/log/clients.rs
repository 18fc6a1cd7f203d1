//! The requests of a log's clients, and the checks of what these clients see.
//!
//! The clients treat the log as one register: a write replaces the value, and a read returns it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};
use synod_consensus::{Batch, Event, Index, Membership, Payload};
use synod_engine::{NodeId, SmallMap, Token, Violation};

use super::view::command_text;

/// The invariant about reads, with its text.
pub const READS_ARE_FRESH: (&str, &str) = (
    "Reads Are Fresh",
    "A read returns the last write that any client had seen before, or a later one.",
);

/// The invariant about acknowledged writes, with its text.
pub const WRITES_SURVIVE: (&str, &str) = (
    "Acknowledged Writes Survive",
    "No node applies another entry in the place of a write that a client saw succeed.",
);

const SHOWN_REQUESTS: usize = 10;

/// A write's place in the log, and its value.
type Write = (Index, String);

#[derive(Default)]
pub(super) struct Clients {
    last_token: u64,
    /// The last requests.
    shown: VecDeque<Asked>,
    /// The latest write that was acknowledged or read.
    seen: Option<Write>,
    /// For each unanswered read, the value of `seen` when it began.
    reads: BTreeMap<Token, Option<Write>>,
    acknowledged: BTreeMap<Index, String>,
    /// The writes that any node has applied, which stand in for the contents of snapshots.
    applied: BTreeMap<Index, String>,
    /// The last write that each node has applied.
    registers: SmallMap<NodeId, Write>,
    /// The latest membership that any node has applied, if the members have changed.
    pub(super) members: Option<(Index, Arc<Membership>)>,
    /// The first violation of each invariant.
    pub(super) violations: Vec<Violation>,
}

/// A request, and its outcome so far.
struct Asked {
    token: Token,
    node: NodeId,
    text: String,
    outcome: &'static str,
    /// The result of an answered read.
    value: Option<String>,
    is_wrong: bool,
}

impl Clients {
    /// Records a new request, and returns its token.
    pub(super) fn begin(&mut self, node: NodeId, text: String, is_read: bool) -> Token {
        self.last_token += 1;
        let token = Token(self.last_token);
        if is_read {
            self.reads.insert(token, self.seen.clone());
        }
        if self.shown.len() == SHOWN_REQUESTS {
            self.shown.pop_front();
        }
        let outcome = "pending";
        self.shown.push_back(Asked { token, node, text, outcome, value: None, is_wrong: false });
        token
    }

    pub(super) fn observe(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Committed { batch, own } => self.commit(node, batch, own),
            Event::ReadReady { tokens, .. } => {
                tokens.iter().for_each(|token| self.read(node, *token));
            }
            Event::Transferred { token } => self.conclude(*token, "answered"),
            Event::Refused { token, .. } => self.conclude(*token, "refused"),
            Event::Unknown { token } => self.conclude(*token, "unknown"),
            Event::Install(snapshot) => {
                let last = self.applied.range(..=snapshot.index).next_back();
                self.registers.extend(last.map(|(index, value)| (node, (*index, value.clone()))));
            }
            Event::Members(_) | Event::Leadership { .. } => {}
        }
    }

    pub(super) fn crashed(&mut self, node: NodeId) {
        self.registers.remove(&node);
        for asked in &mut self.shown {
            if asked.node == node && asked.outcome == "pending" {
                asked.outcome = "unknown";
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let describe = |Asked { token, node, text, outcome, value, is_wrong }: &Asked| {
            json!({
                "request": token, "node": node, "text": text, "outcome": outcome, "value": value,
                "is_wrong": is_wrong,
            })
        };
        self.shown.iter().map(describe).collect()
    }

    fn commit(&mut self, node: NodeId, batch: &Batch, own: &[(Index, Token)]) {
        for (index, payload) in batch.iter() {
            let value = command_text(payload);
            if let Some(lost) =
                self.acknowledged.get(&index).filter(|it| Some(*it) != value.as_ref())
            {
                let detail = format!(
                    "a client saw its write of {lost} succeed, and {node} applied another entry at index {index}"
                );
                self.violated(WRITES_SURVIVE.0, detail);
            }
            if let Payload::Members(members) = payload
                && self.members.as_ref().is_none_or(|(known, _)| *known < index)
            {
                self.members = Some((index, members.clone()));
            }

            let Some(value) = value else { continue };
            if own.iter().any(|(proposed, _)| *proposed == index) {
                self.acknowledged.insert(index, value.clone());
                self.seen = self.seen.take().max(Some((index, value.clone())));
            }
            self.applied.insert(index, value.clone());
            self.registers.insert(node, (index, value));
        }
        own.iter().for_each(|(_, token)| self.conclude(*token, "committed"));
    }

    /// Answers a read from the node's state. A log reports a read only after the entries before it.
    fn read(&mut self, node: NodeId, token: Token) {
        let found = self.registers.get(&node).cloned();
        let value = found.as_ref().map_or("nothing", |(_, value)| value).to_owned();
        let floor = self.reads.remove(&token).flatten();
        let missed = floor.filter(|(least, _)| found.as_ref().is_none_or(|(at, _)| at < least));
        if let Some((_, newer)) = &missed {
            let detail = format!(
                "{node} answered a read with {value}, although a client had seen {newer} before the read began"
            );
            self.violated(READS_ARE_FRESH.0, detail);
        }
        self.seen = self.seen.take().max(found);

        self.conclude(token, "answered");
        if let Some(asked) = self.shown.iter_mut().find(|asked| asked.token == token) {
            asked.value = Some(value);
            asked.is_wrong = missed.is_some();
        }
    }

    fn conclude(&mut self, token: Token, outcome: &'static str) {
        self.reads.remove(&token);
        if let Some(asked) = self.shown.iter_mut().find(|asked| asked.token == token) {
            asked.outcome = outcome;
        }
    }

    fn violated(&mut self, invariant: &'static str, detail: String) {
        if self.violations.iter().all(|known| known.invariant != invariant) {
            self.violations.push(Violation { invariant, detail });
        }
    }
}
