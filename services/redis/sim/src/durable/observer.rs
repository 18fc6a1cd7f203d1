//! Checks three rules on the messages from the leader to the gateways. The history shows none: a
//! dead client returns nothing, and only a bound from the network limits how late a clock may be.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_engines::Wired;
use synod_redis_durable::Down;

use super::clients::FIRST_JOB;
use super::history::Answer;
use super::node::{Context, Shared};

pub(super) const GATEWAY_IS_ALIVE: &str = "No Job Goes To A Gateway That Was Dead At Its Push";
pub(super) const POP_IS_RECENT: &str = "No Job Goes To A Pop That Began Before A Partition";
pub(super) const CLOCK_IS_KEPT: &str = "A Failover Does Not Extend Lifetimes";

/// The time that a node's clock may lose to its allowance for drift during a run.
const DRIFT_MS: i64 = 200;

/// The number of a node's ticks without a message that show a partition. Each takes 25 ms or more.
const CUT_OFF_TICKS: u32 = 14;
/// The number of such ticks that show a gap, and the time after it in which TCP may repeat a packet.
const GAP_TICKS: u32 = 18;
const RETRANSMISSION: Duration = Duration::from_millis(600);

/// Facts about the whole cluster, which no single node has.
#[derive(Default)]
pub(super) struct Overview {
    /// The time of the last message that each gateway has received, by its node and start.
    heard: BTreeMap<(NodeId, u32), Duration>,
    /// The last request that each gateway had sent before a partition ended.
    cut_off: BTreeMap<(NodeId, u32), u64>,
    /// The last request that each gateway had sent before a gap ended, and that time, by the next leader.
    gaps: BTreeMap<((NodeId, u32), NodeId), (u64, Duration)>,
    /// The number of elections that were won.
    term: u64,
    /// The term in which each reading of the clock was sent, by its encoding.
    readings: BTreeMap<Vec<u8>, u64>,
    /// The term of each proposed entry, until a node applies it.
    entries: BTreeMap<Bytes, u64>,
    /// The latest term whose leader has caught up with the log.
    serving_term: u64,
    /// The latest term in which a deposed leader's entry was committed after all. Its clock then holds.
    overruled_term: u64,
    /// Whether a node with a wrong wall clock has led before a leader had sent it the time.
    pub has_wrong_clock: bool,
}

impl Overview {
    pub(super) fn applied(&mut self, entry: &[u8]) {
        if self.entries.remove(entry).is_some_and(|term| term < self.serving_term) {
            self.overruled_term = self.serving_term;
        }
    }
}

pub(super) struct Observer {
    shared: Rc<Shared>,
    /// A node ignores readings of the clock until it has caught up with the log.
    has_caught_up: bool,
    /// The last term that this node has won.
    term: u64,
    /// The latest term of which the node has a reading, and the best offset of these from real time.
    best_reading: Option<(u64, i64)>,
    /// The leader of the gateway's last link, and that of the last welcomed one.
    pub leader: Option<NodeId>,
    welcomed_by: Option<NodeId>,
    pub is_welcomed: bool,
    /// The highest number of a request that the gateway has sent.
    pub last_request: u64,
    /// The ticks since the gateway's last message.
    pub silent_ticks: u32,
}

fn encoded(message: &Down) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.write(&mut bytes);
    bytes
}

/// Only the reply of `BLPOP` names a list, and only that of the script is a single string.
fn has_job(reply: &[u8]) -> bool {
    String::from_utf8_lossy(reply).contains("/running\r\n")
        || (reply.starts_with(b"$") && !reply.starts_with(b"$-"))
}

impl Observer {
    pub(super) fn new(shared: Rc<Shared>) -> Self {
        Self {
            shared,
            has_caught_up: false,
            term: 0,
            best_reading: None,
            leader: None,
            welcomed_by: None,
            is_welcomed: false,
            last_request: 0,
            silent_ticks: 0,
        }
    }

    pub(super) fn wall_error_ms<L: Wired>(&self, context: &Context<'_, L>) -> u64 {
        if context.start_count() > 1 { self.shared.wall_error_ms } else { 0 }
    }

    pub(super) fn elected<L: Wired>(&mut self, context: &mut Context<'_, L>) {
        let overview = &mut *self.shared.overview.borrow_mut();
        overview.term += 1;
        self.term = overview.term;
        self.welcomed_by = None;
        if self.wall_error_ms(context) > 0 {
            overview.has_wrong_clock |= self.best_reading.is_none();
            if !overview.has_wrong_clock {
                context.reached("leader with a wrong wall clock");
            }
        }
    }

    pub(super) fn proposed(&self, entry: &Bytes) {
        self.shared.overview.borrow_mut().entries.insert(entry.clone(), self.term);
    }

    pub(super) fn confirmed(&mut self) {
        self.has_caught_up = true;
        let overview = &mut *self.shared.overview.borrow_mut();
        overview.serving_term = overview.serving_term.max(self.term);
    }

    pub(super) fn received<L: Wired>(&mut self, context: &Context<'_, L>, message: &Down) {
        let overview = &mut *self.shared.overview.borrow_mut();
        let gateway = (context.node(), context.start_count());
        overview.heard.insert(gateway, context.now());

        if *message == Down::Welcome
            && let Some(leader) = self.leader
        {
            self.is_welcomed = true;
            // No election explains the silence if the leader is the same as before.
            if self.welcomed_by.replace(leader) == self.leader && self.silent_ticks >= CUT_OFF_TICKS
            {
                overview.cut_off.insert(gateway, self.last_request);
            } else if self.silent_ticks >= GAP_TICKS {
                overview.gaps.insert((gateway, leader), (self.last_request, context.now()));
            }
        }
        if self.is_welcomed {
            self.silent_ticks = 0;
        }

        if let Down::Clock(reading) = message
            && self.has_caught_up
        {
            let offset_ms = reading.clock_ms as i64 - context.now().as_millis() as i64;
            let term = overview.readings[&encoded(message)];
            self.best_reading = self.best_reading.max(Some((term, offset_ms)));
        }
    }

    pub(super) fn sent<L: Wired>(
        &mut self,
        context: &mut Context<'_, L>,
        gateway: Option<(NodeId, u32)>,
        message: &Down,
    ) {
        match (message, gateway) {
            (Down::Clock(reading), _) => {
                self.shared.overview.borrow_mut().readings.insert(encoded(message), self.term);
                self.check_clock(context, reading.clock_ms);
            }
            (Down::Response(request, response), Some(gateway)) if has_job(&response.replies) => {
                let gap =
                    self.shared.overview.borrow().gaps.get(&(gateway, context.node())).copied();
                let is_early = gap.is_some_and(|(last, ended)| {
                    *request <= last && context.now() < ended + RETRANSMISSION
                });
                if is_early || self.shared.overview.borrow().cut_off.get(&gateway) >= Some(request)
                {
                    let detail = format!("request {request} of node {} has got a job", gateway.0);
                    context.violated(POP_IS_RECENT, detail);
                }
                self.check_pop(context, gateway, &Answer::of(&response.replies));
            }
            (Down::Probe, _) => context.reached("gateway probed"),
            _ => {}
        }
    }

    /// A leader's clock is at least as far as the readings that it has got from its predecessor.
    fn check_clock<L: Wired>(&self, context: &mut Context<'_, L>, clock_ms: u64) {
        let Overview { term: latest, overruled_term, .. } = *self.shared.overview.borrow();
        let is_predecessor = |term| latest == self.term && term + 1 == latest;
        let known =
            self.best_reading.filter(|(term, _)| is_predecessor(*term) && *term > overruled_term);
        let Some((_, offset_ms)) = known else { return };
        context.reached("clock continued");
        let late_ms = context.now().as_millis() as i64 + offset_ms - clock_ms as i64;
        if late_ms > DRIFT_MS {
            context.violated(CLOCK_IS_KEPT, format!("the clock of the keys is {late_ms} ms late"));
        }
    }

    /// A gateway that has received nothing since a push looks the same as a dead one.
    fn check_pop<L: Wired>(
        &self,
        context: &mut Context<'_, L>,
        gateway: (NodeId, u32),
        answer: &Answer,
    ) {
        let job = answer.0[0];
        // The check of the history reports a job whose push has not run.
        let Some(push) = &self.shared.calls.borrow()[(job - FIRST_JOB) as usize] else { return };
        let pushed = Duration::from_nanos(push.invoked);
        let heard = self.shared.overview.borrow().heard[&gateway];
        if heard < pushed {
            let detail = format!(
                "job {job} was pushed at {pushed:?}, and went to node {}, which has received nothing since {heard:?}",
                gateway.0
            );
            context.violated(GATEWAY_IS_ALIVE, detail);
        }
    }
}
