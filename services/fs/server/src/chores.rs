//! A chunk server's background tasks. A read that fails here marks its replica as damaged, like any
//! other read, and the next heartbeat reports it.

use std::sync::Arc;
use std::time::Duration;

use synod_chunks::{BLOCK_BYTES, Chunk, Handle};
use synod_files::wire::{PATIENCE, Request};
use synod_namespace::{Answer, Error, Heartbeat, Holdings, Query, Server};
use tokio::time::sleep;

use crate::server::Node;
use crate::{Store, locked};

const HEARTBEAT: Duration = Duration::from_millis(250);
const SCRUB_PIECE_BYTES: u32 = 1 << 20;

impl Node {
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut from = Handle::default();
        loop {
            self.buffers.expire();
            self.primaries.expire();
            if self.store.is_unproven() {
                // The audit is looking for the proof. Until then `doctor` reports the directory.
            } else if let Err(fault) = self.on_disk(Store::probe).await {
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

    /// Builds a heartbeat that reports damage from `from` on, and advances `from` for the next one.
    fn heartbeat(&self, from: &mut Handle) -> Heartbeat {
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let server = Server {
            address: self.address.clone(),
            rack: self.config.rack.as_deref().unwrap_or(host).into(),
            is_up: true,
            is_full: self.store.space.is_full(),
            is_alone: self.master.members() == 1,
        };
        let (damaged, next) = self.store.damaged(*from);
        let range = *from..next.unwrap_or(Handle(u64::MAX));
        *from = next.unwrap_or_default();
        Heartbeat { server, range, damaged }
    }

    /// While this node leads, reports to its steward which nodes are members, draining or
    /// restarting.
    pub(crate) async fn send_rosters(self: Arc<Self>) {
        loop {
            let cluster = locked(&self.cluster_state).clone();
            self.master.send_roster(&cluster).await;
            sleep(HEARTBEAT).await;
        }
    }

    /// Reads all replicas slowly, to find damage in those that no client reads.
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
            // The replica may have been garbage-collected since the master was asked. That is not
            // damage.
            if !self.store.has(handle)
                || self.on_disk(move |store| store.read(handle, stamp, start..end)).await.is_err()
            {
                return;
            }
        }
    }

    /// Waits until the master says what this server should hold.
    pub(crate) async fn holdings(&self, from: Handle) -> Holdings {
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
