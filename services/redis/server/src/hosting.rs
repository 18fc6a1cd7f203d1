//! Starts the cache in a node, and connects its data threads to the log and to the election.

mod control;
mod history;
mod http;
mod lifecycle;
mod metrics;
mod settings;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use synod_cluster::config::Node;
use synod_election::failover::hosted::{self, Assignments};
use synod_engine::{NodeId, Sound};
use synod_error::{Context, ErrorMessage};
use synod_http::{Hosted, HttpServer};
use synod_redis_core::{
    Addresses, DutyInput, Map, MapDuties, Messenger, MessengerEvent, Picture, Received, ShardId,
};
use synod_runtime::solo::User;
use synod_runtime::{
    AnyNode, AnySeed, DutiesHandle, GroupKind, Handle, Oneshot, Reserved, Resolver,
};
use synod_tls::Connector;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;

use crate::front::FrontOptions;
use crate::host::{Host, HostOptions};
use crate::limits::Limits;
use crate::service::{ELECTION_GROUP, MAP_GROUP, PROFILE};
use control::Control;
pub(crate) use lifecycle::CacheLifecycle;
pub(crate) use metrics::encode_counters;
pub(crate) use settings::{CacheSettings, Settings, within};

/// Maximum number of statuses from other nodes that wait. Further ones are dropped.
const MAX_QUEUED_STATUSES: usize = 256;
/// Pause before the next attempt to open the cache's ports.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

type Election = Messenger<Sound>;
type MapLog = Handle<Map, Oneshot<Map>>;
type Duties = DutiesHandle<DutyInput, std::convert::Infallible>;
/// The listeners of the cluster port and of the plain port.
type Listeners = [Vec<TcpListener>; 2];

/// A cache whose node does not run yet.
pub(crate) struct Dormant {
    settings: Settings,
    duties: Duties,
    pictures: watch::Sender<Arc<Picture>>,
    statuses: mpsc::Receiver<Received>,
}

/// A cache whose node runs, and does not serve clients yet.
pub(crate) struct Opened {
    control: Arc<Control>,
    file: Node,
    duties: Duties,
    statuses: mpsc::Receiver<Received>,
    listeners: Option<Listeners>,
}

impl Dormant {
    /// Returns the cache, and the seed of its election. `map` is the seed of its log.
    pub(crate) fn new(node: NodeId, settings: Settings, map: &mut AnySeed) -> (Self, AnySeed) {
        let duties = map.connect_duties::<Map, Oneshot<Map>, MapDuties>();
        let duties = duties.expect("the log of the map has its duties");
        let pictures = watch::Sender::new(Arc::new(Picture::new(node)));
        let (received, statuses) = mpsc::channel(MAX_QUEUED_STATUSES);
        let mut config = hosted::Config::new(node);
        config.timeout_ms = settings.failover_timeout_ms;
        let publisher = Publisher { pictures: pictures.clone(), statuses: received };
        let election = AnySeed::engine::<Election, _>(ELECTION_GROUP, config, publisher)
            .named("cache-election", GroupKind::NO_LOG)
            .follows(MAP_GROUP)
            .contains_panics();
        (Self { settings, duties, pictures, statuses }, election)
    }

    /// Opens the cache's ports, if the node's file names the service. A node that joins hosts all
    /// services, and opens these ports only once it knows that its cluster has a cache.
    pub(crate) fn open(self, node: &mut AnyNode, file: &Node) -> Result<Opened, ErrorMessage> {
        let Self { settings, duties, pictures, statuses } = self;
        let listeners = file.services.has(PROFILE.name).then(|| listen(file)).transpose()?;
        let control = Arc::new(Control {
            me: file.id(),
            incarnation: node.identity().incarnation.0,
            settings,
            log: node.group(MAP_GROUP).expect("the node hosts the log of the map"),
            election: node.engine(ELECTION_GROUP).expect("the node hosts the election"),
            pictures,
            reports: watch::Sender::default(),
            host: Default::default(),
            starting: Semaphore::new(1),
            state: Default::default(),
        });
        node.metrics.register_collector(Box::new(metrics::Counters(control.clone())));
        Ok(Opened { control, file: file.clone(), duties, statuses, listeners })
    }
}

impl Opened {
    /// The cache's routes and lifecycle.
    pub(crate) fn shown(&self) -> Hosted {
        http::shown(&self.control).with_lifecycle(CacheLifecycle(self.control.clone()))
    }

    /// The graceful stop: hands over the primaries, and then closes the ports.
    pub(crate) fn stop(&self) -> impl Future<Output = ()> + use<> {
        let control = self.control.clone();
        async move {
            // A start deletes the file of the saved keys, so it must finish, and save them again.
            let _permit = control.starting.acquire().await;
            control.starting.close();

            let Some(host) = control.host.get().cloned() else { return };
            control.unless_stopped(control.hand_over()).await;
            synod_io::task::spawn_blocking(move || host.stop_and_save()).await.ok();
        }
    }

    /// Serves clients on threads of the cache's own, once the cluster has the service. Must be
    /// called within a runtime that runs as long as the node.
    pub(crate) fn serve(self, http: HttpServer) {
        let Self { control, file, duties, statuses, mut listeners } = self;
        synod_io::task::spawn(async move {
            if listeners.is_none() {
                control.founded().await;
            }
            let addresses = loop {
                let Ok(permit) = control.starting.acquire().await else { return };
                let listeners = listeners.take().map_or_else(|| listen(&file), Ok);
                // Reading the saved copies can take seconds.
                let (owner, file, connector) =
                    (control.clone(), file.clone(), Connector::current());
                let http = http.clone();
                let start = move || start(&owner, &file, listeners?, http, connector);
                let started = synod_io::task::spawn_blocking(start)
                    .await
                    .unwrap_or_else(|error| Err(ErrorMessage::new(error)));
                drop(permit);
                control.set_failure(started.as_ref().err());
                match started {
                    Ok(addresses) => break addresses,
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            };
            control.run(addresses, duties, statuses).await;
        });
    }
}

/// Opens the cluster port and the plain port.
fn listen(file: &Node) -> Result<Listeners, ErrorMessage> {
    let reserved = PROFILE.reserve(file, &Resolver::default()).map_err(|error| error.what)?;
    let [cluster, plain] = reserved.try_into().expect("the cache has two ports");
    let open = |port: Vec<Reserved>| {
        let listeners: io::Result<_> = port.into_iter().map(Reserved::listen).collect();
        listeners.context("cannot listen for the cache")
    };
    Ok([open(cluster)?, open(plain)?])
}

/// Starts the data threads. Returns the addresses to announce.
fn start(
    control: &Control,
    file: &Node,
    [cluster_listeners, plain_listeners]: Listeners,
    http: HttpServer,
    connector: Connector,
) -> Result<Addresses, ErrorMessage> {
    let cannot = |error: io::Error| format!("cannot start the cache: {error}");
    let announce = |address: String, listeners: &[TcpListener]| match address.strip_suffix(":0") {
        Some(host) => listeners[0].local_addr().map(|bound| format!("{host}:{}", bound.port())),
        None => Ok(address),
    };
    let [cluster, plain] = PROFILE.addresses(file)?.try_into().expect("the cache has two ports");
    let addresses = Addresses {
        cluster: announce(cluster.announced, &cluster_listeners).map_err(cannot)?,
        plain: announce(plain.announced, &plain_listeners).map_err(cannot)?,
        peer: file.me().peer.clone(),
    };
    let settings = &control.settings;
    let host = Host::start(HostOptions {
        cluster_listeners,
        plain_listeners,
        front: FrontOptions {
            service: PROFILE.name,
            security: http.security().clone(),
            passwords: settings.passwords(file)?,
            threads: settings.threads,
            max_connections: settings.max_connections as usize,
            limits: Limits::default(),
            account: control.log.memory().account().clone(),
            http: Some(http),
        },
        connector,
        picture: control.pictures.subscribe(),
        reports: control.reports.clone(),
        tunables: settings.tunables.clone(),
        splits_transactions: settings.split_transactions,
        durable_address: crate::durable::address(file),
        storage: Some((file.dir.clone(), [file.cluster().0, control.incarnation])),
        replica_timeout_ms: settings.replica_timeout_ms,
        script_timeout_ms: settings.script_timeout_ms,
    });
    let host = host.map_err(cannot)?;
    control.host.get_or_init(|| host);
    tracing::info!(cluster = addresses.cluster, plain = addresses.plain, "cache: listening");
    Ok(addresses)
}

/// Publishes the election's assignments to the data threads, and queues the statuses that come with it.
struct Publisher {
    pictures: watch::Sender<Arc<Picture>>,
    statuses: mpsc::Sender<Received>,
}

impl User<Election> for Publisher {
    fn told(&mut self, event: MessengerEvent) {
        match event {
            MessengerEvent::Assigned(Assignments(assignments)) => {
                let by_shard = assignments.into_iter().map(|next| (ShardId(next.shard), next));
                self.pictures
                    .send_modify(|picture| Arc::make_mut(picture).assignments = by_shard.collect());
            }
            // A status that finds the queue full is dropped, because each node repeats its status.
            MessengerEvent::Received(received) => drop(self.statuses.try_send(received)),
        }
    }
}
