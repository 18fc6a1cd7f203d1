//! The file system in a node: a copy of the master, a chunk server, and WebHDFS.

use synod_engine::{GroupId, Sound};
use synod_fs_namespace::{Maintenance, Namespace};
use synod_fs_server::{Config, FileLifecycle, FileServer, Store};
use synod_http::{Hosted, Needs};
use synod_runtime::{AnySeed, Oneshot};

use crate::backup::StateBackup;
use crate::{Base, Front, Offline, Service};

pub(crate) const SERVICE: Service = Service {
    name: "fs",
    group: GroupId(3),
    seed,
    shown: None,
    offline: Offline::of::<FileLifecycle>(),
    backup: StateBackup::unchanged::<Namespace>(),
    tries: &[],
    hints: &[
        "echo hello | {synod} fs put - /hello.txt{cluster}",
        "{synod} fs cat /hello.txt{cluster}",
    ],
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, String> {
    let (cluster, id, group) = (base.node.cluster, base.node.node, service.group);
    let config = Config::read(&base.node.dir)?;
    let store = Store::open(&config, cluster, id)?.with_reserve(&config, base.reserve.clone());
    let empty = Namespace::new(config.policy(), Sound);
    base.front(move |node, file| {
        let Some(address) = file.me().http.clone() else {
            // A joining node hosts every service, though its cluster may have no file system.
            let why =
                "the file system is served on the HTTP port: give this [[node]] an http address";
            return file.joins_all_services().then(Front::default).ok_or_else(|| why.into());
        };
        let master = node.group(group).expect("the node was started with this seed");
        let server = FileServer::start((cluster, id), address, config, store, master);
        let shown = server.shown().streaming(synod_fs_webhdfs::routes(server.client(), id));
        let shown = shown.needs(synod_fs_webhdfs::PREFIX, Needs::User);
        let hosted = Hosted::new(shown).with_lifecycle(server.lifecycle());
        Ok(Front { shown: Some(hosted), stop: Some(Box::pin(server.stop())), attach: None })
    });
    Ok(vec![base.seed::<_, Oneshot<_>, Maintenance>(service, empty)])
}
