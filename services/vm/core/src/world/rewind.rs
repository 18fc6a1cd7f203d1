//! The withdrawal of the input that made a guest fail.
//!
//! The input may share a log entry with requests that the guest has answered, so the entry must
//! stay. A [`Rewind`] in that entry drops whatever is still unread at a later call.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use serde::{Deserialize, Serialize};
use synod_codec::{decode, to_vec};

use super::World;
use super::streams::Tail;
use crate::{Inbound, StreamId};

/// The stream of an encoded [`Rewind`]. No connection gets this number.
pub(super) const REWIND: StreamId = StreamId(u64::MAX);

/// An input that makes the guest leave the path that its earlier run has taken.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rewind {
    /// Number of calls that return as they did. No entry may follow this input before the next call.
    pub calls: u64,
    /// The paths on the host that the earlier run has changed after these calls, by folder.
    pub paths: BTreeSet<(usize, String)>,
}

impl From<&Rewind> for Inbound {
    fn from(rewind: &Rewind) -> Self {
        Self::Data(REWIND, to_vec(rewind).into())
    }
}

impl World {
    /// Whether the call that has just returned has read from a stream or accepted a connection.
    pub fn has_just_taken_input(&self) -> bool {
        self.last_input_at.is_some_and(|calls| calls + 1 == self.calls)
    }

    /// Whether the call that has just returned has closed a connection that still worked.
    pub fn has_just_closed(&self) -> bool {
        self.last_close_at.is_some_and(|calls| calls + 1 == self.calls)
    }

    pub(super) fn receive_rewind(&mut self, input: &Inbound) {
        // A second rewind in one entry names an earlier call, and replaces the first.
        if let Inbound::Data(_, data) = input {
            self.rewind = decode(data).ok();
        }
    }

    pub(super) fn rewind_if_due(&mut self) {
        let Some(rewind) = self.rewind.take_if(|rewind| rewind.calls == self.calls) else { return };
        for (id, stream) in &mut self.streams {
            let has_lost_data = !mem::take(&mut stream.unread).is_empty();
            // A normal end would pass a truncated input off as complete.
            if *id == StreamId::STDIN {
                stream.tail = Tail::Open;
            } else if *id >= StreamId::FIRST_CONNECTION {
                stream.is_shut = true;
                if has_lost_data || !stream.has_ended() {
                    stream.tail = Tail::Reset;
                }
            }
        }
        let waiting: Vec<_> = self.backlogs.iter_mut().flatten().flat_map(mem::take).collect();
        waiting.into_iter().for_each(|id| self.close_stream(id));

        for (folder, path) in &rewind.paths {
            self.disk.distrust_host(*folder, path);
        }
        self.write_back.is_host_behind |= !rewind.paths.is_empty();
    }
}
