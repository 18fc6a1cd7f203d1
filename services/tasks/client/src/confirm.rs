//! Connections that reach the intended app or nothing; [`synod_tasks_core::routes`] explains why.
//!
//! The question is one frame with a [`Claim`] on a new TCP connection, and the answer is one frame
//! with a `bool`. Neither is encrypted or signed, like the connections to tasks that they guard.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::{decode, encode, frame};
use synod_io::clock;
use synod_io::sync::lock;
use synod_net::Framed;
use synod_tasks_core::routes::{Claim, Target, Validity};
use tokio::net::TcpStream;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::hosts::Hosts;

/// Time for a question and its answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time after its last use for which a lease is renewed without connections.
const KEPT: Duration = Duration::from_secs(600);
/// Pause between those renewals. Together with three timeouts, it is shorter than a lease.
const KEEP_INTERVAL: Duration = Duration::from_secs(3);
/// A claim has one name of at most 255 bytes.
const MAX_FRAME_BYTES: usize = 512;

/// Answers the question on a connection.
pub async fn answer(stream: TcpStream, confirms: impl FnOnce(&Claim) -> bool) -> io::Result<()> {
    let mut framed = Framed::new(stream);
    let claim = timeout(TIMEOUT, receive(&mut framed)).await??;
    send(&mut framed, &confirms(&claim)).await
}

async fn ask(agent: SocketAddr, claim: &Claim) -> io::Result<bool> {
    let exchange = async {
        let mut framed = Framed::new(TcpStream::connect(agent).await?);
        send(&mut framed, claim).await?;
        receive(&mut framed).await
    };
    timeout(TIMEOUT, exchange).await?
}

async fn send(framed: &mut Framed<TcpStream>, message: &impl Serialize) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame::write(0, 0, &mut bytes, |out| encode(message, out));
    framed.send(&bytes).await
}

async fn receive<T: DeserializeOwned>(framed: &mut Framed<TcpStream>) -> io::Result<T> {
    let frame = framed.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
    decode(&frame.payload).map_err(io::Error::other)
}

/// A time at or after which the port was seen to belong to the app.
#[derive(Clone, Copy)]
struct Lease(Instant, u64);

impl Lease {
    fn validity(self) -> Validity {
        // The monotonic clock stands still while the machine is suspended.
        let Self(since, since_ms) = self;
        let age_ms = clock::now_ms().saturating_sub(since_ms);
        Validity::at(age_ms.max(since.elapsed().as_millis() as u64))
    }
}

/// The latest confirmation of one claim by one agent.
#[derive(Default)]
struct Confirmation {
    lease: Mutex<Option<Lease>>,
    /// The last use, while [`keep`](Self::keep) runs.
    used: Mutex<Option<Instant>>,
    /// Held during a question, so that a burst of connections asks once.
    asking: Arc<tokio::sync::Mutex<()>>,
}

impl Confirmation {
    fn valid_lease(&self) -> Option<Lease> {
        lock(&self.lease).filter(|lease| lease.validity() != Validity::Expired)
    }

    async fn renew(&self, agent: SocketAddr, claim: &Claim) {
        let lease = Lease(Instant::now(), clock::now_ms());
        let is_kept = lock(&self.used).is_some();
        if let Ok(is_confirmed) = ask(agent, claim).await {
            *lock(&self.lease) = is_confirmed.then_some(lease);
        } else if is_kept && self.is_task_alive(task_beside(agent, claim)).await {
            // Within a lease, no other app listens there. The app's task therefore still runs, and
            // the whole rest of its port is yet to come.
            *lock(&self.lease) = Some(lease);
        }
    }

    /// Renews the lease between rare connections, since an agent that is down cannot give a new one.
    async fn keep(self: Arc<Self>, agent: SocketAddr, claim: Claim) {
        loop {
            sleep(KEEP_INTERVAL).await;
            let _asking = self.asking.lock().await;
            let is_wanted = lock(&self.used).is_some_and(|used| used.elapsed() < KEPT);
            match self.valid_lease().filter(|_| is_wanted).map(Lease::validity) {
                Some(Validity::Fresh) => {}
                Some(Validity::Aging) => self.renew(agent, &claim).await,
                Some(Validity::Expired) | None => {
                    *lock(&self.used) = None;
                    return;
                }
            }
        }
    }

    /// Whether the task accepts a connection within the lease.
    async fn is_task_alive(&self, task: SocketAddr) -> bool {
        self.valid_lease().is_some()
            && matches!(timeout(TIMEOUT, TcpStream::connect(task)).await, Ok(Ok(_)))
            && self.valid_lease().is_some()
    }
}

fn task_beside(mut agent: SocketAddr, claim: &Claim) -> SocketAddr {
    agent.set_port(claim.port);
    agent
}

/// Connects to instances, and keeps their confirmations.
#[derive(Default)]
pub struct Connector {
    hosts: Hosts,
    confirmations: Mutex<BTreeMap<(SocketAddr, Claim), Arc<Confirmation>>>,
    outlasts_agents: bool,
}

impl Connector {
    /// A connector that keeps using a recently used instance while its agent is down, for as long as
    /// the instance accepts connections.
    #[must_use]
    pub fn outlasting_agents() -> Self {
        Self { outlasts_agents: true, ..Self::default() }
    }

    /// Connects to an instance that its agent confirms. The caller sets the timeout.
    pub async fn connect(&self, target: &Target) -> io::Result<TcpStream> {
        let Some(confirm_port) = target.confirm_port else {
            return self.hosts.connect(&target.host, target.claim.port).await;
        };
        // A name may stand for several machines, so each address needs its own confirmation.
        let mut connected = Err(io::ErrorKind::NotFound.into());
        for mut agent in self.hosts.resolve(&target.host).await? {
            agent.set_port(confirm_port);
            connected = self.connect_beside(agent, &target.claim).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    async fn connect_beside(&self, agent: SocketAddr, claim: &Claim) -> io::Result<TcpStream> {
        let lease = self.lease(agent, claim).await?;
        let stream = TcpStream::connect(task_beside(agent, claim)).await?;

        // This process may have been paused since it took the lease.
        match lease.validity() {
            Validity::Fresh | Validity::Aging => Ok(stream),
            Validity::Expired => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn lease(&self, agent: SocketAddr, claim: &Claim) -> io::Result<Lease> {
        let confirmation = self.confirmation(agent, claim);
        lock(&confirmation.used).iter_mut().for_each(|used| *used = Instant::now());
        if let Some(lease) = confirmation.valid_lease() {
            if lease.validity() == Validity::Aging
                && let Ok(asking) = confirmation.asking.clone().try_lock_owned()
            {
                self.renew(confirmation, asking, agent, claim.clone());
            }
            return Ok(lease);
        }

        let asking = confirmation.asking.clone().lock_owned().await;
        if confirmation.valid_lease().is_none() {
            self.renew(confirmation.clone(), asking, agent, claim.clone()).await?;
        }
        confirmation.valid_lease().ok_or_else(|| io::Error::other("the address is not confirmed"))
    }

    /// Asks in a task of its own. Callers give up early, and a slow agent would never get a lease.
    fn renew(
        &self,
        confirmation: Arc<Confirmation>,
        asking: OwnedMutexGuard<()>,
        agent: SocketAddr,
        claim: Claim,
    ) -> JoinHandle<()> {
        if self.outlasts_agents && lock(&confirmation.used).replace(Instant::now()).is_none() {
            tokio::spawn(confirmation.clone().keep(agent, claim.clone()));
        }
        tokio::spawn(async move {
            confirmation.renew(agent, &claim).await;
            drop(asking);
        })
    }

    fn confirmation(&self, agent: SocketAddr, claim: &Claim) -> Arc<Confirmation> {
        let (mut all, key) = (lock(&self.confirmations), (agent, claim.clone()));
        // The test of the length spreads the cost of the sweep over many new entries.
        if all.len().is_multiple_of(64) && !all.contains_key(&key) {
            all.retain(|_, known| Arc::strong_count(known) > 1 || known.valid_lease().is_some());
        }
        all.entry(key).or_default().clone()
    }

    /// Whether the target's agent answers that no healthy task of the app has the port.
    pub async fn is_denied(&self, target: &Target) -> bool {
        let Some(confirm_port) = target.confirm_port else { return false };
        for mut agent in self.hosts.resolve(&target.host).await.unwrap_or_default() {
            agent.set_port(confirm_port);
            if let Ok(is_confirmed) = ask(agent, &target.claim).await {
                return !is_confirmed;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use synod_tasks_core::routes::LEASE_MS;
    use tokio::net::TcpListener;

    use super::*;

    /// The listeners of a task and of its agent, and their target.
    async fn instance() -> (TcpListener, TcpListener, Target) {
        let task = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut target = Target::unconfirmed("127.0.0.1".into(), task.local_addr().unwrap().port());
        target.confirm_port = Some(agent.local_addr().unwrap().port());
        (task, agent, target)
    }

    /// Waits for the question in flight, and then makes the lease older by `ms`.
    async fn age(connector: &Connector, ms: u64) {
        let confirmation = lock(&connector.confirmations).values().next().unwrap().clone();
        let _asking = confirmation.asking.lock().await;
        lock(&confirmation.lease).as_mut().expect("there is a lease").1 -= ms;
    }

    #[tokio::test]
    async fn an_answer_counts_although_its_caller_has_given_up() {
        let (_task, agent, target) = instance().await;
        let connector = Connector::default();
        let question = tokio::select! {
            connected = connector.connect(&target) => panic!("{connected:?}"),
            accepted = agent.accept() => accepted.unwrap().0,
        };
        answer(question, |_| true).await.unwrap();
        drop(agent);
        connector.connect(&target).await.unwrap();
    }

    #[tokio::test]
    async fn a_task_outlasts_its_agent_until_its_port_was_closed_for_a_lease() {
        let (task, agent, target) = instance().await;
        let connector = Connector::outlasting_agents();
        let answering = async move { answer(agent.accept().await.unwrap().0, |_| true).await };
        tokio::try_join!(connector.connect(&target), answering).unwrap();
        for _ in 0..6 {
            age(&connector, LEASE_MS / 4).await;
            connector.connect(&target).await.unwrap();
        }

        age(&connector, LEASE_MS / 4).await;
        let address = task.local_addr().unwrap();
        drop(task);
        for _ in 0..3 {
            connector.connect(&target).await.unwrap_err();
            age(&connector, LEASE_MS / 4).await;
        }
        let _other_app = TcpListener::bind(address).await.unwrap();
        connector.connect(&target).await.unwrap_err();
    }

    #[tokio::test]
    async fn a_lease_is_renewed_between_connections() {
        let (_task, agent, target) = instance().await;
        let connector = Connector::outlasting_agents();
        let answering = async || answer(agent.accept().await.unwrap().0, |_| true).await;
        tokio::try_join!(connector.connect(&target), answering()).unwrap();
        timeout(Duration::from_millis(LEASE_MS), answering()).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn an_address_is_used_only_while_its_confirmation_lasts() {
        let (_task, agent, target) = instance().await;
        let is_held = Arc::new(AtomicBool::new(false));
        let holds = is_held.clone();
        let answering = tokio::spawn(async move {
            loop {
                answer(agent.accept().await.unwrap().0, |_| holds.load(Relaxed)).await.ok();
            }
        });

        let connector = Connector::default();
        assert!(connector.connect(&target).await.is_err() && connector.is_denied(&target).await);
        is_held.store(true, Relaxed);
        connector.connect(&target).await.unwrap();

        answering.abort();
        answering.await.unwrap_err();
        connector.connect(&target).await.expect("the lease covers a restart of the agent");
        age(&connector, LEASE_MS).await;
        assert!(connector.connect(&target).await.is_err() && !connector.is_denied(&target).await);
    }
}
