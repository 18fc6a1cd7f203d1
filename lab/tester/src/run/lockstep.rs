//! Runs nodes in virtual time. A step gives a node one input, and reads its output up to `done`.
//!
//! A step takes no virtual time, and no fault interrupts it.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::network::place;
use super::nodes::{NO_ANSWER_TO_INIT, SETUP_TIMEOUT};
use super::{Event, MAX_COUNTED_LAG, MAX_WAIT, Run};
use crate::arguments::MAX_SECONDS;
use crate::message::{Address, Message, describe};
use crate::nemesis::Moment;
use crate::options::{Clock, Task, US_PER_MS};
use crate::problem::{Problem, Stop, clip};
use crate::process;
use crate::trace::StepKind;
use crate::workloads::observed::Observed;

/// The real time that one step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_STEP_BYTES: usize = 16 << 20;
/// The random numbers of steps have as many bits as JavaScript's numbers can hold.
const RANDOM_BITS: u32 = 53;

impl Run<'_> {
    pub(super) fn start_in_lockstep(&mut self, node: usize) -> Result<(), Stop> {
        if self.processes[node].is_none() {
            self.spawn(node)?;
            let is_answer = |message: &Message| message.to == Address::SETUP;
            // A search starts fewer processes than a recording, and both must have the same hash.
            let hash = self.trace.hash;
            let transcript = std::mem::take(&mut self.trace.transcript);
            let output = self.read_until(node, is_answer, SETUP_TIMEOUT, NO_ANSWER_TO_INIT)?;
            self.trace.hash = hash;
            self.trace.transcript = transcript;
            if output.last().is_none_or(|answer| answer.body["virtual_time"] != true) {
                return Err(Stop::RealTimeOnly);
            }
            if output.len() > 1 {
                let text = "must print nothing but `init_ok` before `start`.";
                return Err(self.process(node).problem("invalid reply", text).into());
            }
        }
        self.process(node).clear_log();
        let start = json!({
            "type": "start",
            "node_id": format!("n{node}"),
            "node_ids": self.node_ids(),
            "storage": self.nodes[node].storage,
        });
        self.step(node, &Message::new(Address::Lab, Address::Node(node), start))
    }

    pub(super) fn step(&mut self, node: usize, input: &Message) -> Result<(), Stop> {
        let random = self.rng(place(Address::Lab), node as u64).bits() >> (64 - RANDOM_BITS);
        let line = input.line(&format!(",\"now\":{},\"random\":{random}", self.now_us / US_PER_MS));
        self.process(node).send(&line)?;

        // The whole output is read before any of it is handled. After a violation, the process is
        // then ready for the next run.
        let is_done = |message: &Message| message.to == Address::Lab && message.kind() == "done";
        let late = "did not print `done` within 5 s. Look for an endless loop, a sleep, or output \
                    that is not flushed.";
        let mut output =
            self.read_until(node, is_done, STEP_TIMEOUT, late).map_err(|mut stop| {
                if let Stop::Problem(problem) = &mut stop {
                    problem.text +=
                        &format!(" Its last input was `{}`.", describe(&input.body, 100));
                }
                stop
            })?;
        output.pop();
        let sent_before = self.nodes[node].sent;
        output.into_iter().try_for_each(|message| self.handle_output(node, message))?;
        Ok(self.end_step(node, input, self.nodes[node].sent - sent_before)?)
    }

    /// Counts the traffic of a step, and checks the state in which the step has left its node.
    fn end_step(&mut self, node: usize, input: &Message, sent: u64) -> Result<(), Box<Problem>> {
        let nodes = self.options.nodes;
        if let Address::Node(sender) = input.from {
            *self.nodes[node].received.entry(sender).or_default() += 1;
            self.nodes[node].broadcasts += u64::from(sent + 1 >= nodes as u64);
        }
        let state = &self.nodes[node].state;
        self.workload.observe(self.trace.count, Observed::Stepped { node, state })?;
        if self.options.task != Task::Raft {
            return Ok(());
        }
        if input.from != Address::Lab || input.kind() != "timer" {
            self.raft_rules.receive(node);
        }
        if let Some(view) = self.nodes[node].view.take() {
            self.raft_rules.observe(view, nodes, self.now_us)?;
        }
        if std::mem::take(&mut self.nodes[node].has_reported) {
            self.state_machines.observe(node, self.trace.count, &self.nodes[node].state)?;
        }
        if sent > 0 { self.raft_rules.publish(node) } else { Ok(()) }
    }

    /// Reads a node's messages, up to and including the one for which `is_last` holds.
    fn read_until(
        &mut self,
        node: usize,
        is_last: impl Fn(&Message) -> bool,
        timeout: Duration,
        when_late: &str,
    ) -> Result<Vec<Message>, Stop> {
        let mut waited = Duration::ZERO;
        let mut starved_before = None;
        let mut messages = Vec::new();
        let mut bytes = 0;
        while !messages.last().is_some_and(&is_last) {
            if self.subject.interrupted.load(Ordering::Relaxed) {
                return Err(Stop::Interrupted);
            }
            // The time for which the node waited for a processor is not its own. Reading that time
            // costs too much for every step, so it counts only once a step is slow.
            if waited >= MAX_WAIT && starved_before.is_none() {
                starved_before = Some(self.process(node).starved());
            }
            let starved =
                starved_before.map(|before| self.process(node).starved().saturating_sub(before));
            if waited > timeout + starved.unwrap_or_default() {
                return Err(self.process(node).problem("the program hangs", when_late).into());
            }
            if bytes > MAX_STEP_BYTES {
                let text = format!("printed more than {} MiB in one step.", MAX_STEP_BYTES >> 20);
                return Err(self.process(node).problem("the program floods", &text).into());
            }

            // The time for which the lab itself was suspended is not the program's.
            let started = Instant::now();
            process::wait([&*self.process(node)], MAX_WAIT)?;
            let output = self.process(node).exchange()?;
            waited += started.elapsed().min(MAX_WAIT + MAX_COUNTED_LAG);

            self.trace.log(node, output.log);
            for line in output.lines {
                if messages.last().is_some_and(&is_last) {
                    let text = "printed a message between two steps. In virtual time, a node acts \
                                only when it gets an input.";
                    return Err(self.process(node).problem("invalid output", text).into());
                }
                bytes += line.len();
                messages.push(self.parse(node, &line)?);
            }
        }
        Ok(messages)
    }

    pub(super) fn handle_lab_request(
        &mut self,
        node: usize,
        request: &Message,
    ) -> Result<(), Box<Problem>> {
        let body = &request.body;
        let after_ms = body["after_ms"].as_u64().filter(|ms| *ms <= MAX_SECONDS * 1_000);
        let why = match (request.kind(), body["name"].as_str(), body["key"].as_str(), after_ms) {
            _ if self.options.clock == Clock::Real => {
                "In real time the lab takes only `state`. For timers and storage, answer `init` \
                 with \"virtual_time\": true."
            }
            ("set_timer", Some(name), _, Some(after_ms)) => {
                self.longest_timer_ms = self.longest_timer_ms.max(after_ms);
                let token = self.scheduled;
                self.nodes[node].timers.insert(name.to_owned(), token);
                self.schedule(
                    after_ms * US_PER_MS,
                    Event::Timer { node, name: name.into(), token },
                );
                return Ok(());
            }
            ("cancel_timer", Some(name), ..) => {
                self.nodes[node].timers.remove(name);
                return Ok(());
            }
            ("store", _, Some(key), _) => {
                let value = &body["value"];
                self.workload.observe(self.trace.count, Observed::Stored { node, key, value })?;
                self.store(node, key, value.clone());
                return Ok(());
            }
            _ => {
                "The lab takes set_timer (name, and after_ms in whole milliseconds up to an hour), \
                 cancel_timer (name), store (key, value), state and done."
            }
        };
        let text = format!("sent `{}` to the lab. {why}", describe(body, 200));
        Err(self.process(node).problem("invalid output", &text))
    }

    fn store(&mut self, node: usize, key: &str, value: Value) {
        self.trace.store(key, &value);
        self.nodes[node].storage.insert(key.to_owned(), value);
        self.aim_at(Moment::Stored, node);
    }

    pub(super) fn fire_timer(&mut self, node: usize, name: String, token: u64) -> Result<(), Stop> {
        if self.nodes[node].timers.get(&name) != Some(&token) {
            return Ok(());
        }
        if self.nodes[node].is_paused {
            self.nodes[node].held.push(Event::Timer { node, name, token });
            return Ok(());
        }
        self.nodes[node].timers.remove(&name);
        let at = Address::Node(node);
        let text = || format!("The timer \"{}\" of n{node} fires", clip(&name, 40));
        self.trace.begin(self.now_us, Some(at), StepKind::Timer, text);
        self.step(node, &Message::new(Address::Lab, at, json!({"type": "timer", "name": name})))
    }
}
