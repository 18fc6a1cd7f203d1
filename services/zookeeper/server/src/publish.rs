//! Keeps the stored list of servers up to date.
//!
//! Under `synod node` the members decide, and each node publishes its own line. Under `zoo.cfg` the
//! leader publishes its file's list, or `reconfig` changes it. Our commands and the console find the
//! servers in this list. ZooKeeper's clients see only [a part](synod_zookeeper_core::ensemble::Listing).

use std::time::Duration;

use synod_consensus::{Contact, MemberRole, Role, Status};
use synod_engine::NodeId;
use synod_zookeeper_core::ensemble::{Ensemble, Member, node_id};
use synod_zookeeper_core::{Command, Mode};
use tokio::time::{sleep, timeout};

use crate::host::Host;
use crate::members::is_connected;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// Never returns.
pub(crate) async fn run(host: &Host) {
    let listed = host.settings.ensemble();
    host.mode.subscribe().wait_for(|mode| *mode == Mode::Serving).await.ok();
    loop {
        let status = host.shared.log().status();
        let stored = Ensemble::of(&host.shared.lock().server.state().tree);
        let unreachable = stored.members.keys().filter(|id| !is_connected(&status, node_id(**id)));
        host.shared.lock().server.unreachable = unreachable.copied().collect();

        let leads = status.log.role == Role::Leader;
        let members = match &listed {
            None => announced(host, &status.log, stored.clone()).members,
            // With `reconfig`, a file lists only the first servers.
            Some(listed) if leads && (!host.settings.reconfig || stored.members.is_empty()) => {
                listed.members.clone()
            }
            Some(_) => stored.members.clone(),
        };
        if members == stored.members {
            sleep(CHECK_INTERVAL).await;
        } else {
            // If the list has changed meanwhile, or the proposal is lost, the next round repeats it.
            let command = Command::Publish(Ensemble { members, ..stored }).encode();
            timeout(WRITE_TIMEOUT, host.shared.write(command)).await.ok();
            sleep(CHECK_INTERVAL / 5).await;
        }
    }
}

/// The list with this node's line. The leader also drops the lines of former members.
fn announced(host: &Host, log: &Status, mut ensemble: Ensemble) -> Ensemble {
    if log.role == Role::Leader {
        ensemble.members.retain(|id, _| log.members.contains(NodeId(*id)));
    }
    let own = log
        .members
        .member(log.node)
        .filter(|member| member.contact.as_ref().is_none_or(Contact::serves_clients));
    let line = own.zip(host.address()).and_then(|(member, address)| {
        let me = host.file.me();
        let role = if member.seat == MemberRole::Learner { "observer" } else { "participant" };
        Member::parse(&format!("{}:{}:{role};{address}", me.peer, me.client.rsplit(':').next()?))
    });
    ensemble.members.extend(line.map(|line| (log.node.0, line)));
    ensemble
}
