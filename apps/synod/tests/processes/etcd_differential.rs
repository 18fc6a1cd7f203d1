//! Sends the same random requests to etcd and to synod, and compares responses, errors and watch
//! events.
//!
//! | variable | meaning |
//! |---|---|
//! | `SYNOD_TEST_ETCD` | the directory of `etcd`, 3.5.16 or newer; without it the tests are skipped |
//! | `SYNOD_TEST_REQUESTS`, `SYNOD_TEST_SEED` | the length and the seed of the run |
//! | `SYNOD_TEST_PROGRAM` | another build of synod, such as an optimised one |
//!
//! `normalize` and `requests` name the known differences, which services/kv/DESIGN.md lists.

mod normalize;
mod requests;
mod watches;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use synod_error::{ErrorMessage, message};
use synod_io::process::KillOnDrop;
use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    CompactionRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, Rpc,
};
use tempfile::TempDir;

use crate::cluster::{Cluster, steady, three_ports, until};
use normalize::Normalize;
use requests::Generator;
use synod_engines::EngineName;
use watches::Watches;

/// The description of the first difference.
type Compared<T = ()> = Result<T, ErrorMessage>;

const MAX_WATCHES: usize = 12;

struct Etcd {
    _process: KillOnDrop,
    _dir: TempDir,
}

impl Etcd {
    async fn start() -> Option<(Self, Client)> {
        let Some(programs) = std::env::var_os("SYNOD_TEST_ETCD") else {
            synod_skip::skipped("SYNOD_TEST_ETCD does not name the directory of etcd");
            return None;
        };
        let (dir, port) = (tempfile::tempdir().unwrap(), three_ports());
        let [client, peer] = [port, port + 1].map(|port| format!("http://127.0.0.1:{port}"));
        let mut command = Command::new(PathBuf::from(programs).join("etcd"));
        command.current_dir(&dir).args(["--unsafe-no-fsync", "--initial-cluster"]);
        command.arg(format!("default={peer}"));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        let etcd = Self {
            _process: KillOnDrop(command.stderr(Stdio::null()).spawn().unwrap()),
            _dir: dir,
        };
        Some((etcd, connect(&client).await))
    }
}

fn any_read() -> RangeRequest {
    RangeRequest { key: "any".into(), ..RangeRequest::default() }
}

async fn connect(endpoint: &str) -> Client {
    until("the server answers", async || {
        let client = Client::connect(endpoint).await.ok()?;
        client.call(&any_read()).await.ok().map(|_| client)
    })
    .await
}

fn same<T: PartialEq + Debug>(what: &impl Debug, etcd: &T, synod: &T) -> Compared {
    match etcd == synod {
        true => Ok(()),
        false => Err(message!("{what:?}\n etcd: {etcd:?}\nsynod: {synod:?}")),
    }
}

struct Run {
    etcd: Client,
    nodes: Vec<Client>,
    /// The index of the node that gets the requests. The watches stay on the first node.
    node: usize,
    generator: Generator,
    watches: Watches,
    /// The number of requests by method and outcome.
    outcomes: BTreeMap<String, u64>,
    _servers: (Etcd, Cluster),
}

impl Run {
    async fn start(seed: u64) -> Option<Self> {
        let (process, etcd) = Etcd::start().await?;
        let settings = format!("services = [\"kv\", \"etcd\"]\n{}", steady(EngineName::Raft));
        let mut cluster = Cluster::make(3, &settings);
        let program = std::env::var_os("SYNOD_TEST_PROGRAM");
        let program = program.map_or(env!("CARGO_BIN_EXE_synod").into(), PathBuf::from);
        (1..=3).for_each(|node| cluster.run_program(node, &program));
        cluster.ready().await;
        let mut nodes = Vec::new();
        for address in &cluster.clients {
            nodes.push(connect(address).await);
        }
        let watches = Watches::open(&etcd, &nodes[0]).await;
        let (generator, outcomes) = (Generator::new(seed), BTreeMap::new());
        let _servers = (process, cluster);
        Some(Self { etcd, nodes, node: 0, generator, watches, outcomes, _servers })
    }

    async fn run(&mut self, requests: u64) -> Compared {
        for number in 0..requests {
            self.step().await.map_err(|what| format!("request {number}: {what}"))?;
        }
        self.compare_events().await
    }

    async fn step(&mut self) -> Compared {
        if self.generator.one_in(20) {
            self.node = self.generator.below(3) as usize;
            // Serializable reads are comparable only on a node that has caught up.
            self.call(any_read()).await?;
        }
        let generator = &mut self.generator;
        match generator.below(200) {
            0..50 => self.generated(Generator::put).await,
            50..95 => self.generated(Generator::range).await,
            95..107 => self.generated(Generator::delete).await,
            107..172 => self.generated(Generator::txn).await,
            172..182 => self.grant().await,
            182..185 => {
                self.generated(|generator| LeaseRevokeRequest { id: generator.lease() }).await
            }
            185..190 => {
                let (id, keys) = (generator.lease(), generator.one_in(2));
                self.call(LeaseTimeToLiveRequest { id, keys }).await.map(drop)
            }
            190 => self.call(LeaseLeasesRequest {}).await.map(drop),
            191..195 => self.keep_alive().await,
            195 => self.compact().await,
            _ => self.change_watches().await,
        }
    }

    async fn generated<Q>(&mut self, generate: fn(&mut Generator) -> Q) -> Compared
    where
        Q: Rpc<Response: Normalize> + Debug,
    {
        let request = generate(&mut self.generator);
        self.call(request).await.map(drop)
    }

    /// Sends a request to both systems. Returns whether it succeeded.
    async fn call<Q: Rpc<Response: Normalize> + Debug>(&mut self, request: Q) -> Compared<bool> {
        let (etcd, synod) =
            tokio::join!(self.etcd.call(&request), self.nodes[self.node].call(&request));
        self.compare(&request, etcd, synod)
    }

    fn compare<Q: Rpc + Debug, R: Normalize>(
        &mut self,
        request: &Q,
        etcd: Result<R, Status>,
        synod: Result<R, Status>,
    ) -> Compared<bool> {
        let [mut etcd, synod] = [etcd, synod].map(|result| result.map(R::normalized));
        same(request, &etcd, &synod)?;
        let outcome = etcd.as_ref().map_or_else(|status| &*status.message, |_| "ok");
        *self.outcomes.entry(format!("{}: {outcome}", Q::PATH)).or_default() += 1;
        if let Ok(Some(header)) = etcd.as_mut().map(R::header) {
            self.generator.revision = header.revision;
        }
        Ok(etcd.is_ok())
    }

    async fn grant(&mut self) -> Compared {
        let request: LeaseGrantRequest = self.generator.grant();
        let (id, is_short) = (request.id, request.ttl < requests::LONG_TTL_S);
        // Expiry depends on time, so a short lease is revoked at once.
        if self.call(request).await? && is_short {
            self.call(LeaseRevokeRequest { id }).await?;
        }
        Ok(())
    }

    async fn keep_alive(&mut self) -> Compared {
        let request = LeaseKeepAliveRequest { id: self.generator.lease() };
        let renew = async |client: &Client| -> Result<LeaseKeepAliveResponse, Status> {
            let (mut sender, mut receiver) = client.stream().await?;
            sender.send(&request)?;
            sender.finish();
            let response = receiver.next().await?.unwrap();
            assert_eq!(receiver.next().await?, None);
            Ok(response)
        };
        let (etcd, synod) = tokio::join!(renew(&self.etcd), renew(&self.nodes[self.node]));
        self.compare(&request, etcd, synod).map(drop)
    }

    async fn compact(&mut self) -> Compared {
        // A watch that lags would be cancelled, depending on time.
        self.compare_events().await?;
        let (revision, physical) = (self.generator.old_revision(), self.generator.one_in(2));
        if self.call(CompactionRequest { revision, physical }).await? {
            self.generator.compacted = revision;
        }
        Ok(())
    }

    async fn change_watches(&mut self) -> Compared {
        let outcome = if self.watches.len() < MAX_WATCHES {
            self.nodes[0].call(&any_read()).await.unwrap();
            self.watches.create(self.generator.watch(), self.generator.compacted).await?
        } else {
            self.compare_events().await?;
            self.watches.cancel_nth(self.generator.below(MAX_WATCHES as u64) as usize).await?;
            "cancelled".into()
        };
        *self.outcomes.entry(format!("watch: {outcome}")).or_default() += 1;
        Ok(())
    }

    async fn compare_events(&mut self) -> Compared {
        // etcd reports no progress while a watch starts in the future.
        while self.generator.revision < self.watches.latest_start {
            self.call(PutRequest { key: "a0".into(), ..PutRequest::default() }).await?;
        }
        let events =
            self.watches.compare(self.generator.revision, self.generator.compacted).await?;
        *self.outcomes.entry("watch: events".into()).or_default() += events;
        Ok(())
    }
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn synod_answers_random_requests_as_etcd_does() {
    let seed = setting("SYNOD_TEST_SEED", 1);
    let Some(mut run) = Run::start(seed).await else { return };
    let compared = run.run(setting("SYNOD_TEST_REQUESTS", 2_000)).await;
    println!("{:#?}", run.outcomes);
    compared.unwrap_or_else(|what| panic!("seed {seed}, {what}"));
    for expected in ["Txn: ok", "duplicate key", "compacted", "lease not found", "watch: events"] {
        let mut outcomes = run.outcomes.iter();
        assert!(outcomes.any(|(name, count)| name.contains(expected) && *count > 0), "{expected}");
    }
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_value_that_differs_is_caught_in_responses_and_in_events() {
    let Some(mut run) = Run::start(1).await else { return };
    let put = |value: &'static str| PutRequest {
        key: "a0".into(),
        value: value.into(),
        ..Default::default()
    };
    run.etcd.call(&put("right")).await.unwrap();
    run.nodes[0].call(&put("wrong")).await.unwrap();
    let response = run.call(RangeRequest { key: "a0".into(), ..any_read() }).await.unwrap_err();
    assert!(response.to_string().contains("wrong"), "{response}");
    run.call(put("equal again")).await.unwrap();
    let events = run.compare_events().await.unwrap_err();
    assert!(events.to_string().contains("wrong"), "{events}");
}
