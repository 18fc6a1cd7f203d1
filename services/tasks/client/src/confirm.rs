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
use tokio::time::timeout;

use crate::hosts::Hosts;

/// Time for a question and its answer.
const TIMEOUT: Duration = Duration::from_secs(2);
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

/// The start of a question that was answered with yes.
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
    /// Held during a question, so that a burst of connections asks once.
    asking: Arc<tokio::sync::Mutex<()>>,
}

impl Confirmation {
    fn valid_lease(&self) -> Option<Lease> {
        lock(&self.lease).filter(|lease| lease.validity() != Validity::Expired)
    }

    /// Without an answer, the old lease stays.
    async fn renew(&self, agent: SocketAddr, claim: &Claim) -> io::Result<()> {
        let lease = Lease(Instant::now(), clock::now_ms());
        let is_confirmed = ask(agent, claim).await?;
        *lock(&self.lease) = is_confirmed.then_some(lease);
        Ok(())
    }
}

/// Connects to instances, and keeps their confirmations.
#[derive(Default)]
pub struct Connector {
    hosts: Hosts,
    confirmations: Mutex<BTreeMap<(SocketAddr, Claim), Arc<Confirmation>>>,
}

impl Connector {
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
        let mut task = agent;
        task.set_port(claim.port);
        let stream = TcpStream::connect(task).await?;

        // This process may have been paused since it took the lease.
        match lease.validity() {
            Validity::Fresh | Validity::Aging => Ok(stream),
            Validity::Expired => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn lease(&self, agent: SocketAddr, claim: &Claim) -> io::Result<Lease> {
        let confirmation = self.confirmation(agent, claim);
        if let Some(lease) = confirmation.valid_lease() {
            if lease.validity() == Validity::Aging
                && let Ok(asking) = confirmation.asking.clone().try_lock_owned()
            {
                let claim = claim.clone();
                tokio::spawn(async move {
                    // After a failure, the next connection tries again.
                    confirmation.renew(agent, &claim).await.ok();
                    drop(asking);
                });
            }
            return Ok(lease);
        }

        let _asking = confirmation.asking.lock().await;
        if confirmation.valid_lease().is_none() {
            confirmation.renew(agent, claim).await?;
        }
        confirmation.valid_lease().ok_or_else(|| io::Error::other("the agent denies the address"))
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

    #[tokio::test]
    async fn an_address_is_used_only_while_its_confirmation_lasts() {
        let task = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let agent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut target = Target::unconfirmed("127.0.0.1".into(), task.local_addr().unwrap().port());
        target.confirm_port = Some(agent.local_addr().unwrap().port());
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
        for confirmation in lock(&connector.confirmations).values() {
            lock(&confirmation.lease).as_mut().unwrap().1 -= LEASE_MS;
        }
        assert!(connector.connect(&target).await.is_err() && !connector.is_denied(&target).await);
    }
}
