//! The line of `cluster.toml` that stores [`Cluster::founding`](super::Cluster::founding).
//!
//! The line is a comment and no key. Nodes and commands of 0.1.6 refuse unknown keys, and must still
//! read the file after a rollback. A node's file may also be made from a copy of this file.

use synod_engine::FoundingId;

const START: &str = "#:founding ";

pub(super) struct Malformed;

/// The founding that the text of a file names, if any.
pub(super) fn decode(text: &str) -> Result<Option<FoundingId>, Malformed> {
    let id = text.lines().find_map(|line| line.strip_prefix(START));
    id.map(|id| id.trim().parse().map_err(|_| Malformed)).transpose()
}

/// The text of a file, with `founding` in place of the one that it names.
pub(super) fn replace(text: &str, founding: FoundingId) -> String {
    let rest: String = text.split_inclusive('\n').filter(|line| !line.starts_with(START)).collect();
    format!("{START}{founding}\n{rest}")
}
