//! The file in `dataDir` with the addresses to which `reconfig` has moved servers.
//!
//! ZooKeeper rewrites its configuration instead. The record has the lines of `zoo.cfg`, an empty line,
//! and the moved lines. A moved line counts only while the operator has not changed the line that it
//! replaces.

use std::path::Path;

use synod_cluster::config::Node;
use synod_cluster::listening::Listening;
use synod_error::{Context, ErrorMessage};
use synod_io::task::spawn_blocking;
use synod_runtime::Resolver;
use synod_zookeeper_core::ensemble::Ensemble;

use crate::links::write_private;
use crate::settings::Settings;

/// The environment variable in which `serve` passes on the servers as its file has them.
pub const SERVERS_VARIABLE: &str = "_SYNOD_ZOOKEEPER_SERVERS";
const FILE: &str = "synod-moved";

/// The lines that replace those of `in_file`.
pub fn moved_servers(data_dir: &Path, in_file: &Ensemble) -> Ensemble {
    let text = std::fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
    let (before, moved) = text.split_once("\n\n").unwrap_or_default();
    let [before, mut moved] = [before, moved].map(|text| Ensemble::parse(text).unwrap_or_default());
    moved.members.retain(|id, _| {
        in_file.members.get(id).is_some_and(|line| before.members.get(id) == Some(line))
    });
    moved
}

/// Checks that a node could open its ports now.
/// The error is a message that names the address.
pub fn check_ports(node: &Node) -> Result<(), ErrorMessage> {
    Listening::check(node, &Resolver::default()).map_err(|error| error.what.into())
}

fn in_file() -> Ensemble {
    Ensemble::parse(&std::env::var(SERVERS_VARIABLE).unwrap_or_default()).unwrap_or_default()
}

pub(super) fn read(settings: &Settings) -> Ensemble {
    settings.data_dir.as_ref().map(|dir| moved_servers(dir, &in_file())).unwrap_or_default()
}

pub(super) async fn write(settings: &Settings, moved: &Ensemble) -> Result<(), ErrorMessage> {
    let path = settings.data_dir.as_ref().ok_or("it has no dataDir")?.join(FILE);
    let text = format!("{}\n\n{moved}\n", in_file());
    let written = spawn_blocking(move || {
        write_private(&path, &text).with_context(|| format!("cannot write {}", path.display()))
    });
    written.await.map_err(|_| "the moved addresses were not written")?
}
