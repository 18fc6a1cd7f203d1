//! A client's socket: the handshake, and then frames in both directions.
//!
//! Start at `Connection::run`. Next: [`Server::receive`] and [`Server::poll`], in the core's
//! `server/queue.rs`. Both are called through `Shared::drive` in `replica.rs`.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_http::{Buffers, ConnectionSlot, Origin, Protocol};
use synod_io::sync::lock;
use synod_tls::{Stream, send_and_close};
use synod_zookeeper_core::jute::Reader;
use synod_zookeeper_core::{ConnectionId, Error, Handshake, Mode, Op, Password, Request, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

use crate::access::Access;
use crate::host::Host;
use crate::replica::Client;
use crate::room::Room;
use crate::service::PROFILE;
use crate::settings::PortTls;
use crate::{members, words};

/// Time for the handshakes, and again for a login that the node requires.
const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a handshake waits at a node that does not serve. Clients pause for up to a second
/// before their next attempt, which is longer than a start or an election takes.
const MODE_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_HANDSHAKE_BYTES: u32 = 1_024;
/// Maximum size of a frame before a required login.
const MAX_LOGIN_BYTES: usize = 16 << 10;
/// Memory that a restored watch takes while it is decoded, for each byte of its request.
const RESTORE_FACTOR: usize = 5;
/// The capacity of the input buffer at first, and the most that the buffers keep while they are empty.
const FIRST_READ_BYTES: usize = 512;
const KEPT_BYTES: usize = 64 << 10;

/// A port for clients.
#[derive(Clone)]
pub(crate) struct Port {
    pub(crate) host: Arc<Host>,
    pub(crate) tls: PortTls,
}

impl Protocol for Port {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        let host = &*self.host;
        // A client that sends nothing gives its slot to the next one.
        slot.set_idle(true);
        let opened = tokio::select! {
            opened = timeout(OPENING_TIMEOUT, self.open(socket)) => opened.ok().flatten(),
            () = slot.evicted() => None,
        };
        let Some((stream, access, handshake)) = opened.filter(|_| !slot.is_reserved()) else {
            return;
        };
        let buffers = host.http.buffers_of(PROFILE.name, &Origin::of(&stream));
        if let Some(connection) = Connection::new(host, &stream, access, handshake) {
            connection.run(stream, &slot, &buffers).await.ok();
        }
    }

    /// The protocol has no message for this. A client tries its next server.
    async fn turn_away(self, _: TcpStream) {}
}

impl Port {
    /// Reads the handshake, or answers a four-letter word.
    async fn open(&self, socket: TcpStream) -> Option<(Stream, Access<'_>, Handshake)> {
        let host = &*self.host;
        let mut stream = match self.tls {
            // Under `serve`, the node's TLS is only for the servers' ports.
            PortTls::Off if host.file.tls.is_none() => {
                synod_tls::accept(None, socket).await.ok()?
            }
            PortTls::Off => host.http.security().accept(socket).await.ok()?,
            PortTls::Accept | PortTls::Require => {
                let accepted = synod_tls::accept(host.tls.as_ref(), socket).await;
                let stream = accepted.inspect_err(|refused| {
                    refused
                        .why()
                        .into_iter()
                        .for_each(|why| tracing::warn!("refused a client: {why}"));
                });
                stream.ok().filter(|stream| stream.is_secure() || self.tls == PortTls::Accept)?
            }
        };
        let length = stream.read_u32().await.ok()?;
        let access = Access::new(host, &stream).await?;

        // No handshake is long enough to be taken for a word.
        if length > MAX_HANDSHAKE_BYTES {
            let answer = words::answer(host, str::from_utf8(&length.to_be_bytes()).ok()?, &access)?;
            stream.write_all(answer.as_bytes()).await.ok()?;
            send_and_close(&mut stream, &[]).await;
            return None;
        }
        let mut frame = vec![0; length as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let handshake = Handshake::read(&frame).ok()?;
        timeout(MODE_TIMEOUT, host.mode.subscribe().wait_for(|mode| *mode != Mode::Closed))
            .await
            .ok();
        // While its disk hangs, the node keeps serving the sessions that exist.
        let is_taken = handshake.session != 0 || *host.mode.borrow() != Mode::Closed;
        is_taken.then_some((stream, access, handshake))
    }
}

/// Returns the bytes written. TLS keeps the end of a write until it is flushed.
async fn write_or_flush(writer: &mut WriteHalf<Stream>, unsent: &[u8]) -> io::Result<usize> {
    if unsent.is_empty() { writer.flush().await.map(|()| 0) } else { writer.write(unsent).await }
}

/// A connection that the server knows.
struct Connection<'a> {
    host: &'a Host,
    id: ConnectionId,
    address: IpAddr,
    access: Access<'a>,
    woken: Arc<Notify>,
    /// Whether the connection closes after its answers, so that further requests are dropped.
    is_ending: bool,
    /// Whether the client has sent a `reconfig`, whose answer may have to wait.
    reconfigures: bool,
    /// Whether the client has come back to an existing session.
    resumes: bool,
}

impl<'a> Connection<'a> {
    fn new(
        host: &'a Host,
        stream: &Stream,
        access: Access<'a>,
        handshake: Handshake,
    ) -> Option<Self> {
        let address = stream.socket().peer_addr().ok()?;
        let max = host.settings.max_connections_per_address;
        match lock(&host.per_address).entry(address.ip()).or_default() {
            count if max == 0 || *count < max => *count += 1,
            _ => {
                access.deny("too many ZooKeeper connections from this address (maxClientCnxns)");
                return None;
            }
        }

        let mut password = Password::default();
        synod_io::random::fill(&mut password);
        let woken = Arc::new(Notify::new());
        let resumes = handshake.session != 0;
        let id = host.shared.drive(|inner| {
            let id = inner.server.connect(handshake, password, access.identities.clone());
            inner.clients.insert(id, Client { address, woken: woken.clone() });
            id
        })?;
        host.has_connected.notify_one();
        let address = address.ip();
        Some(Self {
            host,
            id,
            address,
            access,
            woken,
            is_ending: false,
            reconfigures: false,
            resumes,
        })
    }

    async fn run(
        mut self,
        stream: Stream,
        slot: &ConnectionSlot,
        buffers: &Buffers,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut input = Vec::with_capacity(FIRST_READ_BYTES);
        let mut output = Vec::new();
        let mut sent = 0;
        let mut is_flushed = true;
        let mut room = Room::new(buffers);
        let login_deadline = Instant::now() + OPENING_TIMEOUT;

        // The permissions are checked before each poll, so no event passes after they have ended.
        while self.access.refresh() {
            // The server passes on new output only into an empty buffer.
            if sent == output.len() {
                output.clear();
                output.shrink_to(KEPT_BYTES);
                sent = 0;
            }

            // This step answers reads, and proposes writes. `woken` reports the answers to those.
            let step = self.host.shared.drive(|inner| {
                let used = self.pass_on(&input, &mut inner.server);
                (used, inner.server.poll(self.id, &mut output), inner.server.wanted_bytes(self.id))
            });
            let Some((used, progress, wanted_bytes)) = step else { break };
            input.drain(..used);
            if !progress.is_open && output.is_empty() {
                send_and_close(&mut reader.unsplit(writer), &[]).await;
                break;
            }
            // For the client, a closed connection means that the outcome is unknown.
            let may_be_early = self.reconfigures && sent < output.len();
            if may_be_early && !members::wait_for_listed_majority(self.host).await {
                break;
            }
            if self.log_in(&mut input).await {
                continue;
            }
            self.make_room(&mut input, buffers)?;
            let held_bytes = progress.held_bytes + input.capacity() + output.capacity();
            room.update(held_bytes, wanted_bytes, &output);
            let is_logged_in = self.access.is_logged_in();
            slot.set_idle(!is_logged_in);

            let unsent = &output[sent..];
            let write = write_or_flush(&mut writer, unsent);
            let changed = async {
                match &mut self.access.caller {
                    Some(caller) => caller.changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = buffers.evicted() => break,
                () = room.granted() => self.host.shared.lock().server.grant_room(self.id),
                count = write, if !is_flushed || !unsent.is_empty() => {
                    sent += count?;
                    buffers.progress();
                    is_flushed = unsent.is_empty();
                }
                count = reader.read_buf(&mut input), if progress.wants_input => {
                    if count? == 0 {
                        break;
                    }
                }
                () = self.woken.notified() => {}
                () = changed => {}
                () = slot.evicted(), if !is_logged_in => break,
                () = async { sleep_until(login_deadline).await }, if !is_logged_in => break,
            }
        }
        Ok(())
    }

    /// Passes complete frames to the server, up to the next login. Returns the bytes used.
    fn pass_on(&mut self, input: &[u8], server: &mut Server) -> usize {
        let mut rest = Reader(input);
        let mut used = 0;
        while !self.is_ending
            && let Ok(frame) = rest.bytes()
        {
            let (xid, op, mut body) = Op::split(frame);
            // A login may wait, so it runs outside the lock. `make_room` refuses large frames.
            if matches!(op, Ok(Op::Auth | Op::Sasl)) || frame.len() > self.max_frame_bytes(op) {
                break;
            }
            used += 4 + frame.len();

            // A client sends its logins first. This one's user was removed, and each of its
            // reconnections would keep its session and its locks alive.
            if self.resumes && self.access.has_only_denied_certificate() {
                self.access.deny("the user of a ZooKeeper session was removed");
                server.answer_in_turn(self.id, xid, Err(Error::SessionExpired));
                let close = [xid, Op::CloseSession as i32].map(i32::to_be_bytes);
                server.receive(self.id, close.as_flattened());
                self.is_ending = true;
                break;
            }

            let is_harmless = matches!(op, Ok(Op::Ping | Op::CloseSession));
            if !self.access.is_logged_in() && !is_harmless {
                // The protocol has no room for a text, so only the log names the ways on.
                self.access.deny(&match self.access.stranger {
                    Some(stranger) => format!("ZooKeeper: {}", stranger.reason()),
                    None => "a ZooKeeper client has not logged in".into(),
                });
                // Only clients from 3.6 on know the code that ZooKeeper's own setting gives.
                let error =
                    if self.access.caller.is_some() { Error::AuthRequired } else { Error::NoAuth };
                server.answer_in_turn(self.id, xid, Err(error));
                server.close_in_turn(self.id);
                self.is_ending = true;
                break;
            }

            // This checks the permissions of the cluster's users. The core checks the ACLs.
            let is_denied = self.access.needs_checks() && !is_harmless && {
                let request = op.and_then(|op| Request::read(op, &mut body));
                request.is_ok_and(|request| !self.access.allows(&request))
            };
            if !is_denied {
                if self.access.withheld.is_some()
                    && let Ok(request) =
                        op.and_then(|op| Request::read(op, &mut Op::split(frame).2))
                    && let Some(identity) = self.access.reveal(&request, &server.state().tree)
                {
                    server.identify(self.id, identity);
                }
                self.reconfigures |= op == Ok(Op::Reconfig);
                server.receive(self.id, frame);
                continue;
            }

            // Clients expect answers in the order of their requests, so a refusal is queued too.
            server.answer_in_turn(self.id, xid, Err(Error::NoAuth));
            // Clients ignore this answer, and would go on without their watches.
            if matches!(op, Ok(Op::SetWatches | Op::SetWatches2)) {
                server.close_in_turn(self.id);
                self.is_ending = true;
            }
        }
        if self.is_ending { input.len() } else { used }
    }

    fn max_frame_bytes(&self, op: Result<Op, Error>) -> usize {
        match op {
            _ if !self.access.is_logged_in() => MAX_LOGIN_BYTES,
            // Some clients restore all their watches in one request. Only the buffers limit it.
            Ok(Op::SetWatches | Op::SetWatches2) => usize::MAX,
            _ => self.host.settings.max_request_bytes,
        }
    }

    /// Refuses an oversized frame by its header, and reserves space for the next read.
    fn make_room(&self, input: &mut Vec<u8>, buffers: &Buffers) -> io::Result<()> {
        if let Some((length, rest)) = input.split_first_chunk() {
            let length = u32::from_be_bytes(*length) as usize;
            let op = if rest.len() < 8 { Ok(Op::SetWatches) } else { Op::split(rest).1 };
            let fits = length <= self.host.settings.max_request_bytes
                || length <= buffers.limit_bytes() / RESTORE_FACTOR;
            if length > self.max_frame_bytes(op) || !fits {
                // ZooKeeper closes the connection too, and its clients know no other answer.
                self.access.deny(&format!(
                    "a ZooKeeper request of {length} bytes is too large (jute.maxbuffer)"
                ));
                return Err(io::ErrorKind::InvalidData.into());
            }
        }

        // The buffer grows with the bytes that arrive, and not with the length that they announce.
        if input.is_empty() {
            input.shrink_to(KEPT_BYTES);
        } else if input.capacity() < KEPT_BYTES || input.len() == input.capacity() {
            input.reserve(input.capacity());
        }
        Ok(())
    }

    /// Runs the login at the start of `input`, if there is a complete one.
    async fn log_in(&mut self, input: &mut Vec<u8>) -> bool {
        let Ok(frame) = Reader(input).bytes() else { return false };
        let (xid, Ok(op @ (Op::Auth | Op::Sasl)), mut body) = Op::split(frame) else {
            return false;
        };
        let answer = match Request::read(op, &mut body) {
            Ok(request) => self.access.log_in(&request).await,
            Err(_) => Err(Error::AuthFailed),
        };

        self.is_ending = answer.is_err();
        self.host.shared.drive(|inner| {
            let server = &mut inner.server;
            for identity in &self.access.identities {
                server.identify(self.id, identity.clone());
            }
            if answer != Err(Error::ConnectionLoss) {
                server.answer_in_turn(self.id, xid, answer.as_deref().map_err(|error| *error));
            }
            if self.is_ending {
                server.close_in_turn(self.id);
            }
        });
        input.drain(..4 + frame.len());
        true
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.host.shared.drive(|inner| {
            inner.server.disconnect(self.id);
            inner.clients.remove(&self.id);
        });
        let mut per_address = lock(&self.host.per_address);
        let count = per_address.entry(self.address).or_insert(1);
        *count -= 1;
        if *count == 0 {
            per_address.remove(&self.address);
        }
    }
}
