//! The cache's ports and mode in the files of a local cluster.

use std::path::Path;

use synod_io::file::write_durably;
use toml_edit::{DocumentMut, Item, Table, Value};

use super::{LocalOptions, PORT_STEP, cannot};
use crate::config::cache::split;
use crate::config::{CacheSettings, Member, Node};
use crate::error::Result;
use crate::ports;

/// The cache's settings for a node of a local cluster that has `current` so far.
///
/// The default ports suit only a cluster with evenly spaced ports. Others get free ports.
pub(super) fn settings(
    member: &Member,
    current: &CacheSettings,
    options: &LocalOptions,
) -> Result<CacheSettings> {
    let mut settings = current.clone();
    let ((host, client), (_, peer)) = (split(&member.client), split(&member.peer));
    let is_spaced = client.and_then(|port| port.checked_add(PORT_STEP)) == peer;
    let ports = [
        (&mut settings.address, &current.listen),
        (&mut settings.plain_address, &current.plain_listen),
    ];
    for (address, listen) in ports {
        if !is_spaced && address.is_none() && listen.is_none() {
            *address = Some(format!("{host}:{}", ports::free(1)?[0]));
        }
    }
    if options.safe_cache {
        settings.safe = Some(true);
    }
    Ok(settings)
}

/// Writes the missing [`settings`] into the file of a node that hosts the cache. The rest of the
/// file stays as it is.
pub(super) fn complete(file: &Path, options: &LocalOptions) -> Result<()> {
    let node = Node::read(file)?;
    if !node.names_cache() {
        return Ok(());
    }
    let wanted = settings(node.me(), &node.cache, options)?;
    if wanted == node.cache {
        return Ok(());
    }
    let edit = || {
        let text = std::fs::read_to_string(file)?;
        let mut document: DocumentMut = text.parse().map_err(std::io::Error::other)?;
        let section = document.entry("cache").or_insert(Item::Table(Table::new()));
        let values = [
            ("address", wanted.address.map(Value::from)),
            ("plain_address", wanted.plain_address.map(Value::from)),
            ("safe", wanted.safe.map(Value::from)),
        ];
        for (key, value) in values {
            if let Some(value) = value {
                section[key] = Item::Value(value);
            }
        }
        write_durably(file, document.to_string().as_bytes())
    };
    edit().map_err(|error| cannot(file, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{node_file, prepare};

    #[test]
    fn a_cluster_on_free_ports_gets_free_ports_for_its_cache_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = LocalOptions { nodes: Some(1), port: Some(0), ..LocalOptions::default() };
        let settings_after = |options: &LocalOptions| {
            prepare(dir.path(), options).unwrap();
            Node::read(&node_file(dir.path(), 1)).unwrap().cache
        };
        assert_eq!(settings_after(&options), CacheSettings::default());
        options.services.push("cache".into());
        let first = settings_after(&options);
        assert!(first.address.is_some() && first.address != first.plain_address);
        options.safe_cache = true;
        assert_eq!(settings_after(&options), CacheSettings { safe: Some(true), ..first });
    }
}
