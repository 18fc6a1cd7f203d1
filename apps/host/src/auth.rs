//! Users and roles in a node. Every node that has TLS hosts them.

use synod_auth_core::{Listing, Rights};
use synod_auth_server::Published;
use synod_cluster::config::AUTH;
use synod_consensus::StateMachine;
use synod_runtime::Oneshot;

use crate::backup::StateBackup;
use crate::{Front, SERVICES, Service};

pub(crate) const SERVICE: Service = Service {
    seed: |base, service| {
        let (empty, group) = (Published::default(), service.group);
        let (rights, enforced) = (empty.shown(), empty.enforced());
        base.front(move |node, _| {
            let services: Vec<_> = SERVICES.iter().map(|service| service.name).collect();
            let shown = node.group(group).map(|group| {
                synod_auth_server::shown_with_accounts(group, rights, enforced, &services)
            });
            Ok(Front { shown, ..Front::default() })
        });
        Ok(vec![base.seed::<_, Oneshot<_>, ()>(service, empty)])
    },
    backup: StateBackup {
        facts: |frozen| {
            let Listing { users, roles, .. } = frozen.state::<Rights>()?.read(&());
            let counts = [("users", users.len()), ("roles", roles.len())];
            Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
        },
        ..StateBackup::unchanged::<Published>()
    },
    ..Service::new::<Published, Oneshot<Published>, ()>(AUTH, 7)
};
