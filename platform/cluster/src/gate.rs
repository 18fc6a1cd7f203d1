//! Opens a node's [gate](Gate) once the cluster has feature level 7. No service checks a lower level.
//!
//! A new cluster gets the level from its first leader. One with the data of a release before 0.1.5
//! gets it when all members are connected. The node then records that in its directory, because it
//! may not know the commit index after a restart, and must serve without a majority all the same.
//! The record waits for the end of a restore: until then, each start must first read the cluster's
//! state, which names the services that lack their data. That end has a record too, for the same reason.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_engine::Incarnation;
use synod_io::file::write_atomically;
use synod_io::task::spawn_blocking;
use synod_lifecycle::{ClusterState, FeatureLevel};
use synod_runtime::{Gate, NodeControl, NodeStatus};
use tokio::sync::watch;
use tokio::time::sleep;

const FILE: &str = "feature-level";
const RESTORED_FILE: &str = "restore-finished";

/// Time that a known leader has to raise the level, before clients are sent away.
const HOLD_TIME: Duration = Duration::from_secs(3);

/// The text of the file. The incarnation voids a file that has outlived the directory's data.
fn record(incarnation: Incarnation) -> String {
    format!("{} {:016x}\n", FeatureLevel::FOUNDING, incarnation.0)
}

/// Whether the gate of the node in `dir` has opened in an earlier run.
pub fn has_opened(dir: &Path, incarnation: Incarnation) -> bool {
    is_recorded(&dir.join(FILE), incarnation)
}

/// Whether the node in `dir` has seen the end of its cluster's restore in an earlier run.
pub fn is_restored(dir: &Path, incarnation: Incarnation) -> bool {
    is_recorded(&dir.join(RESTORED_FILE), incarnation)
}

fn is_recorded(file: &Path, incarnation: Incarnation) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text == record(incarnation))
}

/// Waits for the level, and opens the gate. `status` is that of the group with the cluster's state.
pub async fn open(
    control: NodeControl,
    mut status: watch::Receiver<NodeStatus>,
    mut cluster: watch::Receiver<ClusterState>,
    dir: PathBuf,
) {
    let incarnation = status.borrow().incarnation;
    if has_opened(&dir, incarnation) {
        return;
    }

    // The waits fail only when the node stops.
    let mut leader = status.clone();
    let overdue = async {
        leader.wait_for(|status| status.log.leader.is_some()).await.ok();
        sleep(HOLD_TIME).await;
        control.set_gate(Gate::Closed);
        tracing::warn!(
            "this node serves no client until it has applied feature level {}; unless it is only \
             catching up, start every member on this release, or remove one that is gone for good \
             with `synod members remove`",
            FeatureLevel::FOUNDING
        );
        std::future::pending::<()>().await;
    };
    let has_level =
        async { cluster.wait_for(|cluster| cluster.level >= FeatureLevel::FOUNDING).await.is_ok() };
    // An arbiter has no state, so it neither learns the level nor has anything to serve.
    let is_arbiter = async {
        status.wait_for(|status| status.log.members.is_arbiter(status.log.node)).await.is_ok()
    };

    tokio::select! {
        true = has_level => {
            control.set_gate(Gate::Open);
            // Without a file, the next start waits until the replay has come as far.
            let write = |name| {
                let file = dir.join(name);
                spawn_blocking(move || write_atomically(&file, record(incarnation).as_bytes()))
            };
            if !cluster.borrow().unrestored.is_empty() {
                if cluster.wait_for(|cluster| cluster.unrestored.is_empty()).await.is_err() {
                    return;
                }
                write(RESTORED_FILE).await.ok();
            }
            write(FILE).await.ok();
        }
        true = is_arbiter => control.set_gate(Gate::Open),
        () = overdue => {}
    }
}
