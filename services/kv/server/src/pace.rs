//! Paces the server's periodic checks, so that they rarely wake an idle node.

use std::time::Duration;

use synod_io::task::next_tick;
use synod_runtime::NodeStatus;
use tokio::sync::watch;

/// Interval between checks while the store's status changes, as it does with every write.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between checks otherwise.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the next check is due.
pub(crate) async fn next_check(status: &mut watch::Receiver<NodeStatus>) {
    tokio::select! {
        () = next_tick(IDLE_INTERVAL) => {}
        Ok(()) = status.changed() => next_tick(BUSY_INTERVAL).await,
    }
}
