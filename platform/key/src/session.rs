//! The two ends of a session.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::keys::Key;
use crate::window::Window;
use crate::wire::{Cipher, Header, Kind, SessionId, Token};

/// A session is replaced after this many datagrams, which keeps AES-GCM within its limit for
/// datagrams of up to 2 KiB (RFC 9001, appendix B.1.1).
const MAX_DATAGRAMS: u32 = 1 << 28;

/// Datagrams that waited longer than this for a challenge to be answered are dropped.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The precision with which a sender remembers when it used a counter.
const MARK_INTERVAL: Duration = Duration::from_millis(10);

/// The sending end.
pub(crate) struct Outgoing {
    pub(crate) id: SessionId,
    /// Derived from the active key when it is first needed.
    pub(crate) cipher: Option<Cipher>,
    pub(crate) used_at: Instant,
    next: u32,
    /// Counters of the last [`MAX_WAIT`], each with the time of its use.
    marks: VecDeque<(Instant, u32)>,
}

impl Outgoing {
    pub(crate) fn new(now: Instant) -> Self {
        let mut id = SessionId::default();
        synod_io::random::fill(&mut id);
        Self { id, cipher: None, used_at: now, next: 0, marks: VecDeque::new() }
    }

    /// Takes the next counter. Returns its header, and the cipher for it.
    pub(crate) fn advance(
        &mut self,
        kind: Kind,
        key: &Key,
        protocol: &str,
        now: Instant,
    ) -> (Header, &Cipher) {
        if self.next == MAX_DATAGRAMS {
            *self = Self::new(now);
        }
        if self.marks.back().is_none_or(|(at, _)| now >= *at + MARK_INTERVAL) {
            self.marks.pop_front_if(|(at, _)| now > *at + MAX_WAIT);
            self.marks.push_back((now, self.next));
        }
        let header = Header { kind, session: self.id, counter: self.next };
        self.next += 1;
        self.used_at = now;
        (header, self.cipher.get_or_insert_with(|| Cipher::new(key, protocol, &self.id)))
    }

    /// The first counter that is known to be younger than `age`.
    pub(crate) fn first_counter_within(&self, age: Duration, now: Instant) -> u32 {
        let is_young = |(at, _): &&(Instant, u32)| now.duration_since(*at) < age.min(MAX_WAIT);
        self.marks.iter().find(is_young).map_or(self.next, |(_, counter)| *counter)
    }
}

/// The receiving end of a session that is known to be live.
pub(crate) struct Incoming {
    /// The cipher that opened the last datagram.
    pub(crate) cipher: Option<Cipher>,
    pub(crate) window: Window,
    pub(crate) used_at: Instant,
}

/// The receiving end of a session that may be a recording.
pub(crate) struct Challenged {
    pub(crate) token: Token,
    pub(crate) created_at: Instant,
    pub(crate) sent_at: Option<Instant>,
}

impl Challenged {
    pub(crate) fn new(now: Instant) -> Self {
        let mut token = Token::default();
        synod_io::random::fill(&mut token);
        Self { token, created_at: now, sent_at: None }
    }
}
