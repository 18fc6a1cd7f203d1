//! Finds the local user who has sent a datagram, for a process that has no key.
//!
//! The kernel is asked for the owner of the socket at the datagram's source address. Unlike a
//! connection, a datagram does not prove that address: a local program that forges it passes for
//! the socket's owner. Only a key prevents that.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use synod_io::socket::Transport;
use synod_tls::{PlainAccess, Source};

/// Systems other than Linux run a program for each question, so their answers are kept longer.
const SLOWDOWN: u32 = if cfg!(target_os = "linux") { 1 } else { 20 };
/// Time for which an owner is admitted without a new question.
const ADMITTED_FOR: Duration = Duration::from_millis(250).saturating_mul(SLOWDOWN);
/// Time for which a refusal is kept. It is short, because a member may restart on the same port.
const REFUSED_FOR: Duration = Duration::from_millis(20).saturating_mul(SLOWDOWN);
/// Time after the last question in which an owner may have closed the socket. A sender often exits
/// before its last datagrams are read.
const CLOSED_GRACE: Duration = Duration::from_secs(10);
/// Maximum number of senders that are remembered.
const MAX_SENDERS: usize = 4_096;

/// The kernel's recent answers, by source address.
pub(crate) struct Senders {
    access: PlainAccess,
    known: HashMap<SocketAddr, Sender>,
}

struct Sender {
    source: Source,
    /// The time at which the kernel named `source`.
    found_at: Instant,
    ask_at: Instant,
}

impl Senders {
    pub(crate) fn new(access: PlainAccess) -> Self {
        Self { access, known: HashMap::new() }
    }

    /// Returns the sender at `from` if it is a stranger. `own` is the receiver's unicast address.
    pub(crate) fn stranger(
        &mut self,
        own: SocketAddr,
        from: SocketAddr,
        now: Instant,
    ) -> Option<Source> {
        if self.access.is_insecure() {
            return None;
        }
        let source = self.source(from, now, || Source::between(Transport::Udp, own, from));
        (!self.access.is_owner(source)).then_some(source)
    }

    /// Whether the system names the owners of sockets at all. `own` is a socket of this process.
    pub(crate) fn are_reported(&mut self, own: SocketAddr, now: Instant) -> bool {
        self.stranger(own, own, now).is_none()
    }

    fn source(&mut self, from: SocketAddr, now: Instant, ask: impl FnOnce() -> Source) -> Source {
        let known = self.known.get(&from);
        if let Some(known) = known.filter(|known| now < known.ask_at) {
            return known.source;
        }

        let (source, found_at) = match (ask(), known) {
            (Source::Unknown, Some(known)) if now < known.found_at + CLOSED_GRACE => {
                (known.source, known.found_at)
            }
            (source, _) => (source, now),
        };
        // Forgetting a sender costs only another question.
        if self.known.len() >= MAX_SENDERS {
            self.known.clear();
        }
        let valid_for = if self.access.is_owner(source) { ADMITTED_FOR } else { REFUSED_FOR };
        self.known.insert(from, Sender { source, found_at, ask_at: now + valid_for });
        source
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: Source = Source::User(0);

    #[test]
    fn an_answer_outlasts_its_socket_but_not_a_new_owner() {
        let mut senders = Senders::new(PlainAccess::default());
        let from = SocketAddr::from(([127, 0, 0, 1], 1));
        let start = Instant::now();
        let mut source = |after, answer| senders.source(from, start + after, || answer);

        assert_eq!(source(Duration::ZERO, ROOT), ROOT);
        assert_eq!(source(ADMITTED_FOR / 2, Source::User(5555)), ROOT, "the kernel is not asked");
        assert_eq!(source(ADMITTED_FOR, Source::Unknown), ROOT);
        assert_eq!(source(CLOSED_GRACE, Source::Unknown), Source::Unknown);

        assert_eq!(source(CLOSED_GRACE + REFUSED_FOR, ROOT), ROOT);
        let later = CLOSED_GRACE + REFUSED_FOR + ADMITTED_FOR;
        assert_eq!(source(later, Source::User(5555)), Source::User(5555));
        assert_eq!(source(later + REFUSED_FOR, Source::Unknown), Source::User(5555));
    }

    #[test]
    fn many_senders_take_bounded_memory() {
        let mut senders = Senders::new(PlainAccess::default());
        for port in 0..10_000 {
            senders.source(([127, 0, 0, 1], port).into(), Instant::now(), || Source::Unknown);
            assert!(senders.known.len() <= MAX_SENDERS);
        }
    }
}
