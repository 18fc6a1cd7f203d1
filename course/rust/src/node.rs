//! The trait that a node implements, and the loop that gives it the lab's inputs.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::lab::{Envelope, decode};
use crate::{Id, Lab, Sender};

/// The state and the behaviour of one node. A crash destroys the value.
pub trait Node: Sized + 'static {
    /// Everything that the node can receive: an enum with `#[serde(tag = "type")]`.
    type Message: DeserializeOwned;

    /// Creates the node, and sets its first timers. Runs again after each crash.
    fn start(lab: &mut Lab) -> Self;

    /// Handles a message from a client or from another node.
    fn on_message(&mut self, lab: &mut Lab, from: Sender, message: Self::Message);

    /// Handles a timer that was set with [`Lab::set_timer`].
    fn on_timer(&mut self, _lab: &mut Lab, name: &str) {
        panic!("the timer {name:?} fired, but the node does not implement `on_timer`");
    }

    /// Returns a JSON object, which the lab shows at every step.
    fn state(&self) -> Value {
        json!({})
    }
}

/// One line from the lab. Only `init` lacks the time and the random number.
#[derive(Deserialize)]
struct Input {
    src: Id,
    dest: Id,
    body: Value,
    #[serde(default)]
    now: u64,
    #[serde(default)]
    random: u64,
}

/// A node from its start to its crash.
struct Incarnation<N> {
    node: N,
    lab: Lab,
    /// The fields of the state that the lab already has.
    reported: Map<String, Value>,
}

/// Runs a node until the lab closes the input.
pub fn run<N: Node>() {
    panic::set_hook(Box::new(report_panic));
    let mut inputs = io::stdin().lines().map_while(Result::ok).map(|line| parse(&line));

    let Some(init) = inputs.next() else { return };
    let body = json!({"type": "init_ok", "in_reply_to": init.body["msg_id"], "virtual_time": true});
    println!("{}", json!(Envelope { src: init.dest, dest: init.src, body: &body }));

    let mut current: Option<Incarnation<N>> = None;
    for input in inputs {
        // One process serves many runs, so every start creates a new node.
        let incarnation = if input.src == Id::LAB && input.body["type"] == "start" {
            let mut lab = Lab::new(&input.body, input.now, input.random);
            current.insert(Incarnation { node: N::start(&mut lab), lab, reported: Map::new() })
        } else {
            let incarnation = current.as_mut().expect("the lab sends `start` first");
            incarnation.handle(&input);
            incarnation
        };
        end_step(&mut incarnation.lab, incarnation.node.state(), &mut incarnation.reported);
    }
}

impl<N: Node> Incarnation<N> {
    fn handle(&mut self, input: &Input) {
        let Self { node, lab, .. } = self;
        lab.now_ms = input.now;
        lab.rng_state = input.random;

        if input.src == Id::LAB {
            node.on_timer(lab, input.body["name"].as_str().expect("a timer has a name"));
        } else if let Some(msg_id) = input.body["in_reply_to"].as_u64() {
            // A duplicate reply finds no callback. Nor does a reply to a call from before a crash.
            if let Some(callback) = lab.callbacks.remove(&msg_id) {
                callback(node, lab, &input.body);
            }
        } else {
            let from = Sender { id: input.src, msg_id: input.body["msg_id"].as_u64() };
            node.on_message(lab, from, decode(&input.body));
        }
    }
}

/// The lab's report shows the end of the log, so the message comes after the backtrace.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        eprintln!("{backtrace}");
    }
    eprintln!("{panic}");
}

fn parse(line: &str) -> Input {
    serde_json::from_str(line).expect("the input comes from the lab")
}

/// Reports the changed fields of the state, and prints the output of the step.
fn end_step(lab: &mut Lab, state: Value, reported: &mut Map<String, Value>) {
    let Value::Object(mut changes) = state else { panic!("`state` must return a JSON object") };
    changes.retain(|name, value| reported.get(name) != Some(value));
    if !changes.is_empty() {
        lab.send(Id::LAB, json!({"type": "state", "state": changes}));
        reported.extend(changes);
    }
    lab.send(Id::LAB, json!({"type": "done"}));

    // The output ends with a line end, so it is flushed at once.
    io::stdout().write_all(&lab.output).expect("the lab reads the output");
    lab.output.clear();
}
