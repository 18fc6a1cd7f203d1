//! Performs the steps of the audit, which deletes garbage and offers unlisted replicas to the master.

use std::sync::Arc;
use std::time::Duration;

use synod_fs_client::wire::{Request, TIMEOUT};
use synod_fs_core::Sizes;
use synod_fs_core::server::audit::{Audit, Input, Locations, Step};
use synod_fs_namespace::chunks::{Chunk, Fault, Handle};
use synod_fs_namespace::{Answer, Query, Response};
use tokio::time::{sleep, timeout};

use crate::heartbeat::Standing;
use crate::pace::QUIET_PAUSE;
use crate::server::Node;

/// The pause between two pages, except in the first pass.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two passes of a disk. Such a pass finds the garbage of failed writes.
const PASS_INTERVAL: Duration = Duration::from_secs(60);

impl Node {
    pub(crate) async fn audit(self: Arc<Self>) {
        let (mut audit, mut input) = (Audit::new(self.id), Input::Ready);
        let mut releases = self.await_pass(None).await;
        loop {
            // A node that joins learns its founding late, and may need a proof only then.
            self.prove_ownership().await;
            let has_failed = matches!(input, Input::Failed);
            let step = audit.step(input, &mut self.store.inventory());
            if !self.store.inventory().unaccounted().is_empty() {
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
        if self.local_master().is_some() {
            return None;
        }
        let releases = |standing: &Standing| standing.accepted_at.map(|_| standing.releases);
        let mut standing = self.standing.subscribe();
        let limit = if last.is_some() { PASS_INTERVAL } else { Duration::MAX };
        drop(timeout(limit, standing.wait_for(|standing| releases(standing) != last)).await);
        releases(&self.standing.borrow())
    }

    async fn locate(&self, handles: Vec<Handle>) -> Option<Locations> {
        if let Some(master) = self.local_master() {
            return master.group.look(move |state| Locations::find(state, &handles)).await;
        }
        let Answer::Located(chunks) = self.query(Query::Locate(handles.clone())).await? else {
            return None;
        };
        Some(Locations::of_answer(handles, chunks))
    }

    /// Waits until a replica has a stamp from the master's log, if the directory needs that proof.
    async fn prove_ownership(&self) {
        let mut from = Handle::default();
        while self.store.is_unproven() {
            // The master may no longer list this server as a holder, if it was down for long.
            let handles = self.store.inventory().page(from);
            let next = handles.last().map(|last| Handle(last.0.saturating_add(1)));
            let next = next.filter(|next| *next > from);
            let chunks = match self.query(Query::Locate(handles)).await {
                Some(Answer::Located(chunks)) => Vec::from_iter(chunks.into_iter().flatten()),
                _ => Vec::new(),
            };
            if let Err(fault) = self.on_disk(move |store| store.prove(&chunks)).await {
                tracing::error!(%fault, "the owner of the chunk directory cannot be updated");
            }
            if next.is_none() && self.store.is_unproven() {
                sleep(PAUSE).await;
            }
            from = next.unwrap_or_default();
        }
    }

    /// Reads all of a chunk from its holders, which compare each block with its checksum.
    async fn probe(&self, chunk: &Chunk) -> Result<(), Fault> {
        let step_bytes = Sizes::REAL.transfer_bytes;
        for start in (0..chunk.length).step_by(step_bytes as usize) {
            self.client.links().read(chunk, start..chunk.length.min(start + step_bytes)).await?;
        }
        Ok(())
    }

    /// Returns `None` if the step fails.
    async fn perform_audit_step(&self, step: Step) -> Option<Input> {
        let links = self.client.links();
        Some(match step {
            Step::Holdings(from) => Input::Holdings(self.holdings(from).await),
            Step::Check(chunks) => {
                let check = self.on_disk(move |store| {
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
                self.on_disk(move |store| store.delete(&garbage, horizon)).await.ok()?;
                Input::Deleted
            }
            Step::Filter(mut chunks) => {
                let filter = self.on_disk(move |store| {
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
                    () = self.pause(PAUSE, QUIET_PAUSE) => {}
                    () = self.hurry_audit.notified() => {}
                }
                Input::Ready
            }
        })
    }
}
