//! The etcd API in a node. It has no group of its own: it serves the key-value store.

use synod_cluster::config::{AUTH, Member, Node, STORE};
use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_net::{Port, PortProtocol};
use synod_runtime::AnySeed;
use synod_service::{Attachment, Base, Front, Profile, Service, Startup};

use crate::auth::marker::remember_authentication;
use crate::{Config, MemberInfo, Options, Server, capacity, metrics};

/// HTTP/2, and HTTP/1 that starts with one of etcd's routes. At the HTTP port, `/readyz` is the
/// node's own. The claim decides whose slot a connection takes; `gateway::routing` routes its requests.
pub(crate) static CLAIM: PortProtocol = PortProtocol {
    ports: &[Port::Client, Port::Http, Port::Peer],
    starts: &[
        "PRI * HTTP/2",
        "POST /v3",
        "GET /v3",
        "GET /version",
        "GET /health ",
        "GET /health?",
        "GET /livez",
        "GET /readyz/",
        "GET /readyz?",
        "GET /readyz ",
    ],
    except: &[(Port::Http, "GET /readyz ")],
};

/// etcd has users even without TLS, so they are implied: only a node with TLS may name them.
const PROFILE: Profile = Profile {
    front_end_of: Some(STORE),
    implies: Some(AUTH),
    forwards: &[STORE, AUTH],
    ..Profile::new("etcd")
};

pub static DECLARATION: Service = Service {
    shares_client_port: true,
    startup_text: Some(startup_text),
    tries: &[("v3/kv/range", r#"{"key": "Z3JlZXRpbmc="}"#)],
    ..Service::front_end(PROFILE, 10, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, _: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let backup_sources = base.backup_sources;
    base.front(move |node, file| {
        let max_connections = file.limits.configured_max_connections();
        let config = Config {
            max_connections: max_connections.unwrap_or_else(capacity::default_max_connections),
            progress_interval: file.limits.etcd_progress_interval(),
        };
        let server = Server::new(config, &mut node.metrics);
        if let Some(io) = node.io_metrics() {
            metrics::register_io(&mut node.metrics, io);
        }
        let stop = Box::pin(server.clone().drained());
        let backups = backup_sources(node, file)?;
        let configured = options(file);
        let dir = file.dir.clone();

        let attach = move |node: &Attachment<'_>| {
            let http = node.http.clone();
            let store = node.find::<synod_kv_server::Server>();
            let store = store.expect("every node serves the key-value store").store();
            // The `etcd` command line has options that a node's file lacks.
            let options = node.find::<Options>().cloned().unwrap_or(configured);
            tokio::spawn(remember_authentication(&http, &dir));
            // Not on the consensus thread, which encoding for many clients would delay.
            tokio::spawn(server.serve(http, store, node.client_addresses, options, backups));
        };
        Ok(Front { shown: None, stop: Some(stop), attach: Some(Box::new(attach)) })
    });
    Ok(Vec::new())
}

fn startup_text(up: &Startup<'_>) -> String {
    let urls =
        Vec::from_iter(up.cluster.nodes.iter().map(|node| format!("http://{}", node.client)));
    let endpoints = up.strong(&up.secured("etcdctl", &urls.join(",")));
    let example = up.secured("etcdctl", &format!("etcdctl --endpoints {} get greeting", urls[0]));
    format!("etcd endpoints: {endpoints}\nClients of etcd see the keys of `kv`: {example}")
}

fn options(file: &Node) -> Options {
    let scheme = if file.tls.is_some() { "https" } else { "http" };
    let describe = |Member { id, client, peer, .. }: &Member| {
        let [client_urls, peer_urls] =
            [client, peer].map(|address| vec![format!("{scheme}://{address}")]);
        (NodeId(*id), MemberInfo { name: format!("node{id}"), peer_urls, client_urls })
    };
    let members = file.nodes.iter().map(describe).collect();
    Options { members, guards_leases: true, ..Options::default() }
}
