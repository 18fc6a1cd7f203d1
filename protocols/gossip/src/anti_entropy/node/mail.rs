//! Direct mail: a write is sent to every peer immediately, and retransmitted until it is
//! acknowledged or the attempts run out.

use synod_engine::{Context, NodeId};

use super::rotated;
use crate::anti_entropy::{Entry, Message, Replica, Rules, Stamp};

impl<R: Rules> Replica<R> {
    pub(super) fn post(&mut self, context: &mut Context<'_, Self>, entry: &Entry) {
        if self.config.mail_attempts == 0 {
            return;
        }
        for peer in rotated(&self.peers, context.random()) {
            if self.mail.len() >= self.config.max_mail && self.config.rules.mail_is_bounded() {
                return;
            }
            self.mail.insert((peer, entry.key_hash()), 1);
            context.send(peer, Message::Mail(entry.clone()));
        }
    }

    pub(super) fn mail_again(&mut self, context: &mut Context<'_, Self>) {
        self.mail.retain(|(peer, hash), attempts| match self.table.active().get(hash) {
            Some(entry) if *attempts < self.config.mail_attempts => {
                *attempts += 1;
                context.send(*peer, Message::Mail(entry.clone()));
                true
            }
            Some(_) | None => false,
        });
    }

    pub(super) fn delivered(&mut self, peer: NodeId, hash: u64, stamp: Stamp) {
        // A late receipt for an earlier write does not acknowledge the pending one.
        if self.table.stamp(hash) == Some(stamp) {
            self.mail.remove(&(peer, hash));
        }
    }
}
