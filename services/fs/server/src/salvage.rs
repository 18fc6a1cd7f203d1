//! The leader's search for the lost bytes of chunks of which every copy is damaged.
//!
//! A chunk server reports only that its copy is damaged. Most of such a chunk can usually be read, and
//! a pack holds thousands of files. The result decides which files are reported as lost, and which
//! members the packer moves out of a pack. It is not in the log: a new leader searches again.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use synod_fs_client::Client;
use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::{Chunk, Handle};
use synod_fs_namespace::disks::{Check, DiskQuery};
use synod_fs_namespace::packs::Losses;
use synod_fs_namespace::{Error, Namespace, Path, Query, Reports};
use synod_io::sync::lock;
use synod_io::task::spawn_blocking;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::master::Master;
use crate::scan::Scan;

/// Pause between two rounds while there is damage.
const PAUSE: Duration = Duration::from_millis(500);
/// Time after which a round begins no further chunk, and publishes its results.
const ROUND_TIME: Duration = Duration::from_secs(3);
/// Time after which a chunk is read again, since damage can spread.
const RECHECK_TIME: Duration = Duration::from_secs(60);
/// The shorter time if a holder did not answer.
const RETRY_TIME: Duration = Duration::from_secs(5);
/// Time after which the chunks that the search has not read count as lost. Reading can take minutes.
const BACKLOG_TIME: Duration = Duration::from_secs(10);
/// Chunks that are read at a time.
const PARALLEL: usize = 4;

#[derive(Default)]
pub(crate) struct Salvage {
    losses: Mutex<Arc<Losses>>,
    /// The time since which some damaged chunk has had no result.
    behind_since: Mutex<Option<Instant>>,
    damage_reported: Notify,
    check: Scan<Result<Checked, Declined>, (Path, u64)>,
}

type Checked = Result<Check, Error>;

/// The result of reading one chunk.
struct Finding {
    /// The chunk with the holders that were up. The finding is void once either changes.
    chunk: Chunk,
    /// `None` if a holder did not answer.
    lost: Option<Vec<Range<u32>>>,
    recheck_at: Instant,
}

impl Salvage {
    pub(crate) fn losses(&self) -> Arc<Losses> {
        lock(&self.losses).clone()
    }

    /// Adds the results of the search to the leader's reports.
    pub(crate) fn complete(&self, reports: Reports) -> Reports {
        let is_overdue =
            lock(&self.behind_since).is_some_and(|since| since.elapsed() > BACKLOG_TIME);
        reports.with_losses(self.losses()).counting_unread(is_overdue)
    }

    fn note_backlog(&self, damaged: &[Handle]) {
        let losses = self.losses();
        let is_behind = damaged.iter().any(|handle| !losses.contains_key(handle));
        let mut since = lock(&self.behind_since);
        *since = is_behind.then(|| since.unwrap_or_else(Instant::now));
    }

    /// Starts the search if the query is a heartbeat with damage. Polling would wake an idle cluster.
    pub(crate) fn observe(&self, query: &Query) {
        let heartbeat = match query {
            Query::Repairs(_, heartbeat) => heartbeat,
            Query::Disk(DiskQuery::Report(report)) => &report.heartbeat,
            _ => return,
        };
        if !heartbeat.damaged.is_empty() {
            self.damage_reported.notify_one();
        }
    }
}

pub(crate) async fn find_losses(master: Arc<Master>, client: Client) {
    let mut findings = BTreeMap::new();
    loop {
        if findings.is_empty() {
            master.salvage.damage_reported.notified().await;
        }
        sleep(PAUSE).await;

        let damaged = master.damaged_chunks().await;
        let handles = Vec::from_iter(damaged.iter().map(|chunk| chunk.handle));
        master.salvage.note_backlog(&handles);
        findings = examine(&client, damaged, findings).await;
        let known =
            findings.iter().filter_map(|(handle, found)| Some((*handle, found.lost.clone()?)));
        *lock(&master.salvage.losses) = Arc::new(known.collect());
        master.salvage.note_backlog(&handles);
    }
}

/// Returns the findings about the `damaged` chunks, after reading those that are due.
async fn examine(
    client: &Client,
    damaged: Vec<Chunk>,
    mut earlier: BTreeMap<Handle, Finding>,
) -> BTreeMap<Handle, Finding> {
    let started_at = Instant::now();
    let mut findings = BTreeMap::new();
    let mut due = Vec::new();
    for chunk in damaged {
        let finding = earlier.remove(&chunk.handle).filter(|found| found.chunk == chunk);
        let recheck_at = finding.as_ref().map(|found| found.recheck_at);
        findings.extend(finding.map(|found| (chunk.handle, found)));
        if recheck_at <= Some(started_at) {
            due.push((recheck_at, chunk));
        }
    }
    // Chunks that were never read come first.
    due.sort_by_key(|(recheck_at, _)| *recheck_at);

    let due = stream::iter(due).take_while(|_| ready(started_at.elapsed() < ROUND_TIME));
    let reads = due.map(|(_, chunk)| async move {
        let lost = client.links().lost_ranges(None, &chunk).await.ok();
        let recheck_at = Instant::now() + if lost.is_some() { RECHECK_TIME } else { RETRY_TIME };
        Finding { chunk, lost, recheck_at }
    });
    for mut finding in reads.buffer_unordered(PARALLEL).collect::<Vec<_>>().await {
        // A holder that is slow for a moment does not bring lost bytes back.
        let before = findings.remove(&finding.chunk.handle);
        finding.lost = finding.lost.or(before.and_then(|before| before.lost));
        findings.insert(finding.chunk.handle, finding);
    }
    findings
}

/// Refuses while lost chunks could be taken for readable ones. Both waits are limited, and the client
/// asks again.
fn require_findings(state: &Namespace, reports: &Reports) -> Result<(), Declined> {
    let why = if let Some(holder) = state.unconfirmed_holder(reports) {
        format!("node {} has not reported on its chunks yet; try again", holder.0)
    } else if state.damaged_chunks(reports).iter().any(|chunk| reports.awaits_reading(chunk.handle))
    {
        "the leader is reading damaged chunks; try again".into()
    } else {
        return Ok(());
    };
    Err(Declined::Refused(why))
}

impl Master {
    /// Returns a page of the files at or below `path` that lack copies.
    pub(crate) async fn check(&self, path: &Path, skip: u64) -> Result<Checked, Declined> {
        let (state, reports) = self.inspect().await?;
        let check = move |(path, skip): &(Path, u64)| {
            require_findings(&state, &reports)?;
            Ok(state.check(&reports, path, *skip))
        };
        self.salvage.check.run((path.clone(), skip), check).await.ok_or(Declined::Unknown)?
    }

    /// The chunks of which every copy on a running server is damaged. Only the leader knows any.
    async fn damaged_chunks(&self) -> Vec<Chunk> {
        let Ok((state, reports)) = self.inspect().await else { return Vec::new() };
        spawn_blocking(move || state.damaged_chunks(&reports)).await.unwrap_or_default()
    }
}
