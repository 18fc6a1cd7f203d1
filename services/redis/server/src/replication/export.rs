//! The source's end of a move: sends the slots' keys and later writes, until the slots are sealed.

use std::io;
use std::ops::Range;
use std::time::Duration;

use synod_redis_core::{MoveId, Phase};
use synod_redis_keyspace::filter_effects;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use super::dump::Dump;
use super::link::{HEARTBEAT, Message, Writer, superseded};
use crate::host::Host;
use crate::shard::{Shard, ShardState};

/// Amount of unsent effects at which writes to the moving slots wait.
const PAUSE_BYTES: usize = 8 << 20;
/// Amount of unsent effects at which the move fails.
const MAX_PENDING_BYTES: usize = 64 << 20;
/// Time that the target has to take one step. It allows for the transfer of the largest key.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Export {
    /// The number of the link that carries it.
    link: u64,
    slots: Range<u16>,
    /// Effects on the slots that have not been sent.
    pending: Vec<u8>,
    dump: Option<Dump>,
}

impl Export {
    /// Keeps the effects on the moving slots. Returns false if the target is too far behind.
    pub(super) fn append(&mut self, effects: &[u8]) -> bool {
        let has_room = self.pending.len() <= MAX_PENDING_BYTES;
        if has_room {
            filter_effects(effects, |slot| self.slots.contains(&slot), &mut self.pending);
        }
        has_room
    }

    pub(super) fn is_backlogged(&self) -> bool {
        self.pending.len() > PAUSE_BYTES
    }
}

/// Starts to collect effects, and returns the number of the link. Returns `None` unless this copy is
/// the move's source and sends nothing yet.
pub(super) fn begin(shard: &Shard, id: MoveId) -> Option<u64> {
    let replication = &mut shard.lock().replication;
    let moving = replication.moving.as_ref()?;
    let may_begin = (moving.id, moving.from) == (id, shard.id)
        && replication.epoch() == Some(moving.from_epoch)
        && replication.is_map_current()
        && replication.export.is_none();
    may_begin.then_some(())?;
    replication.last_link += 1;
    let (link, slots) = (replication.last_link, moving.slots.clone());
    let dump = Some(Dump::new(slots.clone()));
    replication.export = Some(Export { link, slots, pending: Vec::new(), dump });
    Some(link)
}

pub(super) async fn run(
    host: &Host,
    shard: &Shard,
    link: u64,
    mut writer: Writer,
) -> io::Result<()> {
    let sent = send(host, shard, link, &mut writer).await;
    shard.lock().replication.export.take_if(|export| export.link == link);
    sent
}

enum Next {
    Continue,
    WaitForWork,
    End,
}

async fn send(host: &Host, shard: &Shard, link: u64, writer: &mut Writer) -> io::Result<()> {
    let work = shard.lock().replication.work.clone();
    let mut last_sent = Instant::now();
    loop {
        let woken = work.notified();
        let next = collect(&mut shard.lock(), link, writer)?;
        if writer.pending_bytes() == 0 && last_sent.elapsed() >= HEARTBEAT {
            writer.push(&Message::Keys, &[])?;
        }
        if writer.pending_bytes() > 0 {
            host.replication.sent_bytes.add(timeout(WRITE_TIMEOUT, writer.flush()).await??);
            last_sent = Instant::now();
        }
        match next {
            Next::Continue => yield_now().await,
            Next::WaitForWork => timeout(HEARTBEAT, woken).await.unwrap_or(()),
            Next::End => return Ok(()),
        }
    }
}

/// Moves the next frames into `writer`.
fn collect(state: &mut ShardState, link: u64, writer: &mut Writer) -> io::Result<Next> {
    let replication = &mut state.replication;
    let export = replication.export.as_mut().filter(|export| export.link == link);
    let export = export.ok_or_else(superseded)?;
    let mut data = std::mem::take(&mut export.pending);
    let is_last = export.dump.as_mut().map(|dump| {
        dump.observe(&data);
        dump.step(&state.keyspace, &mut data)
    });
    if !data.is_empty() {
        writer.push(&Message::Keys, &data)?;
    }
    if is_last == Some(true) {
        export.dump = None;
        writer.push(&Message::Copied, &[])?;
    }
    if is_last.is_some() {
        Ok(Next::Continue)
    } else if replication.moving.as_ref().is_some_and(|moving| moving.phase == Phase::Sealed) {
        writer.push(&Message::Sealed, &[])?;
        Ok(Next::End)
    } else {
        replication.has_idle_sender = true;
        Ok(Next::WaitForWork)
    }
}
