//! A pending call, and the functions that end it with an error.

use synod_api::message::{Answer, Op, Query, Revision, SessionId, Written};
use synod_api::mvcc;
use synod_api::wire::NodeReport;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::crashes::Crashes;
use crate::error::{ReadError, Reason, RequestError, WriteError};

/// A caller's request, with the channel for its result.
#[derive(Debug)]
pub(crate) enum Work {
    Write {
        op: Op,
        result: oneshot::Sender<Result<Written, WriteError>>,
    },
    Read {
        query: Query,
        /// For a stale read: the revision that the answer must have at least.
        stale: Option<Revision>,
        result: oneshot::Sender<Result<Answer, ReadError>>,
    },
    Status {
        result: oneshot::Sender<Result<NodeReport, ReadError>>,
    },
    Mvcc {
        request: Request,
        result: oneshot::Sender<Result<mvcc::Done, RequestError>>,
    },
}

/// A request of the [`mvcc`] model.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    /// A write that the session applies exactly once.
    Once(mvcc::Write),
    /// A write that is harmless to repeat. It does not wait for the session's window.
    Repeatable(mvcc::Write),
    /// A read. If it may be stale, the revision that the answer must have at least.
    Read(mvcc::Read, Option<Revision>),
}

impl Work {
    /// Whether the request may change the store.
    pub(crate) fn is_write(&self) -> bool {
        self.needs_session() || matches!(self, Self::Mvcc { request: Request::Repeatable(_), .. })
    }

    pub(crate) fn needs_session(&self) -> bool {
        matches!(self, Self::Write { .. } | Self::Mvcc { request: Request::Once(_), .. })
    }

    /// Whether the request reads keys, which any node may be able to do.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::Mvcc { request: Request::Read(..), .. })
    }
}

/// A pending call.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) work: Work,
    pub(crate) deadline: Instant,
    /// The session and number under which its command is sent, once it has them.
    pub(crate) number: Option<(SessionId, u64)>,
    /// Whether a copy was sent whose outcome is unknown.
    pub(crate) in_doubt: bool,
    pub(crate) crashes: Crashes,
    /// The call's in-flight permit, released when the call ends.
    _permit: OwnedSemaphorePermit,
}

impl Call {
    pub(crate) fn new(work: Work, deadline: Instant, permit: OwnedSemaphorePermit) -> Self {
        Self {
            work,
            deadline,
            number: None,
            in_doubt: false,
            crashes: Crashes::default(),
            _permit: permit,
        }
    }

    /// The send order: retries by rising number, then new calls in arrival order.
    pub(crate) fn order(&self) -> (SessionId, u64) {
        self.number.unwrap_or((SessionId(u64::MAX), u64::MAX))
    }

    /// Whether the caller has dropped the call.
    pub(crate) fn is_abandoned(&self) -> bool {
        match &self.work {
            Work::Write { result, .. } => result.is_closed(),
            Work::Read { result, .. } => result.is_closed(),
            Work::Status { result } => result.is_closed(),
            Work::Mvcc { result, .. } => result.is_closed(),
        }
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.deadline <= now || self.is_abandoned()
    }

    /// Fails the call. A write is reported as unknown if a copy may take or have taken effect.
    pub(crate) fn fail(self, reason: Reason) {
        let in_doubt = self.in_doubt;
        self.end_in_error(reason, in_doubt);
    }

    /// Fails the call for a reason that proves that no copy took or will take effect.
    pub(crate) fn fail_for_certain(self, reason: Reason) {
        self.end_in_error(reason, false);
    }

    // Sending fails only if the caller has dropped the receiver.
    fn end_in_error(self, reason: Reason, in_doubt: bool) {
        let in_doubt = in_doubt && self.work.is_write();
        match self.work {
            Work::Write { result, .. } if in_doubt => {
                result.send(Err(WriteError::Unknown(reason))).ok();
            }
            Work::Write { result, .. } => {
                result.send(Err(WriteError::NotDone(reason))).ok();
            }
            Work::Read { result, .. } => {
                result.send(Err(ReadError(reason))).ok();
            }
            Work::Status { result } => {
                result.send(Err(ReadError(reason))).ok();
            }
            Work::Mvcc { result, .. } if in_doubt => {
                result.send(Err(RequestError::Unknown(reason))).ok();
            }
            Work::Mvcc { result, .. } => {
                result.send(Err(RequestError::NotDone(reason))).ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_failure_is_unknown_only_while_a_copy_is_in_doubt() {
        let op = Op::Delete { key: Bytes::new() };
        for (in_doubt, expected) in [
            (false, WriteError::NotDone(Reason::Closed)),
            (true, WriteError::Unknown(Reason::Closed)),
        ] {
            let (result, mut waiting) = oneshot::channel();
            let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let work = Work::Write { op: op.clone(), result };
            let mut call = Call::new(work, Instant::now(), permit);
            call.in_doubt = in_doubt;
            call.fail(Reason::Closed);
            assert_eq!(waiting.try_recv(), Ok(Err(expected)));
        }
    }
}
