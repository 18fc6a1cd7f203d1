//! One host with a hand-made picture, seen through its cluster port.
//!
//! The host leads two shards with interleaved slots. Another host, which does not run, leads the
//! third. The keys `a` and `b` are in the two local shards, and `c` is in the third.

mod commands;
mod extremes;
mod lanes;
mod limits;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_election::failover::hosted::{Assignment, Role};
use synod_engine::NodeId;
use synod_redis_core::{Addresses, Map, Picture, Shard, ShardId};
use synod_tls::Connector;
use tokio::sync::watch;

use crate::front::FrontOptions;
use crate::host::{Host, HostOptions};
use crate::limits::Limits;

const MINUTE: Duration = Duration::from_secs(60);

struct Rig {
    host: Arc<Host>,
    address: SocketAddr,
    picture: watch::Sender<Arc<Picture>>,
}

fn picture(address: SocketAddr) -> Picture {
    let (mut map, mut picture) = (Map { version: 1, ..Map::default() }, Picture::new(NodeId(1)));
    for (id, cluster) in [(1, address.to_string()), (2, "[::1]:7002".into())] {
        map.hosts.insert(NodeId(id), Addresses { cluster, ..Addresses::default() });
    }
    for (shard, host) in [(1, NodeId(1)), (2, NodeId(1)), (3, NodeId(2))] {
        let (copies, is_local) = (vec![host], host == picture.me);
        let placement =
            Shard { copies: copies.clone(), founders: copies.clone(), home: Some(host) };
        map.shards.insert(ShardId(shard), placement);
        let assignment = Assignment {
            shard,
            serial: 1,
            epoch: 1,
            primary: Some(host),
            role: if is_local { Role::Primary } else { Role::None },
            lease: is_local.then(|| crate::clock::now() + 60 * MINUTE),
            copies,
            ..Assignment::default()
        };
        picture.assignments.insert(ShardId(shard), assignment);
    }
    for (slots, shard) in [(0..16384, 1), (3000..6000, 2), (6000..12000, 3)] {
        map.assign(slots, ShardId(shard));
    }
    Picture { map: Arc::new(map), ..picture }
}

impl Rig {
    fn start() -> Self {
        Self::with(Limits::default(), 100)
    }

    fn with(limits: Limits, max_connections: usize) -> Self {
        Self::with_ports(limits, max_connections, 2, Vec::new())
    }

    fn with_ports(
        limits: Limits,
        max_connections: usize,
        threads: usize,
        plain_listeners: Vec<TcpListener>,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (picture, pictures) = watch::channel(Arc::new(picture(address)));
        let options = HostOptions {
            cluster_listeners: vec![listener],
            plain_listeners,
            front: FrontOptions {
                service: "cache",
                account: synod_runtime::budget::Budget::default().account("cache"),
                http: None,
                security: Arc::default(),
                passwords: <_>::default(),
                threads,
                max_connections,
                limits,
            },
            connector: Connector::current(),
            picture: pictures,
            reports: watch::Sender::default(),
            tunables: <_>::default(),
            splits_transactions: None,
            durable_address: None,
            storage: None,
            replica_timeout_ms: 1,
            script_timeout_ms: 60_000,
        };
        let rig = Self { host: Host::start(options).unwrap(), address, picture };
        let mut client = rig.connect();
        until("the shards are served", || client.ask("FLUSHALL") == "OK");
        rig
    }

    fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address).unwrap())
    }

    /// Changes the assignment of the shard of key `a`.
    fn reassign(&self, change: impl FnOnce(&mut Assignment)) {
        self.picture.send_modify(|picture| {
            change(Arc::make_mut(picture).assignments.get_mut(&ShardId(1)).unwrap());
        });
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.host.stop();
    }
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn new(socket: TcpStream) -> Self {
        socket.set_read_timeout(Some(MINUTE)).unwrap();
        socket.set_write_timeout(Some(MINUTE)).unwrap();
        Self(BufReader::new(socket))
    }

    /// Sends bytes. Returns `false` if the server has closed the connection.
    fn send(&mut self, bytes: impl AsRef<[u8]>) -> bool {
        self.0.get_mut().write_all(bytes.as_ref()).is_ok()
    }

    /// Sends inline commands, which are separated by `;`, at once. Returns their replies likewise.
    fn ask(&mut self, commands: &str) -> String {
        self.send(commands.replace(';', "\r\n") + "\r\n");
        commands.split(';').map(|_| self.receive()).collect::<Vec<_>>().join("; ")
    }

    /// The next reply as text, or `closed`.
    fn receive(&mut self) -> String {
        let mut line = String::new();
        match self.0.read_line(&mut line) {
            Ok(1..) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => panic!("no reply"),
            Ok(0) | Err(_) => return "closed".into(),
        }
        let (kind, rest) = line.trim_end().split_at(1);
        let mut list = |count| (0..count).map(|_| self.receive()).collect::<Vec<_>>().join(" ");
        match (kind, rest.parse::<usize>()) {
            ("*" | "~", Ok(count)) => format!("[{}]", list(count)),
            ("%", Ok(count)) => format!("{{{}}}", list(2 * count)),
            ("$" | "=" | "!", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            ("$" | "*" | "_", Err(_)) => "nil".into(),
            _ => rest.into(),
        }
    }
}

fn request(args: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    synod_redis_client::encode(&mut bytes, args);
    bytes
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + MINUTE;
    while !condition() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Checks all replies that [`Client::ask`] has returned. An expected reply that ends with `...` is
/// the start of an error.
#[track_caller]
fn assert_replies(replies: &str, expected: &str) {
    let is_match = |(reply, expected): (&str, &str)| {
        expected.strip_suffix("...").map_or(reply == expected, |start| reply.starts_with(start))
    };
    let (found, wanted) = (replies.split("; "), expected.split("; "));
    let is_complete = found.clone().count() == wanted.clone().count();
    assert!(is_complete && found.zip(wanted).all(is_match), "{replies:?} is not {expected:?}");
}

/// Checks a part of one long reply, such as an error or a report.
#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}
