//! A file that exists while authentication is enabled.
//!
//! A node that restarts without a majority has loaded its keys, but may not have applied
//! `auth enable` yet. The file keeps the keys closed to anonymous callers until the node knows, and
//! the peer port closed to strangers.

use std::path::Path;

use synod_http::HttpServer;
use synod_rights::Rights;

const NAME: &str = "auth-enabled";

/// Reads the file in the node's directory. The returned future keeps it up to date.
pub(crate) fn remember_authentication(
    http: &HttpServer,
    dir: &Path,
) -> impl Future<Output = ()> + use<> {
    let (security, path) = (http.security().clone(), dir.join(NAME));
    let mut exists = path.exists();
    if exists {
        security.presume_authentication();
    }
    security.plain_access().protect("etcd", exists);
    async move {
        let Some(mut rights) = security.gate().map(|gate| gate.rights()) else { return };
        let is_enabled = |rights: &Rights| rights.enforced_since().is_some();
        loop {
            let differs =
                |rights: &Option<Rights>| rights.as_ref().map(is_enabled) == Some(!exists);
            if rights.wait_for(differs).await.is_err() {
                return;
            }
            exists = !exists;
            security.plain_access().protect("etcd", exists);
            let changed = match exists {
                true => synod_io::file::write_durably(&path, b""),
                false => std::fs::remove_file(&path),
            };
            if let Err(error) = changed {
                tracing::warn!("cannot update {}: {error}", path.display());
            }
        }
    }
}
