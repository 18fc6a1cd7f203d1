//! The send queue of one peer, bounded in bytes.
//!
//! Lane 0 messages and datagrams go out with the next write. So do other messages, while they fit in
//! one slice. The rest waits in the [`Backlog`], of which each write takes only a slice.
//! Without a session nothing is queued: the message is lost, as the engine expects.

use std::sync::{Mutex, MutexGuard};

use serde::Serialize;
use synod_engine::GroupId;
use synod_io::sync::lock;
use tokio::sync::Notify;

use super::backlog::{Backlog, cost_bytes};
use super::lane::FrameLane;
use super::version::PeerVersion;
use super::{NO_GROUP, SLICE_BYTES, kind};

/// The outbox of one peer.
pub(crate) struct Outbox {
    contents: Mutex<Contents>,
    wake: Notify,
    /// The session ended, or another began.
    changed: Notify,
    max_bytes: usize,
}

#[derive(Default)]
struct Contents {
    session: Option<Session>,
    /// The frames of the next write.
    next: FrameLane,
    backlog: Backlog,
    /// A buffer for encoding a message, whose length decides where it is queued.
    encoded: Vec<u8>,
    /// Bytes that the writer has taken and not yet written.
    writing: usize,
}

#[derive(Clone, Copy)]
struct Session {
    number: u64,
    version: PeerVersion,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sent {
    Queued {
        bytes: usize,
    },
    NoSession,
    /// There is no room; nothing was queued.
    Full,
    /// The message exceeds the size limit; nothing was queued.
    TooLong,
}

impl Outbox {
    pub(crate) fn new(max_bytes: usize) -> Self {
        let wake = Notify::new();
        let changed = Notify::new();
        Self { contents: Mutex::default(), wake, changed, max_bytes }
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        lock(&self.contents)
    }

    /// Queues the message of `group` that `write` appends, if `session` is the present one. The writer is
    /// woken by [`wake`](Self::wake) only.
    pub(crate) fn push(
        &self,
        session: u64,
        control: bool,
        group: GroupId,
        max_message_bytes: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Sent {
        let mut contents = self.lock();
        if !contents.is(session) {
            return Sent::NoSession;
        }
        let room_bytes = self.max_bytes.saturating_sub(contents.bytes());
        let Contents { next, backlog, encoded, .. } = &mut *contents;

        encoded.clear();
        write(encoded);
        if encoded.len() > max_message_bytes {
            *encoded = Vec::new();
            return Sent::TooLong;
        }
        if cost_bytes(encoded) > room_bytes {
            return Sent::Full;
        }

        // A lane is ordered, so even a small message must not overtake its own group's backlog.
        if control || (next.bytes() + encoded.len() <= SLICE_BYTES && !backlog.contains(group)) {
            next.push(group, max_message_bytes, encoded);
        } else {
            backlog.push(group, encoded);
        }
        Sent::Queued { bytes: encoded.len() }
    }

    /// The group with the largest backlog.
    pub(crate) fn group_to_reset(&self) -> Option<GroupId> {
        self.lock().backlog.largest()
    }

    /// Discards the backlog of `group`, and queues a reset after the group's remaining messages.
    pub(crate) fn reset(&self, session: u64, group: GroupId) {
        let mut contents = self.lock();
        if contents.is(session) {
            contents.backlog.discard(group);
            contents.next.push_frame(kind::RESET, group.0, |_| {});
            drop(contents);
            self.wake();
        }
    }

    /// Queues a keepalive if the queue is empty.
    pub(crate) fn beat(&self, session: u64) {
        let mut contents = self.lock();
        if contents.bytes() == 0 && contents.is(session) {
            contents.next.beat();
            drop(contents);
            self.wake();
        }
    }

    /// Queues a frame about the link itself, in whichever session that is; false without one.
    pub(crate) fn push_control(&self, kind: u8, body: &impl Serialize) -> bool {
        let mut contents = self.lock();
        if contents.session.is_none() {
            return false;
        }
        contents.next.push_frame(kind, NO_GROUP, |out| synod_codec::encode(body, out));
        drop(contents);
        self.wake();
        true
    }

    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Begins session `number`, which speaks `version`; returns the one that it replaces, whose messages
    /// are gone.
    pub(crate) fn open(&self, number: u64, version: PeerVersion) -> Option<u64> {
        let session = Some(Session { number, version });
        let replaced =
            std::mem::replace(&mut *self.lock(), Contents { session, ..Contents::default() });
        self.changed.notify_waiters();
        self.wake.notify_one();
        replaced.session.map(|session| session.number)
    }

    /// Closes `session` if it is the current one, and discards its queued messages.
    pub(crate) fn close(&self, session: u64) -> bool {
        let mut contents = self.lock();
        if !contents.is(session) {
            return false;
        }
        *contents = Contents::default();
        drop(contents);
        self.changed.notify_waiters();
        self.wake.notify_one();
        true
    }

    /// Ends the present session, if there is one.
    pub(crate) fn close_any(&self) -> Option<u64> {
        let Session { number, .. } = self.lock().session?;
        self.close(number).then_some(number)
    }

    /// Waits until `session` is no longer the present one.
    pub(crate) async fn ended(&self, session: u64) {
        loop {
            let changed = self.changed.notified();
            if !self.lock().is(session) {
                return;
            }
            changed.await;
        }
    }

    /// Waits until no session is open.
    pub(crate) async fn closed(&self) {
        loop {
            let changed = self.changed.notified();
            if self.lock().session.is_none() {
                return;
            }
            changed.await;
        }
    }

    /// The present session.
    pub(crate) fn session(&self) -> Option<u64> {
        self.lock().session.map(|session| session.number)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.version().is_some()
    }

    /// The version that the present session speaks.
    pub(crate) fn version(&self) -> Option<PeerVersion> {
        self.lock().session.map(|session| session.version)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().bytes() == 0
    }

    /// Replaces `frames`, which have been written, by the next ones of `session`. Waits until there
    /// are some; false if the session ended.
    pub(crate) async fn take(
        &self,
        session: u64,
        max_message_bytes: usize,
        frames: &mut Vec<u8>,
    ) -> bool {
        frames.clear();
        loop {
            {
                let mut contents = self.lock();
                if !contents.is(session) {
                    return false;
                }
                let Contents { next, backlog, writing, .. } = &mut *contents;
                backlog.take_slice(max_message_bytes, next);
                next.swap(frames);
                *writing = frames.len();
            }
            if !frames.is_empty() {
                return true;
            }
            self.wake.notified().await;
        }
    }
}

impl Contents {
    fn is(&self, session: u64) -> bool {
        self.session.is_some_and(|now| now.number == session)
    }

    fn bytes(&self) -> usize {
        self.writing + self.next.bytes() + self.backlog.bytes()
    }
}

#[cfg(test)]
mod tests {
    use synod_codec::frame;

    use super::*;
    use crate::transport::{lane, pieces::Unfinished};

    const VERSION: PeerVersion = PeerVersion::OLDEST;

    /// A message that takes so many bytes with its frame.
    fn push(outbox: &Outbox, session: u64, control: bool, bytes: usize) -> Sent {
        let payload = vec![7; bytes - frame::OVERHEAD_BYTES];
        outbox.push(session, control, GroupId(1), 50, |out| out.extend(payload))
    }

    fn queued(bytes: usize) -> Sent {
        Sent::Queued { bytes: bytes - frame::OVERHEAD_BYTES }
    }

    /// The lengths of the messages, in the order of their arrival. Group 1 has begun to send bulk
    /// data when it queues a heartbeat, and the other groups queue entries.
    async fn arrivals() -> Vec<usize> {
        const MAX: usize = 1 << 20;
        let outbox = Outbox::new(4 * MAX);
        outbox.open(1, VERSION);
        let push = |control, group, bytes| {
            outbox.push(1, control, GroupId(group), MAX, |out| out.resize(bytes, 7));
        };
        for bytes in [900_000, 800_000, 700_000, 30] {
            push(false, 1, bytes);
        }
        let mut frames = Vec::new();
        assert!(outbox.take(1, MAX, &mut frames).await);
        push(true, 1, 10);
        push(false, 2, 100_000);
        push(false, 3, 20);

        let mut unfinished = Unfinished::default();
        let mut lengths = Vec::new();
        loop {
            let mut buffer = frames[..].into();
            while let Some(frame) = frame::read(&mut buffer, MAX).unwrap() {
                if frame.kind == kind::PIECE {
                    let joined = unfinished.join(GroupId(frame.group), &frame.payload, MAX);
                    lengths.extend(joined.unwrap().map(|message| message.len()));
                } else {
                    lengths.extend(lane::split(frame.payload).map(|split| split.unwrap().1.len()));
                }
            }
            if lengths.len() == 7 {
                assert_eq!(outbox.lock().backlog.bytes(), 0);
                return lengths;
            }
            assert!(outbox.take(1, MAX, &mut frames).await);
        }
    }

    #[tokio::test]
    async fn bulk_data_delays_only_the_later_entries_of_its_own_group() {
        assert_eq!(arrivals().await, [10, 20, 100_000, 900_000, 800_000, 700_000, 30]);
    }

    #[test]
    fn the_queue_and_each_message_are_bounded() {
        let outbox = Outbox::new(100);
        assert_eq!(push(&outbox, 1, false, 20), Sent::NoSession);
        outbox.open(1, VERSION);
        assert_eq!(push(&outbox, 1, false, 69), Sent::TooLong);
        assert!(outbox.is_empty(), "nothing of it stays");
        assert_eq!(push(&outbox, 1, false, 60), queued(60));
        // The queued message has taken 8 more bytes for its prefix.
        assert_eq!(push(&outbox, 1, true, 33), Sent::Full);
        assert_eq!(push(&outbox, 1, true, 32), queued(32));
        assert_eq!(push(&outbox, 1, true, 18), Sent::Full);
    }

    #[tokio::test]
    async fn bytes_count_as_queued_until_they_are_written() {
        let outbox = Outbox::new(100);
        outbox.open(1, VERSION);
        let mut frames = Vec::new();
        assert_eq!(push(&outbox, 1, false, 60), queued(60));
        assert!(outbox.take(1, 50, &mut frames).await);
        assert_eq!(push(&outbox, 1, false, 33), Sent::Full);
        assert_eq!(push(&outbox, 1, false, 32), queued(32));
        assert!(outbox.take(1, 50, &mut frames).await);
        assert_eq!(frames.len(), 40);
        assert_eq!(push(&outbox, 1, false, 60), queued(60));
    }

    #[tokio::test]
    async fn a_session_that_ends_takes_its_messages_and_its_writer_along() {
        let outbox = Outbox::new(100);
        outbox.open(1, VERSION);
        assert_eq!(push(&outbox, 1, false, 20), queued(20));
        assert_eq!(outbox.open(2, VERSION), Some(1));
        outbox.ended(1).await;
        assert!(outbox.is_empty());
        assert!(!outbox.take(1, 50, &mut Vec::new()).await);
        assert_eq!(push(&outbox, 1, false, 20), Sent::NoSession, "it was meant for the old one");
        assert_eq!(push(&outbox, 2, false, 20), queued(20));
        assert!(!outbox.close(1), "an old end does not end the new session");
        let ends = async {
            tokio::task::yield_now().await;
            assert!(outbox.close(2));
        };
        tokio::join!(outbox.ended(2), ends);
    }
}
