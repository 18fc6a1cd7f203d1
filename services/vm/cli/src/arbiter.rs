//! The flags `--arbiter` and `--cluster`.

use std::path::Path;

use synod_cli::exit::{Failure, Result};
use synod_cli::note;
use synod_cli::target::Target;
use synod_vm_server::{Arbiter, Ticket};

use crate::failure;

/// Finds a cluster, and makes its certificates those of this process.
fn store(cluster: Option<&str>) -> Result<Arbiter> {
    let target = Target::named(cluster.map(str::to_owned))?;
    Ok(Arbiter::Store(target.addresses, target.cluster.map(|file| file.cluster)))
}

/// The arbiter of a new guest.
pub(crate) fn named(arbiter: &Path, cluster: Option<&str>) -> Result<Arbiter> {
    if arbiter.as_os_str() == "store" {
        return store(cluster);
    }
    let dir = std::path::absolute(arbiter);
    dir.map(Arbiter::Directory).map_err(|error| Failure::usage(format!("--arbiter: {error}")))
}

/// Applies `--cluster` to a guest that exists, and has the arbiter `current`.
pub(crate) fn update(current: &Arbiter, ticket: &Ticket, cluster: &str) -> Result<()> {
    let Arbiter::Store(_, old) = current else {
        return Err(Failure::usage(
            "the guest's arbiter is a directory, so it takes no --cluster; nothing was changed",
        ));
    };
    let given = store(Some(cluster))?;
    if matches!(given, Arbiter::Store(_, Some(new)) if old.is_some_and(|old| old != new)) {
        note!(
            "synod vm: warning: the guest was created with another cluster than {cluster}. This one \
             decides only if that is gone, and after `synod vm restart --force`"
        );
    }
    given.offer_to(ticket).map_err(failure)
}

/// Uses the certificates of a machine that has joined the arbiter's cluster, if this is one.
pub(crate) fn use_own_certificates(current: &Arbiter) {
    if let Arbiter::Store(addresses, _) = current {
        // A replica reports wrong credentials, with their reason.
        store(Some(&addresses.join(","))).ok();
    }
}
