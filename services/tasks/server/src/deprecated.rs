//! The former entry point, kept for programs written against earlier releases. It has no connection
//! to the duties, so it sends each batch of inputs as a linearizable read.

#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_consensus::Outcome;
use synod_engine::NodeId;
use synod_http::Small;
use synod_io::random;
use synod_runtime::{Handle, Oneshot};
use synod_tasks_client::now_ms;
use synod_tasks_core::Replicated;
use synod_tasks_core::master::{Input, TICK_MS, Turn};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::pump::{Front, MAX_INPUTS};

/// Delay before the next turn while the master holds outputs that wait for the log.
const SOON: Duration = Duration::from_millis(1);

/// Starts the server on the current tokio runtime, and returns the routes for the node's HTTP
/// server. `addresses` has the configured HTTP addresses of the nodes.
#[deprecated(note = "use `start`, which does not poll the log")]
#[must_use]
pub fn open(
    me: NodeId,
    addresses: BTreeMap<NodeId, String>,
    group: Handle<Replicated, Oneshot<Replicated>>,
) -> Small<Replicated> {
    let (front, inbox) = Front::new(me, addresses, group);
    synod_io::task::spawn(pump(front.clone(), inbox));
    crate::routes(front)
}

async fn pump(front: Arc<Front>, mut inbox: mpsc::Receiver<Input>) {
    let mut leadership = front.group.leader_changes();
    loop {
        if leadership.borrow_and_update().reign().is_some() {
            // A read on a follower waits until the node has caught up, which may be never.
            let deposed = async {
                leadership.wait_for(|leadership| leadership.reign().is_none()).await.ok();
            };
            tokio::select! {
                () = take_turns(&front, &mut inbox) => {}
                () = deposed => {}
            }
            front.stop_leading();
            sleep(5 * SOON).await;
            continue;
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            _ = inbox.recv() => front.stop_leading(),
        }
    }
}

/// Runs one incarnation of the master, until a turn is not taken.
async fn take_turns(front: &Front, inbox: &mut mpsc::Receiver<Input>) {
    let (incarnation, mut is_first, mut inputs) = (random::u64(), true, Vec::new());
    let mut sent_nodes = Arc::default();
    loop {
        inputs.splice(..0, front.changed_nodes(&mut sent_nodes));
        let turn = Turn { life: incarnation, is_first, now_ms: now_ms(), inputs };
        let Outcome::Done(Some(result)) = front.group.query(Some(Arc::new(turn))).await else {
            return;
        };
        if is_first {
            front.start_leading();
        }
        (is_first, inputs) = (false, front.deliver(result.outputs));
        let pause = if result.is_holding { SOON } else { Duration::from_millis(TICK_MS) };
        timeout(pause, inbox.recv_many(&mut inputs, MAX_INPUTS)).await.ok();
    }
}
