//! Reads all replicas slowly, to find damage in those that no client reads.

use alloc::collections::VecDeque;
use core::ops::Range;
use core::time::Duration;

use synod_fs_namespace::Holdings;
use synod_fs_namespace::chunks::{Chunk, Handle, Stamp};

use super::Inventory;
use crate::Sizes;

/// The result of the last [`Step`].
pub enum Input {
    Start,
    /// A pause has ended.
    Ready,
    /// The master's answer.
    Holdings(Holdings),
    /// Whether the read succeeded.
    Read(bool),
}

/// The driver's next action.
pub enum Step {
    /// Ask the master for this server's holdings from this handle on.
    Holdings(Handle),
    /// [Read](super::replicas::read) this range of a local replica, which marks damage.
    Read(Handle, Stamp, Range<u32>),
    Pause(Duration),
}

/// The speed of a scrub.
#[derive(Clone, Copy)]
pub struct Pace {
    /// The rate of reading; not zero.
    pub bytes_per_s: u64,
    /// The pause before each pass.
    pub pause: Duration,
}

/// The endless scrub of one server.
pub struct Scrub {
    pace: Pace,
    sizes: Sizes,
    /// The unread chunks of the current page. The first has been read up to `offset`.
    chunks: VecDeque<Chunk>,
    offset: u32,
    /// The first handle of the next page; `None` at the end of a pass.
    next: Option<Handle>,
}

impl Scrub {
    /// A pass may take longer than the server runs, so the first begins at a `random` replica.
    ///
    /// # Panics
    /// If the rate is zero.
    pub fn new(pace: Pace, sizes: Sizes, inventory: &Inventory, random: u64) -> Self {
        assert!(pace.bytes_per_s > 0, "the rate of a scrub must not be zero");
        let present = &inventory.present;
        let start = present.iter().nth((random % present.len().max(1) as u64) as usize);
        let next = Some(start.copied().unwrap_or_default());
        Self { pace, sizes, chunks: VecDeque::new(), offset: 0, next }
    }

    pub fn step(&mut self, input: Input, inventory: &Inventory) -> Step {
        match input {
            Input::Start => return Step::Pause(self.pace.pause),
            Input::Ready => match self.chunks.front() {
                None => {}
                Some(chunk) if inventory.present.contains(&chunk.handle) => {
                    return Step::Read(chunk.handle, chunk.stamp, self.part(chunk));
                }
                // The replica may have been deleted as garbage since the master was asked. If it is
                // still listed, the audit reports it.
                Some(_) => self.skip_chunk(),
            },
            Input::Holdings(holdings) => {
                (self.chunks, self.next) = (holdings.held.into(), holdings.next);
            }
            Input::Read(true) => self.offset += self.sizes.transfer_bytes,
            Input::Read(false) => self.skip_chunk(),
        }
        self.advance()
    }

    /// Returns the pause that pays for the next read, or else advances to the next page or pass.
    fn advance(&mut self) -> Step {
        while let Some(chunk) = self.chunks.front() {
            if self.offset < chunk.length {
                let cost_bytes = self.part(chunk).len().max(self.sizes.block_bytes as usize);
                let pause_ms = 1_000 * cost_bytes as u64 / self.pace.bytes_per_s;
                return Step::Pause(Duration::from_millis(pause_ms));
            }
            self.skip_chunk();
        }
        if let Some(from) = self.next {
            return Step::Holdings(from);
        }
        self.next = Some(Handle::default());
        Step::Pause(self.pace.pause)
    }

    fn part(&self, chunk: &Chunk) -> Range<u32> {
        self.offset..chunk.length.min(self.offset + self.sizes.transfer_bytes)
    }

    fn skip_chunk(&mut self) {
        self.chunks.pop_front();
        self.offset = 0;
    }
}
