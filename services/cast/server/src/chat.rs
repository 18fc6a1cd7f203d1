//! A chat among processes. Each delivers messages in the chosen order, and checks that the order
//! held.

mod checker;
mod config;
mod python;
mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_key::Mismatch;
use synod_multicast::{Event, Order, Refusal, Request};
use tokio::time::{Instant, sleep_until};

pub use config::Plan;

use self::checker::{Evidence, OrderChecker};
use self::search::Search;
use crate::group::{Config, Counts, Error, Events, Group, JoinOptions};

/// Number of recent lines replayed to a late joiner. On a bad network every process is late,
/// because discovery takes seconds.
const PAST_LINES: usize = 100;

/// One process of a chat.
pub struct Chat {
    group: Group,
    events: Events,
    order: Order,
    checker: OrderChecker,
    here: BTreeSet<usize>,
    report: Report,
    /// Lines that wait to be sent.
    lines: VecDeque<String>,
    stage: Stage,
    search: Search,
    /// The number of processes in the configuration.
    listed: usize,
    /// For each process, the number of missed lines already reported to the user.
    missed: BTreeMap<usize, u64>,
}

/// A process's progress in leaving the chat.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Active,
    Leaving,
    HasLeft,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shown {
    /// A line was delivered.
    Line {
        /// The number of the sending process.
        by: usize,
        text: String,
    },
    /// A line that was sent while this process was absent. The ordering guarantee does not cover
    /// it.
    Earlier {
        /// The number of the sending process.
        by: usize,
        text: String,
    },
    Changed {
        /// The processes that joined.
        came: Vec<usize>,
        /// The processes that left or became unreachable.
        went: Vec<usize>,
    },
    /// This process is holding up the others.
    Slow(usize),
    /// A line of the local process was not sent, for this reason.
    Refused(Refusal),
}

/// An event for the user. Extends [`Shown`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Update {
    /// A line, or a change of the group.
    Shown(Shown),
    /// Lines were sent while this process was cut off, too long ago to be shown as
    /// [`Shown::Earlier`].
    Missed {
        /// The number of the sending process.
        by: usize,
        lines: u64,
    },
}

/// The statistics and order check of one chat process.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Report {
    pub sent: u64,
    /// Messages delivered to this process, including its own.
    pub delivered: u64,
    /// Datagram and repair counters.
    pub counts: Counts,
    /// The name of the requested order.
    pub order: String,
    /// The reason why the order was broken, if it was. Lines that this process missed permanently
    /// break it too.
    pub broken: Option<String>,
}

#[derive(Serialize, Deserialize)]
enum ChatMessage {
    Line { text: String, evidence: Evidence },
}

impl Chat {
    /// Joins a chat. The group name in `config` gets a prefix, which separates chats from other
    /// groups.
    pub fn join(order: Order, mut config: Config, options: &JoinOptions) -> Result<Self, Error> {
        config.name = format!("chat {order} {}", config.name);
        config.past_messages = PAST_LINES;
        let here = BTreeSet::from([config.member]);
        let (group, events) = Group::join_with(&config, options)?;
        let report = Report { order: order.to_string(), ..Report::default() };
        let checker = OrderChecker::new(order);
        let (lines, stage) = (VecDeque::new(), Stage::Active);
        let (mut search, listed, missed) = (Search::start(), config.hosts.len(), BTreeMap::new());
        search.view(1, listed);
        Ok(Self {
            group,
            events,
            order,
            checker,
            here,
            report,
            lines,
            stage,
            search,
            listed,
            missed,
        })
    }

    /// Whether all lines have been handed to the group. If not, the caller should wait before
    /// adding more.
    pub fn has_room(&self) -> bool {
        self.lines.is_empty()
    }

    /// Sends a line to all processes, including this one. If the send queue is full, the line goes
    /// out while [`next`](Self::next) is awaited. In the first two seconds it also waits for the
    /// other processes, unless all are found sooner.
    pub(crate) fn send_line(&mut self, text: impl Into<String>) {
        self.lines.push_back(text.into());
        // Send now: `next` returns only with an event, so its caller would not learn that there is
        // room again.
        if self.group.has_room() && self.search.deadline().is_none() {
            self.send();
        }
    }

    /// Leaves once all members have this process's lines. No events follow after that.
    pub fn leave(&mut self) {
        self.stage = Stage::Leaving;
    }

    /// The next event to display, or `None` once this process has left.
    /// Fails with [`Error`]: this process is no longer a member.
    pub async fn next(&mut self) -> Result<Option<Shown>, Error> {
        loop {
            match self.next_update().await? {
                Some(Update::Shown(shown)) => return Ok(Some(shown)),
                Some(Update::Missed { .. }) => {}
                None => return Ok(None),
            }
        }
    }

    /// Like [`next`](Self::next), but also reports missed lines.
    /// Fails with [`Error`]: this process is no longer a member.
    pub async fn next_update(&mut self) -> Result<Option<Update>, Error> {
        loop {
            let deadline = self.search.deadline();
            let may_send = match self.lines.is_empty() {
                true => self.stage == Stage::Leaving,
                false => deadline.is_none(),
            };
            let event = tokio::select! {
                event = self.events.next() => event.transpose()?,
                () = self.group.ready(), if may_send => {
                    self.send();
                    continue;
                }
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.search.end_round(self.here.len() == 1, self.group.counts().received);
                    continue;
                }
            };
            let update = match event {
                None => return Ok(None),
                Some(Event::Lost { sender, .. }) => self.newly_missed(sender.0 as usize),
                Some(event) => self.on_event(event).map(Update::Shown),
            };
            if update.is_some() {
                return Ok(update);
            }
        }
    }

    /// The missed lines of a process that were not reported to the user yet.
    fn newly_missed(&mut self, by: usize) -> Option<Update> {
        let total = self.group.missed().get(&by).copied().unwrap_or(0);
        let lines = total.saturating_sub(self.missed.insert(by, total).unwrap_or(0));
        (lines > 0).then_some(Update::Missed { by, lines })
    }

    /// The number of lines that were sent since this process joined and that it will never receive.
    pub(crate) fn missed_lines(&self) -> u64 {
        self.group.missed().values().sum()
    }

    /// Whether other processes answered but could never be joined, so that the lines of this one
    /// were delivered to no other process.
    pub fn is_cut_off(&self) -> bool {
        matches!(self.search, Search::Failed)
    }

    /// The last process that was ignored because of its key. See [`Group::key_mismatch`].
    pub fn key_mismatch(&self) -> Option<Mismatch> {
        self.group.key_mismatch()
    }

    /// Hands the next line to the group, or requests to leave after the last.
    fn send(&mut self) {
        let request = match self.lines.pop_front() {
            Some(text) => {
                let talk = ChatMessage::Line { text, evidence: self.checker.evidence() };
                let mut payload = Vec::new();
                synod_codec::encode(&talk, &mut payload);
                self.report.sent += 1;
                Request::Cast { order: self.order, uniform: false, payload: payload.into() }
            }
            None => {
                self.stage = Stage::HasLeft;
                Request::Leave
            }
        };
        // The queue has room. If the member has stopped, its last event gives the reason.
        self.group.try_request(request).ok();
    }

    /// Applies a group event, and returns the event to display, if any.
    fn on_event(&mut self, event: Event) -> Option<Shown> {
        match event {
            Event::View { id, members } => {
                self.checker.view(id, &members);
                self.search.view(members.len(), self.listed);
                let here = members.iter().map(|member| member.node.0 as usize).collect();
                let before = std::mem::replace(&mut self.here, here);
                let came: Vec<_> = self.here.difference(&before).copied().collect();
                let went: Vec<_> = before.difference(&self.here).copied().collect();
                let has_changed = !came.is_empty() || !went.is_empty();
                has_changed.then_some(Shown::Changed { came, went })
            }
            Event::Delivered { sender, number, payload, .. } => {
                // Ignore payloads that are not chat messages.
                let ChatMessage::Line { text, evidence } = synod_codec::decode(&payload).ok()?;
                self.checker.delivered(sender, number, &evidence);
                self.report.delivered += 1;
                Some(Shown::Line { by: sender.0 as usize, text })
            }
            Event::Earlier { sender, payload, .. } => {
                let ChatMessage::Line { text, .. } = synod_codec::decode(&payload).ok()?;
                Some(Shown::Earlier { by: sender.0 as usize, text })
            }
            Event::Slow { member, .. } => Some(Shown::Slow(member.0 as usize)),
            Event::Refused { refusal, .. } => {
                self.report.sent -= 1;
                Some(Shown::Refused(refusal))
            }
            Event::Sent { .. } | Event::Lost { .. } | Event::Twins(_) | Event::Left => None,
        }
    }

    /// The numbers of the processes in the current view.
    pub fn here(&self) -> impl Iterator<Item = usize> {
        self.here.iter().copied()
    }

    /// The statistics and order check so far.
    pub fn report(&self) -> Report {
        let broken = self.checker.broken.clone().or_else(|| {
            let lines = self.missed_lines();
            (lines > 0).then(|| format!("{lines} lines were missed while this process was cut off"))
        });
        Report { counts: self.group.counts(), broken, ..self.report.clone() }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, delivered, counts, order, broken } = self;
        let dropped = counts.lost + counts.overrun;
        write!(
            f,
            "sent {sent}, delivered {delivered}; of {} datagrams {dropped} dropped",
            counts.sent + counts.lost
        )?;
        write!(f, ", {} messages repaired; ", counts.messages.repaired)?;
        match broken {
            None if order == "unordered" => write!(f, "no order was promised"),
            Some(how) if order == "unordered" => write!(f, "{how}"),
            None => write!(f, "{order} order held"),
            Some(how) => write!(f, "{order} order BROKEN: {how}"),
        }
    }
}
