//! The torture workload for the file system.
//!
//! | name | clients |
//! |---|---|
//! | `file-N` | upload a file of several chunks and rename it to this name, or delete it |
//! | `block-N` | overwrite the contents in place |
//! | `log-N` | append records |
//!
//! All of these are read directly and through snapshots. The bytes of each write follow from its
//! unique version number, so a reader can tell which write it sees and whether that is intact.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_engine::Random;
use synod_error::ErrorMessage;
use synod_fs_client::{Change, Client, Error, Layout, Options, Path, Refusal};
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_kit::torture::{
    Checked, FINAL_CLIENT, Kind, POLL_INTERVAL, Service, Target, Verdict, inject_into_nodes,
    keep_violation,
};
use synod_sim::Rng;
use tokio::time::{Instant, sleep};

mod balance;
mod checker;
pub(super) mod contents;
pub(crate) mod storage;
mod storage_faults;

use checker::{Action, Answer, Call};
use contents::{Name, Usage};
use storage::Storage;

/// Client timeouts. The longest outlasts the 15 s that a write may wait for a suspended node.
const TIMEOUTS_MS: [u32; 3] = [1_500, 5_000, 20_000];

/// Number of calls after which a client moves to another file, so that later writes do not hide a
/// loss and logs stay short.
const CALLS_PER_KEY: u64 = 20;

/// The smallest chunks, so that uploads and logs span several.
const LAYOUT: Layout = Layout { copies: 3, chunk_bytes: 64 << 10 };

/// The file system workload of one round.
pub(crate) struct Fs {
    /// The directory of this round.
    root: Path,
    /// Number of files of each usage that a client chooses from.
    keys: u64,
    /// The highest key that was used.
    highest: AtomicU64,
    /// The storage nodes, if they hold the chunks in place of the members.
    storage: Option<Arc<Storage>>,
}

/// The state of one client.
pub(crate) struct Caller {
    number: u64,
    /// Number of calls made.
    count: u64,
}

pub(crate) struct Connection {
    client: Client,
    /// Whether the calls are made after recovery, when every chunk must be readable.
    is_final: bool,
}

impl Fs {
    pub(crate) fn new(name: &str, keys: u64, storage: Option<Arc<Storage>>) -> Self {
        Self { root: join(&Path::root(), name), keys, highest: 0.into(), storage }
    }

    fn path(&self, name: Name) -> Path {
        join(&self.root, &name.to_string())
    }

    /// The path of the upload or the snapshot of one call.
    fn temporary(&self, version: u64) -> Path {
        join(&self.root, &format!(".tmp-{version}"))
    }

    /// All names that clients may have used.
    fn names(&self) -> impl Iterator<Item = Name> {
        (0..=self.highest.load(Relaxed)).flat_map(|key| Usage::ALL.map(|usage| Name { usage, key }))
    }

    /// Makes a change. The outer error is from a preparatory step, which readers cannot observe.
    async fn change(&self, client: &Client, call: &Call) -> Result<Result<(), Error>, Error> {
        let (path, version) = (self.path(call.name), call.version);
        let bytes = contents::generate(call.name.usage, version);
        Ok(match (call.action, call.name.usage) {
            (Action::Delete, _) => {
                match client.change(&path, Change::Delete { recursive: false }).await {
                    Err(Error::Refused(Refusal::NotFound)) => Ok(()),
                    deleted => deleted,
                }
            }
            (_, Usage::File) => {
                let upload = self.temporary(version);
                client.create(&upload, LAYOUT).await?.write(0, bytes).await?;
                client.change(&upload, Change::Rename { to: path, replace: true }).await
            }
            (_, Usage::Block) => open_or_create(client, &path).await?.write(0, bytes).await,
            (_, Usage::Log) => {
                open_or_create(client, &path).await?.append(&[bytes]).await.map(drop)
            }
        })
    }

    async fn read(&self, client: &Client, call: &Call) -> Result<Answer, Error> {
        let mut path = self.path(call.name);
        let open = async {
            if call.action == Action::ReadSnapshot {
                let snapshot = self.temporary(call.version);
                client.change(&path, Change::Snapshot(snapshot.clone())).await?;
                path = snapshot;
            }
            client.open(&path).await
        };
        let file = match open.await {
            Err(Error::Refused(Refusal::NotFound)) => return Ok(Answer::Versions(Vec::new())),
            file => file?,
        };
        let mut pieces = Vec::new();
        if call.name.usage == Usage::Log {
            let mut records = file.records();
            while let Some(record) = records.next().await? {
                pieces.push(record.to_vec());
            }
        } else if file.length() > 0 {
            pieces.push(file.read(0..file.length()).await?);
        }
        let versions = pieces.iter().map(|bytes| contents::verify(call.name.usage, bytes));
        let versions = versions.collect::<Result<_, ErrorMessage>>();
        Ok(versions.map_or_else(|why| Answer::Corrupt(why.into()), Answer::Versions))
    }
}

impl Workload for Fs {
    type Call = Call;
    type Answer = Answer;
    type Client = Caller;

    fn client(&self, number: u64) -> Caller {
        Caller { number, count: 0 }
    }

    fn draw(&self, caller: &mut Caller, rng: &mut Rng) -> Call {
        caller.count += 1;
        let key = caller.count / CALLS_PER_KEY + rng.below(self.keys);
        self.highest.fetch_max(key, Relaxed);
        let (usage, action) = match rng.below(16) {
            0..2 => (Usage::File, Action::Write),
            2 if rng.below(2) == 0 => (Usage::File, Action::Delete),
            2..5 => (Usage::Block, Action::Write),
            5..10 => (Usage::Log, Action::Write),
            10 => (Usage::ALL[rng.below(3) as usize], Action::ReadSnapshot),
            _ => (Usage::ALL[rng.below(3) as usize], Action::Read),
        };
        // Fewer logs than files, so that appends contend and logs grow beyond one chunk.
        let key = if usage == Usage::Log { key / 16 } else { key };
        Call { name: Name { usage, key }, action, version: caller.count << 10 | caller.number }
    }

    fn is_read(&self, call: &Call) -> bool {
        call.is_read()
    }
}

impl Live for Fs {
    type Connection = Connection;

    async fn connect(&self, servers: &[Server], client: u64) -> Result<Connection, String> {
        if servers.iter().all(|server| server.http.is_none()) {
            return Err("the nodes' HTTP addresses are unknown; pass their cluster.toml".into());
        }
        let is_final = client == FINAL_CLIENT;
        let index = if is_final { TIMEOUTS_MS.len() - 1 } else { client as usize };
        Ok(Connection {
            client: connect(servers, TIMEOUTS_MS[index % TIMEOUTS_MS.len()]),
            is_final,
        })
    }

    async fn call(&self, connection: &Connection, call: &Call) -> Outcome<Answer> {
        if call.is_read() {
            let corrupt = |error: Error| Outcome::Done(Answer::Corrupt(error.to_string()));
            return match self.read(&connection.client, call).await {
                Ok(answer) => Outcome::Done(answer),
                Err(error @ Error::NoRecords) => corrupt(error),
                Err(error @ Error::Damaged(_)) if connection.is_final => corrupt(error),
                Err(error) => Outcome::NotDone(format!("{}: {error}", call.name)),
            };
        }
        match self.change(&connection.client, call).await {
            Ok(Ok(())) => Outcome::Done(Answer::Acknowledged),
            Ok(Err(error @ (Error::Unknown(_) | Error::Partial(..)))) => {
                Outcome::Unknown(error.to_string())
            }
            Ok(Err(error)) | Err(error) => Outcome::NotDone(error.to_string()),
        }
    }
}

impl Service for Fs {
    fn mean_gap(&self, kind: Kind) -> Duration {
        if self.storage.is_some() { storage_faults::mean_gap(kind) } else { kind.mean_gap() }
    }

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        match &self.storage {
            Some(storage) => storage.inject(kind, target, random).await,
            None => inject_into_nodes(kind, target, random).await,
        }
    }

    fn poll_failure(&self) -> Option<Verdict> {
        self.storage.as_ref()?.unexpected_exit().map(Verdict::Died)
    }

    /// Also waits until every chunk is on a node that is up.
    async fn wait_until_healthy(&self, target: &Target, unmet: &mut String) {
        target.wait_until_healthy(unmet).await;
        let client = connect(&target.servers(), TIMEOUTS_MS[1]);
        loop {
            *unmet = match client.health().await {
                Ok(health) if health.unavailable == 0 => return,
                Ok(health) => format!("{} chunks have no intact copy", health.unavailable),
                Err(error) => error.to_string(),
            };
            sleep(POLL_INTERVAL).await;
        }
    }

    fn final_call(&self, caller: &mut Caller) -> Option<Call> {
        let (key, usage) = (caller.count / 3, Usage::ALL[caller.count as usize % 3]);
        caller.count += 1;
        let call = Call { name: Name { usage, key }, action: Action::Read, version: 0 };
        (key <= self.highest.load(Relaxed)).then_some(call)
    }

    /// Checks that no file was invented, that every chunk gets all its copies back, and that the
    /// disks of storage nodes become balanced.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Connection>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let stalled = |error: Error| Verdict::Stalled(error.to_string());
        let (client, deadline) = (connect(servers, TIMEOUTS_MS[2]), Instant::now() + within);
        let known: BTreeSet<String> = self.names().map(|name| name.to_string()).collect();
        for (name, _) in client.list(&self.root).await.map_err(stalled)? {
            if !name.starts_with(".tmp-") && !known.contains(&name) {
                return Err(Verdict::Violation(format!("no client created the file {name}")));
            }
        }
        loop {
            match client.health().await.map_err(stalled)?.under_replicated {
                0 => break,
                _ if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                count => {
                    let what = format!("{count} chunks still lack copies after {within:?}");
                    return Err(Verdict::Stalled(what));
                }
            }
        }
        let Some(storage) = &self.storage else { return Ok(()) };
        storage.check_ballast(&client).await?;
        while let Err(why) = storage.check_disks(&client).await {
            if Instant::now() >= deadline {
                return Err(Verdict::Stalled(format!("after {within:?}: {why}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn clean(&self, connection: &Connection) {
        // Ignore failures: this directory is never reused.
        for change in [Change::Delete { recursive: true }, Change::Purge] {
            connection.client.change(&self.root, change).await.ok();
        }
    }

    fn check(&self, calls: Calls<Self>, kept: &std::path::Path) -> Checked {
        Checked::new(&calls, keep_violation(checker::check(&calls), &calls, kept))
    }
}

fn connect(servers: &[Server], timeout_ms: u32) -> Client {
    let mut options = Options::default();
    options.timeout_ms = timeout_ms;
    Client::new(servers.iter().filter_map(|server| server.http.clone()), options)
}

fn join(dir: &Path, name: &str) -> Path {
    dir.join(name).expect("generated names are valid")
}

async fn open_or_create(client: &Client, path: &Path) -> Result<synod_fs_client::File, Error> {
    match client.open(path).await {
        Err(Error::Refused(Refusal::NotFound)) => client.create(path, LAYOUT).await,
        opened => opened,
    }
}
