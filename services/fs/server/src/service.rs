//! The file system in a node: a copy of the master, a chunk server, and WebHDFS.

use synod_error::ErrorMessage;
use synod_fs_client::buckets::CONSOLE_ROUTE;
use synod_fs_namespace::{Maintenance, Namespace};
use synod_http::{Hosted, Needs};
use synod_runtime::{AnySeed, Handle, Oneshot};
use synod_service::{Base, Front, Offline, Profile, Service, Volume};

use crate::master::Master;
use crate::yielding::Yielding;
use crate::{Config, FileLifecycle, FileServer, Store, console};

pub static DECLARATION: Service = Service {
    offline: Offline::of::<FileLifecycle>(),
    volumes: |dir| {
        // Unusable settings prevent the start, with an error of their own.
        let chunks = Config::read(dir).ok().map(|config| config.dir);
        Vec::from_iter(
            chunks.map(|path| Volume::new("chunks", path, |name| name.ends_with(".chunk"))),
        )
    },
    save_stopped: Some(crate::backup::save_stopped),
    hints: &[
        "echo hello | {synod} fs put - /hello.txt{cluster}",
        "{synod} fs cat /hello.txt{cluster}",
    ],
    ..Service::new::<Namespace>(Profile::new("fs"), 3, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let (cluster, id, group) = (base.node.cluster, base.node.node, service.group);
    let config = Config::read(&base.node.dir)?;
    let store = Store::open(&config, cluster, id)?.with_reserve(&config, base.reserve.clone());
    let empty = Namespace::new(config.policy());
    base.front(move |node, file| {
        let Some(address) = file.me().http.clone() else {
            // A joining node hosts every service, though its cluster may have no file system.
            let why =
                "the file system is served on the HTTP port: give this [[node]] an http address";
            return file.joins_all_services().then(Front::default).ok_or_else(|| why.into());
        };
        let master: Handle<Namespace, Oneshot<Namespace>> =
            node.group(group).expect("the node was started with this seed");
        let founding = node.founding();
        let is_outsider = {
            let (founding, master) = (founding.clone(), master.clone());
            // A member of a cluster from an earlier release has no id either, but knows the members.
            move || {
                founding.is_pending()
                    || founding.id().is_none() && master.status().log.members.is_empty()
            }
        };
        if let Some(metrics) = node.io_metrics().filter(|_| store.shares_disk) {
            let master = master.clone();
            let others = move || {
                metrics.log_entries.get().cast_unsigned().saturating_sub(master.status().log.last.0)
            };
            store.journal().yield_to(Yielding::new(others));
        }
        let mut store = store.in_founding(move || founding.id()).closed_while(is_outsider);
        store.health = master.health().clone();
        let mut watches = master.node().disk_watches().iter();
        if let Some(watch) = watches.find(|watch| watch.dir() == config.dir) {
            store.watch = watch.clone();
        }
        let s3: console::S3 = file.settings("s3")?;
        let master = Master::new(master, s3.root.clone());
        let server = FileServer::start((cluster, id), address, config, store, master);
        let shown = server.shown().streaming(crate::webhdfs::routes(server.client(), id));
        let shown = shown.needs(crate::webhdfs::PREFIX, Needs::User);
        let routes = server.console(s3);
        let shown = shown.streaming(routes).needs(CONSOLE_ROUTE, Needs::User);
        let hosted = Hosted::new(shown).with_lifecycle(server.lifecycle());
        Ok(Front { shown: Some(hosted), stop: Some(Box::pin(server.stop())), attach: None })
    });
    Ok(vec![base.seed::<_, Oneshot<_>, Maintenance>(service, empty)])
}
