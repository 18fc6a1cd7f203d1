//! `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE`, and the commands that end them.

use std::collections::BTreeSet;

use synod_io::sync::lock;
use synod_redis_durable::Channel;
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Protocol, Reply};

use super::Client;

/// The memory of a subscription beyond the copies of its name, here and on the leader.
const SUBSCRIPTION_BYTES: usize = 512;

/// The names that a client subscribes to, by kind.
#[derive(Default)]
pub(super) struct Subscriptions {
    names: [BTreeSet<Vec<u8>>; 3],
    pub(super) bytes: usize,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn counts(&self) -> [usize; 3] {
        self.names.each_ref().map(BTreeSet::len)
    }
}

impl Client {
    /// In RESP2, a reply could be taken for a message.
    pub(crate) fn is_in_subscribed_mode(&self) -> bool {
        !self.subscriptions.is_empty() && self.protocol == Protocol::Resp2
    }

    #[inline]
    pub(super) fn is_confined(&self, command: &Command) -> bool {
        self.is_in_subscribed_mode()
            && !command.name.ends_with("subscribe")
            && !matches!(command.id, Id::Ping | Id::Quit | Id::Reset)
    }

    pub(super) fn may_keep_subscriptions(&self) -> bool {
        ["subscribe", "psubscribe", "ssubscribe"].iter().zip(&self.subscriptions.names).all(
            |(command, names)| {
                let found = Command::find(command.as_bytes()).expect("the command exists");
                names.iter().all(|name| self.access.allows(found, &[command.as_bytes(), name]))
            },
        )
    }

    /// `changed` gets the new number of the node's subscribers, in the order of the changes.
    fn set_subscribed(
        &mut self,
        kind: Channel,
        name: &[u8],
        is_subscribed: bool,
        changed: &mut impl FnMut(Channel, &[u8], u64),
    ) {
        let Subscriptions { names, bytes } = &mut self.subscriptions;
        let (names, size) = (&mut names[kind as usize], 4 * name.len() + SUBSCRIPTION_BYTES);
        if is_subscribed && names.insert(name.into()) {
            *bytes += size;
        } else if !is_subscribed && names.remove(name) {
            *bytes -= size;
        } else {
            return;
        }
        let count = lock(&self.front.subscribers).set(
            kind,
            name,
            self.id,
            is_subscribed.then_some(&self.mailbox),
        );
        changed(kind, name, count);
    }

    /// Runs one of the six commands.
    pub(crate) fn subscribe(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        mut changed: impl FnMut(Channel, &[u8], u64),
        out: &mut Vec<u8>,
    ) {
        let kind = match command.id {
            Id::Psubscribe | Id::Punsubscribe => Channel::Pattern,
            Id::Ssubscribe | Id::Sunsubscribe => Channel::Shard,
            _ => Channel::Plain,
        };
        let is_subscribed = !command.name.ends_with("unsubscribe");
        let mut names = Vec::from_iter(args[1..].iter().map(|name| Some(name.to_vec())));
        if names.is_empty() {
            names.extend(self.subscriptions.names[kind as usize].iter().cloned().map(Some));
        }
        if names.is_empty() {
            names.push(None);
        }

        for name in names {
            name.iter()
                .for_each(|name| self.set_subscribed(kind, name, is_subscribed, &mut changed));
            // No message of a channel may follow the end of its subscription, or precede the start.
            if !is_subscribed {
                self.mailbox.take(out, usize::MAX);
            }
            let [plain, patterns, shard] = self.subscriptions.counts();
            let reply = &mut Reply::new(out, self.protocol);
            reply.push(3);
            reply.bulk(command.name.as_bytes());
            reply.optional(name.as_deref());
            reply.integer(if kind == Channel::Shard { shard } else { plain + patterns } as i64);
        }
        self.publish_info();
    }

    pub(crate) fn unsubscribe_all(&mut self, mut changed: impl FnMut(Channel, &[u8], u64)) {
        for kind in Channel::ALL {
            for name in self.subscriptions.names[kind as usize].clone() {
                self.set_subscribed(kind, &name, false, &mut changed);
            }
        }
        self.mailbox.take(&mut Vec::new(), usize::MAX);
    }
}
