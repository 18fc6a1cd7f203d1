//! A round: clients at work, faults let loose, everything mended, and what was seen judged.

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

/// How often it is looked whether a node ended that should not have.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// What makes a round.
pub(super) struct Round<'a> {
    pub(super) number: u64,
    pub(super) habits: Habits,
    pub(super) kinds: &'a [Kind],
    /// How long faults are loose.
    pub(super) time: Duration,
    /// Within which time all must be well once they have ended.
    pub(super) bound: Duration,
    /// Where the history is kept if it is not well.
    pub(super) kept: &'a Path,
}

/// What came of a round.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// Which round, from 1.
    pub number: u64,
    /// When it began, since the begin of the torture.
    pub from_ms: u64,
    /// When everything began to be mended.
    pub calm_ms: u64,
    /// How long it took from then until all was well.
    pub recovery_ms: u64,
    /// Operations judged.
    pub operations: u64,
    /// How many of them are of unknown fate.
    pub unknown: u64,
    /// What is said of it.
    #[serde(flatten)]
    pub verdict: Verdict,
}

impl Round<'_> {
    /// Runs it; early to its end once it was asked to `stop`.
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
        // A violation says more than that the cluster stood still afterwards.
        let verdict = match (judged, found) {
            (violation @ Verdict::Violation(_), _) => violation,
            (_, Some(found)) => found,
            (judged, None) => judged,
        };
        let number = self.number;
        Ok(Outcome { number, from_ms, calm_ms, recovery_ms, operations, unknown, verdict })
    }

    /// Waits until all that was broken is mended and the cluster is well, within the bound.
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

    /// Has a client see everything once more, and looks at what the servers hold.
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

/// Waits for a node to end that should not.
async fn casualty(target: &Target) -> Verdict {
    loop {
        if let Some(what) = target.cluster.as_ref().and_then(super::cluster::Cluster::casualty) {
            return Verdict::Died(what);
        }
        sleep(LOOK_EVERY).await;
    }
}
