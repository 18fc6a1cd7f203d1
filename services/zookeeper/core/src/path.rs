//! The rules for paths, and the paths that every tree has.

use crate::Error;

pub(crate) const SYSTEM: &str = "/zookeeper";
pub(crate) const QUOTAS: &str = "/zookeeper/quota";
/// The node that lists the servers.
pub const CONFIG: &str = "/zookeeper/config";

/// Whether every tree has this path.
pub(crate) fn is_system(path: &str) -> bool {
    ["/", SYSTEM, QUOTAS, CONFIG].contains(&path)
}

/// The parent of a path. `None` if the path has no slash. The root is its own parent.
pub fn parent(path: &str) -> Option<&str> {
    path.rfind('/').map(|slash| if slash == 0 { "/" } else { &path[..slash] })
}

/// The parent of a path that is not validated yet.
pub(crate) fn checked_parent(path: &str) -> Result<&str, Error> {
    parent(path).filter(|_| !path.contains('\0')).ok_or(Error::BadArguments)
}

pub(crate) fn validate(path: &str) -> Result<(), Error> {
    // Java sees a character above U+FFFF as two surrogates, which are in its refused range.
    let is_refused =
        |c: char| c.is_control() || matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(is_refused);
    match path.strip_prefix('/') {
        Some(names) if names.is_empty() || names.split('/').all(is_name) => Ok(()),
        _ => Err(Error::BadArguments),
    }
}

/// The path itself and all its ancestors, ending with the root.
pub(crate) fn upwards(path: &str) -> impl Iterator<Item = &str> {
    core::iter::successors(Some(path), |path| parent(path).filter(|_| *path != "/"))
}
