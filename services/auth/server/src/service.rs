//! Users and roles in a node. Every node that has TLS hosts them.

use synod_cluster::config::TableType;
use synod_cluster::secured;
use synod_consensus::StateMachine;
use synod_error::ErrorMessage;
use synod_rights::{AUTH, Listing, Rights};
use synod_runtime::{AnySeed, Frozen, Oneshot};
use synod_service::backup::{Facts, StateBackup};
use synod_service::{Attachment, Base, Front, Profile, Service};

use crate::Published;
use crate::keeper::Keeper;
use crate::routes::shown;
use crate::settings::{self, Settings};

const PROFILE: Profile = Profile { table: Some(TableType::of::<Settings>()), ..Profile::new(AUTH) };

/// Users and roles as a service of a node.
pub static DECLARATION: Service = Service {
    check_settings: |file| Ok(settings::check(file)?),
    connector: settings::connector,
    has_secrets: true,
    backup: StateBackup { facts, ..StateBackup::unchanged::<Published>() },
    ..Service::new::<Published>(PROFILE, 7, |base, service| Ok(seed(base, service)?))
};

fn facts(frozen: &Frozen) -> Option<Facts> {
    let rights = frozen.state::<Rights>()?;
    let Listing { users, roles, .. } = rights.read(&());
    let counts = [("users", users.len().into()), ("roles", roles.len().into())];
    let secured = rights.is_secured().then_some((secured::FACT, true.into()));
    Some(counts.into_iter().chain(secured).map(|(name, fact)| (name.to_owned(), fact)).collect())
}

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let empty = Published::default();
    let rights = empty.shown();
    let enforced = empty.enforced();
    let group = service.group;
    let services = base.known.clone();
    base.front(move |node, file| {
        let Some(group) = node.group(group) else { return Ok(Front::default()) };
        let keeper = file.tls.as_ref().map(|_| Keeper::new(file, group.clone(), rights.clone()));
        let keeper = keeper.transpose()?;
        let shown =
            Some(shown(group, rights, enforced, &services, keeper.clone(), file.dir.clone()));
        let start =
            |servers: &Attachment<'_>| keeper.into_iter().for_each(|own| own.start(servers.http));
        Ok(Front { shown, stop: None, attach: Some(Box::new(start)) })
    });

    // Every node proposes what it alone knows, such as its revocation lists.
    let mut settings = base.log_settings(service);
    if base.file.is_some_and(|file| file.tls.is_some()) {
        settings.forward_proposals = Some(true);
    }
    Ok(vec![base.seed_with::<_, Oneshot<_>, ()>(service, empty, &settings)])
}
