//! Parity packets: when they are sent, and what they save.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, Random};
use synod_multicast::{Message, Order};

use crate::table::{Fate, Table};

/// Five members with a timeout long enough for a lossy network.
fn five(parity_above_percent: u8) -> Table {
    Table::new(5, |config| {
        config.parity_above_percent = parity_above_percent;
        config.silent_heartbeats = 50;
    })
}

fn lose(table: &mut Table, percent: u32) {
    let mut random = Random::new(7);
    table.network(
        move |_, _, _| if random.chance(percent * 10_000) { Fate::Lost } else { Fate::Arrives },
    );
}

/// The first member sends 2,000 packets of different lengths, which all must deliver as they were.
fn talk(table: &mut Table) {
    let texts: Vec<_> = (0..2000).map(|at| format!("{at:04}").repeat(150 + at % 97)).collect();
    for burst in texts.chunks(10) {
        table.cast(1, Order::Fifo, &burst.iter().map(String::as_str).collect::<Vec<_>>());
        table.run(10);
    }
    table.run(1000);
    let said: Vec<_> = texts.iter().map(|text| format!("n1: {text}")).collect();
    assert!((2..=5).all(|id| table.heard(id) == said));
}

#[test]
fn where_loss_is_high_parity_saves_half_of_the_repairs() {
    for percent in [5, 20] {
        let [without, with] = [100, 3].map(|above_percent| {
            let mut table = five(above_percent);
            lose(&mut table, percent);
            talk(&mut table);
            let repairs: u64 = (1..=5).map(|id| table.engine(id).counts().repairs).sum();
            let parities = table.engine(1).counts().parities;
            println!("{percent} % loss: {parities} parity packets, {repairs} packets sent again");
            repairs
        });
        assert!(with * 2 < without, "at {percent} %: {with} beside {without}");
    }
}

#[test]
fn parity_begins_with_loss_and_ends_with_it_though_packets_still_overtake_each_other() {
    let mut table = five(3);
    let parities = |table: &mut Table| {
        let before = table.engine(1).counts().parities;
        talk(table);
        table.engine(1).counts().parities - before
    };
    assert_eq!(parities(&mut table), 0);
    lose(&mut table, 20);
    assert!(parities(&mut table) > 500);
    let mut random = Random::new(8);
    table.network(move |_, _, _| {
        Fate::Late(random.duration(Duration::ZERO, Duration::from_micros(100)))
    });
    parities(&mut table);
    assert_eq!(parities(&mut table), 0);
}

#[test]
fn parity_that_makes_no_sense_delivers_nothing() {
    let mut table = five(3);
    let view = table.engine(1).view().id;
    for (first, more) in [(0, 0), (1, 0), (1, 255), (u64::MAX, 255)] {
        for sum in [&[][..], &[1], &[0; 40], &[0xff; 40]] {
            table.hear(
                2,
                1,
                vec![Message::Parity { view, first, more, sum: Bytes::from_static(sum) }],
            );
        }
    }
    table.cast(1, Order::Fifo, &["hello"]);
    table.run(10);
    assert_eq!(table.heard(2), ["n1: hello"]);
}
