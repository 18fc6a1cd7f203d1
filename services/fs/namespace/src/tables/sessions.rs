//! The last response to each session, so that a repeated request takes effect once.
//!
//! 1. The young generation has at most [`SESSION_GENERATION`] sessions.
//! 2. The old generation is empty or full.

use core::cmp::Ordering;

use imbl::OrdMap;

use crate::chunks::RequestId;
use crate::{Error, Response};

/// A session is remembered until at least this many others have been active after it.
pub const SESSION_GENERATION: usize = 65_536;

/// Two generations: when the young one is full, the old one is dropped.
#[derive(Clone, Default)]
pub(crate) struct Sessions {
    young: OrdMap<u64, (u64, Response)>,
    old: OrdMap<u64, (u64, Response)>,
}

impl Sessions {
    /// The response to a repeated or outdated request; `None` if the request is new.
    pub(crate) fn recall(&self, id: RequestId) -> Option<Response> {
        let (last, response) = self.young.get(&id.session).or_else(|| self.old.get(&id.session))?;
        match id.number.cmp(last) {
            // A session sends its next request only after the answer, so this is a late duplicate.
            Ordering::Less => Some(Err(Error::Superseded)),
            Ordering::Equal => Some(response.clone()),
            Ordering::Greater => None,
        }
    }

    pub(crate) fn remember(&mut self, id: RequestId, response: Response) {
        if self.young.len() >= SESSION_GENERATION {
            self.old = core::mem::take(&mut self.young);
        }
        self.young.insert(id.session, (id.number, response));
    }

    pub(crate) fn young_count(&self) -> usize {
        self.young.len()
    }

    /// The young generation, and the old one.
    pub(crate) fn generations(&self) -> [impl Iterator<Item = (&u64, &(u64, Response))>; 2] {
        [self.young.iter(), self.old.iter()]
    }

    pub(crate) fn restore_young(&mut self, session: u64, last: (u64, Response)) {
        self.young.insert(session, last);
    }

    pub(crate) fn restore_old(&mut self, session: u64, last: (u64, Response)) {
        self.old.insert(session, last);
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.young.len() <= SESSION_GENERATION);
        assert!([0, SESSION_GENERATION].contains(&self.old.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Done;

    #[test]
    fn a_session_outlasts_one_generation_and_not_two() {
        let mut sessions = Sessions::default();
        let id = |session, number| RequestId { session, number };
        for session in 0..2 * SESSION_GENERATION as u64 {
            sessions.remember(id(session, 5), Ok(Done::Noted));
        }
        let recalled = [4, 5, 6].map(|number| sessions.recall(id(0, number)));
        assert_eq!(recalled, [Some(Err(Error::Superseded)), Some(Ok(Done::Noted)), None]);

        sessions.remember(id(u64::MAX, 5), Ok(Done::Noted));
        assert_eq!(sessions.recall(id(0, 5)), None);
        sessions.assert_invariants();
    }
}
