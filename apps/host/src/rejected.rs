//! Keeps commands from using the files of a stopped node whose replica was outvoted.

use std::path::Path;

use synod_engine::GroupId;
use synod_error::{ErrorMessage, message};

/// Checks that the node in `dir` was not stopped while it replaced a replica, other than that of `except`.
/// Fails if the directory has the runtime's file `rejected-GROUP`. Its snapshot may then hold a wrong state.
pub fn check_not_rejected(dir: &Path, except: Option<GroupId>) -> Result<(), ErrorMessage> {
    match synod_runtime::survivor::rejection_marker(dir, except) {
        None => Ok(()),
        Some(marker) => Err(message!(
            "a replica in {} differs from the majority; use another node, or delete {} to keep \
             that state anyway",
            dir.display(),
            marker.display()
        )),
    }
}
