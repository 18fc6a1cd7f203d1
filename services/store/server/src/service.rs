//! The tunable store: a log of rings, and beside it the engine that has the rows.

use synod_engine::GroupId;
use synod_error::ErrorMessage;
use synod_runtime::{AnySeed, Oneshot};
use synod_service::{Base, Front, Offline, Profile, Service, Volume};
use synod_store_core::{Ring, RingProposer};

use crate::lifecycle::StoreLifecycle;

/// The group of the row engine. It has no name, since it writes nothing to the node's log.
const ENGINE: GroupId = GroupId(5);

pub static DECLARATION: Service = Service {
    other_groups: &[ENGINE],
    offline: Offline::of::<StoreLifecycle>(),
    volumes: |dir| {
        let is_data = |name: &str| name == "keyspaces" || name.ends_with(".jnl");
        let rows = Volume::new("store", dir.join("store"), is_data);
        vec![rows.unless_moved_to(&dir.join("store-salvage"))]
    },
    save_stopped: Some(crate::backup::save_stopped),
    hints: &["{synod} store put cart milk{cluster}", "{synod} store get cart{cluster}"],
    ..Service::new::<Ring>(Profile::new("store"), 2, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let mut rings = base.seed::<Ring, Oneshot<Ring>, RingProposer>(service, Ring::default());
    let (engine, store) = crate::server::seed(base.node, &mut rings, (service.group, ENGINE));
    base.front(|node, _| Ok(Front { shown: Some(store.open(node)), ..Front::default() }));
    Ok(vec![rings, engine])
}
