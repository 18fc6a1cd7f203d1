//! The leader moves the drafts of dead WebHDFS uploads to the trash.

use std::sync::Arc;
use std::time::Duration;

use synod_consensus::Role;
use synod_fs_client::{Change, Client};
use synod_fs_namespace::Namespace;
use synod_io::clock;
use tokio::time::sleep;

use crate::master::Master;

const SEARCH_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn delete_abandoned(master: Arc<Master>, client: Client) {
    loop {
        sleep(SEARCH_INTERVAL).await;
        // A copy that is behind could miss a draft's lock or its latest write.
        if master.group.status().log.role != Role::Leader || master.catch_up().await.is_err() {
            continue;
        }

        let search = |state: &Namespace| state.abandoned_drafts(clock::now_ms());
        for draft in master.group.look(search).await.unwrap_or_default() {
            // After a failure, the next search finds the draft again.
            client.change(&draft, Change::Delete { recursive: false }).await.ok();
        }
    }
}
