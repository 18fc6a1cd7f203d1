//! The ports and settings of services in the files of a local cluster.

use std::path::Path;

use super::{PORT_STEP, cannot, write_node_file};
use crate::config::own_ports::split;
use crate::config::tables::write_settings;
use crate::config::{Node, Setting};
use crate::error::Result;
use crate::ports;

/// Gives free ports to the node's services, unless their ports are set or the defaults fit.
/// Fails if there are no free ports.
pub fn assign_ports(node: &mut Node) -> Result<()> {
    complete(node, &[]).map(drop)
}

/// Assigns ports, and applies the `wanted` settings of the node's services. Returns the changes.
pub(super) fn complete(node: &mut Node, wanted: &[Setting]) -> Result<Vec<Setting>> {
    let mut changes = free_ports(node)?;
    let is_change = |Setting { service, key, value }: &&Setting| {
        node.services.has(service) && node.table(service).get(key) != Some(value)
    };
    changes.extend(wanted.iter().filter(is_change).cloned());
    changes.iter().for_each(|setting| node.set(setting));
    Ok(changes)
}

/// As [`complete`], for an existing file. The rest of the file stays as it is.
pub(super) fn complete_file(file: &Path, wanted: &[Setting]) -> Result<()> {
    let changes = complete(&mut Node::read(file)?, wanted)?;
    if changes.is_empty() {
        return Ok(());
    }
    let edit = || {
        let text = write_settings(&std::fs::read_to_string(file)?, &changes);
        write_node_file(file, &text.map_err(std::io::Error::other)?)
    };
    edit().map_err(|error| cannot(file, &error))
}

fn free_ports(node: &Node) -> Result<Vec<Setting>> {
    // The default offsets suit only a cluster with evenly spaced ports.
    let (host, client) = split(&node.me().client);
    if client.and_then(|port| port.checked_add(PORT_STEP)) == split(&node.me().peer).1 {
        return Ok(Vec::new());
    }

    let mut settings = Vec::new();
    for profile in node.services.profiles() {
        let table = node.table(profile.name);
        for port in profile.ports {
            if !table.contains_key(port.address_key) && !table.contains_key(port.listen_key) {
                let address = format!("{host}:{}", ports::free(1)?[0]);
                settings.push(Setting::new(profile.name, port.address_key, address));
            }
        }
    }
    Ok(settings)
}
