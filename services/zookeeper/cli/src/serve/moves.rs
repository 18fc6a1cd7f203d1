//! Starts a server at the addresses to which `reconfig` has moved it, and the others.

use synod_cluster::config::{Node, Setting};
use synod_error::ErrorMessage;
use synod_zookeeper_core::ensemble::{Ensemble, Member};
use synod_zookeeper_server::{check_ports, moved_servers};

use super::membership;
use super::settings::{Translation, setting};

/// ZooKeeper often has a small volume of its own.
const DISK_RESERVE_BYTES: i64 = 64 << 20;

/// Builds the node's file. `stored` is the cluster of a directory that has run, and `previous` its file.
pub(super) fn node(
    translation: &Translation,
    stored: Option<u64>,
    previous: Option<&Node>,
    warnings: &mut Vec<String>,
) -> Result<Node, ErrorMessage> {
    let Translation { id, data_dir, ensemble: in_file, .. } = translation;
    let mut moved = match translation.reconfigures {
        true => moved_servers(data_dir, in_file),
        false => Ensemble::default(),
    };
    warnings.extend(moved.members.iter().map(|(id, line)| {
        format!(
            "`reconfig` has changed a line to server.{id}={line}; change it in the file too, which a \
             server with an empty dataDir depends on"
        )
    }));

    // If another program has taken a new port, the server still runs, and keeps trying to move.
    if let Some(own) = moved.members.remove(id) {
        let last = previous.and_then(|previous| last_line(previous, &own));
        for line in [own].into_iter().chain(last) {
            moved.members.insert(*id, line);
            let node = build(translation, &moved, stored, previous)?;
            match check_ports(&node) {
                Ok(()) => return Ok(node),
                Err(why) => warnings.push(format!("this server starts at earlier ports: {why}")),
            }
        }
        moved.members.remove(id);
    }
    build(translation, &moved, stored, previous)
}

/// The line `own` with the addresses of the last run.
fn last_line(previous: &Node, own: &Member) -> Option<Member> {
    let me = previous.me();
    let last = Member::parse(&format!("{}:{}", me.peer, me.client.rsplit(':').next()?))?;
    Some(Member { client: own.client.clone(), ..last })
}

fn build(
    translation: &Translation,
    moved: &Ensemble,
    stored: Option<u64>,
    previous: Option<&Node>,
) -> Result<Node, ErrorMessage> {
    let mut ensemble = translation.ensemble.clone();
    let mut client = None;
    for (id, line) in &mut ensemble.members {
        let Some(moved) = moved.members.get(id) else { continue };
        (line.quorum_port, line.election_port) = (moved.quorum_port, moved.election_port);
        if !membership::is_wildcard(&line.host) {
            line.host.clone_from(&moved.host);
        }
        if *id == translation.id && moved.client.is_some() && moved.client != line.client {
            line.client.clone_from(&moved.client);
            client.clone_from(&moved.client);
        }
    }

    // A moved server may have taken the address of a removed one that the file still lists.
    let is_taken = |line: &Member| {
        let ports = [line.quorum_port, line.election_port];
        moved.members.values().any(|other| {
            other.host == line.host
                && (ports.contains(&other.quorum_port) || ports.contains(&other.election_port))
        })
    };
    ensemble.members.retain(|id, line| {
        *id == translation.id || moved.members.contains_key(id) || !is_taken(line)
    });

    let announced = client.as_ref().unwrap_or(&translation.client);
    let mut node = membership::node(translation, ensemble, announced, stored, previous)?;
    node.set(&Setting::new("limits", "disk_reserve_bytes", DISK_RESERVE_BYTES));
    translation.settings.iter().for_each(|setting| node.set(setting));
    if let Some(client) = client {
        node.set(&setting("listen", translation.bound(&client)));
    }
    Ok(node)
}
