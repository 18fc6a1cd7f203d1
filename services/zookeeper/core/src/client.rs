//! A client's side of a session, without I/O: it numbers requests, matches answers, and restores its
//! logins and watches on each new connection.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use crate::jute::Reader;
use crate::response::{EVENT_XID, result_of};
use crate::{Error, Event, EventKind, Handshake, Op, Request, Response, WatchLists, Welcome};

pub(crate) const PING_XID: i32 = -2;
const AUTH_XID: i32 = -4;
const SET_WATCHES_XID: i32 = -8;

/// The positions in [`WatchLists`].
const DATA: usize = 0;
const EXISTS: usize = 1;
const CHILDREN: usize = 2;
const PERSISTENT: usize = 3;
const RECURSIVE: usize = 4;

/// A session. `T` identifies a request for the caller.
#[derive(Debug)]
pub struct Client<T> {
    handshake: Handshake,
    logins: Vec<(String, Vec<u8>)>,
    last_xid: i32,
    pending: VecDeque<Pending<T>>,
    watches: [BTreeSet<String>; 5],
}

#[derive(Debug)]
struct Pending<T> {
    xid: i32,
    op: Op,
    /// The list and the path of the watch that the request sets.
    watch: Option<(usize, String)>,
    tag: T,
}

#[derive(Debug)]
pub enum Received<T> {
    /// The answer to a request, with the server's zxid.
    Answer(T, i64, Result<Response, Error>),
    /// A watch has fired.
    Event(Event),
    /// The answer to a ping, a login or the restored watches.
    Other,
}

impl<T> Client<T> {
    /// Creates a client that asks for a new session. `logins` are schemes with their secrets.
    pub fn new(timeout_ms: i32, logins: Vec<(String, Vec<u8>)>) -> Self {
        let handshake = Handshake { timeout_ms, read_only: Some(false), ..Handshake::default() };
        let (pending, watches) = Default::default();
        Self { handshake, logins, last_xid: 0, pending, watches }
    }

    /// The handshake for the next connection. It has the session's id and timeout.
    pub fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    /// Takes the answer to the handshake, and appends the requests that must come first.
    ///
    /// # Errors
    /// [`Error::SessionExpired`], after which the client is useless, or [`Error::Marshalling`].
    pub fn open(&mut self, frame: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        let Welcome { timeout_ms, session, password, .. } = Welcome::read(frame)?;
        // Another id would mean that the server has replaced the session.
        if timeout_ms <= 0 || ![0, session].contains(&self.handshake.session) {
            return Err(Error::SessionExpired);
        }
        self.handshake = Handshake { timeout_ms, session, password, ..self.handshake };

        for (scheme, secret) in &self.logins {
            Request::Auth { scheme, secret }.write(AUTH_XID, out);
        }
        if self.watches.iter().any(|paths| !paths.is_empty()) {
            let lists: WatchLists<'_> =
                self.watches.each_ref().map(|paths| paths.iter().map(String::as_str).collect());
            Request::SetWatches { last_zxid: self.handshake.last_zxid, lists: Box::new(lists) }
                .write(SET_WATCHES_XID, out);
        }
        Ok(())
    }

    /// Appends a request.
    pub fn send(&mut self, request: &Request<'_>, tag: T, out: &mut Vec<u8>) {
        let watch = match *request {
            Request::Exists { path, watch: true } | Request::GetData { path, watch: true } => {
                Some((DATA, path))
            }
            Request::GetChildren { path, watch: true, .. } => Some((CHILDREN, path)),
            Request::AddWatch { path, mode: 0 } => Some((PERSISTENT, path)),
            Request::AddWatch { path, .. } => Some((RECURSIVE, path)),
            _ => None,
        };
        let watch = watch.map(|(list, path)| (list, path.into()));

        // Negative numbers are reserved.
        self.last_xid = self.last_xid % i32::MAX + 1;
        request.write(self.last_xid, out);
        self.pending.push_back(Pending { xid: self.last_xid, op: request.op(), watch, tag });
    }

    /// Appends a ping, which keeps an idle session alive.
    pub fn ping(&self, out: &mut Vec<u8>) {
        Request::Ping.write(PING_XID, out);
    }

    /// Takes a frame that follows the answer to the handshake.
    ///
    /// # Errors
    /// The failure of a login or of the restored watches; [`Error::RuntimeInconsistency`] if the answer
    /// is not that of the oldest request; [`Error::Marshalling`].
    pub fn receive(&mut self, frame: &[u8]) -> Result<Received<T>, Error> {
        let input = &mut Reader(frame);
        let (xid, zxid, result) = (input.int()?, input.long()?, result_of(input.int()?));
        match xid {
            EVENT_XID => return Event::read(input).map(|event| self.fired(event)),
            PING_XID | AUTH_XID | SET_WATCHES_XID => return result.map(|()| Received::Other),
            _ => {}
        }

        let pending = self.pending.pop_front_if(|pending| pending.xid == xid);
        let Pending { op, watch, tag, .. } = pending.ok_or(Error::RuntimeInconsistency)?;
        self.handshake.last_zxid = self.handshake.last_zxid.max(zxid);
        match (watch, result) {
            (Some((list, path)), Ok(())) => {
                self.watches[list].insert(path);
            }
            (Some((_, path)), Err(Error::NoNode)) if op == Op::Exists => {
                self.watches[EXISTS].insert(path);
            }
            _ => {}
        }
        Ok(Received::Answer(tag, zxid, result.and_then(|()| Response::read(op, input))))
    }

    fn fired(&mut self, event: Event) -> Received<T> {
        let ended: &[usize] = match event.kind {
            EventKind::Created | EventKind::DataChanged => &[DATA, EXISTS],
            EventKind::ChildrenChanged => &[CHILDREN],
            EventKind::Deleted => &[DATA, EXISTS, CHILDREN],
        };
        for list in ended {
            self.watches[*list].remove(&event.path);
        }
        Received::Event(event)
    }

    /// Takes the requests that a lost connection has left unanswered. They may have taken effect.
    pub fn abandon(&mut self) -> impl Iterator<Item = T> {
        self.pending.drain(..).map(|pending| pending.tag)
    }
}
