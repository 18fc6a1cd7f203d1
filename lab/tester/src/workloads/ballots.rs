//! Checks the rules of Basic Paxos on the messages `prepare`, `promise`, `accept` and `accepted`.
//!
//! A node may call its own acceptor without a message. That acceptor then counts as having promised
//! and accepted the node's own ballots, because the lab cannot see its answer.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::observed::{Checked, broken};
use crate::message::{describe, kind};
use crate::problem::Problem;

const RESTART: &str = "an acceptor restarted, and then got a ballot below its promise";
const MEMORY: &str = "an acceptor restarted, and then reported what it had accepted";
const RIVALS: &str = "the promises for one ballot reported different values";

/// One ballot of one instance.
#[derive(Default)]
pub(crate) struct Ballot {
    /// The proposer, the number of its crashes before the first `prepare`, and that step.
    pub(crate) owner: usize,
    crashes: u64,
    step: usize,
    /// The value in `accept`, and the step that first sent it.
    pub(crate) value: Option<(Value, usize)>,
    /// The proposal that each acceptor reports, in the promises that have reached the proposer.
    promises: BTreeMap<usize, Option<u64>>,
    /// The acceptors that have sent `promise`, and those that have sent `accepted`.
    pub(crate) promised_by: BTreeSet<usize>,
    pub(crate) accepted_by: BTreeSet<usize>,
    /// The types of this ballot's requests that the proposer has sent to itself.
    to_itself: BTreeSet<String>,
}

/// The highest ballot that an acceptor has promised or accepted.
#[derive(Clone, Copy)]
struct Promise {
    ballot: u64,
    step: usize,
    /// The number of the acceptor's crashes before that step.
    crashes: u64,
}

/// A message that a node sends, with the fields that all four types have.
#[derive(Clone, Copy)]
struct Sent<'a> {
    step: usize,
    node: usize,
    instance: u64,
    ballot: u64,
    body: &'a Value,
}

impl Sent<'_> {
    fn evidence(&self) -> (usize, String) {
        (self.step, format!("n{} sends `{}`", self.node, describe(self.body, 120)))
    }
}

#[derive(Default)]
pub(crate) struct Ballots {
    majority: usize,
    /// By instance and number.
    all: BTreeMap<(u64, u64), Ballot>,
    /// By instance and acceptor.
    promises: BTreeMap<(u64, usize), Promise>,
    crashes: Vec<u64>,
    /// The types of messages that any node has sent to itself.
    to_itself: BTreeSet<String>,
    reached: BTreeSet<&'static str>,
}

fn key_of(body: &Value) -> Option<(u64, u64)> {
    body["instance"].as_u64().zip(body["ballot"].as_u64())
}

/// The ballot that a promise reports as accepted.
fn reported(promise: &Value) -> Option<u64> {
    promise["acceptedBallot"].as_u64().filter(|_| !promise["acceptedValue"].is_null())
}

impl Ballots {
    pub(super) fn new(nodes: usize) -> Self {
        Self { majority: nodes / 2 + 1, crashes: vec![0; nodes], ..Self::default() }
    }

    /// The ballots of an instance with their numbers, from the lowest.
    pub(crate) fn of(&self, instance: u64) -> impl DoubleEndedIterator<Item = (u64, &Ballot)> {
        let ballots = self.all.range((instance, 0)..=(instance, u64::MAX));
        ballots.map(|((_, number), ballot)| (*number, ballot))
    }

    pub(super) fn crashed(&mut self, node: usize) {
        self.crashes[node] += 1;
    }

    pub(super) fn delivered(&mut self, from: usize, to: usize, body: &Value) {
        let Some((instance, number)) = key_of(body) else { return };
        let Some(ballot) = self.all.get_mut(&(instance, number)) else { return };
        if kind(body) == "promise" && to == ballot.owner {
            // An acceptor may promise one ballot twice. The proposer may use either report.
            let report = ballot.promises.entry(from).or_insert(reported(body));
            *report = reported(body).min(*report);
        }
        if kind(body) == "accept"
            && let Some(promise) = self.promises.get(&(instance, to))
            && promise.ballot > number
            && promise.crashes < self.crashes[to]
        {
            self.reached.insert(RESTART);
        }
    }

    pub(super) fn sent(&mut self, step: usize, node: usize, to: usize, body: &Value) -> Checked {
        let check = match kind(body) {
            "prepare" => Self::check_prepare,
            "promise" => Self::check_promise,
            "accept" => Self::check_accept,
            "accepted" => Self::check_accepted,
            _ => return Ok(()),
        };
        let Some((instance, ballot)) = key_of(body) else {
            let body = describe(body, 200);
            let text =
                format!("n{node} sent `{body}` without whole numbers in `instance` and `ballot`.");
            return Err(Problem::program("invalid output", text));
        };
        let sent = Sent { step, node, instance, ballot, body };
        if kind(body) != "prepare" && !self.all.contains_key(&(instance, ballot)) {
            let rule = "No node has sent `prepare` with that ballot in this instance.";
            return broken("a ballot without its first phase", rule, [sent.evidence()]);
        }
        check(self, sent)?;

        if to == node {
            self.to_itself.insert(kind(body).to_owned());
            self.ballot(sent).to_itself.insert(kind(body).to_owned());
        }
        Ok(())
    }

    fn ballot(&mut self, sent: Sent<'_>) -> &mut Ballot {
        let first = || Ballot {
            owner: sent.node,
            crashes: self.crashes[sent.node],
            step: sent.step,
            ..Ballot::default()
        };
        self.all.entry((sent.instance, sent.ballot)).or_insert_with(first)
    }

    /// The number of these acceptors, plus the proposer's own if its reply would be no message.
    fn count(&self, ballot: &Ballot, acceptors: &[usize], request: &str, reply: &str) -> usize {
        let is_visible = ballot.to_itself.contains(request) && self.to_itself.contains(reply);
        acceptors.len() + usize::from(!is_visible && !acceptors.contains(&ballot.owner))
    }

    fn check_prepare(&mut self, sent: Sent<'_>) -> Checked {
        let Ballot { owner, crashes, step, .. } = *self.ballot(sent);
        if (owner, crashes) == (sent.node, self.crashes[sent.node]) {
            return Ok(());
        }
        let first =
            format!("n{owner} prepares ballot {} of instance {}", sent.ballot, sent.instance);
        let rule = "Each node needs ballots of its own, and new ones after a crash.";
        broken("a ballot is used twice", rule, [(step, first), sent.evidence()])
    }

    fn check_promise(&mut self, sent: Sent<'_>) -> Checked {
        let Sent { node, instance, body, .. } = sent;
        let has_restarted = self
            .promises
            .get(&(instance, node))
            .is_some_and(|promise| promise.crashes < self.crashes[node]);
        if self.ballot(sent).promised_by.insert(node) {
            self.raise_promise(sent)?;
        }

        let report = reported(body);
        let proposal = report.and_then(|number| self.all.get(&(instance, number))?.value.as_ref());
        if report.is_some() && proposal.is_none_or(|(value, _)| *value != body["acceptedValue"]) {
            let rule = "No `accept` had that ballot with that value.";
            return broken(
                "a promise reports a proposal that was never made",
                rule,
                [sent.evidence()],
            );
        }

        // A repeated promise may predate what was accepted in its own ballot or a later one.
        let is_due = |(number, ballot): &(u64, &Ballot)| {
            *number < sent.ballot && ballot.accepted_by.contains(&node)
        };
        let Some((highest, _)) = self.of(instance).rfind(is_due) else { return Ok(()) };
        if has_restarted {
            self.reached.insert(MEMORY);
        }
        if report >= Some(highest) {
            return Ok(());
        }
        let rule =
            format!("It has accepted ballot {highest}, and must report that, even after a crash.");
        broken("a promise omits an accepted proposal", &rule, [sent.evidence()])
    }

    /// Checks that an acceptor's first `promise` or `accepted` for a ballot is not below its promise.
    fn raise_promise(&mut self, sent: Sent<'_>) -> Checked {
        let Sent { step, node, instance, ballot, .. } = sent;
        let new = Promise { ballot, step, crashes: self.crashes[node] };
        let old = self.promises.insert((instance, node), new);
        let Some(old) = old.filter(|old| old.ballot > ballot) else { return Ok(()) };

        let first =
            format!("n{node} promises or accepts ballot {} of instance {instance}", old.ballot);
        let rule = "An acceptor must refuse lower ballots from then on, even after a crash.";
        broken("a promise is broken", rule, [(old.step, first), sent.evidence()])
    }

    fn check_accept(&mut self, sent: Sent<'_>) -> Checked {
        let value = &sent.body["value"];
        let ballot = &self.all[&(sent.instance, sent.ballot)];
        match &ballot.value {
            Some((first, _)) if first == value => return Ok(()),
            Some((first, step)) => {
                let first = format!("Ballot {} proposes {first}", sent.ballot);
                let rule = "A promise that arrives late must not change the value.";
                return broken("a ballot has two values", rule, [(*step, first), sent.evidence()]);
            }
            None => {}
        }

        // The proposer may have used any majority of the promises that it has received.
        let has_majority_up_to = |limit: Option<u64>| {
            let allowed = ballot.promises.iter().filter(|(_, report)| **report <= limit);
            let acceptors: Vec<_> = allowed.map(|(acceptor, _)| *acceptor).collect();
            self.count(ballot, &acceptors, "prepare", "promise") >= self.majority
        };
        if ballot.owner != sent.node || !has_majority_up_to(Some(u64::MAX)) {
            let rule = "No majority's promises for this ballot have reached it. Each acceptor \
                        counts once, and only for its ballot.";
            return broken("a proposal without a majority of promises", rule, [sent.evidence()]);
        }

        // A value is safe if no promise of a majority reports a ballot above one with that value.
        let value_in = |number| Some(&self.all.get(&(sent.instance, number))?.value.as_ref()?.0);
        let numbers = self.of(sent.instance).map(|(number, _)| number);
        let same =
            numbers.filter(|number| *number < sent.ballot && value_in(*number) == Some(value));
        if !has_majority_up_to(same.max()) {
            let highest = ballot.promises.values().flatten().max().copied().unwrap_or_default();
            let rule = format!(
                "A promise has reported ballot {highest} with the value {}, which may be chosen.",
                value_in(highest).unwrap_or(&Value::Null)
            );
            return broken("the highest accepted value is not adopted", &rule, [sent.evidence()]);
        }

        let reports: Vec<_> =
            ballot.promises.values().flatten().map(|each| value_in(*each)).collect();
        if reports.iter().any(|report| *report != Some(value)) {
            self.reached.insert(RIVALS);
        }
        self.ballot(sent).value = Some((value.clone(), sent.step));
        Ok(())
    }

    fn check_accepted(&mut self, sent: Sent<'_>) -> Checked {
        let is_first = self.ballot(sent).accepted_by.insert(sent.node);
        if is_first { self.raise_promise(sent) } else { Ok(()) }
    }

    /// Whether a majority has accepted this value in one ballot, as far as messages can show it.
    pub(super) fn may_be_chosen(&self, instance: u64, value: &Value) -> bool {
        self.of(instance).any(|(_, ballot)| {
            let acceptors: Vec<_> = ballot.accepted_by.iter().copied().collect();
            ballot.value.as_ref().is_some_and(|(proposed, _)| proposed == value)
                && self.count(ballot, &acceptors, "accept", "accepted") >= self.majority
        })
    }

    pub(super) fn situations(&self) -> Vec<(&'static str, bool)> {
        [RESTART, MEMORY, RIVALS].map(|name| (name, self.reached.contains(name))).into()
    }
}
