//! Tests of the sender in virtual time, behind links with a rate, a queue, an MTU and outages.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use synod_engine::Random;

use super::bits::Bits;
use super::list::Layout;
use super::message::{
    FromReceiver, FromSender, MAX_BLOCK_BYTES, Offer, PROGRESS_BLOCKS, receiver_id,
};
use super::parity::Piece;
use super::reception::Reception;
use super::recipient::End;
use super::sender::Sender;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The sender's own link carries `STEP_BLOCKS` in each `STEP`, which is about 1 Gbit/s.
const STEP: Duration = Duration::from_micros(250);
const STEP_BLOCKS: usize = 21;

/// The sizes of datagrams on the wire.
const BLOCK_BYTES: u64 = 1_492;
const CONTROL_BYTES: u64 = 80;

#[derive(Clone, Copy)]
enum Packet {
    Piece(Piece),
    Probe,
    Control(FromSender),
    /// A segment of a TCP download that shares the link.
    Segment,
}

#[derive(Clone)]
struct Link {
    bits_per_second: u64,
    queue_bytes: u64,
    /// The round-trip time without queues.
    delay: Duration,
    /// The further delay of a receiver whose machine is busy once the transfer has begun.
    busy: Duration,
    /// The longest time for which a receiver that is short of processor time does not run.
    pause: Duration,
    loss_per_million: u32,
    /// The times at which the link drops everything, multicast, and blocks of full size.
    down: Range<Duration>,
    no_multicast: Range<Duration>,
    small_mtu: Range<Duration>,
    has_download: bool,
    /// Whether the link drops what exceeds its rate at once. `queue_bytes` is then the allowed burst.
    is_limiter: bool,
    /// Whether the receiver's disk hangs while it opens its folder, and while it verifies the file.
    hangs: (bool, bool),
}

impl Link {
    fn kbits(kbits: u64) -> Self {
        Self {
            bits_per_second: kbits * 1_000,
            queue_bytes: 64 << 10,
            delay: STEP,
            busy: Duration::ZERO,
            pause: Duration::ZERO,
            loss_per_million: 0,
            down: Range::default(),
            no_multicast: Range::default(),
            small_mtu: Range::default(),
            has_download: false,
            is_limiter: false,
            hangs: (false, false),
        }
    }

    fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 * 8.0 / self.bits_per_second as f64)
    }
}

/// A TCP Reno download.
#[derive(Default)]
struct Download {
    window: f64,
    in_flight: u64,
    reduced_at: Duration,
    segments: u64,
}

/// A receiver and its link.
struct Host {
    link: Link,
    /// The time at which the link's queue is empty.
    idle_at: Duration,
    /// Packets with their times of arrival and their stamps. A dropped segment has none, and
    /// is noticed when it would have arrived.
    under_way: VecDeque<(Duration, Option<u64>, Packet)>,
    download: Download,
    /// The receiver's blocks, while it has the transfer open.
    have: Option<Bits>,
    reception: Reception,
    last_seen: Duration,
    paused_until: Duration,
}

/// The state of a receiver whose blocks are empty and whose storage is ready.
fn reception(layout: Layout) -> Reception {
    let mut reception = Reception::new(layout, 0);
    reception.open();
    reception
}

impl Host {
    fn enqueue(&mut self, now: Duration, stamp: u64, packet: Packet, random: &mut Random) {
        let bytes = if matches!(packet, Packet::Control(_)) { CONTROL_BYTES } else { BLOCK_BYTES };
        // The file list is shorter than a block.
        let is_full_size =
            matches!(packet, Packet::Piece(Piece::Block(1..) | Piece::Parity(_)) | Packet::Probe);
        if self.link.down.contains(&now) || is_full_size && self.link.small_mtu.contains(&now) {
            return;
        }
        let idle_at = self.idle_at.max(now) + self.link.time_for(bytes);
        if idle_at <= now + self.link.time_for(self.link.queue_bytes) {
            self.idle_at = idle_at;
            if !random.chance(self.link.loss_per_million) {
                let busy = if stamp > 4 { self.link.busy } else { Duration::ZERO };
                let passed_at = if self.link.is_limiter { now } else { idle_at };
                self.under_way.push_back((passed_at + self.link.delay + busy, Some(stamp), packet));
            }
        } else if matches!(packet, Packet::Segment) {
            self.under_way.push_back((self.idle_at + self.link.delay, None, packet));
        }
    }

    fn on_segment(&mut self, now: Duration, has_arrived: bool) {
        let download = &mut self.download;
        download.in_flight -= 1;
        if has_arrived {
            download.segments += 1;
            download.window += 1.0 / download.window;
        } else if now > download.reduced_at + self.link.time_for(self.link.queue_bytes) {
            (download.window, download.reduced_at) = ((download.window / 2.0).max(2.0), now);
        }
    }

    /// Handles a packet as a receiver does, and returns the reply.
    fn on_packet(&mut self, layout: Layout, stamp: u64, packet: Packet) -> Option<FromReceiver> {
        if let Packet::Control(FromSender::Offer(_)) = packet {
            self.have.get_or_insert_with(|| Bits::none(layout.end as usize));
            return Some(FromReceiver::Join { name: "".into(), room: 3_000, gets_multicast: true });
        }
        let have = self.have.as_mut()?;
        self.reception.saw(stamp);
        let has_list = have.has(0);
        match packet {
            Packet::Piece(_) | Packet::Probe => {
                let piece = match packet {
                    Packet::Piece(piece) if has_list || piece == Piece::Block(0) => piece,
                    _ => Piece::Block(u32::MAX),
                };
                // The parity of empty blocks is zero.
                let bytes: &[u8] = if let Piece::Parity(_) = piece { &[0; 4] } else { &[] };
                let restored = self.reception.on_piece(piece, bytes);
                have.extend(restored.into_iter().map(|(block, _)| block as usize));
                if let Piece::Block(block) = piece
                    && block < layout.end
                {
                    have.put(block as usize);
                }
                let is_due = self.reception.owes_progress(PROGRESS_BLOCKS);
                is_due.then_some(FromReceiver::Progress)
            }
            Packet::Control(FromSender::Query { section, round })
                if section == 0 || has_list && !self.link.hangs.0 =>
            {
                let blocks = layout.blocks_of(section);
                let lacking = have.lacking(blocks.start as usize..blocks.end as usize);
                Some(self.reception.answer(section, round, &lacking))
            }
            Packet::Control(FromSender::Keepalive)
                if self.link.hangs == (false, false)
                    && have.count() == (layout.end - layout.first + 1) as usize =>
            {
                Some(FromReceiver::Done { whole: 1, failed: 0, why: String::new() })
            }
            Packet::Control(_) | Packet::Segment => Some(FromReceiver::Progress),
        }
    }
}

/// A simulated transfer.
struct Run {
    offer: Offer,
    layout: Layout,
    sender: Sender,
    hosts: Vec<Host>,
    random: Random,
    now: Duration,
}

fn id(host: usize) -> u64 {
    receiver_id(host as u64, 0)
}

fn address(host: usize) -> SocketAddr {
    ([10, 0, 0, host as u8], 1).into()
}

impl Run {
    /// Sends a file of this many blocks, and returns when the sender is done.
    fn complete(blocks: u32, timeout: Duration, links: &[Link]) -> Self {
        let offer =
            Offer { list_bytes: 30, list_checksum: 0, blocks, block_bytes: MAX_BLOCK_BYTES };
        let layout = Layout::of(&offer).unwrap();
        let host = |link: &Link| Host {
            link: link.clone(),
            idle_at: Duration::ZERO,
            under_way: VecDeque::new(),
            download: Download { window: 40.0, ..Download::default() },
            have: None,
            reception: reception(layout),
            last_seen: Duration::ZERO,
            paused_until: Duration::ZERO,
        };
        let mut sender = Sender::new(layout, timeout, false);
        sender.stall_timeout = Some(timeout);
        let hosts = links.iter().map(host).collect();
        let mut run =
            Self { offer, layout, sender, hosts, random: Random::new(1), now: Duration::ZERO };
        while !run.sender.is_done() {
            assert!(run.now < 100 * SECOND, "the transfer does not finish");
            run.send();
            run.now += STEP;
            (0..links.len()).for_each(|host| run.receive(host));
        }
        run
    }

    fn send(&mut self) {
        let has_begun = self.sender.receivers.len() == self.hosts.len();
        let offer_interval = if has_begun { 500 * MS } else { 50 * MS };
        if self.now.as_nanos().is_multiple_of(offer_interval.as_nanos()) {
            let offer = Packet::Control(FromSender::Offer(self.offer));
            for host in &mut self.hosts {
                if !host.link.no_multicast.contains(&self.now) {
                    host.enqueue(self.now, 0, offer, &mut self.random);
                }
            }
        }
        if !has_begun {
            return;
        }

        for (to, content) in self.sender.due_messages(self.now) {
            self.transmit(to, self.sender.stamp, Packet::Control(content));
        }
        for to in self.sender.due_probes(self.now) {
            let host = (0..self.hosts.len()).find(|host| address(*host) == to);
            self.transmit(host.map(id), 0, Packet::Probe);
        }
        let stamps = self.sender.stamp + 1..;
        for (piece, stamp) in self.sender.take(self.now, STEP_BLOCKS).into_iter().zip(stamps) {
            self.transmit(None, stamp, Packet::Piece(piece));
        }
    }

    /// Sends a packet to one receiver, or to all that get blocks.
    fn transmit(&mut self, to: Option<u64>, stamp: u64, packet: Packet) {
        let mut receivers = self.sender.receivers.values();
        let is_multicast = receivers.any(|other| other.gets_blocks() && other.gets_multicast());
        for ((id, receiver), host) in self.sender.receivers.iter().zip(&mut self.hosts) {
            let by_group = is_multicast && !host.link.no_multicast.contains(&self.now);
            let by_copy = receiver.gets_blocks() && !receiver.gets_multicast();
            if to.map_or(by_group || by_copy, |to| to == *id) {
                host.enqueue(self.now, stamp, packet, &mut self.random);
            }
        }
    }

    fn receive(&mut self, number: usize) {
        let (now, host) = (self.now, &mut self.hosts[number]);
        if now < host.paused_until {
            return;
        }
        if !host.link.pause.is_zero() && self.sender.stamp > 4 {
            host.paused_until = now + self.random.duration(Duration::ZERO, host.link.pause);
        }
        if now > host.last_seen + 10 * SECOND && host.have.is_some() {
            (host.have, host.reception) = (None, reception(self.layout));
        }
        while let Some((_, stamp, packet)) = host.under_way.pop_front_if(|(at, ..)| *at <= now) {
            if let Packet::Segment = packet {
                host.on_segment(now, stamp.is_some());
                continue;
            }
            host.last_seen = now;
            let Some(reply) = host.on_packet(self.layout, stamp.unwrap(), packet) else { continue };
            let counts = host.reception.report();
            if !self.random.chance(host.link.loss_per_million) {
                self.sender.on_message(now, address(number), id(number), counts, reply);
            }
        }
        while host.link.has_download && (host.download.in_flight as f64) < host.download.window {
            host.download.in_flight += 1;
            host.enqueue(now, 0, Packet::Segment, &mut self.random);
        }
    }

    /// The time at which a receiver had the file.
    fn served_at(&self, host: usize) -> Duration {
        match &self.sender.receivers[&id(host)].end {
            Some((at, End::Done { .. })) => *at,
            end => panic!("receiver {host} ended with {end:?}"),
        }
    }

    /// The number of blocks sent, relative to the file's size.
    fn cost(&self) -> f64 {
        self.sender.stamp as f64 / f64::from(self.offer.blocks)
    }

    /// The share of a receiver's link that the file's size took.
    fn share(&self, host: usize) -> f64 {
        let least = self.hosts[host].link.time_for(u64::from(self.offer.blocks) * BLOCK_BYTES);
        least.div_duration_f64(self.served_at(host))
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_slow_link_is_filled_but_not_flooded() {
    for (kbits, queue_bytes, blocks) in [
        (64, 64 << 10, 73),
        (64, 16 << 10, 300),
        (1_000, 64 << 10, 1_000),
        (10_000, 64 << 10, 9_000),
        (10_000, 16 << 10, 9_000),
        (10_000, 1 << 20, 9_000),
        (100_000, 64 << 10, 20_000),
        (100_000, 32 << 10, 20_000),
    ] {
        let slow = Link { queue_bytes, ..Link::kbits(kbits) };
        let run = Run::complete(blocks, 10 * SECOND, &[slow, Link::kbits(1_000_000)]);
        let (cost, share) = (run.cost(), run.share(0));
        assert!(cost <= 1.2 && share >= 0.75, "{kbits} kbit/s, {queue_bytes}: {cost}, {share}");
    }
}

#[test]
fn a_download_and_the_transfer_each_keep_a_third_of_a_link() {
    for (kbits, blocks) in [(10_000, 9_000), (2_000, 3_000)] {
        let run = Run::complete(
            blocks,
            10 * SECOND,
            &[Link { has_download: true, ..Link::kbits(kbits) }],
        );
        let Host { link, download, .. } = &run.hosts[0];
        let download = link.time_for(download.segments * BLOCK_BYTES).div_duration_f64(run.now);
        let (cost, share) = (run.cost(), run.share(0));
        assert!(cost <= 1.2 && share.min(download) >= 0.333, "{cost}, {share}, {download}");
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn random_loss_does_not_slow_the_sender() {
    for (kbits, delay, loss_per_million, receivers) in [
        (10_000, STEP, 50_000, 1),
        (100_000, STEP, 50_000, 20),
        (100_000, 10 * MS, 50_000, 4),
        (100_000, STEP, 100_000, 4),
        (100_000, STEP, 200_000, 4),
    ] {
        let link = Link { delay, loss_per_million, queue_bytes: 256 << 10, ..Link::kbits(kbits) };
        let run = Run::complete(20_000, 10 * SECOND, &vec![link; receivers]);
        // The blocks that are sent again use the link too.
        let busy = run.share(0) * run.cost();
        assert!(busy >= 0.7, "{kbits} kbit/s, {delay:?}, {loss_per_million}: {busy}");
        // Parity repairs the different losses of all receivers at once.
        assert!(receivers < 20 || run.cost() <= 1.13, "{}", run.cost());
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn random_loss_at_busy_receivers_does_not_hold_the_window_at_its_minimum() {
    let link = Link {
        busy: 8 * MS,
        pause: 30 * MS,
        loss_per_million: 50_000,
        queue_bytes: 1 << 20,
        ..Link::kbits(100_000)
    };
    let run = Run::complete(30_000, 10 * SECOND, &vec![link; 20]);
    let busy = run.share(0) * run.cost();
    assert!(busy >= 0.5, "{busy}");
}

#[test]
fn a_receiver_that_loses_multicast_gets_unicast_copies() {
    let healthy = Link::kbits(100_000);
    let cut_off = Link { no_multicast: 300 * MS..Duration::MAX, ..healthy.clone() };
    let run = Run::complete(20_000, 3 * SECOND, &[healthy, cut_off]);
    assert!(run.served_at(0).max(run.served_at(1)) < 5 * SECOND && run.cost() < 1.5);
}

#[test]
fn a_deaf_receiver_is_given_up_without_blocking_the_others() {
    let healthy = Link::kbits(100_000);
    let deaf = Link { small_mtu: Duration::ZERO..Duration::MAX, ..healthy.clone() };
    let run = Run::complete(20_000, 10 * SECOND, &[healthy, deaf]);
    assert!(
        run.served_at(0) < 5 * SECOND && run.cost() < 1.5,
        "{:?}, {}",
        run.served_at(0),
        run.cost()
    );
    assert!(matches!(run.sender.receivers[&id(1)].end, Some((_, End::Deaf))));
}

#[test]
fn a_deaf_receiver_that_recovers_within_the_timeout_is_served() {
    let healthy = Link::kbits(100_000);
    let deaf = Link { small_mtu: Duration::ZERO..8 * SECOND, ..healthy.clone() };
    let run = Run::complete(20_000, 10 * SECOND, &[healthy, deaf]);
    assert!(run.served_at(0) < 5 * SECOND && run.served_at(1) < 12 * SECOND);
}

#[test]
fn a_receiver_that_closed_the_transfer_during_an_outage_gets_the_list_again() {
    let link = Link { down: SECOND..14 * SECOND, ..Link::kbits(100_000) };
    let run = Run::complete(20_000, 25 * SECOND, &[link]);
    assert!(run.served_at(0) < 18 * SECOND);
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_receiver_that_was_given_up_returns_while_all_sections_are_in_use() {
    let healthy = Link::kbits(100_000);
    let returning = Link { down: SECOND..14 * SECOND, ..healthy.clone() };
    let run = Run::complete(260_000, 10 * SECOND, &[healthy, returning]);
    assert!(run.served_at(0).max(run.served_at(1)) < 60 * SECOND);
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_rate_limiter_that_drops_is_filled_but_not_flooded() {
    for (kbits, queue_bytes, loss_per_million, blocks) in [
        (1_000, 125_000, 0, 3_000),
        (10_000, 1_250_000, 0, 9_000),
        (10_000, 16 << 10, 0, 9_000),
        (10_000, 64 << 10, 50_000, 9_000),
        (100_000, 128 << 10, 0, 30_000),
    ] {
        let link = Link { is_limiter: true, queue_bytes, loss_per_million, ..Link::kbits(kbits) };
        let run = Run::complete(blocks, 10 * SECOND, &[link, Link::kbits(1_000_000)]);
        let (cost, share) = (run.cost(), run.share(0));
        let most = if loss_per_million == 0 { 1.25 } else { 1.45 };
        assert!(cost <= most && share >= 0.7, "{kbits} kbit/s, {queue_bytes}: {cost}, {share}");
    }
}

#[test]
fn a_receiver_whose_disk_hangs_is_dropped_and_those_that_waited_for_it_are_served() {
    for hangs in [(true, false), (false, true)] {
        let healthy = Link::kbits(100_000);
        let run = Run::complete(2_000, 3 * SECOND, &[healthy.clone(), Link { hangs, ..healthy }]);
        assert!(run.served_at(0) < 5 * SECOND);
        assert!(matches!(run.sender.receivers[&id(1)].end, Some((_, End::Stuck))));
    }
}
