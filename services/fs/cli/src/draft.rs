//! Files are written under a temporary name. This module removes what a failed command has created.

use std::time::Duration;

use synod_cli::note;
use synod_files::{Change, Client, Error, Path, Refusal};
use synod_io::random;
use tokio::time::timeout;

use crate::show::one_line;

/// Timeout for removing one file or directory after a failure.
pub(crate) const CLEANUP: Duration = Duration::from_secs(5);

/// A new temporary name in the directory of `path`.
pub(crate) fn beside(path: &Path) -> Result<Path, Refusal> {
    path.parent().join(&format!(".put-{:016x}", random::u64()))
}

/// Permanently removes a draft, if it exists. Warns if that fails, or if the draft's creation is not
/// settled and may still take effect.
pub(crate) async fn discard(client: &Client, draft: &Path, is_settled: bool) {
    if timeout(CLEANUP, erase(client, draft)).await != Ok(Ok(())) || !is_settled {
        note!("the unfinished file {} may be left", one_line(draft));
    }
}

/// Permanently removes those of these directories that are empty. Parents must precede their children.
pub(crate) async fn discard_directories(
    client: &Client,
    directories: impl DoubleEndedIterator<Item = &Path>,
) {
    for directory in directories.rev() {
        let discard = async {
            // Erasing would also purge what the user has deleted at this path earlier.
            match client.trash(directory).await?.is_empty() {
                true => erase(client, directory).await,
                false => Ok(()),
            }
        };
        if !matches!(timeout(CLEANUP, discard).await, Ok(Ok(()) | Err(Error::Refused(_)))) {
            return note!("the new directory {} may be left", one_line(directory));
        }
    }
}

async fn erase(client: &Client, path: &Path) -> Result<(), Error> {
    for change in [Change::Delete { recursive: false }, Change::Purge] {
        match client.change(path, change).await {
            Ok(()) | Err(Error::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
