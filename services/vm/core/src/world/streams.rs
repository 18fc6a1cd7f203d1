//! The guest's ends of the standard streams and of connections. Their buffers are part of the replicated state, as a
//! guest's TCP stack is in the paper: that is why a connection survives.

use alloc::collections::VecDeque;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::abi::fdflags;
use super::descriptors::{Descriptor, Target};
use super::memory::{Memory, total};
use super::rewind::REWIND;
use super::{Errno, Stop, World};
use crate::{Inbound, Need, Outbound, StreamId, WINDOW_BYTES};

const RECV_PEEK: u64 = 1;
const RECV_WAITALL: u64 = 2;
const SHUT_READ: u64 = 1;
const SHUT_WRITE: u64 = 2;

/// Credit is given in pieces of this size.
const CREDIT_BYTES: u32 = WINDOW_BYTES / 4;

/// The state of a stream after its unread data. Snapshots of earlier releases have a `bool` here,
/// which is encoded like the first two variants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum Tail {
    /// More data may arrive.
    #[default]
    Open,
    Ended,
    /// The connection broke, and the guest has not got the error yet.
    Reset,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Stream {
    pub(super) unread: VecDeque<u8>,
    pub(super) tail: Tail,
    /// Whether the stream is closed for writing.
    pub(super) is_shut: bool,
    /// Credit that the relay has not been given yet.
    pub(super) owed_bytes: u32,
    /// Bytes written and not known to have left the relay.
    pub(super) in_flight_bytes: u32,
    /// Whether data that exceeds the window is dropped, so that the writer never waits.
    pub(super) is_lossy: bool,
}

impl Stream {
    pub(super) fn new(id: StreamId) -> Self {
        let is_stdin = id == StreamId::STDIN;
        let is_output = !is_stdin && id < StreamId::FIRST_CONNECTION;
        Self {
            tail: if is_output { Tail::Ended } else { Tail::Open },
            is_shut: is_stdin,
            owed_bytes: if is_stdin { WINDOW_BYTES } else { 0 },
            ..Self::default()
        }
    }

    /// Whether no data follows `unread`.
    pub(super) fn has_ended(&self) -> bool {
        self.tail != Tail::Open
    }

    /// Ends the incoming data. The first end counts: a reset after a FIN has lost nothing.
    pub(super) fn end(&mut self, tail: Tail) {
        if self.tail == Tail::Open {
            self.tail = tail;
        }
    }

    pub(super) fn room(&self) -> u64 {
        u64::from(if self.is_lossy { WINDOW_BYTES } else { WINDOW_BYTES - self.in_flight_bytes })
    }
}

impl World {
    pub(super) fn receive(&mut self, input: &Inbound) {
        self.position.relayed += u64::from(input.is_relayed());
        let id = match *input {
            Inbound::Attached(relay) => return self.attach(relay),
            Inbound::Tcp(ref input) => return self.receive_tcp(input),
            Inbound::HangUp => return self.hang_up(Tail::Ended),
            Inbound::RelayLost => return self.hang_up(Tail::Reset),
            Inbound::Restarted => return self.reset_connections(),
            Inbound::Unattended(is_lossy) => return self.set_lossy(is_lossy),
            Inbound::Stop => return self.is_stopped = true,
            Inbound::Connected(id, listener) => return self.connected(id, listener),
            Inbound::Data(id, _)
            | Inbound::End(id)
            | Inbound::Broken(id)
            | Inbound::Reset(id)
            | Inbound::Credit(id, _) => id,
        };
        if id == REWIND {
            return self.receive_rewind(input);
        }
        if id == StreamId::CHANGES && !self.disk.is_format_1() {
            return self.receive_from_writer(input);
        }
        // The guest may have closed it meanwhile.
        let Some(stream) = self.streams.get_mut(&id) else { return };
        match input {
            Inbound::Data(_, data) if !stream.has_ended() => stream.unread.extend(&data[..]),
            Inbound::End(_) => stream.end(Tail::Ended),
            Inbound::Reset(_) => {
                stream.end(Tail::Reset);
                stream.is_shut = true;
            }
            Inbound::Broken(_) => stream.is_shut = true,
            Inbound::Credit(_, bytes) => {
                stream.in_flight_bytes = stream.in_flight_bytes.saturating_sub(*bytes);
            }
            _ => {}
        }
    }

    fn reset_connections(&mut self) {
        for (_, stream) in self.streams.range_mut(StreamId::FIRST_CONNECTION..) {
            stream.end(Tail::Reset);
        }
    }

    fn connected(&mut self, id: StreamId, listener: u32) {
        match self.backlogs.get_mut(listener as usize) {
            Some(Some(backlog)) => {
                backlog.push_back(id);
                self.streams.insert(id, Stream::new(id));
            }
            Some(None) | None => self.emit(Outbound::Close(id)),
        }
    }

    pub(super) fn close_stream(&mut self, id: StreamId) {
        if self.streams.remove(&id).is_some_and(|stream| !stream.is_shut)
            && id >= StreamId::FIRST_CONNECTION
        {
            self.last_close_at = Some(self.calls);
        }
        self.emit(Outbound::Close(id));
    }

    fn stream(&mut self, id: StreamId) -> &mut Stream {
        self.streams.get_mut(&id).expect("a stream with a descriptor exists")
    }

    pub(super) fn give_credit(&mut self, id: StreamId) {
        let owed = &mut self.stream(id).owed_bytes;
        if *owed >= CREDIT_BYTES {
            let bytes = mem::take(owed);
            self.emit(Outbound::Credit(id, bytes));
        }
    }

    pub(super) fn send(&mut self, id: StreamId, data: Bytes) {
        assert!(data.len() as u64 <= self.stream(id).room(), "a write exceeds the window");
        let fits = self.stream(id).in_flight_bytes + data.len() as u32 <= WINDOW_BYTES;
        if !data.is_empty() && fits {
            self.stream(id).in_flight_bytes += data.len() as u32;
            self.emit(Outbound::Data(id, data));
        }
    }

    /// The result of a call that would block: `Again` on a non-blocking descriptor, otherwise a
    /// wait for input.
    fn block(&mut self, fd: u64) -> Stop {
        if self.descriptor(fd).is_ok_and(|descriptor| descriptor.flags & fdflags::NONBLOCK != 0) {
            return self.require_entry().err().unwrap_or(Errno::Again.into());
        }
        Stop::Need(Need::Input { until_ns: None })
    }

    pub(super) fn read_stream(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        id: StreamId,
        vectors: &[(u64, u64)],
        flags: u64,
    ) -> Result<u64, Stop> {
        self.give_credit(id);
        let stream = self.stream(id);
        // Cap the wait: the window may admit no more until some bytes are read.
        let most = if flags & RECV_WAITALL == 0 { 1 } else { WINDOW_BYTES - CREDIT_BYTES };
        if (stream.unread.len() as u64) < total(vectors).min(most.into()) && !stream.has_ended() {
            return Err(self.block(fd));
        }
        // As on Linux, the error follows the data that has arrived, and is reported once.
        if stream.tail == Tail::Reset && stream.unread.is_empty() && total(vectors) > 0 {
            stream.tail = Tail::Ended;
            return Err(Errno::Connreset.into());
        }
        let size = memory.scatter(vectors, stream.unread.make_contiguous())?;
        if flags & RECV_PEEK == 0 {
            stream.unread.drain(..size as usize);
            stream.owed_bytes += size as u32;
            self.give_credit(id);
        }
        if size > 0 {
            self.last_input_at = Some(self.calls);
        }
        Ok(size)
    }

    pub(super) fn write_stream(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        id: StreamId,
        vectors: &[(u64, u64)],
    ) -> Result<u64, Stop> {
        let (is_shut, room) = (self.stream(id).is_shut, self.stream(id).room());
        let stop = if is_shut {
            Errno::Pipe.into()
        } else {
            let data = memory.gather(vectors, self.attempt.done, room)?;
            self.attempt.done += data.len() as u64;
            self.send(id, data.into());
            if self.attempt.done == total(vectors) {
                return Ok(self.attempt.done);
            }
            self.block(fd)
        };
        match stop {
            Stop::Error(_) if self.attempt.done > 0 => Ok(self.attempt.done),
            stop => Err(stop),
        }
    }

    pub(super) fn socket(&self, fd: u64) -> Result<StreamId, Errno> {
        match *self.target(fd)? {
            Target::Stream(id) if id >= StreamId::FIRST_CONNECTION => Ok(id),
            Target::Listener(_) => Err(Errno::Notconn),
            Target::Stream(_) | Target::File { .. } | Target::Directory { .. } => {
                Err(Errno::Notsock)
            }
        }
    }

    pub(super) fn accept(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        flags: u64,
        fd_at: u64,
    ) -> Result<(), Stop> {
        let Target::Listener(index) = *self.target(fd)? else { return Err(Errno::Notsock.into()) };
        memory.check(fd_at, 4)?;
        let new = self.free_descriptor()?;
        let backlog = self.backlogs[index as usize].as_mut();
        let Some(id) = backlog.and_then(VecDeque::pop_front) else { return Err(self.block(fd)) };
        self.descriptors[new] = Some(Descriptor::new(Target::Stream(id), flags as u16));
        self.last_input_at = Some(self.calls);
        Ok(memory.write_u32(fd_at, new as u64)?)
    }

    pub(super) fn sock_recv(
        &mut self,
        memory: &mut Memory<'_>,
        args: [u64; 9],
    ) -> Result<(), Stop> {
        let [fd, vectors_at, count, flags, size_at, flags_at, ..] = args;
        let (id, vectors) = (self.socket(fd)?, memory.vectors(vectors_at, count)?);
        let size = self.read_stream(memory, fd, id, &vectors, flags)?;
        memory.write_u32(size_at, size)?;
        Ok(memory.write(flags_at, &[0, 0])?)
    }

    pub(super) fn shutdown(&mut self, fd: u64, how: u64) -> Result<(), Errno> {
        let id = self.socket(fd)?;
        if !(1..=SHUT_READ | SHUT_WRITE).contains(&how) {
            return Err(Errno::Inval);
        }
        let stream = self.stream(id);
        if how & SHUT_READ != 0 {
            stream.end(Tail::Ended);
        }
        if how & SHUT_WRITE != 0 && !mem::replace(&mut stream.is_shut, true) {
            self.emit(Outbound::End(id));
        }
        Ok(())
    }
}
