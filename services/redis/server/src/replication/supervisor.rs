//! Creates and removes this host's copies, runs their receiving tasks, and sends the reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_election::failover::hosted::Role;
use synod_io::sync::lock;
use synod_redis_core::replication::Settings;
use synod_redis_core::{MoveId, Picture, Report, ShardId};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::state::ShardReplication;
use super::{follow, import, roles};
use crate::host::Host;

/// Interval between reports while writes wait for a replica, whose silence must be noticed in time.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum interval between reports otherwise. A renewed lease changes the picture every 200 ms, so
/// this timer does not wake the idle host of a primary.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The purpose of a task that receives data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// Follows the primary of an epoch.
    Follow(ShardId, u64),
    Import(MoveId),
}

/// A task that ends when this is dropped.
struct Task(JoinHandle<()>);

impl Task {
    fn spawn(host: &Host, task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(synod_io::task::spawn(host.panic.guard(task)))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) async fn run(host: Arc<Host>) {
    let mut pictures = host.pictures();
    let mut tasks = BTreeMap::new();
    loop {
        let picture = pictures.borrow_and_update().clone();
        remove_copies(&host, &picture);
        let report;
        (report, tasks) = obey(&host, &picture, tasks);
        host.reports.send_replace(report);

        let has_backlog = host.shards().iter().any(|shard| {
            shard.lock().replication.primary().is_some_and(|primary| primary.backlog_bytes() > 0)
        });
        let interval = if has_backlog { REPORT_INTERVAL } else { IDLE_REPORT_INTERVAL };
        tokio::select! {
            Ok(()) = pictures.changed() => {}
            () = host.replication.report_now.notified() => {}
            () = sleep(interval) => {}
        }
    }
}

fn remove_copies(host: &Host, picture: &Picture) {
    for shard in host.shards().iter() {
        let assignment = picture.assignments.get(&shard.id);
        if assignment.is_none_or(|assignment| assignment.role == Role::None) {
            {
                let mut state = shard.lock();
                roles::demote(&mut state, shard.id);
                state.replication.source = None;
            }
            host.remove_shard(shard.id);
            shard.changed.notify_waiters();
        }
    }
}

/// Gives each copy its role. Returns the report, and the tasks that are needed from now on.
fn obey(
    host: &Arc<Host>,
    picture: &Picture,
    mut running: BTreeMap<Job, Task>,
) -> (Report, BTreeMap<Job, Task>) {
    let mut report = Report { version: picture.map.version, ..Report::default() };
    let mut tasks = BTreeMap::new();
    let settings = Settings { replica_timeout_ms: host.replica_timeout_ms, ..Settings::default() };
    for (&id, assignment) in &picture.assignments {
        if assignment.role == Role::None {
            continue;
        }
        let shard =
            host.shard(id).unwrap_or_else(|| host.add_shard(id, ShardReplication::new(settings)));
        let mut state = shard.lock();
        // A copy that was given up is empty. As primary, it would erase its replicas.
        if host.panic.is_raised() {
            continue;
        }
        roles::obey(&mut state, picture, assignment);
        shard.changed.notify_waiters();
        // The heartbeats to replicas leave in this round, which saves the thread a timer of their own.
        state.replication.wake_senders();
        report.copies.push(roles::report(&state, id));
        let replication = &state.replication;
        if let Some(source) = replication.source {
            let job = Job::Follow(id, source.epoch);
            let start = || Task::spawn(host, follow::run(host.clone(), shard.clone(), source));
            tasks.insert(job, running.remove(&job).unwrap_or_else(start));
        }
        if let Some(moving) = &replication.moving
            && moving.to == id
            && replication.epoch() == Some(moving.to_epoch)
        {
            let job = Job::Import(moving.id);
            let start =
                || Task::spawn(host, import::run(host.clone(), shard.clone(), moving.clone()));
            tasks.insert(job, running.remove(&job).unwrap_or_else(start));
            report.imports.extend(import::report(replication).map(|import| (moving.id, import)));
        }
    }
    // The assignments cover every shard, so no other saved copy will be needed.
    if !picture.assignments.is_empty() {
        let unused = std::mem::take(&mut *lock(&host.saved));
        if !unused.is_empty() {
            synod_io::task::spawn_blocking(move || drop(unused));
        }
    }
    (report, tasks)
}
