//! Refuses the removal of disks that hold last copies, unless the request accepts their loss.

use synod_engine::{NodeId, SmallSet};
use synod_fs_client::wire::Declined;
use synod_fs_namespace::Command;
use synod_fs_namespace::disks::{DiskCommand, DiskState};
use synod_io::task::spawn_blocking;
use tokio::sync::MutexGuard;

use crate::master::Master;

/// Checks a removal, and gives it its form for the log. Hold the guard until the command is applied:
/// two removals must not each count on the copies of the other's disks.
pub(crate) async fn admit<'a>(
    master: &'a Master,
    command: &mut Command,
) -> Result<Option<MutexGuard<'a, ()>>, Declined> {
    let Command::Disk(_, command) = command else { return Ok(None) };
    match command {
        DiskCommand::Set(disks, DiskState::Removed) => {
            let turn = master.removals.lock().await;
            check(master, disks.clone()).await?;
            Ok(Some(turn))
        }
        DiskCommand::Abandon(disks) => {
            *command = DiskCommand::Set(std::mem::take(disks), DiskState::Removed);
            Ok(Some(master.removals.lock().await))
        }
        _ => Ok(None),
    }
}

async fn check(master: &Master, mut disks: SmallSet<NodeId>) -> Result<(), Declined> {
    let (state, reports) = master.inspect().await?;
    // The state itself refuses unknown disks. A repeated removal loses nothing more.
    disks.retain(|id| state.disk_state(*id).is_some_and(|disk| disk != DiskState::Removed));
    if disks.iter().all(|id| state.load(*id).chunks == 0) {
        return Ok(());
    }

    // The cached answer to the query `Departure` may be older than another removal.
    let drain = spawn_blocking(move || state.departure(&reports, &disks)).await;
    match drain.ok().flatten() {
        Some(drain) if drain.only_copies.chunks == 0 => Ok(()),
        Some(_) => Err(Declined::Denied(
            "the removal would drop the last copies of data. `synod fs disks remove` moves the data \
             first, or gives it up with --accept-data-loss"
                .into(),
        )),
        None => Err(Declined::Refused(
            "it is not yet known whether the other chunk servers run and have their copies".into(),
        )),
    }
}
