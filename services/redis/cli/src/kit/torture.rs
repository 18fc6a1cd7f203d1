//! The torture workload for the cache in safe mode: clients append to lists and take locks, through
//! the plain ports.
//!
//! The cache keeps its promises while one copy of each shard survives. A process therefore ends
//! only while all replicas are in sync, and no other fault is active. Other faults may then overlap
//! with the failover.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use synod_engine::Random;
use synod_harness::workload::{Calls, Live, Outcome, Server, Workload};
use synod_io::process::Signal;
use synod_kit::torture::{
    Checked, Kind, Service, Target, Verdict, inject_into_nodes, keep_violation, log_uniform,
};
use synod_redis_client::{Client, Outcome as Failed, is_settled, reply};
use synod_sim::Rng;
use tokio::sync::{Mutex, RwLock};
use tokio::time::{sleep, timeout};

mod checker;

/// The time to live of a lock. Longer than a failover, so that a lost lock is granted too early.
const LOCK_TTL: Duration = Duration::from_secs(8);

const LOCKS: u64 = 8;

/// A client releases its lock with one in so many calls.
const CALLS_PER_RELEASE: u64 = 40;

/// Deletes a lock if it still has the caller's token.
const RELEASE: &[u8] =
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// Timeout of a call. Longer than a plain port waits for a failover.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for the cache to settle before a round.
const START_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A command. Values and tokens are unique.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    Append { list: u64, value: u64 },
    Read { list: u64 },
    Acquire { lock: u64, token: u64 },
    Release { lock: u64, token: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    /// The length of the list after an append.
    Length(usize),
    Values(Vec<u64>),
    /// Whether the lock was acquired or released.
    Succeeded(bool),
}

pub(crate) struct Caller {
    number: u64,
    calls: u64,
    /// The call that releases the lock that the client holds.
    release: Option<Call>,
}

pub(crate) struct Cache {
    prefix: String,
    lists: u64,
    /// Held by a fault that removes a copy, until it has ended.
    removal: Mutex<()>,
    /// Shared by the faults that can take a replica out of sync.
    disturbance: RwLock<()>,
}

impl Cache {
    pub(crate) fn new(prefix: String, lists: u64) -> Self {
        Self { prefix, lists, removal: Mutex::default(), disturbance: RwLock::default() }
    }

    fn key(&self, call: Call) -> String {
        match call {
            Call::Append { list, .. } | Call::Read { list } => format!("{}list{list}", self.prefix),
            Call::Acquire { lock, .. } | Call::Release { lock, .. } => {
                format!("{}lock{lock}", self.prefix)
            }
        }
    }

    /// Ends one node with SIGKILL or SIGTERM, and starts it again, empty.
    async fn restart(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        let _removal = self.removal.lock().await;
        let calm = self.disturbance.write().await;
        let servers = target.servers();
        tokio::select! {
            biased;
            () = target.healing() => return Ok(()),
            () = settled(&servers) => {}
        }
        let Some(reserved) = target.victim(random).await else { return Ok(()) };
        let _fault = target.timeline.fault(kind, format!("node {}", reserved.node));
        let signal = if kind == Kind::Kill { Signal::KILL } else { Signal::TERM };
        target.cluster().end(reserved.node, signal).await;
        drop(calm);
        target.sleep_until_healing(log_uniform(random, 100, 8_000)).await;
        target.cluster().start(reserved.node).map_err(|error| Verdict::Died(error.to_string()))
    }
}

fn connect(servers: &[Server]) -> Client {
    let nodes = servers.iter().map(|server| server.http.as_ref().unwrap_or(&server.client));
    Client::new(nodes.cloned().collect(), CALL_TIMEOUT)
}

/// Waits until every node sees all replicas in sync, twice in a row: one report may be outdated.
async fn settled(servers: &[Server]) {
    let mut passes = 0;
    while passes < 2 {
        sleep(POLL_INTERVAL).await;
        passes += 1;
        for server in servers.chunks(1) {
            if !connect(server).status().await.is_ok_and(|status| is_settled(&status)) {
                passes = 0;
                break;
            }
        }
    }
}

impl Workload for Cache {
    type Call = Call;
    type Answer = Answer;
    type Client = Caller;

    fn client(&self, number: u64) -> Caller {
        Caller { number, calls: 0, release: None }
    }

    fn draw(&self, client: &mut Caller, rng: &mut Rng) -> Call {
        client.calls += 1;
        let (unique, list) = (client.number << 32 | client.calls, rng.below(self.lists));
        if let Some(release) = client.release.take_if(|_| rng.below(CALLS_PER_RELEASE) == 0) {
            return release;
        }
        match rng.below(10) {
            0..4 if client.release.is_none() => {
                Call::Acquire { lock: rng.below(LOCKS), token: unique }
            }
            4 | 5 => Call::Read { list },
            _ => Call::Append { list, value: unique },
        }
    }

    fn ended(&self, client: &mut Caller, call: &Call, outcome: &Outcome<Answer>) {
        if let (Call::Acquire { lock, token }, Outcome::Done(Answer::Succeeded(true))) =
            (*call, outcome)
        {
            client.release = Some(Call::Release { lock, token });
        }
    }

    fn is_read(&self, call: &Call) -> bool {
        matches!(call, Call::Read { .. })
    }

    fn is_stored(&self, _: &Call, answer: &Answer) -> bool {
        matches!(answer, Answer::Length(1..))
    }

    fn kind(&self, call: &Call) -> &'static str {
        match call {
            Call::Append { .. } => "append",
            Call::Read { .. } => "read",
            Call::Acquire { .. } => "acquire",
            Call::Release { .. } => "release",
        }
    }
}

impl Live for Cache {
    type Connection = Client;

    async fn connect(&self, servers: &[Server], client: u64) -> Result<Client, String> {
        Ok(connect(servers).numbered(client))
    }

    async fn call(&self, cache: &Client, call: &Call) -> Outcome<Answer> {
        let (key, ttl_ms) = (self.key(*call), LOCK_TTL.as_millis().to_string());
        let value = match *call {
            Call::Append { value, .. } => value.to_string(),
            Call::Acquire { token, .. } | Call::Release { token, .. } => token.to_string(),
            Call::Read { .. } => String::new(),
        };
        let (key, value) = (key.as_bytes(), value.as_bytes());
        let args: &[&[u8]] = match call {
            Call::Append { .. } => &[b"RPUSH", key, value],
            Call::Read { .. } => &[b"LRANGE", key, b"0", b"-1"],
            Call::Acquire { .. } => &[b"SET", key, value, b"NX", b"PX", ttl_ms.as_bytes()],
            Call::Release { .. } => &[b"EVAL", RELEASE, b"1", key, value],
        };
        match cache.call(args).await {
            Ok(encoded) => Outcome::Done(decode(*call, &encoded)),
            Err(error) if error.outcome == Failed::Unknown => Outcome::Unknown(error.to_string()),
            Err(error) => Outcome::NotDone(error.to_string()),
        }
    }
}

/// Decodes a reply. A garbled number becomes 0, which no correct reply contains.
fn decode(call: Call, encoded: &[u8]) -> Answer {
    let value = |element| str::from_utf8(reply::bulk(element)?).ok()?.parse().ok();
    match call {
        Call::Append { .. } => Answer::Length(reply::integer(encoded).unwrap_or(0) as usize),
        Call::Read { .. } => Answer::Values(
            reply::elements(encoded).map(|element| value(element).unwrap_or(0)).collect(),
        ),
        Call::Acquire { .. } => Answer::Succeeded(encoded == b"+OK\r\n"),
        Call::Release { .. } => Answer::Succeeded(reply::integer(encoded) == Some(1)),
    }
}

impl Service for Cache {
    /// A release may be declined: with slow clients, every lock has expired by then.
    fn is_served(&self, call: &Call, answer: &Answer) -> bool {
        !matches!((call, answer), (Call::Acquire { .. }, Answer::Succeeded(false)))
    }

    async fn begin(&self, servers: &[Server]) -> Result<(), String> {
        connect(servers).status().await.map_err(|error| error.to_string())?;
        let ready = timeout(START_TIMEOUT, settled(servers)).await;
        ready.map_err(|_| format!("the cache has not settled after {START_TIMEOUT:?}"))
    }

    async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        let (_removal, _disturbance) = match kind {
            Kind::Kill | Kind::Restart => return self.restart(kind, target, random).await,
            Kind::Churn => (Some(self.removal.lock().await), None),
            _ => (None, Some(self.disturbance.read().await)),
        };
        match target.is_healing() {
            true => Ok(()),
            false => inject_into_nodes(kind, target, random).await,
        }
    }

    async fn wait_until_healthy(&self, target: &Target, unmet: &mut String) {
        target.wait_until_healthy(unmet).await;
        *unmet = "a shard of the cache has no primary, or no replica in sync".into();
        settled(&target.servers()).await;
    }

    fn final_call(&self, client: &mut Caller) -> Option<Call> {
        let list = client.calls;
        client.calls += 1;
        (list < self.lists).then_some(Call::Read { list })
    }

    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Client>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let ready = timeout(within, settled(servers)).await;
        ready.map_err(|_| Verdict::Stalled("the replicas of the cache are not in sync".into()))
    }

    async fn clean(&self, cache: &Client) {
        let keys: Vec<_> = (0..self.lists).map(|list| self.key(Call::Read { list })).collect();
        let args: Vec<_> =
            [&b"DEL"[..]].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
        // Keys that remain only take memory: the next round has another prefix.
        cache.call(&args).await.ok();
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        Checked::new(&calls, keep_violation(checker::check(&calls), &calls, kept))
    }
}
