//! Clients that hold leases, compact the history, and watch with interruptions, beside the
//! key-value workload. [`synod_kv_sim::lease_checker`] has the rules that are checked.
//!
//! The round's uninterrupted [watchers](super::watchers) supply the reference history, so
//! compaction never passes them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_check::watch::{Batch, Event};
use synod_client::mvcc::{self, Output, Read};
use synod_client::{KvClient, Options};
use synod_engine::Random;
use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_kit::torture::Verdict;
use synod_kv_sim::lease_checker::{Leases, Watch, key};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::watchers::Progress;

mod etcd;
mod native;

pub(crate) use etcd::Etcd;
pub(crate) use native::Native;

const HOLDERS: usize = 6;
/// The first watcher reconnects only after failures, so that it sees an expiry without delay.
const WATCHERS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(1);
/// Allowed speed of the servers' clocks above that of this machine, in millionths.
const DRIFT_PPM: u32 = 10_000;

/// The protocol through which the clients reach the store.
pub(crate) trait Protocol: Send + 'static {
    /// Whether watches request previous values.
    const HAS_PREV: bool;

    /// Creates a client that tries `addresses` in order.
    fn new(addresses: Vec<String>, options: Options) -> Self;

    /// Makes a request. Returns the id of a new lease, the revision of a put, or else any number.
    fn call(&mut self, request: Request) -> impl Future<Output = Result<i64, Failed>> + Send;

    /// Watches `prefix` from revision `from` on, on a new connection, until the watch fails or is
    /// compacted. Returns the last compacted revision in the second case.
    fn watch(
        &mut self,
        prefix: &str,
        from: u64,
        on_batch: impl FnMut(Batch) + Send,
    ) -> impl Future<Output = Option<u64>> + Send;
}

/// A request that both protocols support.
pub(crate) enum Request {
    Grant { ttl_s: u64 },
    Put { key: bytes::Bytes, lease: i64 },
    Renew { lease: i64 },
    Revoke { lease: i64 },
    Compact { revision: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failed {
    LeaseNotFound,
    /// The request may or may not have taken effect.
    Other,
}

pub(super) struct LeaseClients {
    shared: Arc<Shared>,
    kv: KvClient,
    holders: JoinSet<()>,
    compactor: JoinSet<()>,
    watchers: JoinSet<Result<Watch, ErrorMessage>>,
    /// The revision at which the watchers may stop, once known.
    until: watch::Sender<Option<u64>>,
}

struct Shared {
    prefix: String,
    start: Instant,
    leases: Mutex<Leases>,
    is_ending: AtomicBool,
}

/// The observations of the clients, after all their leases have ended.
pub(super) struct Observed {
    shared: Arc<Shared>,
    watches: Vec<Watch>,
    /// The revision up to which the watches are complete.
    pub(super) through: u64,
}

impl LeaseClients {
    /// Starts the clients. They compact the history up to `compactable`, if that is given. Returns
    /// `None` if the cluster grants no leases through this protocol.
    pub(super) async fn start<P: Protocol>(
        addresses: &[String],
        options: &Options,
        prefix: &str,
        compactable: Option<Progress>,
        seed: u64,
    ) -> Result<Option<Self>, ErrorMessage> {
        let client = |number: usize| {
            let mut addresses = addresses.to_vec();
            let first = number % addresses.len();
            addresses.rotate_left(first);
            P::new(addresses, options.clone())
        };
        // A local cluster is new, and may not serve yet.
        let attempts = if compactable.is_some() { 30 } else { 3 };
        if !grants_leases(client(0), attempts).await {
            return Ok(None);
        }
        let kv = KvClient::connect(addresses.to_vec(), options.clone()).await;
        let kv = kv.map_err(ErrorMessage::new)?;
        let read = kv.evaluate(Read::Leases).await;
        let revision = read.map_err(ErrorMessage::new)?.revision;
        let (prefix, start) = (prefix.to_owned(), Instant::now());
        let (leases, is_ending) = (Mutex::default(), AtomicBool::new(false));
        let shared = Arc::new(Shared { prefix, start, leases, is_ending });
        let (mut random, until) = (Random::new(seed), watch::channel(None).0);
        let (mut holders, mut compactor, mut watchers) =
            (JoinSet::new(), JoinSet::new(), JoinSet::new());
        for number in 0..HOLDERS {
            holders.spawn(hold_leases(client(number), shared.clone(), random.fork()));
        }
        for number in 0..WATCHERS {
            let interruptions = (number > 0).then(|| random.fork());
            let (shared, until) = (shared.clone(), until.subscribe());
            watchers.spawn(follow(client(number), shared, revision, interruptions, until));
        }
        if let Some(compactable) = compactable {
            compactor.spawn(compact(client(0), compactable));
        }
        Ok(Some(Self { shared, kv, holders, compactor, watchers, until }))
    }

    /// Stops the renewals, and waits until all leases have expired and the watchers have seen that.
    pub(super) async fn end(mut self, bound: Duration) -> Result<Observed, Verdict> {
        let stalled = |what: &str| Verdict::Stalled(format!("{what} within {bound:?}"));
        self.shared.is_ending.store(true, Ordering::Relaxed);
        self.compactor.abort_all();
        let holders = std::mem::take(&mut self.holders).join_all();
        timeout(bound, holders).await.map_err(|_| stalled("no lease was granted"))?;
        let expired = timeout(bound, self.all_expired()).await;
        let through = expired.map_err(|_| stalled("a lease without renewals did not expire"))?;
        self.until.send_replace(Some(through));
        let watches = timeout(bound, self.watchers.join_all()).await;
        let watches = watches.map_err(|_| stalled("a watcher did not see the leases expire"))?;
        let watches = watches.into_iter().collect::<Result<_, _>>();
        let watches = watches.map_err(|why| Verdict::Violation(why.into()))?;
        Ok(Observed { shared: self.shared, watches, through })
    }

    /// Waits until the store has none of the round's leases. Returns its revision.
    async fn all_expired(&self) -> u64 {
        loop {
            if let Ok(mvcc::Done { revision, output: Output::Leases(alive) }) =
                self.kv.evaluate(Read::Leases).await
                && !alive.iter().any(|id| lock(&self.shared.leases).contains(*id))
            {
                return revision;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl Observed {
    /// Checks the observations. `history` has all events of the round, if they are known.
    pub(super) fn check(&self, history: Option<&[Event]>) -> Result<(), ErrorMessage> {
        let leases = lock(&self.shared.leases);
        let compactions: usize = self.watches.iter().map(Watch::compactions).sum();
        tracing::info!("{} leases expired; {compactions} watches were compacted", leases.expired());
        leases.check_expiry(DRIFT_PPM)?;
        let Some(history) = history else { return Ok(()) };
        leases.check_keys(history)?;
        Ok(self.watches.iter().try_for_each(|watch| watch.check(history, self.through))?)
    }
}

impl Shared {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }

    fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }
}

async fn grants_leases(mut client: impl Protocol, attempts: u32) -> bool {
    for _ in 0..attempts {
        if client.call(Request::Grant { ttl_s: 2 }).await.is_ok() {
            return true;
        }
        sleep(RETRY_PAUSE).await;
    }
    false
}

/// Holds one lease after the other, and at least one.
async fn hold_leases(mut client: impl Protocol, shared: Arc<Shared>, mut random: Random) {
    loop {
        let (ttl_s, sent_at) = (random.between(2, 3), shared.now());
        let Ok(lease) = client.call(Request::Grant { ttl_s }).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let ttl = Duration::from_secs(ttl_s);
        lock(&shared.leases).granted(lease, ttl, sent_at);
        hold(&mut client, &shared, &mut random, lease, ttl).await;
        if shared.is_ending() {
            return;
        }
    }
}

/// Attaches keys to a lease, renews it a few times, and then revokes or abandons it.
async fn hold(
    client: &mut impl Protocol,
    shared: &Shared,
    random: &mut Random,
    lease: i64,
    ttl: Duration,
) {
    let keys = random.between(1, 3);
    for step in 0..keys + random.below(6) {
        let done = if step < keys {
            let key = key(&shared.prefix, lease, step);
            let revision = client.call(Request::Put { key: key.clone(), lease }).await;
            revision.map(|revision| lock(&shared.leases).stored(lease, key, revision as u64))
        } else if shared.is_ending() {
            return;
        } else {
            sleep(random.duration(Duration::ZERO, ttl * 4 / 5)).await;
            let sent_at = shared.now();
            let renewed = client.call(Request::Renew { lease }).await;
            renewed.map(|_| lock(&shared.leases).renewed(lease, sent_at))
        };
        if done == Err(Failed::LeaseNotFound) {
            return lock(&shared.leases).ended(lease, shared.now());
        }
    }
    if random.below(4) == 0 {
        lock(&shared.leases).revoking(lease, shared.now());
        // If this fails, the lease expires.
        client.call(Request::Revoke { lease }).await.ok();
    }
}

async fn compact(mut client: impl Protocol, compactable: Progress) {
    loop {
        sleep(COMPACTION_INTERVAL).await;
        // The revision may be compacted already, and the next attempt makes up for a failure.
        client.call(Request::Compact { revision: compactable.slowest() }).await.ok();
    }
}

/// Watches the round's keys after `revision`, and resumes after every failure. With
/// `interruptions`, also disconnects at random, sometimes for long enough to be compacted.
async fn follow<P: Protocol>(
    mut client: P,
    shared: Arc<Shared>,
    revision: u64,
    mut interruptions: Option<Random>,
    until: watch::Receiver<Option<u64>>,
) -> Result<Watch, ErrorMessage> {
    let watch = Mutex::new(Watch::after(revision, P::HAS_PREV));
    let is_complete = || until.borrow().is_some_and(|until| lock(&watch).through() >= until);
    while !is_complete() {
        let mut draw = |max_ms| Some(Duration::from_millis(interruptions.as_mut()?.below(max_ms)));
        let (connected, pause) = (draw(3_000).unwrap_or(Duration::MAX), draw(4_000));
        let (from, begin) = (lock(&watch).through() + 1, Instant::now());
        let watching = client.watch(&shared.prefix, from, |batch| {
            lock(&shared.leases).watched(&batch.events, shared.now());
            lock(&watch).received(batch);
        });
        let interrupted = async {
            while !is_complete() && (begin.elapsed() < connected || shared.is_ending()) {
                sleep(RETRY_PAUSE).await;
            }
        };
        let pause = tokio::select! {
            ended = watching => match ended {
                Some(compacted) => lock(&watch).compacted(compacted).map(|()| Duration::ZERO)?,
                None => RETRY_PAUSE,
            },
            () = interrupted => pause.filter(|_| !shared.is_ending()).unwrap_or_default(),
        };
        sleep(pause).await;
    }
    Ok(watch.into_inner().expect("the watcher has not panicked"))
}
