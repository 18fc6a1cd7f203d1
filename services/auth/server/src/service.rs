//! Users and roles in a node. Every node that has TLS hosts them.

use synod_auth_core::{AUTH, Listing, Rights};
use synod_consensus::StateMachine;
use synod_error::ErrorMessage;
use synod_runtime::{AnySeed, Oneshot};
use synod_service::backup::StateBackup;
use synod_service::{Base, Front, Profile, Service};

use crate::{Published, shown_with_accounts};

/// Users and roles as a service of a node.
pub static DECLARATION: Service = Service {
    backup: StateBackup {
        facts: |frozen| {
            let Listing { users, roles, .. } = frozen.state::<Rights>()?.read(&());
            let counts = [("users", users.len()), ("roles", roles.len())];
            Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
        },
        ..StateBackup::unchanged::<Published>()
    },
    ..Service::new::<Published>(Profile::new(AUTH), 7, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let empty = Published::default();
    let rights = empty.shown();
    let enforced = empty.enforced();
    let group = service.group;
    let services = base.known.clone();
    base.front(move |node, _| {
        let shown =
            node.group(group).map(|group| shown_with_accounts(group, rights, enforced, &services));
        Ok(Front { shown, ..Front::default() })
    });
    Ok(vec![base.seed::<_, Oneshot<_>, ()>(service, empty)])
}
