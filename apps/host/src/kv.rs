//! The key-value store in a node. Its state includes that of the whole cluster.
//!
//! The declaration is here because the platform uses the store's server for the list of members, so
//! that crate cannot depend on `synod-service`.

use synod_cluster::config::STORE;
use synod_consensus::RestoreError;
use synod_kv_core::Store;
use synod_kv_server::{ReplyTo, SessionClock, Watched};
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_runtime::{AnySeed, Frozen};
use synod_service::backup::{Beginning, Chunks, Facts, StateBackup, load};
use synod_service::{Base, Profile, Service};

pub(crate) static DECLARATION: Service = Service {
    backup: StateBackup { load: restore, facts, hint: None },
    hints: &["{synod} kv put greeting hello{cluster}", "{synod} kv get greeting{cluster}"],
    ..Service::new::<Watched>(Profile::new(STORE), 0, seed)
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, String> {
    let store = base.members_state.take().and_then(|state| state.downcast().ok());
    let store = store.ok_or("the key-value store is hosted twice")?;
    Ok(vec![base.seed::<Watched, ReplyTo, SessionClock>(service, *store)])
}

fn restore(chunks: Chunks<'_>, at: Beginning<'_>) -> Result<Frozen, RestoreError> {
    // Drains and restarts concerned the old cluster's nodes. The new nodes all run this program.
    let mut cluster = ClusterState::default();
    cluster.level = FeatureLevel::SUPPORTED;
    cluster.unrestored = at.unrestored.iter().cloned().collect();
    load(chunks, at, |store: &mut Store, index| {
        store.resume_beyond(index);
        *store.cluster_mut() = cluster;
    })
}

fn facts(frozen: &Frozen) -> Option<Facts> {
    let store = frozen.state::<Store>()?;
    let counts = [("keys", store.keys() as u64), ("revision", store.revision())];
    Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
}
