//! Receives files that others send, into one folder, for as long as it is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::slice::Chunks;
use std::time::{Duration, Instant};

use synod_engine::Random;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::message::{self, FromReceiver, FromSender, Heard, Offer};
use super::store::{Finished, Store};
use super::transfer::Transfer;
use super::{Error, Place, parts};
use crate::random_u64;
use crate::socket::Socket;

/// So many senders are heard at a time; others must wait.
const MAX_TRANSFERS: usize = 16;

/// The sender hears after so many blocks how many arrived.
const TELL_EVERY: u64 = 64;

/// How often it is written down what is there.
const NOTE_EVERY: Duration = Duration::from_secs(1);

/// How to receive.
#[derive(Clone, Debug)]
pub struct Receiving {
    /// Where files go; made if it is missing.
    pub dir: PathBuf,
    /// Where senders are heard.
    pub place: Place,
    /// Where a sender that does not reach the group finds this receiver; any free port, if not given.
    pub listen: Option<SocketAddr>,
    /// What people call this receiver.
    pub name: String,
    /// Ends after the first transfer.
    pub is_once: bool,
    /// Syncs each file before it gets its name.
    pub is_synced: bool,
    /// Loses so many of a million datagrams, to see what happens.
    pub drop_per_million: u32,
}

/// What a receiver tells.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Arrival {
    /// Somebody sends something.
    Begun {
        /// How many files.
        files: usize,
        /// How long they are together.
        bytes: u64,
        /// Whose.
        from: SocketAddr,
    },
    /// So much is there, in thousandths.
    Progress(u64),
    /// A file is whole, and has its name.
    Whole {
        /// Its name.
        name: String,
        /// How long it is.
        bytes: u64,
    },
    /// A file will not be whole.
    Failed {
        /// Its name.
        name: String,
        /// Why.
        why: String,
    },
    /// All that was sent is there, but for what failed.
    Ended {
        /// How many files are whole.
        whole: usize,
        /// How many are not.
        failed: usize,
    },
    /// The sender has gone before everything was there: the rest is enough next time.
    Broken,
}

/// Receives until it is `asked` to stop, or, if that is wanted, until one transfer has ended.
///
/// # Errors
/// [`Error`], if it cannot listen, or not write to its folder.
pub async fn receive<T>(
    config: &Receiving,
    asked: impl Future<Output = T>,
    mut tell: impl FnMut(Arrival),
) -> Result<Option<T>, Error> {
    let io = |error| Error::Folder { path: config.dir.clone(), error };
    std::fs::create_dir_all(&config.dir).map_err(io)?;
    parts::sweep(&config.dir, &BTreeSet::new(), &BTreeSet::new());
    let Place { group, via } = config.place;
    let mut crowd = Socket::join(group, via).map_err(|error| Error::Join { group, via, error })?;
    let listen = config.listen.unwrap_or_else(|| SocketAddr::new(via, 0));
    let mut own = Socket::bind(listen).map_err(|error| Error::Listen { listen, error })?;
    let (finished, mut results) = mpsc::unbounded_channel();
    let mut desk = Desk {
        config,
        me: message::receiver_id(folder_hash(&config.dir).map_err(io)?, random_u64()?),
        random: Random::new(random_u64()?),
        room: crowd.room().min(own.room()) as u32,
        transfers: BTreeMap::new(),
        finished,
        told: Vec::new(),
        out: Vec::new(),
        has_ended: false,
    };
    let mut ticks = interval(Duration::from_millis(100));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tokio::pin!(asked);
    loop {
        tokio::select! {
            how = &mut asked => {
                desk.close_all().map_err(io)?;
                return Ok(Some(how));
            }
            readable = crowd.readable() => {
                readable?;
                crowd.receive(|from, all| desk.hear(from, all, true))?;
            }
            readable = own.readable() => {
                readable?;
                own.receive(|from, all| desk.hear(from, all, false))?;
            }
            Some(done) = results.recv() => desk.work_ended(done),
            _ = ticks.tick() => desk.tick().map_err(io)?,
        }
        for (to, datagram) in desk.out.drain(..) {
            // Whether it arrives is not known anyhow.
            own.send(to, &datagram, datagram.len()).ok();
        }
        desk.told.drain(..).for_each(&mut tell);
        if config.is_once && desk.has_ended {
            desk.close_all().map_err(io)?;
            return Ok(None);
        }
    }
}

/// Identifies a folder among those of one machine.
fn folder_hash(dir: &Path) -> io::Result<u64> {
    let metadata = std::fs::metadata(dir)?;
    let identity =
        format!("{} {} {}", metadata.dev(), metadata.ino(), dir.canonicalize()?.display());
    Ok(synod_codec::hash(identity.as_bytes()))
}

/// What was done aside.
enum Work {
    /// What is there of a transfer was looked at; nothing if its list makes no sense.
    Opened(u64, Option<Box<Store>>),
    Finished(u64, Finished),
}

struct Desk<'a> {
    config: &'a Receiving,
    me: u64,
    random: Random,
    room: u32,
    transfers: BTreeMap<u64, Transfer>,
    finished: mpsc::UnboundedSender<Work>,
    told: Vec<Arrival>,
    out: Vec<(SocketAddr, Vec<u8>)>,
    /// Whether a transfer has ended, and its sender knows.
    has_ended: bool,
}

impl Desk<'_> {
    /// Takes in datagrams that came together.
    fn hear(&mut self, from: SocketAddr, all: Chunks<'_, u8>, by_group: bool) {
        let mut run: Vec<&[u8]> = Vec::new();
        let mut first = (0, 0);
        for datagram in all {
            if self.random.chance(self.config.drop_per_million) {
                continue;
            }
            match message::read(datagram) {
                Some(Heard::Block { transfer, stamp, block, bytes }) => {
                    if let Some(known) = self.transfers.get_mut(&transfer) {
                        known.saw(from, stamp + 1);
                        known.tally.arrived += 1;
                    }
                    if first != (transfer, block.wrapping_sub(run.len() as u32)) {
                        self.take(first, &run);
                        run.clear();
                        first = (transfer, block);
                    }
                    run.push(bytes);
                }
                Some(Heard::FromSender { transfer, stamp, said }) => {
                    self.take(first, &run);
                    run.clear();
                    self.told_by_sender(from, by_group, (transfer, stamp), said);
                }
                Some(Heard::FromReceiver { .. }) | None => {}
            }
        }
        self.take(first, &run);
        if let Some(transfer) = self.transfers.get_mut(&first.0)
            && transfer.owes_progress(TELL_EVERY)
        {
            self.say(first.0, &FromReceiver::Progress);
        }
    }

    fn say(&mut self, transfer: u64, said: &FromReceiver) {
        if let Some(known) = self.transfers.get_mut(&transfer) {
            known.told_progress();
            let datagram = message::from_receiver(transfer, self.me, known.tally, said);
            self.out.push((known.sender, datagram));
        }
    }

    /// Takes in blocks that follow each other.
    fn take(&mut self, (id, first): (u64, u32), blocks: &[&[u8]]) {
        let Some(transfer) = self.transfers.get_mut(&id).filter(|_| !blocks.is_empty()) else {
            return;
        };
        if let Some(list) = transfer.take(first, blocks, &mut self.told) {
            let (dir, finished) = (self.config.dir.clone(), self.finished.clone());
            tokio::task::spawn_blocking(move || {
                let store = Store::open(&dir, list).map(Box::new);
                // Nobody listens who has ended.
                finished.send(Work::Opened(id, store)).ok();
            });
        }
        self.finish(id);
    }

    /// Has files looked at that have all their blocks; if nothing more is to come, says so.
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
        if let Some(done) = transfer.done(&mut self.told) {
            self.say(id, &done);
        }
    }

    fn work_ended(&mut self, work: Work) {
        let id = match work {
            Work::Opened(id, store) => {
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.opened(store);
                }
                id
            }
            Work::Finished(id, finished) => {
                if let Some(transfer) = self.transfers.get_mut(&id) {
                    transfer.finished(finished, &mut self.told);
                }
                id
            }
        };
        self.finish(id);
    }

    fn told_by_sender(
        &mut self,
        from: SocketAddr,
        by_group: bool,
        (id, stamp): (u64, u64),
        said: FromSender,
    ) {
        if let FromSender::Offer(offer) = said {
            return self.offered(from, by_group, id, offer);
        }
        let Some(transfer) = self.transfers.get_mut(&id) else { return };
        transfer.saw(from, stamp);
        let answer = match said {
            FromSender::Offer(_) => return,
            FromSender::Ask { section, round } => transfer.lacks(section, round),
            FromSender::Pulse => transfer.done(&mut self.told).unwrap_or(FromReceiver::Progress),
            FromSender::End => {
                transfer.is_over = true;
                self.has_ended |= transfer.is_told();
                return;
            }
        };
        self.say(id, &answer);
    }

    fn offered(&mut self, from: SocketAddr, by_group: bool, id: u64, offer: Offer) {
        if !self.transfers.contains_key(&id) {
            if self.transfers.len() >= MAX_TRANSFERS {
                return tracing::warn!(%from, "{MAX_TRANSFERS} others are sending: it must wait");
            }
            let Some(transfer) = Transfer::new(from, offer) else {
                return tracing::warn!(%from, "it offers more than anybody could send");
            };
            self.transfers.insert(id, transfer);
        }
        let transfer = self.transfers.get_mut(&id).expect("it is there by now");
        transfer.saw(from, 0);
        transfer.hears_group |= by_group;
        let (name, room, hears_group) = (self.config.name.clone(), self.room, transfer.hears_group);
        self.say(id, &FromReceiver::Join { name, room, hears_group });
    }

    /// Writes down what is there, tells how far it is, and forgets who has gone.
    fn tick(&mut self) -> io::Result<()> {
        let now = Instant::now();
        for transfer in self.transfers.values_mut() {
            if now > transfer.noted_at + NOTE_EVERY {
                transfer.note()?;
                transfer.noted_at = now;
            }
            self.told.extend(transfer.progress().map(Arrival::Progress));
        }
        let gone = self.transfers.iter().filter(|(_, transfer)| transfer.has_gone(now));
        for id in gone.map(|(id, _)| *id).collect::<Vec<_>>() {
            let mut transfer = self.transfers.remove(&id).expect("it is there");
            if transfer.is_told() {
                self.has_ended = true;
            } else {
                self.told.push(Arrival::Broken);
            }
            self.close(&mut transfer)?;
        }
        Ok(())
    }

    /// Saves the progress of a transfer that ends here, and removes the parts of its files that cannot be resumed.
    /// Those include the parts of other versions, unless another sender is sending them at the same time.
    fn close(&self, transfer: &mut Transfer) -> io::Result<()> {
        transfer.note()?;
        let Some(store) = transfer.store() else { return Ok(()) };
        let others = self.transfers.values().filter(|other| other.overlaps(transfer));
        let in_use = others.filter_map(Transfer::store).flat_map(|other| other.needed_parts(true));
        let keep = store.needed_parts(false).chain(in_use).collect();
        parts::sweep(&self.config.dir, &store.families().collect(), &keep);
        Ok(())
    }

    /// Closes all transfers, oldest first, so that the newest version of a file is the one that can be resumed.
    fn close_all(&mut self) -> io::Result<()> {
        let mut ids: Vec<_> = self.transfers.keys().copied().collect();
        ids.sort_by_key(|id| self.transfers[id].began_at);
        for id in ids {
            let mut transfer = self.transfers.remove(&id).expect("the id was just listed");
            self.close(&mut transfer)?;
        }
        Ok(())
    }
}
