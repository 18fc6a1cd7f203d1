//! A file that exists while authentication is enabled.
//!
//! A node that restarts without a majority has loaded its keys, but may not have applied
//! `auth enable` yet. The file keeps the keys closed to anonymous callers until the node knows, and
//! the peer port closed to strangers.

use std::path::Path;
use std::time::Duration;

use synod_http::HttpServer;
use synod_rights::Rights;
use tokio::time::timeout;

const NAME: &str = "auth-enabled";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the file in the node's directory. The returned future keeps it up to date.
pub(crate) fn remember_authentication(
    http: &HttpServer,
    dir: &Path,
) -> impl Future<Output = ()> + use<> {
    let (security, path) = (http.security().clone(), dir.join(NAME));
    let mut is_required = path.exists();
    if is_required {
        security.presume_authentication();
    }
    security.plain_access().protect("etcd", is_required);
    async move {
        let Some(mut rights) = security.gate().map(|gate| gate.rights()) else { return };
        let is_enabled = |rights: &Rights| rights.enforced_since().is_some();
        let mut has_failed = false;
        loop {
            let differs =
                |rights: &Option<Rights>| rights.as_ref().map(is_enabled) == Some(!is_required);
            let interval = if has_failed { RETRY_INTERVAL } else { Duration::MAX };
            match timeout(interval, rights.wait_for(differs)).await {
                Ok(Ok(_)) => is_required = !is_required,
                Ok(Err(_)) => return,
                // A file that stayed absent, as after a full disk, would open the keys at a restart.
                Err(_) => {}
            }
            security.plain_access().protect("etcd", is_required);

            let updated = match is_required {
                true => synod_io::file::write_durably(&path, b""),
                false if path.exists() => std::fs::remove_file(&path),
                false => Ok(()),
            };
            if let Err(error) = &updated
                && !has_failed
            {
                tracing::warn!("cannot update {}: {error}; still trying", path.display());
            }
            has_failed = updated.is_err();
        }
    }
}
