//! A node that hosts the services named in its configuration file, all on the configured replicated
//! log.
//!
//! This crate combines the runtime, the services and each log into one program. It is a separate
//! crate because it determines performance: it is fully optimised, while the app around it compiles
//! in half the time without optimisation.
//!
//! To add a service, add a line to [`SERVICES`], behind a feature if it takes long to build.

#[cfg(feature = "auth")]
mod auth;
pub mod backup;
#[cfg(feature = "cache")]
mod cache;
#[cfg(feature = "etcd")]
mod etcd;
mod front;
#[cfg(feature = "fs")]
mod fs;
#[cfg(feature = "jobs")]
mod jobs;
mod kv;
mod offline;
mod queue;
#[cfg(feature = "store")]
mod store;
#[cfg(feature = "tasks")]
mod tasks;

use synod_cluster::config::{AUTH, ETCD, Node};
use synod_engine::{GroupId, Sound};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Wired, with_engine};
use synod_http::{Hosted, Neutral};
use synod_kv_server::{ReplyTo, SessionClock, Watched};
use synod_lifecycle::ClusterState;
use synod_log::Part;
use synod_queue::{Queue, Watch};
use synod_runtime::{
    AnyNode, AnySeed, DiskReserve, Endpoints, HostedDuties, HostedState, Identity, NodeConfig,
    Oneshot, Reply, Seed, StartError, start_mixed,
};
use tokio::sync::watch;

use backup::StateBackup;
pub use front::{Attachment, Front, Fronts};
use offline::Offline;
pub use offline::adopt_identity;

/// All services that a node can host. The first holds the cluster's membership, which all others
/// follow.
pub const SERVICES: &[Service] = &[
    Service {
        seed: |base, service| Ok(vec![base.store(service)]),
        backup: kv::BACKUP,
        hints: &["{synod} kv put greeting hello{cluster}", "{synod} kv get greeting{cluster}"],
        ..Service::new::<Watched, ReplyTo, SessionClock>("kv", 0)
    },
    Service {
        shown: Some(|node, group| {
            Some(Hosted::new(queue::shown(node.group(group)?)).with_page(queue::PAGE))
        }),
        tries: &[
            ("queue/push", r#"{"work": "resize cat.jpg"}"#),
            ("queue/take", r#"{"silence_ms": 30000}"#),
        ],
        backup: queue::BACKUP,
        ..Service::new::<Queue, Oneshot<Queue>, Watch>("queue", 1)
    },
    #[cfg(feature = "store")]
    store::SERVICE,
    #[cfg(feature = "fs")]
    fs::SERVICE,
    #[cfg(feature = "auth")]
    auth::SERVICE,
    #[cfg(feature = "tasks")]
    tasks::SERVICE,
    #[cfg(feature = "jobs")]
    jobs::SERVICE,
    #[cfg(feature = "etcd")]
    etcd::SERVICE,
    #[cfg(feature = "cache")]
    cache::SERVICE,
];

/// A service that a node can host.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// The name used in configuration files and commands.
    pub name: &'static str,
    /// The service's group id. It is unique, equal on all nodes, and never changes.
    pub group: GroupId,
    /// Creates the service's groups, after the node's directory is locked. It may add a front to
    /// the base, which takes over anything opened here. An error is a message for the operator.
    seed: fn(&mut Base<'_>, &Service) -> Result<Vec<AnySeed>, String>,
    shown: Option<fn(&AnyNode, GroupId) -> Option<Hosted>>,
    /// The part of its lifecycle that needs no running node.
    offline: Offline,
    /// Reads its state back from a backup. Unused if its lifecycle has [external data](Self::external_data).
    backup: StateBackup,
    /// Example HTTP requests for trying the service, as path and body.
    pub tries: &'static [(&'static str, &'static str)],
    /// Commands that `synod up` prints: `{synod}` is the program, `{cluster}` the flag that names the
    /// cluster if one is needed, `{http}` the address of a node.
    pub hints: &'static [&'static str],
}

impl Service {
    /// Defines a service that starts with the default of `S`, is accessed through a
    /// [`Handle`](synod_runtime::Handle) of `S` and `R`, and runs the duties `D` on its leader.
    const fn new<S, R, D>(name: &'static str, group: u32) -> Self
    where
        S: HostedState + Default,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        let seed = |base: &mut Base<'_>, service: &Self| {
            Ok(vec![base.seed::<S, R, D>(service, S::default())])
        };
        let backup = StateBackup::unchanged::<S>();
        let offline = Offline::of::<Neutral>();
        Self {
            name,
            group: GroupId(group),
            seed,
            shown: None,
            offline,
            backup,
            tries: &[],
            hints: &[],
        }
    }

    /// The service's HTTP routes, if `node` hosts it and it has no server of its own.
    #[must_use]
    pub fn shown(&self, node: &AnyNode) -> Option<Hosted> {
        self.shown.and_then(|shown| shown(node, self.group))
    }

    /// The name of another service that a node must host together with this one.
    #[must_use]
    pub fn requires(&self) -> Option<&'static str> {
        (self.name == "jobs").then_some("fs")
    }

    /// Looks up a service by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        SERVICES.iter().copied().find(|service| service.name == name)
    }
}

/// Checks at compile time that each service has its own group.
const _: () = {
    let mut next = 0;
    while next < SERVICES.len() {
        let mut other = 0;
        while other < next {
            assert!(SERVICES[next].group.0 != SERVICES[other].group.0, "two services in one group");
            other += 1;
        }
        next += 1;
    }
};

/// The environment shared by the services of a node.
struct Base<'a> {
    /// The node's identity and data directory.
    node: &'a NodeConfig,
    /// The node's file, if it was started from one.
    #[allow(dead_code, reason = "the services that use it are features")]
    file: Option<&'a Node>,
    engine: EngineName,
    part: Part,
    settings: &'a LogSettings,
    serves_etcd: bool,
    /// The key-value store before its first command. Other components subscribe to it.
    store: Watched,
    /// The state of the whole cluster, as this node applies it.
    #[allow(dead_code, reason = "the services that use it are features")]
    cluster: watch::Receiver<ClusterState>,
    /// The limit on what services write to the node's disk.
    #[allow(dead_code, reason = "the services that use it are features")]
    reserve: DiskReserve,
    fronts: &'a mut Fronts,
}

impl Base<'_> {
    fn host(&mut self, &service: &Service) -> Result<Vec<AnySeed>, StartError> {
        self.front(move |node, _| Ok(Front { shown: service.shown(node), ..Front::default() }));
        (service.seed)(self, &service).map_err(|why| StartError::Io {
            path: self.node.dir.clone(),
            error: std::io::Error::other(why),
        })
    }

    /// Adds a front, which is [opened](front::Open) once the node runs.
    fn front(&mut self, open: impl FnOnce(&mut AnyNode, &Node) -> Result<Front, String> + 'static) {
        self.fronts.0.push(Box::new(open));
    }

    /// A group on the node's replicated log, with the members of the cluster.
    fn seed<S, R, D>(&self, service: &Service, empty: S) -> AnySeed
    where
        S: HostedState,
        R: Reply<S>,
        D: HostedDuties<S>,
    {
        let Self { engine, part, .. } = self;
        let (group, cluster) = (service.group, SERVICES[0].group);
        let settings = &mut self.settings.clone();
        if self.serves_etcd && (group == cluster || service.name == AUTH) {
            // Clients of etcd do not look for the leader.
            settings.forward_proposals.get_or_insert(true);
        }
        let seed = with_engine!(engine, Log => {
            let engine = Log::config(part.clone(), settings, Sound);
            AnySeed::with_duties::<Log, S, R, D>(Seed { group, engine, empty })
        });
        let seed = seed.named(service.name, engine.name());
        if group == cluster { seed } else { seed.follows(cluster) }
    }

    fn store(&mut self, service: &Service) -> AnySeed {
        let store = std::mem::take(&mut self.store);
        self.seed::<Watched, ReplyTo, SessionClock>(service, store)
    }
}

/// Starts a node on this engine that takes `part` in the groups of these services. The endpoints
/// connect it to its peers. The key-value store, if it is among the services, starts as `store`.
///
/// # Errors
/// As [`start_mixed`].
pub fn start(
    engine: EngineName,
    node: (&NodeConfig, Endpoints),
    part: &dyn Fn(&Identity) -> Part,
    settings: &LogSettings,
    services: (&[Service], Watched),
) -> Result<AnyNode, StartError> {
    start_with_fronts(engine, node, part, settings, services).map(|(node, _)| node)
}

/// As [`start`], and gives the services' fronts too, for the caller to open.
///
/// # Errors
/// As [`start_mixed`]; [`StartError::Io`] if a service cannot use what it finds in the node's directory.
pub fn start_with_fronts(
    engine: EngineName,
    node: (&NodeConfig, Endpoints),
    part: &dyn Fn(&Identity) -> Part,
    settings: &LogSettings,
    services: (&[Service], Watched),
) -> Result<(AnyNode, Fronts), StartError> {
    start_services(None, engine, node, part, settings, services)
}

/// As [`start_with_fronts`], with the settings of the node's `file`, also those of its services.
///
/// # Errors
/// As [`start_with_fronts`].
pub fn start_from_file(
    file: &Node,
    node: (&NodeConfig, Endpoints),
    services: (&[Service], Watched),
) -> Result<(AnyNode, Fronts), StartError> {
    let part = |identity: &Identity| file.part_as(identity);
    start_services(Some(file), file.engine, node, &part, &file.log_settings(), services)
}

fn start_services(
    file: Option<&Node>,
    engine: EngineName,
    (node, endpoints): (&NodeConfig, Endpoints),
    part: &dyn Fn(&Identity) -> Part,
    settings: &LogSettings,
    (services, store): (&[Service], Watched),
) -> Result<(AnyNode, Fronts), StartError> {
    let (mut fronts, mut failure) = (Fronts::default(), None);
    let started = start_mixed(node, endpoints, |identity| {
        let (part, cluster, reserve) = (part(identity), store.cluster(), DiskReserve::of(node));
        let serves_etcd = services.iter().any(|service| service.name == ETCD);
        let fronts = &mut fronts;
        let mut base = Base {
            node,
            file,
            engine,
            part,
            settings,
            serves_etcd,
            store,
            cluster,
            reserve,
            fronts,
        };
        let seeds: Result<Vec<_>, _> = services.iter().map(|service| base.host(service)).collect();
        // Without groups, the start ends before the log is touched.
        let seeds = seeds.map_err(|error| failure = Some(error)).unwrap_or_default();
        seeds.into_iter().flatten().collect()
    });
    Ok((failure.map_or(started, Err)?, fronts))
}
