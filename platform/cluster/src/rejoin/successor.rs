//! The second part of a rejoin. The node runs under its new incarnation, and regains its role.

use std::convert::Infallible;
use std::time::Duration;

use synod_consensus::StateMachine;
use synod_consensus::rejoin::Step;
use synod_engine::Sound;
use synod_http::HttpServer;
use synod_http::rejoin::Progress;
use synod_io::clock;
use synod_io::task::{next_tick, spawn_blocking};
use synod_runtime::{Disk, Handle, Identity, Reply};
use tokio::time::sleep;
use tracing::{info, warn};

use super::last_members::LastMembers;
use super::record::Record;
use super::{Groups, PAUSE, STATUS_TIMEOUT, damaged_dirs, operator};
use crate::config::Node;

/// Interval between checks of the room on the disk.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// The last rejoin of a running node, if it has one.
pub struct Successor(Option<Record>);

impl Successor {
    /// Shows the node's last rejoin in its health. Call it before the node serves.
    pub fn find(config: &Node, identity: &Identity, http: &HttpServer) -> Self {
        let record = Record::read(&config.dir, identity);
        let record = record.filter(|record| record.successor == identity.incarnation);
        record.iter().for_each(|record| report(record, http));
        Self(record)
    }

    /// Returns once the node has its former role in every service. Never returns if the node was
    /// removed meanwhile. The result is the number of the newest `damaged-N` that is now superseded.
    pub async fn finish(self, config: &Node, http: &HttpServer) -> Option<u64> {
        let mut record = self.0?;
        if record.finished_at_s.is_some() {
            return Some(record.aside);
        }
        regain_role(config, http, &record).await;

        record.finished_at_s = Some(clock::now_s());
        let (dir, finished) = (config.dir.clone(), record.clone());
        let saved = spawn_blocking(move || {
            damaged_dirs::prune(&dir, finished.aside, damaged_dirs::KEPT).and(finished.write(&dir))
        })
        .await;
        if let Ok(Err(error)) = saved {
            warn!("cannot tidy {} after the rejoin: {error}", config.dir.display());
        }
        report(&record, http);
        info!("the node has rejoined");
        Some(record.aside)
    }
}

/// Deletes the files that rejoins have kept whenever the disk is low. They belong to no service, so
/// nothing else would free their space. `superseded` is the result of [`Successor::finish`].
pub async fn free_room<S: StateMachine, R: Reply<S>>(
    config: &Node,
    store: &Handle<S, R>,
    superseded: Option<u64>,
) -> Infallible {
    let Some(superseded) = superseded else { return std::future::pending().await };
    loop {
        if store.status().disk == Disk::Low {
            // After a failure the next round tries again.
            let dir = config.dir.clone();
            spawn_blocking(move || damaged_dirs::prune(&dir, superseded, 0)).await.ok();
        }
        next_tick(ROOM_INTERVAL).await;
    }
}

fn report(Record { cause, finished_at_s, .. }: &Record, http: &HttpServer) {
    http.report_rejoin(Progress { cause: cause.clone(), finished_at_s: *finished_at_s });
}

async fn regain_role(config: &Node, http: &HttpServer, record: &Record) {
    let rejoin = record.rejoin(config);
    let mut addresses = LastMembers::of(config).other_addresses(config);
    addresses.insert(config.me().client.clone());
    let mut logged = String::new();
    loop {
        let nodes = operator(config, &addresses).nodes(STATUS_TIMEOUT).await;
        let reported = Vec::from_iter(nodes.services().iter().map(|service| service.name));
        let is_hosted = |name: &&str| http.services().any(|(hosted, _)| hosted == *name);
        let groups = Groups::of(&nodes, reported.into_iter().filter(is_hosted));

        let reason = match rejoin.as_successor(record.votes, &groups.leaders, Sound) {
            Step::Proceed if has_caught_up(http, &groups) => return,
            Step::Proceed => "it catches up".into(),
            Step::Request(changes) => match operator(config, &addresses).change(changes).await {
                Ok(()) => continue,
                Err(error) => format!("it is not promoted yet: {error}"),
            },
            Step::AwaitMajority(group) => format!("no majority serves {}", groups.names[group]),
            Step::AwaitChange(group) => format!("{} changes its members", groups.names[group]),
            // An operator may add the node again, and the rejoin then goes on.
            Step::Stop(_) => "it was removed from the cluster, and does not add itself".into(),
        };
        if reason != logged {
            info!("the node is rejoining: {reason}");
            logged = reason;
        }
        sleep(PAUSE).await;
    }
}

/// Whether each group on this node has received the membership that gives it its role. The node then
/// has all earlier entries, even if it stays a learner and no promotion has checked that.
fn has_caught_up(http: &HttpServer, groups: &Groups<'_>) -> bool {
    groups.names.iter().zip(&groups.leaders).all(|(name, leader)| {
        let own = http.services().find(|(hosted, _)| hosted == name);
        own.zip(*leader).is_some_and(|((_, own), leader)| own.log.members == leader.members)
    })
}
