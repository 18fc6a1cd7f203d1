//! The former names of released items.

use synod_consensus::{Epoch, Event, StateMachine};
use synod_engine::Violation;

use crate::{Action, Callers, Leadership};

impl<S: StateMachine, C> Callers<S, C> {
    /// The former name of [`handle_event`](Self::handle_event).
    ///
    /// # Errors
    /// As `handle_event`.
    #[deprecated(note = "renamed to `handle_event`")]
    pub fn hear(&mut self, event: Event) -> Result<Action<S, C>, Violation> {
        self.handle_event(event)
    }
}

impl Leadership {
    /// The former name of [`leading_epoch`](Self::leading_epoch).
    #[deprecated(note = "renamed to `leading_epoch`")]
    #[must_use]
    pub fn reign(&self) -> Option<Epoch> {
        self.leading_epoch()
    }
}
