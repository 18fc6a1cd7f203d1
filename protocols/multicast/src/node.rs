//! The member engine: the dispatch table, and the work at the end of each batch of inputs.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};

use synod_engine::{
    Context, Corrupt, Engine, Incarnation, Input, Instant, Narrative, NoRecord, NodeId, Scene,
    SmallMap, Sound,
};

use crate::absent::Absent;
use crate::backlog::{Backlog, PAST, Waiting};
use crate::change::Change;
use crate::detector::Detector;
use crate::group::Group;
use crate::parity::Loss;
use crate::past::Past;
use crate::repair::{RepairRequest, RepairWindow, RoundTrip, Source};
use crate::stream::Stream;
use crate::{Config, Counts, Event, Member, Message, Refusal, Request, Rules, Timer, View, ViewId};

/// Copies of the last status. If all are lost, the others wait for the member's timeout.
const LEAVE_STATUS_COPIES: usize = 3;

/// A member of a multicast group. It starts in a view of its own and looks for the others.
#[derive(Clone)]
pub struct Multicast<R = Sound> {
    pub(crate) config: Arc<Config<R>>,
    pub(crate) me: Member,
    /// The current view.
    pub(crate) group: Group,
    /// The view change in progress. No new packets are sent during it.
    pub(crate) change: Option<Change>,
    /// The highest view number seen.
    pub(crate) highest: u64,
    /// Number of view changes that timed out since the current view began.
    pub(crate) attempts: u32,
    /// Other groups whose first member has exchanged greetings with this node since the last
    /// heartbeat.
    pub(crate) other_groups: Vec<Arc<[Member]>>,
    /// Incarnations that were replaced by a restart under the same id. They may not rejoin.
    pub(crate) replaced: VecDeque<Member>,
    pub(crate) detector: Detector,
    /// See [`tolerate_silence`](Self::tolerate_silence).
    pub(crate) min_silent_heartbeats: u32,
    /// Heartbeats that must pass before this member may leave.
    pub(crate) linger: u32,
    pub(crate) absent: Absent,
    pub(crate) backlog: Backlog,
    pub(crate) past: Past,
    pub(crate) round_trip: RoundTrip,
    pub(crate) repair_window: RepairWindow,
    pub(crate) loss: Loss,
    pub(crate) counts: Counts,
    pub(crate) stage: Stage,
    /// A buffer for events, reused across batches.
    events: Vec<Event>,
}

/// This node's progress in leaving the group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stage {
    Member,
    /// The node leaves once all members have its messages.
    Leaving,
    Left,
}

impl<R: Rules> Engine for Multicast<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = NoRecord;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = View;

    fn new(config: Config<R>) -> Self {
        let me = Member { node: config.node, life: Incarnation(0) };
        Self {
            group: Group::new(ViewId { number: 0, nonce: 0 }, [me].into(), 0, None),
            absent: Absent::new(config.members.iter().copied().filter(|node| *node != me.node)),
            config: Arc::new(config),
            me,
            change: None,
            highest: 0,
            attempts: 0,
            other_groups: Vec::new(),
            replaced: VecDeque::new(),
            detector: Detector::default(),
            min_silent_heartbeats: 0,
            linger: 0,
            backlog: Backlog::default(),
            past: Past::default(),
            round_trip: RoundTrip::default(),
            repair_window: RepairWindow::INITIAL,
            loss: Loss::default(),
            counts: Counts::default(),
            stage: Stage::Member,
            events: Vec::new(),
        }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Request { token, request: Request::Cast { order, uniform, payload } } => {
                self.cast(context, Waiting { token, order, uniform, payload });
            }
            _ if self.stage == Stage::Left => {}
            Input::Start => self.start(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(Timer::Heartbeat) => self.beat(context),
            // `Input::Flush` follows and requests the missing packets.
            Input::Timer(Timer::Repair) => {}
            Input::Timer(Timer::Quiet) => self.insist(context),
            Input::Request { request: Request::Leave, .. } => self.stage = Stage::Leaving,
            Input::Flush => self.flush(context),
            Input::TaskDone { output, .. } => match output {},
            Input::Cancel(_) | Input::Link { .. } | Input::Applied(_) => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        self.group.hash(hasher);
        self.change.hash(hasher);
        self.detector.hash(hasher);
        self.absent.hash(hasher);
        self.backlog.hash(hasher);
        self.past.hash(hasher);
        (self.me, self.highest, self.round_trip, self.loss, self.stage).hash(hasher);
        (self.min_silent_heartbeats, self.linger, self.repair_window).hash(hasher);
    }

    fn view(&self) -> View {
        View {
            id: self.group.id,
            members: self.group.members.iter().map(|member| member.node).collect(),
            is_changing: self.change.is_some(),
            counts: self.counts,
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = crate::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Multicast<R> {
    /// Whether the backlog has room for a payload of usual size. Check this before
    /// [`Request::Cast`] to apply backpressure.
    pub fn has_room(&self) -> bool {
        self.backlog.size_bytes() <= self.config.max_backlog_bytes / 2
    }

    /// This node's message and packet counters since it started.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// By sender, the number of messages that were sent since this member joined and that catch-up could not bring.
    /// Always empty if [`Config::past_messages`] is 0. An [`Event::Lost`] follows each increase.
    pub fn missed(&self) -> &SmallMap<NodeId, u64> {
        self.past.missed()
    }

    /// Raises the timeout above [`Config::silent_heartbeats`], for a driver that knows of a slow link. 0 undoes it.
    pub fn tolerate_silence(&mut self, heartbeats: u32) {
        self.min_silent_heartbeats = heartbeats;
    }

    /// The members of the current view, including this node, sorted by id.
    pub fn members(&self) -> &[Member] {
        &self.group.members
    }

    /// The number of packets stored because some member may still lack them.
    pub fn remembered(&self) -> usize {
        self.group.streams.iter().map(Stream::len).sum()
    }

    /// Whether all accepted messages have been sent.
    pub fn is_idle(&self) -> bool {
        self.backlog.is_empty()
    }

    pub fn has_left(&self) -> bool {
        self.stage == Stage::Left
    }

    fn start(&mut self, context: &mut Context<'_, Self>) {
        self.me.life = Incarnation(context.random().bits());
        self.propose(context, [self.me].into());
        self.beat(context);
    }

    fn cast(&mut self, context: &mut Context<'_, Self>, waiting: Waiting) {
        let (size_bytes, token) = (waiting.payload.len(), waiting.token);
        let max_bytes = self.config.max_payload_bytes;
        let refusal = if self.stage != Stage::Member {
            Refusal::Leaving
        } else if size_bytes > max_bytes {
            Refusal::TooLarge { max_bytes }
        } else if self.backlog.size_bytes() + size_bytes > self.config.max_backlog_bytes {
            Refusal::Busy
        } else {
            return self.backlog.push(waiting);
        };
        context.emit_now(Event::Refused { token, refusal });
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        match message {
            Message::Data { view, of, packet, answers } => {
                if self.sender_index(context, from, view).is_some() {
                    let answer = |(asker, stamp_us)| Source::Answer { asker, stamp_us };
                    let source = answers.map_or(Source::Original, answer);
                    self.take(context, usize::from(of), packet, source);
                }
            }
            Message::Parity { view, first, more, sum } => {
                if let Some(index) = self.sender_index(context, from, view) {
                    self.rebuild(context, index, first..=first.saturating_add(more.into()), &sum);
                }
            }
            Message::Status { view, sent, stable, have, loss_percent, leaves } => {
                if let Some(index) = self.sender_index(context, from, view) {
                    self.group.loss_percent[index] = loss_percent;
                    self.status_received(context, index, sent, stable, &have);
                    if leaves {
                        self.detector.left(self.group.members[index]);
                        self.review(context);
                    }
                }
            }
            Message::Nack { view, of, asks, missing, stamp_us, round_trip_us } => {
                if let Some(index) = self.sender_index(context, from, view) {
                    let (asker, of, asks) = (index as u8, usize::from(of), usize::from(asks));
                    let request = RepairRequest { asker, stamp_us, round_trip_us, of, asks };
                    self.asked(context, request, &missing);
                }
            }
            Message::Hello(hello) => self.greeted(context, from, &hello),
            Message::Flush(flush) => self.flushed(context, from, flush),
        }
    }

    /// Returns the sender's index if its message belongs to the current view. A message from the
    /// next view installs that view first.
    fn sender_index(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        view: ViewId,
    ) -> Option<usize> {
        self.install_if_begun(context, from, view);
        let index = (view == self.group.id).then(|| self.group.index(from))??;
        if self.change.is_none() {
            self.detector.record_contact(self.group.members[index]);
        }
        Some(index)
    }

    /// Ends a batch of inputs: sends, delivers, requests repairs and acknowledges.
    fn flush(&mut self, context: &mut Context<'_, Self>) {
        let mut events = core::mem::take(&mut self.events);
        if self.change.is_none() && self.group.members.len() >= self.config.min_members {
            self.send(context, &mut events);
        }
        self.group.deliver(self.config.rules, false, &mut events);
        self.emit_events(context, &mut events);
        self.events = events;
        self.ask(context);
        if self.change.is_none() {
            self.acknowledge(context);
            self.leave(context);
        }
    }

    /// Emits `events` to the local user. Catch-up messages are unpacked first.
    pub(crate) fn emit_events(&mut self, context: &mut Context<'_, Self>, events: &mut Vec<Event>) {
        let most = self.config.past_messages;
        for event in events.drain(..) {
            match &event {
                Event::Delivered { sender, number: PAST, payload, .. } => {
                    if let Some(index) = self.group.index(*sender).filter(|_| most > 0) {
                        let (rules, reporter) = (self.config.rules, self.group.members[index]);
                        context.emit_all_now(self.past.receive(rules, most, reporter, payload));
                    }
                    continue;
                }
                Event::Delivered { sender, number, payload, .. } => {
                    self.counts.delivered += 1;
                    if most > 0
                        && let Some(index) = self.group.index(*sender)
                    {
                        let sender = self.group.members[index];
                        self.past.remember(most, sender, *number, payload.clone());
                    }
                }
                Event::Sent { .. } => self.counts.sent += 1,
                _ => {}
            }
            context.emit_now(event);
        }
    }

    /// Completes a requested leave once this node's messages are stable and delivered locally.
    /// Messages still queued in a view below `min_members` are refused.
    fn leave(&mut self, context: &mut Context<'_, Self>) {
        if self.stage == Stage::Leaving && self.group.members.len() < self.config.min_members {
            for token in self.backlog.give_up() {
                context.emit_now(Event::Refused { token, refusal: Refusal::Leaving });
            }
        }
        let lingers = self.linger > 0 && self.counts.sent > 0;
        let is_done = self.backlog.is_empty() && self.group.mine().len() == 0 && !lingers;
        if self.stage == Stage::Leaving && is_done {
            (0..LEAVE_STATUS_COPIES).for_each(|_| self.send_status(context, None, true));
            self.stage = Stage::Left;
            for timer in [Timer::Heartbeat, Timer::Repair, Timer::Quiet] {
                context.cancel_timer(timer);
            }
            context.emit_now(Event::Left);
        }
    }
}
