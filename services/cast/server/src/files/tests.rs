//! Tests of the sender in virtual time, with lost datagrams and with receivers that join late,
//! stall or leave. The receivers ask for no parity.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::Random;

use super::bits::Bits;
use super::list::Layout;
use super::message::{BlockCounts, FromReceiver, FromSender, Offer, receiver_id};
use super::parity::Piece;
use super::recipient::End;
use super::sender::Sender;

const MS: Duration = Duration::from_millis(1);
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
const OFFER: Offer =
    Offer { list_bytes: 5_000, list_checksum: 0, blocks: 20_000, block_bytes: 1_000 };

/// The id of the first process that receives into this folder.
fn folder(number: u64) -> u64 {
    receiver_id(number, 0)
}

/// A simulated receiver.
struct Fake {
    have: Bits,
    counts: BlockCounts,
    comes_at: Duration,
    goes_at: Duration,
}

struct Simulation {
    layout: Layout,
    sender: Sender,
    receivers: BTreeMap<u64, Fake>,
    random: Random,
    loss_per_million: u32,
    now: Duration,
}

impl Simulation {
    fn new(seed: u64, receivers: u64, loss_per_million: u32) -> Self {
        let layout = Layout::of(&OFFER).unwrap();
        let fake = || Fake {
            have: Bits::none(layout.end as usize),
            counts: BlockCounts::default(),
            comes_at: Duration::ZERO,
            goes_at: Duration::MAX,
        };
        Self {
            layout,
            sender: Sender::new(layout, Duration::from_secs(5), true),
            receivers: (0..receivers).map(|id| (folder(id), fake())).collect(),
            random: Random::new(seed),
            loss_per_million,
            now: Duration::ZERO,
        }
    }

    fn is_lost(&mut self) -> bool {
        self.random.chance(self.loss_per_million)
    }

    fn deliver(&mut self, id: u64, content: FromReceiver) {
        if !self.is_lost() {
            self.sender.on_message(self.now, ADDRESS, id, self.receivers[&id].counts, content);
        }
    }

    /// The ids of the receivers that are currently running.
    fn there(&self) -> Vec<u64> {
        let is_there = |fake: &Fake| (fake.comes_at..fake.goes_at).contains(&self.now);
        self.receivers.iter().filter(|(_, fake)| is_there(fake)).map(|(id, _)| *id).collect()
    }

    /// Runs until the sender is done. Returns the virtual time.
    fn run(&mut self) -> Duration {
        while !self.sender.is_done() {
            assert!(self.now < Duration::from_secs(60), "the transfer does not finish");
            self.now += MS;
            for id in self.there() {
                if !self.sender.receivers.contains_key(&id) {
                    let (name, room, gets_multicast) = (id.to_string(), 1_000, true);
                    self.deliver(id, FromReceiver::Join { name, room, gets_multicast });
                }
            }
            for (to, content) in self.sender.due_messages(self.now) {
                for id in self.there() {
                    if to.is_none_or(|to| to == id) && !self.is_lost() {
                        self.receivers.get_mut(&id).unwrap().counts.sent = self.sender.stamp;
                        let answer = self.answer(id, &content);
                        self.deliver(id, answer);
                    }
                }
            }
            let blocks = self.sender.take(self.now, 400);
            for id in self.there() {
                for piece in &blocks {
                    let Piece::Block(block) = piece else {
                        panic!("these receivers decode no parity")
                    };
                    if !self.is_lost() {
                        let receiver = self.receivers.get_mut(&id).unwrap();
                        receiver.have.put(*block as usize);
                        receiver.counts.sent = self.sender.stamp;
                        receiver.counts.arrived += 1;
                    }
                }
                if !blocks.is_empty() {
                    self.deliver(id, FromReceiver::Progress);
                }
            }
        }
        self.now
    }

    fn is_whole(&self, id: u64) -> bool {
        let blocks = self.layout.list as usize + OFFER.blocks as usize;
        self.receivers[&id].have.count() == blocks
    }

    fn answer(&self, id: u64, content: &FromSender) -> FromReceiver {
        match content {
            FromSender::Query { section, round } => {
                let blocks = self.layout.blocks_of(*section);
                let range = blocks.start as usize..blocks.end as usize;
                let missing = self.receivers[&id].have.lacking(range).to_report();
                FromReceiver::Needs { section: *section, round: *round, missing, needs: Vec::new() }
            }
            _ if self.is_whole(id) => {
                FromReceiver::Done { whole: 1, failed: 0, why: String::new() }
            }
            _ => FromReceiver::Progress,
        }
    }

    fn ends(&self) -> Vec<bool> {
        let is_done = |end: &Option<(Duration, End)>| matches!(end, Some((_, End::Done { .. })));
        self.sender.receivers.values().map(|receiver| is_done(&receiver.end)).collect()
    }
}

/// The average number of transmissions per block, in hundredths.
fn sent(simulation: &Simulation) -> u64 {
    simulation.sender.stamp * 100 / u64::from(OFFER.blocks)
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn all_receivers_finish_and_share_retransmissions() {
    for seed in 0..5 {
        for (loss, most) in [(0, 101), (50_000, 210), (200_000, 400)] {
            let mut simulation = Simulation::new(seed, 16, loss);
            simulation.run();
            assert!(
                (0..16).all(|id| simulation.is_whole(folder(id)))
                    && simulation.ends() == [true; 16]
            );
            assert!(sent(&simulation) <= most, "{} at {loss}, seed {seed}", sent(&simulation));
        }
    }
}

#[test]
fn late_and_resuming_receivers_get_only_missing_blocks() {
    let mut simulation = Simulation::new(1, 2, 0);
    let list = simulation.layout.first as usize;
    let first = simulation.receivers.get_mut(&0).unwrap();
    (0..15_000).for_each(|block| {
        first.have.put(list + block);
    });
    simulation.receivers.get_mut(&folder(1)).unwrap().comes_at = 5 * MS;
    simulation.run();
    assert!(simulation.is_whole(0) && simulation.is_whole(folder(1)));
    assert!(sent(&simulation) <= 126, "{}", sent(&simulation));
}

#[test]
fn a_vanished_receiver_times_out_without_delaying_the_others() {
    let mut simulation = Simulation::new(1, 3, 50_000);
    simulation.receivers.get_mut(&folder(2)).unwrap().goes_at = 10 * MS;
    let took = simulation.run();
    assert_eq!((simulation.ends(), took.as_secs()), (vec![true, true, false], 5));
    let done = simulation.sender.receivers[&0].end.as_ref().unwrap().0;
    assert!(done < Duration::from_secs(1), "{done:?}");
}

#[test]
fn a_restarted_receiver_takes_the_place_of_its_predecessor() {
    let mut simulation = Simulation::new(1, 2, 0);
    let mut restarted = simulation.receivers.remove(&folder(1)).unwrap();
    restarted.comes_at = 500 * MS;
    simulation.receivers.get_mut(&folder(0)).unwrap().goes_at = 10 * MS;
    let id = receiver_id(0, u64::MAX);
    simulation.receivers.insert(id, restarted);
    simulation.run();
    assert!(simulation.is_whole(id));
    assert_eq!(simulation.ends(), [true]);
}

#[test]
fn a_stalled_receiver_whose_next_message_is_a_join_gets_the_rest() {
    let mut simulation = Simulation::new(1, 2, 0);
    simulation.receivers.get_mut(&folder(1)).unwrap().goes_at = 10 * MS;
    simulation.run();
    assert_eq!(simulation.ends(), [true, false]);
    simulation.receivers.get_mut(&folder(1)).unwrap().goes_at = Duration::MAX;
    simulation.deliver(
        folder(1),
        FromReceiver::Join { name: "1".into(), room: 1_000, gets_multicast: true },
    );
    simulation.run();
    assert_eq!(simulation.ends(), [true, true]);
}

/// A sender with a stall timeout of 1 s, and one receiver that has joined.
fn with_stall_timeout() -> (Sender, impl Fn(&mut Sender, Duration, FromReceiver)) {
    let mut sender = Sender::new(Layout::of(&OFFER).unwrap(), Duration::from_secs(10), true);
    sender.stall_timeout = Some(1_000 * MS);
    let reply = |sender: &mut Sender, now, content| {
        sender.on_message(now, ADDRESS, folder(0), BlockCounts::default(), content);
        sender.due_messages(now);
    };
    let join = FromReceiver::Join { name: String::new(), room: 100_000, gets_multicast: true };
    reply(&mut sender, Duration::ZERO, join);
    (sender, reply)
}

#[test]
fn an_outage_does_not_count_towards_the_stall_timeout() {
    let (mut sender, reply) = with_stall_timeout();
    let receiver = sender.receivers.get_mut(&folder(0)).unwrap();
    receiver.has = Bits::all(receiver.has.bound());

    // The sender waits for the result during 0.6 s, and again after an outage of 1.5 s.
    for ms in [100, 700, 2_200, 2_500] {
        reply(&mut sender, ms * MS, FromReceiver::Progress);
        assert_eq!(sender.receivers[&folder(0)].end, None, "after {ms} ms");
    }
    reply(&mut sender, 2_700 * MS, FromReceiver::Progress);
    assert_eq!(sender.receivers[&folder(0)].end, Some((2_700 * MS, End::Stuck)));
}

#[test]
fn a_receiver_that_waits_for_the_file_list_is_not_stuck() {
    let (mut sender, reply) = with_stall_timeout();
    sender.take(MS, usize::MAX);
    reply(&mut sender, MS, FromReceiver::Progress);
    let needs =
        FromReceiver::Needs { section: 0, round: 0, missing: Vec::new(), needs: Vec::new() };
    reply(&mut sender, MS, needs);
    sender.take(MS, usize::MAX);

    // Like a receiver that joins late, it lacks the list while files are queried.
    let receiver = sender.receivers.get_mut(&folder(0)).unwrap();
    assert!(receiver.has.has(0));
    receiver.has = Bits::none(receiver.has.bound());
    for step in 1..30 {
        reply(&mut sender, step * 100 * MS, FromReceiver::Progress);
    }
    assert_eq!(sender.receivers[&folder(0)].end, None);
}
