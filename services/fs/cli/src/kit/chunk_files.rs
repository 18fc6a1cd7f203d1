//! The chunk files, as the fault `bitflip` sees them.

use std::time::Duration;

use synod_fs_client::{Client, NodeId, Options};
use synod_fs_namespace::{Answer, Query};
use synod_kit::torture::{Cluster, Extent, FileKind, Kind, Plan, Result, Target, cannot_use};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A scrub that passes over all chunks every few seconds.
const QUICK_SCRUB: &str = "scrub_pause_ms = 2000\nscrub_bytes_per_s = 67108864\n";

pub(super) static CHUNKS: FileKind = FileKind {
    name: "chunks",
    dir: "chunks",
    live: |target, node| Box::pin(live(target, node)),
    lack_of_copies: |target| Box::pin(lack_of_copies(target)),
};

/// Shortens the time for which a run waits for the scrub.
pub(super) fn prepare(plan: &Plan, cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes().filter(|_| plan.kinds.contains(&Kind::Bitflip)) {
        let dir = cluster.data(node);
        synod_io::file::create_dir_durably(dir)
            .and_then(|()| {
                synod_io::file::write_durably(&dir.join("fs.toml"), QUICK_SCRUB.as_bytes())
            })
            .map_err(cannot_use(dir))?;
    }
    Ok(())
}

fn connect(target: &Target) -> Client {
    Client::new(target.servers().into_iter().filter_map(|server| server.http), Options::default())
}

/// Only the master knows which replicas count, and which of the two states in each.
async fn live(target: &Target, node: u64) -> Option<Vec<Extent>> {
    let dir = target.cluster().data(node).join(CHUNKS.dir);
    let owner = dir.join("owner");
    let mut extents = vec![(owner.clone(), 0..owner.metadata().ok()?.len())];

    let client = connect(target);
    let mut next = Some(Default::default());
    while let Some(from) = next {
        let answer = client.links().query(Query::Holdings(NodeId(node), from), TIMEOUT).await;
        let Answer::Holdings(holdings) = answer.ok()? else { return None };
        for chunk in holdings.held.iter().filter(|chunk| chunk.length > 0) {
            let (path, ranges) = synod_fs_server::live_bytes(&dir, chunk);
            // A damaged header hides the places, so the whole file counts until it is replaced.
            let whole = || 0..path.metadata().map_or(0, |file| file.len());
            extents.extend(ranges.is_empty().then(|| (path.clone(), whole())));
            extents.extend(
                ranges.iter().map(|range| (path.clone(), range.start as u64..range.end as u64)),
            );
        }
        next = holdings.next;
    }
    Some(extents)
}

async fn lack_of_copies(target: &Target) -> Option<String> {
    match connect(target).health().await {
        Ok(health) => match health.under_replicated + health.unavailable {
            0 => None,
            count => Some(format!("{count} chunks lack copies")),
        },
        Err(error) => Some(error.to_string()),
    }
}
