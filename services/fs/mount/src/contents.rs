//! One version of a file's contents, which is read ahead while a program reads in order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use synod_fs_client::inode::{Opened, Stat, Time};
use synod_fs_client::{Chunk, File};
use synod_io::sync::lock;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::errno::{Result, errno};

const BLOCK_BYTES: u64 = 1 << 20;
/// The most blocks that are read ahead of a reader.
const AHEAD: u64 = 4;
/// Bytes that must be read in order before whole blocks are fetched.
const STREAK_BYTES: u64 = 128 << 10;

/// The attributes and chunks by which a change of a file is detected.
#[derive(Clone, PartialEq)]
pub(crate) struct Version {
    times: (u64, Time, Time),
    /// The first chunks, since two writes can have the same times.
    chunks: BTreeMap<u32, Chunk>,
}

fn times(stat: &Stat) -> (u64, Time, Time) {
    (stat.status.size, stat.modified, stat.changed)
}

pub(crate) struct Contents {
    pub(crate) version: Version,
    file: File,
    whole: Option<Bytes>,
    /// The chunks that are known, and the indexes at which a missing chunk is a hole.
    chunks: tokio::sync::Mutex<(BTreeMap<u32, Chunk>, Range<u64>)>,
    memory: Arc<Semaphore>,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    /// The range that has been read in order.
    streak: Range<u64>,
    blocks: BTreeMap<u64, Arc<Block>>,
}

struct Block {
    range: Range<u64>,
    bytes: OnceCell<Result<Bytes>>,
    _memory: OwnedSemaphorePermit,
}

/// The indexes that a page of chunks covers.
fn covered(from: u32, page: &BTreeMap<u32, Chunk>) -> Range<u64> {
    from.into()..page.last_key_value().map_or(u64::MAX, |(last, _)| u64::from(*last) + 1)
}

impl Contents {
    pub(crate) fn new(file: File, opened: Opened, memory: Arc<Semaphore>) -> Arc<Self> {
        let Opened { stat, chunks, contents } = opened;
        let version = Version { times: times(&stat), chunks: chunks.clone() };
        let indexes = covered(0, &chunks);
        let (chunks, window) = ((chunks, indexes).into(), Mutex::default());
        Arc::new(Self { version, file, whole: contents, chunks, memory, window })
    }

    /// Whether `stat` has the size and times of this version.
    pub(crate) fn matches(&self, stat: &Stat) -> bool {
        self.version.times == times(stat)
    }

    /// The bytes of `range` up to the end of the file, in parts.
    pub(crate) async fn read(self: &Arc<Self>, range: Range<u64>) -> Result<Vec<Bytes>> {
        let (mut start, end) = (range.start, range.end.min(self.file.length()));
        if let Some(whole) = &self.whole {
            return Ok(vec![whole.slice(start.min(end) as usize..end as usize)]);
        }
        self.read_ahead(start..end);
        let mut parts = Vec::new();
        while start < end {
            let within = self.block_at(start);
            let (part, block) = (start..end.min(within.end), self.cached(within.start));
            start = part.end;
            let Some(block) = block else {
                parts.push(self.fetch(part).await?);
                continue;
            };
            let bytes =
                self.fill(&block).await.inspect_err(|_| lock(&self.window).blocks.clear())?;
            parts.push(
                bytes.slice((part.start - within.start) as usize..(start - within.start) as usize),
            );
        }
        Ok(parts)
    }

    fn cached(&self, start: u64) -> Option<Arc<Block>> {
        lock(&self.window).blocks.get(&start).cloned()
    }

    /// The range of the block that has this offset. Blocks end with their chunk.
    fn block_at(&self, offset: u64) -> Range<u64> {
        let chunk_bytes = u64::from(self.file.layout().chunk_bytes);
        let chunk_start = offset - offset % chunk_bytes;
        let start = offset - (offset - chunk_start) % BLOCK_BYTES;
        start..(start + BLOCK_BYTES).min(chunk_start + chunk_bytes).min(self.file.length())
    }

    /// Starts to fetch the blocks from `range` on, if it continues the reads before it.
    fn read_ahead(self: &Arc<Self>, range: Range<u64>) {
        let mut window = lock(&self.window);
        let streak = window.streak.clone();
        // The kernel sends several reads at once, which may overtake each other.
        let continues =
            range.start.abs_diff(streak.end) <= BLOCK_BYTES && range.start >= streak.start;
        window.streak =
            if continues { streak.start..streak.end.max(range.end) } else { range.clone() };
        let streak_bytes = streak.end.saturating_sub(streak.start);
        if !continues || streak_bytes < STREAK_BYTES {
            return;
        }
        let end = (range.end + streak_bytes.min(AHEAD * BLOCK_BYTES)).min(self.file.length());
        window.blocks.retain(|start, block| {
            block.range.end + BLOCK_BYTES > range.start && *start < end + BLOCK_BYTES
        });
        let mut next = range.start;
        while next < end {
            let range = self.block_at(next);
            next = range.end;
            if window.blocks.contains_key(&range.start) {
                continue;
            }
            let Ok(_memory) = self.memory.clone().try_acquire_owned() else { return };
            let block = Arc::new(Block { range, bytes: OnceCell::new(), _memory });
            window.blocks.insert(block.range.start, block.clone());
            let contents = self.clone();
            tokio::spawn(async move { contents.fill(&block).await });
        }
    }

    async fn fill(&self, block: &Block) -> Result<Bytes> {
        block.bytes.get_or_init(|| self.fetch(block.range.clone())).await.clone()
    }

    /// Reads a range within one chunk.
    async fn fetch(&self, range: Range<u64>) -> Result<Bytes> {
        let index = (range.start / u64::from(self.file.layout().chunk_bytes)) as u32;
        let chunk = {
            let mut known = self.chunks.lock().await;
            if !known.1.contains(&index.into()) {
                let page = self.file.page(index).await.map_err(errno)?;
                let indexes = covered(index, &page);
                *known = (page, indexes);
            }
            known.0.get(&index).cloned().unwrap_or_default()
        };
        self.file.read_in(chunk, range).await.map_err(errno)
    }
}
