//! The declaration of the service.

use std::path::Path;

use serde_json::json;
use synod_error::ErrorMessage;
use synod_runtime::{AnySeed, Frozen, Lock};
use synod_service::backup::{Facts, StateBackup};
use synod_service::{Attachment, Base, Front, OwnPort, Profile, Service, Startup, TableType};
use synod_zookeeper_core::{Expiry, State};

use crate::host::Dormant;
use crate::replica::{Replica, Shared, Waiter};
use crate::settings::Settings;
use crate::{NAME, http};

/// The size of a command beside its request, with the caller's identities.
const COMMAND_OVERHEAD_BYTES: usize = 96 << 10;
/// A follower whose disk stalls acknowledges nothing, but needs new entries to serve its readers. The
/// limit on their bytes still applies.
const MAX_IN_FLIGHT_APPENDS: usize = 65_536;

pub(crate) static PROFILE: Profile = Profile {
    table: Some(TableType::of::<Settings>()),
    ports: &[OwnPort { name: "client", address_key: "address", listen_key: "listen", offset: 600 }],
    // A client stays with its server, whichever node leads.
    forwards: &[NAME],
    reports_readiness: true,
    follows_other_system: |file| {
        file.settings(NAME).is_ok_and(|own: Settings| own.is_under_zoo_cfg())
    },
    ..Profile::new(NAME)
};

/// ZooKeeper's protocol as a service of a node.
pub static DECLARATION: Service = Service {
    check_settings: |file| Ok(Settings::of(file)?.check_exposure(file)?),
    connector: crate::links::connector,
    // The passwords of sessions, and the digests of clients.
    has_secrets: true,
    backup: StateBackup { facts, ..StateBackup::unchanged::<Replica>() },
    startup_text: Some(startup_text),
    hints: &["{synod} zookeeper tree /{cluster}"],
    ..Service::new::<Replica>(PROFILE, 14, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let settings = base.file.map(Settings::of).transpose()?.unwrap_or_default();
    let shared = Shared::new(settings.config(base.node.cluster.0));
    shared.lock().server.set_listing(settings.listing());

    let mut log = base.log_settings(service);
    let command_bytes = settings.max_request_bytes + COMMAND_OVERHEAD_BYTES;
    for limit in [&mut log.max_command_bytes, &mut log.max_uncommitted_bytes] {
        *limit = limit.map(|bytes| bytes.max(command_bytes));
    }
    log.max_in_flight_appends.get_or_insert(MAX_IN_FLIGHT_APPENDS);
    let seed =
        base.seed_with::<Replica, Waiter, Expiry>(service, Replica::new(shared.clone()), &log);

    let group = service.group;
    base.front(move |node, file| {
        shared.log.get_or_init(|| node.group(group).expect("the node was started with this seed"));
        let dormant = Dormant::open(shared, settings, file, node.io_metrics())?;

        // A witness that was cut off may have missed a claim, of which only this disk still knows.
        dormant.facts().placement.close_seats(node.identity().met_peers().map(|peer| peer.0));
        Ok(Front {
            shown: Some(http::shown(dormant.facts())),
            stop: Some(Box::pin(dormant.stop())),
            attach: Some(Box::new(|node: &Attachment<'_>| dormant.serve(node.http.clone()))),
        })
    });
    Ok(vec![seed])
}

fn facts(frozen: &Frozen) -> Option<Facts> {
    let state: &State = frozen.state()?;
    json!({ "nodes": state.tree.node_count(), "sessions": state.sessions.len() })
        .as_object()
        .cloned()
}

fn startup_text(up: &Startup<'_>) -> String {
    let tls = if up.cluster.tls.is_some() { ", with TLS" } else { "" };
    format!(
        "ZooKeeper connect string{tls}: {}",
        up.strong(&up.addresses(&PROFILE, "client").join(","))
    )
}

/// The cluster of the stopped node with this directory. `None` if no node has run there.
/// The error is a message for the operator, if the directory is in use or unreadable.
pub fn stored_cluster(dir: &Path) -> Result<Option<u64>, String> {
    if !dir.exists() {
        return Ok(None);
    }
    let identity = Lock::take(dir).and_then(|lock| lock.read()).map_err(|why| why.to_string())?;
    Ok(identity.map(|identity| identity.cluster.0))
}
