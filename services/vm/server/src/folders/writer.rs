//! The folder writer: receives a guest's transfers, applies them to the host's folders, and replies.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_codec::decode;
use synod_vm_core::{Change, Inbound, Piece, WriterReply};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout};

use super::apply::{patches_apply, write};
use super::{Versions, too_many_changes};
use crate::timer::until;
use crate::wire::Welcome;
use crate::{Error, Home, Result};

/// Interval between the replies that keep the guest waiting during a long write.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before the first retry of a failed write. It doubles up to the maximum.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The file in the home with the id of the last transfer.
const WRITTEN: &str = "written";
/// The file in the home with the [`Versions`].
const VERSIONS: &str = "versions";

/// The number of log entries on which the files in the host's folders are known to depend.
pub(crate) fn written_entries(home: &Home) -> u64 {
    let bytes = fs::read(home.dir.join(WRITTEN)).unwrap_or_default();
    bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Forgets that number, because a restart may have returned to an earlier entry.
pub(crate) fn forget_written_entries(home: &Home) {
    fs::remove_file(home.dir.join(WRITTEN)).ok();
}

/// A handle to the task that writes a guest's folders.
pub(crate) struct Writer {
    /// Unbounded, because the guest waits for replies before it sends more than its window.
    pieces: mpsc::UnboundedSender<Bytes>,
    task: JoinHandle<Result<()>>,
}

struct Task {
    roots: Arc<[PathBuf]>,
    versions: Versions,
    written_path: PathBuf,
    inputs: mpsc::Sender<Inbound>,
    warnings: mpsc::Sender<String>,
    /// The id and the received bytes of the current transfer.
    transfer: Option<(u64, Vec<u8>)>,
    retry_at: Option<Instant>,
    /// `Some` while writes fail.
    retry_delay: Option<Duration>,
    /// The result of the final transfer.
    result: Result<()>,
}

impl Writer {
    /// Starts a writer whose replies go to the guest through `inputs`.
    pub(crate) fn start(
        roots: Vec<PathBuf>,
        welcome: &Welcome,
        home: &Home,
        inputs: mpsc::Sender<Inbound>,
        warnings: mpsc::Sender<String>,
    ) -> Self {
        let unwritten = Error::File("the guest's last changes did not reach its folders".into());
        let folders = &welcome.image.setup.folders;
        let task = Task {
            versions: Versions::new(welcome.machine, folders, home.dir.join(VERSIONS)),
            retry_at: None,
            result: if roots.is_empty() { Ok(()) } else { Err(unwritten) },
            roots: roots.into(),
            written_path: home.dir.join(WRITTEN),
            inputs,
            warnings,
            transfer: None,
            retry_delay: None,
        };
        let (pieces, received) = mpsc::unbounded_channel();
        Self { pieces, task: tokio::spawn(task.run(received)) }
    }

    /// Takes one output of the guest on [`StreamId::CHANGES`](synod_vm_core::StreamId::CHANGES).
    pub(crate) fn receive(&self, output: Bytes) {
        self.pieces.send(output).ok();
    }

    /// Waits for the writes under way. Succeeds if the folders have the guest's final state.
    pub(crate) async fn close(self) -> Result<()> {
        drop(self.pieces);
        self.task.await.expect("the writer does not panic")
    }
}

impl Task {
    async fn run(mut self, mut pieces: mpsc::UnboundedReceiver<Bytes>) -> Result<()> {
        loop {
            tokio::select! {
                biased;
                () = until(self.retry_at) => {
                    self.retry_at = None;
                    self.reply(WriterReply::Ready).await;
                }
                piece = pieces.recv() => match piece.map(|piece| decode(&piece)) {
                    Some(Ok(piece)) => self.on_piece(piece).await,
                    Some(Err(_)) => {}
                    None => return self.result,
                },
            }
        }
    }

    async fn reply(&self, reply: WriterReply) {
        self.inputs.send(reply.into()).await.ok();
    }

    async fn on_piece(&mut self, piece: Piece) {
        let Piece { transfer: id, is_final, size_bytes, offset, data } = piece;
        if offset == 0 {
            (self.transfer, self.retry_at) = (Some((id, Vec::new())), None);
        }
        // The rest of a transfer to an earlier writer is ignored. The guest sends it again.
        let is_next =
            |(own, bytes): &mut (u64, Vec<u8>)| (*own, bytes.len() as u64) == (id, offset);
        let Some((_, mut bytes)) = self.transfer.take_if(is_next) else { return };
        bytes.extend_from_slice(&data);
        let received = WriterReply::Received(id, bytes.len() as u64);
        if (bytes.len() as u64) < size_bytes {
            self.transfer = Some((id, bytes));
            return self.reply(received).await;
        }
        if !is_final {
            self.note_written(id);
        }
        let roots = self.roots.clone();
        let mut versions = std::mem::take(&mut self.versions);
        let mut writing = spawn_blocking(move || (apply(&roots, &bytes, &mut versions), versions));
        let (applied, versions) = loop {
            match timeout(KEEPALIVE_INTERVAL, &mut writing).await {
                Ok(applied) => break applied.expect("the writer does not panic"),
                Err(_) => self.reply(received).await,
            }
        };
        self.versions = versions;
        self.report_kept();

        let Some(result) = applied else { return self.reply(WriterReply::Mismatch(id)).await };
        let reply = if result.is_ok() { WriterReply::Written } else { WriterReply::Failed };
        if is_final {
            self.result = result;
        } else {
            self.schedule_retry(result);
        }
        self.reply(reply(id)).await;
    }

    /// Names the files that the last transfer has renamed instead of overwriting them.
    fn report_kept(&mut self) {
        let kept = std::mem::take(&mut self.versions.kept);
        let Some(first) = kept.first() else { return };
        let others = match kept.len() - 1 {
            0 => String::new(),
            count => format!(", and likewise for {count} more"),
        };
        let warning = format!(
            "the guest and another program have both changed a file; the other program's version \
             is now {}{others}",
            first.display()
        );
        self.warnings.try_send(warning).ok();
    }

    /// The id only helps a restart to detect a stale log, so it is not worth a sync or a failure.
    fn note_written(&self, id: u64) {
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(false).open(&self.written_path);
        file.and_then(|file| file.write_all_at(&id.to_le_bytes(), 0)).ok();
    }

    /// Schedules a retry after a failure. Warns when writes begin to fail, and when they stop.
    fn schedule_retry(&mut self, result: Result<()>) {
        let last_delay = self.retry_delay.take();
        if result.is_err() {
            let delay = last_delay.map_or(FIRST_RETRY_DELAY, |last| MAX_RETRY_DELAY.min(2 * last));
            (self.retry_delay, self.retry_at) = (Some(delay), Some(Instant::now() + delay));
        }
        let warning = match (result, last_delay) {
            (Err(error), None) => {
                format!("{error}. The guest runs on and keeps its files; the write is retried")
            }
            (Ok(()), Some(_)) => "the guest's folders are up to date again".to_owned(),
            (Ok(()), None) | (Err(_), Some(_)) => return,
        };
        self.warnings.try_send(warning).ok();
    }
}

/// Applies a transfer. Returns `None`, and changes nothing, if one of its patches does not apply.
fn apply(roots: &[PathBuf], transfer: &[u8], versions: &mut Versions) -> Option<Result<()>> {
    let Ok(Some(changes)) = decode::<Option<Vec<Change>>>(transfer) else {
        return Some(Err(too_many_changes()));
    };
    versions.open();
    patches_apply(roots, &changes).then(|| write(roots, &changes, versions))
}
