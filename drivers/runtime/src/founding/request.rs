//! The request to found a cluster, without which a new directory waits.
//!
//! The request is a file in the node's directory. Unlike a setting, it is lost with the data, so a
//! node whose volume is missing has none. The node deletes the file once it knows of a cluster.
//! An unused request expires, because it may lie below a mount point or in an image.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use synod_founding::Stage;
use synod_io::clock;
use synod_io::file::{create_dir_durably, sync_dir, write_durably};
use tracing::warn;

use super::{Founding, file};
use crate::Identity;
use crate::volumes::Volumes;

const NAME: &str = "may-found";
/// The start of the file. The time of the request follows, in milliseconds since 1970.
const CONTENTS: &str = "This node may found a new cluster within an hour of this time:\n";
/// Time for which a request is valid. It allows for starting the other machines by hand.
const LIFETIME_MS: u64 = 3_600_000;
/// The request of a restored directory. It also tells such a directory from an empty one. It does
/// not expire, since it is lost together with the data.
const RESTORED: &str =
    "This node was restored. It deletes this file when its cluster is founded.\n";

impl Founding {
    /// The variable that lets a throwaway cluster do without a request.
    pub const VARIABLE: &str = "SYNOD_FOUND_WHEN_EMPTY";

    /// Reads [`VARIABLE`](Self::VARIABLE).
    /// Fails if it is neither true nor false.
    pub fn read_variable() -> io::Result<bool> {
        let value = std::env::var_os(Self::VARIABLE).unwrap_or_default();
        match value.to_string_lossy().trim().to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" | "" => Ok(false),
            other => {
                let why = format!("{} is {other:?}, and must be true or false", Self::VARIABLE);
                Err(io::Error::new(ErrorKind::InvalidInput, why))
            }
        }
    }

    /// Tells the node in `dir` to found a cluster. The node may be waiting, or start within an hour.
    /// Fails with [`ErrorKind::AlreadyExists`] if the directory has a past, or any I/O error.
    pub fn request(dir: &Path) -> io::Result<()> {
        if !is_unfounded(dir)? {
            let why = "it belongs to a cluster already, or waits to be added to one";
            return Err(io::Error::new(ErrorKind::AlreadyExists, why));
        }
        if is_restored(dir) {
            return Ok(());
        }
        if !dir.exists() {
            create_dir_durably(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o700))?;
        }
        write_durably(&dir.join(NAME), format!("{CONTENTS}{}\n", clock::now_ms()).as_bytes())?;

        // Root may make the request for a node that runs as another user.
        crate::private::give_to_owner_of(dir, &dir.join(NAME))
    }

    /// Tells the node in the restored directory `dir` to found a cluster with other restored nodes.
    pub(crate) fn request_restored(dir: &Path) -> io::Result<()> {
        write_durably(&dir.join(NAME), RESTORED.as_bytes())?;
        crate::private::give_to_owner_of(dir, &dir.join(NAME))
    }

    /// Whether `dir` has a request that no founding has used yet, and that has not expired.
    pub fn is_requested(dir: &Path) -> bool {
        let Ok(text) = fs::read_to_string(dir.join(NAME)) else { return false };
        let made_ms = text.strip_prefix(CONTENTS).and_then(|time| time.trim().parse::<u64>().ok());

        // A clock that was set back must not prolong the request without limit.
        text == RESTORED || made_ms.is_some_and(|ms| clock::now_ms().abs_diff(ms) < LIFETIME_MS)
    }

    /// Deletes the request in `dir`, if there is one.
    pub fn withdraw_request(dir: &Path) {
        withdraw(dir);
    }

    /// Whether `dir` has neither a past nor a request. A start reports an unreadable directory.
    pub fn lacks_request(dir: &Path) -> bool {
        !Self::is_requested(dir) && is_unfounded(dir).unwrap_or(false)
    }
}

/// Whether `dir` was restored, and its cluster is not founded yet.
pub(super) fn is_restored(dir: &Path) -> bool {
    fs::read_to_string(dir.join(NAME)).is_ok_and(|text| text == RESTORED)
}

/// Whether the node in `dir` is pending, or would be after a start that does not join.
fn is_unfounded(dir: &Path) -> io::Result<bool> {
    let stage = file::read(dir)?.map(|state| state.stage);
    let Some(identity) = Identity::stored(dir).map_err(io::Error::other)? else {
        Volumes::new(dir, Vec::new()).check_unused(false).map_err(io::Error::other)?;
        return Ok(stage.is_none());
    };

    // A log without a stage is from an earlier release.
    let is_pending = stage.map_or(!identity.had_log(), |stage| stage == Stage::Pending);
    let is_founder = !identity.incarnation.is_newcomer() && !identity.is_repaired();
    Ok(is_pending && is_founder && !identity.has_met_peers())
}

/// Deletes the request in `dir`, if there is one. After a failure, the next start tries again.
pub(super) fn withdraw(dir: &Path) {
    if dir.join(NAME).exists()
        && let Err(error) = fs::remove_file(dir.join(NAME)).and_then(|()| sync_dir(dir))
    {
        warn!("{} cannot be deleted: {error}", dir.join(NAME).display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_request_expires_and_can_be_repeated() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("node");
        let now_ms = clock::now_ms();
        for made_ms in [now_ms - 2 * LIFETIME_MS, now_ms + 2 * LIFETIME_MS] {
            Founding::request(&dir).unwrap();
            assert!(Founding::is_requested(&dir));
            fs::write(dir.join(NAME), format!("{CONTENTS}{made_ms}\n")).unwrap();
            assert!(Founding::lacks_request(&dir));
        }
        withdraw(&dir);
        assert!(!dir.join(NAME).exists());
    }
}
