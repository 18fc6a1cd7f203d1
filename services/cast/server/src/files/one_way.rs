//! The sender's I/O loop for receivers that cannot answer.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::list::Layout;
use super::message::{self, FromSender};
use super::pacer::Pacer;
use super::parity::Piece;
use super::port::Port;
use super::schedule::{GROUP_STRIPES, Schedule, Step};
use super::send_loop::PROGRESS_INTERVAL;
use super::source::Source;
use super::writer::Writer;
use super::{Error, OneWay, Progress, SendOptions, Sending, Summary};

/// The transfer fails if the system refuses datagrams for this long.
const MAX_OUTAGE: Duration = Duration::from_secs(10);

pub(crate) struct OneWayRun<'a> {
    transfer: u64,
    schedule: Schedule,
    writer: Writer,
    pacer: Pacer,
    /// Spreads the pieces over enough time for the parity to outlast an outage.
    spreader: Option<Pacer>,
    destinations: Vec<SocketAddr>,
    source: &'a mut Source,
    port: &'a mut Port,
    begin: Instant,
}

impl<'a> OneWayRun<'a> {
    pub(crate) fn new(
        config: &Sending,
        options: &SendOptions,
        one_way: OneWay,
        source: &'a mut Source,
        port: &'a mut Port,
    ) -> Result<Self, Error> {
        let offer = source.offer();
        let layout = Layout::of(&offer).ok_or(Error::TooMuch)?;
        let transfer = synod_io::random::u64();
        let mut writer = Writer::new(transfer, layout, offer.block_bytes);
        // The file list may be sent in the middle of a group.
        writer.max_encoded = GROUP_STRIPES + 1;
        let pacer = port.pacer(options, writer.datagram_bytes()).expect("the options were checked");

        // The group may have no listener. A copy for it would halve the rate to
        // a named receiver, and a network without multicast may refuse it.
        let mut destinations = config.to.clone();
        destinations.sort();
        destinations.dedup();
        if destinations.is_empty() {
            destinations.push(config.place.group);
        }

        let schedule = Schedule::new(offer, layout, one_way);
        let piece_time = schedule.piece_time(pacer.block_time() * destinations.len() as u32);
        Ok(Self {
            transfer,
            schedule,
            writer,
            pacer,
            spreader: piece_time.map(Pacer::of_pieces),
            destinations,
            source,
            port,
            begin: Instant::now(),
        })
    }

    /// Sends all rounds. The summary lists no receivers, because none is known.
    pub(crate) async fn run(
        &mut self,
        on_event: &mut impl FnMut(Progress),
    ) -> Result<Summary, Error> {
        let mut report_at = Duration::ZERO;
        let batch = self.port.batch(self.writer.datagram_bytes());
        loop {
            let now = self.begin.elapsed();
            if now >= report_at {
                on_event(Progress::Sent { least: self.schedule.progress(), receivers: 0 });
                self.port.follow_interface();
                report_at = now + PROGRESS_INTERVAL;
            }
            let pacers = || self.spreader.iter().chain([&self.pacer]);
            if let Some(wait) = pacers().filter_map(|pacer| pacer.wait(now)).max() {
                sleep(wait).await;
                continue;
            }

            let allowed = pacers().map(|pacer| pacer.allowed(now)).fold(batch, usize::min);
            match self.schedule.take(allowed) {
                Some(Step::Control(content)) => self.send_control(&content).await?,
                Some(Step::Pieces(pieces)) => self.send_pieces(&pieces).await?,
                None => break,
            }
            // Let other futures on this thread run, such as the stop signal.
            tokio::task::yield_now().await;
        }

        let elapsed = self.begin.elapsed();
        self.port.linger().await;
        Ok(Summary {
            files: self.source.files.len(),
            bytes: self.source.bytes,
            sent_bytes: self.writer.stamp() * u64::from(self.source.block_bytes),
            elapsed,
            receivers: Vec::new(),
        })
    }

    /// Notifies the receivers that the transfer is over before its last round has ended.
    pub(crate) async fn abort(&mut self) {
        let datagram = message::from_sender(self.transfer, self.writer.stamp(), &FromSender::End);
        for to in self.destinations.repeat(3) {
            self.port.transmit(to, &datagram, datagram.len()).await;
        }
    }

    async fn send_control(&mut self, content: &FromSender) -> io::Result<()> {
        let datagram = message::from_sender(self.transfer, self.writer.stamp(), content);
        for to in &self.destinations {
            transmit(self.port, *to, &datagram, datagram.len()).await?;
            // No reply is awaited, so a control message takes its full share of the rate.
            self.pacer.sent_blocks(self.begin.elapsed(), datagram.len());
        }
        Ok(())
    }

    async fn send_pieces(&mut self, mut pieces: &[Piece]) -> Result<(), Error> {
        if let Some(spreader) = &mut self.spreader {
            spreader.sent_pieces(self.begin.elapsed(), pieces.len());
        }
        let each = self.writer.datagram_bytes();
        while !pieces.is_empty() {
            let batch = self.writer.batch(self.source, &mut pieces)?;
            for to in &self.destinations {
                transmit(self.port, *to, batch, each).await?;
                self.pacer.sent_blocks(self.begin.elapsed(), batch.len());
            }
        }
        Ok(())
    }
}

/// Sends datagrams, and tries again while the system refuses them. No receiver would ask for them
/// again, and success must mean that everything was sent.
async fn transmit(
    port: &mut Port,
    to: SocketAddr,
    datagrams: &[u8],
    each: usize,
) -> io::Result<()> {
    let begin = Instant::now();
    loop {
        port.transmit(to, datagrams, each).await;
        let Some(error) = port.take_send_error() else { return Ok(()) };
        if begin.elapsed() > MAX_OUTAGE {
            return Err(io::Error::new(error.kind(), format!("cannot send to {to}: {error}")));
        }
        sleep(PROGRESS_INTERVAL).await;
        port.follow_interface();
    }
}
