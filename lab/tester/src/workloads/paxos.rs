//! The workload `paxos`: clients propose values, and each instance chooses one of them.
//!
//! This file checks the answers. `ballots` checks the messages between nodes, which shows a broken
//! rule at its step. Clients would notice it only after several further faults.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_engine::Random;

use super::ballots::Ballots;
use super::observed::{Checked, Observed, broken};
use super::{Ending, Workload, expect};
use crate::Verdict;
use crate::history::Operation;
use crate::message::{Address, Message, describe};
use crate::problem::Problem;

/// The final proposals cover this many of the newest instances.
const FINAL_INSTANCES: usize = 8;
/// The value of the final proposals. No other proposal has it.
const FINAL_VALUE: u64 = 0;

pub(crate) struct Paxos {
    pub(crate) ballots: Ballots,
    /// The instance and the value of the latest generated request.
    instance: u64,
    value: u64,
    /// The instance of each request, by its client and `msg_id`.
    requests: BTreeMap<(Address, Option<u64>), u64>,
    /// The values that clients have proposed, by instance.
    proposed: BTreeMap<u64, Vec<Value>>,
    /// The first answer in each instance, with its step and its description.
    answers: BTreeMap<u64, (Value, usize, String)>,
}

pub(crate) fn propose(instance: u64, value: u64) -> Value {
    json!({"type": "propose", "instance": instance, "value": value})
}

impl Paxos {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            ballots: Ballots::new(nodes),
            instance: 1,
            value: FINAL_VALUE,
            requests: BTreeMap::new(),
            proposed: BTreeMap::new(),
            answers: BTreeMap::new(),
        }
    }

    /// Checks an answer when it is sent, because its client may have stopped waiting.
    fn check_answer(&mut self, step: usize, answer: &Message) -> Checked {
        let request = (answer.to, answer.body["in_reply_to"].as_u64());
        let Some(instance) = self.requests.get(&request).copied() else { return Ok(()) };
        if answer.kind() == "error" {
            let text = format!(
                "{} answered a proposal with `{}`. A proposer must try again until a value is chosen.",
                answer.from,
                describe(&answer.body, 100)
            );
            return Err(Problem::new(Verdict::Stalled, "a proposal is refused", text));
        }
        // The client reports an answer of the wrong form.
        let Some(value) = answer.body.get("value") else { return Ok(()) };

        let text = format!("{} answers {value} in instance {instance}", answer.from);
        if !self.proposed[&instance].contains(value) {
            let rule = "No client has proposed that value in this instance.";
            return broken("a value that nobody proposed", rule, [(step, text)]);
        }
        let first = self.answers.entry(instance);
        let (chosen, first_step, first_text) = first.or_insert((value.clone(), step, text.clone()));
        if chosen != value {
            let steps = [(*first_step, first_text.clone()), (step, text)];
            return broken("two values are chosen", "An instance has one value.", steps);
        }
        if self.ballots.may_be_chosen(instance, value) {
            return Ok(());
        }
        let rule = "No majority has sent `accepted` for one ballot with that value. Each acceptor \
                    counts once, and only for its ballot.";
        broken("an answer before the value is chosen", rule, [(step, text)])
    }
}

impl Workload for Paxos {
    fn timeout_ms(&self) -> u64 {
        1_000
    }

    fn generate(&mut self, rng: &mut Random) -> Value {
        // Most proposals compete for the newest instance. Some come after the choice.
        self.instance += u64::from(rng.below(4) == 0);
        self.value += 1;
        let is_late = rng.below(5) == 0;
        propose(if is_late { rng.between(1, self.instance) } else { self.instance }, self.value)
    }

    fn validate(&self, _: &Value, reply: &Value) -> Result<(), &'static str> {
        expect(reply.get("value").is_some(), "the field `value`")
    }

    fn observe(&mut self, step: usize, event: Observed<'_>) -> Checked {
        let (Observed::Sent(message) | Observed::Delivered(message)) = event else { return Ok(()) };
        let is_sent = matches!(event, Observed::Sent(_));
        let body = &message.body;
        match (message.from, message.to) {
            (Address::Node(from), Address::Node(to)) if is_sent => {
                return self.ballots.sent(step, from, to, body);
            }
            (Address::Node(from), Address::Node(to)) => self.ballots.delivered(from, to, body),
            (Address::Node(_), Address::Client(_)) if is_sent => {
                return self.check_answer(step, message);
            }
            (client @ Address::Client(_), _) => {
                let instance = body["instance"].as_u64().unwrap_or_default();
                self.requests.insert((client, body["msg_id"].as_u64()), instance);
                self.proposed.entry(instance).or_default().push(body["value"].clone());
            }
            _ => {}
        }
        Ok(())
    }

    fn crashed(&mut self, node: usize) {
        self.ballots.crashed(node);
    }

    fn ending(&self, history: &[Operation]) -> Ending {
        // Instance 1 is always included, so that even a run without requests must make progress.
        let used = history.iter().filter_map(|operation| operation.request["instance"].as_u64());
        let instances: BTreeSet<_> = used.chain([1]).collect();
        let newest = instances.into_iter().rev().take(FINAL_INSTANCES);
        Ending::AnyNode(newest.map(|instance| propose(instance, FINAL_VALUE)).collect())
    }

    fn check(&self, _: &[Operation]) -> Checked {
        // `observe` has checked every answer.
        Ok(())
    }

    fn situations(&self, _: &[Operation]) -> Vec<(&'static str, bool)> {
        self.ballots.situations()
    }

    fn promise(&self) -> String {
        "each instance chose one proposed value, by the rules of Paxos".into()
    }
}
