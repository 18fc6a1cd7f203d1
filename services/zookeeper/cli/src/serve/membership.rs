//! The node of a server: its addresses, its cluster, and whether it founds that or joins it.

use std::net::{TcpListener, ToSocketAddrs, UdpSocket};

use synod_cluster::config::{Listen, Member, Node, Services};
use synod_engine::ClusterId;
use synod_kv_client::{Options, status_of};
use synod_zookeeper_core::ensemble::{self, Ensemble, node_id};

use super::NODE_DIR;
use super::settings::{Translation, setting};

const ASK_TIMEOUT_MS: u64 = 2_000;

/// Builds the node's file. `stored` is the cluster of a directory that has run, and `previous` its file.
pub(super) async fn node(
    translation: &Translation,
    stored: Option<u64>,
    previous: Option<&Node>,
) -> Result<Node, String> {
    let (id, mut ensemble) = (translation.id, translation.ensemble.clone());
    if ensemble.members.is_empty() {
        ensemble
            .members
            .insert(id, standalone(previous).map_err(|why| format!("no port is free: {why}"))?);
    }

    // Containers list themselves under the wildcard. The others must be given an address that they can reach.
    let is_wildcard = |host: &str| matches!(host, "0.0.0.0" | "[::]");
    let listed_host = ensemble.members[&id].host.clone();
    let outward = is_wildcard(&listed_host).then(|| outward_host(&ensemble, id));
    let own = ensemble.members.get_mut(&id).expect("the server is listed");
    own.host = outward.unwrap_or(listed_host.clone());
    let own = own.clone();
    let everywhere = if is_wildcard(&listed_host) {
        Some(&*listed_host)
    } else {
        translation.listens_everywhere.then_some("0.0.0.0")
    };
    let at = |port: u16| everywhere.map(|host| format!("{host}:{port}"));

    let (cluster, join) = match stored {
        // The node ignores `join` once it has a log.
        Some(cluster) => (cluster, previous.is_some_and(|previous| previous.join)),
        None => first_start(&ensemble, id).await,
    };
    // The nodes in a founder's file become the first voters. Observers join afterwards.
    let nodes = ensemble
        .members
        .iter()
        .filter(|(other, server)| join || !server.is_observer || **other == id);
    let nodes = nodes.map(|(id, server)| Member {
        id: node_id(*id).0,
        peer: format!("{}:{}", server.host, server.quorum_port),
        client: server.election_address(),
        http: Some(server.election_address()),
    });
    let mut node = Node {
        id: node_id(id).0,
        dir: NODE_DIR.into(),
        cluster,
        engine: Default::default(),
        services: Services::default().with(&["zookeeper".into()]),
        join,
        listen: Listen {
            client: at(own.election_port),
            peer: at(own.quorum_port),
            http: at(own.election_port),
        },
        log: Default::default(),
        limits: Default::default(),
        cache: Default::default(),
        tls: None,
        nodes: nodes.collect(),
    };
    let lines = ensemble.members.iter().map(|(id, server)| format!("server.{id}={server}"));
    node.set(&setting("servers", Vec::from_iter(lines)));
    let address =
        ensemble::Member { client: Some(translation.client.clone()), ..own }.reachable_client();
    node.set(&setting("address", address.unwrap_or_default()));
    Ok(node)
}

/// A standalone server has no line. It gets two ports on the loopback address, and keeps them while they are free.
fn standalone(previous: Option<&Node>) -> std::io::Result<ensemble::Member> {
    let take = |earlier: Option<&String>| {
        let earlier = earlier.filter(|address| address.starts_with("127.0.0.1:"));
        earlier
            .and_then(|address| TcpListener::bind(address).ok())
            .map_or_else(|| TcpListener::bind("127.0.0.1:0"), Ok)
    };
    let me = previous.map(Node::me);
    let (quorum, election) = (take(me.map(|me| &me.peer))?, take(me.map(|me| &me.client))?);
    Ok(ensemble::Member {
        host: "127.0.0.1".into(),
        quorum_port: quorum.local_addr()?.port(),
        election_port: election.local_addr()?.port(),
        is_observer: false,
        client: None,
    })
}

/// The address from which this machine reaches another server, or else its name. No packet is sent.
fn outward_host(ensemble: &Ensemble, own: u64) -> String {
    let others = ensemble.members.iter().filter(|(id, _)| **id != own);
    let mut addresses =
        others.filter_map(|(_, server)| server.election_address().to_socket_addrs().ok()).flatten();
    let outward = addresses.find_map(|address| {
        let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
        socket.connect(address).and_then(|()| socket.local_addr()).ok()
    });
    match outward {
        Some(address) => address.ip().to_string(),
        None if ensemble.members.len() == 1 => "127.0.0.1".into(),
        None => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    }
}

/// The cluster of a server with an empty directory, and whether it joins that.
async fn first_start(ensemble: &Ensemble, own: u64) -> (u64, bool) {
    // The servers may write each other's addresses differently, so only the ids of the voters count.
    let voters = Vec::from_iter(ensemble.voters().flat_map(u64::to_le_bytes));
    let founded = synod_codec::hash(&[b"zookeeper", &voters[..]].concat());

    // If the cluster has committed, this server is new, or has lost its disk with the votes on it.
    // Either way it must catch up before it counts.
    for (_, server) in ensemble.members.iter().filter(|(id, _)| **id != own) {
        let options = Options {
            cluster: Some(ClusterId(founded)),
            open_timeout_ms: ASK_TIMEOUT_MS,
            ..Options::default()
        };
        match status_of(&server.election_address(), &options).await {
            Ok(report) if report.log.commit.0 > 0 => return (founded, true),
            Err(error) => {
                if let Some(other) = error.other_cluster() {
                    return (other.0, true);
                }
            }
            Ok(_) => {}
        }
    }
    (founded, ensemble.members[&own].is_observer)
}
