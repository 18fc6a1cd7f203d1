//! Request ids, by which the master recognizes a repeated request.

use alloc::vec::Vec;

use synod_fs_namespace::chunks::RequestId;

/// The last request of each session that has none in flight.
#[derive(Default)]
pub struct Sessions(Vec<RequestId>);

impl Sessions {
    /// The id of a new request. If no session is idle, `new_session` must return a unique number.
    pub fn begin(&mut self, new_session: impl FnOnce() -> u64) -> RequestId {
        match self.0.pop() {
            Some(last) => RequestId { number: last.number + 1, ..last },
            None => RequestId { session: new_session(), number: 0 },
        }
    }

    /// Frees the session of a request. Must not be called if the request may still take effect.
    pub fn end(&mut self, id: RequestId) {
        self.0.push(id);
    }
}
