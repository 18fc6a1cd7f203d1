//! A node: its state, its gateway, and the leader while this node is it.
//!
//! Start at `submit` and `take_outputs`. Next: `gateway.rs` for a client's request,
//! `leader/requests.rs` for a gateway's message, `server/log.rs` for the inputs from the log, and
//! `server/reads.rs` for the reads that need no leader.

mod log;
mod reads;

use bytes::Bytes;
use synod_engine::{NodeId, Random};
use synod_redis_keyspace::Now;
use synod_redis_scripts::Scripts;

use self::reads::Readers;
use crate::clock::Clock;
use crate::config::{Config, Pressure};
use crate::driver::{LinkId, Output, Ticket, Time};
use crate::gateway::Gateway;
use crate::leader::{Context, Leader};
use crate::message::{Channel, ClockReading, Down, Request, Up};
use crate::record::BatchId;
use crate::snapshot::{SnapshotId, Snapshots};
use crate::state::State;

/// A node of the durable mode.
#[derive(Debug)]
pub struct Server {
    config: Config,
    random: Random,
    pub(crate) state: State,
    snapshots: Snapshots,
    gateway: Gateway,
    leader: Option<Leader>,
    readers: Readers,
    /// The nodes that can have subscribers. `None` until the driver has reported them.
    members: Option<Vec<NodeId>>,
    /// Whether the log has had a published message since the last change of the leader.
    has_seen_message: bool,
    /// The leader of the log, as far as this node knows.
    known_leader: Option<NodeId>,
    /// The gateway's last link to this node itself, which needs no driver.
    local_link: Option<LinkId>,
    /// The confirmation after which this node has caught up with the log.
    catching_up: Option<BatchId>,
    time: Time,
    /// `None` until the node has caught up for the first time.
    clock: Option<Clock>,
    /// The time of the last change of `known_leader`.
    elected_ms: u64,
    allowance_bytes: u64,
    pressure: Pressure,
    last_number: u64,
    /// Outputs that may be for this node itself.
    unrouted: Vec<Output>,
    /// An empty buffer that takes turns with `unrouted`.
    spare: Vec<Output>,
}

impl Server {
    /// A node without keys.
    pub fn new(config: Config) -> Self {
        let mut random = Random::new(config.seed);
        Self {
            state: State::new(config.hash_seed),
            snapshots: Snapshots::default(),
            gateway: Gateway::new(random.bits(), config.node, config.rules),
            leader: None,
            readers: Readers::default(),
            members: None,
            has_seen_message: false,
            known_leader: None,
            local_link: None,
            catching_up: None,
            time: Time::default(),
            clock: None,
            elected_ms: 0,
            allowance_bytes: u64::MAX,
            pressure: Pressure::default(),
            last_number: 0,
            unrouted: Vec::new(),
            spare: Vec::new(),
            random,
            config,
        }
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Sets the time of the following calls. A long step withdraws this node's pops, so
    /// [take the outputs](Self::take_outputs) before the next message.
    pub fn set_time(&mut self, time: Time) {
        self.time = time;
        self.gateway.set_time(time.elapsed_ms, &mut self.unrouted);
    }

    /// Sets the memory of the keys from which writes that need more are refused.
    pub fn set_allowance(&mut self, bytes: u64) {
        self.allowance_bytes = bytes;
    }

    /// The node's shortages, for the driver to update.
    pub fn pressure_mut(&mut self) -> &mut Pressure {
        &mut self.pressure
    }

    /// The memory of the effects and responses that wait for the log.
    pub fn held_bytes(&self) -> usize {
        self.leader.as_ref().map_or(0, Leader::held_bytes)
    }

    /// An estimate of the average time that the expiring keys of a database have left.
    pub fn average_ttl_ms(&self, database: u8) -> u64 {
        let found = self.state.databases().find(|(index, _)| *index == database).zip(self.clock);
        found.map_or(0, |((_, keyspace), clock)| keyspace.average_ttl_ms(clock.now_ms(self.time)))
    }

    /// Reports the nodes that can have subscribers. The list must have a node before its link is
    /// [accepted](Self::accept), and must be current when this node begins to lead.
    pub fn set_members(&mut self, members: Vec<NodeId>) {
        self.members = Some(members).filter(|members| !members.is_empty());
    }

    pub fn set_leader(&mut self, leader: Option<NodeId>) {
        let earlier = std::mem::replace(&mut self.known_leader, leader);
        if earlier == leader {
            return;
        }
        self.step_down();
        if let Some(link) = self.gateway.link() {
            self.unrouted.push(Output::Close(link));
            self.gateway.disconnected();
        }
        if earlier == Some(self.config.node) {
            self.gateway.deposed(self.time.elapsed_ms, &mut self.unrouted);
        }

        // An earlier confirmation may be older than the last leader's entries.
        self.catching_up = None;
        self.has_seen_message = false;
        self.elected_ms = self.time.elapsed_ms;
        self.resume();
    }

    /// Starts a request. Returns its number. An [`Output::Answer`] ends it.
    pub fn submit(&mut self, request: Request) -> u64 {
        let is_first = !self.gateway.has_work();
        let id = self.gateway.submit(request, self.time.elapsed_ms, &mut self.unrouted);
        // An idle node has no link, and the request must not wait for the next tick to open one.
        if is_first {
            self.resume();
        }
        id
    }

    /// The number of times that this node may have been cut off. The pops in flight were then
    /// cancelled. The driver must not submit a pop that it has received before the last time.
    pub fn cut_offs(&self) -> u64 {
        self.gateway.cut_offs
    }

    /// A number that rises whenever this node may have missed packets of its clients.
    pub fn gaps(&self) -> u64 {
        self.gateway.cut_offs + self.gateway.gaps.count
    }

    /// Ends a request's wait for a key, and its retries. Its answer still follows.
    pub fn cancel(&mut self, request: u64) {
        self.gateway.cancel(request, self.time.elapsed_ms, &mut self.unrouted);
    }

    pub fn cancel_all(&mut self) {
        self.gateway.cancel_all(self.time.elapsed_ms, &mut self.unrouted);
    }

    /// Forgets a request whose client has left.
    pub fn abandon(&mut self, request: u64) {
        self.gateway.abandon(request, &mut self.unrouted);
    }

    pub fn unwatch(&mut self, connection: u64) {
        self.gateway.send(Up::Unwatch(connection), &mut self.unrouted);
    }

    /// Reports the number of this node's subscribers to a name.
    pub fn listen(&mut self, kind: Channel, name: &[u8], count: u64) {
        self.gateway.listen(kind, name, count, &mut self.unrouted);
    }

    /// Asks the leader to log all messages, from its next response to this node until
    /// [`end_subscribing`](Self::end_subscribing). A subscriber gets each message that this node
    /// applies, so it must begin after the last one that the leader has dropped. The response to an
    /// empty pipeline shows that earlier leaders drop no more either.
    pub fn begin_subscribing(&mut self) {
        self.gateway.begin_subscribing(&mut self.unrouted);
    }

    /// Ends one [`begin_subscribing`](Self::begin_subscribing), after its calls of [`listen`](Self::listen).
    pub fn end_subscribing(&mut self) {
        self.gateway.end_subscribing(&mut self.unrouted);
    }

    /// Names a link that another node has opened.
    pub fn accept(&mut self) -> LinkId {
        LinkId(self.next_number())
    }

    /// Takes a message from a gateway. `scripts` must use the [state's](State::scripts) cache.
    pub fn receive_up(&mut self, link: LinkId, message: Up, scripts: &mut Scripts) {
        if let Up::Hello { clock: Some(reading), .. } = message
            && self.clock.is_some_and(|clock| clock.needs(reading, self.state.index))
        {
            self.take_clock_report(reading);
        }

        // A node that does not lead closes the link, so that the gateway opens another.
        if self.lead(|leader, context| leader.receive(link, message, scripts, context)).is_none() {
            self.unrouted.push(Output::Close(link));
        }
    }

    pub fn receive_down(&mut self, link: LinkId, message: Down) {
        // The gateway has already decided on the requests of an earlier link.
        if self.gateway.link() == Some(link) {
            if let Down::Clock(reading) = message {
                self.take_clock_report(reading);
            }
            self.gateway.receive(message, self.time.elapsed_ms, &mut self.unrouted);
        }
    }

    /// Reports that a link has broken, or could not be opened. The next tick opens another.
    pub fn closed(&mut self, link: LinkId) {
        if self.gateway.link() == Some(link) {
            self.gateway.broken();
        }
        self.lead(|leader, context| leader.remove_peer(link, context));
    }

    /// Runs timeouts and background work. Returns whether the next call should follow at once
    /// instead of after some tens of milliseconds.
    pub fn tick(&mut self) -> bool {
        self.resume();
        if self.leader.is_some() {
            let batch = BatchId { leader: 0, number: self.next_number() };
            self.gateway.check_majority(batch, self.time.elapsed_ms, &mut self.unrouted);
        }
        self.gateway.tick(self.time.elapsed_ms, &mut self.unrouted);
        self.readers.tick(self.time.elapsed_ms, &mut self.unrouted);
        let is_busy = self.lead(Leader::tick).unwrap_or_else(|| {
            let keyspaces = self.state.databases_mut();
            keyspaces.fold(false, |is_busy, (_, keyspace)| {
                is_busy | keyspace.maintain(Now::default(), &mut Vec::new())
            })
        });
        self.snapshots.hurry(&self.state) || is_busy
    }

    /// Whether ticks may be a second apart.
    pub fn is_idle(&self) -> bool {
        !self.is_due_to_lead() && !self.needs_link()
    }

    /// Whether [`take_outputs`](Self::take_outputs) or [`flush`](Self::flush) may have work.
    pub fn may_have_outputs(&self) -> bool {
        self.leader.is_some() || !self.unrouted.is_empty()
    }

    /// Whether [`flush`](Self::flush) would pass something to the log.
    pub fn needs_flush(&self) -> bool {
        self.leader.as_ref().is_some_and(Leader::needs_flush) || self.readers.needs_flush()
    }

    /// Passes the requests that have run to the log, and confirms the reads that have begun. Call it
    /// when no further request is at hand, and after each report from the log.
    pub fn flush(&mut self) {
        self.lead(Leader::flush);
        if self.readers.needs_flush() {
            let id = BatchId { leader: 0, number: self.next_number() };
            self.readers.flush(id, self.time.elapsed_ms, &mut self.unrouted);
        }
    }

    /// Appends the outputs. If this node leads, that runs the requests of its own clients.
    pub fn take_outputs(&mut self, scripts: &mut Scripts, outputs: &mut Vec<Output>) {
        loop {
            self.lead(|leader, context| leader.run_held(scripts, context));
            if self.unrouted.is_empty() {
                return;
            }

            // The leader's own gateway follows the same protocol as the others, but its messages
            // are delivered here. Each may cause further outputs, which the next pass takes.
            let mut batch = std::mem::replace(&mut self.unrouted, std::mem::take(&mut self.spare));
            for output in batch.drain(..) {
                match output {
                    Output::Open(link, node) if node == self.config.node => {
                        self.local_link = Some(link);
                    }
                    Output::Up(link, message) if self.local_link == Some(link) => {
                        self.receive_up(link, message, scripts);
                    }
                    Output::Down(link, message) if self.local_link == Some(link) => {
                        self.receive_down(link, message);
                    }
                    Output::Close(link) => {
                        self.closed(link);
                        outputs.push(output);
                    }
                    _ => outputs.push(output),
                }
            }
            self.spare = batch;
        }
    }

    pub fn begin_snapshot(&mut self) -> SnapshotId {
        let id = SnapshotId(self.next_number());
        self.snapshots.begin(id);
        id
    }

    /// The next chunk of a snapshot, after a step of about `step_bytes`. `None` after the last.
    pub fn next_chunk(&mut self, id: SnapshotId, step_bytes: usize) -> Option<Bytes> {
        self.snapshots.next_chunk(id, &self.state, step_bytes)
    }

    /// Frees a snapshot, whether it is complete or not.
    pub fn end_snapshot(&mut self, id: SnapshotId) {
        self.snapshots.end(id);
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn is_due_to_lead(&self) -> bool {
        self.known_leader == Some(self.config.node) && self.leader.is_none()
    }

    /// A node without clients still needs the leader's clock, in case it leads next. The leader logs
    /// all messages until each node has reported its subscribers, even if it has none.
    fn needs_link(&self) -> bool {
        self.gateway.has_work() || self.state.has_expiring_keys() || self.has_seen_message
    }

    /// Takes a time that a leader's clock has shown. The clock of a running leader never jumps.
    fn read_clock(&mut self, reading: ClockReading) {
        if let Some(clock) = self.clock.as_mut().filter(|_| self.leader.is_none()) {
            clock.read(reading, self.time, self.config.rules);
        }
    }

    fn take_clock_report(&mut self, reading: ClockReading) {
        if let Some(clock) = self.clock.as_mut().filter(|_| self.leader.is_none()) {
            clock.take_report(reading, self.time, self.config.rules);
        }
    }

    /// Takes the steps that the node lacks to serve: catching up with the log, and a link.
    fn resume(&mut self) {
        let Some(leader) = self.known_leader else { return };
        let is_due_to_lead = self.is_due_to_lead();

        // A new leader must have applied every committed batch, or its own would name the wrong
        // parent and be ignored (invariant 1).
        if (is_due_to_lead || self.clock.is_none()) && self.catching_up.is_none() {
            let batch = BatchId { leader: 0, number: self.next_number() };
            self.catching_up = Some(batch);
            self.unrouted.push(Output::Confirm(Ticket { batch, is_last: true }));
        }
        if !is_due_to_lead && self.gateway.link().is_none() && self.needs_link() {
            let link = self.accept();
            let clock = self.clock.and_then(|clock| clock.reading(self.time));
            self.gateway.connect(link, leader, clock, &mut self.unrouted);
        }
    }

    fn step_down(&mut self) {
        if let Some(leader) = self.leader.take() {
            leader.end(&mut self.parts().1);
        }
    }

    fn lead<T>(&mut self, step: impl FnOnce(&mut Leader, &mut Context<'_>) -> T) -> Option<T> {
        let (leader, mut context) = self.parts();
        Some(step(leader?, &mut context))
    }

    fn parts(&mut self) -> (Option<&mut Leader>, Context<'_>) {
        let clock_ms = self.clock.map_or(0, |clock| clock.now_ms(self.time));
        let context = Context {
            config: &self.config,
            state: &mut self.state,
            snapshots: &mut self.snapshots,
            now: Now { monotonic_ms: clock_ms, unix_ms: self.time.wall_ms },
            allowance_bytes: self.allowance_bytes,
            pressure: self.pressure,
            members: self.members.as_deref(),
            local_link: self.local_link,
            out: &mut self.unrouted,
        };
        (self.leader.as_mut(), context)
    }
}
