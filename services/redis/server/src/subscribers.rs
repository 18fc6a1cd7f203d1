//! The subscriptions of a node's clients, and the delivery of messages to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use synod_redis_durable::{Channel, Listeners};
use synod_redis_keyspace::{Protocol, Reply, glob_match};

use crate::mailbox::{Mailbox, Message};

type Mailboxes = BTreeMap<u64, Arc<Mailbox>>;

/// The clients by the kind and the name of their subscription.
#[derive(Default)]
pub(crate) struct Subscribers([BTreeMap<Vec<u8>, Mailboxes>; 3]);

impl Subscribers {
    /// Adds a client, or removes it if it has no `mailbox`. Returns the number of the name's clients.
    pub(crate) fn set(
        &mut self,
        kind: Channel,
        name: &[u8],
        id: u64,
        mailbox: Option<&Arc<Mailbox>>,
    ) -> u64 {
        let names = &mut self.0[kind as usize];
        let clients = names.entry(name.into()).or_default();
        match mailbox {
            Some(mailbox) => clients.insert(id, mailbox.clone()),
            None => clients.remove(&id),
        };
        let count = clients.len() as u64;
        if count == 0 {
            names.remove(name);
        }
        count
    }

    /// Returns the number of copies.
    pub(crate) fn publish(&self, kind: Channel, channel: &[u8], message: &[u8]) -> usize {
        let word: &[u8] = if kind == Channel::Shard { b"smessage" } else { b"message" };
        let exact = self.0[kind as usize]
            .get(channel)
            .map_or(0, |clients| deliver(clients, &[word, channel, message]));
        let patterns = self.0[Channel::Pattern as usize].iter().filter(|_| kind == Channel::Plain);
        let matching = patterns.filter(|(pattern, _)| glob_match(pattern, channel));
        exact
            + matching
                .map(|(pattern, clients)| {
                    deliver(clients, &[b"pmessage", pattern, channel, message])
                })
                .sum::<usize>()
    }

    pub(crate) fn close_all(&self) {
        self.0
            .iter()
            .flat_map(BTreeMap::values)
            .flat_map(BTreeMap::values)
            .for_each(|mailbox| mailbox.close());
    }

    /// The number of names of one kind.
    pub(crate) fn len(&self, kind: Channel) -> usize {
        self.0[kind as usize].len()
    }

    pub(crate) fn counts(&self) -> Listeners {
        let mut counts = Listeners::default();
        for kind in Channel::ALL {
            self.0[kind as usize]
                .iter()
                .for_each(|(name, clients)| counts.set(kind, name, clients.len() as u64));
        }
        counts
    }
}

fn deliver(clients: &Mailboxes, parts: &[&[u8]]) -> usize {
    let mut by_protocol = [None, None];
    for mailbox in clients.values() {
        let is_resp3 = mailbox.is_resp3.load(Ordering::Relaxed);
        mailbox.send(by_protocol[usize::from(is_resp3)].get_or_insert_with(|| {
            let mut encoded = Vec::new();
            let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
            let reply = &mut Reply::new(&mut encoded, protocol);
            reply.push(parts.len());
            parts.iter().for_each(|part| reply.bulk(part));
            Message::new(encoded, &mailbox.budget)
        }));
    }
    clients.len()
}
