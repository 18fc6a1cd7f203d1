//! Keeps the members' peer URLs in a file. A member needs them at its next start, before it can
//! read the store, and `member update` may have changed them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_io::task::next_tick;

use crate::call::Api;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The file in a node's directory that has the peer URL of each member, as a JSON object by id.
pub fn peer_urls_file(node_dir: &Path) -> PathBuf {
    node_dir.join("peer-urls.json")
}

/// Keeps the file up to date. Call it once this node has caught up.
pub(super) async fn follow(api: &Api) {
    let mut saved = BTreeMap::new();
    loop {
        let urls = current(api);
        if urls != saved {
            save(api);
            saved = urls;
        }
        next_tick(CHECK_INTERVAL).await;
    }
}

fn current(api: &Api) -> BTreeMap<u64, String> {
    let members = super::members(api).into_iter();
    members.filter_map(|member| Some((member.id, member.peer_urls.into_iter().next()?))).collect()
}

pub(super) fn save(api: &Api) {
    let Some(path) = api.http.dir().map(peer_urls_file) else { return };
    let json = serde_json::to_vec(&current(api)).expect("URLs are JSON");
    if let Err(error) = synod_io::file::write_durably(&path, &json) {
        tracing::warn!("cannot update {}: {error}", path.display());
    }
}
