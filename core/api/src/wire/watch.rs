//! The messages of watches.
//!
//! A watch receives a start message, then every event of its keys, then possibly an end message.
//! Events arrive once, in order, and in whole revisions. Watches of one connection may receive a
//! revision at different times; a [progress message](write_progress) reports a revision that
//! all have reached.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_codec::{encode, frame};

use super::kind;
use crate::message::{Event, Revision, Span};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Watch {
    pub keys: Span,
    /// The first revision; `None`: the next.
    pub from: Option<Revision>,
    /// The newest revision that the client has seen at any node. If `from` is `None`, the watch
    /// starts after it.
    pub seen: Revision,
    pub filter: Filter,
    /// Whether events include the previous entry.
    pub prev: bool,
}

/// The kinds of events that a watch receives.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Filter {
    /// Every kind of event.
    #[default]
    All,
    /// Only those that set a key.
    Puts,
    /// Only those that delete one.
    Deletes,
}

/// A message from the server to one watch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WatchMessage {
    /// The watch has started. Sent once, first.
    Begun {
        /// The first revision that the watch covers.
        from: Revision,
    },
    Events {
        /// The events are complete up to this revision.
        through: Revision,
        /// The events, in order.
        events: Vec<Event>,
    },
    Ended(Ended),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ended {
    /// The client cancelled the watch.
    Cancelled,
    /// The next events are compacted. Read the keys again, and watch from that revision.
    Compacted { compacted: Revision },
    /// The connection is at its watch limit.
    TooMany,
    /// The request is invalid or not permitted.
    BadRequest(String),
}

impl Filter {
    /// Whether `event` passes this filter.
    #[must_use]
    pub fn admits(self, event: &Event) -> bool {
        match self {
            Self::All => true,
            Self::Puts => event.entry().is_some(),
            Self::Deletes => event.entry().is_none(),
        }
    }
}

pub fn write_watch(id: u64, watch: &Watch, out: &mut Vec<u8>) {
    frame::write(kind::WATCH, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(watch, out);
    });
}

pub fn write_cancel(id: u64, out: &mut Vec<u8>) {
    frame::write(kind::CANCEL, 0, out, |out| out.extend_from_slice(&id.to_le_bytes()));
}

pub fn write_watch_message(id: u64, message: &WatchMessage, out: &mut Vec<u8>) {
    frame::write(kind::WATCH_MESSAGE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(message, out);
    });
}

/// Appends [`WatchMessage::Events`] of `count` events that are encoded already to `out`.
pub fn write_events(id: u64, through: Revision, count: usize, events: &[u8], out: &mut Vec<u8>) {
    /// The variant index of [`WatchMessage::Events`].
    const EVENTS: u8 = 1;
    frame::write(kind::WATCH_MESSAGE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        out.push(EVENTS);
        encode(&(through, count), out);
        out.extend_from_slice(events);
    });
}

/// Appends a progress message for all watches to `out`.
pub fn write_progress(through: Revision, out: &mut Vec<u8>) {
    frame::write(kind::PROGRESS, 0, out, |out| encode(&through, out));
}
