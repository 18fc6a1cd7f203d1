//! Tests of chats with several members in one process, over real sockets with injected faults.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_key::KeyFile;
use synod_multicast::Order;
use synod_runtime::udp::{MAX_DATAGRAM_BYTES, Socket};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{Chat, Report, Shown};
use crate::group::{Config, Faults, JoinOptions};

/// A timeout far above the normal duration of any step.
const TIMEOUT: Duration = Duration::from_secs(60);

const LOSSY: Faults = Faults { delay: Duration::from_millis(50), drop_per_million: 300_000 };

/// A chat member and the lines delivered to it.
struct Process {
    lines: Option<mpsc::Sender<&'static str>>,
    shown: Arc<Mutex<Vec<String>>>,
    here: Arc<Mutex<usize>>,
    end: JoinHandle<Report>,
}

impl Process {
    fn start(mut chat: Chat) -> Self {
        let (lines, mut typed) = mpsc::channel(64);
        let (shown, here) = (Arc::<Mutex<Vec<String>>>::default(), Arc::new(Mutex::new(1)));
        let (shows, is_here) = (Arc::clone(&shown), Arc::clone(&here));
        let end = tokio::spawn(async move {
            let mut has_more = true;
            loop {
                tokio::select! {
                    line = typed.recv(), if has_more && chat.has_room() => match line {
                        Some(line) => chat.send_line(line),
                        None => {
                            has_more = false;
                            chat.leave();
                        }
                    },
                    event = chat.next() => match event.unwrap() {
                        Some(Shown::Line { by, text }) => shows.lock().unwrap().push(format!("{by} {text}")),
                        Some(_) => *is_here.lock().unwrap() = chat.here().count(),
                        None => return chat.report(),
                    },
                }
            }
        });
        Self { lines: Some(lines), shown, here, end }
    }

    async fn send_line(&self, line: &'static str) {
        self.lines.as_ref().unwrap().send(line).await.unwrap();
    }

    fn shown(&self) -> Vec<String> {
        self.shown.lock().unwrap().clone()
    }

    async fn shows(&self, count: usize) -> Vec<String> {
        until(|| self.shown().len() >= count).await;
        self.shown()
    }

    async fn leave(mut self) -> Report {
        self.lines = None;
        self.end.await.unwrap()
    }
}

async fn until(is_so: impl Fn() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < end, "timed out");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Free addresses on a random loopback IP, where no other test takes them before the members do.
fn free_hosts<const N: usize>() -> [String; N] {
    let [a, b, ..] = synod_io::random::u64().to_le_bytes();
    let ip = if cfg!(target_os = "linux") { [127, a, b, 2] } else { [127, 0, 0, 1] };
    let sockets = [(); N].map(|()| UdpSocket::bind(SocketAddr::from((ip, 0))).unwrap());
    sockets.map(|socket| socket.local_addr().unwrap().to_string())
}

/// Starts three members and waits until they have found each other.
async fn three(order: Order, faults: Faults) -> [Process; 3] {
    let hosts = free_hosts::<3>();
    let all = [0, 1, 2].map(|member| {
        let config = Config { faults, ..Config::new(member, hosts.clone()) };
        // On a busy machine a thread waits long for its turn.
        let config = Config { silence: Duration::from_secs(3), ..config };
        Process::start(Chat::join(order, config, &JoinOptions::default()).unwrap())
    });
    until(|| all.iter().all(|process| *process.here.lock().unwrap() == 3)).await;
    all
}

#[tokio::test]
async fn all_are_shown_one_order_over_a_bad_network_and_go_on_without_the_sequencer() {
    let [first, second, third] = three(Order::Total, LOSSY).await;
    for line in ["a", "b", "c"] {
        for process in [&first, &second, &third] {
            process.send_line(line).await;
        }
    }
    let order = first.shows(9).await;
    assert_eq!((second.shows(9).await, third.shows(9).await), (order.clone(), order));
    // Crash the sequencer.
    first.end.abort();
    second.send_line("who is left?").await;
    third.send_line("we are").await;
    assert_eq!(second.shows(11).await, third.shows(11).await);
    for report in [second.leave().await, third.leave().await] {
        assert!(report.broken.is_none() && report.sent == 4 && report.delivered >= 11, "{report}");
        assert!(report.counts.lost > 0, "{report}");
    }
}

#[tokio::test]
async fn causal_order_delivers_a_question_before_its_answer() {
    let all = three(Order::Causal, LOSSY).await;
    for (at, line) in ["question", "answer", "thanks"].into_iter().enumerate() {
        all[at].send_line(line).await;
        all[(at + 1) % 3].shows(at + 1).await;
    }
    for process in &all {
        assert_eq!(process.shows(3).await, ["0 question", "1 answer", "2 thanks"]);
    }
    let [first, ..] = all;
    assert_eq!(first.leave().await.broken, None);
}

#[tokio::test]
async fn a_line_does_not_wait_until_the_last_one_is_shown() {
    let [host] = free_hosts();
    let mut chat =
        Chat::join(Order::Total, Config::new(0, [host]), &JoinOptions::default()).unwrap();
    for line in ["a", "b", "c"] {
        chat.send_line(line);
        assert!(chat.has_room(), "after {line}");
    }
    assert_eq!(chat.report().sent, 3);
}

#[tokio::test]
async fn a_fast_sender_waits_and_loses_nothing() {
    let [first, second, third] = three(Order::Fifo, Faults::default()).await;
    for _ in 0..20_000 {
        first.send_line("line").await;
    }
    assert_eq!([second.shows(20_000).await.len(), third.shows(20_000).await.len()], [20_000; 2]);
    assert_eq!(first.leave().await.broken, None);
}

#[tokio::test]
async fn a_process_without_faults_tolerates_the_faults_of_another() {
    let hosts = free_hosts::<2>();
    let lossy = Faults { delay: Duration::ZERO, drop_per_million: 700_000 };
    let [mut clean, _lossy] = [(0, Faults::default()), (1, lossy)].map(|(member, faults)| {
        let silence = Duration::from_millis(80);
        let config = Config { faults, silence, ..Config::new(member, hosts.clone()) };
        Chat::join(Order::Total, config, &JoinOptions::default()).unwrap()
    });
    assert_eq!(clean.next().await.unwrap(), Some(Shown::Changed { came: vec![1], went: vec![] }));
    let change = tokio::time::timeout(Duration::from_millis(1_500), clean.next()).await;
    assert!(change.is_err(), "{change:?}");
}

#[tokio::test]
async fn two_chats_with_one_multicast_address_ignore_each_other() {
    let hosts = free_hosts::<5>();
    let port = hosts[4].parse::<SocketAddr>().unwrap().port();
    let multicast = Some(([239, 255, 77, 72], port).into());
    let mut chats = Vec::new();
    for hosts in [&hosts[..2], &hosts[2..4]] {
        let pair = [0, 1].map(|member| {
            let config = Config { multicast, silence: TIMEOUT, ..Config::new(member, hosts) };
            Process::start(Chat::join(Order::Total, config, &JoinOptions::default()).unwrap())
        });
        until(|| pair.iter().all(|process| *process.here.lock().unwrap() == 2)).await;
        chats.push(pair);
    }

    for (pair, line) in chats.iter().zip(["first", "second"]) {
        pair[0].send_line(line).await;
        assert_eq!(pair[1].shows(1).await, [format!("0 {line}")]);
    }
    // Each process sends several multicast probes in this time.
    tokio::time::sleep(Duration::from_millis(500)).await;
    for process in chats.into_iter().flatten() {
        assert_eq!(process.leave().await.delivered, 1);
    }
}

/// A process of a chat between `hosts`, with the key in this file.
fn with_key(config: Config, key: Option<&std::path::Path>) -> Chat {
    let key = key.map(|path| KeyFile::open(path).or_else(|_| KeyFile::create(path)).unwrap());
    let config = Config { silence: Duration::from_secs(3), ..config };
    Chat::join(Order::Total, config, &JoinOptions { key }).unwrap()
}

#[tokio::test]
async fn a_key_hides_the_lines_and_datagrams_keep_their_size_limit() {
    let dir = tempfile::tempdir().unwrap();
    let line: &str = "a secret line ".repeat(300).leak();
    for key in [Some(dir.path().join("key")), None] {
        let hosts = free_hosts::<3>();
        let own: SocketAddr = hosts[0].parse().unwrap();
        let group = SocketAddr::from(([239, 255, 77, 9], own.port()));
        let mut listener = Socket::join(group, own.ip()).unwrap();
        let all = [0, 1, 2].map(|member| {
            let config = Config { multicast: Some(group), ..Config::new(member, hosts.clone()) };
            Process::start(with_key(config, key.as_deref()))
        });
        until(|| all.iter().all(|process| *process.here.lock().unwrap() == 3)).await;

        // Lines go by unicast until the members have found that multicast works.
        let mut recording: Vec<Vec<u8>> = Vec::new();
        while recording.iter().all(|datagram| datagram.len() < 1_000) {
            let count = all[1].shown().len() + 1;
            assert!(count < 2_000, "no line goes by multicast");
            all[0].send_line(line).await;
            assert_eq!(all[1].shows(count).await[count - 1], format!("0 {line}"));
            while listener.receive(|_, all| recording.extend(all.map(<[u8]>::to_vec))).unwrap() {}
        }
        assert!(recording.iter().all(|datagram| datagram.len() <= MAX_DATAGRAM_BYTES));
        let is_readable = recording.concat().windows(6).any(|window| window == b"secret");
        assert_eq!(is_readable, key.is_none());
    }
}

#[tokio::test]
async fn a_wrong_or_missing_key_is_named_on_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let (key, other) = (dir.path().join("key"), dir.path().join("other"));
    for (second_key, reasons) in
        [(Some(&*other), ["uses another key"; 2]), (None, ["uses no key", "this process has none"])]
    {
        let hosts = free_hosts::<2>();
        let first = with_key(Config::new(0, hosts.clone()), Some(&key));
        let both = [first, with_key(Config::new(1, hosts), second_key)];
        until(|| both.iter().all(|chat| chat.key_mismatch().is_some())).await;
        for (chat, reason) in both.iter().zip(reasons) {
            assert!(chat.key_mismatch().unwrap().to_string().contains(reason));
            assert_eq!(chat.report().counts.received, 0);
        }
    }
}
