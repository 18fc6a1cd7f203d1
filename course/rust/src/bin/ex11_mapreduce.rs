//! Exercise 11: MapReduce.
//!
//! Read section 3 of the paper (Dean and Ghemawat, 2004). n0 is the coordinator, and never crashes.
//! The other nodes are workers, which crash, restart and lag. Messages between nodes are lost, late
//! and duplicated. A client sends jobs to n0, one at a time and each only once:
//!
//! ```text
//! word_count(job, inputs, outputs)   -> word_count_ok   once all outputs exist; never an error
//! ```
//!
//! `job` is a new number, and `inputs` and `outputs` are lists of file names. An input is a text of
//! words with spaces between them. Output r is an object with the total count of each word for
//! which `partition(word, outputs.len())` is r, or {} if there is no such word. The service `files`
//! has the files, also any that you create. Its messages are never lost. `read_files` and
//! `write_files` call it.
//!
//! ```text
//! read(name)          -> read_ok(data), or error 20 if there is no such file
//! write(name, data)   -> write_ok   replaces the file atomically; a crash before the reply may cancel it
//! ```
//!
//! The check demands:
//!
//! - An output is right whenever it is written. Start to reduce only when all maps are done.
//! - Only workers read inputs and write outputs. Use no other service than `files`.
//! - Without faults, each input is read once and each output written once. All workers take part,
//!   and both maps and reduces run in parallel. An idle worker must find a waiting task within 1 s.
//! - Without faults a task takes less than 2 s. Give it to another worker after a timeout of 2 to
//!   10 s. The first worker may still finish and report, even during a later job.
//! - A job ends within 120 s while any one worker is reachable, even one that has failed before.
//!
//! Check: `synod lab check 11`

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_lab::{Id, Lab, Node, Sender};

const COORDINATOR: Id = Id::new("n0");
const FILES: Id = Id::new("files");
const TASK_TIMEOUT_MS: u64 = 3_000;
const POLL_INTERVAL_MS: u64 = 500;

/// The number of occurrences of each word.
type Counts = BTreeMap<String, u64>;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    // From the client to the coordinator.
    WordCount(Job),
    // From a worker to the coordinator.
    GetTask,
    TaskDone { job: u64, phase: Phase, index: usize },
    // From the coordinator to a worker.
    Task { job: Job, phase: Phase, index: usize },
}

#[derive(Clone, Serialize, Deserialize)]
struct Job {
    #[serde(rename = "job")]
    number: u64,
    inputs: Vec<String>,
    outputs: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Map,
    Reduce,
}

/// Returns the number of the output that has this word.
fn partition(word: &str, outputs: usize) -> usize {
    word.bytes().map(usize::from).sum::<usize>() % outputs
}

/// The coordinator's state during a job.
struct Running {
    client: Sender,
    job: Job,
    phase: Phase,
    /// For each unfinished task of the phase, the time from which it may be given to a worker.
    due_ms: BTreeMap<usize, u64>,
}

impl Running {
    fn new(client: Sender, job: Job, phase: Phase) -> Self {
        let tasks = if phase == Phase::Map { job.inputs.len() } else { job.outputs.len() };
        Self { client, job, phase, due_ms: (0..tasks).map(|index| (index, 0)).collect() }
    }
}

#[derive(Default)]
struct MapReduce {
    /// On the coordinator, the current job.
    running: Option<Running>,
    /// On a worker, whether it runs a task.
    is_busy: bool,
}

// The coordinator.
impl MapReduce {
    fn on_get_task(&mut self, lab: &mut Lab, worker: Id) {
        // solution: if a task is due, send `Task`.
        let Some(Running { job, phase, due_ms, .. }) = &mut self.running else { return };
        if let Some((index, due_ms)) = due_ms.iter_mut().find(|(_, due)| **due <= lab.now_ms()) {
            // The coordinator sees no difference between a dead worker and a slow one.
            *due_ms = lab.now_ms() + TASK_TIMEOUT_MS;
            lab.send(worker, Message::Task { job: job.clone(), phase: *phase, index: *index });
        }
        // end
    }

    /// Handles `TaskDone`. A report may be late, or arrive twice.
    fn on_task_done(&mut self, lab: &mut Lab, job: u64, phase: Phase, index: usize) {
        // solution: note the task, and call `end_phase` after the last one.
        let Some(running) = &mut self.running else { return };
        if job != running.job.number || phase != running.phase {
            return;
        }
        // Every attempt at a task writes the same data, so the first report of any worker counts.
        running.due_ms.remove(&index);
        if running.due_ms.is_empty() {
            self.end_phase(lab);
        }
        // end
    }

    fn end_phase(&mut self, lab: &mut Lab) {
        let Running { client, job, phase, .. } = self.running.take().expect("a job is running");
        match phase {
            Phase::Map => self.running = Some(Running::new(client, job, Phase::Reduce)),
            Phase::Reduce => lab.reply(client, json!({"type": "word_count_ok"})),
        }
    }
}

// A worker.
impl MapReduce {
    fn run_map(lab: &mut Lab, job: Job, index: usize) {
        // solution: count the words of one input, write files for the reduce tasks, and call `finish`.
        let input = vec![job.inputs[index].clone()];
        read_files(lab, input, Vec::<String>::new(), move |lab, texts| {
            let mut files = BTreeMap::<String, Counts>::new();
            for word in texts[0].split_whitespace() {
                let name = intermediate(job.number, index, partition(word, job.outputs.len()));
                *files.entry(name).or_default().entry(word.to_owned()).or_default() += 1;
            }
            write_files(lab, files, move |node, lab| {
                node.finish(lab, job.number, Phase::Map, index);
            });
        });
        // end
    }

    fn run_reduce(lab: &mut Lab, job: Job, index: usize) {
        // solution: add up what all map tasks wrote for this output, write it, and call `finish`.
        // A map task writes no file for an output to which it adds nothing.
        let names = (0..job.inputs.len()).map(|map| intermediate(job.number, map, index)).collect();
        read_files(lab, names, Vec::<Counts>::new(), move |lab, parts| {
            let mut total = Counts::new();
            for (word, count) in parts.into_iter().flatten() {
                *total.entry(word).or_default() += count;
            }
            let output = BTreeMap::from([(job.outputs[index].clone(), total)]);
            write_files(lab, output, move |node, lab| {
                node.finish(lab, job.number, Phase::Reduce, index);
            });
        });
        // end
    }

    fn finish(&mut self, lab: &mut Lab, job: u64, phase: Phase, index: usize) {
        // solution: send `TaskDone`, and ask for the next task.
        // If the report is lost, the task runs again after its timeout.
        lab.send(COORDINATOR, Message::TaskDone { job, phase, index });
        self.is_busy = false;
        self.poll(lab);
        // end
    }

    fn poll(&self, lab: &mut Lab) {
        if !self.is_busy {
            lab.send(COORDINATOR, Message::GetTask);
        }
        lab.set_timer("poll", POLL_INTERVAL_MS);
    }
}

/// Returns the name of the file that a map task writes for a reduce task.
fn intermediate(job: u64, map_index: usize, reduce_index: usize) -> String {
    // solution: choose a name that a late worker of another task cannot overwrite.
    format!("job {job}, map {map_index}, reduce {reduce_index}")
    // end
}

/// A reply of `files`. Only a read of a file that exists has data.
#[derive(Deserialize)]
struct FileReply<T> {
    data: Option<T>,
}

/// Reads these files, and adds the data of those that exist to `found`. `then` gets that list.
fn read_files<T: DeserializeOwned + 'static>(
    lab: &mut Lab,
    mut names: Vec<String>,
    mut found: Vec<T>,
    then: impl FnOnce(&mut Lab, Vec<T>) + 'static,
) {
    let Some(name) = names.pop() else { return then(lab, found) };
    let request = json!({"type": "read", "name": name});
    lab.call(FILES, request, |_: &mut MapReduce, lab, reply: FileReply<T>| {
        found.extend(reply.data);
        read_files(lab, names, found, then);
    });
}

/// Writes at least one file, given by name. `then` runs when all are written.
fn write_files(
    lab: &mut Lab,
    mut files: BTreeMap<String, Counts>,
    then: impl FnOnce(&mut MapReduce, &mut Lab) + 'static,
) {
    let (name, data) = files.pop_first().expect("there is a file to write");
    let request = json!({"type": "write", "name": name, "data": data});
    lab.call(FILES, request, |node: &mut MapReduce, lab, _: Value| {
        if files.is_empty() { then(node, lab) } else { write_files(lab, files, then) }
    });
}

impl Node for MapReduce {
    type Message = Message;

    fn start(lab: &mut Lab) -> Self {
        let node = Self::default();
        if lab.id() != COORDINATOR {
            node.poll(lab);
        }
        node
    }

    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Message) {
        match message {
            Message::WordCount(job) => self.running = Some(Running::new(from, job, Phase::Map)),
            Message::GetTask => self.on_get_task(lab, from.id),
            Message::TaskDone { job, phase, index } => self.on_task_done(lab, job, phase, index),
            // The coordinator gives this task to another worker after its timeout.
            Message::Task { .. } if self.is_busy => {}
            Message::Task { job, phase, index } => {
                self.is_busy = true;
                match phase {
                    Phase::Map => Self::run_map(lab, job, index),
                    Phase::Reduce => Self::run_reduce(lab, job, index),
                }
            }
        }
    }

    fn on_timer(&mut self, lab: &mut Lab, _name: &str) {
        self.poll(lab);
    }

    fn state(&self) -> Value {
        let running = self.running.as_ref();
        json!({
            "job": running.map(|running| running.job.number),
            "phase": running.map(|running| running.phase),
            "unfinished": running.map(|running| Vec::from_iter(running.due_ms.keys())),
            "busy": self.is_busy,
        })
    }
}

fn main() {
    synod_lab::run::<MapReduce>();
}
