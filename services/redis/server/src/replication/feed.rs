//! The primary's end of the link to a replica.

use std::io;
use std::time::Duration;

use synod_engine::NodeId;
use synod_redis_core::SLOTS;
use synod_redis_core::replication::{Position, Primary, Start};
use tokio::task::yield_now;
use tokio::time::timeout;
use tracing::info;

use super::dump::Dump;
use super::link::{HEARTBEAT, Link, Message, Reader, Writer, superseded, unexpected};
use super::state::ShardReplication;
use super::{import, roles};
use crate::clock;
use crate::host::Host;
use crate::shard::{Shard, ShardState};

/// Pause after a write while no reply waits for the replica. One system call then carries the
/// effects of many commands.
const BATCH_PAUSE: Duration = Duration::from_millis(1);
/// Size from which a write takes no further batch, and after which an acknowledgement is due.
const ROUND_BYTES: usize = 256 << 10;
/// Time without an acknowledgement after which the link is closed. The replica has left the in-sync
/// set long before. This only frees the link, and must allow for the transfer of the largest key.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);

/// The link to a replica. Dropping it detaches the replica.
pub(super) struct Feed<'a> {
    host: &'a Host,
    shard: &'a Shard,
    replica: NodeId,
    number: u64,
    start: Start,
}

/// The state of the sending half.
struct Sender {
    /// The rest of the full copy.
    dump: Option<Dump>,
    chunk: Vec<u8>,
    /// The value of [`ShardReplication::ack_requests`] that has been served.
    ack_requests: Option<u64>,
    last_request_ms: u64,
    bytes_since_request: usize,
}

/// The sender's next step, after it has written what it has.
enum Next {
    Continue,
    Pause,
    WaitForWork,
}

impl<'a> Feed<'a> {
    /// Returns `None` unless this copy is the primary of `replica` in `epoch`.
    pub(super) fn attach(
        host: &'a Host,
        shard: &'a Shard,
        replica: NodeId,
        epoch: u64,
        position: Option<Position>,
    ) -> Option<Self> {
        let mut state = shard.lock();
        let replication = &mut state.replication;
        replication.epoch().filter(|own| *own == epoch)?;
        let start = replication.primary_mut()?.attach(replica, position, clock::now_ms())?;
        replication.last_link += 1;
        replication.links.insert(replica, replication.last_link);
        replication.wake_senders();
        let counters = &host.replication;
        counters.full_copies.add(start.is_full.into());
        counters.resumed.add((!start.is_full).into());
        counters.not_resumed.add((start.is_full && position.is_some()).into());
        counters.report_now.notify_one();
        let number = replication.last_link;
        drop(state);
        info!(shard = %shard.id, %replica, full_copy = start.is_full, "a cache replica has connected");
        Some(Self { host, shard, replica, number, start })
    }

    /// Serves the link until it breaks or is no longer needed.
    pub(super) async fn run(self, mut link: Link) -> io::Result<()> {
        tokio::select! {
            ended = self.send(&mut link.writer) => ended,
            ended = self.receive_acks(&mut link.reader) => ended,
        }
    }

    /// The primary, while this is its current link to the replica.
    fn primary<'b>(&self, replication: &'b mut ShardReplication) -> io::Result<&'b mut Primary> {
        let is_current = replication.links.get(&self.replica) == Some(&self.number);
        let primary = replication.primary_mut();
        primary
            .filter(|primary| is_current && primary.is_attached(self.replica))
            .ok_or_else(superseded)
    }

    async fn send(&self, writer: &mut Writer) -> io::Result<()> {
        let mut sender = Sender {
            dump: self.start.is_full.then(|| Dump::new(0..SLOTS)),
            chunk: Vec::new(),
            ack_requests: None,
            last_request_ms: 0,
            bytes_since_request: 0,
        };
        let work = self.shard.lock().replication.work.clone();
        let ack_requested = self.shard.lock().replication.ack_requested.clone();
        writer.push(&Message::Start(self.start), &[])?;
        loop {
            let woken = work.notified();
            let requested = ack_requested.notified();
            let next = self.collect(&mut self.shard.lock(), &mut sender, writer)?;
            if writer.pending_bytes() > 0 {
                self.host.replication.sent_bytes.add(writer.flush().await?);
            }
            match next {
                Next::Continue => yield_now().await,
                // A reply that waits for the replica must not wait for the pause as well.
                Next::Pause => timeout(BATCH_PAUSE, requested).await.unwrap_or_default(),
                // Each round of the supervisor also ends this wait, in time for a heartbeat.
                Next::WaitForWork => woken.await,
            }
        }
    }

    /// Moves the next frames into `writer`.
    fn collect(
        &self,
        state: &mut ShardState,
        sender: &mut Sender,
        writer: &mut Writer,
    ) -> io::Result<Next> {
        let ShardState { keyspace, replication, .. } = state;
        let (ack_requests, is_safe) = (Some(replication.ack_requests), replication.is_safe);
        let primary = self.primary(replication)?;
        let is_copying = sender.dump.is_some();
        writer.push(&Message::Clock(clock::now_ms()), &[])?;
        let clock_bytes = writer.pending_bytes();
        // A chunk of the copy must follow all earlier effects.
        while (is_copying || writer.pending_bytes() < ROUND_BYTES)
            && let Some(batch) = primary.next_batch(self.replica)
        {
            if let Some(dump) = &mut sender.dump {
                dump.observe(&batch.effects);
            }
            writer.push_batch(&batch)?;
        }
        if let Some(dump) = &mut sender.dump {
            let is_last = dump.step(keyspace, &mut sender.chunk);
            writer.push(&Message::Keys, &sender.chunk)?;
            sender.chunk.clear();
            if is_last {
                writer.push(&Message::Copied, &[])?;
                primary.finish_copy(self.replica);
                (sender.dump, sender.chunk) = (None, Vec::new());
            }
        }
        let (bytes, now_ms) = (writer.pending_bytes() - clock_bytes, clock::now_ms());
        sender.bytes_since_request += bytes;
        let is_requested = sender.ack_requests != ack_requests;
        if is_requested
            || is_copying
            || is_safe && bytes > 0
            || sender.bytes_since_request >= ROUND_BYTES
            || now_ms >= sender.last_request_ms + HEARTBEAT.as_millis() as u64 / 2
        {
            // The heartbeat carries the version of the map.
            writer.push_batch(&primary.heartbeat(self.replica).ok_or_else(superseded)?)?;
            writer.push(&Message::AckRequest, &[])?;
            (sender.last_request_ms, sender.bytes_since_request) = (now_ms, 0);
            // A request covers all effects before it, and some may still be unsent.
            if bytes < ROUND_BYTES {
                sender.ack_requests = ack_requests;
            }
        }
        if writer.pending_bytes() == clock_bytes {
            writer.clear();
        }
        Ok(if is_copying || bytes >= ROUND_BYTES {
            Next::Continue
        } else if bytes > 0 && !is_safe && !is_requested {
            Next::Pause
        } else {
            replication.has_idle_sender = true;
            Next::WaitForWork
        })
    }

    async fn receive_acks(&self, reader: &mut Reader) -> io::Result<()> {
        let summary = |replication: &ShardReplication| {
            let wanted = replication.primary().map(|primary| primary.wanted().version);
            (wanted, roles::handover_ready(replication), import::report(replication))
        };
        loop {
            let ack = match reader.receive_message(ACK_TIMEOUT).await? {
                Message::Ack(ack) => ack,
                other => return Err(unexpected(&other)),
            };
            let is_news = {
                let replication = &mut self.shard.lock().replication;
                let before = summary(replication);
                self.primary(replication)?.acknowledge(self.replica, ack, clock::now_ms());
                summary(replication) != before
            };
            self.shard.changed.notify_waiters();
            if is_news {
                self.host.replication.report_now.notify_one();
            }
        }
    }
}

impl Drop for Feed<'_> {
    fn drop(&mut self) {
        let replication = &mut self.shard.lock().replication;
        if let Ok(primary) = self.primary(replication) {
            primary.detach(self.replica);
        }
        replication.links.retain(|_, number| *number != self.number);
    }
}
