//! A receiver's transfers: dispatches datagrams to them, and queues the replies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::{Duration, Instant};

use synod_engine::Random;
use tokio::sync::mpsc;

use super::message::{self, Datagram, FromReceiver, FromSender, Offer, PROGRESS_BLOCKS};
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
        _options: &'a ReceiveOptions,
        me: u64,
        room: u32,
        finished: mpsc::UnboundedSender<Work>,
    ) -> Self {
        Self {
            config,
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
        for datagram in all {
            if self.random.chance(self.config.drop_per_million) {
                continue;
            }
            match message::read(datagram) {
                Some(Datagram::Block { transfer, stamp, block, bytes }) => {
                    if let Some(known) = self.transfers.get_mut(&transfer) {
                        known.saw(from, stamp + 1);
                        known.counts.arrived += 1;
                    }
                    if first != (transfer, block.wrapping_sub(run.len() as u32)) {
                        self.take(first.0, first.1, &run);
                        run.clear();
                        first = (transfer, block);
                    }
                    run.push(bytes);
                }
                Some(Datagram::FromSender { transfer, stamp, content }) => {
                    self.take(first.0, first.1, &run);
                    run.clear();
                    self.on_control(from, by_group, transfer, stamp, content);
                }
                Some(Datagram::FromReceiver { .. }) | None => {}
            }
        }
        self.take(first.0, first.1, &run);
        if let Some(transfer) = self.transfers.get_mut(&first.0)
            && transfer.owes_progress(PROGRESS_BLOCKS)
        {
            self.reply(first.0, &FromReceiver::Progress);
        }
    }

    fn reply(&mut self, transfer: u64, content: &FromReceiver) {
        if let Some(known) = self.transfers.get_mut(&transfer) {
            known.mark_reported();
            let datagram = message::from_receiver(transfer, self.me, known.counts, content);
            self.out.push((known.sender, datagram));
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
            self.reply(id, &done);
        }
    }

    pub(crate) fn work_ended(&mut self, work: Work) {
        let id = match work {
            Work::Opened(id, store) => {
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.opened(store);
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
        content: FromSender,
    ) {
        if let FromSender::Offer(offer) = content {
            return self.offered(from, by_group, id, offer);
        }
        let Some(transfer) = self.transfers.get_mut(&id) else { return };
        transfer.saw(from, stamp);
        let answer = match content {
            FromSender::Offer(_) => return,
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

    fn offered(&mut self, from: SocketAddr, by_group: bool, id: u64, offer: Offer) {
        if !self.transfers.contains_key(&id) {
            if self.transfers.len() >= MAX_TRANSFERS {
                return tracing::warn!(%from, "{MAX_TRANSFERS} transfers are running, so this sender must wait");
            }
            let Some(transfer) = Transfer::new(from, offer) else {
                return tracing::warn!(%from, "ignoring an offer that exceeds the size limits");
            };
            self.transfers.insert(id, transfer);
        }
        let transfer = self.transfers.get_mut(&id).expect("the transfer was just inserted");
        transfer.saw(from, 0);
        transfer.gets_multicast |= by_group;
        let (name, room, gets_multicast) =
            (self.config.name.clone(), self.room, transfer.gets_multicast);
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
