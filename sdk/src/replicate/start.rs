//! Checks a node's settings and its directory, and starts it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::Contact;
use synod_engine::{ClusterId, SmallMap};
use synod_io::file::create_dir_durably;
use synod_log::Part;
use synod_net::{Port, SharedPorts};
use synod_runtime::{
    AnyNode, Endpoints, Founding, Identity, Lock, NodeConfig, Resolver, start_mixed,
};
use synod_tls::{Connector, Mode, PlainAccess, PlainSettings};
use tokio::sync::{Semaphore, watch};

use super::config::GROUP;
use super::connections::Dialler;
use super::directory::{self, Record, STATE_DIR};
use super::disk::{Disk, Open};
use super::machine::{Machine, Program, State};
use super::readers::Readers;
use super::replica::{MAX_VIEWS, Replica};
use super::service::AnyService;
use super::snapshot::unreadable;
use super::wire::{Welcome, cluster_id};
use super::{Config, Node, server, status, survey, upgrade};
use crate::peers::{self, invalid};

/// Interval between reads of the certificates and the revocation list.
const TLS_REFRESH: Duration = Duration::from_secs(1);
/// The stack on which the data is decoded at a start, which is that of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// The source of a service's first state.
pub(super) enum Source {
    Memory(Box<dyn AnyService>),
    Disk(Open),
}

pub(super) fn start(config: &Config, source: Source, program: Program) -> io::Result<Node> {
    // The caller may be within a runtime, where another can neither be blocked on nor dropped.
    let tracing = tracing::dispatcher::get_default(Clone::clone);
    let start =
        || tracing::dispatcher::with_default(&tracing, || start_here(config, source, program));
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, start)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn start_here(config: &Config, source: Source, program: Program) -> io::Result<Node> {
    // Check everything before the directory is created, which fixes some of the settings.
    let address = peers::check(config.id.0, &config.peers)?.to_owned();
    let peers = config.addresses();
    let part = Part::founder(config.id, peers.keys().copied());
    (config.log.seed)(config, part.clone(), None).map_err(invalid)?;
    let sample = match &source {
        Source::Memory(service) => {
            Some(service.save().map_err(|error| invalid(unreadable(&error)))?)
        }
        Source::Disk(_) => None,
    };
    let tls = load_tls(config)?;
    let connector = tls.clone().map(Connector::new).unwrap_or_default();
    let connector = connector.admitting(plain_access(config)?);
    let dialler = Dialler { name: config.name.clone(), connector: connector.clone() };

    let is_new = Identity::stored(&config.dir).map_err(io::Error::other)?.is_none();
    let (settings, empty, record) = open(config, &address, &dialler, source, program, sample)?;
    let program = empty.program.clone();
    let disk = match &empty.state {
        State::Disk(disk) => Some(disk.clone()),
        State::Memory(_) => None,
    };
    let endpoints = Endpoints::default()
        .peers(peers.clone())
        .advertise(&address, &address)
        .connector(connector);
    let node = start_mixed(&settings, endpoints.with_founding(), |identity| {
        let mut part = Part { incarnation: Some(identity.incarnation), ..part };
        // The directory records whether it joined. A founder that obeyed a later `joins` would
        // not find itself among the members, and could never lead again.
        // A repaired node may have lost its promises, and must not vote as a founder.
        if identity.incarnation.is_newcomer() || identity.is_repaired() {
            part = part.reborn(identity.incarnation);
        }
        let seed = (config.log.seed)(config, part, Some(empty)).expect("the settings were checked");
        Vec::from_iter(seed.map(|seed| seed.compared(config.compare_schedule())))
    });
    let node = node.map_err(io::Error::other)?;

    // A first node that is founded again by mistake knows no peer to ask. The members of its former group
    // redial it within three times `redial_max_ms`, and it must not acknowledge a write before that.
    let redial = Duration::from_millis(settings.limits.redial_max_ms * 4);
    let serves_from = (is_new && peers.len() == 1).then(|| tokio::time::Instant::now() + redial);

    let incarnation = node.identity().incarnation;
    let contact = Contact { incarnation, client_address: address.clone(), address };
    let replica = Arc::new(Replica {
        name: config.name.clone(),
        cluster: settings.cluster,
        welcome: Welcome { node: config.id, contact },
        peers,
        dialler,
        handle: node.group(GROUP).expect("the node was started with this group"),
        freezer: node.freezer(GROUP).expect("the node was started with this group"),
        standby_problem: Some(upgrade::waiting(program.own.state_version())).into(),
        program,
        dir: config.dir.clone(),
        record: record.into(),
        compares_states: config.compares_states(),
        has_surveyed: watch::Sender::new(false),
        views: Arc::new(Semaphore::new(MAX_VIEWS)),
        founding: node.founding(),
        serves_from,
        rival: None.into(),
        readers: Readers::default(),
        has_caught_up: false.into(),
        is_closing: false.into(),
        has_stopped: false.into(),
        has_large_state: false.into(),
    });
    serve(&node, &settings, &replica, tls);
    Ok(Node::new(node, replica, disk))
}

/// Checks the directory, records the program's types there, and opens the state.
fn open(
    config: &Config,
    address: &str,
    dialler: &Dialler,
    source: Source,
    mut program: Program,
    sample: Option<Bytes>,
) -> io::Result<(NodeConfig, Machine, Record)> {
    let listen = listen_address(config, address, dialler)?;
    let (identity, stored) = directory::inspect(config)?.unzip();
    let stored = stored.flatten();
    let cluster = identity
        .as_ref()
        .map_or_else(|| discover(config, dialler), |identity| Ok(identity.cluster))?;
    let settings = NodeConfig {
        engine: config.log.engine.written(),
        joins: config.joins,
        founds_when_empty: Founding::read_variable()?,
        ..NodeConfig::new(config.id, cluster, &config.dir, listen, SmallMap::new())
    };
    settings.check().map_err(io::Error::other)?;
    check_founding(config, &settings)?;

    let service = match &source {
        Source::Memory(service) => Some(&**service),
        Source::Disk(_) => None,
    };
    let own = Record::new(&config.name, &program, sample, service.and_then(AnyService::digest));
    let mut record = stored.as_ref().map_or(own.clone(), |stored| stored.followed_by(own));
    program.recorded.clone_from(&record.first);
    program.unmarked_version = record.unmarked_version();

    let lock = Lock::take(&config.dir).map_err(io::Error::other)?;
    let state_dir = config.dir.join(STATE_DIR);
    let refused = |why: &str| invalid(format!("{} {why}", config.dir.display()));

    // This comes before `open`, which may migrate a state on disk.
    if let Some(stored) = &stored {
        directory::check_types(config, stored, &program, service)?;
    }
    let mut empty = match source {
        Source::Memory(service) => Machine::new(State::Memory(service), program.into()),
        Source::Disk(_) if identity.is_some() && stored.is_none() => {
            return Err(refused("has the state of a `Service`, and not of a `DiskService`"));
        }
        Source::Disk(open) => {
            create_dir_durably(&state_dir)?;
            let opened = Disk::open(open, state_dir.clone(), program.into());
            opened.map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", state_dir.display()))
            })?
        }
    };
    match (&identity, &empty.state) {
        (Some(_), _) => {
            let is_standby =
                directory::check_data(config, dialler, &lock, stored.as_ref(), &empty)?;
            empty.program.starts_on_standby.store(is_standby, Relaxed);

            // A restart must find the standby too, or its log could not take a large migrated state.
            if is_standby {
                record.build = 0;
            }
        }
        // The entries of a new log would be taken for those that the state has.
        (None, State::Disk(disk)) if disk.applied().0 > 0 => {
            return Err(refused("has a state without its log; empty the whole directory"));
        }
        (None, _) => {}
    }
    if stored.as_ref() != Some(&record) {
        record.write(&config.dir)?;
    }
    directory::end_type_change(&config.dir)?;
    directory::record_tls(config)?;
    synod_consensus::StateMachine::installed(&mut empty);
    Ok((settings, empty, record))
}

/// The address to listen on, unless it would open the data to callers without a certificate.
fn listen_address(config: &Config, address: &str, dialler: &Dialler) -> io::Result<SocketAddr> {
    let listen = config
        .listen
        .map_or_else(|| Resolver::default().find(address).map(|found| found[0]), Ok)?;
    directory::check_tls(config)?;
    if config.tls.is_none() {
        let safe_way = "set `Config::tls`, or else `Config::insecure`";
        dialler.connector.plain_access().check_listen(listen, safe_way).map_err(invalid)?;
    }
    Ok(listen)
}

/// Refuses an only node that would wait for a founding, because its log commits without any peer.
fn check_founding(config: &Config, settings: &NodeConfig) -> io::Result<()> {
    let is_alone = config.peers.len() == 1 && !config.joins;
    if is_alone && !settings.founds_when_empty && Founding::lacks_request(&config.dir) {
        let why = format!(
            "{} has no data; nothing was changed; if a volume is missing, put it back; to be added \
             to a group, list its members and set `joins`; only for a new group, call `Node::found`",
            config.dir.display()
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, why));
    }
    Ok(())
}

pub(super) fn found(config: &Config) -> io::Result<()> {
    peers::check(config.id.0, &config.peers)?;
    if config.joins {
        return Err(invalid("a node with `joins` founds no group"));
    }
    Founding::request(&config.dir).map_err(|error| {
        let why = format!("no group can be founded in {}: {error}", config.dir.display());
        io::Error::new(error.kind(), why)
    })
}

/// The id for a new directory. After a recovery or a restore, only the running members know it.
fn discover(config: &Config, dialler: &Dialler) -> io::Result<ClusterId> {
    let of_name = cluster_id(&config.name);
    let links = dialler.open_others_blocking(&config.addresses(), config.id)?;

    // A survivor of the lost group may still run, but it has no leader.
    let groups = links.into_iter().map(|link| link.group);
    let best = groups.max_by_key(|group| (group.leader.is_some(), group.cluster != of_name.0));
    Ok(best.map_or(of_name, |group| ClusterId(group.cluster)))
}

fn serve(
    node: &AnyNode,
    settings: &NodeConfig,
    replica: &Arc<Replica>,
    tls: Option<synod_tls::Tls>,
) {
    let ports = Arc::new(SharedPorts::default());
    let arrivals = ports.register(Port::Client, settings.listen.ip());
    node.runtime().spawn(server::run(replica.clone(), arrivals));
    node.runtime().spawn(survey::run(replica.clone()));
    node.runtime().spawn(status::catch_up(replica.clone()));
    node.share_peer_port(ports);
    if let Some(tls) = tls {
        node.runtime().spawn(refresh(tls));
    }
}

/// The node's own rule for callers without TLS. The nodes of one process may have different ones.
fn plain_access(config: &Config) -> io::Result<PlainAccess> {
    let own = PlainSettings {
        insecure: config.insecure,
        local_users: config.local_users.clone(),
        ..PlainSettings::default()
    };
    if config.tls.is_some() && own != PlainSettings::default() {
        return Err(invalid("`insecure` and `local_users` are for a node without `tls`"));
    }
    let settings = PlainSettings::from_environment().map_err(invalid)?.and(own);
    PlainAccess::new(settings).map_err(invalid)
}

fn load_tls(config: &Config) -> io::Result<Option<synod_tls::Tls>> {
    let Some(tls) = &config.tls else { return Ok(None) };
    if tls.credential.is_some() {
        return Err(invalid("a node takes a certificate, and no password or token"));
    }
    synod_tls::Tls::node(tls.files.clone(), Mode::Require).map(Some)
}

/// Applies renewed certificates, and ends the connections of revoked ones.
async fn refresh(tls: synod_tls::Tls) {
    loop {
        tokio::time::sleep(TLS_REFRESH).await;
        let tls = tls.clone();
        if let Ok(Some(Err(error))) = tokio::task::spawn_blocking(move || tls.refresh()).await {
            tracing::warn!(%error, "cannot reload the TLS files; the old ones stay in use");
        }
    }
}
