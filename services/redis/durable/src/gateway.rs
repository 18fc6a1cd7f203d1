//! The requests of this node's clients, from their arrival until their answer.
//!
//! Start at `submit`; `answer` is the way back. Next: `leader/requests.rs`, on the leader's node.

mod gaps;

use std::collections::BTreeMap;

use synod_engine::{NodeId, Without};

use self::gaps::Gaps;
use crate::Rules;
use crate::driver::{Answer, LinkId, Output};
use crate::message::{Channel, ClockReading, Down, Request, Response, Up, Work};
use crate::silence::{CUT_OFF_MS, Silence};

/// Time after which a request is given up. Several elections fit.
const TIMEOUT_MS: u64 = 15_000;
/// Time after which a pop that has reached no leader is given up. Its client may have timed
/// out during a partition, which also hides the end of its connection. The item would then be lost.
const POP_TIMEOUT_MS: u64 = 3_000;
/// The timeout of a pop that is already blocked. Its client may have no timeout, so it outlasts a slow election.
const BLOCKED_POP_TIMEOUT_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The request has not run, or running it again does no harm.
    Unsent,
    /// The request was sent on the current link.
    Sent,
    /// Like `Sent`, but a snapshot may have replaced the response in the log. Only the link can
    /// still bring it.
    SentBeforeSnapshot,
    /// That link has broken, so no fence can show whether the request has run.
    Lost,
    /// The request was sent on a link that has broken. A fence with this number or a higher one
    /// shows that it has not run.
    InDoubt { fence: u64 },
}

#[derive(Debug)]
struct Pending {
    request: Request,
    stage: Stage,
    /// `None` for a blocked command, until it is cancelled.
    deadline_ms: Option<u64>,
    is_cancelled: bool,
    /// Whether the request is a pop that must not be sent before the end of the [hold](gaps).
    is_held: bool,
    /// The last leader whose link broke while it had this request.
    lost_at: Option<NodeId>,
}

impl Pending {
    /// The time from which ticks must visit the request.
    fn due_ms(&self) -> u64 {
        match self.stage {
            Stage::Sent | Stage::SentBeforeSnapshot => self.deadline_ms.unwrap_or(u64::MAX),
            Stage::Unsent | Stage::InDoubt { .. } | Stage::Lost => 0,
        }
    }

    /// Whether the request has no deadline, or was submitted more than `age_ms` ago.
    fn is_older_than(&self, age_ms: u64, now_ms: u64) -> bool {
        self.deadline_ms.is_none_or(|deadline_ms| now_ms + TIMEOUT_MS > deadline_ms + age_ms)
    }

    /// Whether the request has a pop that has neither run nor begun to wait in [time](POP_TIMEOUT_MS).
    fn is_stale_pop(&self, now_ms: u64) -> bool {
        let is_running = self.deadline_ms.is_some() && !self.is_held;
        is_running && self.is_older_than(POP_TIMEOUT_MS, now_ms) && self.may_pop()
    }

    fn may_pop(&self) -> bool {
        self.request.may_write && self.request.commands.may_pop()
    }
}

#[derive(Debug)]
pub(crate) struct Gateway {
    pub(crate) id: u64,
    node: NodeId,
    rules: Without,
    /// The link to the leader, and whether that has welcomed it.
    link: Option<(LinkId, bool)>,
    /// The leader of the latest link.
    leader: Option<NodeId>,
    /// The leader of the latest welcomed link.
    welcomed_by: Option<NodeId>,
    /// The start of a time with work, and without a welcomed link.
    stranded_ms: Option<u64>,
    silence: Silence,
    pub(crate) gaps: Gaps,
    /// The number of times that this node may have been cut off.
    pub(crate) cut_offs: u64,
    pending: BTreeMap<u64, Pending>,
    /// No pending request needs a tick before this time. Blocked clients thus cost nothing.
    due_ms: u64,
    last_request: u64,
    /// The number of links that have broken, which is the number of the next fence.
    breaks: u64,
    listeners: BTreeMap<(Channel, Vec<u8>), u64>,
    /// The number of clients that are about to subscribe.
    expected_listeners: usize,
}

impl Gateway {
    pub(crate) fn new(id: u64, node: NodeId, rules: Without) -> Self {
        Self {
            id,
            node,
            rules,
            link: None,
            leader: None,
            welcomed_by: None,
            stranded_ms: None,
            silence: Silence::default(),
            gaps: Gaps::default(),
            cut_offs: 0,
            pending: BTreeMap::new(),
            due_ms: 0,
            last_request: 0,
            breaks: 0,
            listeners: BTreeMap::new(),
            expected_listeners: 0,
        }
    }

    pub(crate) fn link(&self) -> Option<LinkId> {
        self.link.map(|(link, _)| link)
    }

    pub(crate) fn open_link(&self) -> Option<LinkId> {
        self.link.filter(|(_, is_welcomed)| *is_welcomed).map(|(link, _)| link)
    }

    /// Whether a link is needed. An idle node has none.
    pub(crate) fn has_work(&self) -> bool {
        !self.pending.is_empty() || !self.listeners.is_empty()
    }

    pub(crate) fn connect(
        &mut self,
        link: LinkId,
        leader: NodeId,
        clock: Option<ClockReading>,
        out: &mut Vec<Output>,
    ) {
        self.link = Some((link, false));
        self.leader = Some(leader);
        // A fence is a write to the log, which reads must do without when the disks are full.
        let is_in_doubt =
            self.pending.values().any(|pending| matches!(pending.stage, Stage::InDoubt { .. }));
        let fence = if is_in_doubt { self.breaks } else { 0 };
        out.extend([
            Output::Open(link, leader),
            Output::Up(link, Up::Hello { gateway: self.id, fence, clock }),
        ]);
    }

    /// The link has ended by itself, as it does when the leader crashes.
    pub(crate) fn broken(&mut self) {
        // One lost leader is a failover. If a second is lost with the same request, that may be the
        // cause, and must not end a third. A blocked command has already run once without harm, and
        // waits through any number of leaders.
        for pending in self.pending.values_mut() {
            if pending.stage == Stage::Sent && pending.request.work != Work::Wait {
                let earlier = std::mem::replace(&mut pending.lost_at, self.leader);
                pending.is_cancelled |= earlier.is_some() && earlier != self.leader;
            }
        }
        self.disconnected();
    }

    pub(crate) fn disconnected(&mut self) {
        self.link = None;
        self.breaks += 1;
        self.due_ms = 0;

        // A read can simply be sent again. A write may be in a batch that the log still commits, so
        // it waits for its response or for the fence (invariant 4).
        for pending in self.pending.values_mut() {
            let is_in_doubt = pending.request.may_write && self.rules.retry_waits_for_fence();
            pending.stage = match pending.stage {
                Stage::Sent if is_in_doubt => Stage::InDoubt { fence: self.breaks },
                Stage::Sent => Stage::Unsent,
                Stage::SentBeforeSnapshot => Stage::Lost,
                other @ (Stage::Unsent | Stage::InDoubt { .. } | Stage::Lost) => other,
            };
        }
    }

    /// Sends a message that has no meaning on a later link.
    pub(crate) fn send(&self, message: Up, out: &mut Vec<Output>) {
        out.extend(self.open_link().map(|link| Output::Up(link, message)));
    }

    pub(crate) fn listen(&mut self, kind: Channel, name: &[u8], count: u64, out: &mut Vec<Output>) {
        match count {
            0 => self.listeners.remove(&(kind, name.into())),
            _ => self.listeners.insert((kind, name.into()), count),
        };
        self.send(Up::Listen(kind, name.into(), count), out);
    }

    pub(crate) fn begin_subscribing(&mut self, out: &mut Vec<Output>) {
        self.expected_listeners += 1;
        self.send_listed(out);
    }

    pub(crate) fn end_subscribing(&mut self, out: &mut Vec<Output>) {
        self.expected_listeners -= 1;
        self.send_listed(out);
    }

    /// Reports whether the leader knows all subscribers of this node.
    fn send_listed(&mut self, out: &mut Vec<Output>) {
        match self.expected_listeners {
            0 => self.send(Up::Listed(self.node), out),
            _ => self.send(Up::Unlisted(self.node), out),
        }
    }

    pub(crate) fn submit(&mut self, request: Request, now_ms: u64, out: &mut Vec<Output>) -> u64 {
        self.last_request += 1;
        if request.may_write {
            self.gaps.last_write_ms = Some(now_ms);
        }
        // A wait continues a command that may have arrived before the gap.
        let is_held =
            self.gaps.hold_ms.is_some() && request.work == Work::Wait && request.may_write;
        let stage = match self.open_link().filter(|_| !is_held) {
            Some(link) => {
                out.push(Output::Up(link, Up::Request(self.last_request, request.clone())));
                Stage::Sent
            }
            None => Stage::Unsent,
        };

        // The request is kept, so that it can be sent again. The driver times blocked commands.
        let deadline_ms = (request.work != Work::Wait).then_some(now_ms + TIMEOUT_MS);
        let pending =
            Pending { request, stage, deadline_ms, is_cancelled: false, is_held, lost_at: None };
        self.due_ms = self.due_ms.min(pending.due_ms());
        let earlier = self.pending.insert(self.last_request, pending);
        assert!(earlier.is_none(), "a gateway uses no number twice");
        self.last_request
    }

    /// Ends a request's wait, and its retries. Its answer still follows, because it may have run.
    pub(crate) fn cancel(&mut self, id: u64, now_ms: u64, out: &mut Vec<Output>) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        pending.is_cancelled = true;
        pending.deadline_ms = Some(now_ms + TIMEOUT_MS);
        self.due_ms = self.due_ms.min(pending.due_ms());
        match pending.stage {
            Stage::Sent | Stage::SentBeforeSnapshot => self.send(Up::Cancel(id), out),
            Stage::Unsent => self.send_unsent(out),
            Stage::InDoubt { .. } | Stage::Lost => {}
        }
    }

    pub(crate) fn cancel_all(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        for id in Vec::from_iter(self.pending.keys().copied()) {
            self.cancel(id, now_ms, out);
        }
    }

    /// Forgets a request whose client has left. It is not sent again, or it could undo a later write.
    pub(crate) fn abandon(&mut self, id: u64, out: &mut Vec<Output>) {
        if self.pending.remove(&id).is_some_and(|pending| pending.request.work == Work::Wait) {
            self.send(Up::Cancel(id), out);
        }
    }

    pub(crate) fn receive(&mut self, message: Down, now_ms: u64, out: &mut Vec<Output>) {
        match message {
            Down::Welcome => {
                // The other nodes have kept their leader, or have replaced this node. Any other change
                // of the leader may explain the silence, and pops outlive it.
                let earlier = std::mem::replace(&mut self.welcomed_by, self.leader);
                let silent_ms = self.silence.end(now_ms);
                if silent_ms >= CUT_OFF_MS && [self.leader, Some(self.node)].contains(&earlier) {
                    self.end_pops(|_| true, out);
                } else {
                    self.note_gap(silent_ms, now_ms, out);
                }
                self.link = self.link().map(|link| (link, true));
                self.stranded_ms = None;
                for ((kind, name), count) in &self.listeners {
                    self.send(Up::Listen(*kind, name.clone(), *count), out);
                }
                self.send_listed(out);
                self.send_unsent(out);
            }
            // Only a hold ends a wait that its client has not cancelled.
            Down::Response(id, Response { replies, needed_bytes: None, .. })
                if replies.is_empty()
                    && self.pending.get(&id).is_some_and(|pending| {
                        pending.request.work == Work::Wait && !pending.is_cancelled
                    }) =>
            {
                self.receive(Down::Undone(id), now_ms, out);
            }
            Down::Response(id, response) => self.answer(id, response, out),
            // The next tick sends it, by when the log may have room again.
            Down::Undone(id) => {
                let Some(pending) = self.pending.get_mut(&id) else { return };
                pending.stage = Stage::Unsent;
                // The timeout is for a missing leader. A busy one only slows its clients.
                pending.deadline_ms = pending.deadline_ms.map(|_| now_ms + TIMEOUT_MS);
                self.due_ms = 0;
            }
            Down::Probe => self.send(Up::Alive, out),
            Down::Clock(reading) => {
                let missed_ms = self.silence.missed_ms(reading.clock_ms, now_ms);
                self.note_gap(missed_ms, now_ms, out);
                // The welcome ends the silence before a new link.
                if self.open_link().is_some() {
                    match self.silence.end_with(reading.clock_ms, now_ms) {
                        (_, true) => self.end_pops(|_| true, out),
                        (silent_ms, false) => self.note_gap(silent_ms, now_ms, out),
                    }
                }
            }
        }
    }

    pub(crate) fn awaits(&self, id: u64) -> bool {
        self.pending.contains_key(&id)
    }

    /// The response of a write arrives twice: on the link, and in the log.
    pub(crate) fn answer(&mut self, id: u64, mut response: Response, out: &mut Vec<Output>) {
        if let Some(Pending { request, .. }) = self.pending.remove(&id) {
            response.continuation = response.is_continued().then_some(id);
            out.push(Output::Answer(request.connection, Answer::Done(response, request.commands)));
        }
    }

    pub(crate) fn fenced(&mut self, number: u64, out: &mut Vec<Output>) {
        // The response of a write that has run precedes the fence in the log, and has removed its
        // request by now. The requests that are left have not run.
        for pending in self.pending.values_mut() {
            if matches!(pending.stage, Stage::InDoubt { fence } if fence <= number) {
                pending.stage = Stage::Unsent;
            }
        }
        self.send_unsent(out);
    }

    fn send_unsent(&mut self, out: &mut Vec<Output>) {
        let link = self.open_link();
        self.pending.retain(|id, pending| {
            if pending.stage == Stage::Unsent && pending.is_cancelled {
                out.push(Output::Answer(pending.request.connection, Answer::NotRun));
                return false;
            }
            if let Some(link) = link.filter(|_| pending.stage == Stage::Unsent && !pending.is_held)
            {
                out.push(Output::Up(link, Up::Request(*id, pending.request.clone())));
                pending.stage = Stage::Sent;
            }
            true
        });
    }

    /// Gives up the requests that are `chosen`.
    fn fail(&mut self, chosen: impl Fn(&Pending) -> bool, out: &mut Vec<Output>) {
        let failed = Vec::from_iter(self.pending.extract_if(.., |_, pending| chosen(pending)));
        for (id, pending) in failed {
            let may_have_run = pending.stage != Stage::Unsent && pending.request.may_write;
            let answer = if may_have_run { Answer::Unknown } else { Answer::NotRun };
            out.push(Output::Answer(pending.request.connection, answer));
            self.send(Up::Cancel(id), out);
        }
    }

    /// A snapshot has replaced entries of the log, with their responses and messages.
    pub(crate) fn missed_entries(&mut self, out: &mut Vec<Output>) {
        self.fail(|pending| matches!(pending.stage, Stage::InDoubt { .. }), out);
        // A small log makes snapshots common under heavy writes, which must not fail for that.
        for pending in self.pending.values_mut() {
            if pending.stage == Stage::Sent && pending.request.may_write {
                pending.stage = Stage::SentBeforeSnapshot;
            }
        }
        out.push(Output::MessagesLost);
    }

    pub(crate) fn tick(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        if self.link.is_some() || self.has_work() {
            self.silence.count(now_ms);
        } else {
            // An idle node expects no message.
            self.silence.reset(now_ms);
        }

        // Clients that wait without a limit must learn that this node is cut off, and go to another.
        let is_stranded = self.has_work() && self.open_link().is_none();
        self.stranded_ms = is_stranded.then(|| self.stranded_ms.unwrap_or(now_ms));
        if self.stranded_ms.is_some_and(|since_ms| now_ms > since_ms + BLOCKED_POP_TIMEOUT_MS) {
            self.fail(|pending| pending.deadline_ms.is_none() && pending.request.may_write, out);
        }
        if self.stranded_ms.take_if(|since_ms| now_ms > *since_ms + TIMEOUT_MS).is_some() {
            self.fail(|pending| pending.deadline_ms.is_none(), out);
            out.push(Output::MessagesLost);
        }
        if now_ms < self.due_ms && self.gaps.hold_ms.is_none() {
            return;
        }

        for pending in self.pending.values_mut().filter(|pending| pending.due_ms() == 0) {
            pending.is_cancelled = pending.is_cancelled || pending.is_stale_pop(now_ms);
        }
        self.fail(
            |pending| {
                pending.stage == Stage::Lost
                    || pending.deadline_ms.is_some_and(|deadline_ms| now_ms > deadline_ms)
            },
            out,
        );
        self.end_hold(now_ms);
        self.send_unsent(out);
        self.due_ms = self.pending.values().map(Pending::due_ms).min().unwrap_or(u64::MAX);
    }
}
