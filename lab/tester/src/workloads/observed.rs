//! The events of a run that a workload may check, beside the answers to its clients.

use serde_json::{Map, Value};

use crate::message::Message;
use crate::problem::Problem;

#[derive(Clone, Copy)]
pub(crate) enum Observed<'a> {
    Sent(&'a Message),
    Delivered(&'a Message),
    Stored {
        node: usize,
        key: &'a str,
        value: &'a Value,
    },
    /// A node in virtual time has ended a step in this state.
    Stepped {
        node: usize,
        state: &'a Map<String, Value>,
    },
}

pub(crate) type Checked = Result<(), Box<Problem>>;

/// A violation that these steps prove, each with a description. `rule` states what should hold.
pub(crate) fn broken<const N: usize>(
    name: &'static str,
    rule: &str,
    steps: [(usize, String); N],
) -> Checked {
    let mut story = String::new();
    let mut previous = None;
    for (step, text) in &steps {
        story += match previous.replace(step) {
            None => "",
            Some(previous) if previous == step => ". In the same step, ",
            Some(_) => ". Later, ",
        };
        story += text;
    }
    let mut problem = Problem::violation(name, format!("{story}. {rule}"), []);
    problem.steps = steps.into();
    Err(problem)
}
