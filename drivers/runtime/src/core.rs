//! The core of a node. In each turn it takes the pending input, steps the affected engines, and
//! dispatches their effects.
//!
//! The core is one task on a current-thread runtime, shared with the connections, and never blocks.
//! Control traffic goes first, and each kind of input is limited per turn. Groups without input
//! cost nothing. All records of a turn go to the disk together.
//!
//! Start at `Core::turn`. A write takes several turns:
//!
//! 1. `take_calls` in [`input`] admits it (`requests/user.rs`) and steps the engine (`host.rs`).
//! 2. `flush` performs the [`effects`]: a record for `storage/sync.rs`, and messages for the peers.
//! 3. `take_durable` and `take_messages` bring the acknowledgements, until the engine commits.
//! 4. `deliver` passes the committed entries to `apply/replica.rs`.
//!
//! [`group`] has the state of each group, [`links`] the peers, [`publish`] the published status, and
//! [`verdict`] the health.

mod deferral;
mod disk;
pub(crate) mod effects;
pub(crate) mod followers;
pub(crate) mod group;
pub(crate) mod inbox;
pub(crate) mod incarnations;
mod input;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod log;
pub(crate) mod publish;
pub(crate) mod stall;
mod stopped;
pub(crate) mod verdict;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use synod_consensus::{Request, Status};
use synod_engine::{Instant, NodeId, Position, Token};
use synod_replica::NOBODY;
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until, timeout};

use crate::api::groups::GroupSlot;
use crate::clock::Clock;
use crate::compare::Comparisons;
use crate::core::effects::Shared;
use crate::core::followers::Followers;
use crate::core::group::Group;
use crate::core::inbox::{Arrivals, Inbox, Stop};
use crate::core::links::Dial;
use crate::core::log::LogInput;
use crate::core::stall::Stall;
use crate::core::verdict::Checks;
use crate::host::timers::Wheel;
use crate::metrics::Metrics;
use crate::requests::queue::RequestSignal;
use crate::{Disk, Limits, StopReason};

/// Minimum interval between publications of a group's status. Also the longest delay before the
/// core sees apply progress.
pub(crate) const PUBLISH_EVERY: Duration = Duration::from_millis(20);

/// Timeout of a graceful stop for syncing the disk and sending the last messages.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which a failed node waits for another node to take over leadership.
const HANDOVER: Duration = Duration::from_secs(2);

/// The task that steps the engines of all groups and dispatches their effects.
pub(crate) struct Core {
    pub(crate) groups: Vec<Group>,
    pub(crate) shared: Shared,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) signal: Arc<RequestSignal>,
    pub(crate) wake: Arc<Notify>,
    pub(crate) limits: Limits,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) disk: Disk,
    pub(crate) free: Disk,
    pub(crate) log_full: bool,
    /// The earliest time of the next handover because of a low disk.
    pub(crate) next_handover: Instant,
    pub(crate) clock: Clock,
    pub(crate) taken: Arrivals,
    /// Groups that may have queued requests. A group may appear twice.
    pub(crate) calling: VecDeque<GroupSlot>,
    /// Groups that had input in this turn.
    pub(crate) dirty: Vec<GroupSlot>,
    /// Groups with output to deliver at the end of this turn.
    pub(crate) with_output: Vec<GroupSlot>,
    /// A buffer for passing callers' requests to a log. Empty between groups.
    pub(crate) asked: Vec<(Token, Request)>,
    pub(crate) wheel: Wheel,
    pub(crate) stall: Stall,
    pub(crate) checks: Checks,
    /// The groups that wait for the disk, in the order of their records.
    pub(crate) awaited: VecDeque<PendingSync>,
    /// The durable position among the records of all groups.
    pub(crate) durable: Position,
    /// Whether anything was being applied when the last turn began, or was applied in it.
    pub(crate) was_applying: bool,
    /// Groups whose publication is deferred, ordered by due time.
    pub(crate) unpublished: VecDeque<(Instant, GroupSlot)>,
    /// Peers that left all groups, with the time at which their links close.
    pub(crate) departing: VecDeque<(Instant, NodeId)>,
    pub(crate) dial: Dial,
    pub(crate) followers: Followers,
    pub(crate) comparisons: Comparisons,
}

/// Records of a group that are not durable yet.
pub(crate) struct PendingSync {
    slot: GroupSlot,
    /// The position of the last one among the group's own records.
    in_group: Position,
    /// The position among the records of all groups that the disk must reach.
    in_journal: Position,
}

impl Core {
    /// Runs until the node stops, and returns the reason.
    pub(crate) async fn run(mut self) -> Stop {
        let mut sleep = std::pin::pin!(sleep_until(self.clock.at(self.clock.now())));
        let now = self.clock.now();
        self.start_comparisons(now);
        for slot in (0..self.groups.len()).map(GroupSlot) {
            self.input(slot).log.take(now, LogInput::Start);
        }

        // Queue the state machines' initial work before any request.
        self.flush(now);

        let stop = loop {
            let more = self.turn();
            if let Some(why) = self.taken.leave.take() {
                break self.leave(why).await;
            }
            match self.taken.stop.take() {
                Some(Stop::Gracefully) => break self.finish().await,
                Some(stop) => break stop,
                None => {}
            }

            // The connections run on this thread too. Without a yield, a busy core would starve
            // them.
            if more {
                tokio::task::yield_now().await;
                continue;
            }

            // No wake-up is lost between the turn and this wait, because `Notify` stores one.
            self.arm(sleep.as_mut());
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = &mut sleep => {}
            }
        };

        // Every request gets an outcome, also when the node stops on a failure.
        for slot in (0..self.groups.len()).map(GroupSlot) {
            self.groups[slot.0].user.abandon();
            self.note_output(slot);
        }
        self.deliver();
        stop
    }

    /// Sets the sleep to the next deadline if it would be late; an early one costs one turn.
    fn arm(&mut self, sleep: Pin<&mut Sleep>) {
        // Each heartbeat postpones an election timer. Its old deadline would wake an idle node.
        self.wheel.refresh(|slot| self.groups[slot.0].deadline());

        let now = self.clock.now();
        let publish = self.unpublished.front().map(|(when, _)| *when);

        // Apply threads report progress without waking the core, so the core polls while they work.
        let is_applying = self.was_applying || self.shared.pool.unapplied() > 0;
        let applied = is_applying.then(|| now + PUBLISH_EVERY);

        let followers = self.followers.deadline();
        let deadlines = [self.wheel.next(), self.stall.deadline(), publish, applied, followers];
        let deadlines = deadlines.into_iter().chain([self.comparisons.deadline()]);
        let deadlines =
            deadlines.chain(self.shared.links.values().map(|link| link.deferral.deadline()));
        let deadline = deadlines.flatten().fold(self.checks.deadline(), Instant::min);
        let deadline = self.clock.at(deadline);
        if sleep.is_elapsed() || deadline < sleep.deadline() {
            sleep.reset(deadline);
        }
    }

    /// Handles pending input and performs its effects. Returns whether more input may be pending.
    fn turn(&mut self) -> bool {
        // With leftovers, this turn takes no new messages from the inbox. Their wake-up may be used
        // up already, so another turn must follow.
        let is_behind = self.is_behind();
        self.was_applying = self.shared.pool.unapplied() > 0;
        self.inbox.take(&mut self.taken);
        self.signal.take(&mut self.calling);
        let now = self.clock.now();
        let persisted_before = self.shared.persisted;

        // Disk progress comes first. It releases held messages, and a sync that has just finished
        // must not count as a stall.
        self.take_durable(now);
        self.watch_stall(now);
        self.watch_disk();
        self.watch_pressure(now);
        self.shorten_log(now);
        self.check_health(now);

        self.fire(now);
        self.take_control(now);
        if self.taken.control.is_empty() {
            // Else a session that is not yet known to be open would lose its first messages.
            self.take_messages(now);
        }

        // New requests come after the peers' messages, so they meet the latest known leadership.
        self.take_calls(now);
        for (slot, index) in std::mem::take(&mut self.taken.applied) {
            self.input(slot).log.take(now, LogInput::Applied(index));
        }

        // One flush per turn lets each engine batch all these inputs into few records and messages.
        self.flush(now);
        self.regroup(now);
        self.look_after_followers(now);
        self.run_comparisons(now);

        // Connections write in the order in which they are woken. New records are what the next
        // commit waits for, so they go to the peers and the disk before `deliver` applies entries.
        // Otherwise the messages mostly announce a commit, and the client's reply is more urgent.
        if self.shared.persisted > persisted_before {
            self.shared.wake_links(now);
        }
        self.shared.journal.hand_over();
        self.was_applying |= self.deliver();
        self.shared.wake_links(now);
        self.publish_late(now);
        is_behind || self.is_behind()
    }

    /// Whether taken input is left over from a turn. If so, its source may hold more.
    fn is_behind(&self) -> bool {
        !(self.taken.control.is_empty()
            && self.taken.messages.is_empty()
            && self.calling.is_empty())
    }

    /// The group at `slot`, which is about to get input.
    pub(crate) fn input(&mut self, slot: GroupSlot) -> &mut Group {
        let group = &mut self.groups[slot.0];
        if !std::mem::replace(&mut group.is_dirty, true) {
            self.dirty.push(slot);
        }
        group
    }

    fn take_durable(&mut self, now: Instant) {
        self.durable = self.durable.max(self.taken.durable);
        while let Some(PendingSync { slot, in_group, .. }) =
            self.awaited.pop_front_if(|pending| pending.in_journal <= self.durable)
        {
            self.input(slot);
            self.groups[slot.0].durable(now, in_group, &mut self.shared);
        }
    }

    /// Sends a request of the core's own to a group's log.
    pub(crate) fn ask(&mut self, now: Instant, slot: GroupSlot, request: Request) {
        assert!(self.asked.is_empty(), "no request of another group is left in the buffer");
        self.asked.push((NOBODY, request));
        self.input(slot);
        self.groups[slot.0].log.ask(now, &mut self.asked);
    }

    /// Ends the turn of every group that had input.
    pub(crate) fn flush(&mut self, now: Instant) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for slot in dirty.drain(..) {
            let group = &mut self.groups[slot.0];
            if group.flush(now, &mut self.shared) {
                // The disk reports one position for all groups, but an engine counts its own records.
                let in_group = group.log.persisted();
                let in_journal = self.shared.persisted;
                self.awaited.push_back(PendingSync { slot, in_group, in_journal });
            }
            self.wheel.arm(slot, group.deadline());
            self.note_output(slot);
            self.publish(now, slot);
        }

        // The empty list is put back to reuse its allocation.
        self.dirty = dirty;
    }

    /// Adds the group to `with_output` if it has output.
    fn note_output(&mut self, slot: GroupSlot) {
        let group = &mut self.groups[slot.0];
        if !group.has_output && group.user.has_output() {
            group.has_output = true;
            self.with_output.push(slot);
        }
    }

    /// Sends replies and passes this turn's work to the state machines. Returns true if the work
    /// ran on this thread.
    fn deliver(&mut self) -> bool {
        let Self { with_output, groups, shared, .. } = self;

        // Refusals need no state machine, and are sent at once. Only groups with work stay listed.
        with_output.retain(|slot| {
            let group = &mut groups[slot.0];
            group.has_output = false;
            group.user.answer()
        });

        // For a little work of one group, waking a thread costs more than the work. The work of
        // several groups goes to the pool, where it can run in parallel.
        let is_done = match with_output[..] {
            [] => return false,
            [slot] => groups[slot.0].user.serve_at_once(&shared.pool),
            _ => false,
        };
        if !is_done {
            shared.pool.append(|row| {
                with_output.iter().for_each(|slot| groups[slot.0].user.append(row));
            });
            // Reply to work that the pool discarded, too.
            for slot in &*with_output {
                groups[slot.0].user.answer();
            }
        }
        with_output.clear();
        is_done
    }

    /// Transfers all leaderships and returns once others lead. Records written meanwhile are
    /// discarded.
    async fn leave(&mut self, why: Stop) -> Stop {
        self.groups.iter().for_each(|group| group.user.close());

        // The directory can no longer be trusted. With no new record becoming durable, no vote or
        // acknowledgement that depends on one leaves this node.
        self.shared.journal.refuse();
        let (StopReason::Damaged(reason) | StopReason::Fatal(reason)) = why.clone().into() else {
            return why;
        };

        // A transfer spares the other members an election timeout.
        self.hand_over_leadership(self.clock.now(), None, &reason);
        let is_missed = |group: &Group| {
            let Some(Status { node, leader, .. }) = group.log.status() else { return false };
            let hands_over = !group.own.keeps_leadership && !group.log.others().is_empty();
            hands_over && leader.is_none_or(|leader| leader == node)
        };
        let leave = async {
            while self.groups.iter().any(is_missed) && self.taken.stop.is_none() {
                self.turn();
                // Run another turn after a wake-up or the timeout.
                drop(timeout(Duration::from_millis(5), self.wake.notified()).await);
            }
        };

        // The node stops even if no other member takes over.
        drop(timeout(HANDOVER, leave).await);

        // No later turn would run a deferred publication, so the last status is published now.
        for slot in (0..self.groups.len()).map(GroupSlot) {
            self.input(slot).own.is_urgent = true;
        }
        self.flush(self.clock.now());
        why
    }

    /// Takes no more requests, and waits until what was begun is durable and sent.
    async fn finish(&mut self) -> Stop {
        self.groups.iter().for_each(|group| group.user.close());

        // The target is fixed now, because peers may keep sending entries for as long as the node
        // runs.
        let target = self.shared.persisted;
        let finish = async {
            loop {
                self.turn();
                match self.taken.stop.take() {
                    None | Some(Stop::Gracefully) => {}
                    Some(stop) => return stop,
                }

                let is_done = self.durable >= target && self.calling.is_empty();
                if is_done && self.shared.is_sent() {
                    return Stop::Gracefully;
                }
                let nap = Duration::from_millis(5);
                // Run another turn after a wake-up or the timeout.
                drop(timeout(nap, self.wake.notified()).await);
            }
        };

        // Giving up is safe, because this node has not acknowledged records that are not durable.
        timeout(STOP_TIMEOUT, finish).await.unwrap_or(Stop::Gracefully)
    }
}
