//! Tests of the sender in virtual time, with lost datagrams and with receivers that join late,
//! stall or leave.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use synod_engine::Random;

use super::bits::Bits;
use super::list::Layout;
use super::message::{FromReceiver, FromSender, Offer, Tally, receiver_id};
use super::sender::{End, Sender};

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
    tally: Tally,
    comes_at: Duration,
    goes_at: Duration,
}

struct Trial {
    layout: Layout,
    sender: Sender,
    receivers: BTreeMap<u64, Fake>,
    random: Random,
    loss_per_million: u32,
    now: Duration,
}

impl Trial {
    fn new(seed: u64, receivers: u64, loss_per_million: u32) -> Self {
        let layout = Layout::of(&OFFER).unwrap();
        let fake = || Fake {
            have: Bits::none(layout.end as usize),
            tally: Tally::default(),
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

    fn hear(&mut self, id: u64, said: FromReceiver) {
        if !self.is_lost() {
            self.sender.hear(self.now, ADDRESS, (id, self.receivers[&id].tally), said);
        }
    }

    /// The ids of the receivers that are currently running.
    fn there(&self) -> Vec<u64> {
        let is_there = |it: &Fake| (it.comes_at..it.goes_at).contains(&self.now);
        self.receivers.iter().filter(|(_, it)| is_there(it)).map(|(id, _)| *id).collect()
    }

    /// Runs until the sender is done. Returns the virtual time.
    fn run(&mut self) -> Duration {
        while !self.sender.is_done() {
            assert!(self.now < Duration::from_secs(60), "it takes for ever");
            self.now += MS;
            for id in self.there() {
                if !self.sender.receivers.contains_key(&id) {
                    let (name, room, hears_group) = (id.to_string(), 1_000, true);
                    self.hear(id, FromReceiver::Join { name, room, hears_group });
                }
            }
            for (to, said) in self.sender.say(self.now) {
                for id in self.there() {
                    if to.is_none_or(|to| to == id) && !self.is_lost() {
                        self.receivers.get_mut(&id).unwrap().tally.sent = self.sender.stamp;
                        let answer = self.answer(id, &said);
                        self.hear(id, answer);
                    }
                }
            }
            let blocks = self.sender.take(self.now, 400);
            for id in self.there() {
                for block in &blocks {
                    if !self.is_lost() {
                        let receiver = self.receivers.get_mut(&id).unwrap();
                        receiver.have.put(*block as usize);
                        receiver.tally.sent = self.sender.stamp;
                        receiver.tally.arrived += 1;
                    }
                }
                if !blocks.is_empty() {
                    self.hear(id, FromReceiver::Progress);
                }
            }
        }
        self.now
    }

    fn is_whole(&self, id: u64) -> bool {
        let blocks = self.layout.list as usize + OFFER.blocks as usize;
        self.receivers[&id].have.count() == blocks
    }

    fn answer(&self, id: u64, said: &FromSender) -> FromReceiver {
        match said {
            FromSender::Ask { section, round } => {
                let blocks = self.layout.blocks_of(*section);
                let range = blocks.start as usize..blocks.end as usize;
                FromReceiver::lack(*section, *round, &self.receivers[&id].have.lacking(range))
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
fn sent(trial: &Trial) -> u64 {
    trial.sender.stamp * 100 / u64::from(OFFER.blocks)
}

#[test]
fn everybody_gets_everything_and_what_several_lack_is_sent_once_for_all() {
    for seed in 0..5 {
        for (loss, most) in [(0, 101), (50_000, 210), (200_000, 400)] {
            let mut trial = Trial::new(seed, 16, loss);
            trial.run();
            assert!((0..16).all(|id| trial.is_whole(folder(id))) && trial.ends() == [true; 16]);
            assert!(sent(&trial) <= most, "{} at {loss}, seed {seed}", sent(&trial));
        }
    }
}

#[test]
fn who_comes_late_or_has_a_part_gets_just_the_rest() {
    let mut trial = Trial::new(1, 2, 0);
    let list = trial.layout.first as usize;
    let first = trial.receivers.get_mut(&0).unwrap();
    (0..15_000).for_each(|block| {
        first.have.put(list + block);
    });
    trial.receivers.get_mut(&folder(1)).unwrap().comes_at = 5 * MS;
    trial.run();
    assert!(trial.is_whole(0) && trial.is_whole(folder(1)));
    assert!(sent(&trial) <= 126, "{}", sent(&trial));
}

#[test]
fn who_goes_is_given_up_and_holds_nobody_up_for_long() {
    let mut trial = Trial::new(1, 3, 50_000);
    trial.receivers.get_mut(&folder(2)).unwrap().goes_at = 10 * MS;
    let took = trial.run();
    assert_eq!((trial.ends(), took.as_secs()), (vec![true, true, false], 5));
    let done = trial.sender.receivers[&0].end.as_ref().unwrap().0;
    assert!(done < Duration::from_secs(1), "{done:?}");
}

#[test]
fn a_restarted_receiver_takes_the_place_of_its_predecessor() {
    let mut trial = Trial::new(1, 2, 0);
    let mut restarted = trial.receivers.remove(&folder(1)).unwrap();
    restarted.comes_at = 500 * MS;
    trial.receivers.get_mut(&folder(0)).unwrap().goes_at = 10 * MS;
    let id = receiver_id(0, u64::MAX);
    trial.receivers.insert(id, restarted);
    trial.run();
    assert!(trial.is_whole(id));
    assert_eq!(trial.ends(), [true]);
}

#[test]
fn a_stalled_receiver_whose_next_message_is_a_join_gets_the_rest() {
    let mut trial = Trial::new(1, 2, 0);
    trial.receivers.get_mut(&folder(1)).unwrap().goes_at = 10 * MS;
    trial.run();
    assert_eq!(trial.ends(), [true, false]);
    trial.receivers.get_mut(&folder(1)).unwrap().goes_at = Duration::MAX;
    trial.hear(folder(1), FromReceiver::Join { name: "1".into(), room: 1_000, hears_group: true });
    trial.run();
    assert_eq!(trial.ends(), [true, true]);
}
