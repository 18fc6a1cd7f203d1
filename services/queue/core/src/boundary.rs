//! The boundary of short attempt numbers, and its stored form.
//!
//! The log and the snapshots have no field for the boundary. They hold it in the last request of a
//! reserved client, which ends no attempt. Only this file knows that form.

use synod_consensus::Index;

use crate::{Command, Done, MAX_CLIENTS, Queues};

/// A number that no attempt has.
pub const NO_ATTEMPT: u64 = 0;
/// The client whose request number holds the boundary.
const RECORDER: u64 = u64::from_be_bytes(*b"boundary");
/// The low bits of that number, which count renewals.
const RENEWAL_BITS: u32 = 24;
/// Number of log entries after which the record is renewed, so that its client is not evicted.
const RENEWAL_ENTRIES: u64 = MAX_CLIENTS as u64 / 4;

/// The recorded limit up to which a worker may name an attempt by the state's own number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Boundary {
    /// The newest attempt whose worker has that number, or [`NO_ATTEMPT`].
    pub newest_attempt: u64,
    renewals: u64,
    recorded_at: Index,
}

impl Boundary {
    /// `None` if no boundary was recorded, or if its client was evicted.
    pub fn of(queues: &Queues) -> Option<Self> {
        let (number, recorded_at) = queues.last_request(RECORDER)?;
        let renewals = number % (1 << RENEWAL_BITS);
        Some(Self { newest_attempt: number >> RENEWAL_BITS, renewals, recorded_at })
    }

    /// The command that records a boundary for the first time.
    pub fn record(newest_attempt: u64) -> Command {
        command(newest_attempt, 0)
    }

    /// The command that records this boundary again, if that is due at the log index `applied`.
    pub fn due_renewal(self, applied: Index) -> Option<Command> {
        let is_due = applied.0 > self.recorded_at.0 + RENEWAL_ENTRIES;
        is_due.then(|| command(self.newest_attempt, self.renewals + 1))
    }
}

fn command(newest_attempt: u64, renewals: u64) -> Command {
    // Each renewal needs a higher number, or the state would take it for a repeated request.
    let number = (newest_attempt << RENEWAL_BITS).saturating_add(renewals);
    Command::Done(Done { client: Some(RECORDER), number, attempt: NO_ATTEMPT })
}

#[cfg(test)]
mod tests {
    use synod_consensus::StateMachine;

    use super::*;

    #[test]
    fn a_boundary_keeps_its_stored_form_and_survives_a_renewal() {
        let stored = Done { client: Some(0x626f_756e_6461_7279), number: 7 << 24, attempt: 0 };
        assert_eq!(Boundary::record(7), Command::Done(stored));

        let mut queues = Queues::default();
        assert_eq!(Boundary::of(&queues), None);
        queues.apply(Index(1), &Boundary::record(7).encode());
        let first = Boundary::of(&queues).unwrap();
        assert_eq!(first.due_renewal(Index(2)), None);

        let late = Index(2 + RENEWAL_ENTRIES);
        queues.apply(late, &first.due_renewal(late).unwrap().encode());
        let renewed = Boundary::of(&queues).unwrap();
        assert_eq!((renewed.newest_attempt, renewed.due_renewal(late)), (7, None));
    }
}
