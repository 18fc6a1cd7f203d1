//! The cache: a log with its map, and beside it the engine that elects primaries and carries statuses.

use synod_engine::GroupId;
use synod_error::ErrorMessage;
use synod_net::{Port, PortProtocol};
use synod_redis_core::{LINK_MARK, Map, MapDuties};
use synod_runtime::{AnySeed, Oneshot};
use synod_service::{
    Attachment, Base, Front, Offline, OwnPort, Profile, Service, Startup, TableType,
};

use crate::client::Passwords;
use crate::hosting::{CacheLifecycle, CacheSettings, Dormant, Settings};

/// The log of the map.
pub(crate) const MAP_GROUP: GroupId = GroupId(11);
/// The engine that elects primaries.
pub(crate) const ELECTION_GROUP: GroupId = GroupId(12);

/// Replication between the caches of two nodes, which is served only at the peer port.
pub(crate) const REPLICATION: Port =
    Port::Claimed(&PortProtocol { ports: &[Port::Peer], starts: &[LINK_MARK], except: &[] });

pub(crate) static PROFILE: Profile = Profile {
    table: Some(TableType::of::<CacheSettings>()),
    ports: &[
        OwnPort { name: "cluster", address_key: "address", listen_key: "listen", offset: 300 },
        OwnPort {
            name: "plain",
            address_key: "plain_address",
            listen_key: "plain_listen",
            offset: 400,
        },
    ],
    reports_readiness: true,
    ..Profile::new("cache")
};

pub static DECLARATION: Service = Service {
    other_groups: &[ELECTION_GROUP],
    check_settings: |file| {
        Settings::checked(&file.settings(PROFILE.name)?)?.passwords(file)?;
        Ok(())
    },
    offline: Offline::of::<CacheLifecycle>(),
    without_backup: Some("its keys may be lost by design, and a restored cache starts empty"),
    brings: Some(crate::durable::NAME),
    startup_text: Some(startup_text),
    hints: &["{synod} cache status{cluster}"],
    ..Service::new::<Map>(PROFILE, MAP_GROUP.0, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let table = base.file.map(|file| file.settings(PROFILE.name)).transpose()?;
    let settings = Settings::checked(&table.unwrap_or_default())?;
    let passwords = base.file.map(|file| settings.passwords(file)).transpose()?;
    let has_password = matches!(passwords, Some(Passwords::Shared { .. }));
    let mut map = base.seed::<Map, Oneshot<Map>, MapDuties>(service, Map::default());
    let (cache, election) = Dormant::new(base.node.node, settings, &mut map);
    base.front(move |node, file| {
        let cache = cache.open(node, file)?;
        let (shown, stop) = (cache.shown(), Box::pin(cache.stop()));
        let attach = move |node: &Attachment<'_>| {
            if has_password {
                node.http.security().protect(PROFILE.name);
            }
            cache.serve(node.http.clone());
        };
        Ok(Front { shown: Some(shown), stop: Some(stop), attach: Some(Box::new(attach)) })
    });
    Ok(vec![map, election])
}

fn startup_text(up: &Startup<'_>) -> String {
    let scheme = if up.cluster.tls.is_some() { "rediss" } else { "redis" };
    let plain = up.addresses(&PROFILE, "plain");
    let urls = Vec::from_iter(plain.iter().map(|address| format!("{scheme}://{address}")));
    format!(
        "Cache for any Redis client: {}\nCache for Redis Cluster clients: {}",
        up.strong(&urls.join(" ")),
        up.strong(&up.addresses(&PROFILE, "cluster").join(" "))
    )
}
