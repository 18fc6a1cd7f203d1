//! The thread that serves clients: its ports, its clock, and the decision whether to serve at all.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_cluster::config::Node;
use synod_consensus::Role;
use synod_error::{Context, ErrorMessage};
use synod_http::{ConnectionSlots, HttpServer, SlotLimits};
use synod_io::sync::lock;
use synod_io::task::spawn;
use synod_runtime::{IoMetrics, Reserved, Resolver, Unfit};
use synod_tls::Tls;
use synod_zookeeper_core::Mode;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::connection::Port;
use crate::placement::Placement;
use crate::replica::Shared;
use crate::service::PROFILE;
use crate::settings::{PortTls, Settings};
use crate::{admin, adoption, members, port, publish};

/// Interval of the server's ticks while it has clients. A failed batch waits for the next one.
const TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_secs(1);
/// Interval between the checks that the node follows a majority, while it does and while it does not.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// Minimum time without a majority after which clients are sent away. An election takes less, so
/// they keep their connections across one.
const MIN_OUTAGE: Duration = Duration::from_secs(2);
/// The connections beyond the limit at which four-letter words are still answered.
const RESERVED_CONNECTIONS: u32 = 16;

/// The parts of the service that exist from the node's start.
pub(crate) struct Facts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Settings,
    pub(crate) file: Node,
    /// The address for clients, once the port is open.
    pub(crate) announced: Mutex<Option<String>>,
    /// The reason why the port is not where `reconfig` has put it, if any.
    pub(crate) unmoved: Mutex<Option<ErrorMessage>>,
    /// The reason why the service cannot start on this node, if any.
    pub(crate) failure: Mutex<Option<ErrorMessage>>,
    /// Whether ZooKeeper has left data on this server.
    pub(crate) has_old_data: bool,
    pub(crate) placement: Placement,
    pub(crate) mode: watch::Sender<Mode>,
    pub(crate) slots: Arc<ConnectionSlots>,
    pub(crate) tls: Option<Tls>,
    /// The number of leaders that this node has come to know since its start.
    pub(crate) elections: AtomicU64,
    pub(crate) io: Option<IoMetrics>,
    stop: Notify,
}

/// The service on a node that serves.
pub(crate) struct Host {
    pub(crate) facts: Arc<Facts>,
    pub(crate) http: HttpServer,
    /// The number of sessions' connections from each address.
    pub(crate) per_address: Mutex<BTreeMap<IpAddr, usize>>,
    pub(crate) has_connected: Notify,
}

impl std::ops::Deref for Host {
    type Target = Facts;

    fn deref(&self) -> &Facts {
        &self.facts
    }
}

/// The service on a node that does not serve yet.
pub(crate) struct Dormant {
    facts: Arc<Facts>,
    listeners: Option<Listeners>,
}

struct Listeners {
    clients: Vec<(TcpListener, PortTls)>,
    admin: Vec<TcpListener>,
}

impl Dormant {
    /// Opens the ports, if the node's file names the service. A node that joins hosts all services, and
    /// opens them only once it knows that its cluster has this one.
    pub(crate) fn open(
        shared: Arc<Shared>,
        settings: Settings,
        file: &Node,
        io: Option<IoMetrics>,
    ) -> Result<Self, ErrorMessage> {
        let limits =
            |max| SlotLimits { max, min_rest_ms: 1_000, patience_ms: 100, silence_ms: 60_000 };
        let facts = Arc::new(Facts {
            shared,
            file: file.clone(),
            announced: Mutex::default(),
            unmoved: Mutex::default(),
            failure: Mutex::default(),
            has_old_data: adoption::has_old_data(&settings),
            placement: Placement::default(),
            mode: watch::Sender::default(),
            slots: ConnectionSlots::with_reserve(
                limits(settings.max_connections),
                limits(RESERVED_CONNECTIONS),
            ),
            tls: settings.load_tls()?,
            elections: AtomicU64::new(0),
            io,
            stop: Notify::new(),
            settings,
        });
        let listeners = file.services.has(PROFILE.name).then(|| facts.listen()).transpose()?;
        Ok(Self { facts, listeners })
    }

    pub(crate) fn facts(&self) -> Arc<Facts> {
        self.facts.clone()
    }

    /// Closes the ports and all connections. The clients move to other nodes with their sessions.
    pub(crate) fn stop(&self) -> impl Future<Output = ()> + use<> {
        let facts = self.facts();
        async move { facts.stop.notify_one() }
    }

    /// Serves clients on a thread of their own, so that a large answer delays no other service.
    pub(crate) fn serve(self, http: HttpServer) {
        let Self { facts, mut listeners } = self;
        // Any client can give its nodes an ACL at any time. Exports, backups and peers pass by all ACLs.
        if listeners.is_some() {
            http.security().protect(PROFILE.name);
        }
        if facts.settings.is_under_zoo_cfg() {
            http.security().open_metrics();
        }
        spawn(async move {
            if listeners.is_none() {
                facts
                    .shared
                    .log()
                    .changes()
                    .wait_for(|status| !status.log.members.is_empty())
                    .await
                    .ok();
                http.security().protect(PROFILE.name);
            }
            loop {
                let listeners = listeners.take().map_or_else(|| facts.listen(), Ok);
                let started = listeners.and_then(|listeners| start(&facts, &http, listeners));
                lock(&facts.failure).clone_from(&started.clone().err());
                if started.is_ok() {
                    return;
                }
                sleep(2 * IDLE_TICK).await;
            }
        });
    }
}

/// Opens a port beside the declared one.
pub(crate) fn open(address: &str) -> Result<TcpListener, ErrorMessage> {
    let found = Resolver::default().find(address);
    let listener = found.and_then(|found| Reserved::take(found[0])?.listen());
    listener.with_context(|| format!("cannot listen on {address} for ZooKeeper's clients"))
}

impl Facts {
    /// The address for clients, once the port is open.
    pub(crate) fn address(&self) -> Option<String> {
        lock(&self.announced).clone()
    }

    fn listen(&self) -> Result<Listeners, ErrorMessage> {
        let Self { file, settings, .. } = self;
        let mut clients = Vec::new();
        for reserved in
            PROFILE.reserve(file, &Resolver::default()).map_err(|error| error.what)?.remove(0)
        {
            let listener = reserved.listen().context("cannot listen for ZooKeeper's clients")?;
            clients.push((listener, settings.tls));
        }
        if let Some(address) = &settings.tls_listen {
            clients.push((open(address)?, PortTls::Require));
        }
        let admin =
            settings.admin_listen.iter().map(|address| open(address)).collect::<Result<_, _>>()?;

        let announced = PROFILE.addresses(file)?.remove(0).announced;
        let bound = clients[0].0.local_addr().map_err(ErrorMessage::new)?;
        let with_port = announced.strip_suffix(":0").map(|host| format!("{host}:{}", bound.port()));
        let address = with_port.unwrap_or(announced);
        tracing::info!(address, "zookeeper: listening");
        *lock(&self.announced) = Some(address);
        Ok(Listeners { clients, admin })
    }
}

fn start(facts: &Arc<Facts>, http: &HttpServer, listeners: Listeners) -> Result<(), ErrorMessage> {
    http.share_descriptors(PROFILE.name, &facts.slots);
    let host = Arc::new(Host {
        facts: facts.clone(),
        http: http.clone(),
        per_address: Mutex::default(),
        has_connected: Notify::new(),
    });
    let run = || {
        let runtime = synod_io::task::runtime()?;
        let register = |listener: TcpListener| {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            tokio::net::TcpListener::from_std(listener)
        };
        let mut clients = listeners.clients.into_iter();
        let (main, _) = clients.next().expect("the service declares a port");
        runtime.spawn(port::serve(host.clone(), register(main)?));
        for (listener, tls) in clients {
            let (listener, host) = (register(listener)?, host.clone());
            runtime.spawn(async move {
                synod_http::accept(listener, &host.slots, Port { host: host.clone(), tls }).await;
            });
        }
        for listener in listeners.admin {
            runtime.spawn(admin::serve(register(listener)?, host.clone()));
        }
        std::thread::Builder::new().name("synod-zookeeper".into()).spawn(move || {
            let work = async {
                tokio::join!(
                    tick(&host),
                    count_elections(&host),
                    choose_mode(&host),
                    members::follow(&host),
                    publish::run(&host),
                    crate::links::follow(&host),
                    crate::sources::follow(&host),
                    adoption::run(&host)
                )
            };
            synod_io::task::block_on(&runtime, async {
                tokio::select! {
                    _ = work => {}
                    () = host.stop.notified() => {}
                }
            });
            runtime.shutdown_background();
        })
    };
    run().map(drop).context("cannot start the thread for ZooKeeper's clients")
}

async fn tick(host: &Host) {
    let leadership = host.shared.log().leader_changes();
    loop {
        let leads = leadership.borrow().role == Role::Leader;
        let is_idle = host.shared.drive(|inner| {
            inner.server.tick(leads);
            inner.clients.is_empty()
        });
        if is_idle.unwrap_or(true) {
            timeout(IDLE_TICK, host.has_connected.notified()).await.ok();
        }
        sleep(TICK).await;
    }
}

async fn count_elections(host: &Host) {
    let mut leadership = host.shared.log().leader_changes();
    let mut counted = None;
    // As in ZooKeeper, an election counts once it has a winner, however many rounds it took.
    while let Ok(won) = leadership
        .wait_for(|now| now.leader.is_some() && Some(now.epoch) != counted)
        .await
        .map(|now| now.epoch)
    {
        counted = Some(won);
        host.elections.fetch_add(1, Relaxed);
    }
}

/// Serves clients only while the node is fit, and linearizable reads confirm that. Otherwise its
/// clients would see no events, and must go elsewhere.
async fn choose_mode(host: &Host) {
    let election = Duration::from_millis(host.file.log.election_timeout_max_ms.unwrap_or(0));
    let max_outage = MIN_OUTAGE.max(2 * election);
    let health = host.shared.log().health();
    // The reads also keep connections open while their renewals wait, for half a session's timeout each.
    let shortest =
        Duration::from_millis(host.settings.min_session_timeout_ms.unsigned_abs().into());
    let interval = (shortest / 8).clamp(FIRST_CHECK_INTERVAL, CHECK_INTERVAL);
    let mut confirmed = Instant::now();
    loop {
        let before = host.shared.mode();
        // Reads need no disk. If all disks hang, a client that is sent away could not come back.
        let is_hung = || {
            before == Mode::Serving
                && health.fault().map_or(health.is_disk_hung(), |fault| fault == Unfit::DiskHung)
        };
        let is_current = tokio::select! {
            biased;
            Some(()) = async { (health.failed().await != Unfit::DiskHung).then_some(()) } => false,
            read = timeout(max_outage, host.shared.is_current()) => read == Ok(true),
        };
        let lacks_data =
            adoption::problem(host, host.shared.lock().server.state().origin()).is_some();
        if is_current {
            confirmed = Instant::now();
        }
        let mode = match is_current {
            // An empty tree must not pass for the data that ZooKeeper has left.
            _ if lacks_data || host.placement.is_split() => Mode::Closed,
            _ if is_hung() && confirmed.elapsed() < max_outage => before,
            _ if health.fault().is_some() => Mode::Closed,
            true if health.verdict().is_some() => Mode::Closed,
            true if before != Mode::Serving && !members::has_joined(host) => before,
            true => Mode::Serving,
            false if confirmed.elapsed() < max_outage => before,
            false if host.settings.read_only_mode && !host.shared.log().is_removed() => {
                Mode::ReadOnly
            }
            false => Mode::Closed,
        };
        if mode != before {
            tracing::info!(?mode, "zookeeper: the mode has changed");
            host.shared.drive(|inner| inner.server.set_mode(mode));
        }
        // A node with a hung disk fails its health checks, and opens no new sessions.
        let shown = if is_hung() { Mode::Closed } else { mode };
        host.mode.send_if_modified(|old| std::mem::replace(old, shown) != shown);

        match host.tls.as_ref().filter(|_| is_current).and_then(Tls::refresh) {
            Some(Ok(())) => tracing::info!("zookeeper: the new certificates are in use"),
            Some(Err(why)) => tracing::warn!("zookeeper: the old certificates stay in use: {why}"),
            None => {}
        }
        let is_serving = is_current && mode == Mode::Serving;
        sleep(if is_serving { interval } else { FIRST_CHECK_INTERVAL }).await;
    }
}
