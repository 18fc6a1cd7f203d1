//! The guest's standard streams, connected to this process and to attached clients.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use synod_vm_core::{Inbound, StreamId};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot};
use tokio::task::JoinSet;

use super::clients::Owed;
use crate::control::typed;
use crate::wire::Connection;

pub(super) struct Console {
    /// Output to print, bounded by the streams' windows. The relay's own lines have no stream.
    printer: mpsc::UnboundedSender<(Option<StreamId>, Bytes)>,
    printed: oneshot::Receiver<()>,
    copies: broadcast::Sender<(StreamId, Bytes)>,
    window: Arc<Semaphore>,
    /// Input from attached clients.
    typing: mpsc::Sender<Bytes>,
    attached: JoinSet<()>,
}

impl Console {
    /// Creates the console. A detached guest prints into the file `detached`, and its standard
    /// input never ends.
    pub(super) fn new(detached: Option<File>, inputs: mpsc::Sender<Inbound>) -> io::Result<Self> {
        let ((printer, queue), (done, printed)) = (mpsc::unbounded_channel(), oneshot::channel());
        let ((typing, attached), window) = (mpsc::channel(1), Arc::new(Semaphore::new(0)));
        tokio::spawn(read(detached.is_none(), attached, window.clone(), inputs.clone()));
        let is_detached = detached.is_some();
        let files = match detached {
            Some(file) => [file.try_clone()?, file],
            None => [
                io::stdout().as_fd().try_clone_to_owned()?,
                io::stderr().as_fd().try_clone_to_owned()?,
            ]
            .map(File::from),
        };
        thread::spawn(move || {
            print(files, is_detached, queue, &inputs);
            done.send(()).ok();
        });
        let (copies, attached) = (broadcast::Sender::new(1024), JoinSet::new());
        Ok(Self { printer, printed, copies, window, typing, attached })
    }

    pub(super) fn print(&self, stream: StreamId, data: Bytes) {
        self.copies.send((stream, data.clone())).ok();
        self.printer.send((Some(stream), data)).ok();
    }

    /// A line of the relay's own, on standard error.
    pub(super) fn print_notice(&self, line: &str) {
        let line = Bytes::from(format!("synod vm: {line}\n"));
        self.copies.send((StreamId::STDERR, line.clone())).ok();
        self.printer.send((None, line)).ok();
    }

    pub(super) fn credit(&self, bytes: u32) {
        self.window.add_permits(bytes as usize);
    }

    pub(super) fn attach(&mut self, connection: Connection, reply: crate::control::Reply) {
        let Connection { mut reader, mut writer, .. } = connection;
        let (mut copies, typing) = (self.copies.subscribe(), self.typing.clone());
        let typed = async move {
            while let Ok(data) = reader.receive().await {
                typing.send(data).await.ok();
            }
        };
        let printed = async move {
            writer.send(&reply).await?;
            loop {
                match copies.recv().await {
                    Ok(copy) => writer.send(&Some(copy)).await?,
                    Err(broadcast::error::RecvError::Lagged(_)) => {
                        return writer.send(&None::<()>).await;
                    }
                    Err(broadcast::error::RecvError::Closed) => return Ok(()),
                }
            }
        };
        while self.attached.try_join_next().is_some() {}
        self.attached.spawn(async {
            tokio::select! { () = typed => (), _ = printed => () }
        });
    }

    /// Waits until all is printed.
    pub(super) async fn close(self) {
        drop((self.printer, self.copies));
        self.printed.await.ok();
        tokio::time::timeout(std::time::Duration::from_secs(1), self.attached.join_all())
            .await
            .ok();
    }
}

/// Prints both streams on one thread, so that they keep their order on a terminal.
///
/// A failed write breaks the guest's stream, unless the guest is detached: a full disk must not end
/// it, so that output is dropped.
fn print(
    mut files: [File; 2],
    is_detached: bool,
    mut queue: mpsc::UnboundedReceiver<(Option<StreamId>, Bytes)>,
    inputs: &mpsc::Sender<Inbound>,
) {
    let (mut owed, mut pieces) = ([Owed::default(), Owed::default()], Vec::new());
    while queue.blocking_recv_many(&mut pieces, 1024) > 0 {
        for run in pieces.chunk_by(|one, next| one.0 == next.0) {
            let (stream, data) =
                (run[0].0, run.iter().map(|(_, data)| &data[..]).collect::<Vec<_>>().concat());
            let index = usize::from(stream != Some(StreamId::STDOUT));
            let is_broken = files[index].write_all(&data).is_err() && !is_detached;
            let input = match (is_broken, stream) {
                (false, Some(stream)) => owed[index].add(stream, data.len()),
                (true, Some(stream)) => Some(Inbound::Broken(stream)),
                (_, None) => None,
            };
            input.and_then(|input| inputs.blocking_send(input).ok());
        }
        pieces.clear();
    }
}

async fn read(
    has_stdin: bool,
    mut attached: mpsc::Receiver<Bytes>,
    window: Arc<Semaphore>,
    inputs: mpsc::Sender<Inbound>,
) -> Option<()> {
    // A job in the background that reads its terminal is stopped, so nothing is read until the guest asks.
    drop(window.acquire().await);
    let mut stdin = has_stdin.then(typed);
    loop {
        let data = tokio::select! {
            Some(data) = attached.recv() => Some(data),
            data = async { stdin.as_mut()?.recv().await }, if has_stdin => data,
            else => return None,
        };
        let Some(mut data) = data else {
            return inputs.send(Inbound::End(StreamId::STDIN)).await.ok();
        };
        while !data.is_empty() {
            drop(window.acquire().await);
            let fitting = data.split_to(window.forget_permits(data.len()));
            inputs.send(Inbound::Data(StreamId::STDIN, fitting)).await.ok()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_file_that_cannot_be_written_breaks_no_stream_of_a_detached_guest() {
        for is_detached in [false, true] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let read_only = [(); 2].map(|()| File::open(&file).unwrap());
            let ((printer, queue), (inputs, mut received)) =
                (mpsc::unbounded_channel(), mpsc::channel(1));
            let window = vec![0; synod_vm_core::WINDOW_BYTES as usize];
            printer.send((Some(StreamId::STDOUT), window.into())).unwrap();
            drop(printer);
            print(read_only, is_detached, queue, &inputs);
            assert_eq!(matches!(received.try_recv().unwrap(), Inbound::Credit(..)), is_detached);
        }
    }
}
