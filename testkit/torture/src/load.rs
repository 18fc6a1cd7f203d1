//! Clients that make calls sequentially and record every response.
//!
//! The clients start at different servers. A call that certainly had no effect is omitted from the
//! history. A call with an unknown outcome is recorded without a return.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use synod_check::Operation;
use synod_engine::Random;
use synod_sim::Dice;
use synod_workload::{Calls, Outcome, Server};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::{Error, Result};
use crate::service::{LAST, Service};
use crate::timeline::{End, Timeline};

#[cfg(test)]
mod tests;

/// Settings of the client load.
#[derive(Clone, Debug)]
pub(crate) struct Habits {
    pub(crate) clients: u64,
    /// Target rate of all clients together, in calls per second.
    pub(crate) rate: u64,
    pub(crate) seed: u64,
}

/// The running clients.
pub(crate) struct Load<S: Service> {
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
    rest: Duration,
    stop: AtomicBool,
    calls: Mutex<Calls<S>>,
    /// Invocation time of the newest completed write, in nanoseconds.
    newest_write: watch::Sender<u64>,
}

impl<S: Service> Load<S> {
    /// Connects all clients to `servers` and starts them.
    pub(crate) async fn start(
        service: &Arc<S>,
        servers: Vec<Server>,
        habits: &Habits,
        timeline: &Timeline,
    ) -> Result<Self> {
        let mut connections = Vec::new();
        for client in 0..habits.clients {
            let mut servers = servers.clone();
            let first = client as usize % servers.len();
            servers.rotate_left(first);
            let connection = service.connect(&servers, client).await.map_err(Error::Unreachable)?;
            connections.push(Arc::new(connection));
        }
        let rest = Duration::from_secs(2 * habits.clients) / habits.rate as u32;
        let shared = Arc::new(Shared {
            service: service.clone(),
            begin: Instant::now(),
            timeline: timeline.clone(),
            rest,
            stop: AtomicBool::new(false),
            calls: Mutex::default(),
            newest_write: watch::channel(0).0,
        });
        timeline.open();
        let mut clients = JoinSet::new();
        let mut chance = Random::new(habits.seed);
        for (number, connection) in (0..).zip(&connections) {
            let (shared, connection) = (shared.clone(), connection.clone());
            let mut dice = Dice::new(chance.bits());
            clients.spawn(async move {
                let mut client = shared.service.client(number);
                while !shared.stop.load(Ordering::Relaxed) {
                    let call = shared.service.draw(&mut client, &mut dice);
                    let outcome = shared.call(&connection, number, &call).await;
                    shared.service.ended(&mut client, &call, &outcome);
                    tokio::time::sleep(dice.duration(Duration::ZERO, shared.rest)).await;
                }
            });
        }
        Ok(Self { shared, clients, servers, connections })
    }

    /// Waits for the completion of a write that is invoked after this call.
    pub(crate) async fn next_write(&self) {
        let now = self.shared.now();
        let mut newest = self.shared.newest_write.subscribe();
        newest.wait_for(|asked| *asked > now).await.expect("this value holds the sender");
    }

    /// Waits until every client has ended its last call.
    pub(crate) async fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client does not panic");
        }
        self.shared.timeline.close();
    }

    /// Runs one more client, which observes the final state.
    ///
    /// # Errors
    /// The reason, if that client cannot connect or one of its calls fails.
    pub(crate) async fn see_all(&mut self) -> std::result::Result<(), String> {
        let Shared { service, .. } = &*self.shared;
        let connection = Arc::new(service.connect(&self.servers, LAST).await?);
        self.connections.push(connection.clone());
        let mut client = service.client(LAST);
        while let Some(call) = service.last(&mut client) {
            let outcome = self.shared.call(&connection, LAST, &call).await;
            service.ended(&mut client, &call, &outcome);
            if let Outcome::NotDone(why) | Outcome::Unknown(why) = outcome {
                return Err(why);
            }
        }
        Ok(())
    }

    /// The connections of all clients.
    pub(crate) fn connections(&self) -> &[Arc<S::Connection>] {
        &self.connections
    }

    /// Closes all connections and returns the recorded calls.
    pub(crate) async fn finish(self) -> Calls<S> {
        let Shared { service, .. } = &*self.shared;
        if let Some(last) = self.connections.last() {
            service.clean(last).await;
        }
        for connection in self.connections {
            let connection = Arc::into_inner(connection).expect("all clients have ended");
            service.close(connection).await;
        }
        std::mem::take(&mut *self.shared.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<S: Service> Shared<S> {
    fn now(&self) -> u64 {
        self.begin.elapsed().as_nanos() as u64
    }

    /// Makes a call and records it.
    async fn call(
        &self,
        connection: &S::Connection,
        client: u64,
        call: &S::Call,
    ) -> Outcome<S::Answer> {
        let asked = self.now();
        let outcome = self.service.call(connection, call).await;
        let is_write = !self.service.is_read(call);
        let (end, recorded) = match &outcome {
            Outcome::NotDone(_) => (End::NotDone, None),
            Outcome::Unknown(_) => {
                (End::Unknown, Some(Operation::unknown(client, asked, call.clone())))
            }
            Outcome::Done(answer) => {
                if is_write {
                    self.newest_write.send_modify(|newest| *newest = asked.max(*newest));
                }
                let time = asked..=self.now();
                let recorded = Operation::returned(client, time, call.clone(), answer.clone());
                (End::Done, Some(recorded))
            }
        };
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        calls.extend(recorded);
        drop(calls);
        if client != LAST {
            self.timeline.note(end, is_write, Duration::from_nanos(self.now() - asked));
        }
        outcome
    }
}
