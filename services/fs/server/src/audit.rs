//! Compares the chunk directory with the master's list, a page of handles at a time.
//!
//! A replica that the master does not list for this server is deleted if no file has its chunk, or
//! if a holder has just served that chunk. Otherwise it may be the last copy, and is offered to the
//! master. The first pass offers all such replicas, since the directory may be another node's.

use std::sync::Arc;
use std::time::Duration;

use synod_chunks::{Chunk, Handle};
use synod_files::wire::{PATIENCE, Request};
use synod_namespace::{Command, Holdings, Namespace, PAGE, Response};
use tokio::time::{sleep, timeout};

use crate::server::Node;

/// The pause between two pages, except in the first pass.
const PAUSE: Duration = Duration::from_secs(1);

impl Node {
    pub(crate) async fn audit(self: Arc<Self>) {
        self.prove_ownership().await;
        let (mut from, mut is_first_pass) = (Handle::default(), true);
        loop {
            let holdings = self.holdings(from).await;
            let next = holdings.next;
            if self.audit_page(from, holdings, is_first_pass).await.is_none() {
                sleep(PAUSE).await;
                continue;
            }
            (from, is_first_pass) = (next.unwrap_or_default(), is_first_pass && next.is_some());
            if !is_first_pass {
                timeout(PAUSE, self.hurry_audit.notified()).await.ok();
            }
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

    /// Returns `None` if the page has to be repeated.
    async fn audit_page(
        &self,
        from: Handle,
        holdings: Holdings,
        is_first_pass: bool,
    ) -> Option<()> {
        let (unlisted, horizon) = (self.store.unlisted(from, &holdings), holdings.horizon);
        if is_first_pass {
            // The directory may be old or empty. A failed read marks the replica as damaged.
            let check = self.on_disk(move |store| {
                holdings.held.iter().for_each(|c| drop(store.read(c.handle, c.stamp, 0..0)));
                Ok(())
            });
            check.await.ok()?;
        }
        // After one failed read, the rest of the page is kept without waiting for more timeouts.
        let mut is_reachable = true;
        for handles in unlisted.chunks(PAGE) {
            let handles = handles.to_vec();
            let locate = move |state: &Namespace| {
                let chunks = handles.into_iter().map(|handle| (handle, state.chunk(handle)));
                (state.is_upgraded(), chunks.collect::<Vec<_>>())
            };
            let (may_offer, chunks) = self.master.group.look(locate).await?;
            let (mut garbage, mut kept) = (Vec::new(), Vec::new());
            for (handle, chunk) in chunks {
                match chunk {
                    None => garbage.push(handle),
                    Some(chunk) if chunk.holders.contains(&self.id) => {}
                    Some(chunk) if is_first_pass && may_offer || !is_reachable => kept.push(chunk),
                    Some(chunk) => match self.client.links().read(&chunk, 0..1).await {
                        Ok(_) => garbage.push(handle),
                        Err(fault) => {
                            is_reachable = fault.needs_copy();
                            kept.push(chunk);
                        }
                    },
                }
            }
            self.on_disk(move |store| store.delete(&garbage, horizon)).await.ok()?;
            if may_offer {
                self.offer(kept).await?;
            }
        }
        Some(())
    }

    /// Makes this server a holder of those chunks of which it has the current state.
    async fn offer(&self, chunks: Vec<Chunk>) -> Option<()> {
        let current = self.on_disk(move |store| {
            let current = chunks.iter().filter(|chunk| store.is_current(chunk));
            Ok(current.map(|chunk| (chunk.handle, chunk.stamp)).collect::<Vec<_>>())
        });
        let replicas = current.await.ok()?;
        if !replicas.is_empty() {
            let request = Request::Command(Command::Adopt(self.id, replicas));
            self.client.links().master::<Response>(&request, PATIENCE).await.ok()?.ok()?;
        }
        Some(())
    }
}
