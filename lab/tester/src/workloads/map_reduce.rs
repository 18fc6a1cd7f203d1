//! The workload `map-reduce`: n0 coordinates word counts, and the other nodes run their tasks.
//!
//! Inputs and outputs are in the service `files`, which this workload plays. Reading an input and
//! writing an output take long, and stand for the work of a task. The lab therefore sees who runs
//! which task and when, and needs no knowledge of the messages between nodes.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engine::Random;
use xxhash_rust::xxh3::xxh3_64;

use super::observed::{Checked, Observed, broken};
use super::{Workload, elements};
use crate::Verdict;
use crate::history::{KEY_DOES_NOT_EXIST, Operation};
use crate::message::{Address, Message, kind};
use crate::options::{Options, US_PER_MS};
use crate::problem::{Problem, clip};
use crate::services::{ServiceName, error};

pub(crate) const COORDINATOR: usize = 0;
/// The time for a job without further faults. One worker may have to run all tasks, each after
/// timeouts of up to 10 s.
pub(crate) const JOB_LIMIT_MS: u64 = 120_000;

pub(crate) const FILES: Address = Address::Service(ServiceName::Files);
const WORDS: [&str; 11] =
    ["a", "map", "key", "task", "disk", "node", "sort", "file", "value", "count", "reduce"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    Map,
    Reduce,
}

/// A worker's read of an input, or write of an output.
pub(crate) struct Attempt {
    pub(crate) node: usize,
    pub(crate) phase: Phase,
    pub(crate) file: String,
    pub(crate) began: usize,
    /// The step in which the service answered.
    pub(crate) ended: Option<usize>,
    /// The number of the request.
    message: usize,
}

#[derive(Default)]
pub(crate) struct MapReduce {
    time_limit_ms: u64,
    generated_jobs: u64,
    inputs: BTreeMap<String, String>,
    /// The right contents of each output.
    expected: BTreeMap<String, Value>,
    /// The outputs of the latest job.
    outputs: Vec<String>,
    written: BTreeMap<String, Value>,
    /// The sender of each request that the service has not answered, by the request's number.
    in_flight: BTreeMap<usize, usize>,
    pub(crate) attempts: Vec<Attempt>,
    /// The phase of each attempt that a crash has ended.
    crashed: Vec<Phase>,
}

pub(crate) fn job(number: u64, maps: u64, reduces: u64) -> Value {
    let names = |kind, count| (0..count).map(move |index| format!("job{number}/{kind}{index}"));
    let inputs: Vec<_> = names("in", maps).collect();
    let outputs: Vec<_> = names("out", reduces).collect();
    json!({"type": "word_count", "job": number, "inputs": inputs, "outputs": outputs})
}

fn names(list: &Value) -> Vec<String> {
    elements(list).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

impl MapReduce {
    pub(super) fn new(options: &Options) -> Self {
        Self { time_limit_ms: options.time_limit_ms, ..Self::default() }
    }

    /// Creates the inputs of a job, and computes its outputs.
    fn begin_job(&mut self, request: &Value) {
        self.outputs = names(&request["outputs"]);
        let mut counts = vec![BTreeMap::<&str, u64>::new(); self.outputs.len().max(1)];
        for name in names(&request["inputs"]) {
            // The text depends only on the name, so that shrinking leaves the other jobs alone.
            let mut rng = Random::new(xxh3_64(name.as_bytes()));
            let length = rng.between(4, 10);
            let words: Vec<_> =
                (0..length).map(|_| WORDS[rng.below(WORDS.len() as u64) as usize]).collect();
            for word in &words {
                let partition = word.bytes().map(usize::from).sum::<usize>() % counts.len();
                *counts[partition].entry(word).or_default() += 1;
            }
            self.inputs.insert(name, words.join(" "));
        }
        let counts = counts.into_iter().map(|counts| json!(counts));
        self.expected.extend(self.outputs.iter().cloned().zip(counts));
    }

    /// The phase of the task that a request to the service stands for, if any.
    fn phase_of(&self, request: &Value) -> Option<Phase> {
        let name = request["name"].as_str()?;
        match kind(request) {
            "read" if self.inputs.contains_key(name) => Some(Phase::Map),
            "write" if self.expected.contains_key(name) => Some(Phase::Reduce),
            _ => None,
        }
    }

    fn check_request(&mut self, step: usize, node: usize, request: &Message) -> Checked {
        self.in_flight.insert(request.id, node);
        let Some(phase) = self.phase_of(&request.body) else { return Ok(()) };
        let file = request.body["name"].as_str().unwrap_or_default().to_owned();
        if node == COORDINATOR {
            let rule = "Only workers may read inputs and write outputs.";
            return broken(
                "the coordinator runs a task",
                rule,
                [(step, format!("n0 uses {file}"))],
            );
        }

        let data = &request.body["data"];
        if phase == Phase::Reduce && *data != self.expected[&file] {
            let rule = format!(
                "The right data is {}. Was every map task done, and did a late worker overwrite a \
                 file?",
                self.expected[&file]
            );
            let text = format!("n{node} writes {} to {file}", clip(&data.to_string(), 200));
            return broken("an output is wrong", &rule, [(step, text)]);
        }
        let message = request.id;
        self.attempts.push(Attempt { node, phase, file, began: step, ended: None, message });
        Ok(())
    }

    fn check_complete(&self, step: usize) -> Checked {
        let Some(missing) = self.outputs.iter().find(|name| !self.written.contains_key(*name))
        else {
            return Ok(());
        };
        let text = format!("The job is reported as done, but {missing} does not exist");
        let rule = "A report counts once, for its own task, and only after the task's writes.";
        broken("a job ends without its output", rule, [(step, text)])
    }

    /// The time until the service handles a request.
    pub(crate) fn delay_ms(&self, request: &Value, rng: &mut Random) -> u64 {
        match self.phase_of(request) {
            Some(_) => rng.between(600, 900),
            // A worker that reports before its writes are done must be overtaken by its readers.
            None if kind(request) == "write" => rng.between(0, 150),
            None => 0,
        }
    }

    /// Whether the sender of a request to the service has crashed since.
    pub(crate) fn is_cancelled(&self, request: &Message) -> bool {
        !self.in_flight.contains_key(&request.id)
    }

    pub(crate) fn serve(&mut self, step: usize, request: &Message) -> Value {
        self.in_flight.remove(&request.id);
        if let Some(attempt) = self.attempts.iter_mut().rfind(|each| each.message == request.id) {
            attempt.ended = Some(step);
        }

        let body = &request.body;
        let mut reply = match (kind(body), body["name"].as_str()) {
            ("read", Some(name)) => {
                let input = self.inputs.get(name).map(|text| json!(text));
                match input.or_else(|| self.written.get(name).cloned()) {
                    Some(data) => json!({"type": "read_ok", "data": data}),
                    None => error(KEY_DOES_NOT_EXIST, "the file does not exist"),
                }
            }
            ("write", Some(name)) if !self.inputs.contains_key(name) => {
                self.written.insert(name.to_owned(), body["data"].clone());
                json!({"type": "write_ok"})
            }
            _ => error(10, "files supports read(name), and write(name, data) except to inputs"),
        };
        if let Some(id) = body.get("msg_id") {
            reply["in_reply_to"] = id.clone();
        }
        reply
    }

    /// Whether the service still works on this attempt.
    pub(crate) fn is_running(&self, attempt: &Attempt) -> bool {
        self.in_flight.contains_key(&attempt.message)
    }

    /// Each two attempts, the earlier one first.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&Attempt, &Attempt)> {
        self.attempts.iter().enumerate().flat_map(|(index, later)| {
            self.attempts[..index].iter().map(move |earlier| (earlier, later))
        })
    }
}

impl Workload for MapReduce {
    fn coordinator(&self) -> Option<usize> {
        Some(COORDINATOR)
    }

    /// The client waits beyond all faults, because it never repeats a job.
    fn timeout_ms(&self) -> u64 {
        self.time_limit_ms + JOB_LIMIT_MS
    }

    fn generate(&mut self, rng: &mut Random) -> Value {
        self.generated_jobs += 1;
        job(self.generated_jobs, rng.between(1, 8), rng.between(1, 4))
    }

    fn validate(&self, _: &Value, _: &Value) -> Result<(), &'static str> {
        Ok(())
    }

    fn observe(&mut self, step: usize, event: Observed<'_>) -> Checked {
        match event {
            Observed::Delivered(message @ Message { from: Address::Client(_), .. }) => {
                self.begin_job(&message.body);
            }
            Observed::Sent(message) => match (message.from, message.to, message.kind()) {
                (_, Address::Client(_), "word_count_ok") => return self.check_complete(step),
                (Address::Node(node), FILES, _) => return self.check_request(step, node, message),
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn crashed(&mut self, node: usize) {
        let is_lost = |attempt: &&Attempt| attempt.node == node && self.is_running(attempt);
        let lost: Vec<_> = self.attempts.iter().filter(is_lost).map(|each| each.phase).collect();
        self.crashed.extend(lost);
        self.in_flight.retain(|_, sender| *sender != node);
    }

    fn check(&self, history: &[Operation]) -> Checked {
        // A directed run may end while a job is still within its time.
        let failed = |job: &Operation| {
            let waited_us = job.ended.map_or(0, |ended| ended.time_us - job.invoked.time_us);
            job.error_code().is_some()
                || (job.reply.is_none() && waited_us >= JOB_LIMIT_MS * US_PER_MS)
        };
        let Some(index) = history.iter().position(failed) else { return Ok(()) };
        let text = "A job was refused, or did not end within 120 s of the last fault.";
        let mut problem = Problem::new(Verdict::Stalled, "a job does not end", text);
        problem.operations = vec![(index, String::new())];
        Err(problem)
    }

    fn situations(&self, _: &[Operation]) -> Vec<(&'static str, bool)> {
        let is_repeated = self.pairs().any(|(first, second)| {
            first.file == second.file && first.node != second.node && first.ended.is_some()
        });
        vec![
            ("a worker crashed during a map task", self.crashed.contains(&Phase::Map)),
            ("a worker crashed during a reduce task", self.crashed.contains(&Phase::Reduce)),
            ("a slow worker's task was given to another", is_repeated),
        ]
    }

    fn promise(&self) -> String {
        "workers ran the tasks, and every job ended with the right outputs".into()
    }
}
