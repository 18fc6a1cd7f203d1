//! Shares revocations between the nodes. The set only grows, so an older list undoes none.
//!
//! A node refuses the certificates in its own lists at once, and proposes them when it can. Its
//! directory keeps all that it knows, for a start without a majority.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use synod_error::{ErrorMessage, message};
use synod_http::callers::Login;
use synod_io::file::write_durably;
use synod_rights::trust::TrustCommand;
use synod_rights::{Digest, ROOT, Rights};

use super::Keeper;

/// The ids of the certificates, one after the other.
const FILE: &str = "revoked-certificates";
const MAX_PER_COMMAND: usize = 4_096;
/// Maximum number of certificates that are remembered as reported.
const MAX_PRESENTED: usize = 16_384;

/// The sizes of the two sets at the last update.
#[derive(Default)]
pub(super) struct Stored {
    replicated: usize,
    in_file: usize,
}

#[derive(Default)]
pub(super) struct Reported {
    /// The size of the node's set when the cluster was last seen to have all of it.
    revoked: usize,
    presented: BTreeSet<Digest>,
}

/// The revocations that the node with this directory has known.
pub(crate) fn read(dir: &Path) -> Result<Vec<Digest>, ErrorMessage> {
    let path = dir.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => Ok(bytes.as_chunks().0.to_vec()),
        Err(_) if !path.exists() => Ok(Vec::new()),
        Err(error) => Err(message!("cannot read {}: {error}", path.display())),
    }
}

impl Keeper {
    pub(super) fn store_revocations(
        &self,
        stored: &mut Stored,
        rights: Option<&Rights>,
    ) -> io::Result<()> {
        let Some(tls) = self.tls() else { return Ok(()) };
        if let Some(ids) = rights.map(Rights::revoked).filter(|ids| ids.len() != stored.replicated)
        {
            tls.revoke(ids.iter().copied());
            stored.replicated = ids.len();
        }
        if tls.revocation_count() != stored.in_file {
            let (ids, path) = (tls.revocations(), self.node.dir.join(FILE));
            let failed = |error| format!("cannot write {}: {error}", path.display());
            write_durably(&path, ids.as_flattened()).map_err(failed).map_err(io::Error::other)?;
            stored.in_file = ids.len();
        }
        Ok(())
    }

    pub(super) async fn report_revocations(&self, reported: &mut Reported, rights: &Rights) {
        if let Some(tls) = self.tls().filter(|tls| tls.revocation_count() != reported.revoked) {
            let own = tls.revocations();
            let new = own.iter().filter(|id| !rights.revoked().contains(*id)).copied();
            let new = Vec::from_iter(new.take(MAX_PER_COMMAND));
            if new.is_empty() {
                reported.revoked = own.len();
            } else {
                self.propose(&TrustCommand::Revoke(new)).await.ok();
            }
        }

        // A certificate says nothing about which user of its name it was made for. Those that a user
        // has shown are revoked when the name passes to another one.
        for (client, _) in self.http().security().callers() {
            let (Login::User(user), Some(id)) = (client.login, client.unrecorded) else { continue };
            if user == ROOT
                || reported.presented.contains(&id)
                || !rights.lacks_presented(&user, &id)
            {
                continue;
            }
            if self.propose(&TrustCommand::Present(user, id)).await.is_err() {
                return;
            }
            if reported.presented.len() >= MAX_PRESENTED {
                reported.presented.clear();
            }
            reported.presented.insert(id);
        }
    }
}
