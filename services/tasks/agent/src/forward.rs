//! Serves the fixed ports of apps, and forwards each connection to a ready instance on any machine.
//!
//! The master's list may be out of date, for example just after a machine has lost power. A connection
//! therefore goes to the first instance that its agent confirms, and that accepts it.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use rustix::process::{Resource, getrlimit};
use socket2::{SockRef, TcpKeepalive};
use synod_io::sync::lock;
use synod_tasks_client::confirm::Connector;
use synod_tasks_client::link::PortStates;
use synod_tasks_core::routes::{Holders, Table, Target};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::confirm::Confirmer;
use crate::uplink::KnownMasters;
use crate::{Placement, proxy_protocol, routes};

/// Time after which another instance is tried beside those that have not answered yet.
const NEXT_ATTEMPT: Duration = Duration::from_millis(250);
/// Time after which an attempt has failed. It includes one retransmission of the SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which an instance that has not answered is the last choice.
const AVOIDED: Duration = Duration::from_secs(5);
/// Time for which a connection waits while no instance answers, as during the restart of the only one.
const HOLD: Duration = Duration::from_secs(15);
/// Interval between attempts to open a port that is taken.
const REOPEN: Duration = Duration::from_secs(1);
/// Silence after which either side of a connection is probed. Three lost probes end the connection.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Open files that are left for the agent's other work.
const OTHER_FILES: u64 = 2_048;

/// The agent's handle to the thread that forwards.
pub(crate) struct Forwarder {
    pub(crate) routes: watch::Sender<Arc<Table>>,
    pub(crate) holders: watch::Sender<Holders>,
    pub(crate) states: watch::Receiver<PortStates>,
}

impl Forwarder {
    /// Starts a thread, so that the syncs of the journal delay no connection. Ports are opened at
    /// `listen`, or at all addresses, and at first the saved ones. The thread also runs `confirmer`.
    pub(crate) fn start(
        listen: Option<IpAddr>,
        confirmer: Confirmer,
        holders: Holders,
        placement: &Placement,
    ) -> io::Result<Self> {
        let (routes, wanted) = watch::channel(Arc::new(routes::load(&placement.home())));
        let (holders, latest_holders) = watch::channel(holders);
        let (report, states) = watch::channel(PortStates::new());
        let runtime = synod_io::task::runtime()?;
        runtime.spawn(routes::keep_saved(placement.home(), wanted.clone()));
        {
            let _entered = runtime.enter();
            confirmer.start(&latest_holders, &wanted)?;
        }
        let placement = placement.clone();
        let nodes = move || KnownMasters::load(&placement).addresses();
        let connector = Arc::new(Connector::outlasting_agents().with_masters(nodes));
        let serve = move || runtime.block_on(follow(listen, connector, wanted, report));
        std::thread::Builder::new().name("forward".into()).spawn(serve)?;
        Ok(Self { routes, holders, states })
    }
}

/// An open port. Dropping it closes the listener, and leaves the accepted connections open.
struct Port {
    instances: Arc<Instances>,
    accepting: JoinHandle<()>,
}

impl Drop for Port {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Keeps the open ports equal to the routes, until the agent ends.
async fn follow(
    listen: Option<IpAddr>,
    connector: Arc<Connector>,
    mut wanted: watch::Receiver<Arc<Table>>,
    report: watch::Sender<PortStates>,
) {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(1 << 20);
    let slots = Arc::new(Semaphore::new((files.saturating_sub(OTHER_FILES) / 2).max(256) as usize));
    let mut ports = BTreeMap::<u16, Port>::new();
    loop {
        let routes = wanted.borrow_and_update().clone();
        ports.retain(|number, _| routes.contains_key(number));
        let mut states = PortStates::new();
        for (number, (_, addresses)) in routes.iter() {
            let opened = match ports.remove(number) {
                Some(port) => Ok(port),
                None => bind(listen, *number, Sharing::OnLoopback)
                    .map(|listener| Port::serve(listener, &connector, &slots)),
            };
            states.insert(*number, opened.as_ref().map(drop).map_err(io::Error::to_string));
            if let Ok(port) = opened {
                port.instances.replace(addresses);
                ports.insert(*number, port);
            }
        }

        let has_failed = states.values().any(Result::is_err);
        report.send_if_modified(|before| std::mem::replace(before, states) != *before);
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = sleep(REOPEN), if has_failed => {}
        }
    }
}

/// Whether other agents may listen on the same port.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Sharing {
    /// The agents of `synod up` share the loopback address.
    OnLoopback,
    Never,
}

/// Listens at `listen`, or at all addresses.
pub(crate) fn bind(listen: Option<IpAddr>, port: u16, sharing: Sharing) -> io::Result<TcpListener> {
    let bind = |ip: IpAddr| {
        let socket = if ip.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(sharing == Sharing::OnLoopback && ip.is_loopback())?;
        if ip == Ipv6Addr::UNSPECIFIED {
            SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.bind(SocketAddr::new(ip, port))?;
        socket.listen(1_024)
    };
    match listen {
        Some(ip) => bind(ip),
        // The machine may lack IPv6.
        None => bind(Ipv6Addr::UNSPECIFIED.into()).or_else(|_| bind(Ipv4Addr::UNSPECIFIED.into())),
    }
}

impl Port {
    fn serve(listener: TcpListener, connector: &Arc<Connector>, slots: &Arc<Semaphore>) -> Self {
        let instances =
            Arc::new(Instances { connector: connector.clone(), ..Instances::default() });
        let (targets, slots) = (instances.clone(), slots.clone());
        let accepting = tokio::spawn(async move {
            loop {
                let (client, _, slot) = synod_net::accept_limited(&listener, &slots).await;
                let targets = targets.clone();
                tokio::spawn(async move {
                    forward(client, &targets).await;
                    drop(slot);
                });
            }
        });
        Self { instances, accepting }
    }
}

async fn forward(mut client: TcpStream, instances: &Instances) {
    let Ok((mut instance, target)) = timeout(HOLD, instances.connect()).await else {
        return reset(&client);
    };
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE).with_retries(3);
    for stream in [&client, &instance] {
        // The calls fail only if the peer has already disconnected.
        stream.set_nodelay(true).ok();
        SockRef::from(stream).set_tcp_keepalive(&keepalive).ok();
    }

    let copy = async {
        // The instance decides, because an update may add or remove the setting.
        if target.proxy_protocol {
            proxy_protocol::send(&mut instance, client.peer_addr()?, client.local_addr()?).await?;
        }
        copy_bidirectional(&mut client, &mut instance).await
    };
    if copy.await.is_err() {
        // With an orderly close, the other side would take half a message for a whole one.
        reset(&client);
        reset(&instance);
    }
}

/// Makes the close of a stream reset the connection.
fn reset(stream: &TcpStream) {
    SockRef::from(stream).set_linger(Some(Duration::ZERO)).ok();
}

/// The ready instances of one app.
#[derive(Default)]
struct Instances {
    connector: Arc<Connector>,
    addresses: Mutex<Arc<[Target]>>,
    /// The time until which each instance that has not answered is avoided.
    avoided: Mutex<BTreeMap<Target, Instant>>,
    turn: AtomicUsize,
}

impl Instances {
    fn replace(&self, addresses: &[Target]) {
        *lock(&self.addresses) = addresses.into();
        lock(&self.avoided).retain(|_, until| Instant::now() < *until);
    }

    /// Waits until an instance accepts a connection.
    async fn connect(&self) -> (TcpStream, Target) {
        loop {
            if let Some(connected) = self.try_each().await {
                return connected;
            }
            sleep(NEXT_ATTEMPT / 2).await;
        }
    }

    /// Tries the instances in turn, and those that have not answered lately last.
    async fn try_each(&self) -> Option<(TcpStream, Target)> {
        let addresses = lock(&self.addresses).clone();
        let first = self.turn.fetch_add(1, Relaxed) % addresses.len().max(1);
        let in_turn = || addresses[first..].iter().chain(&addresses[..first]);
        let is_avoided = |address: &&Target| {
            lock(&self.avoided).get(*address).is_some_and(|until| Instant::now() < *until)
        };
        let preferred = in_turn().filter(|address| !is_avoided(address));
        let mut untried = preferred.chain(in_turn().filter(is_avoided));

        let mut attempts = FuturesUnordered::new();
        loop {
            let latest = untried.next();
            attempts.extend(latest.map(|address| self.attempt(address)));
            let unanswered = match timeout(NEXT_ATTEMPT, attempts.next()).await {
                Ok(Some((address, Some(stream)))) => return Some((stream, address.clone())),
                Ok(Some((address, None))) => Some(address),
                Ok(None) => return None,
                // A dead machine refuses nothing. The attempt goes on, in case it is only slow.
                Err(_) => latest,
            };
            let until = Instant::now() + AVOIDED;
            lock(&self.avoided).extend(unanswered.map(|address| (address.clone(), until)));
        }
    }

    async fn attempt<'a>(&self, address: &'a Target) -> (&'a Target, Option<TcpStream>) {
        let connected = timeout(CONNECT_TIMEOUT, self.connector.connect(address)).await;
        (address, connected.ok().and_then(Result::ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(bound: io::Result<SocketAddr>) -> Target {
        Target::unconfirmed("127.0.0.1".into(), bound.unwrap().port())
    }

    #[tokio::test]
    async fn connections_pass_over_instances_that_refuse_or_stay_silent() {
        let refusing = TcpSocket::new_v4().unwrap();
        refusing.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        // Linux drops the SYNs of a listener whose queue is full, as a dead machine does.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let silent = silent.listen(0).unwrap();
        let _queued = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let instances = Instances::default();
        instances
            .replace(&[silent.local_addr(), refusing.local_addr(), good.local_addr()].map(address));
        for _ in 0..6 {
            assert_eq!(
                instances.connect().await.0.peer_addr().unwrap(),
                good.local_addr().unwrap()
            );
        }
        assert!(lock(&instances.avoided).contains_key(&address(silent.local_addr())));
    }
}
