//! The benchmark of the file system, in phases: large files are written and read back, then empty
//! files are created, looked up, renamed and deleted, and records are appended to one file.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hdrhistogram::Histogram;
use synod_fs_client::{Change, Client, Layout, Path, Refusal};
use synod_kit::bench::load::histogram;
use synod_kit::bench::{Error, Result};
use synod_sim::Rng;

/// The piece size that a writer sends without copying. Every piece of a file has the same random bytes.
const PIECE_BYTES: usize = 8 << 20;
/// The record that is appended.
const RECORD: [u8; 1_024] = [7; 1_024];

/// The settings of the benchmark.
#[derive(Clone, Debug)]
pub struct Files {
    /// The directory for the benchmark's files. It must not exist yet.
    pub directory: Path,
    /// The copies and the chunk size of each file.
    pub layout: Layout,
    /// Number of large files. They are written at the same time, and then read at the same time.
    pub files: u64,
    /// Size of each large file.
    pub file_bytes: u64,
    /// Number of empty files, and so of operations in each metadata phase and of appended records.
    pub operations: u64,
    /// Number of metadata operations in flight.
    pub in_flight: usize,
}

#[derive(Debug)]
pub struct Phase {
    /// `write`, `read`, `create`, `stat`, `rename`, `delete` or `append`.
    pub name: &'static str,
    /// The latency of each operation, or of each whole file, in nanoseconds.
    pub latencies: Histogram<u64>,
    /// The bytes written or read, without copies.
    pub bytes: u64,
    pub time: Duration,
}

impl Files {
    /// Runs all phases, and passes each to `report` when it ends. A write ends when all copies are durable.
    /// Fails if an operation fails, or a read returns other bytes than were written.
    pub async fn run(&self, client: &Client, mut report: impl FnMut(Phase)) -> Result<()> {
        let mut rng = Rng::new(1);
        let words = (0..PIECE_BYTES / 8).flat_map(|_| rng.bits().to_le_bytes());
        let piece: Bytes = words.take(self.file_bytes.try_into().unwrap_or(usize::MAX)).collect();
        let path = |kind: &str, number: u64| {
            self.directory.join(&format!("{kind}-{number}")).expect("the name is valid")
        };
        client.make_directory(&self.directory).await.map_err(failed)?;

        let (files, bytes) = (self.files, self.files * self.file_bytes);
        let write = async |number| self.write(client, &path("large", number), &piece).await;
        report(Phase { bytes, ..measure("write", files, files as usize, write).await? });
        let read = async |number| self.read(client, &path("large", number), &piece).await;
        report(Phase { bytes, ..measure("read", files, files as usize, read).await? });

        let Self { operations, in_flight, layout, .. } = *self;
        let create = async |number| {
            client.create(&path("empty", number), layout).await.map(drop).map_err(failed)
        };
        report(measure("create", operations, in_flight, create).await?);
        let stat =
            async |number| client.status(&path("empty", number)).await.map(drop).map_err(failed);
        report(measure("stat", operations, in_flight, stat).await?);
        let rename = async |number| {
            let change = Change::Rename { to: path("renamed", number), replace: false };
            client.change(&path("empty", number), change).await.map_err(failed)
        };
        report(measure("rename", operations, in_flight, rename).await?);
        let delete = async |number| {
            client
                .change(&path("renamed", number), Change::Delete { recursive: false })
                .await
                .map_err(failed)
        };
        report(measure("delete", operations, in_flight, delete).await?);
        report(self.append(client, &path("records", 0)).await?);
        Ok(())
    }

    async fn append(&self, client: &Client, path: &Path) -> Result<Phase> {
        let file = client.create(path, self.layout).await.map_err(failed)?;
        let append = async |_| file.append(&[RECORD]).await.map(drop).map_err(failed);
        let phase = measure("append", self.operations, self.in_flight, append).await?;

        let (mut records, mut intact) = (client.open(path).await.map_err(failed)?.records(), 0);
        while let Some(record) = records.next().await.map_err(failed)? {
            intact += u64::from(record[..] == RECORD);
        }
        if intact == self.operations {
            return Ok(phase);
        }
        Err(Error::NotDone(format!("{path} does not contain what was appended")))
    }

    /// Removes the benchmark's directory, also from the trash.
    /// Fails if the file system does not answer.
    pub async fn clean_up(&self, client: &Client) -> Result<()> {
        for change in [Change::Delete { recursive: true }, Change::Purge] {
            match client.change(&self.directory, change).await {
                Err(synod_fs_client::Error::Refused(Refusal::NotFound)) => {}
                result => result.map_err(failed)?,
            }
        }
        Ok(())
    }

    async fn write(&self, client: &Client, path: &Path, piece: &Bytes) -> Result<()> {
        let mut writer = client.create(path, self.layout).await.map_err(failed)?.writer(0);
        for offset in (0..self.file_bytes).step_by(PIECE_BYTES) {
            let length = (self.file_bytes - offset).min(PIECE_BYTES as u64);
            writer.write(piece.slice(..length as usize)).await.map_err(failed)?;
        }
        writer.finish().await.map_err(failed)
    }

    async fn read(&self, client: &Client, path: &Path, piece: &[u8]) -> Result<()> {
        let (mut reader, mut offset) =
            (client.open(path).await.map_err(failed)?.reader(0..u64::MAX), 0);
        let mut is_intact = true;
        while let Some(bytes) = reader.next().await.map_err(failed)? {
            is_intact &= repeats(piece, offset, &bytes);
            offset += bytes.len() as u64;
        }
        if is_intact && offset == self.file_bytes {
            return Ok(());
        }
        Err(Error::NotDone(format!("{path} does not contain what was written")))
    }
}

/// Whether `bytes` are at `offset` in an endless repetition of `piece`.
fn repeats(piece: &[u8], offset: u64, bytes: &[u8]) -> bool {
    let start = (offset % piece.len() as u64) as usize;
    let (head, tail) = bytes.split_at(bytes.len().min(piece.len() - start));
    piece[start..].starts_with(head) && tail.chunks(piece.len()).all(|part| piece.starts_with(part))
}

/// Runs `operation` for each number below `count`, with `in_flight` of them at a time.
pub(super) async fn measure(
    name: &'static str,
    count: u64,
    in_flight: usize,
    operation: impl AsyncFn(u64) -> Result<()>,
) -> Result<Phase> {
    let (begin, latencies) = (Instant::now(), RefCell::new(histogram()));
    let timed = async |number| {
        let begin = Instant::now();
        operation(number).await?;
        latencies.borrow_mut().saturating_record(begin.elapsed().as_nanos() as u64);
        Ok::<_, Error>(())
    };
    stream::iter(0..count).map(Ok).try_for_each_concurrent(in_flight, &timed).await?;
    Ok(Phase { name, latencies: latencies.into_inner(), bytes: 0, time: begin.elapsed() })
}

pub(super) fn failed(error: synod_fs_client::Error) -> Error {
    match error {
        error @ synod_fs_client::Error::Unavailable(_) => Error::Unreachable(error.to_string()),
        error => Error::NotDone(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_and_misplaced_bytes_are_noticed() {
        assert!(repeats(b"abc", 4, b"bcabca"));
        assert!(!repeats(b"abc", 3, b"bcabca"));
        assert!(!repeats(b"abc", 4, b"bcabcx"));
    }
}
