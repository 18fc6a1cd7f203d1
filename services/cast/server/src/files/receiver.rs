//! A receiver's transfers: dispatches datagrams to them, and queues the replies.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::slice::Chunks;
use std::time::{Duration, Instant};

use synod_engine::Random;
use synod_error::{Context, ErrorMessage};
use tokio::sync::mpsc;

use super::block_run::BlockRun;
use super::chain::{Chain, index_in};
use super::list::Listed;
use super::manifest::Manifest;
use super::message::{self, Datagram, FromReceiver, FromSender, Offer, PROGRESS_BLOCKS};
use super::parity::{OwnedBlock, Piece};
use super::store::{Finished, Store};
use super::transfer::Transfer;
use super::{Arrival, ReceiveOptions, Receiving, parts};

/// Maximum number of concurrent transfers. Further senders must wait.
const MAX_TRANSFERS: usize = 16;

/// Interval between saves of the set of received blocks.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The result of work on a blocking thread.
pub(crate) enum Work {
    /// A transfer's existing files were scanned, or the transfer is refused for this reason.
    Opened(u64, Result<Box<Store>, ErrorMessage>),
    Finished(u64, Finished),
}

pub(crate) struct Receiver<'a> {
    config: &'a Receiving,
    /// Whether the receiver sends nothing.
    is_silent: bool,
    /// The last transfer that was ignored with a warning.
    ignored: Option<u64>,
    me: u64,
    random: Random,
    room: u32,
    transfers: BTreeMap<u64, Transfer>,
    /// The latest blocks, which are not stored yet.
    run: BlockRun,
    finished: mpsc::UnboundedSender<Work>,
    pub(crate) events: Vec<Arrival>,
    /// The stream, if the receiver writes to an output instead of a folder.
    pub(crate) chain: Option<Chain>,
    /// The first transfers of the latest streams that were refused. Their later segments are ignored.
    refused_streams: VecDeque<u64>,
    /// The replies to send.
    pub(crate) out: Vec<(SocketAddr, Vec<u8>)>,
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
            run: BlockRun::default(),
            finished,
            events: Vec::new(),
            chain: None,
            refused_streams: VecDeque::new(),
            out: Vec::new(),
            has_ended: false,
        }
    }

    /// Whether this transfer has begun and is not closed.
    pub(crate) fn is_open(&self, id: u64) -> bool {
        self.transfers.contains_key(&id)
    }

    /// Handles a batch of datagrams from one source.
    pub(crate) fn on_datagrams(&mut self, from: SocketAddr, all: Chunks<'_, u8>, by_group: bool) {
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

                    if let Piece::Block(block) = piece
                        && !self.run.push(transfer, block, bytes)
                    {
                        self.store_run();
                        assert!(
                            self.run.push(transfer, block, bytes),
                            "an empty run takes any block"
                        );
                    }
                }
                Some(Datagram::FromSender { transfer, stamp, features, content }) => {
                    // A reply must cover all blocks that came before. A query or the end also
                    // follows the last block of a transfer.
                    self.store_run();
                    self.on_control(from, by_group, transfer, stamp, features, content);
                }
                Some(Datagram::FromReceiver { .. }) | None => {}
            }
        }
        if let Some(id) = latest
            && self
                .transfers
                .get(&id)
                .is_some_and(|known| known.reception.owes_progress(PROGRESS_BLOCKS))
        {
            self.reply(id, &FromReceiver::Progress);
        }
    }

    fn reply(&mut self, transfer: u64, content: &FromReceiver) {
        if let Some(known) = self.transfers.get_mut(&transfer).filter(|known| !known.is_one_way) {
            assert!(!self.is_silent, "a silent receiver takes only one-way transfers");
            let counts = known.reception.report();
            let content = match (content, &self.chain) {
                (FromReceiver::Progress, Some(chain)) => {
                    &FromReceiver::Working { steps: chain.output.written_bytes() }
                }
                (FromReceiver::Progress, None) => {
                    &FromReceiver::Working { steps: known.steps.count() }
                }
                _ => content,
            };
            let datagram = message::from_receiver(transfer, self.me, counts, content);
            self.out.push((known.sender, datagram));
        }
    }

    fn store_run(&mut self) {
        let mut run = std::mem::take(&mut self.run);
        self.take(run.transfer, run.first, &run.blocks());
        run.clear();
        self.run = run;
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
        if let Some(manifest) = transfer.take(first, blocks, &mut self.events) {
            self.open(id, manifest);
        }
        self.finish(id);
    }

    /// Prepares the store of a transfer whose manifest has arrived, or refuses the transfer.
    fn open(&mut self, id: u64, manifest: Manifest) {
        if let Some(chain) = &mut self.chain {
            let store = chain.open(id, manifest).map(Box::new);
            return self.work_ended(Work::Opened(id, store));
        }
        if let Some(segment) = manifest.segment() {
            self.refused_streams.truncate(MAX_TRANSFERS - 1);
            self.refused_streams.push_front(id.wrapping_sub(segment.index.into()));
            let why =
                "a stream was sent, but this receiver expects files: use `synod cast receive -`";
            return self.work_ended(Work::Opened(id, Err(why.into())));
        }

        let (dir, finished) = (self.config.dir.clone(), self.finished.clone());
        let steps = self.transfers[&id].steps.clone();
        tokio::task::spawn_blocking(move || {
            let store = Store::open(&dir, manifest, steps).map(Box::new);
            let store = store.context("its folder cannot be opened");
            // Sending fails only if the receiver has stopped.
            finished.send(Work::Opened(id, store)).ok();
        });
    }

    /// Whether to begin an offered transfer.
    fn admits(&mut self, id: u64) -> bool {
        let Some(chain) = &mut self.chain else {
            return self.refused_streams.iter().all(|first| index_in(*first, id).is_none());
        };
        let admits = chain.admits(id);
        if admits && chain.has_begun() {
            // The sender has moved on, so it has the result of the previous segment.
            self.transfers.retain(|_, transfer| !transfer.has_reported_done());
        }
        admits
    }

    /// Starts verifying the files that have all their blocks. Sends `Done` if all files are
    /// settled.
    fn finish(&mut self, id: u64) {
        let Some(transfer) = self.transfers.get_mut(&id) else { return };
        let complete = transfer.complete();
        if let Some(chain) = &self.chain {
            complete.into_iter().for_each(|segment| chain.write(id, segment));
        } else if !complete.is_empty() {
            let (finished, is_synced) = (self.finished.clone(), self.config.is_synced);
            tokio::task::spawn_blocking(move || {
                for work in complete {
                    finished.send(Work::Finished(id, work.run(is_synced))).ok();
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
                    transfer.opened(store, &mut self.events);
                    let held = transfer.reception.open();
                    self.take_restored(id, &held);
                }
                id
            }
            Work::Finished(id, finished) => {
                if let Finished::File(_, listed, result) = &finished {
                    match &mut self.chain {
                        Some(chain) => {
                            chain.finished(id, result.clone().map(|()| listed.size_bytes));
                        }
                        None if result.is_ok() => self.share(id, listed),
                        None => {}
                    }
                }
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.finished(finished, &mut self.events);
                }
                id
            }
        };
        self.finish(id);
    }

    /// Lets the other transfers count a file that transfer `id` has delivered.
    fn share(&mut self, id: u64, delivered: &Listed) {
        let others: Vec<_> = self.transfers.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            if self.transfers.get_mut(&other).is_some_and(|transfer| transfer.adopt(delivered)) {
                self.finish(other);
            }
        }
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
        if let Some(chain) = &mut self.chain {
            chain.saw(id, content == FromSender::End);
        }
        match content {
            FromSender::Offer(_) if !message::is_supported(features) => {
                return self.ignore(from, id, "is older than 0.1.5: upgrade it");
            }
            FromSender::Offer(_) if self.is_silent => {
                let why = "needs replies: a silent receiver needs --one-way at the sender";
                return self.ignore(from, id, why);
            }
            FromSender::Offer(offer) => return self.offered(from, by_group, id, offer),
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
    fn begin(&mut self, from: SocketAddr, id: u64, offer: Offer) -> Option<&mut Transfer> {
        if !self.transfers.contains_key(&id) {
            if !self.admits(id) {
                return None;
            }
            if self.transfers.len() >= MAX_TRANSFERS {
                tracing::warn!(%from, "{MAX_TRANSFERS} transfers are running, so this sender must wait");
                return None;
            }
            let Some(transfer) = Transfer::new(from, offer) else {
                tracing::warn!(%from, "ignoring an offer that exceeds the size limits");
                return None;
            };
            self.transfers.insert(id, transfer);
        }
        let transfer = self.transfers.get_mut(&id).expect("the transfer was just inserted");
        transfer.saw(from, 0);
        Some(transfer)
    }

    fn ignore(&mut self, from: SocketAddr, id: u64, why: &str) {
        if self.ignored.replace(id) != Some(id) {
            tracing::warn!(%from, "ignoring a sender that {why}");
        }
    }

    fn announced(&mut self, from: SocketAddr, id: u64, offer: Offer) {
        if let Some(transfer) = self.begin(from, id, offer) {
            transfer.is_one_way = true;
        }
    }

    fn offered(&mut self, from: SocketAddr, by_group: bool, id: u64, offer: Offer) {
        let Some(transfer) = self.begin(from, id, offer) else { return };
        transfer.gets_multicast |= by_group;
        let gets_multicast = transfer.gets_multicast;
        let (name, room) = (self.config.name.clone(), self.room);
        self.reply(id, &FromReceiver::Join { name, room, gets_multicast });
    }

    /// Saves and reports progress, and closes the transfers whose senders are gone.
    pub(crate) fn tick(&mut self) {
        self.store_run();
        let now = Instant::now();
        for transfer in self.transfers.values_mut() {
            if now > transfer.noted_at + SAVE_INTERVAL {
                transfer.note();
                transfer.noted_at = now;
            }
            self.events.extend(transfer.progress().map(Arrival::Progress));
        }
        if let Some(chain) = &mut self.chain {
            chain.tick(now);
        }

        let is_held = |id: u64| self.chain.as_ref().is_some_and(|chain| chain.holds(id));
        let gone =
            self.transfers.iter().filter(|(id, transfer)| transfer.has_gone(now) && !is_held(**id));
        for id in gone.map(|(id, _)| *id).collect::<Vec<_>>() {
            let mut transfer = self.transfers.remove(&id).expect("the id was just listed");
            if transfer.has_reported_done() {
                self.has_ended = true;
            } else {
                // A one-way sender does not know of the failure, and will not come back. The
                // receiver's report is then the only one.
                if transfer.is_one_way {
                    transfer.fail_missing(&mut self.events);
                    self.has_ended = true;
                }
                self.events.push(Arrival::Broken);
            }
            self.close(&mut transfer);
        }
    }

    /// Saves the progress of a transfer that ends here, and removes the parts of its files that cannot be resumed.
    /// Those include the parts of other versions, unless another sender is sending them at the same time.
    fn close(&self, transfer: &mut Transfer) {
        transfer.note();
        let Some(store) = transfer.store().filter(|_| self.chain.is_none()) else { return };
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
