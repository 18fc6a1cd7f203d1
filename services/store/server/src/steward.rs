//! Between the engine and its node: rings go to the log and come from it, the engine hears of clock, disk and members,
//! and the operator of what has changed.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use synod_consensus::{Role, Seat, Status};
use synod_runtime::Disk;
use synod_store::{Command, Members, Request, View};
use tokio::time::{sleep, timeout};

use crate::server::{Rings, Server};

const EVERY: Duration = Duration::from_millis(100);

/// Goes on for as long as the node does. It waits for the log only briefly: the store works without it.
pub(crate) async fn attend(server: &Server, rings: &Rings) {
    let mut said = BTreeSet::new();
    loop {
        let status = rings.status();
        let wall_us = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        server.notify(Request::Surroundings { wall_us, is_disk_low: status.disk == Disk::Low });
        if let Some(members) = members(&status.log) {
            server.notify(Request::Lead(members));
        }
        if let Ok(view) = server.view().await {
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

/// Who belongs to the cluster, if this node leads and that is not just changing. Voters hold data.
fn members(log: &Status) -> Option<Members> {
    let seated = |seat| log.members.iter().filter(|it| it.seat == seat).map(|it| it.node).collect();
    let knows = log.role == Role::Leader && log.members_settled && !log.members.is_joint();
    knows.then(|| Members { holders: seated(Seat::Voter), others: seated(Seat::Learner) })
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
