//! The files of a node's directory, other than blobs, and the threads that read and write its log.

pub(crate) mod commit_marks;
pub(crate) mod directory;
pub(crate) mod disk_watch;
pub(crate) mod group_kinds;
pub(crate) mod identity;
pub(crate) mod known_peers;
pub(crate) mod old_log;
pub mod private;
pub(crate) mod scrub;
pub(crate) mod sealed;
pub(crate) mod sync;
pub mod volumes;
