//! The trace of a run: always a rolling hash, and on request text or a list of steps.

use std::fmt::{self, Write};
use std::time::Duration;

use synod_engine::{Narrative, NodeId};

use crate::plan::Plan;
use crate::recording::Observer;
use crate::rng::mix;

pub(crate) struct Trace {
    hash: u64,
    text: Option<String>,
    steps: Option<Vec<(u64, u32, u64)>>,
    /// The narrative of the run, if enabled.
    narrative: Option<Narrative>,
    /// Receives the sentences while the run has no narrative of its own.
    observer: Option<Observer>,
    /// Whether sentences begin with their time.
    has_times: bool,
}

/// An event of a run, reduced to the fields that enter the trace hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// The virtual time of the event.
    pub at: Duration,
    pub node: Option<NodeId>,
    /// The kind of the event and its details, packed into one number.
    pub what: u64,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, node, what } = self;
        let who = node.map_or_else(|| "the world".to_owned(), |node| node.to_string());
        write!(f, "{what:#x} at {who} after {at:?}")
    }
}

/// Describes the first step at which two runs differ; `None` if they are identical.
pub fn parting(one: &[Step], two: &[Step]) -> Option<String> {
    let same = one.iter().zip(two).take_while(|(one, two)| one == two).count();
    let describe = |steps: &[Step]| steps.get(same).map_or("the end".to_owned(), Step::to_string);
    let parts = one.len() != same || two.len() != same;
    parts.then(|| format!("step {} is {} or {}", same + 1, describe(one), describe(two)))
}

impl Trace {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            hash: 0,
            text: plan.trace.then(String::new),
            steps: plan.keep_steps.then(Vec::new),
            narrative: None,
            observer: plan.observer.clone(),
            has_times: true,
        }
    }

    /// Adds an event to the hash.
    #[inline]
    pub(crate) fn event(&mut self, now: u64, node: u32, what: u64) {
        self.hash = (self.hash.rotate_left(23) ^ now).wrapping_mul(0x9E37_79B9_7F4A_7C15)
            ^ (u64::from(node) << 48 ^ what).wrapping_mul(0xD6E8_FEB8_6659_FD93);
        if let Some(steps) = &mut self.steps {
            steps.push((now, node, what));
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        mix(self.hash, 1)
    }

    #[inline]
    pub(crate) fn has_text(&self) -> bool {
        self.text.is_some()
    }

    /// Whether a text trace or a narrative is being recorded.
    pub(crate) fn is_read(&self) -> bool {
        self.has_text() || self.is_narrated()
    }

    pub(crate) fn is_narrated(&self) -> bool {
        self.narrative.is_some() || self.observer.is_some()
    }

    pub(crate) fn text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    pub(crate) fn steps(&self, ids: &[NodeId]) -> Vec<Step> {
        let step = |&(now, node, what): &(u64, u32, u64)| Step {
            at: Duration::from_nanos(now),
            node: ids.get(node as usize).copied(),
            what,
        };
        self.steps.iter().flatten().map(step).collect()
    }

    /// Enables the narrative from now on, or discards it.
    pub(crate) fn keep_narrative(&mut self, is_kept: bool) {
        self.narrative = is_kept.then(|| self.narrative.take().unwrap_or_default());
    }

    pub(crate) fn omit_times(&mut self) {
        self.has_times = false;
    }

    pub(crate) fn narrative(&mut self) -> Option<&mut Narrative> {
        self.narrative.as_mut()
    }

    /// Calls `add` with the narrative, if it is enabled.
    pub(crate) fn with_narrative(&mut self, now: u64, add: &mut dyn FnMut(&mut Narrative)) {
        let now = Duration::from_nanos(now);
        if let Some(narrative) = &mut self.narrative {
            if self.has_times {
                narrative.at(now);
            }
            add(narrative);
        } else if let Some(observer) = &self.observer {
            observer.narrate(now, add);
        }
    }

    /// Adds an event of one node, or of the whole cluster, to the narrative if it is enabled.
    pub(crate) fn narrate(&mut self, now: u64, node: Option<NodeId>, what: fmt::Arguments<'_>) {
        self.with_narrative(now, &mut |narrative| match node {
            Some(node) => narrative.action(node, what),
            None => narrative.happened(what),
        });
    }

    /// Adds a line to the text, if there is one.
    pub(crate) fn log(&mut self, now: u64, node: Option<NodeId>, what: fmt::Arguments<'_>) {
        if let Some(text) = &mut self.text {
            let (seconds, nanos) = (now / 1_000_000_000, now % 1_000_000_000);
            let who = node.map_or_else(String::new, |node| node.to_string());
            writeln!(text, "{seconds:>4}.{nanos:09} {who:<4} {what}")
                .expect("writing to a string cannot fail");
        }
    }
}
