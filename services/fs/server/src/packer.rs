//! The leader's part in packing small files. The master plans each pack, and this task moves its bytes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use synod_consensus::Role;
use synod_fs_client::{Client, Error};
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::objects::ObjectOp;
use synod_fs_namespace::packs::{Leftovers, PackOp, Plan, Source};
use synod_fs_namespace::{InodeId, Namespace, Path};
use synod_io::clock;
use synod_io::task::spawn_blocking;

use crate::master::Master;
use crate::master_link::MasterLink;
use crate::pace::QUIET_PAUSE;
use crate::pressure::Pressure;
use crate::reader::Reader;
use crate::space::Allowance;

/// Pause after a round without work.
const PAUSE: Duration = Duration::from_millis(500);
/// Interval between the searches for idle small files and for packs to dissolve. A write that waits for the
/// space of the trash must still be waiting at the next search.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3);
/// Small files that are read at a time.
const PARALLEL: usize = 16;

/// Moves bytes as a client does. A file that it cannot read stays where it is.
pub(crate) struct Packer {
    client: Client,
    reader: Arc<Reader>,
}

impl Packer {
    pub(crate) fn new(client: Client, reader: Arc<Reader>) -> Self {
        Self { client, reader }
    }

    pub(crate) async fn run(self, master: Arc<Master>, link: MasterLink) {
        let (mut cursor, mut searched_at) = (InodeId(0), Instant::now());
        loop {
            let is_leader =
                master.group.status().log.role == Role::Leader && master.has_all_flags().await;
            let mut has_worked = is_leader && self.pack_logged(&master).await;
            let Pressure { wants_space, has_dead_packs, .. } = &master.pressure;
            let is_urgent = wants_space.load(Relaxed) && has_dead_packs.load(Relaxed);
            if is_leader && (is_urgent || searched_at.elapsed() >= SEARCH_INTERVAL) {
                match self.tidy_packs(&master, &mut cursor).await {
                    true => has_worked = true,
                    false => searched_at = Instant::now(),
                }
            }
            if !has_worked {
                link.pause(PAUSE, QUIET_PAUSE).await;
            }
        }
    }

    async fn pack_logged(&self, master: &Master) -> bool {
        let Some(state) = master.group.look(Namespace::clone).await else { return false };
        master.uploads.are_limited.store(state.has_limited_uploads(), Relaxed);
        master.pressure.observe(state.nameless_count());
        let has_shortage = master.pressure.has_shortage();
        master.pressure.wants_space.fetch_or(state.lacks_space() || has_shortage, Relaxed);

        // On full disks no further file will arrive to fill the pack, unless another is dissolved.
        let is_full = state.lacks_space() && !state.takes_chunks();
        let is_last = (is_full || has_shortage) && !master.pressure.has_dead_packs.load(Relaxed);
        let is_blocked =
            master.group.memory().is_disk_low() || is_full && !master.pressure.may_force_pack();
        if is_blocked || !(state.is_pack_due() || is_last) {
            return false;
        }
        let plan = state.plan_logged_pack();
        drop(state);
        if plan.members.is_empty() {
            return false;
        }
        succeeds(
            self.pack(master, plan, if is_full { Allowance::Overdraft } else { Allowance::Room })
                .await,
        )
    }

    /// Dissolves a damaged or sparse pack, or packs idle files. Returns whether it has done either.
    async fn tidy_packs(&self, master: &Master, cursor: &mut InodeId) -> bool {
        // The searches read many rows, so they run on a copy.
        let Some(state) = master.group.look(Namespace::clone).await else { return false };
        let mut next = *cursor;
        let losses = master.salvage.losses();
        let search = move || {
            let plan =
                state.takes_chunks().then(|| state.plan_stored_pack(&mut next, clock::now_ms()));
            (state.plan_dissolving(&losses), state.plan_reclaiming(&losses), plan.flatten(), next)
        };
        let Ok((sparse, dead, plan, next)) = spawn_blocking(search).await else { return false };
        *cursor = next;

        // The members of a pack pass through the log, which takes only deletions on a low disk.
        let has_log = !master.group.memory().is_disk_low();
        let Pressure { wants_space, has_dead_packs, .. } = &master.pressure;
        has_dead_packs.store(has_log && dead.is_some(), Relaxed);
        let is_wanted = wants_space.fetch_and(dead.is_some(), Relaxed);

        let mut has_worked = false;
        if let Some(leftovers) = sparse.or(dead.filter(|_| is_wanted)).filter(|_| has_log) {
            has_worked = succeeds(self.unpack(leftovers).await);
            // Writes must not wait for a pack that cannot be read.
            has_dead_packs.fetch_and(has_worked, Relaxed);
        }
        if let Some(plan) = plan {
            has_worked |= succeeds(self.pack(master, plan, Allowance::Room).await);
        }
        has_worked
    }

    async fn pack(
        &self,
        master: &Master,
        mut plan: Plan,
        allowance: Allowance,
    ) -> Result<(), Error> {
        let sources = Vec::from_iter(plan.members.iter().map(|(_, source)| source.clone()));
        let reads = stream::iter(sources).map(|source| async move {
            match source {
                Source::Logged(bytes) => Some(bytes),
                Source::Stored(chunk) => {
                    self.reader.read_source(&chunk, 0..chunk.length).await.ok()
                }
            }
        });
        let contents: Vec<Option<Bytes>> = reads.buffered(PARALLEL).collect().await;
        // A file that cannot be read stays where it is, for the repairs to look after.
        let mut were_read = contents.iter().map(Option::is_some);
        plan.retain(|_| were_read.next() == Some(true));
        if plan.members.is_empty() {
            return Err(Error::Damaged(0));
        }

        let layout = plan.layout();
        let made = self.client.perform(Op::Object(ObjectOp::Draft(layout, None).into())).await?;
        let draft = made.stats.first().ok_or_else(Error::unexpected)?;
        let members = plan.members.into_iter().map(|(member, _)| member).collect();
        let fill = async {
            let bytes = Vec::from_iter(contents.into_iter().flatten()).concat();
            self.client.file(&Path::root(), draft)?.write(0, bytes).await?;
            self.client.perform(Op::Pack(PackOp::Pack(draft.status.id, members).into())).await
        };
        let packed = master.pressure.write_pack(draft.status.id, allowance, fill).await.map(drop);
        if packed.is_err() {
            // If this fails too, the draft expires.
            self.client.perform(Op::Object(ObjectOp::Discard(draft.status.id).into())).await.ok();
        }
        packed
    }

    async fn unpack(&self, (pack, members): Leftovers) -> Result<(), Error> {
        let reads = stream::iter(members).map(|(handle, range)| {
            let read = self.reader.read_source(&pack, range);
            async move { read.await.ok().map(|bytes| (handle, bytes)) }
        });
        let members: Vec<Option<_>> = reads.buffered(PARALLEL).collect().await;
        let members = Vec::from_iter(members.into_iter().flatten());
        if members.is_empty() {
            return Err(Error::Damaged(0));
        }
        self.client.perform(Op::Pack(PackOp::Unpack(members).into())).await.map(drop)
    }
}

/// A failure needs no warning: the files stay where they are, and the health report names the cause.
fn succeeds(result: Result<(), Error>) -> bool {
    result.inspect_err(|error| tracing::debug!(%error, "small files cannot be packed now")).is_ok()
}
