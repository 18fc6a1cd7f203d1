//! What a chunk server does unasked. A read that fails here marks its replica, like any other, and the
//! next heartbeat reports it.

use std::sync::Arc;
use std::time::Duration;

use synod_chunks::{BLOCK_BYTES, Chunk, Handle};
use synod_files::wire::{PATIENCE, Request};
use synod_namespace::{Answer, Error, Heartbeat, Holdings, Query, Server};
use tokio::time::sleep;

use crate::Store;
use crate::server::Node;

const HEARTBEAT: Duration = Duration::from_millis(250);
/// The pause between two pages of the audit.
const AUDIT_PAUSE: Duration = Duration::from_secs(1);
const SCRUB_PIECE_BYTES: u32 = 1 << 20;

impl Node {
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut from = Handle::default();
        loop {
            self.buffers.expire();
            self.primaries.expire();
            if let Err(fault) = self.on_disk(Store::probe).await {
                // Without heartbeats this server counts as down, and its chunks are copied elsewhere.
                tracing::error!(%fault, "the directory of chunks cannot be written");
                sleep(PATIENCE).await;
            } else if self.master.members() > 0 {
                let request = Request::Query(Query::Repairs(self.id, self.heartbeat(&mut from)));
                let answer =
                    self.client.links().master::<Result<Answer, Error>>(&request, PATIENCE);
                if let Ok(Ok(Answer::Repairs(leases))) = answer.await {
                    // The lease of a repair begins a round by itself.
                    leases.into_iter().for_each(|lease| self.drive(lease, |_| {}));
                }
            }
            sleep(HEARTBEAT).await;
        }
    }

    /// Reports damage from this handle on, and moves it to where the next heartbeat goes on.
    fn heartbeat(&self, from: &mut Handle) -> Heartbeat {
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let server = Server {
            address: self.address.clone(),
            rack: self.config.rack.as_deref().unwrap_or(host).into(),
            is_up: true,
            is_full: self.store.is_full(),
            is_alone: self.master.members() == 1,
        };
        let (damaged, next) = self.store.damaged(*from);
        let range = *from..next.unwrap_or(Handle(u64::MAX));
        *from = next.unwrap_or_default();
        Heartbeat { server, range, damaged }
    }

    /// Compares the directory with what the master says it holds, and deletes the garbage. The first pass
    /// also checks every stamp, since the directory may be an old one, or empty.
    pub(crate) async fn audit(self: Arc<Self>) {
        let (mut from, mut is_first_pass) = (Handle::default(), true);
        loop {
            let holdings = self.holdings(from).await;
            let next = holdings.next;
            let page = self.on_disk(move |store| {
                store.collect_garbage(from, &holdings);
                for chunk in holdings.held.iter().filter(|_| is_first_pass) {
                    drop(store.read(chunk.handle, chunk.stamp, 0..0));
                }
                Ok(())
            });
            if page.await.is_ok() {
                (from, is_first_pass) = (next.unwrap_or_default(), is_first_pass && next.is_some());
            }
            sleep(AUDIT_PAUSE).await;
        }
    }

    /// Reads all replicas slowly, to find damage in those that nobody else reads.
    pub(crate) async fn scrub(self: Arc<Self>) {
        // A pass may take longer than the node runs, so the first does not always begin at the same end.
        let mut start = self.store.random_handle();
        loop {
            sleep(Duration::from_millis(self.config.scrub_pause_ms).max(HEARTBEAT)).await;
            let mut next = Some(std::mem::take(&mut start));
            while let Some(from) = next {
                let holdings = self.holdings(from).await;
                for chunk in &holdings.held {
                    self.scrub_chunk(chunk).await;
                }
                next = holdings.next;
            }
        }
    }

    async fn scrub_chunk(&self, &Chunk { handle, stamp, length, .. }: &Chunk) {
        for start in (0..length).step_by(SCRUB_PIECE_BYTES as usize) {
            let end = length.min(start + SCRUB_PIECE_BYTES);
            let cost_bytes = u64::from(BLOCK_BYTES.max(end - start));
            sleep(Duration::from_millis(1_000 * cost_bytes / self.config.scrub_bytes_per_s)).await;
            // It may have been collected since the master was asked, which is no damage.
            if !self.store.has(handle)
                || self.on_disk(move |store| store.read(handle, stamp, start..end)).await.is_err()
            {
                return;
            }
        }
    }

    /// Waits until the master says what this server should hold.
    async fn holdings(&self, from: Handle) -> Holdings {
        loop {
            if self.master.members() > 0
                && let Ok(Ok(Answer::Holdings(holdings))) =
                    self.master.query(Query::Holdings(self.id, from)).await
            {
                return holdings;
            }
            sleep(HEARTBEAT).await;
        }
    }
}
