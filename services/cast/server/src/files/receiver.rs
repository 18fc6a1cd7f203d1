//! A receiver's transfers: dispatches datagrams to them, and queues the replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::{Duration, Instant};

use synod_engine::Random;
use tokio::sync::mpsc;

use super::message::{
    self, Datagram, FromReceiver, FromSender, HAS_PARITY, Offer, PROGRESS_BLOCKS,
};
use super::parity::{OwnedBlock, Piece};
use super::store::{Finished, Store};
use super::transfer::Transfer;
use super::{Arrival, ReceiveOptions, Receiving, parts};
use crate::socket::Socket;

/// Maximum number of concurrent transfers. Further senders must wait.
const MAX_TRANSFERS: usize = 16;

/// Interval between saves of the set of received blocks.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The result of work on a blocking thread.
pub(crate) enum Work {
    /// A transfer's existing files were scanned. The store is `None` if the file list is invalid.
    Opened(u64, Option<Box<Store>>),
    Finished(u64, Finished),
}

pub(crate) struct Receiver<'a> {
    config: &'a Receiving,
    /// Whether the receiver sends nothing, and the last transfer that it ignored for that reason.
    is_silent: bool,
    ignored: Option<u64>,
    me: u64,
    random: Random,
    room: u32,
    transfers: BTreeMap<u64, Transfer>,
    finished: mpsc::UnboundedSender<Work>,
    pub(crate) events: Vec<Arrival>,
    out: Vec<(SocketAddr, Vec<u8>)>,
    /// Whether a transfer has ended and its result was sent to the sender.
    pub(crate) has_ended: bool,
}

impl<'a> Receiver<'a> {
    /// A receiver with the id `me`, whose sockets hold `room` datagrams.
    pub(crate) fn new(
        config: &'a Receiving,
        options: &'a ReceiveOptions,
        me: u64,
        room: u32,
        finished: mpsc::UnboundedSender<Work>,
    ) -> Self {
        Self {
            config,
            is_silent: options.is_silent,
            ignored: None,
            me,
            random: Random::new(synod_io::random::u64()),
            room,
            transfers: BTreeMap::new(),
            finished,
            events: Vec::new(),
            out: Vec::new(),
            has_ended: false,
        }
    }

    /// Sends the pending replies.
    pub(crate) fn flush(&mut self, socket: &Socket) {
        for (to, datagram) in self.out.drain(..) {
            // A failed send is treated like a lost datagram.
            socket.send(to, &datagram, datagram.len()).ok();
        }
    }

    /// Handles a batch of datagrams from one source.
    pub(crate) fn on_datagrams(&mut self, from: SocketAddr, all: Chunks<'_, u8>, by_group: bool) {
        let mut run: Vec<&[u8]> = Vec::new();
        let mut first = (0, 0);
        let mut latest = None;
        for datagram in all {
            if self.random.chance(self.config.drop_per_million) {
                continue;
            }
            match message::read(datagram) {
                Some(Datagram::Piece { transfer, stamp, piece, bytes }) => {
                    let Some(known) = self.transfers.get_mut(&transfer) else { continue };
                    known.saw(from, stamp.saturating_add(1));
                    let restored = known.reception.on_piece(piece, bytes);
                    self.take_restored(transfer, &restored);
                    latest = Some(transfer);

                    let Piece::Block(block) = piece else { continue };
                    if first != (transfer, block.wrapping_sub(run.len() as u32)) {
                        self.take(first.0, first.1, &run);
                        run.clear();
                        first = (transfer, block);
                    }
                    run.push(bytes);
                }
                Some(Datagram::FromSender { transfer, stamp, features, content }) => {
                    self.take(first.0, first.1, &run);
                    run.clear();
                    self.on_control(from, by_group, transfer, stamp, features, content);
                }
                Some(Datagram::FromReceiver { .. }) | None => {}
            }
        }
        self.take(first.0, first.1, &run);
        if let Some(id) = latest
            && self.transfers[&id].reception.owes_progress(PROGRESS_BLOCKS)
        {
            self.reply(id, &FromReceiver::Progress);
        }
    }

    fn reply(&mut self, transfer: u64, content: &FromReceiver) {
        if let Some(known) = self.transfers.get_mut(&transfer).filter(|known| !known.is_one_way) {
            assert!(!self.is_silent, "a silent receiver takes only one-way transfers");
            let counts = known.reception.report();
            let datagram = message::from_receiver(transfer, self.me, counts, content);
            self.out.push((known.sender, datagram));
        }
    }

    /// Stores blocks that were restored from parity, or were held back.
    fn take_restored(&mut self, id: u64, blocks: &[OwnedBlock]) {
        for run in blocks.chunk_by(|block, next| block.0 + 1 == next.0) {
            let bytes: Vec<_> = run.iter().map(|(_, bytes)| &bytes[..]).collect();
            self.take(id, run[0].0, &bytes);
        }
    }

    /// Stores consecutive blocks.
    fn take(&mut self, id: u64, first: u32, blocks: &[&[u8]]) {
        let Some(transfer) = self.transfers.get_mut(&id).filter(|_| !blocks.is_empty()) else {
            return;
        };
        if let Some(list) = transfer.take(first, blocks, &mut self.events) {
            let (dir, finished) = (self.config.dir.clone(), self.finished.clone());
            tokio::task::spawn_blocking(move || {
                let store = Store::open(&dir, list).map(Box::new);
                // Sending fails only if the receiver has stopped.
                finished.send(Work::Opened(id, store)).ok();
            });
        }
        self.finish(id);
    }

    /// Starts verifying the files that have all their blocks. Sends `Done` if all files are
    /// settled.
    fn finish(&mut self, id: u64) {
        let Some(transfer) = self.transfers.get_mut(&id) else { return };
        let complete = transfer.complete(self.config.is_synced);
        if !complete.is_empty() {
            let finished = self.finished.clone();
            tokio::task::spawn_blocking(move || {
                for work in complete {
                    finished.send(Work::Finished(id, work.run())).ok();
                }
            });
        }
        if let Some(done) = transfer.done(&mut self.events) {
            // A one-way sender waits for no reply, so its further rounds need not be awaited.
            self.has_ended |= transfer.is_one_way;
            self.reply(id, &done);
        }
    }

    pub(crate) fn work_ended(&mut self, work: Work) {
        let id = match work {
            Work::Opened(id, store) => {
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.opened(store);
                    let held = transfer.reception.open();
                    self.take_restored(id, &held);
                }
                id
            }
            Work::Finished(id, finished) => {
                if let (_, listed, Ok(())) = &finished {
                    // Each of these transfers reports `Done` at its sender's next keepalive.
                    let others = self.transfers.iter_mut().filter(|(other, _)| **other != id);
                    others.for_each(|(_, other)| other.adopt(listed));
                }
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.finished(finished, &mut self.events);
                }
                id
            }
        };
        self.finish(id);
    }

    fn on_control(
        &mut self,
        from: SocketAddr,
        by_group: bool,
        id: u64,
        stamp: u64,
        features: u32,
        content: FromSender,
    ) {
        match content {
            FromSender::Offer(_) if self.is_silent => return self.ignore(from, id),
            FromSender::Offer(offer) => return self.offered(from, by_group, id, offer, features),
            FromSender::Announce(offer) => return self.announced(from, id, offer),
            FromSender::Query { .. } | FromSender::Keepalive | FromSender::End => {}
        }
        let Some(transfer) = self.transfers.get_mut(&id) else { return };
        transfer.saw(from, stamp);
        let answer = match content {
            FromSender::Offer(_) | FromSender::Announce(_) => return,
            FromSender::Query { section, round } => transfer.lacks(section, round),
            FromSender::Keepalive => {
                transfer.done(&mut self.events).unwrap_or(FromReceiver::Progress)
            }
            FromSender::End => {
                transfer.is_over = true;
                self.has_ended |= transfer.has_reported_done();
                return;
            }
        };
        self.reply(id, &answer);
    }

    /// Finds or begins a transfer. `None` if it cannot be taken.
    fn begin(
        &mut self,
        from: SocketAddr,
        id: u64,
        offer: Offer,
        features: u32,
    ) -> Option<&mut Transfer> {
        if !self.transfers.contains_key(&id) {
            if self.transfers.len() >= MAX_TRANSFERS {
                tracing::warn!(%from, "{MAX_TRANSFERS} transfers are running, so this sender must wait");
                return None;
            }
            let Some(transfer) = Transfer::new(from, offer, features & HAS_PARITY != 0) else {
                tracing::warn!(%from, "ignoring an offer that exceeds the size limits");
                return None;
            };
            self.transfers.insert(id, transfer);
        }
        let transfer = self.transfers.get_mut(&id).expect("the transfer was just inserted");
        transfer.saw(from, 0);
        Some(transfer)
    }

    fn ignore(&mut self, from: SocketAddr, id: u64) {
        if self.ignored.replace(id) != Some(id) {
            tracing::warn!(%from, "ignoring a sender that needs replies: a silent receiver needs --one-way at the sender");
        }
    }

    fn announced(&mut self, from: SocketAddr, id: u64, offer: Offer) {
        if let Some(transfer) = self.begin(from, id, offer, HAS_PARITY) {
            transfer.is_one_way = true;
        }
    }

    fn offered(&mut self, from: SocketAddr, by_group: bool, id: u64, offer: Offer, features: u32) {
        let Some(transfer) = self.begin(from, id, offer, features) else { return };
        transfer.gets_multicast |= by_group;
        let gets_multicast = transfer.gets_multicast;
        let (name, room) = (self.config.name.clone(), self.room);
        self.reply(id, &FromReceiver::Join { name, room, gets_multicast });
    }

    /// Saves and reports progress, and closes the transfers whose senders are gone.
    pub(crate) fn tick(&mut self) {
        let now = Instant::now();
        for transfer in self.transfers.values_mut() {
            if now > transfer.noted_at + SAVE_INTERVAL {
                transfer.note();
                transfer.noted_at = now;
            }
            self.events.extend(transfer.progress().map(Arrival::Progress));
        }
        let gone = self.transfers.iter().filter(|(_, transfer)| transfer.has_gone(now));
        for id in gone.map(|(id, _)| *id).collect::<Vec<_>>() {
            let mut transfer = self.transfers.remove(&id).expect("the id was just listed");
            if transfer.has_reported_done() {
                self.has_ended = true;
            } else {
                self.events.push(Arrival::Broken);
                // A one-way sender does not know of the failure, and will not come back.
                self.has_ended |= transfer.is_one_way;
            }
            self.close(&mut transfer);
        }
    }

    /// Saves the progress of a transfer that ends here, and removes the parts of its files that cannot be resumed.
    /// Those include the parts of other versions, unless another sender is sending them at the same time.
    fn close(&self, transfer: &mut Transfer) {
        transfer.note();
        let Some(store) = transfer.store() else { return };
        let others = self.transfers.values().filter(|other| other.overlaps(transfer));
        let in_use = others.filter_map(Transfer::store).flat_map(|other| other.needed_parts(true));
        let keep = store.needed_parts(false).chain(in_use).collect();
        parts::sweep(&self.config.dir, &store.families().collect(), &keep);
    }

    /// Closes all transfers, oldest first, so that the newest version of a file is the one that can be resumed.
    pub(crate) fn close_all(&mut self) {
        let mut ids: Vec<_> = self.transfers.keys().copied().collect();
        ids.sort_by_key(|id| self.transfers[id].began_at);
        for id in ids {
            let mut transfer = self.transfers.remove(&id).expect("the id was just listed");
            self.close(&mut transfer);
        }
    }
}
