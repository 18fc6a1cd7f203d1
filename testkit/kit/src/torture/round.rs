//! A round: run the clients, inject faults, heal them, and check the history.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::sync::{Barrier, watch};
use tokio::time::{sleep, timeout};

use super::load::{Load, LoadConfig};
use super::nemesis::{Kind, Nemesis};
use super::target::Target;
use super::verdict::{Checked, Verdict};
use crate::torture::cluster::Cluster;
use crate::torture::error::{Error, Result};
use crate::torture::service::Service;

/// Interval between checks for failures.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Round<'a> {
    pub(super) number: u64,
    pub(super) config: LoadConfig,
    pub(super) kinds: &'a [Kind],
    /// Duration of the fault phase.
    pub(super) time: Duration,
    /// Time limit for recovery after the fault phase.
    pub(super) bound: Duration,
    /// The file in which the history is saved if its check does not pass.
    pub(super) kept: &'a Path,
    /// If several services share the round, they meet here before and after the caller's faults.
    pub(super) barrier: Option<&'a Barrier>,
}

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
        let mut load = self.start_load(&service, target).await?;
        let mut nemesis = Nemesis::start(&service, target, self.kinds, self.config.seed);
        let mut is_proven = false;
        let failure = tokio::select! {
            () = self.fault_phase(target, &load, &mut is_proven) => None,
            _ = stop.wait_for(|times| *times > 0) => None,
            failure = nemesis.failure() => Some(failure),
            failure = early_failure(&*service, target) => Some(failure),
        };
        // An interrupted round need not prove anything if an earlier round has run.
        is_proven |= self.number > 1 && *stop.borrow() > 0;
        let healed = Instant::now();
        let calm_ms = target.timeline.now().as_millis() as u64;
        target.set_healing(true);
        let failure = match failure {
            Some(failure) => Some(failure),
            None => self.recover(&*service, target, &mut nemesis, &load).await.err(),
        };
        let recovery_ms = healed.elapsed().as_millis() as u64;
        let has_stopped = load.stop(self.bound).await;
        let failure = match failure.or_else(|| service.poll_failure()) {
            None if has_stopped => self.inspect(&*service, target, &mut load).await.err(),
            None => Some(Verdict::Stalled(format!("a call did not end within {:?}", self.bound))),
            failure => failure,
        };
        let (calls, kept) = (load.finish().await, self.kept.to_owned());
        let checked = tokio::task::spawn_blocking(move || service.check(calls, &kept)).await;
        let Checked { operations, unknown, verdict } = checked.expect("a checker does not panic");
        // A violation takes precedence over a later stall.
        let verdict = match (verdict, failure) {
            (violation @ Verdict::Violation(_), _) => violation,
            (_, Some(failure)) => failure,
            (Verdict::Ok, None) if !is_proven => self.too_little(target, S::MIN_WRITES),
            (verdict, None) => verdict,
        };
        let number = self.number;
        Ok(Outcome { number, from_ms, calm_ms, recovery_ms, operations, unknown, verdict })
    }

    async fn start_load<S: Service>(&self, service: &Arc<S>, target: &Target) -> Result<Load<S>> {
        let deadline = Instant::now() + self.bound;
        loop {
            match Load::start(service, target.servers(), &self.config, &target.timeline).await {
                // Some clients have short timeouts, and the other services start at the same time.
                Err(_) if self.barrier.is_some() && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                started => return started,
            }
        }
    }

    /// Waits for the length of the fault phase. Sets `is_proven` once enough writes have completed
    /// under faults. Until then, extends the phase by up to the recovery time limit.
    async fn fault_phase<S: Service>(&self, target: &Target, load: &Load<S>, is_proven: &mut bool) {
        if let Some(barrier) = self.barrier {
            // The faults start once all clients run, and the second wait ends with the last fault.
            barrier.wait().await;
            barrier.wait().await;
        }

        let writes = async {
            while self.awaits_fault(target) {
                sleep(POLL_INTERVAL).await;
            }
            for _ in 0..S::MIN_WRITES {
                load.next_write().await;
            }
            *is_proven = true;
        };
        let _ = tokio::join!(sleep(self.time), timeout(self.time + self.bound, writes));
    }

    /// Whether the run has yet to inject its first fault. An external cluster needs none, because
    /// its owner may inject faults.
    fn awaits_fault(&self, target: &Target) -> bool {
        target.attached.is_empty() && !target.timeline.has_faults()
    }

    /// The verdict of a round that showed no failure, but too little success.
    fn too_little(&self, target: &Target, min_writes: u64) -> Verdict {
        Verdict::Undecided(match self.awaits_fault(target) {
            true => "no fault was injected, so the run proves nothing".into(),
            false => format!(
                "fewer than {min_writes} consecutive writes completed under faults, so the round \
                 proves too little; use fewer --faults or more --round-seconds"
            ),
        })
    }

    /// Waits, within the time limit, until all faults are healed and the service is healthy.
    async fn recover<S: Service>(
        &self,
        service: &S,
        target: &Target,
        nemesis: &mut Nemesis,
        load: &Load<S>,
    ) -> std::result::Result<(), Verdict> {
        let mut unmet = String::new();
        let recovery = async {
            nemesis.ended().await?;
            unmet = "no new write has completed".into();
            load.next_write().await;
            service.wait_until_healthy(target, &mut unmet).await;
            // Faults may have defeated every call of some kind, so the clients get further tries.
            while let Some(description) = load.never_served() {
                unmet = description;
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let ended = tokio::select! {
            ended = timeout(self.bound, recovery) => ended,
            failure = early_failure(service, target) => Ok(Err(failure)),
        };
        ended.unwrap_or_else(|_| {
            let unmet = if unmet.is_empty() { target.timeline.unhealed() } else { unmet };
            Err(Verdict::Stalled(format!("{:?} after the faults ended: {unmet}", self.bound)))
        })
    }

    /// Runs the final reads, then inspects the servers' state.
    async fn inspect<S: Service>(
        &self,
        service: &S,
        target: &Target,
        load: &mut Load<S>,
    ) -> std::result::Result<(), Verdict> {
        let read = timeout(self.bound, load.run_final_client()).await;
        let read = read.unwrap_or_else(|_| Err(format!("they took more than {:?}", self.bound)));
        read.map_err(|why| Verdict::Stalled(format!("the final reads failed: {why}")))?;
        service.inspect(&target.servers(), load.connections(), self.bound).await
    }
}

/// Waits until a node exits unexpectedly, or the service reports a failure.
async fn early_failure<S: Service>(service: &S, target: &Target) -> Verdict {
    loop {
        let exit = target.cluster.as_ref().and_then(Cluster::unexpected_exit);
        if let Some(failure) = exit.map(Verdict::Died).or_else(|| service.poll_failure()) {
            return failure;
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests;
