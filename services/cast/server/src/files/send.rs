//! Sends files to all who want them, as fast as the slowest of them takes them in.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::list::Layout;
use super::message::{
    self, BLOCK_OVERHEAD_BYTES, FromSender, Heard, MAX_BLOCK_BYTES, Offer, SAFE_BLOCK_BYTES,
};
use super::sender::{End, Sender};
use super::source::Source;
use super::{Error, Place};
use crate::random_u64;
use crate::socket::Socket;

/// How often everybody is told that there is something to be had, until somebody wants it, and after that.
const CALL_EVERY: Duration = Duration::from_millis(50);
const REMIND_EVERY: Duration = Duration::from_millis(500);

/// A sender that does not know the number of its receivers offers the files for at least this long after the first one
/// joined. A receiver is missed only if about 20 offers or answers in a row are lost.
const SEARCH: Duration = Duration::from_secs(1);

/// How often it is told how far everybody is.
const TELL_EVERY: Duration = Duration::from_millis(100);

/// What to send, and to whom.
#[derive(Clone, Debug)]
pub struct Sending {
    /// The files. Their names without folders must differ.
    pub files: Vec<PathBuf>,
    /// The group that receivers have joined.
    pub place: Place,
    /// Receivers that the group does not reach: each gets a copy of its own. One that does not answer within `wait` is
    /// reported as failed.
    pub to: Vec<SocketAddr>,
    /// The transfer begins once this many receivers have joined. With 0 the number is unknown: the transfer begins with
    /// the first one, and stays open to others for at least a second.
    pub receivers: usize,
    /// Waits so long for them.
    pub wait: Duration,
    /// A receiver that is silent for so long is given up.
    pub patience: Duration,
}

/// How far a sender is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// It looks for receivers.
    Calls {
        /// How many files it has.
        files: usize,
        /// How long they are together.
        bytes: u64,
    },
    /// Somebody wants the files.
    Joined {
        /// What people call the receiver.
        name: String,
        /// Where it is.
        address: SocketAddr,
    },
    /// How much the slowest has, in thousandths, and how many want it.
    Sent {
        /// In thousandths.
        least: u64,
        /// How many receivers there are.
        receivers: usize,
    },
}

/// How it went.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// How many files there were.
    pub files: usize,
    /// How long they are together.
    pub bytes: u64,
    /// How many bytes of files were sent, repeated ones too; to a group once for all.
    pub sent_bytes: u64,
    /// Time from the joining of the first receiver to the end of the last.
    pub elapsed: Duration,
    /// Each of the receivers.
    pub receivers: Vec<Served>,
}

/// How it went with one receiver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Served {
    /// What people call it.
    pub name: String,
    /// Where it is.
    pub address: SocketAddr,
    /// Whether it has all files; else why not.
    pub outcome: Result<(), String>,
    /// From its joining to its end.
    pub elapsed: Duration,
    /// Bytes that were lost on the way to it, and sent again.
    pub repeated_bytes: u64,
}

/// Sends files until everybody has them, or it is `asked` to stop.
///
/// # Errors
/// [`Error`]: a file cannot be read, nobody wants them, or it was asked to stop before they were sent.
pub async fn send(
    config: &Sending,
    asked: impl Future<Output = ()>,
    mut tell: impl FnMut(Progress),
) -> Result<Summary, Error> {
    let via = config.place.via;
    let listen = SocketAddr::new(via, 0);
    let socket = Socket::bind(listen).map_err(|error| Error::Listen { listen, error })?;
    socket.cast_via(via)?;
    let (files, block_bytes) = (config.files.clone(), block_bytes(config, &socket)?);
    let opened = tokio::task::spawn_blocking(move || Source::open(&files, block_bytes)).await;
    let source = opened.map_err(io::Error::other)??;
    let (list_bytes, blocks) = (source.list.len() as u64, source.blocks);
    let list_checksum = synod_codec::hash(&source.list);
    let offer = Offer { list_bytes, list_checksum, blocks, block_bytes };
    let layout = Layout::of(&offer).ok_or(Error::TooMuch)?;
    tell(Progress::Calls { files: source.files.len(), bytes: source.bytes });
    let mut sending = Run {
        config,
        transfer: random_u64()?,
        sender: Sender::new(layout, config.patience, via.is_loopback()),
        layout,
        source,
        socket,
        begin: Instant::now(),
        known: BTreeMap::new(),
        refused: None,
        buffer: Vec::new(),
    };
    tokio::pin!(asked);
    let ended = tokio::select! {
        ended = sending.run(offer, &mut tell) => ended,
        () = &mut asked => Err(Error::Stopped),
    };
    // Once may be lost.
    for _ in 0..3 {
        sending.say(None, &FromSender::End).await;
    }
    ended.map(|()| sending.summary())
}

/// How much of a file is in one datagram: what the network takes, if all are in it.
fn block_bytes(config: &Sending, socket: &Socket) -> io::Result<u16> {
    let mut longest = Vec::new();
    message::write_block(0, 0, 0, &mut longest, |out| {
        out.resize(out.len() + usize::from(MAX_BLOCK_BYTES), 0);
        Ok::<_, io::Error>(())
    })?;
    let sent = socket.send(config.place.group, &longest, longest.len());
    let is_too_long = sent.is_err_and(|error| quinn_udp::is_msg_size_err(&error));
    let is_safe = config.to.is_empty() && !is_too_long;
    Ok(if is_safe { MAX_BLOCK_BYTES } else { SAFE_BLOCK_BYTES })
}

/// A transfer, while it runs.
struct Run<'a> {
    config: &'a Sending,
    transfer: u64,
    sender: Sender,
    layout: Layout,
    source: Source,
    socket: Socket,
    begin: Instant,
    /// The address of every receiver process that has joined, including those that were replaced.
    known: BTreeMap<u64, SocketAddr>,
    /// Why nothing leaves this machine, if so.
    refused: Option<io::Error>,
    buffer: Vec<u8>,
}

impl Run<'_> {
    async fn run(&mut self, offer: Offer, tell: &mut impl FnMut(Progress)) -> Result<(), Error> {
        let (mut call_at, mut tell_at, mut has_begun) = (Duration::ZERO, Duration::ZERO, false);
        let offer = FromSender::Offer(offer);
        let mut search_until = Duration::ZERO;
        loop {
            let now = self.begin.elapsed();
            self.hear(now, tell)?;
            let count = self.sender.receivers.len();
            if !has_begun && self.config.receivers == 0 {
                search_until = now + SEARCH;
            }
            let is_searching =
                now < search_until || now < self.config.wait && !self.unanswered().is_empty();
            if now >= call_at {
                self.call(&offer).await;
                call_at = now + if has_begun && !is_searching { REMIND_EVERY } else { CALL_EVERY };
            }
            has_begun |= count >= self.config.receivers.max(1);
            if !has_begun {
                if now > self.config.wait {
                    let refused = self.refused.take();
                    return Err(Error::Nobody { found: count, refused });
                }
                self.rest(CALL_EVERY).await;
                continue;
            }
            if now >= tell_at {
                let each = self.sender.receivers.values().map(|it| self.sender.progress(it));
                tell(Progress::Sent { least: each.min().unwrap_or(0), receivers: count });
                tell_at = now + TELL_EVERY;
            }
            if self.sender.is_done() && !is_searching {
                return Ok(());
            }
            for (to, said) in self.sender.say(now) {
                self.say(to, &said).await;
            }
            let batch = self.socket.batch(self.block_bytes() + BLOCK_OVERHEAD_BYTES);
            let blocks = self.sender.take(now, batch);
            if blocks.is_empty() {
                let rest = self.sender.rest();
                self.rest(rest).await;
            } else {
                self.send(&blocks).await?;
                // Others of this thread have their turn: who asks to stop, for one.
                tokio::task::yield_now().await;
            }
        }
    }

    /// The named receivers that have not joined.
    fn unanswered(&self) -> Vec<SocketAddr> {
        let mut named = BTreeSet::from_iter(self.config.to.iter().copied());
        if named.is_empty() {
            return Vec::new();
        }
        let addresses = BTreeSet::from_iter(self.known.values().copied()).into_iter();
        let unnamed: Vec<_> = addresses.filter(|address| !named.remove(address)).collect();
        // A machine with several addresses may answer from another one than it was called at.
        for address in unnamed {
            if let Some(alias) = named.iter().find(|to| to.port() == address.port()).copied() {
                named.remove(&alias);
            }
        }
        named.into_iter().collect()
    }

    fn block_bytes(&self) -> usize {
        self.source.block_bytes.into()
    }

    /// Waits until something is heard, but no longer than this.
    async fn rest(&self, most: Duration) {
        tokio::select! {
            readable = self.socket.readable() => drop(readable),
            () = sleep(most) => {}
        }
    }

    fn hear(&mut self, now: Duration, tell: &mut impl FnMut(Progress)) -> io::Result<()> {
        let (sender, mine) = (&mut self.sender, self.transfer);
        let mut take = |from: SocketAddr, datagram: &[u8]| {
            if let Some(Heard::FromReceiver { transfer, receiver, tally, said }) =
                message::read(datagram)
                && transfer == mine
            {
                sender.hear(now, from, (receiver, tally), said);
            }
        };
        while self.socket.receive(|from, all| all.for_each(|it| take(from, it)))? {}
        for (id, receiver) in &self.sender.receivers {
            if self.known.insert(*id, receiver.address).is_none() {
                let (name, address) = (receiver.name.clone(), receiver.address);
                tell(Progress::Joined { name, address });
            }
        }
        Ok(())
    }

    /// Tells everybody what there is.
    async fn call(&mut self, offer: &FromSender) {
        let datagram = message::from_sender(self.transfer, self.sender.stamp, offer);
        let to = std::iter::once(self.config.place.group).chain(self.config.to.iter().copied());
        for to in to.collect::<Vec<_>>() {
            self.give(to, &datagram, datagram.len()).await;
        }
    }

    /// Says something to one, or to all who are served.
    async fn say(&mut self, to: Option<u64>, said: &FromSender) {
        let datagram = message::from_sender(self.transfer, self.sender.stamp, said);
        let to = match to {
            None => self.everybody(),
            Some(id) => self.sender.receivers.get(&id).map(|it| it.address).into_iter().collect(),
        };
        for to in to {
            self.give(to, &datagram, datagram.len()).await;
        }
    }

    /// Where to send what is for all: the group, if anybody hears it, and whoever does not.
    fn everybody(&self) -> BTreeSet<SocketAddr> {
        let receivers = self.sender.receivers.values();
        let group = self.config.place.group;
        receivers.map(|it| if it.hears_group { group } else { it.address }).collect()
    }

    /// Sends blocks to all.
    async fn send(&mut self, blocks: &[u32]) -> Result<(), Error> {
        let (everybody, block_bytes) = (self.everybody(), self.block_bytes());
        let each = block_bytes + BLOCK_OVERHEAD_BYTES;
        let mut stamp = self.sender.stamp - blocks.len() as u64;
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut rest = blocks;
        while let Some(first) = rest.first() {
            let in_a_row = (*first..).zip(rest).take_while(|(next, block)| next == *block).count();
            let run = self.source.read(self.layout, *first, in_a_row)?;
            let count = run.len().div_ceil(block_bytes);
            for (block, bytes) in (*first..).zip(run.chunks(block_bytes)) {
                let fill = |out: &mut Vec<u8>| {
                    out.extend_from_slice(bytes);
                    Ok::<_, io::Error>(())
                };
                message::write_block(self.transfer, stamp, block, &mut buffer, fill)?;
                stamp += 1;
            }
            let is_short = !run.len().is_multiple_of(block_bytes);
            rest = &rest[count..];
            // Only the last of a batch may be shorter than the others.
            if rest.is_empty() || is_short {
                for to in &everybody {
                    self.give(*to, &buffer, each).await;
                }
                buffer.clear();
            }
        }
        self.buffer = buffer;
        Ok(())
    }

    /// Gives datagrams to the system. If it refuses, that is as if they were lost.
    async fn give(&mut self, to: SocketAddr, datagrams: &[u8], each: usize) {
        loop {
            match self.socket.send(to, datagrams, each) {
                Ok(true) => return,
                Ok(false) => drop(self.socket.writable().await),
                Err(error) => {
                    self.refused = Some(error);
                    return;
                }
            }
        }
    }

    fn summary(&self) -> Summary {
        let served = |it: &super::sender::Receiver| {
            let (at, outcome) = match &it.end {
                Some((at, End::Done { failed: 0, .. })) => (*at, Ok(())),
                Some((at, End::Done { whole, failed, why })) => {
                    (*at, Err(format!("{failed} of {} files failed: {why}", whole + failed)))
                }
                Some((at, End::Lost)) => (*at, Err("was silent for too long".to_owned())),
                None => (self.begin.elapsed(), Err("was not served to the end".to_owned())),
            };
            Served {
                name: it.name.clone(),
                address: it.address,
                outcome,
                elapsed: at.saturating_sub(it.joined_at),
                repeated_bytes: it.missed * self.block_bytes() as u64,
            }
        };
        let receivers = self.sender.receivers.values();
        let first = receivers.clone().map(|it| it.joined_at).min().unwrap_or_default();
        let ends = receivers.clone().filter_map(|receiver| Some(receiver.end.as_ref()?.0));
        let absent = self.unanswered().into_iter().map(|address| Served {
            name: address.to_string(),
            address,
            outcome: Err("never answered".to_owned()),
            elapsed: Duration::ZERO,
            repeated_bytes: 0,
        });
        Summary {
            files: self.source.files.len(),
            bytes: self.source.bytes,
            sent_bytes: self.sender.stamp * self.block_bytes() as u64,
            elapsed: ends.max().unwrap_or(first).saturating_sub(first),
            receivers: receivers.map(served).chain(absent).collect(),
        }
    }
}
