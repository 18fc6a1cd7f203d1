//! A chat among processes: each sees every message in the order that was chosen, and judges in the end whether it was kept.

mod config;
mod python;
mod search;
#[cfg(test)]
mod trial;
mod witness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_multicast::{Event, Order, Refusal, Request};
use tokio::time::{Instant, sleep_until};

pub use config::Plan;

use self::search::Search;
use self::witness::{Evidence, Witness};
use crate::group::{Config, Counts, Error, Events, Group};

/// So many lines are shown to who comes late. Over a bad network everybody does: finding each other takes seconds.
const PAST_LINES: usize = 100;

/// One process of a chat.
pub struct Chat {
    group: Group,
    events: Events,
    order: Order,
    witness: Witness,
    here: BTreeSet<usize>,
    report: Report,
    /// Said, and not on their way yet.
    lines: VecDeque<String>,
    stage: Stage,
    search: Search,
    /// The number of processes in the configuration.
    listed: usize,
    /// By process, the number of missed lines that the user has been told of.
    missed: BTreeMap<usize, u64>,
}

/// How far a process is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Talks,
    Leaves,
    HasLeft,
}

/// What a process shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shown {
    /// Somebody said this.
    Said {
        /// The number of the process.
        by: usize,
        /// One line.
        text: String,
    },
    /// Somebody said this while this process was not there. It has no place in the order that was promised.
    Earlier {
        /// The number of the process.
        by: usize,
        /// One line.
        text: String,
    },
    /// Others take part than before.
    Changed {
        /// Who did not.
        came: Vec<usize>,
        /// Who does no more, or cannot be reached.
        went: Vec<usize>,
    },
    /// The others wait for this one.
    Slow(usize),
    /// What this process wanted to say was not sent, for this reason.
    Refused(Refusal),
}

/// An event for the user. Extends [`Shown`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Update {
    /// A line, or a change of the group.
    Shown(Shown),
    /// Lines were said while this process was cut off, too long ago to be shown as [`Shown::Earlier`].
    Missed {
        /// The number of the process that said them.
        by: usize,
        /// The number of lines.
        lines: u64,
    },
}

/// How it went.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Report {
    /// Messages that this process said.
    pub sent: u64,
    /// Messages that it was shown, its own among them.
    pub delivered: u64,
    /// What became of datagrams, and how much was repaired.
    pub counts: Counts,
    /// The order that was promised.
    pub order: String,
    /// The reason why the order was broken, if it was. Lines that this process missed for good break it too.
    pub broken: Option<String>,
}

/// A message, as it travels.
#[derive(Serialize, Deserialize)]
enum Talk {
    Line { text: String, evidence: Evidence },
}

impl Chat {
    /// Takes part. The group of `config` gets a name that other groups do not have.
    ///
    /// # Errors
    /// [`Error`].
    pub fn join(order: Order, mut config: Config) -> Result<Self, Error> {
        config.name = format!("chat {order} {}", config.name);
        config.past_messages = PAST_LINES;
        let here = BTreeSet::from([config.member]);
        let (group, events) = Group::join(&config)?;
        let report = Report { order: order.to_string(), ..Report::default() };
        let witness = Witness::new(order);
        let (lines, stage) = (VecDeque::new(), Stage::Talks);
        let (mut search, listed, missed) = (Search::start(), config.hosts.len(), BTreeMap::new());
        search.view(1, listed);
        Ok(Self {
            group,
            events,
            order,
            witness,
            here,
            report,
            lines,
            stage,
            search,
            listed,
            missed,
        })
    }

    /// Whether everything that was said is on its way: else wait with more.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.lines.is_empty()
    }

    /// Says something to all, oneself too. It leaves at once; or, if too much is under way, while [`next`](Self::next) is
    /// waited for. In the first two seconds it also waits for the other processes, unless all are there sooner.
    pub fn say(&mut self, text: impl Into<String>) {
        self.lines.push_back(text.into());
        // `next` returns only with something to show: until then its caller would not learn that there is room again.
        if self.group.has_room() && self.search.deadline().is_none() {
            self.send();
        }
    }

    /// Leaves, once everybody has what was said here. Nothing is shown any more after that.
    pub fn leave(&mut self) {
        self.stage = Stage::Leaves;
    }

    /// What is shown next; nothing once this process has left.
    ///
    /// # Errors
    /// [`Error`]: it takes part no more.
    pub async fn next(&mut self) -> Result<Option<Shown>, Error> {
        loop {
            match self.next_update().await? {
                Some(Update::Shown(shown)) => return Ok(Some(shown)),
                Some(Update::Missed { .. }) => {}
                None => return Ok(None),
            }
        }
    }

    /// Like [`next`](Self::next), but also tells of missed lines.
    ///
    /// # Errors
    /// [`Error`]: this process is no longer a member.
    pub async fn next_update(&mut self) -> Result<Option<Update>, Error> {
        loop {
            let deadline = self.search.deadline();
            let may_send = match self.lines.is_empty() {
                true => self.stage == Stage::Leaves,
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
                Some(event) => self.told(event).map(Update::Shown),
            };
            if update.is_some() {
                return Ok(update);
            }
        }
    }

    /// The missed lines of a process that the user has not been told of yet.
    fn newly_missed(&mut self, by: usize) -> Option<Update> {
        let total = self.group.missed().get(&by).copied().unwrap_or(0);
        let lines = total.saturating_sub(self.missed.insert(by, total).unwrap_or(0));
        (lines > 0).then_some(Update::Missed { by, lines })
    }

    /// The number of lines that were said since this process joined and that it will never be shown.
    #[must_use]
    pub fn missed_lines(&self) -> u64 {
        self.group.missed().values().sum()
    }

    /// Whether other processes answered but could never be joined, so that the lines of this one reached nobody.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        matches!(self.search, Search::Failed)
    }

    /// Gives the next line away, or says goodbye after the last.
    fn send(&mut self) {
        let request = match self.lines.pop_front() {
            Some(text) => {
                let talk = Talk::Line { text, evidence: self.witness.evidence() };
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
        // There is room; and if it has gone, its last event says why.
        self.group.try_ask(request).ok();
    }

    /// What is to be shown of an event.
    fn told(&mut self, event: Event) -> Option<Shown> {
        match event {
            Event::View { id, members } => {
                self.witness.view(id, &members);
                self.search.view(members.len(), self.listed);
                let here = members.iter().map(|member| member.node.0 as usize).collect();
                let before = std::mem::replace(&mut self.here, here);
                let came: Vec<_> = self.here.difference(&before).copied().collect();
                let went: Vec<_> = before.difference(&self.here).copied().collect();
                let is_news = !came.is_empty() || !went.is_empty();
                is_news.then_some(Shown::Changed { came, went })
            }
            Event::Delivered { sender, number, payload, .. } => {
                // Whoever else is in the group may say other things.
                let Talk::Line { text, evidence } = synod_codec::decode(&payload).ok()?;
                self.witness.shown(sender, number, &evidence);
                self.report.delivered += 1;
                Some(Shown::Said { by: sender.0 as usize, text })
            }
            Event::Earlier { sender, payload, .. } => {
                let Talk::Line { text, .. } = synod_codec::decode(&payload).ok()?;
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

    /// Who takes part, as far as this process knows.
    pub fn here(&self) -> impl Iterator<Item = usize> {
        self.here.iter().copied()
    }

    /// How it went until now.
    #[must_use]
    pub fn report(&self) -> Report {
        let broken = self.witness.broken.clone().or_else(|| {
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
