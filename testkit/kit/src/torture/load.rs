//! Clients that make calls sequentially and record every response.
//!
//! The clients start at different servers. A call that certainly had no effect is omitted from the
//! history. A call with an unknown outcome is recorded without a return.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_check::Operation;
use synod_engine::Random;
use synod_harness::workload::{Calls, Outcome, Server};
use synod_io::sync::lock;
use synod_sim::Rng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::torture::error::{Error, Result};
use crate::torture::service::{FINAL_CLIENT, Service};
use crate::torture::timeline::{End, Timeline};

/// A kind of call that was made this often must be served once. A rarer kind might not come again
/// while the round waits for it.
const MIN_ATTEMPTS: u64 = 20;

#[derive(Clone, Debug)]
pub struct LoadConfig {
    pub clients: u64,
    /// Target rate of all clients together, in calls per second.
    pub rate: u64,
    /// The seed of the clients' calls.
    pub seed: u64,
}

/// The running clients.
pub struct Load<S: Service> {
    shared: Arc<Shared<S>>,
    clients: JoinSet<()>,
    servers: Vec<Server>,
    connections: Vec<Arc<S::Connection>>,
}

struct Shared<S: Service> {
    service: Arc<S>,
    begin: Instant,
    timeline: Timeline,
    /// Maximum pause of a client after a call.
    max_pause: Duration,
    stop: AtomicBool,
    /// Set to end the calls in flight with an unknown outcome.
    abandon: watch::Sender<bool>,
    calls: Mutex<Calls<S>>,
    /// Invocation time of the newest write that stored data, in nanoseconds.
    newest_write: watch::Sender<u64>,
    kinds: Mutex<BTreeMap<&'static str, Attempts>>,
}

/// The calls of one kind.
#[derive(Default)]
struct Attempts {
    count: u64,
    is_any_served: bool,
}

impl<S: Service> Load<S> {
    /// Connects all clients to `servers` and starts them.
    pub async fn start(
        service: &Arc<S>,
        servers: Vec<Server>,
        config: &LoadConfig,
        timeline: &Timeline,
    ) -> Result<Self> {
        let mut connections = Vec::new();
        for client in 0..config.clients {
            let mut servers = servers.clone();
            let first = client as usize % servers.len().max(1);
            servers.rotate_left(first);
            let connection = service.connect(&servers, client).await.map_err(Error::Unreachable)?;
            connections.push(Arc::new(connection));
        }
        let max_pause = Duration::from_secs(2 * config.clients) / config.rate as u32;
        let shared = Arc::new(Shared {
            service: service.clone(),
            begin: Instant::now(),
            timeline: timeline.clone(),
            max_pause,
            stop: AtomicBool::new(false),
            abandon: watch::channel(false).0,
            calls: Mutex::default(),
            newest_write: watch::channel(0).0,
            kinds: Mutex::default(),
        });
        timeline.open();
        let mut clients = JoinSet::new();
        let mut seeds = Random::new(config.seed);
        for (number, connection) in (0..).zip(&connections) {
            let (shared, connection) = (shared.clone(), connection.clone());
            let mut rng = Rng::new(seeds.bits());
            clients.spawn(async move {
                let mut client = shared.service.client(number);
                while !shared.stop.load(Ordering::Relaxed) {
                    let call = shared.service.draw(&mut client, &mut rng);
                    let outcome = shared.call(&connection, number, &call).await;
                    shared.service.ended(&mut client, &call, &outcome);
                    tokio::time::sleep(rng.duration(Duration::ZERO, shared.max_pause)).await;
                }
            });
        }
        Ok(Self { shared, clients, servers, connections })
    }

    /// Waits until a write that is invoked after this call has stored data.
    pub async fn next_write(&self) {
        let now = self.shared.now();
        let mut newest = self.shared.newest_write.subscribe();
        newest.wait_for(|invoked| *invoked > now).await.expect("this value holds the sender");
    }

    /// Describes a frequent kind of call that was never served. A refusal breaks no guarantee, so
    /// the check of the history would pass a service that refuses all of them.
    pub(super) fn never_served(&self) -> Option<String> {
        let kinds = lock(&self.shared.kinds);
        let (kind, attempts) = kinds
            .iter()
            .find(|(_, attempts)| attempts.count >= MIN_ATTEMPTS && !attempts.is_any_served)?;
        Some(format!("none of {} calls of the kind \"{kind}\" has succeeded", attempts.count))
    }

    /// Waits until every client has ended its last call. After `within`, abandons the calls in
    /// flight and returns false.
    pub async fn stop(&mut self, within: Duration) -> bool {
        self.shared.stop.store(true, Ordering::Relaxed);
        let has_ended = timeout(within, self.join_clients()).await.is_ok();
        if !has_ended {
            self.shared.abandon.send_replace(true);
            self.join_clients().await;
        }
        self.shared.timeline.close();
        has_ended
    }

    async fn join_clients(&mut self) {
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client does not panic");
        }
    }

    /// Runs one more client, which observes the final state.
    /// Errors: the reason, if that client cannot connect or one of its calls fails.
    pub async fn run_final_client(&mut self) -> std::result::Result<(), String> {
        let Shared { service, .. } = &*self.shared;
        let connection = Arc::new(service.connect(&self.servers, FINAL_CLIENT).await?);
        self.connections.push(connection.clone());
        let mut client = service.client(FINAL_CLIENT);
        while let Some(call) = service.final_call(&mut client) {
            let outcome = self.shared.call(&connection, FINAL_CLIENT, &call).await;
            service.ended(&mut client, &call, &outcome);
            if let Outcome::NotDone(why) | Outcome::Unknown(why) = outcome {
                return Err(why);
            }
        }
        Ok(())
    }

    /// The connections of all clients.
    pub fn connections(&self) -> &[Arc<S::Connection>] {
        &self.connections
    }

    /// Closes all connections and returns the recorded calls.
    pub async fn finish(self) -> Calls<S> {
        let Shared { service, .. } = &*self.shared;
        if let Some(last) = self.connections.last() {
            service.clean(last).await;
        }
        for connection in self.connections {
            let connection = Arc::into_inner(connection).expect("all clients have ended");
            service.close(connection).await;
        }
        std::mem::take(&mut *lock(&self.shared.calls))
    }
}

impl<S: Service> Shared<S> {
    fn now(&self) -> u64 {
        self.begin.elapsed().as_nanos() as u64
    }

    fn count_attempt(&self, call: &S::Call, outcome: &Outcome<S::Answer>) {
        let mut kinds = lock(&self.kinds);
        let attempts = kinds.entry(self.service.kind(call)).or_default();
        attempts.count += 1;
        attempts.is_any_served |=
            matches!(outcome, Outcome::Done(answer) if self.service.is_served(call, answer));
    }

    /// Makes a call and records it.
    async fn call(
        &self,
        connection: &S::Connection,
        client: u64,
        call: &S::Call,
    ) -> Outcome<S::Answer> {
        let invoked = self.now();
        let mut abandon = self.abandon.subscribe();
        let outcome = tokio::select! {
            outcome = self.service.call(connection, call) => outcome,
            _ = abandon.wait_for(|is_set| *is_set) => Outcome::Unknown("abandoned".into()),
        };
        self.count_attempt(call, &outcome);
        let is_write = !self.service.is_read(call);
        let (end, recorded) = match &outcome {
            Outcome::NotDone(_) => (End::NotDone, None),
            Outcome::Unknown(_) => {
                (End::Unknown, Some(Operation::unknown(client, invoked, call.clone())))
            }
            Outcome::Done(answer) => {
                // A service that declines every write must not seem to make progress.
                if self.service.is_stored(call, answer) {
                    self.newest_write.send_modify(|newest| *newest = invoked.max(*newest));
                }
                let time = invoked..=self.now();
                let recorded = Operation::returned(client, time, call.clone(), answer.clone());
                (End::Done, Some(recorded))
            }
        };
        let mut calls = lock(&self.calls);
        calls.extend(recorded);
        drop(calls);
        if client != FINAL_CLIENT {
            self.timeline.note(end, is_write, Duration::from_nanos(self.now() - invoked));
        }
        outcome
    }
}
