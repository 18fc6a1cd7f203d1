//! The members as a running node last knew them. The log has them too, but a damaged node cannot
//! read it, and its configuration may name none of the current members.

use std::convert::Infallible;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_consensus::{Membership, StateMachine};
use synod_engine::{ClusterId, NodeId, SmallMap, SmallSet};
use synod_http::HttpServer;
use synod_io::task::{next_tick, spawn_blocking};
use synod_runtime::{GroupKind, Handle, Lock, Reply};

use super::record::{load, save};
use crate::config::Node;

const FILE: &str = "last-members";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct LastMembers {
    cluster: ClusterId,
    pub(super) members: Membership,
    /// The client address of each member, by id.
    addresses: SmallMap<u64, String>,
    /// The services whose groups had this node as a member.
    pub(super) services: SmallSet<String>,
}

impl LastMembers {
    fn read(config: &Node) -> Option<Self> {
        load(&config.dir, FILE).find(|last: &Self| last.cluster == config.cluster())
    }

    /// The saved members, or else those of the configuration.
    pub(super) fn of(config: &Node) -> Self {
        Self::read(config).unwrap_or_else(|| Self {
            cluster: config.cluster(),
            members: Membership::founded_by(&config.clients().into_keys().collect()),
            addresses: SmallMap::new(),
            services: SmallSet::new(),
        })
    }

    /// Like [`of`](Self::of), with the services whose data the locked directory may hold.
    pub(super) fn with_services(config: &Node, lock: &Lock) -> Self {
        let mut last = Self::of(config);

        // A service that is switched off keeps its data. A node that joins has a group for every
        // service, also for those that its cluster lacks.
        let needs_all = last.services.is_empty() && !config.joins_all_services();
        let groups = lock.groups().unwrap_or_default().into_values();
        let logs = groups.filter(|group| group.log != GroupKind::NO_LOG);
        let needed = logs.filter(|group| needs_all || !group.is_on);
        last.services.extend(needed.map(|group| group.service));
        last
    }

    /// The client addresses at which other members may be found.
    pub(super) fn other_addresses(&self, config: &Node) -> SmallSet<String> {
        let saved = self.addresses.iter().map(|(id, address)| (NodeId(*id), address.clone()));
        let others = saved.chain(config.clients()).filter(|(node, _)| *node != config.id());
        others.map(|(_, address)| address).collect()
    }
}

/// Keeps the list of members in the node's directory up to date.
pub async fn remember_members<S: StateMachine, R: Reply<S>>(
    config: &Node,
    http: &HttpServer,
    store: &Handle<S, R>,
) -> Infallible {
    let mut saved = LastMembers::read(config);
    loop {
        if let Some(current) = current(config, http, store, saved.as_ref())
            && saved.as_ref() != Some(&current)
        {
            // A failure, as on a full disk, leaves the older list. The next round tries again.
            let dir = config.dir.clone();
            let written = spawn_blocking(move || save(&dir, FILE, &current).map(|()| current));
            if let Ok(Ok(current)) = written.await {
                saved = Some(current);
            }
        }
        next_tick(CHECK_INTERVAL).await;
    }
}

fn current<S: StateMachine, R: Reply<S>>(
    config: &Node,
    http: &HttpServer,
    store: &Handle<S, R>,
    saved: Option<&LastMembers>,
) -> Option<LastMembers> {
    let log = store.status().log;
    if !log.members_settled || !log.members.contains(log.node) {
        return None;
    }

    // A member that is down announces no address, and keeps the one that was saved.
    let addresses = log.members.iter().filter_map(|member| {
        let id = member.node.0;
        let announced = store.client_address(member.node);
        let address = announced.or_else(|| saved?.addresses.get(&id).cloned());
        let address = address.or_else(|| Some(member.contact.as_ref()?.client_address.clone()))?;
        (!address.is_empty()).then_some((id, address))
    });
    let services = http.services().filter(|(_, status)| status.log.members.contains(log.node));
    Some(LastMembers {
        cluster: config.cluster(),
        members: Membership::clone(&log.members),
        addresses: addresses.collect(),
        services: services.map(|(name, _)| name.to_owned()).collect(),
    })
}
