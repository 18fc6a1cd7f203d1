//! Fuzzes ZooKeeper's requests and its files. An even first byte selects requests.
//!
//! Each part of the input is a frame, and must survive another encoding. A server runs the frames,
//! and a second one must reach the same state from the log. For files, the parts are a snapshot,
//! the records of a log, and that log's unframed end. They get valid checksums. Every state must
//! survive synod's own snapshot.
#![no_main]

use std::fs;

use adler2::adler32_slice;
use libfuzzer_sys::fuzz_target;
use synod_fuzz::{heap, input};
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{
    Acl, Config, Create, Handshake, Mode, Op, Request, Server, State, WatchLists,
};
use synod_zookeeper_server::files::{Directory, write_snapshot};

const REQUESTS: u8 = 0;
const FILES: u8 = 1;
const LENGTH_BYTES: usize = 4;
/// The size of a snapshot's checksum, and of the slash after it.
const SEAL_BYTES: usize = 13;

fuzz_target!(init: input::write_seeds(seeds), |bytes: &[u8]| {
    let Some((&first, rest)) = bytes.split_first() else { return };
    let parts = input::parts(rest);
    heap::within(16 << 20, || {
        if first % 2 == REQUESTS {
            parts.iter().for_each(|frame| check_encoding(frame));
            check_state(&serve(&parts));
        } else if let Some(state) = read_files(&parts) {
            check_state(&state);
        }
    });
});

fn check_encoding(frame: &[u8]) {
    if let Ok(handshake) = Handshake::read(frame) {
        let mut encoded = Vec::new();
        handshake.write(&mut encoded);
        assert_eq!(Handshake::read(&encoded[LENGTH_BYTES..]), Ok(handshake));
    }
    if let Some(request) = decode(frame) {
        let encoded = encode(&request);
        assert_eq!(decode(&encoded).as_ref(), Some(&request));
    }
}

fn decode(frame: &[u8]) -> Option<Request<'_>> {
    let (_, op, mut body) = Op::split(frame);
    Request::read(op.ok()?, &mut body).ok()
}

fn encode(request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.write(1, &mut frame);
    frame.split_off(LENGTH_BYTES)
}

/// Sends the frames in one session, and returns the resulting state.
fn serve(frames: &[&[u8]]) -> State {
    let mut server = Server::new(Config::default());
    let mut follower = Server::new(Config::default());
    server.set_mode(Mode::Serving);
    let handshake = Handshake { timeout_ms: 10_000, ..Handshake::default() };
    let id = server.connect(handshake, [7; 16], Vec::new());

    let mut index = 0;
    let mut settle = |server: &mut Server| {
        loop {
            let mut output = Vec::new();
            server.poll(id, &mut output);
            let proposals = server.take_effects().proposals;
            if output.is_empty() && proposals.is_empty() {
                break;
            }
            for proposal in proposals {
                index += 1;
                server.apply(index, &proposal.command);
                follower.apply(index, &proposal.command);
            }
        }
    };
    settle(&mut server);
    // Several frames at a time, so that writes also form batches.
    for burst in frames.chunks(3) {
        burst.iter().for_each(|frame| server.receive(id, frame));
        settle(&mut server);
    }
    assert_eq!(server.state(), follower.state());
    server.state().clone()
}

fn read_files(parts: &[&[u8]]) -> Option<State> {
    let [nodes, records @ .., end] = parts else { return None };
    let mut snapshot = nodes.to_vec();
    snapshot.long(adler32_slice(nodes).into()).text("/");
    let mut log: Vec<u8> = Vec::new();
    log.raw(b"ZKLG").int(2).long(0);
    for record in records {
        log.long(adler32_slice(record).into()).bytes(record).raw(b"B");
    }
    log.raw(end);

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("snapshot.0"), snapshot).unwrap();
    fs::write(dir.path().join("log.1"), log).unwrap();
    let (state, _) = Directory::list(dir.path(), None).unwrap().read().ok()?;
    Some(state)
}

fn check_state(state: &State) {
    for (path, node) in state.tree.nodes(None) {
        assert_eq!(state.tree.children(&path).count() as i32, node.stat().num_children, "{path:?}");
    }
    let restored = State::from_pieces(state.pieces()).expect("synod reads its own snapshot");
    assert!(restored.chunks().eq(state.chunks()), "the restored state differs");
}

fn seeds() -> Vec<Vec<u8>> {
    let create = |path: &'static str, flags: i32| Request::create(path, b"count=1", flags);
    let set = || Request::SetData { path: "/a", data: Some(&b"v"[..]), version: -1 };
    let get = || Request::GetData { path: "/a", watch: true };
    let acl = || Acl::for_anyone(Acl::ALL);
    let flags = Create::PERSISTENT_WITH_TTL;
    let timed =
        Create { path: "/t", data: None, acl: acl(), flags, ttl_ms: Some(9), with_stat: true };
    let lists: WatchLists<'_> = std::array::from_fn(|_| vec!["/a"]);
    let requests = [
        create("/a", Create::PERSISTENT),
        create("/zookeeper/quota/a", Create::PERSISTENT),
        create("/zookeeper/quota/a/zookeeper_limits", Create::PERSISTENT),
        create("/zookeeper/quota/a/zookeeper_stats", Create::PERSISTENT),
        create("/a/e", Create::EPHEMERAL_SEQUENTIAL),
        create("/c", Create::CONTAINER),
        Request::Create(timed),
        Request::AddWatch { path: "/a", mode: 1 },
        Request::SetWatches { last_zxid: 0, lists: Box::new(lists) },
        Request::MultiRead(vec![get()]),
        Request::GetChildren { path: "/a", watch: true, with_stat: true },
        Request::Multi(vec![Request::Check { path: "/a", version: 0 }, set()]),
        Request::SetAcl { path: "/a", acl: acl(), version: -1 },
        Request::RemoveWatches { path: "/a", kind: 3 },
        Request::GetEphemerals { prefix: "/" },
        Request::Reconfig { joining: "server.4=d:1:2;3", leaving: "1", members: "", version: -1 },
        Request::Auth { scheme: "digest", secret: b"ann:secret" },
        Request::Delete { path: "/t", version: -1 },
    ];
    let frames: Vec<Vec<u8>> = requests.iter().map(encode).collect();
    let seed = |mode: u8, parts: &[Vec<u8>]| [vec![mode], input::join(parts)].concat();
    let mut seeds = vec![seed(REQUESTS, &frames)];
    seeds.extend(frames.iter().map(|frame| seed(REQUESTS, &[frames[0].clone(), frame.clone()])));

    let served = serve(&Vec::from_iter(frames.iter().map(Vec::as_slice)));
    for state in [State::default(), served] {
        let dir = tempfile::tempdir().unwrap();
        let mut snapshot = fs::read(write_snapshot(&state, dir.path()).unwrap()).unwrap();
        snapshot.truncate(snapshot.len() - SEAL_BYTES);
        let parts = [vec![snapshot], transactions(), vec![vec![0; 16]]].concat();
        let slices = Vec::from_iter(parts.iter().map(Vec::as_slice));
        assert!(read_files(&slices).is_some(), "the seed's files are valid");
        seeds.push(seed(FILES, &parts));
    }
    seeds
}

/// The records of a log from zxid 1 on. The numbers are ZooKeeper's kinds of transactions.
fn transactions() -> Vec<Vec<u8>> {
    let create = |path: &str| {
        let mut body: Vec<u8> = Vec::new();
        Acl::write_list(&Acl::for_anyone(Acl::ALL), body.text(path).bytes(b"v"));
        body
    };
    let empty = Vec::<u8>::new;
    let set = empty().text("/n").bytes(b"w").int(1).clone();
    let mut set_acl = empty();
    Acl::write_list(&Acl::for_anyone(Acl::READ), set_acl.text("/n"));
    let bodies = [
        (-10, empty().int(10_000).clone()),
        (1, create("/n").boolean(false).int(1).clone()),
        (15, create("/n/e").boolean(true).int(1).clone()),
        (19, create("/n/c").int(2).clone()),
        (21, create("/n/t").int(3).long(9).clone()),
        (14, empty().int(1).int(5).bytes(&set).clone()),
        (7, set_acl.int(1).clone()),
        (-11, empty().texts(["/n/e"]).clone()),
        // A digest follows the last one.
        (2, empty().text("/n").int(2).long(0).clone()),
    ];

    let mut records = Vec::new();
    for (zxid, (kind, body)) in (1_i64..).zip(bodies) {
        records.push(empty().long(7).int(1).long(zxid).long(1_000).int(kind).raw(&body).clone());
    }
    records
}
