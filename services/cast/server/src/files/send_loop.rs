//! The sender's I/O loop: sends one transfer to all receivers at the pace of the slowest.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::congestion::Congestion;
use super::list::Layout;
use super::message::{self, Datagram, FromReceiver, FromSender, Offer};
use super::named::Unanswered;
use super::pacer::Pacer;
use super::parity::Piece;
use super::port::Port;
use super::recipient::{End, Recipient};
use super::sender::Sender;
use super::source::Source;
use super::writer::Writer;
use super::{Error, Progress, SendOptions, Sending, Served, Summary};

/// Interval between offers while searching for receivers. `LATE_OFFER_INTERVAL` applies after that.
pub(crate) const OFFER_INTERVAL: Duration = Duration::from_millis(50);
pub(crate) const LATE_OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// A sender that does not know the number of its receivers offers the files for at least this long after the first one
/// joined. A receiver is missed only if about 20 offers or answers in a row are lost.
const SEARCH: Duration = Duration::from_secs(1);

/// Interval between progress events.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The outcome for a receiver that answers but gets no blocks.
const DEAF: &str = "answered, but no data reached it; if its MTU is below 1500, name it in --to";

/// The outcome for a receiver that was stuck until the stall timeout.
const STUCK: &str = "answered, but its disk or output made no progress within --stall-timeout";

/// A receiver that is stuck for this long is named in a warning.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The first interval between offers of a later segment of a stream. The stream pauses meanwhile.
const GATHER_INTERVAL: Duration = Duration::from_millis(4);

pub(crate) struct Run<'a> {
    config: &'a Sending,
    offer: Offer,
    transfer: u64,
    sender: Sender,
    writer: Writer,
    pacer: Option<Pacer>,
    source: &'a mut Source,
    port: &'a mut Port,
    begin: Instant,
    /// The id of every receiver process that has joined, including those that were replaced.
    known: BTreeSet<u64>,
    /// The stuck receivers that were named in a warning.
    stuck: BTreeSet<u64>,
    /// Receivers that have failed in an earlier segment of the stream.
    pub(crate) ignored: BTreeSet<u64>,
    unanswered: Unanswered,
}

impl<'a> Run<'a> {
    pub(crate) fn new(
        config: &'a Sending,
        options: &'a SendOptions,
        transfer: u64,
        source: &'a mut Source,
        port: &'a mut Port,
    ) -> Result<Self, Error> {
        let offer = source.offer();
        let layout = Layout::of(&offer).ok_or(Error::TooMuch)?;
        let writer = Writer::new(transfer, layout, offer.block_bytes);
        let pacer = port.pacer(options, writer.datagram_bytes());
        let mut sender =
            Sender::new(layout, config.receiver_timeout, config.place.via.is_loopback());
        sender.block_time = pacer.as_ref().map_or(Duration::ZERO, Pacer::block_time);
        sender.stall_timeout = options.stall_timeout;
        Ok(Self {
            config,
            offer,
            transfer,
            sender,
            writer,
            pacer,
            source,
            port,
            begin: Instant::now(),
            known: BTreeSet::new(),
            stuck: BTreeSet::new(),
            ignored: BTreeSet::new(),
            unanswered: Unanswered::new(&config.to),
        })
    }

    /// Runs until every receiver has ended.
    pub(crate) async fn run(&mut self, on_event: &mut impl FnMut(Progress)) -> Result<(), Error> {
        let (mut offer_at, mut report_at, mut has_begun) = (Duration::ZERO, Duration::ZERO, false);
        let offer = FromSender::Offer(self.offer);
        let mut search_until = Duration::ZERO;
        loop {
            let now = self.begin.elapsed();
            self.receive(now, on_event)?;
            let count = self.sender.receivers.len();
            if !has_begun && self.config.receivers == 0 {
                search_until = now + SEARCH;
            }
            let is_searching = now < search_until
                || now < self.config.wait && self.unanswered.addresses().len() > 0;
            if now >= offer_at {
                self.send_offer(&offer).await;
                offer_at = now
                    + if has_begun && !is_searching { LATE_OFFER_INTERVAL } else { OFFER_INTERVAL };
            }
            has_begun |= count >= self.config.receivers.max(1);
            if !has_begun {
                if now > self.config.wait {
                    let refused = self.port.take_obstacle();
                    return Err(Error::Nobody { found: count, refused });
                }
                self.rest(OFFER_INTERVAL).await;
                continue;
            }
            if now >= report_at {
                let each =
                    self.sender.receivers.values().map(|receiver| self.sender.progress(receiver));
                on_event(Progress::Sent { least: each.min().unwrap_or(0), receivers: count });
                self.warn_of_stuck(now);
                report_at = now + PROGRESS_INTERVAL;
            }
            if self.sender.is_done() && !is_searching {
                return Ok(());
            }
            for (to, content) in self.sender.due_messages(now) {
                self.send_control(to, &content).await;
            }
            for to in self.sender.due_probes(now) {
                let probe = message::probe(self.transfer, self.block_bytes());
                self.transmit_control(to, &probe).await;
            }

            let batch = self.port.batch(self.writer.datagram_bytes());
            let allowed = self.pacer.as_ref().map_or(batch, |pacer| pacer.allowed(now).min(batch));
            let pieces = self.sender.take(now, allowed);
            if pieces.is_empty() {
                let paced = self.pacer.as_ref().and_then(|pacer| pacer.wait(now));
                self.rest(self.sender.rest().min(paced.unwrap_or(Duration::MAX))).await;
            } else {
                self.send(&pieces).await?;
                // Let other futures on this thread run, such as the stop signal.
                tokio::task::yield_now().await;
            }
        }
    }

    fn warn_of_stuck(&mut self, now: Duration) {
        for (id, receiver) in &self.sender.receivers {
            if receiver.stuck_for(now) < WARN_AFTER {
                self.stuck.remove(id);
            } else if self.stuck.insert(*id) {
                tracing::warn!(
                    "waiting for {:?} at {}: it answers, but its disk or output has made no progress \
                     for {WARN_AFTER:?}; --stall-timeout limits this wait",
                    receiver.name,
                    receiver.address
                );
            }
        }
    }

    /// Offers the transfer until the `expected` receivers have joined, or the timeout has passed.
    pub(crate) async fn gather(
        &mut self,
        expected: &BTreeMap<u64, SocketAddr>,
        on_event: &mut impl FnMut(Progress),
    ) -> io::Result<()> {
        let offer = FromSender::Offer(self.offer);
        let (mut offer_at, mut interval) = (Duration::ZERO, GATHER_INTERVAL);
        loop {
            let now = self.begin.elapsed();
            self.receive(now, on_event)?;
            let missing = expected.iter().filter(|(id, _)| !self.sender.receivers.contains_key(id));
            let missing: Vec<_> = missing.map(|(_, address)| *address).collect();
            if missing.is_empty() || now > self.config.receiver_timeout {
                return Ok(());
            }

            if now >= offer_at {
                self.send_offer(&offer).await;
                // Multicast gets the first tries, because a receiver that joins by unicast gets its own copy.
                if interval == OFFER_INTERVAL {
                    let datagram = message::from_sender(self.transfer, 0, &offer);
                    for to in missing {
                        self.transmit_control(to, &datagram).await;
                    }
                }
                (offer_at, interval) = (now + interval, (interval * 2).min(OFFER_INTERVAL));
            }
            self.rest(offer_at - now).await;
        }
    }

    /// The receivers that have joined, in the order of the summary.
    pub(crate) fn recipients(&self) -> &BTreeMap<u64, Recipient> {
        &self.sender.receivers
    }

    /// Gives a receiver that has joined the congestion state of an earlier segment.
    pub(crate) fn continue_path(&mut self, id: u64, earlier: &Congestion) {
        if let Some(receiver) = self.sender.receivers.get_mut(&id) {
            receiver.congestion = earlier.continued();
        }
    }

    fn block_bytes(&self) -> usize {
        self.source.block_bytes.into()
    }

    /// Waits for an incoming datagram, for at most `most`.
    async fn rest(&self, most: Duration) {
        tokio::select! {
            () = self.port.readable() => {}
            () = sleep(most) => {}
        }
    }

    fn receive(&mut self, now: Duration, on_event: &mut impl FnMut(Progress)) -> io::Result<()> {
        let (sender, unanswered, mine) = (&mut self.sender, &mut self.unanswered, self.transfer);
        let mut take = |from: SocketAddr, datagram: &[u8]| {
            if let Some(Datagram::FromReceiver { transfer, receiver, counts, features, content }) =
                message::read(datagram)
                && transfer == mine
                && !self.ignored.contains(&receiver)
            {
                if !message::is_supported(features) {
                    tracing::warn!(%from, "ignoring a receiver that is older than 0.1.5: upgrade it");
                    self.ignored.insert(receiver);
                    return;
                }
                // A receiver whose `Join` was lost is not served yet.
                if matches!(content, FromReceiver::Join { .. })
                    || sender.receivers.contains_key(&receiver)
                {
                    unanswered.on_message(from, &content);
                }
                sender.on_message(now, from, receiver, counts, content);
            }
        };
        while self.port.receive(&mut take)? {}
        for (id, receiver) in &self.sender.receivers {
            if self.known.insert(*id) {
                let (name, address) = (receiver.name.clone(), receiver.address);
                on_event(Progress::Joined { name, address });
            }
        }
        Ok(())
    }

    /// Sends the offer to the group and to the named receivers.
    async fn send_offer(&mut self, offer: &FromSender) {
        self.port.follow_interface();

        let datagram = message::from_sender(self.transfer, self.sender.stamp, offer);
        let to = std::iter::once(self.config.place.group).chain(self.config.to.iter().copied());
        for to in to.collect::<Vec<_>>() {
            self.transmit_control(to, &datagram).await;
        }
        for (to, query) in self.unanswered.queries() {
            let datagram = message::from_sender(self.transfer, self.sender.stamp, &query);
            self.transmit_control(to, &datagram).await;
        }
    }

    /// Notifies all receivers, including finished ones, that the transfer is over.
    pub(crate) async fn send_end(&mut self) {
        let datagram = message::from_sender(self.transfer, self.sender.stamp, &FromSender::End);
        for to in self.destinations(|_| true) {
            // Send several copies, since one may be lost.
            for _ in 0..3 {
                self.transmit_control(to, &datagram).await;
            }
        }
    }

    /// Sends a control message to one receiver, or to all that get blocks if `to` is `None`.
    async fn send_control(&mut self, to: Option<u64>, content: &FromSender) {
        let datagram = message::from_sender(self.transfer, self.sender.stamp, content);
        let to = match to {
            None => self.destinations(Recipient::gets_blocks),
            Some(id) => {
                let receiver = self.sender.receivers.get(&id);
                receiver.map(|receiver| receiver.address).into_iter().collect()
            }
        };
        for to in to {
            self.transmit_control(to, &datagram).await;
        }
    }

    /// The destinations that cover the chosen receivers: the group, if it reaches any, and each receiver
    /// that it does not reach.
    fn destinations(&self, is_chosen: fn(&Recipient) -> bool) -> BTreeSet<SocketAddr> {
        let receivers = self.sender.receivers.values().filter(|receiver| is_chosen(receiver));
        let group = self.config.place.group;
        receivers
            .map(|receiver| if receiver.gets_multicast() { group } else { receiver.address })
            .collect()
    }

    async fn transmit_control(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.port.transmit(to, datagram, datagram.len()).await;
        if let Some(pacer) = &mut self.pacer {
            pacer.sent_control(self.begin.elapsed(), datagram.len());
        }
    }

    /// Sends pieces to all receivers that get blocks.
    async fn send(&mut self, mut pieces: &[Piece]) -> Result<(), Error> {
        let destinations = self.destinations(Recipient::gets_blocks);
        let each = self.writer.datagram_bytes();
        while !pieces.is_empty() {
            let batch = self.writer.batch(self.source, &mut pieces)?;
            for to in &destinations {
                self.port.transmit(*to, batch, each).await;
                if let Some(pacer) = &mut self.pacer {
                    pacer.sent_blocks(self.begin.elapsed(), batch.len());
                }
            }
        }
        assert_eq!(self.writer.stamp(), self.sender.stamp, "every piece is written once");
        Ok(())
    }

    pub(crate) fn summary(&self) -> Summary {
        let served = |receiver: &Recipient| {
            let (at, outcome) = match &receiver.end {
                Some((at, End::Done { failed: 0, .. })) => (*at, Ok(())),
                Some((at, End::Done { whole, failed, why })) => {
                    (*at, Err(format!("{failed} of {} files failed: {why}", whole + failed)))
                }
                Some((at, End::Lost)) => (*at, Err("was silent for too long".to_owned())),
                Some((at, End::Deaf)) => (*at, Err(DEAF.to_owned())),
                Some((at, End::Stuck)) => (*at, Err(STUCK.to_owned())),
                None => (self.begin.elapsed(), Err("was not served to the end".to_owned())),
            };
            Served {
                name: receiver.name.clone(),
                address: receiver.address,
                outcome,
                elapsed: at.saturating_sub(receiver.joined_at),
                repeated_bytes: receiver.missed * self.block_bytes() as u64,
            }
        };
        let receivers = self.sender.receivers.values();
        let first = receivers.clone().map(|receiver| receiver.joined_at).min().unwrap_or_default();
        let ends = receivers.clone().filter_map(|receiver| Some(receiver.end.as_ref()?.0));
        let absent = self.unanswered.addresses().map(|address| Served {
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
