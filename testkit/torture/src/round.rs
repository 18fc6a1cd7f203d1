//! A round: run the clients, inject faults, heal them, and check the history.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use synod_check::Operation;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::load::{Habits, Load};
use super::nemesis::{Kind, Nemesis};
use super::target::Target;
use super::verdict::{Verdict, judge};
use crate::error::{Error, Result};
use crate::service::Service;

/// Interval between checks for unexpected node exits.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The settings of a round.
pub(super) struct Round<'a> {
    pub(super) number: u64,
    pub(super) habits: Habits,
    pub(super) kinds: &'a [Kind],
    /// Duration of the fault phase.
    pub(super) time: Duration,
    /// Time limit for recovery after the fault phase.
    pub(super) bound: Duration,
    /// The file in which the history is saved if its check does not pass.
    pub(super) kept: &'a Path,
}

/// The result of a round.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The round number, starting at 1.
    pub number: u64,
    /// Start of the round, relative to the start of the run.
    pub from_ms: u64,
    /// End of the fault phase, relative to the start of the run.
    pub calm_ms: u64,
    /// Time from the end of the fault phase until recovery.
    pub recovery_ms: u64,
    /// Number of operations checked.
    pub operations: u64,
    /// Number of checked operations with an unknown outcome.
    pub unknown: u64,
    /// The verdict of the round.
    #[serde(flatten)]
    pub verdict: Verdict,
}

impl Round<'_> {
    /// Runs the round. A `stop` request ends the fault phase early.
    pub(super) async fn run<S: Service>(
        &self,
        service: S,
        target: &Arc<Target>,
        mut stop: watch::Receiver<u32>,
    ) -> Result<Outcome> {
        let from_ms = target.timeline.now().as_millis() as u64;
        let (service, servers) = (Arc::new(service), target.servers());
        service.begin(&servers).await.map_err(Error::NotWell)?;
        let mut load = Load::start(&service, servers, &self.habits, &target.timeline).await?;
        let mut nemesis = Nemesis::start(target, self.kinds, self.habits.seed);
        let found = tokio::select! {
            () = sleep(self.time) => None,
            _ = stop.wait_for(|times| *times > 0) => None,
            found = nemesis.found() => Some(found),
            found = casualty(target) => Some(found),
        };
        let calm = Instant::now();
        let calm_ms = target.timeline.now().as_millis() as u64;
        target.set_calm(true);
        let found = match found {
            Some(found) => Some(found),
            None => self.recover(target, &mut nemesis, &load).await.err(),
        };
        let recovery_ms = calm.elapsed().as_millis() as u64;
        load.stop().await;
        let found = match found {
            Some(found) => Some(found),
            None => self.inspect(&*service, target, &mut load).await.err(),
        };
        let history = service.history(load.finish().await);
        let operations = history.len() as u64;
        let is_unknown = |operation: &&Operation<_, _>| operation.returned.is_none();
        let unknown = history.iter().filter(is_unknown).count() as u64;
        let kept = self.kept.to_owned();
        let judge = move || judge(&*service, &history, &kept);
        let judged = tokio::task::spawn_blocking(judge).await.expect("a judge does not panic");
        // A violation takes precedence over a later stall.
        let verdict = match (judged, found) {
            (violation @ Verdict::Violation(_), _) => violation,
            (_, Some(found)) => found,
            (judged, None) => judged,
        };
        let number = self.number;
        Ok(Outcome { number, from_ms, calm_ms, recovery_ms, operations, unknown, verdict })
    }

    /// Waits, within the time limit, until all faults are healed and the cluster is healthy.
    async fn recover<S: Service>(
        &self,
        target: &Target,
        nemesis: &mut Nemesis,
        load: &Load<S>,
    ) -> std::result::Result<(), Verdict> {
        let mut missing = String::from("faults are still being mended");
        let mending = async {
            nemesis.ended().await?;
            missing = "a write is awaited".into();
            load.next_write().await;
            target.well(&mut missing).await;
            Ok(())
        };
        let ended = tokio::select! {
            ended = timeout(self.bound, mending) => ended,
            found = casualty(target) => Ok(Err(found)),
        };
        ended.unwrap_or_else(|_| {
            let what = format!("{:?} after everything was mended: {missing}", self.bound);
            Err(Verdict::Stalled(what))
        })
    }

    /// Runs the final reads, then inspects the servers' state.
    async fn inspect<S: Service>(
        &self,
        service: &S,
        target: &Target,
        load: &mut Load<S>,
    ) -> std::result::Result<(), Verdict> {
        let seen = timeout(self.bound, load.see_all()).await;
        let seen = seen.unwrap_or_else(|_| Err(format!("that takes more than {:?}", self.bound)));
        seen.map_err(|why| Verdict::Stalled(format!("nothing can be read any more: {why}")))?;
        service.inspect(&target.servers(), load.connections(), self.bound).await
    }
}

/// Waits until a node exits unexpectedly.
async fn casualty(target: &Target) -> Verdict {
    loop {
        if let Some(what) = target.cluster.as_ref().and_then(super::cluster::Cluster::casualty) {
            return Verdict::Died(what);
        }
        sleep(LOOK_EVERY).await;
    }
}
