//! Gives the name of a worker to one process at a time.
//!
//! A restarted worker gets its name as soon as the link of its predecessor has ended or fallen silent.
//! If that link goes on bringing reports, the newcomer is a duplicate, and is refused.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_engine::SmallMap;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_mapreduce_core::cluster::{HEARTBEAT_MS, WorkerId, WorkerInfo};
use tokio::sync::watch;
use tokio::time::timeout;

/// Silence after which a worker loses its name to another process.
const TAKEOVER: Duration = Duration::from_millis(4 * HEARTBEAT_MS);
/// Time for which reports must go on to prove a duplicate. The newcomer waits 3 s for its answer.
const PROOF: Duration = Duration::from_millis(3 * HEARTBEAT_MS);
/// Time for which a duplicate is reported after its refusal, upon which it has exited.
const REPORTED: Duration = Duration::from_secs(600);

/// A link's hold on a name. The link sends on it for each report, which fails once it has lost the name.
pub(crate) type Hold = watch::Sender<()>;

#[derive(Default)]
pub(crate) struct Names {
    holders: Mutex<SmallMap<String, (WorkerId, watch::Receiver<()>)>>,
    refused_at: Mutex<SmallMap<String, Instant>>,
}

impl Names {
    /// Takes the name of a worker for its new link. `None` if another process has the name.
    pub(crate) async fn claim(&self, worker: &WorkerInfo) -> Option<Hold> {
        let holder = lock(&self.holders).get(&worker.name).cloned();
        if let Some((id, reports)) = holder
            && id != worker.id
            && keeps_reporting(reports).await
        {
            lock(&self.refused_at).insert(worker.name.clone(), Instant::now());
            return None;
        }

        let (hold, reports) = watch::channel(());
        let mut holders = lock(&self.holders);
        holders.retain(|_, (_, reports)| reports.has_changed().is_ok());
        holders.insert(worker.name.clone(), (worker.id, reports));
        Some(hold)
    }

    /// The warning about recent duplicates, if there were any.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let mut refused_at = lock(&self.refused_at);
        refused_at.retain(|_, at| at.elapsed() < REPORTED);
        let problem = Problem::warning(
            "workers_duplicated",
            "second processes with the names of running workers were refused in the last 10 minutes",
            "give the copy its own --host or --dir",
        );
        (!refused_at.is_empty())
            .then(|| problem.affecting(refused_at.len() as u64, refused_at.keys()))
    }
}

async fn keeps_reporting(mut reports: watch::Receiver<()>) -> bool {
    let begin = Instant::now();
    while let Ok(Ok(())) = timeout(TAKEOVER, reports.changed()).await {
        if begin.elapsed() >= PROOF {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_restarted_worker_takes_its_name_from_a_half_open_link() {
        let worker = |id| WorkerInfo {
            id: WorkerId(id),
            name: "a".into(),
            address: "a:1".into(),
            node: None,
            slots: 1,
        };
        let names = Names::default();
        let silent = names.claim(&worker(1)).await.unwrap();
        let successor = names.claim(&worker(2)).await.unwrap();
        assert!(silent.send(()).is_err() && successor.send(()).is_ok());
        assert!(names.problem().is_none());
    }
}
