//! The last response to each session, so that a repeated request takes effect once.

use core::cmp::Ordering;

use crate::chunks::RequestId;
use imbl::OrdMap;

use crate::{Error, Response};

/// A session is remembered until at least this many others have been active after it.
pub const SESSION_GENERATION: usize = 65_536;

/// Two generations: when the young one is full, the old one is dropped.
#[derive(Clone, Default)]
pub(crate) struct Sessions {
    pub(crate) young: OrdMap<u64, (u64, Response)>,
    pub(crate) old: OrdMap<u64, (u64, Response)>,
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
}
