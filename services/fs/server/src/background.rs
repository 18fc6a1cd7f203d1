//! A chunk server's background tasks. A read that fails here marks its replica as damaged, like any
//! other read, and the next heartbeat reports it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_fs_client::wire::fault;
use synod_fs_core::Sizes;
use synod_fs_core::server::scrub::{Input, Pace, Scrub, Step};
use synod_io::random;
use tokio::time::sleep;

use crate::Config;
use crate::disk_queue::DiskQueue;
use crate::heartbeat::HEARTBEAT;
use crate::master::Master;
use crate::master_link::MasterLink;
use crate::owner::Owner;
use crate::pace::QUIET_HEARTBEAT;

/// Interval at which a roster is repeated on an unchanged log, in case its commands were refused.
const ROSTER_INTERVAL: Duration = Duration::from_secs(5);

/// While this node leads, reports to its duties which nodes are members, draining or
/// restarting.
pub(crate) async fn send_rosters(master: Arc<Master>, link: MasterLink) {
    let (mut sent, mut sent_at) = (None, Instant::now());
    loop {
        // The duties compare the roster with the state, so a change of either needs another.
        let log = master.group.status().log;
        let current = master.roster().map(|roster| (roster, log.epoch, log.applied));
        if let Some((roster, ..)) = &current
            && (current != sent || sent_at.elapsed() >= ROSTER_INTERVAL)
            && master.send_roster(roster.clone()).await
        {
            (sent, sent_at) = (current, Instant::now());
        }
        link.pause(HEARTBEAT, QUIET_HEARTBEAT).await;
    }
}

/// Reads all replicas slowly, to find damage in those that no client reads.
pub(crate) async fn scrub(owner: Owner, config: Config, disk: DiskQueue, link: MasterLink) {
    let pause = Duration::from_millis(config.scrub_pause_ms).max(HEARTBEAT);
    let pace = Pace { bytes_per_s: config.scrub_bytes_per_s, pause };
    let mut scrub = Scrub::new(pace, Sizes::REAL, &disk.store().inventory(), random::u64());
    let mut input = Input::Start;
    loop {
        let step = scrub.step(input, &disk.store().inventory());
        input = match step {
            Step::Holdings(from) => {
                // The heartbeats report a directory that cannot be written.
                disk.run(move |store| store.repair_owner(owner).map_err(fault)).await.ok();
                Input::Holdings(link.holdings(owner.node, from).await)
            }
            Step::Read(handle, stamp, range) => {
                let read = disk.run(move |store| store.scrub(handle, stamp, range));
                Input::Read(read.await.is_ok())
            }
            Step::Pause(pause) => {
                sleep(pause).await;
                Input::Ready
            }
        };
    }
}
