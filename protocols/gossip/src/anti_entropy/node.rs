//! The replica: its dispatch table, and how an entry gets into its table. `mail` and `exchange` move entries around.

mod exchange;
mod mail;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use bytes::Bytes;
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Narrative, NoRecord, NodeId, Random, Scene, Sound,
};

use super::message::{HEADER_BYTES, size_bytes};
use super::table::Table;
use super::{Config, Content, Entry, Event, Message, Refusal, Request, Rules, Stamp, View};
use crate::Timer;

/// A node that holds a copy of the table.
#[derive(Clone)]
pub struct Replica<R = Sound> {
    pub(super) config: Arc<Config<R>>,
    /// Sorted, and without this node.
    peers: Vec<NodeId>,
    table: Table,
    /// Unacknowledged mail: attempts so far, by recipient and key hash. A newer write of a key
    /// replaces the older one.
    mail: BTreeMap<(NodeId, u64), u32>,
    round: u64,
}

impl<R: Rules> Engine for Replica<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = NoRecord;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = ();
    type Rules = R;
    type View = View;

    fn new(mut config: Config<R>) -> Self {
        let peers = core::mem::take(&mut config.peers);
        let table = Table::new(config.compare.depth());
        let mut replica = Self {
            config: Arc::new(config),
            peers: Vec::new(),
            table,
            mail: BTreeMap::new(),
            round: 0,
        };
        peers.into_iter().for_each(|peer| replica.add_peer(peer));
        replica
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        let round = Duration::from_millis(self.config.round_ms);
        match input {
            Input::Start => {
                let first = context.random().duration(Duration::ZERO, round);
                context.set_timer(Timer::Round, first);
            }
            Input::Timer(Timer::Round) => {
                context.set_timer(Timer::Round, round);
                for key in self.table.age(&self.config) {
                    context.emit(Event::Expired(key));
                }
                self.mail_again(context);
                self.begin_exchange(context);
            }
            Input::Message { from, message } => match message {
                Message::Mail(entry) => {
                    context.send(from, Message::Receipt(entry.key_hash(), entry.stamp));
                    self.merge(context, entry);
                }
                Message::Receipt(hash, stamp) => self.delivered(from, hash, stamp),
                Message::Checksums(direction, sums) => {
                    self.compare(context, from, direction, &sums);
                }
                Message::Digest(direction, sections) => {
                    self.send_difference(context, from, direction, &sections);
                }
                Message::Difference { newer, wanted } => {
                    newer.into_iter().for_each(|entry| self.merge(context, entry));
                    self.send_update(context, from, &wanted);
                }
                Message::Update(entries) => {
                    entries.into_iter().for_each(|entry| self.merge(context, entry));
                }
            },
            Input::Request { token, request } => match request {
                Request::Write { key, value, time } => {
                    match self.write(context, key, value, time) {
                        Ok(entry) => context.emit(Event::Written(token, entry)),
                        Err(refusal) => context.emit(Event::Refused(token, refusal)),
                    }
                }
                Request::AddPeer(peer) => self.add_peer(peer),
                Request::RemovePeer(peer) => {
                    self.peers.retain(|other| *other != peer);
                    self.mail.retain(|(to, _), _| *to != peer);
                }
            },
            Input::TaskDone { .. }
            | Input::Cancel(_)
            | Input::Link { .. }
            | Input::Applied(_)
            | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        (&self.peers, &self.table, &self.mail, self.round).hash(hasher);
    }

    fn view(&self) -> View {
        let certificates = self.table.certificates();
        let values = self.table.active().len() - certificates;
        View { values, certificates, dormant: self.table.dormant().len(), mail: self.mail.len() }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = super::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Replica<R> {
    /// The value of `key`, as far as this node knows.
    pub fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.table.active().get(&synod_codec::hash(key)).filter(|entry| entry.key == key)?.value()
    }

    /// All keys that have a value, in an order that is the same on all nodes.
    pub fn values(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.table.active().values().filter_map(|entry| Some((&entry.key, entry.value()?)))
    }

    fn add_peer(&mut self, peer: NodeId) {
        if let Err(index) = self.peers.binary_search(&peer)
            && peer != self.config.node
        {
            self.peers.insert(index, peer);
        }
    }

    fn write(
        &mut self,
        context: &mut Context<'_, Self>,
        key: Bytes,
        value: Option<Bytes>,
        time: u64,
    ) -> Result<Entry, Refusal> {
        if key.len() + value.as_ref().map_or(0, Bytes::len) > self.config.max_entry_bytes {
            return Err(Refusal::TooLarge(self.config.max_entry_bytes));
        }
        let time = match self.table.stamp(synod_codec::hash(&key)) {
            Some(replaced) => time.max(replaced.time.saturating_add(1)),
            None if self.is_full() => return Err(Refusal::Full(self.config.max_entries)),
            None => time,
        };
        let stamp = Stamp { time, nonce: context.random().bits() };
        let content = value.map_or_else(|| self.certificate(context.random()), Content::Value);
        let entry = Entry { key, stamp, content };
        self.table.insert(entry.clone());
        self.post(context, &entry);
        Ok(entry)
    }

    fn certificate(&self, random: &mut Random) -> Content {
        let sites = [self.config.node].into_iter().chain(rotated(&self.peers, random));
        let retention_sites = sites.take(self.config.retention_sites).collect();
        Content::Certificate { rounds_left: self.config.active_rounds, retention_sites }
    }

    /// Stores a peer's entry if it is newer.
    fn merge(&mut self, context: &mut Context<'_, Self>, mut entry: Entry) {
        let (hash, rules) = (entry.key_hash(), self.config.rules);
        let held = self.table.stamp(hash);
        let can_be_passed_on = HEADER_BYTES + size_bytes(&entry) <= self.config.max_packet_bytes;
        if !can_be_passed_on || (held.is_none() && self.is_full()) {
            return;
        }
        if held > Some(entry.stamp) && rules.higher_stamp_wins() {
            if let Some(certificate) = self.table.dormant().get(&hash)
                && entry.value().is_some()
                && rules.dormant_certificates_wake()
            {
                self.table.insert(certificate.clone().renewed(self.config.active_rounds));
            }
            return;
        }
        // Each hop costs a round. Otherwise nodes with staggered rounds could pass a certificate
        // around forever.
        let is_over = entry.count_down();
        if held == Some(entry.stamp) {
            // Another retention site reactivated the certificate. Staying dormant would keep the
            // checksums different.
            if !is_over && self.table.dormant().contains_key(&hash) {
                self.table.insert(entry);
            }
            return;
        }
        context.emit(Event::Learned(entry.clone()));
        self.table.insert(entry);
        if is_over && let Some(key) = self.table.retire(hash, &self.config) {
            context.emit(Event::Expired(key));
        }
    }

    fn is_full(&self) -> bool {
        self.table.len() >= self.config.max_entries
    }
}

/// Iterates over all items from a random start, so that a caller that takes only the first few is
/// fair.
fn rotated<'a, T: Copy>(
    items: &'a [T],
    random: &mut Random,
) -> impl Iterator<Item = T> + use<'a, T> {
    let (front, back) = items.split_at(random.below(items.len().max(1) as u64) as usize);
    back.iter().chain(front).copied()
}
