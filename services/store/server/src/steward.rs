//! Connects the engine to its node. Passes rings to and from the log, reports the clock, the disk
//! and the members to the engine, and logs changes for the operator.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use synod_consensus::{Role, Seat, Status};
use synod_lifecycle::ClusterState;
use synod_runtime::Disk;
use synod_store::{Command, Members, Request, View};
use tokio::time::{sleep, timeout};

use crate::server::{Rings, Server};

const EVERY: Duration = Duration::from_millis(100);

/// Runs for as long as the node does. Waits for the log only briefly, because the store works
/// without it.
pub(crate) async fn attend(server: &Server, rings: &Rings) {
    let mut said = BTreeSet::new();
    loop {
        let status = rings.status();
        let wall_us = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        let (is_full, cluster) = {
            let shared = server.mail.lock();
            (shared.condition.is_full, shared.cluster.clone())
        };
        let is_disk_low = is_full || status.disk == Disk::Low;
        server.notify(Request::Surroundings { wall_us, is_disk_low });
        if let Some(members) = cluster.and_then(|cluster| members(&status.log, &cluster)) {
            server.notify(Request::Lead(members));
        }
        if let Ok(view) = server.view().await {
            server.mail.lock().history.observe(&view, Instant::now());
            let news = news(&view);
            news.difference(&said).for_each(|line| tracing::info!("store: {line}"));
            said = news;
        }
        if let Some(ring) = server.take_proposal() {
            let mut command = Vec::new();
            synod_codec::encode(&Command::Follow(ring), &mut command);
            timeout(5 * EVERY, rings.write(command)).await.ok();
        }
        if let Ok(Some(ring)) = timeout(EVERY, rings.look(Clone::clone)).await {
            server.notify(Request::Ring(ring));
        }
        sleep(EVERY).await;
    }
}

/// The members of the cluster, if this node leads and they are not changing. Voters hold data
/// unless they are draining.
pub(crate) fn members(log: &Status, cluster: &ClusterState) -> Option<Members> {
    if log.role != Role::Leader || !log.members_settled || log.members.is_joint() {
        return None;
    }
    let seated = |seat| {
        log.members.iter().filter(move |member| member.seat == seat).map(|member| member.node)
    };
    // The survivor of `synod recover` may have been draining.
    let is_alone = seated(Seat::Voter).count() == 1;
    let (holders, mut others): (BTreeSet<_>, _) =
        seated(Seat::Voter).partition(|node| is_alone || !cluster.draining.contains(node));
    others.extend(seated(Seat::Learner));
    Some(Members { holders, others })
}

fn news(View { ring, nodes, .. }: &View) -> BTreeSet<String> {
    let holders = Vec::from_iter(ring.next.keys().map(|node| node.0));
    let data =
        format!("data {} nodes {holders:?}", if ring.is_moving() { "moves to" } else { "is on" });
    let nodes = nodes
        .iter()
        .map(|it| format!("node {} {}", it.node.0, it.trouble.as_deref().unwrap_or("is up")));
    nodes.chain([data]).filter(|_| ring.epoch > 0).collect()
}
