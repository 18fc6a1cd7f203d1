//! Counts of the messages that were sent.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use synod_error::{ErrorMessage, bail};
use synod_lab::{Action, SimOf, System};
use synod_sim::Entry;

/// The action that resets the counts.
pub(crate) const RECOUNT: Action = Action::global("recount", "Reset the message counter");

/// Kinds of messages that the textbooks' counts leave out.
const OVERHEAD: [&str; 3] = ["heartbeat", "receipt", "status"];

/// The messages sent since the start or the last reset, including lost ones.
#[derive(Default, Serialize)]
pub(crate) struct Traffic {
    /// All messages except heartbeats and acknowledgements.
    total: u64,
    kinds: BTreeMap<String, u64>,
    /// The kinds that `total` leaves out.
    overhead: BTreeMap<String, u64>,
    /// Whether the messages of a warm-up have yet to be observed and discarded.
    #[serde(skip)]
    is_warming_up: bool,
}

impl Traffic {
    /// Counts `entry` if it is a sent message.
    pub(crate) fn observe<S: System>(&mut self, entry: &Entry<S::Engine>) {
        let Entry::Sent { message, .. } = entry else { return };
        let kind = S::kind(message);
        if OVERHEAD.contains(&kind.as_str()) {
            *self.overhead.entry(kind).or_default() += 1;
        } else {
            self.total += 1;
            *self.kinds.entry(kind).or_default() += 1;
        }
    }

    /// Runs the simulation before step 0, without narration. [`Self::end_warm_up`] must follow.
    pub(crate) fn warm_up<S: System>(&mut self, sim: &mut SimOf<S>, time: Duration) {
        self.is_warming_up = true;
        sim.narrate_with(None);
        sim.run_for(time);
    }

    /// Discards the counts of the warm-up, once its journal has been observed.
    pub(crate) fn end_warm_up(&mut self) {
        if self.is_warming_up {
            self.reset();
        }
    }

    pub(crate) fn count(&self, kind: &str) -> u64 {
        self.kinds.get(kind).copied().unwrap_or(0)
    }

    /// Carries out [`RECOUNT`], and returns its sentence.
    pub(crate) fn recount(&mut self, words: &[&str]) -> Result<String, ErrorMessage> {
        if !words.is_empty() {
            bail!("recount takes no arguments");
        }
        self.reset();
        Ok("The message counter was reset.".into())
    }

    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}
