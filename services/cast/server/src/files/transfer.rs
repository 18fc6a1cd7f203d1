//! A receiver's state for one transfer: first the file list, then the files.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use synod_error::ErrorMessage;

use super::bits::Bits;
use super::folder::Steps;
use super::list::{Layout, Listed};
use super::manifest::Manifest;
use super::message::{FromReceiver, Offer};
use super::receive::Arrival;
use super::reception::Reception;
use super::store::{Finish, Finished, Store};

/// The silence after which a sender counts as gone.
const SENDER_TIMEOUT: Duration = Duration::from_secs(10);

/// The shorter timeout that applies after `Done` was sent.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// The timeout of a one-way transfer, which cannot get its file list again after it was closed.
const ONE_WAY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Transfer {
    /// The address for replies.
    pub(crate) sender: SocketAddr,
    offer: Offer,
    layout: Layout,
    pub(crate) reception: Reception,
    pub(crate) is_one_way: bool,
    pub(crate) began_at: Instant,
    last_seen: Instant,
    pub(crate) noted_at: Instant,
    pub(crate) gets_multicast: bool,
    /// The work on this transfer's files.
    pub(crate) steps: Steps,
    /// Whether the sender has sent `End`.
    pub(crate) is_over: bool,
    stage: Stage,
    /// Number of files whose checksums are being verified.
    finishing: usize,
    failures: Vec<String>,
    has_reported_done: bool,
    progress: u64,
}

enum Stage {
    List {
        have: Bits,
        bytes: Vec<u8>,
    },
    /// The folder is being scanned for existing files and parts.
    Opening,
    Files(Box<Store>),
    /// The receiver does not take this transfer, for this reason.
    Refused(ErrorMessage),
}

impl Transfer {
    /// Begins a transfer. `None` if the offer exceeds the limits.
    pub(crate) fn new(sender: SocketAddr, offer: Offer) -> Option<Self> {
        let (layout, now) = (Layout::of(&offer)?, Instant::now());
        let (have, bytes) = (Bits::none(layout.list as usize), vec![0; offer.list_bytes as usize]);
        Some(Self {
            sender,
            offer,
            layout,
            reception: Reception::new(layout, offer.block_bytes),
            is_one_way: false,
            began_at: now,
            last_seen: now,
            noted_at: now,
            gets_multicast: false,
            steps: Steps::default(),
            is_over: false,
            stage: Stage::List { have, bytes },
            finishing: 0,
            failures: Vec::new(),
            has_reported_done: false,
            progress: 0,
        })
    }

    /// Records a datagram from the sender, sent after `stamp` blocks.
    pub(crate) fn saw(&mut self, from: SocketAddr, stamp: u64) {
        (self.sender, self.last_seen) = (from, Instant::now());
        self.reception.saw(stamp);
    }

    /// Stores consecutive blocks. Returns the file list when its last block arrives.
    pub(crate) fn take(
        &mut self,
        first: u32,
        blocks: &[&[u8]],
        events: &mut Vec<Arrival>,
    ) -> Option<Manifest> {
        match &mut self.stage {
            Stage::List { have, bytes } => {
                for (block, new) in (first as usize..).zip(blocks) {
                    let slot = bytes.chunks_mut(self.offer.block_bytes.into()).nth(block);
                    if let Some(slot) = slot.filter(|slot| slot.len() == new.len()) {
                        slot.copy_from_slice(new);
                        have.put(block);
                    }
                }
                if have.count() < have.bound() {
                    return None;
                }
                let Some(manifest) = Manifest::decode(bytes, &self.offer) else {
                    let why = "its list of files is invalid, or names files in other folders";
                    self.opened(Err(why.into()), events);
                    return None;
                };
                self.stage = Stage::Opening;
                let bytes = manifest.files.iter().map(|file| file.size_bytes).sum();
                events.push(Arrival::Begun {
                    files: manifest.files.len(),
                    bytes,
                    from: self.sender,
                });
                Some(manifest)
            }
            Stage::Files(store) => {
                let first = first.checked_sub(self.layout.first)?;
                if let Err((file, why)) = store.write(first, blocks) {
                    self.fail(file.name, why, events);
                }
                None
            }
            Stage::Opening | Stage::Refused(_) => None,
        }
    }

    fn fail(&mut self, name: String, why: String, events: &mut Vec<Arrival>) {
        self.failures.push(format!("{name}: {why}"));
        events.push(Arrival::Failed { name, why });
    }

    /// Reports everything that has not arrived as failed, and the transfer as ended.
    pub(crate) fn fail_missing(&mut self, events: &mut Vec<Arrival>) {
        let (whole, missing, why) = match self.store() {
            Some(store) => {
                (store.whole(), store.missing(), "it was incomplete when the transfer ended")
            }
            None => (0, vec!["transfer".into()], "its list of files did not arrive"),
        };
        for name in missing {
            self.fail(name, why.into(), events);
        }
        events.push(Arrival::Ended { whole, failed: self.failures.len() });
    }

    /// Takes the result of the folder scan, or the reason for refusing the transfer.
    pub(crate) fn opened(
        &mut self,
        store: Result<Box<Store>, ErrorMessage>,
        events: &mut Vec<Arrival>,
    ) {
        if let Err(why) = &store {
            events.push(Arrival::Failed { name: "transfer".into(), why: why.to_string() });
        }
        self.stage = store.map_or_else(Stage::Refused, Stage::Files);
    }

    /// Takes the pending verification jobs.
    pub(crate) fn complete(&mut self) -> Vec<Finish> {
        let Stage::Files(store) = &mut self.stage else { return Vec::new() };
        let complete = store.complete();
        self.finishing += complete.len();
        complete
    }

    /// Records the result of a file's verification.
    pub(crate) fn finished(&mut self, finished: Finished, events: &mut Vec<Arrival>) {
        self.finishing -= 1;
        let (file, listed, result) = match finished {
            Finished::File(file, listed, result) => (file, listed, result),
            Finished::Tree(failures) => {
                return failures.into_iter().for_each(|(path, why)| self.fail(path, why, events));
            }
        };
        if let Stage::Files(store) = &mut self.stage {
            store.finished(file, result.is_ok());
        }
        match result {
            Ok(()) => {
                let (name, bytes) = (listed.name, listed.size_bytes);
                events.push(Arrival::Whole { name, bytes });
            }
            Err(why) => self.fail(listed.name, why.into(), events),
        }
    }

    /// The `Done` message for the sender, once no more blocks are needed.
    pub(crate) fn done(&mut self, events: &mut Vec<Arrival>) -> Option<FromReceiver> {
        let (whole, failed, why) = match &self.stage {
            Stage::Files(store) if store.is_settled() && self.finishing == 0 => {
                let why = self.failures.first().cloned().unwrap_or_default();
                (store.whole(), self.failures.len(), why)
            }
            Stage::Refused(why) => (0, 1, why.to_string()),
            Stage::Files(_) | Stage::List { .. } | Stage::Opening => return None,
        };
        if !std::mem::replace(&mut self.has_reported_done, true) {
            events.push(Arrival::Ended { whole, failed });
        }
        // Truncate the reason to fit a datagram.
        let why = why.chars().take(200).collect();
        Some(FromReceiver::Done { whole: whole as u32, failed: failed as u32, why })
    }

    pub(crate) fn has_reported_done(&self) -> bool {
        self.has_reported_done
    }

    /// The reply to a query for a section's missing blocks.
    pub(crate) fn lacks(&mut self, section: u32, round: u32) -> FromReceiver {
        if section >= self.layout.sections() {
            return FromReceiver::Progress;
        }
        let blocks = self.layout.blocks_of(section);
        let is_list = section < self.layout.list_sections();
        let (have, base) = match &self.stage {
            Stage::List { have, .. } if is_list => (have, 0),
            Stage::Files(store) if !is_list => (store.have(), self.layout.first),
            Stage::Opening | Stage::Files(_) if is_list => {
                return self.reception.answer(section, round, &Bits::none(0));
            }
            Stage::List { .. } | Stage::Opening | Stage::Files(_) | Stage::Refused(_) => {
                return FromReceiver::Progress;
            }
        };
        let range = (blocks.start - base) as usize..(blocks.end - base) as usize;
        self.reception.answer(section, round, &have.lacking(range))
    }

    /// The files of this transfer, once their list has arrived.
    pub(crate) fn store(&self) -> Option<&Store> {
        match &self.stage {
            Stage::Files(store) => Some(store),
            Stage::List { .. } | Stage::Opening | Stage::Refused(_) => None,
        }
    }

    /// Whether this transfer's sender was active after `other` began.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.last_seen >= other.began_at
    }

    /// Saves the set of received blocks.
    pub(crate) fn note(&mut self) {
        if let Stage::Files(store) = &mut self.stage {
            store.note();
        }
    }

    /// Records that another transfer has delivered this file. Returns whether this one lacked it.
    pub(crate) fn adopt(&mut self, delivered: &Listed) -> bool {
        let Stage::Files(store) = &mut self.stage else { return false };
        store.adopt(delivered)
    }

    /// The share received, in thousandths, if it changed since the last call.
    pub(crate) fn progress(&mut self) -> Option<u64> {
        let Stage::Files(store) = &self.stage else { return None };
        let have = store.have();
        let now = have.count() as u64 * 1_000 / have.bound().max(1) as u64;
        (std::mem::replace(&mut self.progress, now) != now).then_some(now)
    }

    /// Whether the transfer can be closed: the sender has ended or timed out, and no background job
    /// is running.
    pub(crate) fn has_gone(&self, now: Instant) -> bool {
        let timeout = match (self.is_one_way, self.has_reported_done) {
            (true, _) => ONE_WAY_TIMEOUT,
            (false, true) => LINGER,
            (false, false) => SENDER_TIMEOUT,
        };
        let is_at_work = self.finishing > 0 || matches!(self.stage, Stage::Opening);
        (self.is_over || now > self.last_seen + timeout) && !is_at_work
    }
}
