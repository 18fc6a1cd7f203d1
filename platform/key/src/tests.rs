//! Guards that exchange datagrams in memory, and key files as people save them.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use crate::{Guard, KeyFile, OVERHEAD_BYTES, Role};

const SECOND: Duration = Duration::from_secs(1);

struct Peer {
    address: SocketAddr,
    guard: Guard,
    delivered: Vec<String>,
}

impl Peer {
    fn new(number: u8, key: Option<&KeyFile>) -> Self {
        let guard = Guard::new(key.cloned(), "test");
        Self { address: ([10, 0, 0, number], 1).into(), guard, delivered: Vec::new() }
    }

    fn seal(&mut self, to: SocketAddr, text: &str, now: Instant) -> Vec<u8> {
        let mut out = Vec::new();
        self.guard.seal(to, text.as_bytes(), &mut out, now);
        out
    }

    fn receive(&mut self, source: SocketAddr, datagram: &[u8], now: Instant) {
        let mut unparsed = Vec::new();
        self.guard.open(source, datagram, now, |_, plain| match str::from_utf8(plain) {
            Ok(text) => self.delivered.push(text.into()),
            Err(_) => unparsed = plain.to_vec(),
        });
        self.guard.explain(source, &unparsed, now);
    }
}

/// Passes replies on until there are none. Returns them, as an eavesdropper would record them.
fn settle(peers: &mut [&mut Peer], now: Instant) -> Vec<Vec<u8>> {
    let mut recorded = Vec::new();
    while let Some((source, (to, reply))) =
        peers.iter_mut().find_map(|peer| Some((peer.address, peer.guard.take_reply()?)))
    {
        if let Some(peer) = peers.iter_mut().find(|peer| peer.address == to) {
            peer.receive(source, &reply, now);
        }
        recorded.push(reply);
    }
    recorded
}

/// Sends a text, and returns everything that was on the wire.
fn send(from: &mut Peer, to: &mut Peer, text: &str, now: Instant) -> Vec<Vec<u8>> {
    let datagram = from.seal(to.address, text, now);
    to.receive(from.address, &datagram, now);
    [vec![datagram], settle(&mut [from, to], now)].concat()
}

fn new_key() -> (tempfile::TempDir, KeyFile) {
    let folder = tempfile::tempdir().unwrap();
    let key = KeyFile::create(folder.path().join("key")).unwrap();
    (folder, key)
}

fn pair(key: &KeyFile) -> (Peer, Peer, Instant) {
    (Peer::new(1, Some(key)), Peer::new(2, Some(key)), Instant::now() + SECOND)
}

#[test]
fn the_first_datagram_arrives_encrypted_and_once() {
    let (_folder, key) = new_key();
    let (mut sender, mut receiver, now) = pair(&key);
    let wire = send(&mut sender, &mut receiver, "a secret", now);
    assert_eq!(wire[0].len(), 8 + OVERHEAD_BYTES);
    assert!(!wire[0].windows(6).any(|bytes| bytes == b"secret"));

    wire.iter().for_each(|datagram| receiver.receive(sender.address, datagram, now));
    assert_eq!(send(&mut sender, &mut receiver, "second", now).len(), 1);
    assert_eq!(receiver.delivered, ["a secret", "second"]);
}

#[test]
fn every_changed_or_missing_byte_is_detected() {
    let (_folder, key) = new_key();
    let (mut sender, mut receiver, now) = pair(&key);
    send(&mut sender, &mut receiver, "first", now);
    let datagram = sender.seal(receiver.address, "second", now);
    for index in 0..datagram.len() {
        let mut changed = datagram.clone();
        changed[index] ^= 2;
        receiver.receive(sender.address, &changed, now);
        receiver.receive(sender.address, &datagram[..index], now);
        settle(&mut [&mut sender, &mut receiver], now);
    }
    assert_eq!(receiver.delivered, ["first"]);
    receiver.receive(sender.address, &datagram, now);
    assert_eq!(receiver.delivered, ["first", "second"]);
}

#[test]
fn a_recording_has_no_effect_on_a_restarted_receiver() {
    let (_folder, key) = new_key();
    let (mut sender, mut receiver, now) = pair(&key);
    let wire = send(&mut sender, &mut receiver, "old", now);

    // The sender's clock shows a second more, of which the new receiver has run for half.
    let mut restarted = Peer::new(2, Some(&key));
    let own_time = Instant::now() + SECOND / 2;
    wire.iter().for_each(|datagram| restarted.receive(sender.address, datagram, own_time));
    let new = sender.seal(restarted.address, "new", now + SECOND);
    restarted.receive(sender.address, &new, own_time);
    settle(&mut [&mut sender, &mut restarted], now + SECOND);

    wire.iter().for_each(|datagram| restarted.receive(sender.address, datagram, own_time));
    assert_eq!(restarted.delivered, ["new"]);
}

#[test]
fn a_recording_has_no_effect_after_the_session_is_forgotten() {
    let (_folder, key) = new_key();
    let (mut sender, mut receiver, now) = pair(&key);
    let wire = send(&mut sender, &mut receiver, "old", now);
    // Lost datagrams keep the session alive at the sender alone.
    for minutes in 1..=5 {
        sender.seal(receiver.address, "lost", now + 60 * minutes * SECOND);
    }
    let later = now + 310 * SECOND;
    wire.iter().for_each(|datagram| receiver.receive(sender.address, datagram, later));
    assert_eq!(settle(&mut [&mut sender, &mut receiver], later).len(), 2);
    send(&mut sender, &mut receiver, "new", later);
    assert_eq!(receiver.delivered, ["old", "new"]);
}

#[test]
fn a_datagram_is_valid_only_for_its_destination_and_protocol() {
    let (_folder, key) = new_key();
    let (mut sender, mut receiver, now) = pair(&key);
    let mut third = Peer::new(3, Some(&key));
    let wire = send(&mut sender, &mut receiver, "for the second", now);
    wire.iter().for_each(|datagram| third.receive(sender.address, datagram, now));
    settle(&mut [&mut sender, &mut receiver, &mut third], now);
    assert!(third.delivered.is_empty());

    third.guard = Guard::new(Some(key), "other");
    send(&mut sender, &mut third, "for another protocol", now);
    assert!(third.delivered.is_empty());
}

#[test]
fn a_multicast_reaches_all_and_a_lost_challenge_is_repeated() {
    let (_folder, key) = new_key();
    let (mut sender, mut second, now) = pair(&key);
    let mut third = Peer::new(3, Some(&key));
    let group = ([239, 0, 0, 1], 1).into();
    for (text, now) in [("one", now), ("two", now + SECOND)] {
        let datagram = sender.seal(group, text, now);
        second.receive(sender.address, &datagram, now);
        third.receive(sender.address, &datagram, now);
        if text == "one" {
            third.guard.take_reply().unwrap();
        }
        settle(&mut [&mut sender, &mut second, &mut third], now);
    }
    assert_eq!(second.delivered, ["one", "two"]);
    assert_eq!(third.delivered, ["one", "two"]);
}

#[test]
fn a_silent_receiver_needs_a_beacon_from_after_its_start() {
    let (_folder, key) = new_key();
    let silent =
        || Peer { guard: Guard::new(Some(key.clone()), "test").silent(), ..Peer::new(2, None) };
    let (mut sender, _, now) = pair(&key);
    let mut receiver = silent();
    let to = receiver.address;
    let wire = [
        sender.seal(to, "early", now),
        sender.guard.beacon(to, now).unwrap(),
        sender.seal(to, "data", now),
    ];
    wire.iter().chain(&wire).for_each(|datagram| receiver.receive(sender.address, datagram, now));
    assert_eq!(receiver.delivered, ["data"]);
    assert!(receiver.guard.take_reply().is_none());

    std::thread::sleep(Duration::from_millis(1));
    let mut restarted = silent();
    wire.iter().for_each(|datagram| restarted.receive(sender.address, datagram, now));
    assert!(restarted.delivered.is_empty());
}

#[test]
fn a_silent_receiver_that_started_a_day_ahead_accepts_beacons_after_the_correction() {
    let (_folder, key) = new_key();
    let (mut sender, _, now) = pair(&key);
    let mut receiver = Peer { guard: Guard::new(Some(key), "test").silent(), ..Peer::new(2, None) };
    receiver.guard.started_us += 86_400_000_000;
    let to = receiver.address;

    // Beacons repeat, and one that is sent at the very start may be refused.
    while receiver.delivered.is_empty() && now.elapsed() < Duration::from_secs(10) {
        let at = Instant::now();
        for datagram in sender.guard.beacon(to, at).into_iter().chain([sender.seal(to, "data", at)])
        {
            receiver.receive(sender.address, &datagram, at);
        }
    }
    assert_eq!(receiver.delivered, ["data"]);
}

#[test]
fn both_sides_learn_of_a_wrong_or_missing_key() {
    let (_folder, key) = new_key();
    let (_other_folder, other) = new_key();
    let cases = [
        (Some(&key), Some(&other), "uses another key", "uses another key"),
        (Some(&key), None, "uses no key", "this process has none"),
        (None, Some(&key), "this process has none", "uses no key"),
    ];
    for (sender_key, receiver_key, at_sender, at_receiver) in cases {
        let mut sender = Peer::new(1, sender_key);
        let mut receiver = Peer::new(2, receiver_key);
        assert_eq!(send(&mut sender, &mut receiver, "hello", Instant::now()).len(), 2);
        assert!(receiver.delivered.is_empty());
        assert!(sender.guard.mismatch().unwrap().to_string().contains(at_sender));
        assert!(receiver.guard.mismatch().unwrap().to_string().contains(at_receiver));
    }
}

#[test]
fn a_rotation_loses_nothing_and_locks_out_the_old_key() {
    let (folder, key) = new_key();
    let [first, second, stale] = ["key", "second", "stale"].map(|name| folder.path().join(name));
    fs::copy(&first, &second).unwrap();
    fs::copy(&first, &stale).unwrap();
    let mut one = Peer::new(1, Some(&key));
    let mut two = Peer::new(2, Some(&KeyFile::open(&second).unwrap()));
    let mut removed = Peer::new(3, Some(&KeyFile::open(&stale).unwrap()));
    let mut now = Instant::now() + SECOND;
    send(&mut removed, &mut one, "before", now);

    for step in 0..6 {
        if step % 2 == 0 {
            KeyFile::rotate(&first).unwrap();
        } else {
            fs::copy(&first, &second).unwrap();
        }
        now += 2 * SECOND;
        send(&mut one, &mut two, "there", now);
        send(&mut two, &mut one, "back", now);
    }
    assert_eq!((one.delivered.len(), two.delivered.len()), (7, 6));
    assert_eq!(one.guard.mismatch(), None);

    send(&mut removed, &mut one, "after", now);
    assert_eq!(one.delivered.len(), 7);

    // A damaged file leaves the last keys in use.
    fs::write(&first, "").unwrap();
    send(&mut one, &mut two, "still", now + 2 * SECOND);
    assert_eq!(two.delivered.len(), 7);
}

#[test]
fn a_key_file_is_private_and_keeps_its_mode() {
    let (folder, key) = new_key();
    let path = folder.path().join("key");
    let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(), 0o600);
    assert!(KeyFile::create(&path).is_err());

    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    let rotated = KeyFile::rotate(&path).unwrap().fingerprints();
    assert_eq!((&rotated[0], rotated[1].0, mode()), (&key.fingerprints()[0], Role::Next, 0o640));
}

#[test]
fn key_files_are_read_as_people_save_them() {
    const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    let folder = tempfile::tempdir().unwrap();
    let open = |text: String| {
        let path = folder.path().join("key");
        fs::write(&path, text).unwrap();
        KeyFile::open(path).map(|key| key.fingerprints()).map_err(|error| error.to_string())
    };
    let bare = open(KEY.into());
    assert!(bare.is_ok());
    assert_eq!(open(format!("\u{feff}# ours\r\n\r\n  Active\t{KEY} \r\n")), bare);

    let faults = [
        (String::new(), "no active key"),
        (format!("next {KEY}"), "no active key"),
        (format!("{KEY}\n{KEY}"), "line 2 is one key too many"),
        (format!("old {KEY}"), "does not begin with"),
        (KEY[4..].into(), "not a key of 32 bytes"),
        ("#".repeat(70_000), "more than 65536 bytes"),
    ];
    for (text, fault) in faults {
        let message = open(text).unwrap_err();
        assert!(message.contains(fault) && !message.contains(&KEY[8..20]), "{message}");
    }
}
