//! Handles replies: their effect on the call and on the connection.
//!
//! A refusal by one node is not final. A node that is overloaded or low on disk may have
//! transferred leadership without reporting it, and may refuse what the new leader would accept.
//! After a refusal, the client asks for the current leader and switches to it.

use std::time::Duration;

use synod_api::message::{Rejected, Response};
use synod_api::mvcc;
use synod_api::wire::{NodeReport, Outcome, Reply};
use synod_consensus::Refusal;
use tokio::time::Instant;

use super::{CallState, InFlight, SessionState};
use crate::call::{Call, Work};
use crate::error::{Reason, RequestError, Trouble, is_final};
use crate::session::Session;
use crate::table::Sent;

/// Duration of disk-full refusals after which they count as final. A leader that is low on disk
/// transfers leadership within a few round trips, if another node can lead.
const HANDOVER: Duration = Duration::from_millis(500);

/// The action on the connection after a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    /// Keep using this connection.
    GoOn,
    /// Send nothing for a moment.
    Pause,
    /// Switch servers, to the given address if there is one.
    Leave(Option<String>),
}

/// The state of the leadership check that follows a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Doubt {
    /// No check is needed.
    #[default]
    None,
    /// A check must be sent. Calls are held back until it is answered.
    Raised,
    /// The check is in flight.
    Asked,
}

/// Writes are refused for want of disk space.
#[derive(Clone, Copy, Debug)]
pub(super) struct Low {
    since: Instant,
    last: Instant,
}

impl CallState {
    pub(crate) fn on_reply(&mut self, reply: Reply, now: Instant) -> Next {
        let Some(Sent { what, .. }) = self.in_flight.take(reply.id) else { return Next::GoOn };
        match (what, reply.outcome) {
            (InFlight::Call(call), outcome) => self.on_answer(call, outcome, now),
            (InFlight::Open, Outcome::Written(Response::Opened { session, lease_ms })) => {
                let session = Session::new(session, Duration::from_millis(lease_ms), now);
                self.session = SessionState::Open(session);
                Next::GoOn
            }
            (InFlight::Open, outcome) => {
                self.session = SessionState::Absent;
                self.on_no_session(outcome, now)
            }
            (InFlight::KeepAlive(id), Outcome::Written(Response::Rejected(_))) => {
                self.lose_session(id);
                Next::GoOn
            }
            (InFlight::KeepAlive(_), outcome) => self.on_refused(&outcome),
            (InFlight::Close, _) => {
                self.session = SessionState::Absent;
                Next::GoOn
            }
            (InFlight::WhoLeads, outcome) => {
                self.doubt = Doubt::None;
                match outcome {
                    Outcome::Status(report) if report.log.leader != Some(report.log.node) => {
                        Next::Leave(leader_of(&report))
                    }
                    _ => Next::Pause,
                }
            }
            // A server without a leader may be partitioned, and its state may become stale.
            (InFlight::Ping, Outcome::Status(report)) if report.log.leader.is_none() => {
                Next::Leave(None)
            }
            (InFlight::Ping, _) => Next::GoOn,
        }
    }

    /// Handles a failure to open a session. If the failure is final, the queued writes fail.
    fn on_no_session(&mut self, outcome: Outcome, now: Instant) -> Next {
        let next = self.on_refused(&outcome);
        let reason = match outcome {
            Outcome::Written(Response::Rejected(Rejected::TooManySessions { max_sessions })) => {
                self.why = Reason::Deadline(Trouble::TooManySessions { max_sessions });
                return Next::Pause;
            }
            Outcome::Refused { refusal, .. } if self.is_for_good(refusal, now) => {
                Reason::Refused(refusal)
            }
            Outcome::Refused { .. } | Outcome::Unknown => return next,
            Outcome::Written(Response::Rejected(rejected)) => Reason::Rejected(rejected),
            Outcome::BadRequest(what) => Reason::BadRequest(what),
            Outcome::Denied(why) => Reason::Denied(why),
            Outcome::Written(_)
            | Outcome::Read(_)
            | Outcome::Evaluated(_)
            | Outcome::Status(_)
            | Outcome::Services(_)
            | Outcome::Operated
            | Outcome::Behind { .. } => {
                Reason::BadRequest("the reply does not match the request".into())
            }
        };
        for call in self.writes.drain(..) {
            call.fail(reason.clone());
        }
        next
    }

    fn on_answer(&mut self, mut call: Call, outcome: Outcome, now: Instant) -> Next {
        match (call.work, outcome) {
            (Work::Read { result, .. }, Outcome::Read(answer)) => {
                result.send(Ok(answer)).ok();
                if matches!(self.why, Reason::Deadline(_)) {
                    self.why = Reason::Deadline(Trouble::Silence);
                }
                Next::GoOn
            }
            (Work::Status { result }, Outcome::Status(report)) => {
                result.send(Ok(report)).ok();
                Next::GoOn
            }
            (Work::Write { result, .. }, Outcome::Written(Response::Written(written))) => {
                self.settle_number(call.number);
                result.send(Ok(written)).ok();
                (self.why, self.low) = (Reason::Deadline(Trouble::Silence), None);
                Next::GoOn
            }
            (
                work @ Work::Mvcc { .. },
                Outcome::Written(Response::Mvcc(reply)) | Outcome::Evaluated(reply),
            ) => {
                call.work = work;
                self.on_mvcc_reply(call, reply);
                Next::GoOn
            }
            (work, Outcome::Written(Response::Rejected(rejected))) if work.is_write() => {
                call.work = work;
                self.on_rejected(call, rejected)
            }
            (work, outcome) => {
                call.work = work;
                match &outcome {
                    Outcome::Refused { refusal, .. } if self.is_for_good(*refusal, now) => {
                        self.settle(&call);
                        call.fail(Reason::Refused(*refusal));
                    }
                    Outcome::Refused { .. } | Outcome::Behind { .. } => self.requeue(call),
                    Outcome::Unknown => {
                        call.in_doubt |= call.work.is_write();
                        self.requeue(call);
                    }
                    Outcome::BadRequest(what) => {
                        self.settle(&call);
                        call.fail(Reason::BadRequest(what.clone()));
                    }
                    Outcome::Denied(why) => {
                        self.settle(&call);
                        call.fail(Reason::Denied(why.clone()));
                    }
                    Outcome::Written(_)
                    | Outcome::Read(_)
                    | Outcome::Evaluated(_)
                    | Outcome::Status(_)
                    | Outcome::Services(_)
                    | Outcome::Operated => {
                        self.settle(&call);
                        call.in_doubt |= call.work.is_write();
                        call.fail(Reason::BadRequest(
                            "the reply does not match the request".into(),
                        ));
                    }
                }
                self.on_refused(&outcome)
            }
        }
    }

    fn on_mvcc_reply(&mut self, call: Call, reply: mvcc::Reply) {
        self.settle(&call);
        if call.work.is_write() {
            (self.why, self.low) = (Reason::Deadline(Trouble::Silence), None);
        }
        // The store does not cache this error, so a copy in doubt may be applied at a higher level.
        if call.in_doubt && reply == Err(mvcc::Error::NotUpgraded) {
            call.fail(Reason::BadRequest(mvcc::Error::NotUpgraded.to_string()));
        } else if let Work::Mvcc { result, .. } = call.work {
            result.send(reply.map_err(RequestError::Store)).ok();
        }
    }

    fn on_rejected(&mut self, call: Call, rejected: Rejected) -> Next {
        match rejected {
            Rejected::NoSession => {
                if let Some((session, _)) = call.number {
                    self.lose_session(session);
                }
                self.requeue(call);
                Next::GoOn
            }
            Rejected::WindowFull { .. } => {
                self.requeue(call);
                Next::Pause
            }
            // The store caches these rejections, so every copy gets the same one.
            Rejected::KeySize { .. }
            | Rejected::ValueSize { .. }
            | Rejected::TxnSize { .. }
            | Rejected::SetTwice
            | Rejected::ChangeSize { .. }
            | Rejected::AnswerSize { .. } => {
                self.settle(&call);
                call.fail_for_certain(Reason::Rejected(rejected));
                Next::GoOn
            }
            Rejected::AlreadyAnswered | Rejected::TooManySessions { .. } | Rejected::Malformed => {
                self.settle(&call);
                call.fail(Reason::Rejected(rejected));
                Next::GoOn
            }
        }
    }

    /// Chooses the action on the connection after a reply without a result.
    fn on_refused(&mut self, outcome: &Outcome) -> Next {
        match outcome {
            Outcome::Refused { refusal: Refusal::NotLeader { .. }, leader } => {
                let address = leader.as_ref().and_then(|leader| leader.address.clone());
                if address.is_none() {
                    self.why = Reason::Deadline(Trouble::NoLeader);
                }
                Next::Leave(address)
            }
            Outcome::Refused { refusal, .. } if !is_final(*refusal) => {
                self.why = match refusal {
                    Refusal::DiskFull { .. } => Reason::Refused(*refusal),
                    _ => Reason::Deadline(Trouble::Busy),
                };
                if self.doubt == Doubt::None {
                    self.doubt = Doubt::Raised;
                }
                Next::GoOn
            }
            Outcome::Unknown => Next::Pause,
            // Another server may have come further.
            Outcome::Behind { .. } => Next::Leave(None),
            Outcome::Refused { .. }
            | Outcome::BadRequest(_)
            | Outcome::Denied(_)
            | Outcome::Written(_)
            | Outcome::Read(_)
            | Outcome::Evaluated(_)
            | Outcome::Status(_)
            | Outcome::Services(_)
            | Outcome::Operated => Next::GoOn,
        }
    }

    /// Whether the refusal is final for the cluster, rather than from a node that is about to step
    /// down.
    fn is_for_good(&mut self, refusal: Refusal, now: Instant) -> bool {
        if !matches!(refusal, Refusal::DiskFull { .. }) {
            return is_final(refusal);
        }
        let before = self.low.filter(|low| now.duration_since(low.last) < HANDOVER);
        let since = before.map_or(now, |low| low.since);
        self.low = Some(Low { since, last: now });
        now.duration_since(since) >= HANDOVER
    }
}

/// The client address of the leader in `report`, if the membership has one.
fn leader_of(report: &NodeReport) -> Option<String> {
    let leader = report.log.members.member(report.log.leader?)?.contact.as_ref()?;
    leader.serves_clients().then(|| leader.client_address.clone())
}

#[cfg(test)]
mod tests {
    use synod_engine::NodeId;

    use super::*;

    #[test]
    fn a_disk_that_stays_full_ends_later_calls_at_their_first_refusal() {
        let refusal = Refusal::DiskFull { node: NodeId(1), reserve_bytes: 7 };
        let mut calls = CallState::new(10_000);
        let start = Instant::now();
        let is_final = [0, 300, 600, 601, 2_000]
            .map(|at_ms| calls.is_for_good(refusal, start + Duration::from_millis(at_ms)));
        // After a pause, another node gets time to take over again.
        assert_eq!(is_final, [false, false, true, true, false]);
    }
}
