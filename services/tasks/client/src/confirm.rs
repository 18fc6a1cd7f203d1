//! Connections that reach the intended app or nothing; [`synod_tasks_core::routes`] explains why.
//!
//! A lease on an address has three sources. Each shows that the app's task ran when the lease began.
//!
//! 1. The instance's agent confirms the claim (`question`).
//! 2. That agent is silent, but the task accepts a connection within an earlier lease.
//! 3. That agent is silent, but the task accepts a connection, and the master vouches for it
//!    afterwards (`witness`).

mod question;
mod witness;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_io::clock;
use synod_io::sync::lock;
use synod_tasks_core::routes::{Target, Validity};
use tokio::net::TcpStream;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::question::ask;
pub use self::question::{answer, narrow_key};
use self::witness::is_vouched_for;
use crate::hosts::Hosts;

/// Time for a question and its answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time without an answer after which the master is asked too, if there is no lease.
const SLOW_ANSWER: Duration = Duration::from_millis(200);
/// Time after its last use for which a lease is renewed without connections.
const KEPT: Duration = Duration::from_secs(600);
/// Pause between those renewals. Together with three timeouts, it is shorter than a lease.
const KEEP_INTERVAL: Duration = Duration::from_secs(3);

/// Asks the master whether it vouches for a target. The answer must not be older than the call.
type Witness = Arc<dyn Fn(Target) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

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
    witness: Option<Witness>,
}

impl Confirmation {
    fn valid_lease(&self) -> Option<Lease> {
        lock(&self.lease).filter(|lease| lease.validity() != Validity::Expired)
    }

    async fn renew(&self, agent: SocketAddr, target: &Target) {
        let lease = Lease(Instant::now(), clock::now_ms());
        let task = task_beside(agent, target);
        // A hung agent refuses nothing. Without a lease, a client is waiting, perhaps for a DNS answer.
        let vouched = async {
            sleep(SLOW_ANSWER).await;
            self.is_task_alive(task, target).await
        };
        let answer = tokio::select! {
            biased;
            answer = ask(agent, target) => answer,
            true = vouched, if self.valid_lease().is_none() => Ok(true),
        };

        if let Ok(is_confirmed) = answer {
            *lock(&self.lease) = is_confirmed.then_some(lease);
        } else if self.is_task_alive(task, target).await {
            // The app's task still runs, so the whole rest of its port is yet to come.
            *lock(&self.lease) = Some(lease);
        }
    }

    /// Renews the lease between rare connections, since an agent that is down cannot give a new one.
    async fn keep(self: Arc<Self>, agent: SocketAddr, target: Target) {
        loop {
            sleep(KEEP_INTERVAL).await;
            let _asking = self.asking.lock().await;
            let is_wanted = lock(&self.used).is_some_and(|used| used.elapsed() < KEPT);
            match self.valid_lease().filter(|_| is_wanted).map(Lease::validity) {
                Some(Validity::Fresh) => {}
                Some(Validity::Aging) => self.renew(agent, &target).await,
                Some(Validity::Expired) | None => {
                    *lock(&self.used) = None;
                    return;
                }
            }
        }
    }

    /// Whether a connection is accepted at a time when no other app can have the port.
    async fn is_task_alive(&self, task: SocketAddr, target: &Target) -> bool {
        let is_kept = || lock(&self.used).is_some() && self.valid_lease().is_some();
        if !is_kept() && self.witness.is_none() {
            return false;
        }
        if !matches!(timeout(TIMEOUT, TcpStream::connect(task)).await, Ok(Ok(_))) {
            return false;
        }
        if is_kept() {
            return true;
        }

        // The master is asked last. It stops vouching for a task before it gives the port to another app.
        let Some(witness) = &self.witness else { return false };
        timeout(TIMEOUT, witness(target.clone())).await == Ok(true)
    }
}

fn task_beside(mut agent: SocketAddr, target: &Target) -> SocketAddr {
    agent.set_port(target.claim.port);
    agent
}

/// Connects to instances, and keeps their confirmations.
#[derive(Default)]
pub struct Connector {
    hosts: Hosts,
    confirmations: Mutex<BTreeMap<(SocketAddr, Target), Arc<Confirmation>>>,
    outlasts_agents: bool,
    witness: Option<Witness>,
}

impl Connector {
    /// A connector that keeps using a recently used instance while its agent is down, for as long as
    /// the instance accepts connections.
    pub fn outlasting_agents() -> Self {
        Self { outlasts_agents: true, ..Self::default() }
    }

    /// Also uses an instance whose agent is down, if the master vouches for it. `nodes` returns
    /// the HTTP addresses of the nodes.
    pub fn with_masters(self, nodes: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        let witness: Witness = Arc::new(move |target| Box::pin(is_vouched_for(nodes(), target)));
        Self { witness: Some(witness), ..self }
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
            connected = self.connect_beside(agent, target).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    async fn connect_beside(&self, agent: SocketAddr, target: &Target) -> io::Result<TcpStream> {
        let lease = self.lease(agent, target).await?;
        let stream = TcpStream::connect(task_beside(agent, target)).await?;

        // This process may have been paused since it took the lease.
        match lease.validity() {
            Validity::Fresh | Validity::Aging => Ok(stream),
            Validity::Expired => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn lease(&self, agent: SocketAddr, target: &Target) -> io::Result<Lease> {
        let confirmation = self.confirmation(agent, target);
        lock(&confirmation.used).iter_mut().for_each(|used| *used = Instant::now());
        if let Some(lease) = confirmation.valid_lease() {
            if lease.validity() == Validity::Aging
                && let Ok(asking) = confirmation.asking.clone().try_lock_owned()
            {
                self.renew(confirmation, asking, agent, target.clone());
            }
            return Ok(lease);
        }

        let asking = confirmation.asking.clone().lock_owned().await;
        if confirmation.valid_lease().is_none() {
            self.renew(confirmation.clone(), asking, agent, target.clone()).await?;
        }
        confirmation.valid_lease().ok_or_else(|| io::Error::other("the address is not confirmed"))
    }

    /// Asks in a task of its own. Callers give up early, and a slow agent would never get a lease.
    fn renew(
        &self,
        confirmation: Arc<Confirmation>,
        asking: OwnedMutexGuard<()>,
        agent: SocketAddr,
        target: Target,
    ) -> JoinHandle<()> {
        if self.outlasts_agents && lock(&confirmation.used).replace(Instant::now()).is_none() {
            tokio::spawn(confirmation.clone().keep(agent, target.clone()));
        }
        tokio::spawn(async move {
            confirmation.renew(agent, &target).await;
            drop(asking);
        })
    }

    fn confirmation(&self, agent: SocketAddr, target: &Target) -> Arc<Confirmation> {
        let (mut all, key) = (lock(&self.confirmations), (agent, target.clone()));
        // The test of the length spreads the cost of the sweep over many new entries.
        if all.len().is_multiple_of(64) && !all.contains_key(&key) {
            all.retain(|_, known| Arc::strong_count(known) > 1 || known.valid_lease().is_some());
        }
        let create = || Confirmation { witness: self.witness.clone(), ..Confirmation::default() };
        all.entry(key).or_insert_with(|| Arc::new(create())).clone()
    }

    /// Whether the target's agent answers that no healthy task of the app has the port.
    pub async fn is_denied(&self, target: &Target) -> bool {
        let Some(confirm_port) = target.confirm_port else { return false };
        for mut agent in self.hosts.resolve(&target.host).await.unwrap_or_default() {
            agent.set_port(confirm_port);
            if let Ok(is_confirmed) = ask(agent, target).await {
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

    /// Answers as an agent at which the target's app has the port, or none has.
    async fn reply(question: TcpStream, is_held: bool) -> io::Result<()> {
        let claim = |port, _| is_held.then(|| Target::unconfirmed("".into(), port).claim);
        answer(question, "", claim).await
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
        reply(question, true).await.unwrap();
        drop(agent);
        connector.connect(&target).await.unwrap();
    }

    #[tokio::test]
    async fn a_task_outlasts_its_agent_until_its_port_was_closed_for_a_lease() {
        let (task, agent, target) = instance().await;
        let connector = Connector::outlasting_agents();
        let answering = async move { reply(agent.accept().await.unwrap().0, true).await };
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

    fn with_witness(is_vouched: bool) -> Connector {
        let witness: Witness = Arc::new(move |_| Box::pin(std::future::ready(is_vouched)));
        Connector { witness: Some(witness), ..Connector::default() }
    }

    #[tokio::test]
    async fn the_master_vouches_for_a_task_whose_agent_is_down_but_overrules_no_denial() {
        let (_task, agent, target) = instance().await;
        let (connector, address) = (with_witness(true), agent.local_addr().unwrap());
        let confirmation = connector.confirmation(address, &target);
        *lock(&confirmation.lease) = Some(Lease(Instant::now(), clock::now_ms()));
        let denying = async { reply(agent.accept().await.unwrap().0, false).await };
        tokio::join!(confirmation.renew(address, &target), denying).1.unwrap();
        assert!(confirmation.valid_lease().is_none());

        drop(agent);
        connector.connect(&target).await.unwrap();
        with_witness(false).connect(&target).await.unwrap_err();
    }

    #[tokio::test]
    async fn the_master_is_asked_before_the_question_to_a_hung_agent_times_out() {
        let (_task, _agent, target) = instance().await;
        // A busy machine may need several attempts.
        for _ in 0..30 {
            let begin = Instant::now();
            if with_witness(true).connect(&target).await.is_ok() && begin.elapsed() < TIMEOUT {
                return;
            }
        }
        panic!("each connection has waited for the timeout");
    }

    #[tokio::test]
    async fn a_lease_is_renewed_between_connections() {
        let (_task, agent, target) = instance().await;
        let connector = Connector::outlasting_agents();
        let answering = async || reply(agent.accept().await.unwrap().0, true).await;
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
                let question = agent.accept().await.unwrap().0;
                reply(question, holds.load(Relaxed)).await.ok();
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
