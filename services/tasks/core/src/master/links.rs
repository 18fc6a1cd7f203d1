//! The parties at the master's open links, and the outputs of the current batch.
//!
//! Invariant: a link that is closed has no party and gets no news, so its late inputs are ignored.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;

use super::Output;
use crate::{AgentId, FrameworkId, Link, News};

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Peer {
    Agent(AgentId),
    Scheduler(FrameworkId),
}

#[derive(Default)]
pub(super) struct Links {
    peers: BTreeMap<Link, Peer>,
    watchers: BTreeSet<Link>,
    outputs: Vec<(Link, Output)>,
}

impl Links {
    pub(super) fn peers(&self) -> &BTreeMap<Link, Peer> {
        &self.peers
    }

    pub(super) fn open(&mut self, link: Link, peer: Peer) {
        self.peers.insert(link, peer);
    }

    /// Sends all later news to `link`.
    pub(super) fn watch(&mut self, link: Link) {
        self.watchers.insert(link);
    }

    /// Forgets a link that the other side has closed, and returns its party.
    pub(super) fn remove(&mut self, link: Link) -> Option<Peer> {
        self.watchers.remove(&link);
        self.peers.remove(&link)
    }

    pub(super) fn close(&mut self, link: Link) {
        self.remove(link);
        self.send(link, Output::Close);
    }

    pub(super) fn send(&mut self, link: Link, output: Output) {
        self.outputs.push((link, output));
    }

    pub(super) fn publish(&mut self, news: impl Fn() -> News) {
        self.outputs.extend(self.watchers.iter().map(|link| (*link, Output::News(news()))));
    }

    pub(super) fn take_outputs(&mut self) -> Vec<(Link, Output)> {
        take(&mut self.outputs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_link_has_no_party_and_gets_no_news() {
        let mut links = Links::default();
        links.open(Link(1), Peer::Agent("a".into()));
        links.watch(Link(2));
        links.watch(Link(3));
        links.close(Link(1));
        links.remove(Link(2));
        links.publish(|| News::AgentRemoved("a".into()));

        assert!(links.peers().is_empty());
        let outputs = links.take_outputs();
        assert!(matches!(outputs[..], [(Link(1), Output::Close), (Link(3), Output::News(_))]));
    }
}
