//! Files are written under a temporary name. This module removes what a failed command has created.

use std::time::Duration;

use synod_cli::note;
use synod_fs_client::working::PUT_PREFIX;
use synod_fs_client::{Change, Client, Error, Path, Refusal};
use synod_io::random;
use tokio::time::timeout;

use crate::show::one_line;

/// Timeout for removing one file or directory after a failure.
pub(crate) const CLEANUP: Duration = Duration::from_secs(5);
/// The length of the random end of a draft's name.
const RANDOM_DIGITS: usize = 8;

/// A new temporary name in the directory of `path`. S3 shows no file with such a name.
pub(crate) fn beside(path: &Path) -> Result<Path, Refusal> {
    format!("{}{:0RANDOM_DIGITS$x}", stem(path), random::u64() as u32).parse()
}

/// The beginning that all drafts of `path` have in common.
pub(crate) fn stem(path: &Path) -> String {
    let hash = synod_codec::hash(path.name().unwrap_or_default().as_bytes());
    format!("{}/{PUT_PREFIX}{hash:016x}", path.parent().as_str().trim_end_matches('/'))
}

/// The [`stem`] that `draft` has, if it is a draft.
pub(crate) fn stem_of_draft(draft: &Path) -> Option<&str> {
    draft.as_str().get(..draft.as_str().len().checked_sub(RANDOM_DIGITS)?)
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

/// Permanently removes a file or an empty directory, if it exists.
pub(crate) async fn erase(client: &Client, path: &Path) -> Result<(), Error> {
    for change in [Change::Delete { recursive: false }, Change::Purge] {
        match client.change(path, change).await {
            Ok(()) | Err(Error::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
