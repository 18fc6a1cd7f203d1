//! The tunable store: a log of rings, and beside it the engine that has the rows.

use synod_engine::GroupId;
use synod_runtime::Oneshot;
use synod_store_core::{Ring, RingProposer};
use synod_store_server::StoreLifecycle;

use crate::{Front, Offline, Service};

/// The group of the row engine. It has no name, since it writes nothing to the node's log.
const ENGINE: GroupId = GroupId(5);

pub(crate) const SERVICE: Service = Service {
    seed: |base, service| {
        let mut rings = base.seed::<Ring, Oneshot<Ring>, RingProposer>(service, Ring::default());
        let (engine, store) = synod_store_server::seed(base.node, service.group, ENGINE);
        let store = store.awaiting_cluster_state().with_proposer(&mut rings);
        base.front(|node, _| Ok(Front { shown: Some(store.open(node)), ..Front::default() }));
        Ok(vec![rings, engine])
    },
    offline: Offline::of::<StoreLifecycle>(),
    hints: &["{synod} store put cart milk{cluster}", "{synod} store get cart{cluster}"],
    ..Service::new::<Ring, Oneshot<Ring>, RingProposer>("store", 2)
};
