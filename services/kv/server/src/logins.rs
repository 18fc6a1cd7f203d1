//! Shares the logins that the members demand.
//!
//! A password is a setting of one node, but every member has the data that it guards. Each node that
//! serves strangers therefore lists its guarded services in the store's metadata, and guards those
//! of the others too. A member that was added without the password then opens nothing.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_http::HttpServer;
use synod_kv_core::mvcc::{Configure, Write};
use tokio::time::sleep;

use crate::handle::StoreHandle;

/// Interval between two reads of the others' entries.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between two checks of the own entry.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

fn entry_of(node: NodeId) -> String {
    format!("logins/{}", node.0)
}

/// Keeps this node's entry and its copy of the others' up to date. Returns at once if the node
/// serves no strangers.
pub(crate) async fn share(store: &StoreHandle, http: &HttpServer) {
    if http.security().is_insecure() {
        tokio::join!(follow(store, http), publish(store, http));
    }
}

async fn follow(store: &StoreHandle, http: &HttpServer) {
    loop {
        let settings = store.settings();
        let members = store.status().log.members;
        let others = members.iter().filter(|member| member.node != http.ids().1);
        let mut services = Vec::new();
        for entry in others.filter_map(|member| settings.metadata.get(&entry_of(member.node))) {
            services.extend(String::from_utf8_lossy(entry).split(',').map(str::to_owned));
        }
        http.security().protect_like_others(services);
        sleep(FOLLOW_INTERVAL).await;
    }
}

async fn publish(store: &StoreHandle, http: &HttpServer) {
    let entry = entry_of(http.ids().1);
    let own = Bytes::from(http.security().protected().join(","));
    let own = (!own.is_empty()).then_some(own);

    // A replay, a restore or an import can replace the entry at any time.
    loop {
        if store.settings().metadata.get(&entry) != own.as_ref() {
            let change = Configure::Metadata(entry.clone(), own.clone());
            store.write(&Write::Configure(change)).await.ok();
        }
        sleep(PUBLISH_INTERVAL).await;
    }
}
