//! The key-value store in a node. Its state includes that of the whole cluster.

use synod_cluster::config::STORE;
use synod_consensus::RestoreError;
use synod_error::ErrorMessage;
use synod_kv_core::Store;
use synod_kv_core::wire::decode_cluster_command;
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_runtime::{AnySeed, Frozen};
use synod_service::backup::{Beginning, Chunks, Facts, StateBackup, load};
use synod_service::{Base, Profile, Service};

use crate::{ReplyTo, SessionClock, Watched};

pub static DECLARATION: Service = Service {
    backup: StateBackup { load: restore, facts, hint: None },
    hints: &["{synod} kv put greeting hello{cluster}", "{synod} kv get greeting{cluster}"],
    ..Service::new::<Watched>(Profile::new(STORE), 0, |base, service| Ok(seed(base, service)?))
};

fn seed(base: &mut Base<'_>, service: &Service) -> Result<Vec<AnySeed>, ErrorMessage> {
    let store = base.members_state.take().and_then(|state| state.downcast().ok());
    let store = store.ok_or("the key-value store is hosted twice")?;
    // The cluster's own commands raise the feature level, which opens the gate.
    let is_exempt = |command: &[u8]| decode_cluster_command(command).is_some();
    Ok(vec![base.seed::<Watched, ReplyTo, SessionClock>(service, *store).exempting(is_exempt)])
}

fn restore(chunks: Chunks<'_>, at: Beginning<'_>) -> Result<Frozen, RestoreError> {
    // Drains and restarts concerned the old cluster's nodes. The new nodes all run this program.
    let mut cluster = ClusterState::default();
    cluster.level = FeatureLevel::SUPPORTED;
    cluster.unrestored = at.unrestored.iter().cloned().collect();
    load(chunks, at, |store: &mut Store, index| {
        store.resume_beyond(next_revision(store.revision(), index));
        *store.cluster_mut() = cluster;
    })
}

/// The revision at which a store continues that was saved at revision `saved`, and is restored
/// `now_us` microseconds after 1970.
///
/// The old cluster, or an earlier restored one, may have gone beyond the backup. The revision
/// therefore follows the clock, at a rate that no cluster sustains. It stays below 10^14 until 2056,
/// because some JSON libraries, such as lua-cjson, round numbers to 14 digits.
fn next_revision(saved: u64, now_us: u64) -> u64 {
    const START_OF_2025_US: u64 = 1_735_689_600_000_000;
    const US_PER_REVISION: u64 = 10;
    const MIN_JUMP: u64 = 1_000_000_000;
    const MAX_SHORT_REVISION: u64 = 100_000_000_000_000;

    let by_clock = now_us.saturating_sub(START_OF_2025_US) / US_PER_REVISION;
    match saved {
        _ if saved < by_clock => by_clock,
        ..MAX_SHORT_REVISION => saved + MIN_JUMP,
        // An earlier release has restored this store to the time in microseconds.
        _ => now_us,
    }
}

fn facts(frozen: &Frozen) -> Option<Facts> {
    let store = frozen.state::<Store>()?;
    let counts = [("keys", store.keys() as u64), ("revision", store.revision())];
    Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_revisions_rise_with_the_clock_and_have_at_most_14_digits() {
        const START_OF_2027_US: u64 = 1_798_761_600_000_000;
        const YEAR_US: u64 = 365 * 86_400 * 1_000_000;
        let first = next_revision(5, START_OF_2027_US);
        assert_eq!(next_revision(5, START_OF_2027_US + 1_000_000), first + 100_000);
        assert!(next_revision(first + 7, START_OF_2027_US) > first + 1_000_000);
        assert!(next_revision(first, START_OF_2027_US + 29 * YEAR_US) < 10_u64.pow(14));
        assert_eq!(next_revision(START_OF_2027_US - 9, START_OF_2027_US), START_OF_2027_US);
    }
}
