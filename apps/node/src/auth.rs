//! Users and roles in a node. Every node that has TLS hosts them.

use synod_cluster::config::AUTH;
use synod_guard::Published;
use synod_runtime::Oneshot;

use crate::{Front, SERVICES, Service};

pub(crate) const SERVICE: Service = Service {
    seed: |base, service| {
        let (empty, group) = (Published::default(), service.group);
        let rights = empty.shown();
        base.front(move |node, _| {
            let services: Vec<_> = SERVICES.iter().map(|service| service.name).collect();
            let shown =
                node.group(group).map(|group| synod_guard::shown_for(group, rights, &services));
            Ok(Front { shown, stop: None })
        });
        Ok(vec![base.seed::<_, Oneshot<_>, ()>(service, empty)])
    },
    ..Service::new::<Published, Oneshot<Published>, ()>(AUTH, 7)
};
