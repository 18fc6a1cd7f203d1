//! Compares the chunk directory with the master's list, a page of handles at a time.
//!
//! A replica that the master does not list for this server is deleted if the master has issued its
//! handle and no file has its chunk, or if the holders have just served all of that chunk. A replica
//! whose handle was never issued is kept as unaccounted. Any other may be the last copy, and is offered
//! to the master. The first pass offers all such replicas, since the directory may be another node's.
//!
//! A failed write can also leave a replica of a logged or composite chunk, which has no holders. It
//! is deleted if the master has the bytes, or if all the chunk's sources have just been served.
//!
//! A replica that the master lists and the directory lacks is marked as damaged, and so is repaired.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Version};
use synod_fs_namespace::{Command, Holdings, Namespace, PAGE, UNACCOUNTED};

use super::Inventory;

/// The result of the last [`Step`].
pub enum Input {
    /// The audit begins, or a pause has ended.
    Ready,
    /// The master's answer.
    Holdings(Holdings),
    /// The replicas were read.
    Checked,
    /// The state of the chunks.
    Located(Locations),
    /// The result of the read from the holders.
    Probed(Result<(), Fault>),
    Deleted,
    /// The chunks that passed the filter.
    Filtered(Vec<Chunk>),
    /// The master has accepted the command.
    Offered,
    Failed,
}

/// The driver's next action.
pub enum Step {
    /// Ask the master for this server's holdings from this handle on.
    Holdings(Handle),
    /// [Read](super::replicas::read) an empty range of each replica, which marks missing ones.
    Check(Vec<Chunk>),
    /// Find the [`Locations`] of these chunks, in a state that is no older than the holdings.
    Locate(Vec<Handle>),
    /// Read all of this chunk from its holders.
    Probe(Chunk),
    /// [Delete](super::replicas::delete) these replicas, with this horizon.
    Delete(Vec<Handle>, Version),
    /// Keep the chunks whose replica [is current](super::replicas::is_current).
    Filter(Vec<Chunk>),
    /// Send this command to the master.
    Offer(Command),
    /// Wait for about a second.
    Pause,
}

/// The master's view of some chunks.
#[derive(Clone, Debug)]
pub struct Locations {
    may_offer: bool,
    chunks: Vec<(Handle, Location)>,
}

/// The place of one chunk's bytes.
#[derive(Clone, Debug)]
enum Location {
    /// No disk is needed: no file has the chunk, or the master has its bytes.
    NoDisk,
    /// The holders of this chunk.
    Holders(Chunk),
    /// Other chunks, which all have a holder that is up.
    Sources(Vec<Chunk>),
    /// Other chunks, one of which has no holder that is up.
    Unreachable,
    /// Unknown: the master has never issued the handle.
    Unaccounted,
}

impl Location {
    fn find(state: &Namespace, handle: Handle) -> Self {
        if state.is_unaccounted(handle) {
            return Self::Unaccounted;
        }
        let Some(chunk) = state.chunk(handle) else { return Self::NoDisk };

        // The `holders` of a logged or composite chunk only name the members that serve it. A probe
        // of them would prove nothing, because a member falls back on the very replica in question.
        if state.logged(handle, chunk.stamp).is_some() {
            return Self::NoDisk;
        }
        let Some(reads) = state.composite_reads(handle, chunk.stamp, &(0..chunk.length)) else {
            return Self::Holders(chunk);
        };
        if reads.iter().any(|(source, _)| !state.is_reachable(source)) {
            return Self::Unreachable;
        }
        if reads.is_empty() {
            return Self::NoDisk;
        }
        Self::Sources(reads.into_iter().map(|(source, _)| source).collect())
    }
}

impl Locations {
    /// Looks `handles` up in `state`.
    pub fn find(state: &Namespace, handles: &[Handle]) -> Self {
        let locate = |&handle| (handle, Location::find(state, handle));
        let chunks = handles.iter().map(locate).collect();
        Self { may_offer: state.is_upgraded(), chunks }
    }

    /// The locations in the answer to a [`Query::Locate`](synod_fs_namespace::Query::Locate) of
    /// `handles`. A master that has disks accepts offers.
    pub fn of_answer(handles: Vec<Handle>, chunks: Vec<Option<Chunk>>) -> Self {
        let locations = chunks.into_iter().map(|chunk| match chunk {
            None => Location::NoDisk,
            Some(chunk) if chunk.stamp == UNACCOUNTED => Location::Unaccounted,
            Some(chunk) => Location::Holders(chunk),
        });
        Self { may_offer: true, chunks: handles.into_iter().zip(locations).collect() }
    }
}

/// The endless audit of one server.
pub struct Audit {
    server: NodeId,
    is_first_pass: bool,
    /// The first handle of the current page.
    from: Handle,
    page: Page,
}

/// The progress within one page. Its unlisted replicas are handled in batches.
#[derive(Default)]
struct Page {
    next: Option<Handle>,
    horizon: Version,
    /// The unlisted replicas of later batches.
    unlisted: VecDeque<Handle>,
    /// After one read has timed out, the rest of the page is kept without further reads.
    has_timed_out: bool,
    may_offer: bool,
    /// The replicas of this batch whose bytes should be elsewhere, each with the chunks that have
    /// those bytes and are not probed yet. The last chunk of the first replica is being probed.
    undecided: VecDeque<(Handle, Vec<Chunk>)>,
    garbage: Vec<Handle>,
    kept: Vec<Chunk>,
}

impl Audit {
    /// The audit of a server that has just started.
    pub fn new(server: NodeId) -> Self {
        Self { server, is_first_pass: true, from: Handle::default(), page: Page::default() }
    }

    /// Whether the current page is the first of a pass.
    pub fn is_at_start(&self) -> bool {
        self.from == Handle::default()
    }

    /// Handles one input.
    ///
    /// # Panics
    /// If the input does not answer the last step.
    pub fn step(&mut self, input: Input, inventory: &mut Inventory) -> Step {
        let page = &mut self.page;
        match input {
            Input::Ready => Step::Holdings(self.from),
            Input::Holdings(holdings) => {
                let unlisted = inventory.unlisted(self.from, &holdings).into();
                let Holdings { next, horizon, mut held, .. } = holdings;
                *page = Page { next, horizon, unlisted, ..Page::default() };
                // At a start, the directory may be old or empty. Later, a delayed commit or offer
                // may still make this server the holder of a replica that is gone.
                held.retain(|chunk| {
                    self.is_first_pass || !inventory.present.contains(&chunk.handle)
                });
                if held.is_empty() { self.next_batch(inventory) } else { Step::Check(held) }
            }
            Input::Located(Locations { may_offer, chunks }) => {
                page.may_offer = may_offer;
                for (handle, location) in chunks {
                    inventory.unaccounted.remove(&handle);
                    match location {
                        // A release may have deleted the replica since the page began.
                        Location::Unaccounted => {
                            inventory.unaccounted.extend(inventory.present.get(&handle));
                        }
                        Location::NoDisk => page.garbage.push(handle),
                        Location::Unreachable => {}
                        Location::Holders(chunk) if chunk.holders.contains(&self.server) => {}
                        Location::Holders(chunk) if self.is_first_pass && may_offer => {
                            page.kept.push(chunk);
                        }
                        Location::Holders(chunk) => {
                            page.undecided.push_back((handle, [chunk].into()));
                        }
                        Location::Sources(chunks) => page.undecided.push_back((handle, chunks)),
                    }
                }
                page.next_probe()
            }
            Input::Probed(result) => {
                let (handle, mut chunks) =
                    page.undecided.pop_front().expect("a chunk was being probed");
                match result {
                    Ok(()) if chunks.len() == 1 => page.garbage.push(handle),
                    Ok(()) => {
                        chunks.pop();
                        page.undecided.push_front((handle, chunks));
                    }
                    Err(fault) => {
                        page.has_timed_out = !fault.needs_copy();
                        page.keep(handle, chunks);
                    }
                }
                page.next_probe()
            }
            Input::Deleted if !page.undecided.is_empty() => page.next_probe(),
            Input::Deleted => match take(&mut page.kept) {
                kept if page.may_offer && !kept.is_empty() => Step::Filter(kept),
                _ => self.next_batch(inventory),
            },
            Input::Filtered(current) if !current.is_empty() => {
                let replicas = current.iter().map(|chunk| (chunk.handle, chunk.stamp)).collect();
                Step::Offer(Command::Adopt(self.server, replicas))
            }
            Input::Checked | Input::Filtered(_) | Input::Offered => self.next_batch(inventory),
            // The page is repeated.
            Input::Failed => Step::Pause,
        }
    }

    fn next_batch(&mut self, inventory: &mut Inventory) -> Step {
        let Page { unlisted, next, .. } = &mut self.page;
        if !unlisted.is_empty() {
            return Step::Locate(unlisted.drain(..unlisted.len().min(PAGE)).collect());
        }
        self.from = next.unwrap_or_default();
        self.is_first_pass &= next.is_some();
        inventory.is_audited = !self.is_first_pass;
        if self.is_first_pass { Step::Holdings(self.from) } else { Step::Pause }
    }
}

impl Page {
    fn next_probe(&mut self) -> Step {
        if self.has_timed_out {
            for (handle, chunks) in take(&mut self.undecided) {
                self.keep(handle, chunks);
            }
        }
        // Probes take long, and a full disk must not wait for them with the garbage that is known.
        match self.undecided.front().and_then(|(_, chunks)| chunks.last()) {
            Some(chunk) if self.garbage.is_empty() => Step::Probe(chunk.clone()),
            _ => Step::Delete(take(&mut self.garbage), self.horizon),
        }
    }

    /// Keeps the replica of `handle`, since one of the `probed` chunks was not served whole.
    fn keep(&mut self, handle: Handle, probed: Vec<Chunk>) {
        // The master adopts no replica of a composite chunk, so that is not offered.
        self.kept.extend(probed.into_iter().filter(|chunk| chunk.handle == handle));
    }
}
