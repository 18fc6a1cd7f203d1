//! Decides whether a service is ready for traffic, and if not, why.
//!
//! The probe is a linearizable read, which a node answers once it has applied everything committed
//! before. A node that lags far behind or has stuck threads is therefore not ready.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_consensus::{Index, Status};
use synod_runtime::Disk;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::lifecycle::DynLifecycle;
use crate::{Lifecycle, Neutral, Service};

/// Timeout of a probe. HTTP health checkers often time out after one second.
pub(crate) const PATIENCE: Duration = Duration::from_millis(800);
/// Pause before a failed probe is repeated.
const AGAIN: Duration = Duration::from_millis(50);

/// The reason why a service is not ready.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Unready {
    /// The thread that serves clients does not answer.
    Stuck,
    /// No leader is known.
    Leaderless,
    /// Committed entries are not applied yet.
    Behind { applied: Index, commit: Index },
    /// Disk space is low: the node refuses writes, and leads only if no other can.
    DiskLow,
    /// The service refuses clients, for this reason.
    Full(String),
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stuck => write!(f, "stuck: the thread that serves clients does not answer"),
            Self::Leaderless => write!(f, "no leader is known"),
            Self::Behind { applied, commit } => write!(
                f,
                "catching up: it has applied {applied}, knows that {commit} is committed, and has yet to apply \
                 all that its leader has committed"
            ),
            Self::DiskLow => write!(f, "its disk is low: it refuses writes until there is room"),
            Self::Full(why) => f.write_str(why),
        }
    }
}

/// A service with its lifecycle and readiness state. Clones share them.
#[derive(Clone)]
pub struct Hosted {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) lifecycle: Arc<dyn DynLifecycle>,
    readiness: Readiness,
}

impl Hosted {
    /// A service with the [`Neutral`] lifecycle.
    pub fn new(service: impl Service) -> Self {
        Self {
            service: Arc::new(service),
            lifecycle: Arc::new(Neutral),
            readiness: Readiness::default(),
        }
    }

    /// The same service with its own answers to operator commands.
    #[must_use]
    pub fn with_lifecycle(self, lifecycle: impl Lifecycle) -> Self {
        Self { lifecycle: Arc::new(lifecycle), ..self }
    }

    /// Whether the service has answered a linearizable read since the node started.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.readiness.0.borrow().has_answered
    }

    fn ask(&self) {
        self.readiness.ask(Instant::now(), |question| self.service.ask(question));
    }

    /// Repeats the probe if one is unanswered. An idle service is not probed.
    pub fn ask_again(&self) {
        if self.readiness.owes() {
            self.ask();
        }
    }

    /// Starts a probe and returns the last known readiness without waiting. A full service counts
    /// as ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ask();
        matches!(self.unready(), None | Some(Unready::Full(_)))
    }

    /// The last known reason why the service is not ready.
    pub(crate) fn unready(&self) -> Option<Unready> {
        let status = self.service.status();
        let Status { leader, applied, commit, .. } = status.log;
        if leader.is_none() {
            Some(Unready::Leaderless)
        } else if status.disk == Disk::Low {
            // A node with a low disk also accepts no entries, and falls behind.
            Some(Unready::DiskLow)
        } else if !self.readiness.0.borrow().answers(Instant::now()) {
            Some(Unready::Behind { applied, commit })
        } else {
            self.service.is_full().map(Unready::Full)
        }
    }

    /// Probes now, and returns the reason why the service is not ready.
    pub(crate) async fn look(&self) -> Option<Unready> {
        self.ask();
        if self.service.status().log.leader.is_some() {
            self.settled().await;
        }
        self.unready()
    }

    /// Probes until one is answered or the timeout passes.
    async fn settled(&self) {
        let mut asked = self.readiness.0.subscribe();
        let answered = async {
            while timeout(AGAIN, asked.wait_for(|asked| asked.since.is_none())).await.is_err() {
                self.ask();
            }
        };
        drop(timeout(PATIENCE, answered).await);
    }
}

/// The probe state of a service. At most one probe is in flight.
#[derive(Clone, Debug, Default)]
struct Readiness(Arc<watch::Sender<Asked>>);

/// A readiness probe in flight. Dropping it counts as a failure.
#[derive(Debug)]
pub struct Question {
    readiness: Readiness,
    is_answered: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Asked {
    has_answered: bool,
    is_asked: bool,
    /// The time of the first probe since the last answer.
    since: Option<Instant>,
}

impl Asked {
    fn answers(&self, now: Instant) -> bool {
        self.has_answered && self.since.is_none_or(|since| now.duration_since(since) < PATIENCE)
    }
}

impl Readiness {
    /// Starts a probe through `ask`, unless one is in flight.
    fn ask(&self, now: Instant, ask: impl FnOnce(Question)) {
        let is_new = self.0.send_if_modified(|asked| {
            asked.since.get_or_insert(now);
            !std::mem::replace(&mut asked.is_asked, true)
        });
        if is_new {
            ask(Question { readiness: self.clone(), is_answered: false });
        }
    }

    /// Whether the node has yet to answer.
    fn owes(&self) -> bool {
        let asked = *self.0.borrow();
        !asked.has_answered || asked.since.is_some()
    }
}

impl Question {
    /// Marks the probe as answered.
    pub fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        self.readiness.0.send_modify(|asked| {
            asked.is_asked = false;
            if self.is_answered {
                (asked.has_answered, asked.since) = (true, None);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_question_at_a_time_is_asked_until_one_is_answered() {
        let (readiness, now) = (Readiness::default(), Instant::now());
        let mut questions = Vec::new();
        readiness.ask(now, |question| questions.push(question));
        readiness.ask(now, |_| panic!("one is under way"));
        drop(questions.pop().expect("it was asked"));
        assert!(readiness.owes());
        readiness.ask(now, |question| questions.push(question));
        questions.pop().expect("it was asked again").answered();
        assert!(!readiness.owes());
    }

    #[test]
    fn a_node_is_ready_once_it_has_answered_and_until_it_does_not_in_time() {
        let (readiness, begin) = (Readiness::default(), Instant::now());
        let answers = |after: Duration| readiness.0.borrow().answers(begin + after);
        let mut question = None;
        assert!(!answers(Duration::ZERO));
        readiness.ask(begin, Question::answered);
        assert!(answers(2 * PATIENCE), "nobody asked since");
        readiness.ask(begin, |asked| question = Some(asked));
        assert!(answers(PATIENCE / 2) && !answers(PATIENCE));
        drop(question.take());
        readiness.ask(begin + PATIENCE, |asked| question = Some(asked));
        assert!(!answers(PATIENCE), "a question that came to nothing is no answer");
        question.take().expect("it was asked again").answered();
        assert!(answers(PATIENCE));
    }
}
