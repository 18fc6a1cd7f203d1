//! Verifies the segments of a stream and writes them out, on a thread of its own.
//!
//! A segment is confirmed when the thread takes it, so the next one arrives while this one is
//! written. A slow reader delays the confirmation, and with it the sender. The sender gets
//! the number of written bytes, so that it can distinguish a slow reader from one that hangs.

use std::io::{self, Write};
use std::sync::mpsc;
use std::time::Duration;

use synod_error::{Context, ErrorMessage};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use super::list::Listed;
use super::receiver::Work;
use super::store::Finished;

/// Maximum size of one write. A write that blocks is not counted, so this bounds the count's error.
const WRITE_BYTES: usize = 64 << 10;

/// The writing end of a stream. Dropping this value ends the thread after its current write.
pub(crate) struct Output {
    jobs: mpsc::Sender<Job>,
    /// The buffers of segments that have been written.
    spares: mpsc::Receiver<Vec<u8>>,
    /// The number of bytes that the writer has accepted. The channel closes when the thread ends.
    written_bytes: watch::Receiver<u64>,
}

/// A segment that has all its blocks.
pub(crate) struct Job {
    pub(crate) transfer: u64,
    pub(crate) listed: Listed,
    pub(crate) bytes: Vec<u8>,
    pub(crate) is_last: bool,
}

impl Output {
    /// Starts the thread, which reports the outcome of each job to `finished`.
    pub(crate) fn start(
        mut writer: Box<dyn Write + Send>,
        finished: UnboundedSender<Work>,
    ) -> io::Result<Self> {
        let (jobs, incoming) = mpsc::channel::<Job>();
        let (written, spares) = mpsc::channel();
        let (count, written_bytes) = watch::channel(0);
        let run = move || {
            let mut outcome = Ok(());
            for job in incoming {
                // Sending fails only if the receiver has stopped.
                let report = |outcome: &Result<(), ErrorMessage>| {
                    let done = Finished::File(0, job.listed.clone(), outcome.clone());
                    finished.send(Work::Finished(job.transfer, done)).ok();
                };
                if synod_codec::hash(&job.bytes) != job.listed.checksum {
                    outcome = Err("the checksum of a segment is wrong".into());
                }

                // A write error is reported for the next segment. The last has no next, so it waits.
                if !job.is_last {
                    report(&outcome);
                }
                outcome = outcome.and_then(|()| {
                    write_counted(&mut *writer, &job.bytes, &count)
                        .context("the output cannot be written")
                });
                if job.is_last {
                    report(&outcome);
                }
                written.send(job.bytes).ok();
            }
        };
        std::thread::Builder::new().name("synod-cast-out".into()).spawn(run)?;
        Ok(Self { jobs, spares, written_bytes })
    }

    pub(crate) fn write(&self, job: Job) {
        self.jobs.send(job).expect("the thread runs as long as this value exists");
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        *self.written_bytes.borrow()
    }

    /// A buffer for the next segment.
    pub(crate) fn spare(&self) -> Vec<u8> {
        self.spares.try_recv().unwrap_or_default()
    }

    /// Waits for the pending writes, for at most `timeout`. Returns the number of bytes written.
    pub(crate) async fn close(self, timeout: Duration) -> u64 {
        let Self { jobs, mut written_bytes, .. } = self;
        drop(jobs);
        let ended = async { while written_bytes.changed().await.is_ok() {} };
        // A blocked output may never take the rest.
        tokio::time::timeout(timeout, ended).await.ok();
        *written_bytes.borrow()
    }
}

/// Writes and flushes all of `bytes`. Unlike `write_all`, it counts those before an error too.
fn write_counted(
    writer: &mut dyn Write,
    mut bytes: &[u8],
    count: &watch::Sender<u64>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match writer.write(&bytes[..bytes.len().min(WRITE_BYTES)]) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(length) => {
                count.send_modify(|count| *count += length as u64);
                bytes = &bytes[length..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    writer.flush()
}
