//! The reads that this node answers from its own keys.
//!
//! Next: `server/reads.rs` of [`synod_redis_durable`].

use synod_redis_durable::{Commands, Request, Work};
use tokio::sync::oneshot;

use super::pipeline::Answered;
use super::session::Session;

impl Session {
    /// Answers the first of the pending `commands`. Returns them instead if they need the leader.
    pub(super) async fn read_own_keys(&mut self, commands: Commands) -> Result<Answered, Commands> {
        // A leader that has asked for room has probably run the first command, and kept its reply.
        let has_kept_reply = self.follows.is_some() && self.client.reserved_bytes > 0;
        if self.may_write || has_kept_reply {
            return Err(commands);
        }

        // All pending commands have arrived before the confirmation, so one covers all their pieces.
        let mut request = self.request(Work::Pipeline, commands, false);
        if !self.has_caught_up {
            let Some(caught_up) = self.begin_read(&request) else { return Err(request.commands) };
            if caught_up.await != Ok(true) {
                return Err(request.commands);
            }
        }

        // The connection counts the reply before any other one runs, so the reply may take all the
        // memory that is free. A read is only measured and repeated if that is too little.
        let free_bytes = self.client.front.budget.room_bytes();
        request.room = Some(self.room(self.client.reserved_bytes.max(free_bytes)));
        let response = self.node.drive(|inner, _| inner.server.read(&request));

        // The leader's response may be newer than this node's keys, so its rest must catch up again.
        self.has_caught_up = response.is_some();
        let Some(response) = response else { return Err(request.commands) };
        self.note_size(&response);
        Ok(Answered { response, commands: request.commands, pops_in: None, has_left: false })
    }

    fn begin_read(&self, request: &Request) -> Option<oneshot::Receiver<bool>> {
        self.node.drive(|inner, _| {
            if inner.is_closed || !inner.server.begin_read(request) {
                return None;
            }

            let (sender, receiver) = oneshot::channel();
            inner.readers.insert(request.connection, sender);
            Some(receiver)
        })
    }
}
