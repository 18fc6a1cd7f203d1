//! The sender's loop over the segments of a stream, and its record of the receivers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::congestion::Congestion;
use super::input::Input;
use super::manifest::Segment;
use super::message::{self, FromSender};
use super::port::Port;
use super::recipient::End;
use super::send_loop::Run;
use super::source::Source;
use super::{Error, Progress, SendOptions, Sending, Served, StreamError, StreamProgress, Summary};

pub(crate) struct StreamRun<'a> {
    config: &'a Sending,
    options: &'a SendOptions,
    port: Port,
    /// The id of the first segment's transfer, and the index of the current segment.
    first: u64,
    index: u32,
    /// Every receiver that has joined, by its id.
    members: BTreeMap<u64, Member>,
    /// The named receivers that never answered.
    absent: Vec<Served>,
    bytes: u64,
    sent_bytes: u64,
}

/// A receiver of the stream.
struct Member {
    served: Served,
    joined_at: Instant,
    gets_multicast: bool,
    congestion: Congestion,
}

impl<'a> StreamRun<'a> {
    pub(crate) fn new(config: &'a Sending, options: &'a SendOptions, port: Port) -> Self {
        Self {
            config,
            options,
            port,
            first: synod_io::random::u64(),
            index: 0,
            members: BTreeMap::new(),
            absent: Vec::new(),
            bytes: 0,
            sent_bytes: 0,
        }
    }

    /// Runs until the stream has ended, or all receivers have failed.
    pub(crate) async fn run(
        &mut self,
        input: &Input,
        on_event: &mut impl FnMut(StreamProgress),
    ) -> Result<(), StreamError> {
        let block_bytes = self.port.block_bytes(self.config);
        let timeout_seconds = self.config.receiver_timeout.as_secs().try_into().unwrap_or(u32::MAX);
        let mut spare = Vec::new();
        loop {
            let cut = input.next(spare).await;
            let cut =
                cut.map_err(|error| self.incomplete(format!("the input cannot be read: {error}")))?;
            let segment = Segment { index: self.index, is_last: cut.is_last, timeout_seconds };
            let name = self.options.stream_name.clone();
            let mut source = Source::segment(segment, name, cut.bytes, cut.checksum, block_bytes)?;
            self.send_segment(&mut source, on_event).await?;

            let receivers = self.healthy().count();
            on_event(StreamProgress::Sent { bytes: self.bytes, receivers });
            if segment.is_last || receivers == 0 {
                return Ok(());
            }
            self.index = self.index.checked_add(1).ok_or(Error::TooMuch)?;
            spare = source.buffer;
        }
    }

    fn healthy(&self) -> impl Iterator<Item = (&u64, &Member)> {
        self.members.iter().filter(|(_, member)| member.served.outcome.is_ok())
    }

    async fn send_segment(
        &mut self,
        source: &mut Source,
        on_event: &mut impl FnMut(StreamProgress),
    ) -> Result<(), Error> {
        // Only the first segment searches for receivers. The later ones wait for those it found.
        let expected: BTreeMap<_, _> =
            self.healthy().map(|(id, member)| (*id, member.served.address)).collect();
        let mut config = self.config.clone();
        if self.index > 0 {
            let unicast = self.healthy().filter(|(_, member)| !member.gets_multicast);
            config.to = unicast.map(|(_, member)| member.served.address).collect();
            (config.receivers, config.wait) = (1, Duration::ZERO);
        }
        let transfer = self.first.wrapping_add(self.index.into());
        let mut run = Run::new(&config, self.options, transfer, source, &mut self.port)?;
        run.ignored =
            self.members.keys().filter(|id| !expected.contains_key(id)).copied().collect();

        let mut on_progress = |progress| {
            if let Progress::Joined { name, address } = progress
                && !expected.values().any(|known| *known == address)
            {
                on_event(StreamProgress::Joined { name, address });
            }
        };
        if self.index > 0 {
            run.gather(&expected, &mut on_progress).await?;
            // A slow start for every segment would take ten round trips, and forget the random loss.
            self.members.iter().for_each(|(id, member)| run.continue_path(*id, &member.congestion));
        }
        if self.index == 0 || !run.recipients().is_empty() {
            run.run(&mut on_progress).await?;
        }
        run.send_end().await;

        let summary = run.summary();
        let mut results = summary.receivers.into_iter();
        for ((id, recipient), mut served) in run.recipients().iter().zip(&mut results) {
            // A stream has no count of failed files, so only the reason is shown.
            if let Some((_, End::Done { failed: 1.., why, .. })) = &recipient.end {
                served.outcome = Err(why.clone());
            }
            let earlier = self.members.get(id);
            let joined_at =
                earlier.map_or(Instant::now() - served.elapsed, |known| known.joined_at);
            served.repeated_bytes += earlier.map_or(0, |known| known.served.repeated_bytes);
            served.elapsed = joined_at.elapsed();
            let gets_multicast = recipient.gets_multicast();
            let congestion = recipient.congestion.clone();
            self.members.insert(*id, Member { served, joined_at, gets_multicast, congestion });
        }
        for id in expected.keys().filter(|id| !run.recipients().contains_key(id)) {
            let member = self.members.get_mut(id).expect("it was expected");
            member.served.outcome = Err("was silent for too long".into());
        }
        if self.index == 0 {
            self.absent = results.collect();
        }
        self.bytes += summary.bytes;
        self.sent_bytes += summary.sent_bytes;
        Ok(())
    }

    pub(crate) fn incomplete(&self, why: String) -> StreamError {
        StreamError::Incomplete { bytes: self.bytes, why }
    }

    /// Notifies the receivers that the stream will not be completed, so that they need no timeout.
    pub(crate) async fn abort(&mut self) {
        let members = self.healthy().map(|(_, member)| member.served.address);
        let mut all: Vec<_> = members.chain(self.config.to.iter().copied()).collect();
        all.push(self.config.place.group);

        // A receiver that has the current segment waits for the next.
        for ahead in [0, 1] {
            let transfer = self.first.wrapping_add(u64::from(self.index) + ahead);
            let datagram = message::from_sender(transfer, 0, &FromSender::End);
            for to in &all {
                self.port.transmit(*to, &datagram, datagram.len()).await;
            }
        }
    }

    pub(crate) fn summary(self) -> Summary {
        let joined = self.members.into_values().map(|member| member.served);
        let receivers: Vec<_> = joined.chain(self.absent).collect();
        Summary {
            files: 1,
            bytes: self.bytes,
            sent_bytes: self.sent_bytes,
            elapsed: receivers.iter().map(|served| served.elapsed).max().unwrap_or_default(),
            receivers,
        }
    }
}
