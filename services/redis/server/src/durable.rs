//! The durable mode as the service `redis` of a node. [`synod_redis_durable`] makes the decisions.
//!
//! A command passes `connection.rs`, `session`, `pipeline` and `node`, and then enters that crate
//! (`services/redis/durable`), whose guide follows it to the log and back.
//!
//! | module | job |
//! |---|---|
//! | `node` | shares the server between the data thread and the log, and carries out its outputs |
//! | `replica` | the server as the log's state machine |
//! | `links` | the connections between gateways and the leader |
//! | `session`, `pipeline` | a client's commands, and their way to the leader |
//! | `reads` | the reads that this node answers from its own keys |
//! | `returns` | puts back the items whose reply has reached no client |
//! | `local`, `info`, `wait` | the commands that run on the client's own node |
//! | `directory`, `sentinel` | the addresses and progress of the other nodes; the port that names the leader |
//! | `http`, `settings` | the status and health; the table `[redis]` |

mod directory;
mod http;
mod info;
mod links;
mod local;
mod node;
mod pipeline;
mod reads;
mod replica;
mod returns;
mod sentinel;
mod session;
mod settings;
mod wait;

use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synod_error::{Context, ErrorMessage};
use synod_http::HttpServer;
use synod_io::sync::lock;
use synod_runtime::{AnySeed, Frozen, Resolver};
use synod_service::backup::{Facts, StateBackup};
use synod_service::{Attachment, Base, OwnPort, Profile, Service, Startup, TableType};
use synod_tls::Connector;

use self::directory::Announcement;
use self::node::{Node, Serving};
use self::replica::{Replica, Waiter};
use self::session::Session;
use self::settings::Settings;
use crate::connection::{Listener, PortKind};
use crate::front::{Front, FrontOptions};
use crate::limits::Limits;
use crate::session::endpoint;

type File = synod_service::Node;

pub(crate) const NAME: &str = "redis";
/// Pause before the next attempt to open the port.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

const DATA: OwnPort =
    OwnPort { name: "client", address_key: "address", listen_key: "listen", offset: 700 };
/// The hundreds up to 800 are taken, 900 is for the services that users add, and a second cluster on
/// the same machine often starts 1,000 ports higher.
const SENTINEL: OwnPort = OwnPort {
    name: "sentinel",
    address_key: "sentinel_address",
    listen_key: "sentinel_listen",
    offset: 750,
};

/// Each port alone, because one opens even if the other cannot.
static DATA_PORT: Profile = Profile { ports: &[DATA], ..Profile::new(NAME) };
static SENTINEL_PORT: Profile = Profile { ports: &[SENTINEL], ..Profile::new(NAME) };

static PROFILE: Profile = Profile {
    table: Some(TableType::of::<Settings>()),
    ports: &[DATA, SENTINEL],
    optional_ports: &[SENTINEL.name],
    reports_readiness: true,
    ..Profile::new(NAME)
};

/// The durable mode of the cache as a service of a node.
pub static DURABLE: Service = Service {
    check_settings: |file| Settings::of(file).map(drop).map_err(String::from),
    backup: StateBackup { facts, ..StateBackup::unchanged::<Replica>() },
    startup_text: Some(startup_text),
    hints: &["{synod} redis set greeting hello{cluster}"],
    ..Service::new::<Replica>(PROFILE, 15, |base, service| Ok(seed(base, service)?))
};

/// The address for clients in a node's file, if that names the service and a fixed port.
pub(crate) fn address(file: &File) -> Option<String> {
    let ports = file.services.has(NAME).then(|| PROFILE.addresses(file).ok())??;
    Some(ports.into_iter().next()?.announced).filter(|address| !address.ends_with(":0"))
}

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let settings = base.file.map(Settings::of).transpose()?.unwrap_or_default();
    let node = Node::new(base.node.node, base.node.cluster.0, settings);
    let seed = base.seed::<Replica, Waiter, ()>(service, Replica::new(node.clone()));

    let group = service.group;
    base.front(move |running, file| {
        node.log.get_or_init(|| running.group(group).expect("the node was started with this seed"));
        // A node that joins hosts all services, and opens the port once it knows that its cluster has this one.
        let listeners = file.services.has(NAME).then(|| listen(file, &DATA_PORT)).transpose()?;
        running.metrics.register_collector(Box::new(http::Counters(node.clone())));
        let (stopping, shown, file) = (node.clone(), http::shown(&node), file.clone());
        let attach = move |server: &Attachment<'_>| {
            if node.settings.has_password() {
                server.http.security().protect(NAME);
            }
            synod_io::task::spawn(serve(node, file, listeners, server.http.clone()));
        };
        Ok(synod_service::Front {
            shown: Some(shown),
            stop: Some(Box::pin(stop(stopping))),
            attach: Some(Box::new(attach)),
        })
    });
    Ok(vec![seed])
}

async fn stop(node: Arc<Node>) {
    node.clone().stop().await;
    if let Some(front) = node.directory.own.get().map(|own| own.sentinel.clone()) {
        synod_io::task::spawn_blocking(move || front.stop()).await.ok();
    }
}

/// The announced address of the profile's only port, with the bound port in the place of 0.
fn announced_address(
    file: &File,
    port: &Profile,
    listeners: &[TcpListener],
) -> Result<String, ErrorMessage> {
    let announced = port.addresses(file)?.remove(0).announced;
    let bound = listeners[0].local_addr().map_err(ErrorMessage::new)?.port();
    Ok(announced.strip_suffix(":0").map_or(announced.clone(), |host| format!("{host}:{bound}")))
}

/// The address to which Sentinel sends clients. An announced `0.0.0.0` would mean their own machine,
/// so the host of the node's address for clients, or else for peers, takes its place. A port that is
/// `bound` to a host of its own is reachable only there.
fn reachable(file: &File, announced: &str, bound: Option<&str>) -> String {
    let is_specific = |address: &&str| {
        !endpoint(address).0.parse::<IpAddr>().is_ok_and(|host| host.is_unspecified())
    };
    let own = file.me();
    let bound = bound.filter(|bound| endpoint(bound).0 != endpoint(file.listen().0).0);
    let chosen = bound.into_iter().chain([announced, &own.client, &own.peer]).find(is_specific);
    let (host, _) = chosen.unwrap_or(announced).rsplit_once(':').unwrap_or_default();
    format!("{host}:{}", endpoint(announced).1)
}

/// Opens the profile's only port.
fn listen(file: &File, port: &Profile) -> Result<Vec<TcpListener>, ErrorMessage> {
    let reserved = port.reserve(file, &Resolver::default()).map_err(|error| error.what)?.remove(0);
    let listeners =
        reserved.into_iter().map(|port| port.listen().context("cannot listen for Redis clients"));
    listeners.collect()
}

async fn serve(
    node: Arc<Node>,
    file: File,
    mut listeners: Option<Vec<TcpListener>>,
    http: HttpServer,
) {
    if listeners.is_none() {
        node.log().changes().wait_for(|status| !status.log.members.is_empty()).await.ok();
    }
    loop {
        let listeners = listeners.take().map_or_else(|| listen(&file, &DATA_PORT), Ok);
        let failure = listeners.and_then(|listeners| start(&node, &file, listeners, &http)).err();
        lock(&node.failure).clone_from(&failure);
        if failure.is_none() {
            return sentinel::serve(node, file).await;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Starts the data thread. There is one, because commands run one at a time anyway.
fn start(
    node: &Arc<Node>,
    file: &File,
    listeners: Vec<TcpListener>,
    http: &HttpServer,
) -> Result<(), ErrorMessage> {
    let cannot = |error: std::io::Error| format!("cannot serve Redis clients: {error}");
    let address = announced_address(file, &DATA_PORT, &listeners)?;
    let options = FrontOptions {
        service: NAME,
        security: http.security().clone(),
        passwords: node.settings.passwords(file)?,
        threads: 1,
        max_connections: node.settings.max_connections() as usize,
        limits: Limits::default(),
        account: node.log().memory().account().clone(),
        http: Some(http.clone()),
    };
    let front = Front::start(options).map_err(cannot)?;
    let sentinel = sentinel::start(node, file, http)?;
    tracing::info!(address, "redis: listening");
    let announced = reachable(file, &address, node.settings.unannounced_listen());
    node.directory.own.get_or_init(|| Announcement { address: announced, sentinel });
    node.serving.get_or_init(|| Serving {
        front: front.clone(),
        connector: Connector::current(),
        address,
    });

    for listener in listeners {
        let owner = node.clone();
        let open = move |client| Session::new(&owner, client);
        front
            .listen(listener, Listener { front: front.clone(), kind: PortKind::Durable, open })
            .map_err(cannot)?;
    }
    links::serve_gateways(node);
    front.spawn(node.clone().run());
    node.announcement().sentinel.spawn(directory::run(node.clone()));
    Ok(())
}

fn facts(frozen: &Frozen) -> Option<Facts> {
    let replica::Frozen(node, _) = frozen.state()?;
    json!({ "keys": node.figures.keys() }).as_object().cloned()
}

fn startup_text(up: &Startup<'_>) -> String {
    let scheme = if up.cluster.tls.is_some() { "rediss" } else { "redis" };
    let addresses = up.addresses(&PROFILE, "client");
    let urls = Vec::from_iter(addresses.iter().map(|address| format!("{scheme}://{address}")));
    let file = up.nodes.iter().find(|file| file.services.has(NAME));
    let settings: Settings = file.and_then(|file| file.settings(NAME).ok()).unwrap_or_default();
    format!(
        "Durable Redis, for jobs, locks and sessions: {}\nSentinels of its master {}: {}",
        up.strong(&urls.join(" ")),
        up.strong(settings.master_name()),
        up.strong(&up.addresses(&PROFILE, "sentinel").join(" "))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(settings: &str) -> Result<File, ErrorMessage> {
        PROFILE.declare();
        let text = format!(
            "id = 1\ndir = 'd'\ncluster = '1'\nservices = ['kv', 'redis']\n\
             node = [{{ id = 1, client = 'db:7101', peer = 'db:7201' }}]\n{settings}"
        );
        File::of("node.toml".as_ref(), &text).map_err(|error| error.what.into())
    }

    /// The listen address and the announced address of the port for Sentinel.
    fn sentinel_of(settings: &str) -> Result<String, ErrorMessage> {
        let port = PROFILE.addresses(&file_with(settings)?)?.remove(1);
        Ok(format!("{} {}", port.listen, port.announced))
    }

    #[test]
    fn the_sentinel_is_on_the_hosts_of_the_port_for_data() {
        for (settings, expected) in [
            ("", "db:7851 db:7851"),
            ("listen.client = '[::]:7101'", "[::]:7851 db:7851"),
            ("redis.address = 'apps:6379'", "apps:7851 apps:7851"),
            ("listen.client = '[::]:7101'\nredis.listen = '[::1]:6379'", "[::1]:7851 db:7851"),
            ("redis.listen = 'db:0'", "db:0 db:0"),
            ("redis = { address = 'apps:1', sentinel_listen = '[::]:2' }", "[::]:2 apps:2"),
            ("redis = { address = 'apps:1', sentinel_address = 'other:2' }", "other:2 other:2"),
        ] {
            assert_eq!(sentinel_of(settings).unwrap(), expected, "{settings}");
        }
    }

    #[test]
    fn clients_are_sent_to_the_host_on_which_a_port_listens() {
        for (text, expected) in [
            ("redis.listen = 'apps:6379'", ["apps:6379", "apps:7851"]),
            ("redis.listen = '0.0.0.0:6379'", ["db:6379", "db:7851"]),
            ("redis = { listen = 'apps:1', address = 'outer:2' }", ["outer:2", "outer:7851"]),
            ("listen.client = 'inner:7101'\nredis.listen = 'inner:1'", ["db:1", "db:7851"]),
        ] {
            let file = file_with(text).unwrap();
            let settings: Settings = file.settings(NAME).unwrap();
            let ports = PROFILE.addresses(&file).unwrap();
            let data = reachable(&file, &ports[0].announced, settings.unannounced_listen());
            let bound = settings.unannounced_sentinel_listen();
            assert_eq!([data, reachable(&file, &ports[1].announced, bound)], expected, "{text}");
        }
    }

    #[test]
    fn the_default_of_the_sentinel_makes_no_file_invalid() {
        for (settings, expected) in [
            ("redis.address = 'db:7851'", "db:7851 db:7851"),
            ("listen.http = 'db:7851'", "db:7851 db:7851"),
            ("listen.client = 'db:65500'\nredis.address = 'db:6379'", "db:0 db:0"),
        ] {
            assert_eq!(sentinel_of(settings).unwrap(), expected, "{settings}");
        }
        let error = sentinel_of("redis.sentinel_address = 'db:7801'").unwrap_err().to_string();
        assert!(error.contains("db:7801 is used twice"), "{error}");
    }
}
