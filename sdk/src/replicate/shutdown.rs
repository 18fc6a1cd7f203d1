//! The snapshot that a node leaves at its shutdown, from which a later `state_version` starts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_consensus::{Index, MemberRole, Role};
use synod_io::sync::lock;
use synod_runtime::Operation;
use tokio::time::{Instant, sleep, timeout};

use super::connections::RETRY_PAUSE;
use super::directory::accept_type_change;
use super::machine::State;
use super::replica::Replica;
use super::standby::Stage;
use super::upgrade::{self, Voters};
use super::wire::Request;

/// Timeout for each step that depends on other nodes, which may be stopping too.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between two looks at the progress.
const POLL: Duration = Duration::from_millis(10);
/// Number of requests for the leadership, which another node that stops may be moving.
const TRANSFER_ATTEMPTS: usize = 10;
/// Number of looks without a running snapshot, after which the node stops without one.
const MAX_IDLE_POLLS: usize = 500;

pub(super) async fn leave_snapshot(replica: Arc<Replica>) -> io::Result<()> {
    // A state on disk is its own snapshot. The log stays, so that no member needs a copy of that state.
    if replica.program.own.state.is_none() {
        let synced = replica.handle.look(|machine| {
            if let State::Disk(disk) = &machine.state {
                disk.persist(Index::ZERO);
            }
        });
        return synced.await.ok_or_else(|| io::Error::other("the node is busy"));
    }

    replica.is_closing.store(true, Relaxed);
    let role = replica.handle.status().role();
    let Some(role) = role.filter(|_| replica.program.stage() == Stage::Serving) else {
        return Ok(());
    };

    if role != MemberRole::Learner {
        let mut voters = Voters::ask(&replica).await;
        timeout(TIMEOUT, place_leader(&replica, &mut voters)).await.ok();
    }

    // A command that was admitted just before the node began to close may follow the first snapshot.
    for _ in 0..2 {
        timeout(TIMEOUT, apply_log(&replica)).await.ok();
        let taken = tokio::select! {
            taken = replica.snapshot() => taken,
            () = stays_idle(&replica) => Err(io::Error::other("no snapshot gets written")),
        };

        // A later version needs a snapshot, so a type that allows none must be corrected within its version.
        if lock(&replica.program.snapshot_failure).is_some() {
            accept_type_change(&replica.dir)?;
        }
        taken?;
        let log = replica.handle.status().log;
        if log.role != Role::Leader || log.snapshot >= log.last {
            break;
        }
    }
    Ok(())
}

/// If the group can go on without this node, another one leads, so that no write waits for the snapshot.
/// Otherwise this node leads. It admits no command, so its snapshot has the group's last one.
async fn place_leader(replica: &Replica, voters: &mut Voters) {
    let own = replica.welcome.node;
    let leader = || replica.handle.status().log.leader;

    // Each node is marked as closing before it asks, so of two that stop at once, one sees the other's mark.
    let staying = voters.links.iter().filter(|link| !link.facts.is_closing);
    let successor = staying.clone().find(|link| link.facts.stage == Stage::Serving);
    if let Some(successor) = successor.filter(|_| voters.is_majority(staying.count())) {
        if leader() == Some(own) {
            replica.handle.operate(Operation::Transfer(Some(successor.welcome.node))).await;
        }
        return;
    }

    // After a failure the snapshot may lack commands, which the next version detects.
    for _ in 0..TRANSFER_ATTEMPTS {
        let leader = leader();
        if leader == Some(own) || !voters.is_majority(1 + voters.links.len()) {
            return;
        }
        if let Some(link) = voters.links.iter_mut().find(|link| Some(link.welcome.node) == leader) {
            let request = Request::Transfer { to: own };
            if let Ok(Ok(_)) = link.call(&request, TIMEOUT, Instant::now() + TIMEOUT).await {
                return;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Waits until the entries that the log has now are applied and no upgrade is open, as long as there is a leader.
async fn apply_log(replica: &Replica) {
    let last = replica.handle.status().log.last;
    loop {
        let log = replica.handle.status().log;
        if log.applied >= last && !upgrade::is_abandoned(replica).await
            || log.leader.is_none() && log.applied >= log.commit
        {
            return;
        }
        sleep(POLL).await;
    }
}

/// Completes if the runtime writes no snapshot, as for a rejected replica. A timeout would also end
/// the snapshot of a large state.
async fn stays_idle(replica: &Replica) {
    let mut idle_polls = 0;
    while idle_polls < MAX_IDLE_POLLS {
        sleep(POLL).await;
        if Arc::strong_count(&replica.program.frozen_copies) == 1 {
            idle_polls += 1;
        }
    }
}
