//! A running solo node, which [`start_at`] creates from a configuration, an engine and its user.

use std::io;
use std::net::UdpSocket;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use synod_engine::{GroupId, NodeId, Random, SmallMap, SmallSet, Token};
use synod_io::file::create_dir_durably;
use synod_wal::{Log, Preparation};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::api::bounds::HostedEngine;
use crate::core::inbox::Stop;
use crate::host::Host;
use crate::solo::core::{Core, Out, Peer};
use crate::solo::mail::{Asked, Busy, Mail, Waiting};
use crate::solo::{Config, Counts, User, datagram, lookups};
use crate::startup::threads::{run_core, spawn};
use crate::storage::directory::Home;
use crate::storage::known_peers::KnownPeers;
use crate::storage::sync::{self, Journal, SyncReport};
use crate::udp::{Socket, Sockets};
use crate::{Endpoints, Identity, Lock, StartError, StopReason};

/// Interval between checks that the directory still exists.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The engine name stored in the directory. It keeps a replicated log from opening it.
const ENGINE: &str = "solo";

/// A running node. Dropped without [`shutdown`](Self::shutdown) it stops as if it were killed.
pub struct Node<E: HostedEngine> {
    identity: Identity,
    counts: Arc<Mutex<Counts>>,
    requests: tokio::sync::mpsc::Sender<Asked<E>>,
    mail: Arc<Mail<E>>,
    stopped: watch::Receiver<Option<StopReason>>,
    thread: Option<JoinHandle<()>>,
}

/// Starts a node: binds its port, locks and checks its directory, replays its log into the engine, and
/// runs. All rules of the engine are kept.
///
/// The members of a [fixed group](Endpoints::fixed_group) may have host names.
/// The node listens on all addresses of its own name, and resolves all names again every second.
///
/// # Errors
/// [`StartError`]; nothing that was acknowledged is lost.
pub fn start_at<E: HostedEngine, U: User<E>>(
    config: &Config,
    endpoints: &Endpoints,
    engine: impl FnOnce(&Identity) -> E::Config,
    user: U,
) -> Result<Node<E>, StartError> {
    let io = |error| StartError::Io { path: config.dir.clone(), error };
    let sockets = bind(config, endpoints)?;
    let lock = Lock::take(&config.dir)?;
    let mut identity = lock.identity(config.cluster, config.node, Some(ENGINE), false)?;
    let (engine, log) = replay::<E>(config, engine(&identity))?;
    lock.log_begun(&mut identity)?;
    let runtime = synod_io::task::runtime().map_err(io)?;
    let (requests, queue) = tokio::sync::mpsc::channel(config.limits.max_queued_requests.max(1));
    let mail = Arc::new(Mail::new(0));
    let sockets = {
        let _guard = runtime.enter();
        lookups::start(config.node, endpoints, &mail);
        let sockets = sockets.into_iter().map(Socket::plain).collect::<io::Result<_>>();
        Sockets::new(sockets.map_err(io)?, None, endpoints.key.clone(), "solo").map_err(io)?
    };
    let counts = Arc::new(Mutex::default());
    let known_peers = Arc::new(KnownPeers::new(config.dir.clone(), identity.clone()));
    let peers = peers(config, &known_peers);
    let random = Random::new(synod_io::random::u64());
    let journal = Journal::new(log.batch(), vec![log.batch(), log.batch()]);
    let handover = journal.handover();
    let core = Core {
        host: Host::new(config.node, peers.keys().copied().collect(), engine, random),
        out: Out {
            me: identity.clone(),
            user,
            journal,
            sockets,
            maximum: endpoints.maximum.clone(),
            peers,
            framing: datagram::framing(config.limits.max_datagram_bytes),
            counts: Counts::default(),
            bytes: Vec::new(),
            mail: mail.clone(),
        },
        known_peers: known_peers.clone(),
        meeting: SmallMap::new(),
        strange: SmallSet::new(),
        limits: config.limits.clone(),
        stopping: None,
        published: counts.clone(),
        waiting: Waiting::default(),
    };
    let (stop_reason, stopped) = watch::channel(None);
    let sync = spawn("synod-sync", {
        let mut log = log;
        let handover = handover.clone();
        let mail = mail.clone();
        move || sync::run(&mut log, None, &handover, |sync_report| report(&mail, sync_report))
    });
    let sync = sync.map_err(io)?;
    let (unwatch, watch) = watch_home(&config.dir, &mail).map_err(io)?;
    let thread = spawn("synod-solo", move || {
        let stop = run_core(&runtime, Box::pin(core.run(queue)));
        runtime.shutdown_background();
        // Stop all writers before the directory is unlocked.
        known_peers.close();
        handover.close(stop.backlog());
        drop(unwatch);
        if sync.join().is_err() || watch.join().is_err() {
            warn!("a thread of the node panicked");
        }
        drop(lock);
        match &stop {
            Stop::Damaged(why) | Stop::Fatal(why) => error!("stopped: {why}"),
            Stop::Gracefully | Stop::Abruptly => info!("stopped"),
        }
        stop_reason.send_replace(Some(stop.into()));
    });
    let thread = Some(thread.map_err(io)?);
    Ok(Node { identity, counts, requests, mail, stopped, thread })
}

/// Opens the node's sockets. Without a key, only `insecure` allows addresses beyond loopback.
fn bind(config: &Config, endpoints: &Endpoints) -> Result<Vec<UdpSocket>, StartError> {
    let taken = |(address, error)| StartError::listen(&config.dir, address, error);
    let own = endpoints.own_addresses(config.node, config.listen);
    for address in own.iter() {
        synod_key::check_listen(endpoints.key.as_ref(), address)
            .map_err(|why| StartError::Limits(format!("{why}; nothing was changed")))?;
    }
    own.bind(UdpSocket::bind).map_err(taken)
}

/// The other nodes, each with the incarnation that this node first met.
fn peers(config: &Config, known: &KnownPeers) -> SmallMap<NodeId, Peer> {
    let mut peers = SmallMap::new();
    for (&node, &address) in &config.peers {
        if node != config.node {
            peers.insert(node, Peer::new(address, known.first(node)));
        }
    }
    peers
}

/// Starts a thread that stops the node if its directory disappears. Dropping the returned sender
/// ends the thread.
fn watch_home<E: HostedEngine>(
    dir: &Path,
    mail: &Arc<Mail<E>>,
) -> io::Result<(Sender<()>, JoinHandle<()>)> {
    let home = Home::of(dir)?;
    let mail = mail.clone();
    let (unwatch, unwatched) = mpsc::channel();
    let watch = spawn("synod-disk", move || {
        while let Err(RecvTimeoutError::Timeout) = unwatched.recv_timeout(CHECK_INTERVAL) {
            if let Some(why) = home.lacks() {
                return mail.stop(Stop::Damaged(format!("{why} while the node ran")));
            }
        }
    });
    Ok((unwatch, watch?))
}

/// Replays the log into a new engine, and returns both.
fn replay<E: HostedEngine>(config: &Config, engine: E::Config) -> Result<(E, Log), StartError> {
    let dir = config.dir.join("log");
    let io = |error| StartError::Io { path: dir.clone(), error };
    create_dir_durably(&dir).map_err(io)?;
    let disk = config.log_disk.open(&dir).map_err(io)?;
    let (log, recovered) = Log::open_on(disk, config.limits.log(), Preparation::Background)?;
    if let Some(cut) = &recovered.cut {
        info!("the torn end of the log was cut: {} from byte {}", cut.file.display(), cut.offset);
    }
    let mut engine = E::new(engine);
    for entry in recovered.entries {
        let replay = |why: &dyn std::fmt::Display| StartError::Replay {
            dir: dir.clone(),
            why: format!("record {}: {why}", entry.position),
        };
        if entry.group != GroupId(0) {
            return Err(replay(&format!("it is of {}, which is not hosted", entry.group)));
        }
        let record = synod_codec::decode(&entry.payload).map_err(|error| replay(&error))?;
        engine.replay(record).map_err(|error| replay(&error))?;
    }
    Ok((engine, log))
}

/// Passes the sync thread's reports to the core. A full disk needs no report: the core sees that
/// nothing becomes durable.
fn report<E: HostedEngine>(mail: &Mail<E>, sync_report: SyncReport) {
    match sync_report {
        SyncReport::Full => {}
        SyncReport::Durable(synced) => mail.put(|waiting| waiting.durable = synced.position),
        SyncReport::Failed(why) => mail.stop(Stop::Fatal(why)),
    }
}

impl<E: HostedEngine> Node<E> {
    /// Sends a request to the engine. The user receives the result under `token`.
    ///
    /// # Errors
    /// [`Busy`], if too many requests wait; nothing was changed.
    pub fn request(&self, token: Token, request: E::Request) -> Result<(), Busy> {
        self.ask(Asked::Request(token, request))
    }

    /// Cancels the request with this token.
    ///
    /// # Errors
    /// [`Busy`], if too many requests wait; nothing was changed.
    pub fn cancel(&self, token: Token) -> Result<(), Busy> {
        self.ask(Asked::Cancel(token))
    }

    fn ask(&self, asked: Asked<E>) -> Result<(), Busy> {
        match self.requests.try_send(asked) {
            Err(TrySendError::Full(_)) => Err(Busy),
            // The caller learns of a stop from `stopped`.
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
        }
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn counts(&self) -> Counts {
        *synod_io::sync::lock(&self.counts)
    }

    /// Waits until the node stops, for any reason.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.stopped.clone();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => {
                StopReason::Fatal("the core thread ended without a reason, which is a bug".into())
            }
        }
    }

    /// Stops the node gracefully: takes no more input, syncs pending records, sends held messages,
    /// and waits for its threads.
    pub async fn shutdown(&self) -> StopReason {
        self.mail.stop(Stop::Gracefully);
        self.stopped().await
    }
}

impl<E: HostedEngine> Drop for Node<E> {
    fn drop(&mut self) {
        self.mail.stop(Stop::Abruptly);
        if let Some(thread) = self.thread.take() {
            // A panic in that thread was already printed, and the node has stopped either way.
            drop(thread.join());
        }
    }
}
