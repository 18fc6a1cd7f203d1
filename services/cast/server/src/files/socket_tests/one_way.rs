//! Transfers with parity and a rate limit, and to receivers that send nothing.

use std::time::Duration;

use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::{join, select};

use super::{free_address, in_time, network, outcome, receiving, sending, until};
use crate::files::message::{self, Datagram};
use crate::files::parity::Piece;
use crate::files::{
    Arrival, Error, OneWay, ReceiveOptions, Receiving, SendOptions, Sending, receive, send,
};

/// A folder with files of several lengths, and the settings for sending them.
fn prepare(receivers: usize) -> (TempDir, Sending) {
    let dir = tempfile::tempdir().unwrap();
    let mut sender = sending(network(), receivers);
    for length in [0, 1, 5_000, 400_000_u32] {
        let path = dir.path().join(length.to_string());
        std::fs::write(&path, Vec::from_iter((0..length).map(|at| (at % 251) as u8))).unwrap();
        sender.files.push(path);
    }
    (dir, sender)
}

fn has_all(receiver: &Receiving, sender: &Sending) -> bool {
    sender.files.iter().all(|path| {
        let copy = std::fs::read(receiver.dir.join(path.file_name().unwrap()));
        copy.ok() == Some(std::fs::read(path).unwrap())
    })
}

fn one_way(parity_percent: u32, rounds: u32) -> SendOptions {
    SendOptions {
        rate_bits_per_second: Some(20_000_000),
        one_way: Some(OneWay { parity_percent, rounds, outage: None }),
        ..SendOptions::default()
    }
}

fn silent() -> ReceiveOptions {
    ReceiveOptions { is_silent: true, ..ReceiveOptions::default() }
}

/// Sends one way through a relay that drops every tenth block, and fails if the receiver replies.
/// Returns whether the files arrived, and the receiver's reports of failures and of the end.
async fn send_through_lossy_relay(options: &SendOptions) -> (bool, Vec<Arrival>) {
    let (dir, mut sender) = prepare(0);
    let (socket, listen) = (UdpSocket::bind(free_address()).await.unwrap(), free_address());
    sender.to = vec![socket.local_addr().unwrap()];
    let inbox = dir.path().join("inbox");
    let receiver = Receiving { listen: Some(listen), ..receiving(network(), "a", &inbox) };

    let relay = async {
        let mut buffer = [0; 2_000];
        loop {
            let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
            assert_ne!(from, listen, "a silent receiver sends nothing");
            match message::read(&buffer[..length]) {
                Some(Datagram::Piece { piece: Piece::Block(block), .. }) if block % 10 == 5 => {}
                _ => drop(socket.send_to(&buffer[..length], listen).await),
            }
        }
    };
    let (mut reports, for_receiver) = (Vec::new(), silent());
    let transfer = async {
        let on_event = |event| match event {
            Arrival::Failed { .. } | Arrival::Ended { .. } | Arrival::Broken => reports.push(event),
            _ => {}
        };
        let received = receive(&receiver, &for_receiver, in_time(), on_event);
        join!(biased; received, send(&sender, options, in_time(), drop))
    };
    let (received, sent) = select! {
        ended = transfer => ended,
        () = relay => unreachable!(),
    };
    received.unwrap();
    assert_eq!(sent.unwrap().receivers, [], "the sender knows no result");
    (has_all(&receiver, &sender), reports)
}

#[tokio::test]
async fn a_silent_receiver_restores_lost_blocks_or_reports_its_failure() {
    let ended = Arrival::Ended { whole: 4, failed: 0 };
    assert_eq!(send_through_lossy_relay(&one_way(20, 1)).await, (true, vec![ended]));

    let (has_all, reports) = send_through_lossy_relay(&one_way(0, 1)).await;
    let [missing @ .., Arrival::Ended { whole, failed }, Arrival::Broken] = &reports[..] else {
        panic!("{reports:?}");
    };
    assert_eq!((has_all, whole + failed, *failed), (false, 4, missing.len()));
    assert!(matches!(missing, [.., Arrival::Failed { name, .. }] if name == "400000"));
}

#[tokio::test]
async fn a_receiver_that_starts_late_is_served_by_later_rounds() {
    let (dir, sender) = prepare(0);
    let receiver = receiving(sender.place, "a", &dir.path().join("inbox"));
    let (options, reports) = (one_way(0, u32::MAX), std::cell::Cell::new(0));
    let late = async {
        until(|| reports.get() > 2).await;
        receive(&receiver, &ReceiveOptions::default(), in_time(), drop).await.unwrap();
    };
    let sent = send(&sender, &options, late, |_| reports.set(reports.get() + 1)).await;
    assert!(matches!(sent, Err(Error::Stopped)) && has_all(&receiver, &sender));
}

#[tokio::test]
async fn a_silent_receiver_does_not_answer_an_ordinary_sender() {
    let (dir, mut sender) = prepare(1);
    sender.wait = Duration::from_millis(200);
    let receiver = receiving(sender.place, "a", &dir.path().join("inbox"));
    let for_sender = SendOptions::default();
    let sent = send(&sender, &for_sender, in_time(), drop);
    let sent = receive(&receiver, &silent(), sent, |event| panic!("{event:?}")).await;
    assert!(matches!(sent, Ok(Some(Err(Error::Nobody { found: 0, .. })))));
}

#[tokio::test]
async fn lossy_receivers_get_the_files_no_faster_than_the_rate_limit() {
    let (dir, sender) = prepare(3);
    let [a, b, c] = ["a", "b", "c"].map(|name| Receiving {
        drop_per_million: 100_000,
        ..receiving(sender.place, name, &dir.path().join(name))
    });
    let options = SendOptions { rate_bits_per_second: Some(8_000_000), ..SendOptions::default() };
    let defaults = ReceiveOptions::default();
    let (sent, ..) = join!(
        send(&sender, &options, in_time(), drop),
        receive(&a, &defaults, in_time(), drop),
        receive(&b, &defaults, in_time(), drop),
        receive(&c, &defaults, in_time(), drop),
    );
    let summary = sent.unwrap();
    for receiver in [a, b, c] {
        assert!(outcome(&summary, &receiver.name).is_ok() && has_all(&receiver, &sender));
    }
    assert!(summary.elapsed > Duration::from_micros(summary.bytes), "{summary:?}");
}

#[tokio::test]
async fn options_that_cannot_be_obeyed_are_refused() {
    for (receivers, options, word) in [
        (0, SendOptions { rate_bits_per_second: Some(0), ..SendOptions::default() }, "at least 10"),
        (0, SendOptions { rate_bits_per_second: None, ..one_way(20, 1) }, "needs a rate"),
        (
            0,
            SendOptions { stream_name: Some("a".into()), ..SendOptions::default() },
            "not to files",
        ),
        (0, one_way(101, 1), "parity"),
        (0, one_way(20, 0), "round"),
        (2, one_way(20, 1), "count receivers"),
    ] {
        let sent = send(&sending(network(), receivers), &options, in_time(), drop).await;
        assert!(sent.unwrap_err().to_string().contains(word), "{word}");
    }
}
