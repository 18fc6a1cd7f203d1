//! Transfers with a group key.

use std::cell::RefCell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use synod_key::KeyFile;
use synod_runtime::udp::MAX_DATAGRAM_BYTES;
use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::{join, select};

use super::streams::Captured;
use super::{free_address, in_time, network, outcome, receiving, sending, until};
use crate::files::{
    Error, OneWay, ReceiveOptions, Receiving, SendOptions, Sending, receive, receive_stream, send,
    send_stream,
};

const SECRET: &[u8] = b"the secret text ";

fn send_options(key: Option<&KeyFile>) -> SendOptions {
    SendOptions { key: key.cloned(), ..SendOptions::default() }
}

fn receive_options(key: Option<&KeyFile>) -> ReceiveOptions {
    ReceiveOptions { key: key.cloned(), ..ReceiveOptions::default() }
}

/// A folder with a key and a file, and the settings for sending that file to `inbox` in the folder.
fn prepare() -> (TempDir, KeyFile, Sending, Receiving) {
    let (dir, place) = (tempfile::tempdir().unwrap(), network());
    let key = KeyFile::create(dir.path().join("key")).unwrap();
    std::fs::write(dir.path().join("file"), SECRET.repeat(1_000)).unwrap();
    let sender = Sending { files: vec![dir.path().join("file")], ..sending(place, 1) };
    let receiver = receiving(place, "a", &dir.path().join("inbox"));
    (dir, key, sender, receiver)
}

/// Passes datagrams between a sender and `receiver`, and records those for the receiver.
async fn relay(socket: &UdpSocket, receiver: SocketAddr, recording: &RefCell<Vec<Vec<u8>>>) {
    let (mut buffer, mut sender) = ([0; 2_000], receiver);
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        assert!(length <= MAX_DATAGRAM_BYTES);
        if from != receiver {
            sender = from;
            recording.borrow_mut().push(buffer[..length].to_vec());
        }
        let to = if from == receiver { sender } else { receiver };
        socket.send_to(&buffer[..length], to).await.unwrap();
    }
}

/// Records a transfer and replays it to a restarted receiver. Returns whether the recording shows
/// the file's text, and whether the replay created the file.
async fn record_and_replay(has_key: bool) -> (bool, bool) {
    let (_dir, key, mut sender, mut receiver) = prepare();
    let key = has_key.then_some(&key);
    let (socket, listen) = (UdpSocket::bind(free_address()).await.unwrap(), free_address());
    (sender.to, sender.place) = (vec![socket.local_addr().unwrap()], network());
    receiver.listen = Some(listen);
    let (for_sender, for_receiver) = (send_options(key), receive_options(key));

    let recording = RefCell::default();
    let transfer = async {
        let sent = send(&sender, &for_sender, in_time(), drop);
        join!(sent, receive(&receiver, &for_receiver, in_time(), drop)).0
    };
    select! {
        sent = transfer => assert_eq!(outcome(&sent.unwrap(), "a"), Ok(())),
        () = relay(&socket, listen, &recording) => {}
    }
    let (recording, copy) = (recording.take(), receiver.dir.join("file"));
    assert_eq!(std::fs::read(&copy).unwrap(), SECRET.repeat(1_000));
    std::fs::remove_file(&copy).unwrap();

    // Without a key, the replay goes on until it has worked, however busy the machine is.
    let replay = async {
        for _ in 0..if has_key { 20 } else { 3_000 } {
            for datagram in &recording {
                socket.send_to(datagram, listen).await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let mut events = 0;
    receive(&receiver, &for_receiver, replay, |_| events += 1).await.unwrap();
    let is_readable = recording.concat().windows(SECRET.len()).any(|window| window == SECRET);
    assert_eq!(events > 0, copy.exists());
    (is_readable, copy.exists())
}

#[tokio::test]
async fn a_key_hides_the_data_and_makes_a_recording_useless() {
    assert_eq!(record_and_replay(true).await, (false, false));
    assert_eq!(record_and_replay(false).await, (true, true));
}

#[tokio::test]
async fn a_wrong_or_missing_key_is_named_and_nothing_arrives() {
    let (dir, key, mut sender, receiver) = prepare();
    let other = KeyFile::create(dir.path().join("other")).unwrap();
    sender.wait = Duration::from_millis(300);
    for (for_sender, for_receiver, why) in [
        (Some(&key), Some(&other), "uses another key"),
        (Some(&key), None, "uses no key"),
        (None, Some(&key), "this process has none"),
    ] {
        // On a busy machine, the refusal may come after the sender's short wait.
        let refused = async {
            loop {
                match send(&sender, &send_options(for_sender), in_time(), drop).await {
                    Err(Error::Nobody { refused: None, .. }) => {}
                    result => return result.unwrap_err().to_string(),
                }
            }
        };
        let options = receive_options(for_receiver);
        select! {
            message = refused => assert!(message.contains(why), "{message}"),
            _ = receive(&receiver, &options, in_time(), |event| panic!("{event:?}")) => panic!(),
        }
    }
}

#[tokio::test]
async fn a_silent_receiver_takes_a_transfer_with_a_key() {
    let (_dir, key, mut sender, receiver) = prepare();
    sender.receivers = 0;
    let for_sender = SendOptions {
        rate_bits_per_second: Some(10_000_000),
        one_way: Some(OneWay::default()),
        ..send_options(Some(&key))
    };
    let for_receiver = ReceiveOptions { is_silent: true, ..receive_options(Some(&key)) };
    // The receiver is polled first, so it listens before the sender begins.
    let (received, sent) = join!(
        receive(&receiver, &for_receiver, in_time(), drop),
        send(&sender, &for_sender, in_time(), drop),
    );
    assert!(received.is_ok() && sent.is_ok());
    assert_eq!(std::fs::read(receiver.dir.join("file")).unwrap(), SECRET.repeat(1_000));
}

#[tokio::test]
async fn a_stream_continues_while_its_key_is_rotated() {
    let (dir, place, output) = (tempfile::tempdir().unwrap(), network(), Captured::default());
    let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
    let first_key = KeyFile::create(&first).unwrap();
    std::fs::copy(&first, &second).unwrap();
    let second_key = KeyFile::open(&second).unwrap();
    let original = first_key.fingerprints();

    let (input, mut typed) = io::pipe().unwrap();
    let rotate = async {
        for step in 1..=3 {
            // Data flows while the sender is one step ahead of the receiver.
            let rotated = KeyFile::rotate(&first).unwrap().fingerprints();
            until(|| first_key.fingerprints() == rotated).await;
            typed.write_all(b"x").unwrap();
            until(|| output.bytes().len() == step).await;
            std::fs::copy(&first, &second).unwrap();
            until(|| second_key.fingerprints() == rotated).await;
        }
        drop(typed);
    };
    let (sender, receiver) = (sending(place, 1), receiving(place, "a", Path::new("")));
    let for_sender = send_options(Some(&first_key));
    let for_receiver = receive_options(Some(&second_key));
    let (sent, received, ()) = join!(
        send_stream(&sender, &for_sender, input, in_time(), drop),
        receive_stream(&receiver, &for_receiver, output.clone(), in_time(), drop),
        rotate,
    );
    assert_eq!((outcome(&sent.unwrap(), "a"), received.unwrap()), (Ok(()), 3));
    assert!(second_key.fingerprints().len() == 1 && second_key.fingerprints() != original);
}
