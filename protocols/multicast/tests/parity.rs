//! Parity packets: when they are sent, and what they save.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, Random};
use synod_multicast::{Message, Order};

use crate::cluster::{Cluster, Fate, Group as _};

/// Five members with a timeout long enough for a lossy network.
fn five(parity_above_percent: u8) -> Cluster {
    Cluster::new(5, |config| {
        config.parity_above_percent = parity_above_percent;
        config.silent_heartbeats = 50;
    })
}

fn lose(cluster: &mut Cluster, percent: u32) {
    let mut random = Random::new(7);
    cluster.network(
        move |_, _, _| if random.chance(percent * 10_000) { Fate::Lost } else { Fate::Arrives },
    );
}

/// The first member sends 2,000 packets of different lengths, which all must deliver as they were.
fn talk(cluster: &mut Cluster) {
    let texts: Vec<_> = (0..2000).map(|at| format!("{at:04}").repeat(150 + at % 97)).collect();
    for burst in texts.chunks(10) {
        cluster.cast(1, Order::Fifo, &burst.iter().map(String::as_str).collect::<Vec<_>>());
        cluster.run(10);
    }
    cluster.run(1000);
    let expected: Vec<_> = texts.iter().map(|text| format!("n1: {text}")).collect();
    assert!((2..=5).all(|id| cluster.delivered(id) == expected));
}

#[test]
fn where_loss_is_high_parity_saves_half_of_the_repairs() {
    for percent in [5, 20] {
        let [without, with] = [100, 3].map(|above_percent| {
            let mut cluster = five(above_percent);
            lose(&mut cluster, percent);
            talk(&mut cluster);
            let repairs: u64 = (1..=5).map(|id| cluster.engine(id).counts().repairs).sum();
            let parities = cluster.engine(1).counts().parities;
            println!("{percent} % loss: {parities} parity packets, {repairs} packets sent again");
            repairs
        });
        assert!(with * 2 < without, "at {percent} %: {with} beside {without}");
    }
}

#[test]
fn parity_begins_with_loss_and_ends_with_it_though_packets_still_overtake_each_other() {
    let mut cluster = five(3);
    let parities = |cluster: &mut Cluster| {
        let before = cluster.engine(1).counts().parities;
        talk(cluster);
        cluster.engine(1).counts().parities - before
    };
    assert_eq!(parities(&mut cluster), 0);
    lose(&mut cluster, 20);
    assert!(parities(&mut cluster) > 500);
    let mut random = Random::new(8);
    cluster.network(move |_, _, _| {
        Fate::Late(random.duration(Duration::ZERO, Duration::from_micros(100)))
    });
    parities(&mut cluster);
    assert_eq!(parities(&mut cluster), 0);
}

#[test]
fn invalid_parity_delivers_nothing() {
    let mut cluster = five(3);
    let view = cluster.engine(1).view().id;
    for (first, more) in [(0, 0), (1, 0), (1, 255), (u64::MAX, 255)] {
        for sum in [&[][..], &[1], &[0; 40], &[0xff; 40]] {
            cluster.receive(
                2,
                1,
                vec![Message::Parity { view, first, more, sum: Bytes::from_static(sum) }],
            );
        }
    }
    cluster.cast(1, Order::Fifo, &["hello"]);
    cluster.run(10);
    assert_eq!(cluster.delivered(2), ["n1: hello"]);
}
