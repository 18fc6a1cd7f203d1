//! The cache: a log with its map, and beside it the engines that elect primaries and carry statuses.

use synod_cache_core::{Map, MapDuties};
use synod_cache_server::{CacheLifecycle, Dormant, Groups, Settings};
use synod_cluster::config::CACHE;
use synod_engine::GroupId;
use synod_runtime::{AnySeed, Oneshot};

use crate::{Attachment, Base, Front, Offline, Service};

const GROUPS: Groups = Groups { map: GroupId(11), election: GroupId(12), exchange: GroupId(13) };

pub(crate) const SERVICE: Service = Service {
    seed,
    offline: Offline::of::<CacheLifecycle>()
        .with_settings(|file| Settings::new(&file.cache).map(drop))
        .without_backup("its keys are in memory only, and a restored cache starts empty"),
    hints: &["{synod} cache status{cluster}"],
    ..Service::new::<Map, Oneshot<Map>, MapDuties>(CACHE, GROUPS.map.0)
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, String> {
    let settings = Settings::new(&base.file.map(|file| file.cache.clone()).unwrap_or_default())?;
    let mut map = base.seed::<Map, Oneshot<Map>, MapDuties>(service, Map::default());
    let (cache, [election, exchange]) = Dormant::new(base.node.node, settings, GROUPS, &mut map);
    base.front(|node, file| {
        let cache = cache.open(node, file)?;
        let (shown, stop) = (cache.shown(), Box::pin(cache.stop()));
        let attach = move |node: &Attachment<'_>| cache.serve(node.http.security().clone());
        Ok(Front { shown: Some(shown), stop: Some(stop), attach: Some(Box::new(attach)) })
    });
    Ok(vec![map, election, exchange])
}
