//! The clients' connections: the relay's ends of the guest's sockets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use socket2::SockRef;
use synod_engine::NodeId;
use synod_vm_core::{Inbound, Outbound, StreamId, WINDOW_BYTES};
use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::outlet::{Drain, Outlet};

/// Further clients wait in the kernel's backlog.
pub(super) const MAX_CONNECTIONS: u32 = 1024;
/// Time for a client to read the remaining data after the guest closed the connection.
const LINGER: Duration = Duration::from_secs(30);
/// Time after which an idle client whose host does not answer has vanished.
const SILENCE: Duration = Duration::from_secs(60);

pub(super) struct Accepted {
    socket: TcpStream,
    /// The index of the listener.
    listener: u32,
    /// The connection's share of [`MAX_CONNECTIONS`].
    permit: OwnedSemaphorePermit,
}

pub(super) struct Clients {
    open: BTreeMap<StreamId, Client>,
    /// The clients that have got data since the last flush.
    unflushed: Vec<StreamId>,
    next: StreamId,
    limit: Arc<Semaphore>,
    listeners: JoinSet<()>,
    inputs: mpsc::Sender<Inbound>,
}

struct Client {
    /// Data for the client, bounded by the stream's window. `None` once the guest has shut the
    /// stream down.
    outlet: Option<Outlet>,
    /// Credit for the bytes that were written without the task `writer`.
    owed: Owed,
    window: Arc<Semaphore>,
    reader: JoinHandle<()>,
    writer: JoinHandle<()>,
    permit: OwnedSemaphorePermit,
}

/// Counts the bytes that left the relay, and returns them as credit in batches.
#[derive(Default)]
pub(super) struct Owed(u32);

impl Owed {
    pub(super) fn add(&mut self, stream: StreamId, bytes: usize) -> Option<Inbound> {
        self.0 += bytes as u32;
        (self.0 >= WINDOW_BYTES / 4).then(|| Inbound::Credit(stream, std::mem::take(&mut self.0)))
    }
}

/// The id of a relay's first connection, in a run that begins with this epoch. Every run numbers its
/// relays from 0, and the guest may still hold a broken connection of an earlier run.
pub(super) fn first_connection(relay: NodeId, epoch: u64) -> StreamId {
    StreamId(StreamId::first_of(relay).0 + ((epoch % (1 << 10)) << 29))
}

impl Clients {
    pub(super) fn new(
        first: StreamId,
        sockets: Vec<TcpListener>,
        inputs: mpsc::Sender<Inbound>,
    ) -> (Self, mpsc::Receiver<Accepted>) {
        let (limit, mut listeners) =
            (Arc::new(Semaphore::new(MAX_CONNECTIONS as usize)), JoinSet::new());
        let (sender, accepted) = mpsc::channel(16);
        for (socket, index) in sockets.into_iter().zip(0..) {
            let (limit, sender) = (limit.clone(), sender.clone());
            listeners.spawn(async move {
                loop {
                    // A permit taken before `accept` would be held by a listener without clients.
                    let (stream, _) = synod_net::accept(&socket).await;
                    let permit =
                        limit.clone().acquire_owned().await.expect("the semaphore is never closed");
                    sender.send(Accepted { socket: stream, listener: index, permit }).await.ok();
                }
            });
        }
        (
            Self {
                open: BTreeMap::new(),
                unflushed: Vec::new(),
                next: first,
                limit,
                listeners,
                inputs,
            },
            accepted,
        )
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    /// Whether further clients must wait.
    pub(super) fn is_full(&self) -> bool {
        self.limit.available_permits() == 0
    }

    /// Adds a client. Returns the input that notifies the guest.
    pub(super) fn add(&mut self, accepted: Accepted) -> Inbound {
        let Accepted { socket, listener, permit } = accepted;
        let id = self.next;
        self.next.0 += 1;
        socket.set_nodelay(true).ok();

        // A guest cannot set this option, and vanished clients would fill all places. A client that
        // merely does not read may stay, so there is no timeout for delivery.
        synod_net::tcp::probe_when_idle(&SockRef::from(&socket), SILENCE).ok();
        let (from, to) = socket.into_split();
        let (outlet, drain) = Outlet::new(to);
        let window = Arc::new(Semaphore::new(WINDOW_BYTES as usize));
        let reader = synod_io::task::spawn(read(
            id,
            from,
            window.clone(),
            outlet.reset_flag(),
            self.inputs.clone(),
        ));
        let writer = synod_io::task::spawn(write(id, drain, self.inputs.clone()));
        let (outlet, owed) = (Some(outlet), Owed::default());
        self.open.insert(id, Client { outlet, owed, window, reader, writer, permit });
        Inbound::Connected(id, listener)
    }

    pub(super) fn perform(&mut self, id: StreamId, output: Outbound) {
        let Some(client) = self.open.get_mut(&id) else { return };
        match (output, &mut client.outlet) {
            (Outbound::Data(_, data), Some(outlet)) => {
                self.unflushed.extend(outlet.batch.is_empty().then_some(id));
                outlet.batch.extend_from_slice(&data);
            }
            (Outbound::Credit(_, bytes), _) => client.window.add_permits(bytes as usize),
            (Outbound::End(_), _) => client.shut_down(),
            (Outbound::Close(_), _) => self.open.remove(&id).into_iter().for_each(close),
            _ => {}
        }
    }

    /// Writes the data that clients have got since the last call. Returns the credit that is due.
    pub(super) fn flush(&mut self) -> impl Iterator<Item = Inbound> {
        let open = &mut self.open;
        self.unflushed.drain(..).filter_map(move |id| {
            let client = open.get_mut(&id)?;
            client.owed.add(id, client.outlet.as_mut()?.flush())
        })
    }

    /// Closes all connections, and waits until the guest's remaining data is written.
    pub(super) async fn close(mut self) {
        self.listeners.shutdown().await;
        self.open.into_values().for_each(close);
        drop(self.limit.acquire_many(MAX_CONNECTIONS).await);
    }
}

impl Client {
    fn shut_down(&mut self) {
        if let Some(mut outlet) = self.outlet.take() {
            outlet.flush();
        }
    }
}

fn close(mut client: Client) {
    client.shut_down();
    let Client { reader, mut writer, permit, .. } = client;
    reader.abort();
    synod_io::task::spawn(async move {
        timeout(LINGER, &mut writer).await.ok();
        writer.abort();
        drop(permit);
    });
}

async fn read(
    id: StreamId,
    mut socket: OwnedReadHalf,
    window: Arc<Semaphore>,
    was_reset: Arc<AtomicBool>,
    inputs: mpsc::Sender<Inbound>,
) {
    let mut piece = vec![0; 32 << 10];
    let end = loop {
        drop(window.acquire().await);
        let room = window.available_permits().min(piece.len());
        let size = match socket.read(&mut piece[..room]).await {
            Ok(0) if !was_reset.load(Ordering::Acquire) => break Inbound::End(id),
            Ok(0) | Err(_) => break Inbound::Reset(id),
            Ok(size) => size,
        };
        window.forget_permits(size);
        inputs.send(Inbound::Data(id, Bytes::copy_from_slice(&piece[..size]))).await.ok();
    };
    inputs.send(end).await.ok();
}

async fn write(id: StreamId, mut drain: Drain, inputs: mpsc::Sender<Inbound>) {
    let mut owed = Owed::default();
    while let Some(written) = drain.write().await.transpose() {
        let Ok(size) = written else {
            inputs.send(Inbound::Broken(id)).await.ok();
            return;
        };
        if let Some(credit) = owed.add(id, size) {
            inputs.send(credit).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_host_of_an_idle_client_is_probed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (inputs, _received) = mpsc::channel(1);
        let (mut clients, mut arrivals) =
            Clients::new(StreamId::FIRST_CONNECTION, vec![listener], inputs);
        let accepted = arrivals.recv().await.unwrap();
        let socket = SockRef::from(&accepted.socket).try_clone().unwrap();
        clients.add(accepted);
        assert!(socket.keepalive().unwrap());
    }
}
