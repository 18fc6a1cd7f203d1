//! Writes consecutive pieces of a file in the background, while the program fills the next one.

use bytes::Bytes;
use fuser::Errno;
use synod_fs_client::{Error, File};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::JoinHandle;

use crate::errno::{Result, errno};

pub(crate) struct Upload {
    /// The offset of the next piece.
    pub(crate) offset: u64,
    pieces: mpsc::Sender<Bytes>,
    task: JoinHandle<std::result::Result<(), Error>>,
}

impl Upload {
    pub(crate) fn start(file: &File, offset: u64, permit: OwnedSemaphorePermit) -> Self {
        let (mut writer, (pieces, mut queue)) = (file.writer(offset), mpsc::channel(1));
        let task = tokio::spawn(async move {
            let _permit = permit;
            while let Some(piece) = queue.recv().await {
                writer.write_unbuffered(piece).await?;
            }
            writer.finish().await
        });
        Self { offset, pieces, task }
    }

    /// Waits while a piece is queued. Returns `false` if the upload has failed.
    pub(crate) async fn send(&mut self, piece: Bytes) -> bool {
        self.offset += piece.len() as u64;
        self.pieces.send(piece).await.is_ok()
    }

    /// Waits until all pieces are durable.
    pub(crate) async fn finish(self) -> Result<()> {
        drop(self.pieces);
        self.task.await.map_err(|_| Errno::EIO)?.map_err(errno)
    }
}
