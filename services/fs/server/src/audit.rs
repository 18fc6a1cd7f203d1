//! Performs the steps of the audit, which deletes garbage and offers unlisted replicas to the master.

use std::sync::Arc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_fs_client::wire::{Request, TIMEOUT};
use synod_fs_core::Sizes;
use synod_fs_core::server::audit::{Audit, Input, Locations, Step};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Version};
use synod_fs_namespace::disks::{DiskAnswer, DiskQuery, Kept};
use synod_fs_namespace::{Answer, PAGE, Query, Response, UNACCOUNTED};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::disk_queue::DiskQueue;
use crate::master_link::MasterLink;
use crate::pace::QUIET_PAUSE;
use crate::standing::Standing;

/// The pause between two pages, except in the first pass.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two passes of a disk. Such a pass finds the garbage of failed writes.
const PASS_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between the reports of a server that has unaccounted replicas.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The only deleter of a server's replicas.
///
/// - No step is taken before the directory is proven to belong to the cluster.
/// - A disk begins a pass only after the leader has accepted one of its reports.
/// - An unaccounted replica is deleted only after an operator's release and a new answer of the master.
pub(crate) struct Auditor {
    id: NodeId,
    disk: DiskQueue,
    master: MasterLink,
    standing: watch::Receiver<Standing>,
    hurry: Notify,
    found_unaccounted: Notify,
}

impl Auditor {
    pub(crate) fn new(
        id: NodeId,
        disk: DiskQueue,
        master: MasterLink,
        standing: watch::Receiver<Standing>,
    ) -> Arc<Self> {
        let (hurry, found_unaccounted) = Default::default();
        Arc::new(Self { id, disk, master, standing, hurry, found_unaccounted })
    }

    /// Ends the audit's current pause.
    pub(crate) fn hurry(&self) {
        self.hurry.notify_one();
    }

    pub(crate) async fn audit(self: Arc<Self>) {
        let (mut audit, mut input) = (Audit::new(self.id), Input::Ready);
        let mut releases = self.await_pass(None).await;
        loop {
            // A node that joins learns its founding late, and may need a proof only then.
            self.prove_ownership().await;
            let has_failed = matches!(input, Input::Failed);
            let step = audit.step(input, &mut self.disk.store().inventory());
            if !self.disk.store().inventory().unaccounted().is_empty() {
                self.found_unaccounted.notify_one();
            }
            let ends_pass = matches!(step, Step::Pause) && audit.is_at_start() && !has_failed;
            input = self.perform_audit_step(step).await.unwrap_or(Input::Failed);
            if ends_pass {
                releases = self.await_pass(releases).await;
            }
        }
    }

    /// Delays a disk's next pass, because each page costs the leader a query. Waits until the leader
    /// has accepted a report whose count of releases is not `last`, and returns that count.
    async fn await_pass(&self, last: Option<u64>) -> Option<u64> {
        if self.master.local().is_some() {
            return None;
        }
        let releases = |standing: &Standing| standing.accepted_at.map(|_| standing.releases);
        let mut standing = self.standing.clone();
        let limit = if last.is_some() { PASS_INTERVAL } else { Duration::MAX };
        drop(timeout(limit, standing.wait_for(|standing| releases(standing) != last)).await);
        releases(&self.standing.borrow())
    }

    async fn locate(&self, handles: Vec<Handle>) -> Option<Locations> {
        if let Some(master) = self.master.local() {
            return master.group.look(move |state| Locations::find(state, &handles)).await;
        }
        let Answer::Located(chunks) = self.master.query(Query::Locate(handles.clone())).await?
        else {
            return None;
        };
        Some(Locations::of_answer(handles, chunks))
    }

    /// Waits until a replica has a stamp from the master's log, if the directory needs that proof.
    async fn prove_ownership(&self) {
        let mut from = Handle::default();
        while self.disk.store().is_unproven() {
            // The master may no longer list this server as a holder, if it was down for long.
            let handles = self.disk.store().inventory().page(from);
            let next = handles.last().map(|last| Handle(last.0.saturating_add(1)));
            let next = next.filter(|next| *next > from);
            let chunks = match self.master.query(Query::Locate(handles)).await {
                Some(Answer::Located(chunks)) => Vec::from_iter(chunks.into_iter().flatten()),
                _ => Vec::new(),
            };
            if let Err(fault) = self.disk.run(move |store| store.prove(&chunks)).await {
                tracing::error!(%fault, "the owner of the chunk directory cannot be updated");
            }
            if next.is_none() && self.disk.store().is_unproven() {
                sleep(PAUSE).await;
            }
            from = next.unwrap_or_default();
        }
    }

    /// Reads all of a chunk from its holders, which compare each block with its checksum.
    async fn probe(&self, chunk: &Chunk) -> Result<(), Fault> {
        let step_bytes = Sizes::REAL.transfer_bytes;
        for start in (0..chunk.length).step_by(step_bytes as usize) {
            self.master.links().read(chunk, start..chunk.length.min(start + step_bytes)).await?;
        }
        Ok(())
    }

    /// Returns `None` if the step fails.
    async fn perform_audit_step(&self, step: Step) -> Option<Input> {
        let links = self.master.links();
        Some(match step {
            Step::Holdings(from) => Input::Holdings(self.master.holdings(self.id, from).await),
            Step::Check(chunks) => {
                let check = self.disk.run(move |store| {
                    chunks
                        .iter()
                        .for_each(|chunk| drop(store.read(chunk.handle, chunk.stamp, 0..0)));
                    Ok(Input::Checked)
                });
                check.await.ok()?
            }
            Step::Locate(handles) => Input::Located(self.locate(handles).await?),
            Step::Probe(chunk) => Input::Probed(self.probe(&chunk).await),
            Step::Delete(garbage, horizon) => {
                self.disk.run(move |store| store.delete(&garbage, horizon)).await.ok()?;
                Input::Deleted
            }
            Step::Filter(mut chunks) => {
                let filter = self.disk.run(move |store| {
                    chunks.retain(|chunk| store.is_current(chunk));
                    Ok(Input::Filtered(chunks))
                });
                filter.await.ok()?
            }
            Step::Offer(command) => {
                links.master::<Response>(&Request::Command(command), TIMEOUT).await.ok()?.ok()?;
                Input::Offered
            }
            Step::Pause => {
                tokio::select! {
                    () = self.master.pause(PAUSE, QUIET_PAUSE) => {}
                    () = self.hurry.notified() => {}
                }
                Input::Ready
            }
        })
    }

    /// Reports the unaccounted replicas to the leader, and deletes those that an operator releases.
    pub(crate) async fn report_unaccounted(self: Arc<Self>) {
        let mut measured = Vec::new();
        let mut kept = Kept::default();
        loop {
            if measured.is_empty() {
                self.found_unaccounted.notified().await;
            }
            sleep(REPORT_INTERVAL).await;

            let found = Vec::from_iter(self.disk.store().inventory().unaccounted().iter().copied());
            if found != measured {
                let Some(amount) = self.measure_unaccounted(&found).await else { continue };
                measured = found;
                kept = amount;
            }

            let report = Query::Disk(DiskQuery::Keeping(self.id, kept));
            let answer = self.master.links().query(report, TIMEOUT).await;
            if matches!(answer, Ok(Answer::Disk(DiskAnswer::Keeping { is_released: true })))
                && let Some(handles) = self.confirm_unaccounted(&measured).await
            {
                // No lease of this master names these handles, so their versions do not matter.
                let deleted = self.disk.run(move |store| store.delete(&handles, Version(u64::MAX)));
                match deleted.await {
                    Ok(()) => tracing::info!(kept.chunks, "unaccounted chunks were released"),
                    Err(fault) => tracing::warn!(%fault, "released chunks cannot be deleted"),
                }
            }
        }
    }

    async fn measure_unaccounted(&self, found: &[Handle]) -> Option<Kept> {
        let handles = self.confirm_unaccounted(found).await?;
        self.disk.run(move |store| Ok(store.measure(&handles))).await.ok()
    }

    /// Asks the master again. The audit may have seen a new replica before its lease, or the master
    /// may have its history back.
    async fn confirm_unaccounted(&self, found: &[Handle]) -> Option<Vec<Handle>> {
        let mut confirmed = Vec::new();
        for page in found.chunks(PAGE) {
            let Answer::Located(chunks) = self.master.query(Query::Locate(page.into())).await?
            else {
                return None;
            };
            let marked = chunks.into_iter().flatten().filter(|chunk| chunk.stamp == UNACCOUNTED);
            confirmed.extend(marked.map(|chunk| chunk.handle));
        }
        Some(confirmed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures_util::FutureExt;

    use super::*;
    use crate::disk_queue::tests::open;
    use crate::master_link::tests::alone;

    #[tokio::test]
    async fn a_disk_begins_a_pass_when_the_leader_reports_new_releases() {
        let dir = tempfile::tempdir().unwrap();
        let (standing, changes) = watch::channel(Standing::default());
        let auditor = Auditor::new(NodeId(1), open(dir.path()), alone(), changes);
        let next_pass = |last| auditor.await_pass(last).now_or_never();
        assert_eq!(next_pass(None), None);

        standing.send_modify(|standing| standing.accepted_at = Some(Instant::now()));
        assert_eq!([None, Some(0)].map(next_pass), [Some(Some(0)), None]);
        standing.send_modify(|standing| standing.releases = 1);
        assert_eq!(next_pass(Some(0)), Some(Some(1)));
    }
}
