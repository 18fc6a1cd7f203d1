//! Tests of a server whose log commits at once. Simulations cover several, and tests of processes compare the
//! answers with ZooKeeper's.

mod expiry;
mod extremes;

use alloc::vec::Vec;

use synod_engine::Random;

use crate::client::{Client, Received};
use crate::jute::Reader;
use crate::{
    Acl, Config, ConnectionId, Create, Error, Failure, Mode, Request, Response, Server, State, Time,
};

struct Bench {
    server: Server,
    index: u64,
    /// Refuses the proposals that would grow the state.
    failure: Option<Failure>,
}

struct Link {
    id: ConnectionId,
    client: Client<()>,
}

impl Bench {
    fn new(cluster: u64, state: State) -> Self {
        let mut server = Server::new(Config {
            cluster,
            first_connection: state.zxid as u64,
            ..Config::default()
        });
        server.install(state);
        server.set_mode(Mode::Serving);
        Self { server, index: 0, failure: None }
    }

    /// Runs a connection until it rests, and returns its output. The log holds `copies` of each command.
    fn settle(&mut self, id: ConnectionId, copies: usize) -> Vec<u8> {
        let mut all = Vec::new();
        loop {
            let mut output = Vec::new();
            self.server.poll(id, &mut output);
            let proposals = self.server.take_effects().proposals;
            if output.is_empty() && proposals.is_empty() {
                return all;
            }
            all.extend(output);
            for proposal in proposals {
                if let Some(failure) = self.failure.filter(|_| proposal.growth_bytes > 0) {
                    self.server.failed(proposal.ticket, failure);
                    continue;
                }
                for _ in 0..copies {
                    self.index += 1;
                    self.server.apply(self.index, &proposal.command);
                }
            }
        }
    }

    fn connect(&mut self, mut client: Client<()>) -> Result<Link, Error> {
        let id = self.server.connect(*client.handshake(), [7; 16], Vec::new());
        client.open(Reader(&self.settle(id, 1)).bytes()?, &mut Vec::new())?;
        Ok(Link { id, client })
    }

    fn session(&mut self) -> Link {
        self.connect(Client::new(10_000, Vec::new())).unwrap()
    }

    /// Sends requests without waiting between them.
    fn call(&mut self, link: &mut Link, requests: &[Request<'_>]) -> Vec<Result<Response, Error>> {
        for request in requests {
            let mut frame = Vec::new();
            link.client.send(request, (), &mut frame);
            self.server.receive(link.id, &frame[4..]);
        }
        let output = self.settle(link.id, 2);
        let mut frames = Reader(&output);
        let received = core::iter::from_fn(|| frames.bytes().ok())
            .map(|frame| link.client.receive(frame).unwrap());
        received
            .filter_map(|next| {
                if let Received::Answer((), _, result) = next { Some(result) } else { None }
            })
            .collect()
    }

    fn sweep_at(&mut self, link: &Link, time_ms: u64) {
        self.server.set_time(Time { elapsed_ms: time_ms, wall_ms: time_ms as i64 });
        self.server.tick(true);
        self.settle(link.id, 1);
    }
}

fn get(path: &str) -> Request<'_> {
    Request::GetData { path, watch: false }
}

fn set(path: &str) -> Request<'_> {
    Request::SetData { path, data: None, version: -1 }
}

#[test]
fn pipelined_requests_take_effect_once_and_in_order() {
    let mut bench = Bench::new(1, State::default());
    let mut link = bench.session();
    let requests =
        [Request::create("/a", b"", 0), get("/a"), set("/a"), get("/a"), set("/a"), get("/a")];
    let versions = bench
        .call(&mut link, &requests)
        .into_iter()
        .map(|answer| answer.unwrap().stat().unwrap().version);
    assert_eq!(Vec::from_iter(versions), [0, 0, 1, 1, 2, 2]);
}

#[test]
fn a_sync_is_pending_until_it_is_answered() {
    let mut bench = Bench::new(1, State::default());
    let mut link = bench.session();
    for request in [Request::Sync { path: "/" }, set("/"), get("/")] {
        let mut frame = Vec::new();
        link.client.send(&request, (), &mut frame);
        bench.server.receive(link.id, &frame[4..]);
    }
    assert_eq!(bench.server.pending_syncs(), 1);
    bench.settle(link.id, 1);
    assert_eq!(bench.server.pending_syncs(), 0);
}

#[test]
fn a_full_disk_or_memory_refuses_new_data_but_not_the_deletions_in_the_same_batch() {
    let mut bench = Bench::new(1, State::default());
    let mut link = bench.session();
    let delete = || Request::Delete { path: "/a", version: -1 };
    let requests = [Request::create("/b", b"", 0), get("/a"), Request::Multi([delete()].into())];
    for (failure, error) in
        [(Failure::DiskFull, Error::NotReadOnly), (Failure::OverQuota, Error::QuotaExceeded)]
    {
        bench.failure = None;
        bench.call(&mut link, &[Request::create("/a", b"", 0)]);
        bench.failure = Some(failure);
        let errors = bench.call(&mut link, &requests).into_iter().map(Result::err);
        assert_eq!(Vec::from_iter(errors), [Some(error), None, None]);
    }

    // A refused deletion is not proposed again and again.
    bench.failure = Some(Failure::DiskFull);
    assert_eq!(bench.call(&mut link, &[delete()]).remove(0).err(), Some(Error::NotReadOnly));
}

#[test]
fn a_sweep_removes_used_containers_and_expired_nodes() {
    let mut bench = Bench::new(1, State::default());
    let mut link = bench.session();
    let timed = |path, ttl_ms| {
        let acl = Acl::for_anyone(Acl::ALL);
        Request::Create(Create {
            path,
            data: None,
            acl,
            flags: Create::PERSISTENT_WITH_TTL,
            ttl_ms: Some(ttl_ms),
            with_stat: true,
        })
    };
    let child =
        [Request::create("/used/a", b"", 0), Request::Delete { path: "/used/a", version: -1 }];
    bench.call(
        &mut link,
        &[
            Request::create("/new", b"", Create::CONTAINER),
            Request::create("/used", b"", Create::CONTAINER),
        ],
    );
    bench.call(
        &mut link,
        &[&child[..], &[timed("/short", 1_000), timed("/long", 100_000)]].concat(),
    );
    bench.sweep_at(&link, 60_000);

    let mut link = bench.session();
    let found = bench.call(&mut link, &["/new", "/used", "/short", "/long"].map(get));
    assert_eq!(Vec::from_iter(found.iter().map(Result::is_ok)), [true, false, false, true]);
}

#[test]
fn a_snapshot_keeps_sessions_and_a_restored_backup_does_not() {
    let mut bench = Bench::new(1, State::default());
    let mut link = bench.session();
    bench.call(&mut link, &[Request::create("/a", b"v", Create::EPHEMERAL)]);
    let state = State::restore(bench.server.state().chunks()).unwrap();
    assert_eq!(state, *bench.server.state());

    let link = Bench::new(1, state.clone()).connect(link.client).unwrap();
    assert_eq!(Bench::new(2, state).connect(link.client).err(), Some(Error::SessionExpired));
}

#[test]
fn damaged_requests_and_commands_are_survived() {
    let (mut bench, mut random) = (Bench::new(1, State::default()), Random::new(1));
    let parts = [
        Request::create("/a", b"v", 0),
        Request::create("/zookeeper/quota/a", b"v", Create::PERSISTENT_SEQUENTIAL),
        set("/a"),
        get("/a"),
    ];
    let requests = [&parts[..], &[Request::Multi(parts[..3].into())]].concat();
    for round in 0..5_000 {
        let mut frame = Vec::new();
        requests[round % requests.len()].write(1, &mut frame);
        let position = random.below(frame.len() as u64) as usize;
        frame[position] = [0, 1, b'/', 0xff, random.below(256) as u8][random.below(5) as usize];
        let link = bench.session();
        bench.server.receive(link.id, &frame[4..]);
        assert!(!bench.settle(link.id, 1).is_empty(), "{frame:?}");
        bench.server.disconnect(link.id);
        bench.server.apply(0, &frame[position..]);
    }
    assert_eq!(State::restore(bench.server.state().chunks()).unwrap(), *bench.server.state());
}

#[test]
fn reads_keep_a_connection_without_renewals_until_a_probe_may_concern_its_session() {
    // The log takes no renewal. The last read begins at `cut_off_ms`, and the timeout is 10 s.
    let closed_at = |probe_ms: u64, cut_off_ms: u64| {
        let mut bench = Bench::new(1, State::default());
        let link = bench.session();
        (1..60).map(|second| second * 1_000).find(|now_ms| {
            bench.server.set_time(Time { elapsed_ms: *now_ms, wall_ms: 0 });
            if *now_ms == probe_ms {
                bench.server.apply(9, &crate::command::Entry::Probe.encode());
            }
            bench.server.confirm(cut_off_ms.min(*now_ms));
            let mut ping = Vec::new();
            link.client.ping(&mut ping);
            bench.server.receive(link.id, &ping[4..]);
            !bench.server.poll(link.id, &mut Vec::new()).is_open
        })
    };
    assert_eq!(closed_at(0, u64::MAX), None);
    assert_eq!(closed_at(4_000, u64::MAX), None, "the probe is for another session");
    assert_eq!(closed_at(20_000, u64::MAX), Some(25_000));
    assert_eq!(closed_at(0, 30_000), Some(36_000));
}
