//! The core's end of the link to one peer: queues messages, and wakes the connection's writer.
//!
//! [`crate::core::deferral`] decides when the writer is woken. Next: `transport/outbox.rs`, and
//! `transport/session.rs`, which writes to the socket and fills the inbox at the other end.

use std::sync::Arc;

use synod_engine::{Blob, Class, GroupId, Incarnation, Instant, Message, SmallSet};

use crate::core::deferral::{Deferral, Queued};
use crate::transport::outbox::{Outbox, Sent};
use crate::transport::session::is_control;

/// The properties of a message that decide how it travels.
#[derive(Clone, Copy)]
pub(crate) struct Delivery {
    pub(crate) class: Class,
    pub(crate) attachment: Option<Blob>,
    is_deferrable: bool,
}

impl Delivery {
    pub(crate) fn of(message: &impl Message) -> Self {
        Self {
            class: message.class(),
            attachment: message.attachment(),
            is_deferrable: message.is_deferrable(),
        }
    }
}

pub(crate) struct Link {
    pub(crate) outbox: Arc<Outbox>,
    /// The session that the engines know to be open. Their messages are sent in it or dropped,
    /// since the connection may already have a newer one.
    pub(crate) session: Option<Session>,
    /// Whether a dial task was started for this peer.
    pub(crate) is_dialled: bool,
    /// Groups that wait for the peer's reset. Their messages are dropped.
    pub(crate) resetting: SmallSet<GroupId>,
    pub(crate) deferral: Deferral,
    /// The number and the urgency of the messages that were queued since the last `wake`.
    queued_count: u64,
    queued: Queued,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Session {
    pub(crate) number: u64,
    pub(crate) incarnation: Incarnation,
}

impl Link {
    pub(crate) fn new(outbox: Arc<Outbox>) -> Self {
        Self {
            outbox,
            session: None,
            is_dialled: false,
            resetting: SmallSet::new(),
            deferral: Deferral::new(),
            queued_count: 0,
            queued: Queued::Nothing,
        }
    }

    /// Ends `session` for `group` alone.
    pub(crate) fn reset(&mut self, session: u64, group: GroupId) {
        // Each side sends one reset. If both begin at once, each reset answers the other.
        if self.resetting.insert(group) {
            self.outbox.reset(session, group);
        }
    }

    /// Queues the message of `group` that `write` appends, in the session that the engines know.
    pub(crate) fn push(
        &mut self,
        delivery: Delivery,
        group: GroupId,
        max: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Sent {
        let Some(session) = self.session else { return Sent::NoSession };
        if self.resetting.contains(&group) {
            return Sent::NoSession;
        }
        let sent = self.outbox.push(session.number, is_control(delivery.class), group, max, write);
        if matches!(sent, Sent::Queued { .. }) {
            let queued = if delivery.is_deferrable { Queued::Deferrable } else { Queued::Urgent };
            self.queued = self.queued.max(queued);
            self.queued_count += 1;
        }
        sent
    }

    /// Wakes the writer, unless all queued messages may wait. Returns the number of new messages.
    pub(crate) fn wake(&mut self, now: Instant) -> u64 {
        if self.deferral.must_write(now, std::mem::replace(&mut self.queued, Queued::Nothing)) {
            self.outbox.wake();
        }
        std::mem::take(&mut self.queued_count)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;
    use crate::transport::version::PeerVersion;

    const URGENT: Delivery =
        Delivery { class: Class::Ordered { lane: 0 }, attachment: None, is_deferrable: false };
    const DEFERRABLE: Delivery = Delivery { is_deferrable: true, ..URGENT };

    /// Queues a message for each of `deliveries` while the writer waits. Returns whether the writer
    /// was woken.
    fn wakes(link: &mut Link, now: Instant, deliveries: &[Delivery]) -> bool {
        let outbox = link.outbox.clone();
        let mut frames = Vec::new();
        let mut context = Context::from_waker(Waker::noop());
        while pin!(outbox.take(1, 10, &mut frames)).poll(&mut context).is_ready() {}

        let mut writer = pin!(outbox.take(1, 10, &mut frames));
        assert!(writer.as_mut().poll(&mut context).is_pending());
        for delivery in deliveries {
            link.push(*delivery, GroupId(1), 10, |out| out.push(7));
        }
        assert_eq!(link.wake(now), deliveries.len() as u64);
        writer.poll(&mut context).is_ready()
    }

    #[test]
    fn only_deferrable_messages_wait() {
        let mut link = Link::new(Arc::new(Outbox::new(1000)));
        link.outbox.open(1, PeerVersion::NEWEST);
        link.session = Some(Session { number: 1, incarnation: Incarnation(7) });
        let now = Instant::START;
        assert!((0..100).any(|_| !wakes(&mut link, now, &[DEFERRABLE])));
        assert!(wakes(&mut link, now, &[URGENT, DEFERRABLE]));
        assert!(wakes(&mut link, now, &[DEFERRABLE, URGENT]));

        assert!(!wakes(&mut link, now, &[DEFERRABLE, DEFERRABLE]));
        let deadline = link.deferral.deadline().expect("messages wait");
        assert!(wakes(&mut link, deadline, &[DEFERRABLE]));
    }

    #[test]
    fn messages_held_for_an_old_session_are_not_sent_in_the_next() {
        let outbox = Arc::new(Outbox::new(100));
        let mut link = Link::new(outbox.clone());
        let session = |number| Some(Session { number, incarnation: Incarnation(7) });
        let hello = |out: &mut Vec<u8>| out.extend_from_slice(b"hello");
        outbox.open(1, PeerVersion::NEWEST);
        assert_eq!(
            link.push(URGENT, GroupId(1), 10, hello),
            Sent::NoSession,
            "the engine was not notified of it"
        );
        link.session = session(1);
        assert_eq!(link.push(URGENT, GroupId(1), 10, hello), Sent::Queued { bytes: 5 });
        // The connection is replaced before the engine is notified.
        assert_eq!(outbox.open(2, PeerVersion::NEWEST), Some(1));
        assert_eq!(link.push(URGENT, GroupId(1), 10, hello), Sent::NoSession);
        assert!(outbox.is_empty());
        link.session = session(2);
        assert_eq!(link.push(URGENT, GroupId(1), 10, hello), Sent::Queued { bytes: 5 });
    }
}
