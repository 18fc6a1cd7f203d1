//! Performs the steps of the audit, which deletes garbage and offers unlisted replicas to the master.

use std::sync::Arc;
use std::time::Duration;

use synod_chunks::Handle;
use synod_files::wire::{Request, TIMEOUT};
use synod_fs_core::server::audit::{Audit, Input, Locations, Step};
use synod_namespace::{Namespace, Response};
use tokio::time::{sleep, timeout};

use crate::server::Node;

/// The pause between two pages, except in the first pass.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    pub(crate) async fn audit(self: Arc<Self>) {
        self.prove_ownership().await;
        let (mut audit, mut input) = (Audit::new(self.id), Input::Ready);
        loop {
            let step = audit.step(input, &mut self.store.inventory());
            input = self.perform_audit_step(step).await.unwrap_or(Input::Failed);
        }
    }

    /// Waits until a replica has a stamp from the master's log, if the directory needs that proof.
    async fn prove_ownership(&self) {
        let mut from = Handle::default();
        while self.store.is_unproven() {
            let holdings = self.holdings(from).await;
            let next = holdings.next;
            if let Err(fault) = self.on_disk(move |store| store.prove(&holdings.held)).await {
                tracing::error!(%fault, "the owner of the chunk directory cannot be updated");
            }
            if next.is_none() && self.store.is_unproven() {
                sleep(PAUSE).await;
            }
            from = next.unwrap_or_default();
        }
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
            Step::Locate(handles) => {
                let locate = move |state: &Namespace| Locations::find(state, &handles);
                Input::Located(self.master.group.look(locate).await?)
            }
            Step::Probe(chunk) => Input::Probed(links.read(&chunk, 0..1).await.map(drop)),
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
                timeout(PAUSE, self.hurry_audit.notified()).await.ok();
                Input::Ready
            }
        })
    }
}
