//! The durable state of an electing node: the highest epoch in which it led or followed.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{Context, Engine};

use crate::{Event, Leadership};

/// The only record type: this node knows that this leadership has begun. Each record supersedes the
/// previous one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Begun(pub Leadership);

/// The highest epoch that this node knows of. An epoch in which it leads or follows is durable
/// before it is reported to peers or to the user.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Past {
    known: Epoch,
}

impl Past {
    pub(crate) fn known(self) -> Epoch {
        self.known
    }

    /// Raises the highest known epoch to `epoch`.
    pub(crate) fn observe(&mut self, epoch: Epoch) {
        self.known = self.known.max(epoch);
    }

    /// Reports a new leader to the user, after persisting it if `is_durable`.
    pub(crate) fn begin<E>(
        &mut self,
        context: &mut Context<'_, E>,
        leadership: Leadership,
        is_durable: bool,
    ) where
        E: Engine<Record = Begun, Event = Event>,
    {
        self.observe(leadership.epoch);
        if is_durable {
            context.persist(Begun(leadership));
        }
        context.emit(Event::Led(leadership));
    }
}

impl synod_engine::Record for Begun {
    /// Each record holds the whole durable state.
    fn checkpoint(&self) -> Option<u64> {
        Some(0)
    }
}

impl fmt::Display for Begun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Begun {}", self.0)
    }
}
