//! Seals and opens the datagrams of one process.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use std::{fmt, mem};

use synod_error::ErrorMessage;
use synod_io::clock;
use synod_tls::{PlainAccess, Source};

use crate::file::{KeyFile, RELOAD_INTERVAL};
use crate::keys::Keys;
use crate::mismatch::{Cause, Mismatch, Mismatches, Refusal, is_due, read_refusal};
use crate::senders::Senders;
use crate::session::{Challenged, Incoming, Outgoing};
use crate::window::Window;
use crate::wire::{Cipher, Header, Kind, OVERHEAD_BYTES, SessionId, Token};

/// Minimum time between two challenges of one session.
const CHALLENGE_INTERVAL: Duration = Duration::from_millis(20);
/// Interval at which old sessions and challenges are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);
/// A session is forgotten after this long without traffic. A beacon must expire earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum difference between the time in a beacon and the receiver's clock.
const MAX_SKEW_US: u64 = 30_000_000;
/// Maximum number of open challenges, of datagrams that wait for them, and of replies not yet taken.
const MAX_WAITING: usize = 1_024;
/// Number of destinations beyond which no new address is challenged.
const MAX_DESTINATIONS: usize = 65_536;

/// Checks an address at which a member of a group is to listen.
/// Fails if other machines reach the address, and there is neither a key nor the setting `insecure`.
pub fn check_listen(key: Option<&KeyFile>, address: SocketAddr) -> Result<(), ErrorMessage> {
    if key.is_some() {
        return Ok(());
    }
    let safe_way = "make a key with `synod key create` and give it to each process as --key-file";
    PlainAccess::current().check_listen(address, safe_way)
}

/// Seals and opens the datagrams of one process. Without a key, datagrams pass unchanged.
///
/// All sockets of a process that speak one protocol must share one guard, because the answer to a
/// challenge may arrive at any of them.
pub struct Guard {
    protocol: &'static str,
    /// The file, and its keys at the last check.
    keys: Option<(KeyFile, Keys)>,
    is_silent: bool,
    started_at: Instant,
    pub(crate) started_us: u64,
    reloaded_at: Option<Instant>,
    swept_at: Option<Instant>,
    outgoing: HashMap<SocketAddr, Outgoing>,
    incoming: HashMap<SessionId, Incoming>,
    challenged: HashMap<SessionId, Challenged>,
    /// Authentic datagrams of challenged sessions, with their sources.
    waiting: VecDeque<(Header, SocketAddr, Vec<u8>)>,
    replies: VecDeque<(SocketAddr, Vec<u8>)>,
    mismatches: Mismatches,
    senders: Senders,
    /// The buffer for the datagram that is being opened.
    plain: Vec<u8>,
}

impl Guard {
    /// A guard for `protocol`, such as `"gossip"`. Datagrams of one protocol are not valid in another.
    pub fn new(key: Option<KeyFile>, protocol: &'static str) -> Self {
        let now = Instant::now();
        Self {
            protocol,
            keys: key.map(|file| (file.clone(), file.keys(now))),
            is_silent: false,
            started_at: now,
            started_us: clock::now_us(),
            reloaded_at: None,
            swept_at: None,
            outgoing: HashMap::new(),
            incoming: HashMap::new(),
            challenged: HashMap::new(),
            waiting: VecDeque::new(),
            replies: VecDeque::new(),
            mismatches: Mismatches::default(),
            senders: Senders::new(PlainAccess::current()),
            plain: Vec::new(),
        }
    }

    /// Makes this the guard of a receiver that cannot send. It has no replies, and relies on
    /// [beacons](Self::beacon).
    pub fn silent(self) -> Self {
        Self { is_silent: true, ..self }
    }

    /// The bytes that [`seal`](Self::seal) adds: [`OVERHEAD_BYTES`], or 0 without a key.
    pub fn overhead(&self) -> usize {
        if self.keys.is_some() { OVERHEAD_BYTES } else { 0 }
    }

    /// Appends the datagram that carries `plain` to `out`. The result is valid only for `to`, and only once.
    pub fn seal(&mut self, to: SocketAddr, plain: &[u8], out: &mut Vec<u8>, now: Instant) {
        self.maintain(now);
        self.seal_as(Kind::Data, to, plain, out, now);
    }

    /// A datagram that lets silent receivers at `to` accept what is sealed after it. Send one at the
    /// start, and several per second for those that lose it or start late. `None` without a key.
    pub fn beacon(&mut self, to: SocketAddr, now: Instant) -> Option<Vec<u8>> {
        self.keys.as_ref()?;
        self.maintain(now);
        let mut out = Vec::new();
        self.seal_as(Kind::Beacon, to, &clock::now_us().to_le_bytes(), &mut out, now);
        Some(out)
    }

    /// Whether datagrams from `source` may be [opened](Self::open). Without a key, those of a
    /// stranger and sealed ones may not: the guard logs that, and notifies the sender. `own` is the
    /// receiver's unicast address, and `datagram` the first of a batch.
    pub fn admits(
        &mut self,
        own: SocketAddr,
        source: SocketAddr,
        datagram: &[u8],
        now: Instant,
    ) -> bool {
        if self.keys.is_some() {
            return true;
        }
        if read_refusal(datagram) == Some(Refusal::Stranger) {
            self.mismatches.record(source, Cause::StrangerHere, now);
            return false;
        }
        let Some(stranger) = self.senders.stranger(own, source, now) else {
            // The first byte of a frame's length can equal that of a sealed datagram.
            return has_frame_length(datagram) || !self.explain(source, datagram, now);
        };
        // A member that has exited just after its first datagram deserves no warning.
        if stranger != Source::Unknown || !self.senders.are_reported(own, now) {
            self.refuse(source, datagram, Cause::StrangerThere(stranger), now);
        }
        false
    }

    /// Handles a received datagram. Calls `deliver` with the source and contents of each datagram
    /// that is now known to be authentic and new: usually this one, but possibly none or several.
    ///
    /// Afterwards, send what [`take_reply`](Self::take_reply) returns.
    pub fn open(
        &mut self,
        source: SocketAddr,
        datagram: &[u8],
        now: Instant,
        mut deliver: impl FnMut(SocketAddr, &[u8]),
    ) {
        if self.keys.is_none() {
            return deliver(source, datagram);
        }
        self.maintain(now);
        let Some(header) = self.decrypt(source, datagram, now) else { return };

        let plain = mem::take(&mut self.plain);
        let first_counter = match header.kind {
            Kind::Data => {
                if self.admit(header, source, &plain, now) {
                    deliver(source, &plain);
                }
                None
            }
            Kind::Challenge => {
                self.answer(source, &plain, now);
                None
            }
            Kind::Answer => self.check_answer(header, &plain),
            Kind::Beacon => self.check_beacon(header, source, &plain, now),
        };
        self.plain = plain;

        if let Some(first_counter) = first_counter {
            self.establish(header.session, first_counter, now, &mut deliver);
        }
    }

    /// The next datagram that the guard itself wants to send, with its destination. It is already
    /// sealed, and may be lost. Send it from a socket that can receive unicast.
    pub fn take_reply(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        self.replies.pop_front()
    }

    /// Whether a datagram shows that this process lacks a key. If so, logs that and notifies the
    /// sender.
    pub(crate) fn explain(&mut self, source: SocketAddr, datagram: &[u8], now: Instant) -> bool {
        let needs_key =
            Header::read(datagram).is_some() || read_refusal(datagram) == Some(Refusal::HasKey);
        if self.keys.is_some() || !needs_key {
            return false;
        }
        self.refuse(source, datagram, Cause::NoKeyHere, now);
        true
    }

    /// The last mismatch of keys, for the message of a command that found no peers. Mismatches are
    /// also logged as warnings.
    pub fn mismatch(&self) -> Option<Mismatch> {
        self.mismatches.last
    }

    fn seal_as(
        &mut self,
        kind: Kind,
        to: SocketAddr,
        plain: &[u8],
        out: &mut Vec<u8>,
        now: Instant,
    ) {
        let Some((_, keys)) = &self.keys else { return out.extend_from_slice(plain) };
        let session = self.outgoing.entry(to).or_insert_with(|| Outgoing::new(now));
        let (header, cipher) = session.advance(kind, &keys.active, self.protocol, now);
        cipher.seal(header, plain, out);
    }

    /// Authenticates a datagram and puts its contents into `self.plain`, or reports the mismatch.
    fn decrypt(&mut self, source: SocketAddr, datagram: &[u8], now: Instant) -> Option<Header> {
        let Some(header) = Header::read(datagram) else {
            let has_key = read_refusal(datagram) == Some(Refusal::HasKey);
            let cause = if has_key { Cause::OtherKey } else { Cause::NoKeyThere };
            self.refuse(source, datagram, cause, now);
            return None;
        };
        let known = self.incoming.get_mut(&header.session).map(|session| &mut session.cipher);
        if let Some(Some(cipher)) = &known
            && cipher.open(header, datagram, &mut self.plain)
        {
            return Some(header);
        }

        // The session is new, or its sender has moved on to another key of the file.
        let keys = self.keys.iter().flat_map(|(_, keys)| keys.all());
        let mut ciphers = keys.map(|(_, key)| Cipher::new(&key, self.protocol, &header.session));
        let Some(cipher) = ciphers.find(|cipher| cipher.open(header, datagram, &mut self.plain))
        else {
            drop(ciphers);
            self.refuse(source, datagram, Cause::OtherKey, now);
            return None;
        };
        if let Some(known) = known {
            *known = Some(cipher);
        }
        Some(header)
    }

    /// Whether authentic data may be delivered now. Data of an unknown session waits for a challenge.
    fn admit(&mut self, header: Header, source: SocketAddr, plain: &[u8], now: Instant) -> bool {
        if let Some(session) = self.incoming.get_mut(&header.session) {
            let is_new = session.window.accept(header.counter);
            if is_new {
                session.used_at = now;
            }
            return is_new;
        }
        if !self.is_silent {
            push_bounded(&mut self.waiting, (header, source, plain.to_vec()));
            self.challenge(header.session, source, now);
        }
        false
    }

    fn challenge(&mut self, session: SessionId, source: SocketAddr, now: Instant) {
        // A recording can arrive from any number of forged addresses.
        if self.outgoing.len() >= MAX_DESTINATIONS && !self.outgoing.contains_key(&source) {
            return;
        }
        // Recordings of many sessions must not lock out a live one, so the oldest challenge gives way.
        if self.challenged.len() >= MAX_WAITING && !self.challenged.contains_key(&session) {
            let oldest = self.challenged.iter().min_by_key(|(_, open)| open.created_at);
            let oldest = *oldest.expect("the table is full").0;
            self.challenged.remove(&oldest);
        }
        let open = self.challenged.entry(session).or_insert_with(|| Challenged::new(now));
        if !is_due(&mut open.sent_at, CHALLENGE_INTERVAL, now) {
            return;
        }
        let age_ms = u32::try_from((now - self.started_at).as_millis()).unwrap_or(u32::MAX);
        let plain = [&session[..], &open.token, &age_ms.to_le_bytes()].concat();
        let mut out = Vec::new();
        self.seal_as(Kind::Challenge, source, &plain, &mut out, now);
        push_bounded(&mut self.replies, (source, out));
    }

    /// Answers a challenge. A recorded one is answered too, but nobody waits for its token.
    fn answer(&mut self, source: SocketAddr, challenge: &[u8], now: Instant) -> Option<()> {
        let (id, rest): (&SessionId, _) = challenge.split_first_chunk()?;
        let (token, rest): (&Token, _) = rest.split_first_chunk()?;
        let age = Duration::from_millis(u32::from_le_bytes(*rest.first_chunk()?).into());
        let (&destination, session) =
            self.outgoing.iter().find(|(_, session)| session.id == *id)?;

        // Older datagrams may have been delivered to an earlier run of the receiver.
        let plain = [&token[..], &session.first_counter_within(age, now).to_le_bytes()].concat();
        let mut out = Vec::new();
        self.seal_as(Kind::Answer, destination, &plain, &mut out, now);

        // A unicast session is vouched for only at its destination. Otherwise a datagram for one
        // member could be replayed to another.
        let to = if destination.ip().is_multicast() { source } else { destination };
        push_bounded(&mut self.replies, (to, out));
        Some(())
    }

    /// The first counter to accept, if this is the answer to an open challenge.
    fn check_answer(&self, header: Header, answer: &[u8]) -> Option<u32> {
        let (token, rest): (&Token, _) = answer.split_first_chunk()?;
        self.challenged.get(&header.session).filter(|open| open.token == *token)?;
        Some(u32::from_le_bytes(*rest.first_chunk()?))
    }

    /// The first counter to accept, if this beacon is recent and a silent receiver needs it.
    fn check_beacon(
        &mut self,
        header: Header,
        source: SocketAddr,
        beacon: &[u8],
        now: Instant,
    ) -> Option<u32> {
        if !self.is_silent || self.incoming.contains_key(&header.session) {
            return None;
        }
        let sent_us = u64::from_le_bytes(*beacon.first_chunk()?);
        if sent_us.abs_diff(clock::now_us()) > MAX_SKEW_US {
            self.mismatches.record(source, Cause::Clock, now);
            return None;
        }

        // An earlier run of this receiver may have accepted an older beacon. If the clock was ahead at
        // the start and has been corrected, the time since the start gives the earlier date.
        let running_us = self.started_at.elapsed().as_micros() as u64;
        let started_us = self.started_us.min(clock::now_us().saturating_sub(running_us));
        (sent_us >= started_us).then_some(header.counter)
    }

    /// Accepts a session from `first_counter` on, and delivers the datagrams that waited for it.
    fn establish(
        &mut self,
        session: SessionId,
        first_counter: u32,
        now: Instant,
        deliver: &mut dyn FnMut(SocketAddr, &[u8]),
    ) {
        self.challenged.remove(&session);
        let mut window = Window::starting_at(first_counter);
        self.waiting.retain(|(header, source, plain)| {
            if header.session == session && window.accept(header.counter) {
                deliver(*source, plain);
            }
            header.session != session
        });
        let earlier =
            self.incoming.insert(session, Incoming { cipher: None, window, used_at: now });
        assert!(earlier.is_none(), "a second window would accept duplicates");
    }

    fn refuse(&mut self, source: SocketAddr, datagram: &[u8], cause: Cause, now: Instant) {
        self.mismatches.record(source, cause, now);
        let refusal = match cause {
            Cause::StrangerThere(_) => Refusal::Stranger,
            _ if self.keys.is_some() => Refusal::HasKey,
            _ => Refusal::HasNoKey,
        };
        if !self.is_silent
            && let Some(refusal) = self.mismatches.refuse(datagram, refusal, now)
        {
            push_bounded(&mut self.replies, (source, refusal));
        }
    }

    /// Follows the key file, and forgets what is old.
    fn maintain(&mut self, now: Instant) {
        let Some((file, keys)) = &mut self.keys else { return };
        if !is_due(&mut self.reloaded_at, RELOAD_INTERVAL / 10, now) {
            return;
        }
        let current = file.keys(now);
        if current != *keys {
            // Sessions and their counters continue, so a rotation loses no datagram.
            *keys = current;
            self.outgoing.values_mut().for_each(|session| session.cipher = None);
            self.incoming.values_mut().for_each(|session| session.cipher = None);
        }

        if is_due(&mut self.swept_at, SWEEP_INTERVAL, now) {
            self.outgoing.retain(|_, session| now < session.used_at + IDLE_TIMEOUT);
            self.incoming.retain(|_, session| now < session.used_at + IDLE_TIMEOUT);
            self.incoming.values_mut().for_each(|session| session.window.age());
            self.challenged.retain(|_, open| now < open.created_at + SWEEP_INTERVAL);
            self.waiting.retain(|(header, ..)| self.challenged.contains_key(&header.session));
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard").field("protocol", &self.protocol).finish_non_exhaustive()
    }
}

/// Whether a datagram begins with its own length, as the frames of all protocols do.
fn has_frame_length(datagram: &[u8]) -> bool {
    datagram
        .split_first_chunk()
        .is_some_and(|(length, rest)| u32::from_le_bytes(*length) as usize == rest.len())
}

/// Appends to a queue, and drops the oldest item if it is full.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == MAX_WAITING {
        queue.pop_front();
    }
    queue.push_back(item);
}
