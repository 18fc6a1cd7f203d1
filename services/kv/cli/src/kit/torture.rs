//! The torture workload for the key-value store.
//!
//! Clients put, append, delete, swap and read keys. A *pair* is two keys that are only written
//! together, by transactions, and only read together. It is checked as one register, named by the
//! common prefix. Two different values in a pair are a violation. Watchers receive all changes of
//! all keys, and all replicas must be equal at the end. Further clients use [`leases`].

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::{Input, Output, Registers};
use synod_client::{
    Action, Entry, Expect, KvClient, Options, ReadError, Reads, Swap, Txn, WriteError,
};
use synod_harness::workload::registers::draw_write;
use synod_harness::workload::{Calls, CheckedWorkload, History, Live, Outcome, Server, Workload};
use synod_io::sync::lock;
use synod_kit::torture::{Checked, FINAL_CLIENT, Service, Verdict, check_calls};
use synod_sim::Rng;

mod leases;
mod replicas;
mod watchers;

use leases::{Etcd, LeaseClients, Native};
use watchers::{Received, Watchers};

/// Client timeouts. They differ so that some clients give up while others are still served.
const TIMEOUTS_MS: [u64; 3] = [500, 1_500, 5_000];

/// Timeout of the client that does the final reads.
const FINAL_TIMEOUT_MS: u64 = 10_000;

pub(crate) struct Kv {
    prefix: String,
    keys: u64,
    options: Options,
    watchers: Mutex<Option<Watchers>>,
    /// The events that the watchers received.
    received: Mutex<Vec<Received>>,
    /// Description of the first pair whose keys differed.
    torn: Mutex<Option<String>>,
    lease_plan: LeasePlan,
    lease_clients: Mutex<Option<LeaseClients>>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct LeasePlan {
    /// Whether the clients use the etcd API instead of synod's protocol.
    pub(crate) uses_etcd: bool,
    /// Whether the cluster has other users. Its history is then not compacted.
    pub(crate) is_external: bool,
    pub(crate) seed: u64,
}

pub(crate) struct Client {
    number: u64,
    /// Number of calls made.
    count: u64,
    /// The key and value of the latest read.
    read: Option<(Bytes, Option<Bytes>)>,
    /// The keys that remain for the final reads.
    left: VecDeque<Bytes>,
}

impl Kv {
    /// Creates a workload on `keys` keys that start with `prefix`.
    pub(crate) fn new(prefix: String, keys: u64, options: Options, lease_plan: LeasePlan) -> Self {
        let (watchers, received, torn) = (Mutex::default(), Mutex::default(), Mutex::default());
        let lease_clients = Mutex::default();
        Self { prefix, keys, options, watchers, received, torn, lease_plan, lease_clients }
    }

    fn key(&self, key: u64) -> Bytes {
        format!("{}key-{key}", self.prefix).into()
    }

    /// There are a quarter as many pairs as keys.
    fn pairs(&self) -> u64 {
        self.keys.div_ceil(4)
    }

    /// The common prefix of both keys of a pair.
    fn pair(&self, pair: u64) -> Bytes {
        format!("{}pair-{pair}/", self.prefix).into()
    }

    /// Reads both keys of a pair at once.
    async fn read_pair(&self, kv: &KvClient, name: Bytes) -> Result<Output, ReadError> {
        let range = kv.range(name.clone(), Some(after(&name)), 3).await?;
        let mut halves: Vec<Entry> = range.entries.into_iter().map(|(_, entry)| entry).collect();
        let one = halves.pop();
        let is_whole = match (&one, &halves[..]) {
            (None, []) => true,
            (Some(one), [other]) => {
                one.value == other.value && one.mod_revision == other.mod_revision
            }
            (None | Some(_), _) => false,
        };
        if !is_whole {
            let what = format!("the pair {name:?} holds {one:?} and {halves:?} at one revision");
            lock(&self.torn).get_or_insert(what);
        }
        Ok(found(one))
    }
}

impl Workload for Kv {
    type Call = Input;
    type Answer = Output;
    type Client = Client;

    fn client(&self, number: u64) -> Client {
        let keys = (0..self.keys).map(|key| self.key(key));
        let left = match number {
            FINAL_CLIENT => keys.chain((0..self.pairs()).map(|pair| self.pair(pair))).collect(),
            _ => VecDeque::new(),
        };
        Client { number, count: 0, read: None, left }
    }

    fn draw(&self, client: &mut Client, rng: &mut Rng) -> Input {
        let serial = (client.count << 10 | client.number) as usize;
        client.count += 1;
        let key = self.key(rng.below(self.keys));
        // A compare-and-swap expects the value just read, and succeeds unless another client wrote
        // first.
        let read = client.read.take();
        match rng.below(12) {
            0..3 => Input::Get { key },
            3 => Input::Get { key: self.pair(rng.below(self.pairs())) },
            4 => {
                let value = format!("[{serial}]").into();
                Input::Put { key: self.pair(rng.below(self.pairs())), value }
            }
            5..7 if read.is_some() => {
                let (key, expect) = read.expect("the guard has checked it");
                Input::Cas { key, expect, value: format!("[{serial}]").into() }
            }
            _ => draw_write(rng, key, (serial, 0), None),
        }
    }

    fn ended(&self, client: &mut Client, call: &Input, outcome: &Outcome<Output>) {
        if let (Input::Get { key }, Outcome::Done(Output::Value { value, .. })) = (call, outcome)
            && !is_pair(key)
        {
            client.read = Some((key.clone(), value.clone()));
        }
    }

    fn is_read(&self, call: &Input) -> bool {
        matches!(call, Input::Get { .. })
    }

    fn is_stored(&self, _: &Input, answer: &Output) -> bool {
        matches!(answer, Output::Written { .. })
    }

    fn kind(&self, call: &Input) -> &'static str {
        match call {
            Input::Get { .. } => "get",
            Input::Put { .. } => "put",
            Input::Append { .. } => "append",
            Input::Delete { .. } => "delete",
            Input::Cas { .. } => "cas",
        }
    }
}

impl CheckedWorkload for Kv {
    type Model = Registers;

    fn last(&self, client: &mut Client) -> Option<Input> {
        client.left.pop_front().map(|key| Input::Get { key })
    }

    fn history(&self, calls: Calls<Self>) -> History<Self> {
        calls
    }

    fn examine(&self, history: &History<Self>) -> Result<(), String> {
        match &*lock(&self.torn) {
            Some(torn) => Err(torn.clone()),
            None => {
                let received = lock(&self.received);
                Ok(watchers::check(&received, history)?)
            }
        }
    }
}

impl Live for Kv {
    type Connection = KvClient;

    async fn connect(&self, servers: &[Server], client: u64) -> Result<KvClient, String> {
        let timeout_ms = match client {
            FINAL_CLIENT => FINAL_TIMEOUT_MS,
            _ => TIMEOUTS_MS[client as usize % TIMEOUTS_MS.len()],
        };
        let options = Options { timeout_ms, ..self.options.clone() };
        let kv = KvClient::connect(addresses(servers), options).await;
        let kv = kv.map_err(|error| error.to_string())?;
        let anywhere = client != FINAL_CLIENT && (client / 2).is_multiple_of(2);
        let reads = if anywhere { Reads::LinearizableAnywhere } else { Reads::Linearizable };
        Ok(kv.with_reads(reads))
    }

    async fn call(&self, kv: &KvClient, call: &Input) -> Outcome<Output> {
        match call.clone() {
            Input::Get { key } if is_pair(&key) => read(self.read_pair(kv, key).await),
            Input::Get { key } => read(kv.get(key).await.map(found)),
            Input::Put { key, value } if is_pair(&key) => {
                let half = |half: u8| Bytes::from([&key[..], &[half]].concat());
                let put = |key| Action::Put { key, value: value.clone(), prev: false };
                let success = vec![put(half(b'a')), put(half(b'b'))];
                let txn = Txn { compares: vec![], success, failure: vec![] };
                written(kv.txn(txn).await.map(|done| written_at(done.revision)))
            }
            Input::Put { key, value } => written(kv.put(key, value).await.map(written_at)),
            Input::Append { key, value } => written(kv.append(key, value).await.map(written_at)),
            Input::Delete { key } => {
                let deleted = kv.delete(key).await;
                written(deleted.map(|revision| revision.map_or(Output::Absent, written_at)))
            }
            Input::Cas { key, expect, value } => {
                let expect = expect.map_or(Expect::Absent, Expect::Value);
                let swapped = kv.cas(key, expect, value).await;
                written(swapped.map(|swap| match swap {
                    Swap::Stored { revision } => written_at(revision),
                    Swap::Differs { .. } => Output::Differs,
                }))
            }
        }
    }

    async fn close(&self, kv: KvClient) {
        kv.close().await;
    }
}

impl Service for Kv {
    async fn begin(&self, servers: &[Server]) -> Result<(), String> {
        let (addresses, options, prefix) = (&addresses(servers), &self.options, &self.prefix);
        let watchers = Watchers::start(addresses, options, prefix).await?;
        let LeasePlan { uses_etcd, is_external, seed } = self.lease_plan;
        let compactable = (!is_external).then(|| watchers.progress.clone());
        let clients = if uses_etcd {
            LeaseClients::start::<Etcd>(addresses, options, prefix, compactable, seed).await?
        } else {
            LeaseClients::start::<Native>(addresses, options, prefix, compactable, seed).await?
        };
        match clients {
            None if uses_etcd => {
                return Err(
                    "no lease was granted: is the cluster up, and does it serve etcd?".into()
                );
            }
            None if is_external => {
                tracing::warn!("leases are not checked: the cluster grants none");
            }
            None => return Err("the cluster grants no leases".into()),
            clients => *lock(&self.lease_clients) = clients,
        }
        *lock(&self.watchers) = Some(watchers);
        Ok(())
    }

    async fn inspect(
        &self,
        servers: &[Server],
        clients: &[Arc<KvClient>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let lease_clients = lock(&self.lease_clients).take();
        let observed = match lease_clients {
            Some(clients) => Some(clients.end(within).await?),
            None => None,
        };
        let seen = clients.iter().map(|kv| kv.seen());
        let seen =
            seen.chain(observed.as_ref().map(|observed| observed.through)).max().unwrap_or(0);
        replicas::agree(&addresses(servers), &self.options, &self.prefix, seen).await?;
        let watchers = lock(&self.watchers).take();
        if let Some(watchers) = watchers {
            let received = watchers.end(seen, within).await?;
            *lock(&self.received) = received;
        }
        let history = watchers::reference(&lock(&self.received));
        let checked = observed.map_or(Ok(()), |observed| observed.check(history.as_deref()));
        checked.map_err(|why| Verdict::Violation(why.into()))
    }

    fn final_call(&self, client: &mut Client) -> Option<Input> {
        self.last(client)
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        check_calls(self, calls, kept)
    }

    async fn clean(&self, kv: &KvClient) {
        // Ignore failures: the leftovers are small, and these keys are never reused.
        let (start, end) = (Bytes::from(self.prefix.clone()), after(self.prefix.as_bytes()));
        if let Ok(range) = kv.range(start, Some(end), u64::MAX).await {
            for (key, _) in range.entries {
                kv.delete(key).await.ok();
            }
        }
    }
}

fn addresses(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.client.clone()).collect()
}

fn is_pair(key: &Bytes) -> bool {
    key.ends_with(b"/")
}

/// An exclusive upper bound for all keys that start with `prefix`. Keys are ASCII.
fn after(prefix: &[u8]) -> Bytes {
    [prefix, b"\x7f"].concat().into()
}

/// Maps a failed read to `NotDone`, because reads have no effect.
fn read(result: Result<Output, ReadError>) -> Outcome<Output> {
    result.map_or_else(|error| Outcome::NotDone(error.to_string()), Outcome::Done)
}

fn written(result: Result<Output, WriteError>) -> Outcome<Output> {
    match result {
        Ok(output) => Outcome::Done(output),
        Err(error @ WriteError::NotDone(_)) => Outcome::NotDone(error.to_string()),
        Err(error @ WriteError::Unknown(_)) => Outcome::Unknown(error.to_string()),
    }
}

fn written_at(revision: u64) -> Output {
    Output::Written { revision: Some(revision) }
}

fn found(entry: Option<Entry>) -> Output {
    let revision = entry.as_ref().map(|entry| entry.mod_revision);
    Output::Value { value: entry.map(|entry| entry.value), revision }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io;

    use synod_check::{Operation, file};
    use synod_kit::torture::check_history;

    use super::*;

    type Recorded = Operation<Input, Output>;

    fn put(at: u64, value: &'static str) -> Recorded {
        let input = Input::Put { key: "k".into(), value: value.into() };
        Operation::returned(1, at..=at + 1, input, Output::Written { revision: Some(at) })
    }

    fn get(at: u64, value: &'static str, revision: u64) -> Recorded {
        let output = Output::Value { value: Some(value.into()), revision: Some(revision) };
        Operation::returned(2, at..=at + 1, Input::Get { key: "k".into() }, output)
    }

    #[test]
    fn an_acknowledged_write_that_is_lost_is_found_and_its_history_kept() {
        let dir = tempfile::tempdir().unwrap();
        let kept = dir.path().join("violations/round-7.jsonl");
        let store = Kv::new(String::new(), 1, Options::default(), LeasePlan::default());
        let sound = vec![put(10, "[1]"), put(20, "[2]"), get(30, "[2]", 20)];
        assert_eq!(check_history(&store, &sound, &kept), Verdict::Ok);
        assert!(!kept.exists());

        let lost = vec![put(10, "[1]"), put(20, "[2]"), get(30, "[1]", 10)];
        assert_eq!(check_history(&store, &lost, &kept).word(), "violation");
        let read = io::BufReader::new(File::open(&kept).unwrap());
        assert_eq!(file::read::<Input, Output>(read).unwrap(), lost);
        assert!(std::fs::read_to_string(kept.with_extension("svg")).unwrap().contains("<svg"));
    }
}
