//! `synod cast`: one sender, some receivers, and a network that loses.

use std::fs::{File, Permissions};
use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use serde_json::Value;
use synod_cast_server::KeyFile;
use tempfile::TempDir;

use crate::cluster::{Ran, run, synod, three_ports, until};
use crate::{preload, signals};

/// A folder, and a group that no other test uses.
struct Place {
    dir: TempDir,
    group: String,
}

impl Place {
    fn new() -> Self {
        let group = format!("239.255.77.71:{}", three_ports());
        Self { dir: tempfile::tempdir().unwrap(), group }
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = synod(self.dir.path());
        command.arg("cast").args(words).args(["--group", &self.group, "--json"]);
        command
    }

    fn receive(&self, words: &[&str]) -> Child {
        let mut command = self.command(&[&["receive"], words].concat());
        command.stdout(Stdio::null()).spawn().unwrap()
    }

    /// A receiver that the group does not reach.
    fn receive_apart(&self, words: &[&str]) -> Child {
        let elsewhere = self.group.replace(".71:", ".73:");
        let mut command = synod(self.dir.path());
        command.args(["cast", "receive", "--group", &elsewhere, "--json"]).args(words);
        command.stdout(Stdio::null()).spawn().unwrap()
    }

    fn write(&self, name: &str, bytes: usize) -> Vec<u8> {
        let mut random = synod_engine::Random::new(bytes as u64);
        let content: Vec<u8> = std::iter::repeat_with(|| random.bits() as u8).take(bytes).collect();
        std::fs::write(self.dir.path().join(name), &content).unwrap();
        content
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        std::fs::read(self.dir.path().join(path)).ok()
    }
}

/// The sender's summary.
fn summary(ran: &Ran) -> Value {
    serde_json::from_str(ran.out.lines().next_back().unwrap_or_default()).unwrap()
}

fn names(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

/// Number of blocks that a receiver has recorded in its bitmap.
fn noted_blocks(dir: &Path) -> Option<u32> {
    let mut entries = std::fs::read_dir(dir).ok()?.flatten();
    let note = entries.find(|it| it.file_name().to_string_lossy().ends_with(".have"))?;
    let note = std::fs::read(note.path()).ok()?;
    let (_, _, bits) = synod_codec::frame::exactly(&note)?;
    Some(bits.iter().map(|byte| byte.count_ones()).sum())
}

/// A proxy to a receiver that passes only the first two megabytes of blocks, and all short
/// datagrams.
fn narrow_way(receiver: SocketAddr) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    // The thread ends with the test process.
    std::thread::spawn(move || {
        let (mut bytes, mut sender, mut passed) = ([0; 2_000], receiver, 0);
        while let Ok((length, from)) = socket.recv_from(&mut bytes) {
            // Send errors are ignored, since the recipient may be dead.
            if from == receiver {
                socket.send_to(&bytes[..length], sender).ok();
            } else if length < 1_000 || passed < 2_000_000 {
                (sender, passed) = (from, passed + length);
                socket.send_to(&bytes[..length], receiver).ok();
            }
        }
    });
    address
}

#[test]
#[ignore = "ci: starts real processes"]
fn three_receivers_get_every_file_whole_though_a_fifth_is_lost() {
    let place = Place::new();
    let contents = [("empty", 0), ("small", 7), ("big", 3_000_000)]
        .map(|(name, bytes)| (name, place.write(name, bytes)));
    let receivers =
        ["a", "b", "c"].map(|dir| place.receive(&[dir, "--once", "--drop-rate", "0.2"]));
    let ran = run(&mut place.command(&["send", "empty", "small", "big", "--receivers", "3"]));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    for (dir, mut receiver) in ["a", "b", "c"].into_iter().zip(receivers) {
        assert_eq!(receiver.wait().unwrap().code(), Some(0));
        for (name, content) in &contents {
            assert!(place.read(&format!("{dir}/{name}")).as_ref() == Some(content), "{dir}/{name}");
        }
        assert_eq!(names(&place.dir.path().join(dir)), 3, "nothing else is left");
    }
    let summary = summary(&ran);
    let served = summary["receivers"].as_array().unwrap();
    assert!(served.len() == 3 && served.iter().all(|it| it["whole"] == true), "{summary}");
    assert!(served.iter().all(|it| it["lost_bytes"].as_u64() > Some(300_000)), "{summary}");
}

#[tokio::test]
async fn a_receiver_that_was_killed_gets_the_rest_when_it_comes_back() {
    let place = Place::new();
    let content = place.write("big", 20_000_000);
    let listen = format!("127.0.0.1:{}", three_ports());
    let mut first = place.receive_apart(&["a", "--listen", &listen]);
    let way = narrow_way(listen.parse().unwrap()).to_string();
    let mut sender = place.command(&["send", "big", "--to", &way, "--patience", "5"]);
    let sender = sender.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let folder = place.dir.path().join("a");
    until("200 kB are noted", async || noted_blocks(&folder).filter(|blocks| *blocks >= 170)).await;
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(place.read("a/big").is_none(), "it is not whole");
    let ran = Ran::of(sender.wait_with_output().unwrap());
    assert_eq!((ran.code, &summary(&ran)["receivers"][0]["whole"]), (Some(3), &false.into()));

    let mut second = place.receive_apart(&["a", "--once", "--listen", &listen]);
    let ran = run(&mut place.command(&["send", "big", "--to", &listen]));
    assert_eq!((ran.code, second.wait().unwrap().code()), (Some(0), Some(0)), "{ran:?}");
    assert!(place.read("a/big") == Some(content));
    // Data that a busy receiver drops is sent twice.
    let summary = summary(&ran);
    let [sent, lost] = [&summary["sent_bytes"], &summary["receivers"][0]["lost_bytes"]]
        .map(|bytes| bytes.as_u64().unwrap());
    assert!(sent < 19_900_000 + lost, "what was there is not sent again: {summary}");
}

/// Interrupts a transfer of `big` into the folder `a` by killing the receiver. Returns the sender, which still runs, and
/// the address that the receiver listened at.
async fn interrupt_transfer(place: &Place) -> (Child, String) {
    let listen = format!("127.0.0.1:{}", three_ports());
    let mut receiver = place.receive_apart(&["a", "--listen", &listen]);
    let way = narrow_way(listen.parse().unwrap()).to_string();
    let mut sender = place.command(&["send", "big", "--to", &way, "--patience", "60"]);
    let sender = sender.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let folder = place.dir.path().join("a");
    until("some blocks are noted", async || noted_blocks(&folder)).await;
    receiver.kill().unwrap();
    receiver.wait().unwrap();
    (sender, listen)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_send_succeeds_when_a_receiver_restarts_during_it() {
    let place = Place::new();
    let content = place.write("big", 3_000_000);
    let (sender, _) = interrupt_transfer(&place).await;
    let mut restarted = place.receive(&["a", "--once"]);
    let ran = Ran::of(sender.wait_with_output().unwrap());
    assert_eq!(restarted.wait().unwrap().code(), Some(0));
    assert!(place.read("a/big") == Some(content));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(summary(&ran)["receivers"].as_array().unwrap().len(), 1, "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_part_of_an_older_version_is_removed_when_the_file_arrives() {
    let place = Place::new();
    place.write("big", 3_000_000);
    let (mut sender, listen) = interrupt_transfer(&place).await;
    sender.kill().unwrap();
    sender.wait().unwrap();
    place.write("big", 1_000);
    let mut receiver = place.receive_apart(&["a", "--once", "--listen", &listen]);
    let ran = run(&mut place.command(&["send", "big", "--to", &listen]));
    assert_eq!((ran.code, receiver.wait().unwrap().code()), (Some(0), Some(0)), "{ran:?}");
    assert_eq!(names(&place.dir.path().join("a")), 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_single_receive_that_is_stopped_without_the_files_fails() {
    let place = Place::new();
    for (words, code) in [(&["a", "--once"][..], 3), (&["b"], 0)] {
        let mut receiver = place.receive(words);
        // The receiver creates its folder after it has installed its signal handlers.
        let folder = place.dir.path().join(words[0]);
        until("the receiver runs", async || folder.exists().then_some(())).await;
        signals::send(Pid::from_child(&receiver), Signal::TERM).unwrap();
        assert_eq!(receiver.wait().unwrap().code(), Some(code), "{words:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_named_receiver_that_never_answers_fails_the_send() {
    let (place, port) = (Place::new(), three_ports());
    place.write("file", 10);
    // The unnamed receiver has the same port number as the named one.
    let mut receiver = place.receive(&["a", "--once", "--listen", &format!("127.0.0.1:{port}")]);
    let to = format!("127.0.0.3:{port}");
    let ran = run(&mut place.command(&["send", "file", "--to", &to, "--wait", "3"]));
    receiver.kill().unwrap();
    receiver.wait().unwrap();
    assert!(ran.code == Some(3) && ran.out.contains("never answered"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_receiver_that_answers_after_another_has_finished_is_served() {
    let place = Place::new();
    place.write("file", 10);
    let mut receivers = ["a", "b"].map(|dir| place.receive(&[dir]));
    assert_eq!(run(&mut place.command(&["send", "file", "--receivers", "2"])).code, Some(0));
    let slow = Pid::from_child(&receivers[1]);
    let mut rounds = Vec::new();
    // The sender searches for one second. A busy machine can keep the receiver away for longer.
    until("the slow receiver is served", async || {
        let name = format!("next{}", rounds.len());
        place.write(&name, 10);
        signals::send(slow, Signal::STOP).unwrap();
        let began = Instant::now();
        let mut sender = place.command(&["send", &name]).stdout(Stdio::null()).spawn().unwrap();
        until("the first receiver has the file", async || place.read(&format!("a/{name}"))).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        signals::send(slow, Signal::CONT).unwrap();
        rounds.push((sender.wait().unwrap().code(), began.elapsed()));
        place.read(&format!("b/{name}"))
    })
    .await;
    for receiver in &mut receivers {
        receiver.kill().unwrap();
        receiver.wait().unwrap();
    }
    for (code, time) in rounds {
        assert!(code == Some(0) && time >= Duration::from_secs(1), "{code:?} after {time:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn receivers_that_no_multicast_reaches_are_named() {
    let (place, port) = (Place::new(), three_ports());
    let content = place.write("file", 100_000);
    let listen = format!("127.0.0.1:{port}");
    let mut receiver = place.receive_apart(&["a", "--once", "--listen", &listen]);
    let ran = run(&mut place.command(&["send", "file", "--to", &listen]));
    assert_eq!((ran.code, receiver.wait().unwrap().code()), (Some(0), Some(0)), "{ran:?}");
    assert!(place.read("a/file") == Some(content));
}

#[test]
#[ignore = "ci: needs more loopback addresses than 127.0.0.1"]
fn a_named_receiver_may_answer_from_another_of_its_addresses() {
    let (place, port) = (Place::new(), three_ports());
    place.write("file", 10);
    let listen = format!("0.0.0.0:{port}");
    let mut receiver = place.receive_apart(&["a", "--once", "--insecure", "--listen", &listen]);
    let ran = run(&mut place.command(&["send", "file", "--to", &format!("127.0.0.3:{port}")]));
    assert_eq!((ran.code, receiver.wait().unwrap().code()), (Some(0), Some(0)), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_folder_arrives_with_permissions_and_times_from_a_fixed_port() {
    let (place, port) = (Place::new(), three_ports().to_string());
    let path = |name: &str| place.dir.path().join(name);
    std::fs::create_dir_all(path("top/empty")).unwrap();
    let content = place.write("top/secret", 100_000);
    std::fs::set_permissions(path("top/secret"), Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("secret", path("top/link")).unwrap();

    let mut receiver = place.command(&["receive", "a", "--once"]);
    let receiver = receiver.stdout(Stdio::piped()).spawn().unwrap();
    let words = ["send", "top", "--receivers", "1", "--port", &port, "--rate", "100mbit"];
    let sent = run(&mut place.command(&words));
    let received = Ran::of(receiver.wait_with_output().unwrap());
    assert_eq!((sent.code, received.code), (Some(0), Some(0)), "{sent:?} {received:?}");
    assert!(received.out.contains(&format!("127.0.0.1:{port}")), "{received:?}");
    assert!(place.read("a/top/link") == Some(content));
    for name in ["top", "top/empty", "top/secret", "top/link"] {
        let [original, copy] = [name, &format!("a/{name}")].map(|name| {
            let metadata = path(name).symlink_metadata().unwrap();
            (metadata.mode(), metadata.modified().unwrap())
        });
        assert_eq!(original, copy, "{name}");
    }
}

/// A receiver that writes a stream to a pipe.
fn receive_stream(place: &Place) -> Child {
    let mut command = synod(place.dir.path());
    command.args(["cast", "receive", "-", "--group", &place.group]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

#[test]
#[ignore = "ci: starts real processes"]
fn standard_input_arrives_at_standard_output() {
    let place = Place::new();
    let content = place.write("image", 3_000_000);
    let receiver = receive_stream(&place);
    let mut sender = place.command(&["send", "-", "--receivers", "1"]);
    sender.stdin(File::open(place.dir.path().join("image")).unwrap()).stdout(Stdio::null());
    let mut sender = sender.spawn().unwrap();
    let received = receiver.wait_with_output().unwrap();
    assert_eq!((sender.wait().unwrap().code(), received.status.code()), (Some(0), Some(0)));
    assert!(received.stdout == content);

    let ran = run(&mut place.command(&["receive", "-"]));
    assert!(ran.code == Some(2) && ran.out.is_empty() && ran.err.contains("--json"), "{ran:?}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_stream_whose_sender_is_terminated_fails_at_both_ends() {
    let place = Place::new();
    let mut receiver = receive_stream(&place);
    let mut sender = place.command(&["send", "-", "--receivers", "1"]);
    let mut sender = sender.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut input = sender.stdin.take().unwrap();
    input.write_all(b"begin").unwrap();
    receiver.stdout.as_mut().unwrap().read_exact(&mut [0; 5]).unwrap();
    signals::send(Pid::from_child(&sender), Signal::TERM).unwrap();
    let ran = Ran::of(receiver.wait_with_output().unwrap());
    assert_eq!((sender.wait().unwrap().code(), ran.code), (Some(3), Some(3)), "{ran:?}");
    assert!(ran.err.contains("the stream is incomplete"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_wrong_key_is_named_on_both_sides_and_the_right_one_works() {
    let place = Place::new();
    let content = place.write("file", 100_000);
    for name in ["right", "wrong"] {
        KeyFile::create(place.dir.path().join(name)).unwrap();
    }
    let mut receiver = place.command(&["receive", "a", "--once", "--key-file", "right"]);
    let receiver = receiver.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    until("the sender names the cause", async || {
        let ran = run(&mut place.command(&["send", "file", "--key-file", "wrong", "--wait", "1"]));
        assert_eq!(ran.code, Some(5), "{ran:?}");
        ran.out.contains("uses another key").then_some(())
    })
    .await;

    let sent =
        run(&mut place.command(&["send", "file", "--key-file", "right", "--receivers", "1"]));
    let received = Ran::of(receiver.wait_with_output().unwrap());
    assert_eq!((sent.code, received.code), (Some(0), Some(0)), "{sent:?}");
    assert!(received.err.contains("uses another key"), "{received:?}");
    assert!(place.read("a/file") == Some(content));
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_cannot_be_sent_or_received_is_named() {
    let place = Place::new();
    place.write("file", 10);
    let fails = |words: &[&str], code, what: &str| {
        let ran = run(&mut place.command(words));
        assert!(ran.code == Some(code) && ran.out.contains(what), "{words:?}: {ran:?}");
    };
    fails(&["send", "file", "--wait", "0"], 5, "0 receivers were found");
    fails(&["send", "nothing"], 2, "nothing cannot be sent");
    fails(&["send", "/dev/null"], 2, "synod cast send - < /dev/null");
    fails(&["send", "-", "file"], 2, "cannot be sent together with files");
    fails(&["send", "-", "--preserve"], 2, "cannot be combined with permissions");
    fails(&["send", "-", "--one-way", "--rate", "1M"], 2, "cannot be combined with a one-way");
    fails(&["send", "file", "--rate", "10MB"], 2, "expected bits per second");
    fails(&["send", "file", "--rate", "9.9kbit"], 2, "from 10kbit");
    fails(&["send", "file", "--key-file", "nothing"], 2, "the key file nothing");
    let _socket = UnixListener::bind(place.dir.path().join("socket")).unwrap();
    fails(&["send", "."], 2, "socket cannot be sent: it is a socket");
    fails(&["send", "file", "./file"], 2, "two of the files are called file");
    fails(&["receive", "file"], 6, "cannot be written to");
    fails(&["receive", "a", "--drop-rate", "1"], 2, "less than 1");
    fails(&["receive", "a", "--via", "::1"], 2, "must both be IPv4 or both IPv6");
    let mut command = synod(place.dir.path());
    let ran = run(command.args(["cast", "receive", "a", "--group", "127.0.0.1:9"]));
    assert!(ran.code == Some(2) && ran.err.contains("not a multicast address"), "{ran:?}");
    let holder = UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap().to_string();
    fails(&["receive", "a", "--listen", &taken], 7, "cannot be used");
    let port = holder.local_addr().unwrap().port().to_string();
    fails(&["send", "file", "--port", &port], 7, "cannot be used");
    drop(holder);
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_file_that_has_not_reached_the_disk_replaces_nothing_and_fails_the_send() {
    let place = Place::new();
    let library = preload::compile(place.dir.path(), preload::FAILING_SYNCS);
    std::fs::create_dir(place.dir.path().join("inbox")).unwrap();
    let old = place.write("inbox/file", 5);
    let new = place.write("file", 7);

    for (flags, is_sent, expected) in [(&[][..], false, old), (&["--no-sync"], true, new)] {
        let mut receive = place.command(&["receive", "inbox", "--once"]);
        receive.args(flags).env("LD_PRELOAD", &library).stdout(Stdio::null());
        let mut receiver = receive.spawn().unwrap();
        let ran = run(&mut place.command(&["send", "file", "--receivers", "1"]));
        assert_eq!(receiver.wait().unwrap().success(), is_sent);
        assert_eq!(ran.code == Some(0), is_sent, "{ran:?}");
        assert_eq!(place.read("inbox/file"), Some(expected));
    }
}
