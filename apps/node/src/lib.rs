//! `synod node`: one node, until a signal or a failure stops it.
//!
//! This file checks the node's directory and takes its addresses. Next: `serve`, which runs it.

use std::sync::Arc;

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{cannot_start, start_logging};
use synod_cli::{LogFormat, block_on};
use synod_cluster::config::{AUTH, Node};
use synod_cluster::directory::Layout;
use synod_cluster::listening::{Listening, allow_connections, check_exposure, listen};
use synod_cluster::processes::die_with;
use synod_cluster::rejoin::Damaged;
use synod_cluster::secured;
use synod_host::Service;
use synod_http::HttpServer;
use synod_runtime::{FaultKind, Resolver};
use synod_tls::Connector;
use tokio::sync::Notify;

pub use args::NodeArgs;

mod args;
mod damage;
mod founding;
mod init;
mod serve;
mod stop;
mod volumes;

/// Stands for the services' logins until they have been declared.
const UNDECLARED: &str = "any service";

/// The parts of a node that the `etcd` command line sets up itself.
#[derive(Default)]
pub struct Overrides {
    /// Without addresses for clients, they and HTTP are served through the peer port.
    pub listening: Option<Listening>,
    /// The connector for other nodes.
    pub connector: Option<Connector>,
    /// Sets up TLS and permissions for clients.
    pub secure: Option<Secure>,
    /// Whether no service can be added later, so that none waits to be founded.
    pub has_fixed_services: bool,
    /// Stops the node once it is no longer a member.
    pub removed: Option<Arc<Notify>>,
    /// Whether another command has started the node, and reports its failure. Such a node does not
    /// wait for a volume.
    pub has_parent: bool,
    #[cfg(feature = "etcd")]
    pub etcd: Option<synod_kv_etcd::Options>,
}

type Secure = Box<dyn FnOnce(&HttpServer) -> Result<()>>;

/// The end of a node that has not failed.
enum Ending {
    Stopped,
    /// The program must start again, for the next part of a rejoin or with other volumes.
    Restart,
    /// A folder of the running node was taken away or mounted over.
    LostFolder(String),
}

/// As process 1, runs this program as a child and exits with it. Otherwise returns at once.
pub fn supervise_as_init() -> Result<()> {
    if std::process::id() == 1 {
        let code =
            block_on(async { init::supervise().await.map_err(|error| cannot_start(&error)) })?;
        std::process::exit(code);
    }
    Ok(())
}

pub fn run(args: &NodeArgs, log_format: LogFormat) -> Result<Exit> {
    supervise_as_init()?;
    if let Some(parent) = args.parent {
        die_with(parent)?;
    }
    start_logging(log_format, "info")?;
    let config = args.load()?;
    if let Some(layout) = Layout::of(&config.dir).filter(|layout| *layout != Layout::Node) {
        let dir = config.dir.display();
        let what = format!("{dir} holds {layout}; nothing was changed; choose another `dir`");
        return Err(Failure::new(Exit::Data, what));
    }
    if args.found {
        return founding::request(&config);
    }
    #[cfg(feature = "ops")]
    if args.check {
        return synod_ops::check(args.source(), &config);
    }
    check_exposure(&config, &Resolver::default())?;
    let overrides = Overrides { has_parent: args.parent.is_some(), ..Overrides::default() };
    run_with(&config, overrides, log_format)
}

/// Runs a node. With the format `Json`, a failure is logged instead of returned.
pub fn run_with(config: &Node, overrides: Overrides, log_format: LogFormat) -> Result<Exit> {
    let has_parent = overrides.has_parent;
    let result =
        block_on(begin(config, overrides)).and_then(|ending| end(config, ending, has_parent));
    match result {
        Err(failure) if log_format == LogFormat::Json => {
            tracing::error!(node = config.id, "{}", failure.what);
            Ok(failure.exit)
        }
        result => result,
    }
}

fn end(config: &Node, ending: Ending, has_parent: bool) -> Result<Exit> {
    match ending {
        Ending::Stopped => Ok(Exit::Done),
        Ending::Restart => Err(damage::restart()),
        Ending::LostFolder(what) if has_parent => {
            Err(Failure::new(Exit::Data, format!("{what}; the node stopped, nothing was changed")))
        }
        // A new program would take the empty directory for that of a new node.
        Ending::LostFolder(_) if volumes::lacks_identity(config) => {
            end(config, block_on(volumes::wait(config, Vec::new()))?, has_parent)
        }
        Ending::LostFolder(_) => Err(damage::restart()),
    }
}

/// Sets up the process. Returns the services to host.
fn prepare(config: &Node, connector: Option<Connector>) -> Result<Vec<Service>> {
    synod_runtime::private::restrict_umask();
    let access = config.plain_access()?;
    access.protect(UNDECLARED, true);
    access.install();

    let limits = config.limits.native();
    let http_files = 2 * limits.max_http_connections as u32; // Two descriptors per connection.
    let named = config.services.names().filter_map(Service::named);
    let sharing = named.filter(|service| service.declaration().shares_client_port);
    let protocols = 1 + sharing.count() as u32;
    allow_connections(limits.max_connections.saturating_mul(protocols).saturating_add(http_files));
    // A node that joins need not name its services, but has users whenever it has TLS.
    let names = config.services.names().chain(config.tls.as_ref().map(|_| AUTH));
    let mut named = names.filter_map(Service::named);
    let declared = named.find_map(|service| (service.declaration().connector)(config).transpose());
    let declared = declared.transpose().map_err(|why| Failure::new(Exit::Data, why))?;
    let connector = connector.or(declared).map_or_else(|| config.connector(), Ok)?;
    for (what, advice) in config.tls_warnings(&connector) {
        tracing::warn!("{what}; {advice}");
    }
    founding::bind(connector, &config.dir).install();
    Service::hosted_by(config).map_err(Failure::usage)
}

fn check_services(config: &Node, services: &[Service]) -> Result<()> {
    services
        .iter()
        .try_for_each(|service| service.check(config))
        .map_err(|why| Failure::new(Exit::Data, why))?;
    #[cfg(feature = "ops")]
    synod_ops::Backups::of(config)?;
    Ok(())
}

/// Takes the node's addresses, and serves unless it lacks a volume or knows of damage.
async fn begin(config: &Node, mut overrides: Overrides) -> Result<Ending> {
    volumes::check_access(&config.dir)?;
    secured::check(config)?;
    let services = prepare(config, overrides.connector.take())?;

    // Services judge their folders only once the right ones are there.
    let lacks_volume = match synod_host::check_volumes(config) {
        Ok(()) => check_services(config, &services).map(|()| false)?,
        Err(fault) if fault.kind() == FaultKind::Absent && !overrides.has_parent => true,
        Err(fault) => return Err(volumes::refusal(&fault)),
    };
    let lacks_volume = lacks_volume || founding::must_wait(config, overrides.has_parent)?;
    let listening = overrides.listening.take();
    let listening = listening.map_or_else(|| Listening::take(config, &Resolver::default()), Ok)?;
    let damaged = if lacks_volume { None } else { Damaged::find(config)? };
    if !lacks_volume && damaged.is_none() {
        return serve::serve(config, &services, listening, overrides).await;
    }

    // This closes the ports of the etcd API, whose clients would wait in the backlog. Under the name
    // `etcd`, the peer port serves synod's own clients.
    drop(overrides);
    let Listening { clients, peers, http } = listening;
    let mut listeners = listen(if clients.is_empty() { peers } else { clients })?;
    listeners.extend(listen(http)?);
    match damaged {
        Some(damaged) => damage::give_up(damaged, listeners).await,
        None => volumes::wait(config, listeners).await,
    }
}
