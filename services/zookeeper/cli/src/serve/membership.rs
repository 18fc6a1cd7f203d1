//! The node of a server: its addresses, its cluster, and its directory.

use std::io::ErrorKind;
use std::net::{TcpListener, ToSocketAddrs, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use synod_cluster::config::{Listen, Member, Node, Services};
use synod_engines::EngineName;
use synod_error::{Context, ErrorMessage, message};
use synod_zookeeper_core::ensemble::{self, Ensemble, node_id};
use synod_zookeeper_core::membership::Step;
use synod_zookeeper_server::{WAITING_CLUSTER, give_up_if_replaced, pending_step, stored_cluster};

use super::NODE_DIR;
use super::settings::{Translation, setting};
use super::takeover::ORIGIN_FILE;

/// The directory of a node that belongs to no cluster yet. It never holds data.
const WAITING_DIR: &str = "synod-waiting";
/// The last directory that the server has given up because it held no data.
const UNUSED_DIR: &str = "synod-unused";

/// The cluster of the server's directory, unless it has none or has just given it up.
pub(super) fn stored(data_dir: &Path) -> Result<Option<u64>, ErrorMessage> {
    let (own, unused) = (data_dir.join(NODE_DIR), data_dir.join(UNUSED_DIR));
    let remove = |dir: &Path| match std::fs::remove_dir_all(dir) {
        Err(why) if why.kind() != ErrorKind::NotFound => {
            Err(message!("cannot remove {}: {why}", dir.display()))
        }
        _ => Ok(()),
    };

    // Reading a directory fails while a server runs on it.
    let stored = stored_cluster(&own)?;
    stored_cluster(&data_dir.join(WAITING_DIR))?;
    remove(&data_dir.join(WAITING_DIR))?;

    // An empty server of an earlier release takes the id of the waiting servers for that of a cluster.
    let is_given_up = stored == Some(WAITING_CLUSTER) || pending_step() == Some(Step::Leave);
    if stored.is_none() || !is_given_up {
        stored.map_or(Ok(()), |cluster| give_up_if_replaced(&own, cluster))?;
        return Ok(stored);
    }
    remove(&unused)?;

    // A link or a mount point must stay, or the next directory would be on another disk.
    if is_own_disk(&own) || is_own_disk(&own.join("log")) || std::fs::rename(&own, &unused).is_err()
    {
        empty(&own).with_context(|| format!("cannot empty {}", own.display()))?;
    }

    // The next start is a first one again. If the file stays, its check names it.
    std::fs::remove_file(data_dir.join(ORIGIN_FILE)).ok();
    Ok(None)
}

/// Whether the directory is a link or a mount point.
fn is_own_disk(dir: &Path) -> bool {
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).ok();
    dir.is_symlink() || dir.exists() && device(dir) != dir.parent().and_then(device)
}

fn empty(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if !path.is_dir() {
            std::fs::remove_file(path)?;
        } else if is_own_disk(&path) {
            empty(&path)?;
        } else if !path.ends_with("lost+found") {
            std::fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

pub(super) fn is_wildcard(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "[::]")
}

/// Builds the node's file for these servers, and this address for clients. `stored` is the cluster of a
/// directory that has run, and `previous` its file.
pub(super) fn node(
    translation: &Translation,
    mut ensemble: Ensemble,
    client: &str,
    stored: Option<u64>,
    previous: Option<&Node>,
) -> Result<Node, ErrorMessage> {
    let id = translation.id;
    if ensemble.members.is_empty() {
        ensemble.members.insert(id, standalone(previous).context("no port is free")?);
    }

    // Containers list themselves under the wildcard. The others must be given an address that they can reach.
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
    let at = |port: u16| everywhere.map(|host| translation.bound(&format!("{host}:{port}")));

    let (cluster, join) = match (stored, pending_step()) {
        // The node ignores `join` once it has a log.
        (Some(cluster), _) => (cluster, previous.is_some_and(|previous| previous.join)),
        (None, Some(Step::TakeSeat(cluster))) => (cluster, false),
        (None, Some(Step::Join(cluster))) => (cluster, true),
        // A server that lists no other has nobody to ask.
        (None, step) if step == Some(Step::Found) || ensemble.members.len() == 1 => {
            (synod_io::random::u64(), false)
        }
        (None, _) => (WAITING_CLUSTER, true),
    };
    let is_waiting = cluster == WAITING_CLUSTER;

    // The nodes in a founder's file become the first voters. Observers join afterwards.
    let nodes = ensemble
        .members
        .iter()
        .filter(|(other, server)| **other == id || !is_waiting && (join || !server.is_observer));
    let nodes = nodes.map(|(id, server)| Member {
        id: node_id(*id).0,
        peer: format!("{}:{}", server.host, server.quorum_port),
        client: server.election_address(),
        http: Some(server.election_address()),
    });
    // The cluster's file for `doctor` and `backup` must name the log too, so the setting is read here.
    let named = translation.overrides.iter().find_map(|setting| setting.strip_prefix("engine="));
    let engine = named.map_or(Some(EngineName::Raft), EngineName::named);
    let engine = engine.ok_or("synod.engine must be raft, zab or paxos")?;
    let mut node = Node {
        id: node_id(id).0,
        dir: if is_waiting { WAITING_DIR } else { NODE_DIR }.into(),
        cluster,
        engine,
        services: Services::default().with(&["zookeeper".into()]),
        join,
        insecure: false,
        local_users: Vec::new(),
        trusted_hosts: Vec::new(),
        founds_when_empty: false,
        listen: Listen {
            client: at(own.election_port),
            peer: at(own.quorum_port),
            http: at(own.election_port),
        },
        log: Default::default(),
        limits: Default::default(),
        tls: None,
        nodes: nodes.collect(),
    };
    let lines = ensemble.members.iter().map(|(id, server)| format!("server.{id}={server}"));
    node.set(&setting("servers", Vec::from_iter(lines)));
    let address = ensemble::Member { client: Some(client.into()), ..own }.reachable_client();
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
        None => synod_io::host::name(),
    }
}
