//! Decides whether a service is ready for traffic, and if not, why.
//!
//! A service is ready if the runtime's verdict finds it fit, and a probe confirms that now. The probe
//! is a linearizable read, which a node answers once it has applied everything committed before.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_consensus::{Index, Status};
use synod_runtime::Unfit;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::lifecycle::DynLifecycle;
use crate::{AnnouncedPort, Lifecycle, Neutral, Page, Service};

/// Timeout of a probe. HTTP health checkers often time out after one second.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(800);
/// Pause before a failed probe is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Unready {
    /// The thread that serves clients does not answer.
    Stuck,
    /// The verdict on the service.
    Unfit(Unfit),
    /// Committed entries are not applied yet.
    Behind { applied: Index, commit: Index },
    /// The service refuses clients, for this reason.
    Full(String),
    /// A restore has not written the service's data back yet.
    Unrestored,
}

impl fmt::Display for Unready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stuck => write!(f, "stuck: the thread that serves clients does not answer"),
            Self::Unfit(unfit) => unfit.fmt(f),
            Self::Behind { applied, commit } => write!(
                f,
                "catching up: it has applied {applied}, knows that {commit} is committed, and has yet to apply \
                 all that its leader has committed"
            ),
            Self::Full(why) => f.write_str(why),
            Self::Unrestored => f.write_str(crate::restore::UNFINISHED),
        }
    }
}

/// A service with its lifecycle and readiness state. Clones share them.
#[derive(Clone)]
pub struct Hosted {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) lifecycle: Arc<dyn DynLifecycle>,
    pub(crate) page: Option<Page>,
    pub(crate) ports: Arc<dyn Fn() -> Vec<AnnouncedPort> + Send + Sync>,
    readiness: Readiness,
}

impl Hosted {
    /// A service with the [`Neutral`] lifecycle.
    pub fn new(service: impl Service) -> Self {
        Self {
            service: Arc::new(service),
            lifecycle: Arc::new(Neutral),
            page: None,
            ports: Arc::new(Vec::new),
            readiness: Readiness::default(),
        }
    }

    /// Sets the lifecycle, through which operator commands reach the service.
    pub fn with_lifecycle(self, lifecycle: impl Lifecycle) -> Self {
        Self { page: lifecycle.page().or(self.page), lifecycle: Arc::new(lifecycle), ..self }
    }

    /// Sets the page in the web console, for a service that has no lifecycle of its own.
    pub fn with_page(self, page: Page) -> Self {
        Self { page: Some(page), ..self }
    }

    /// Sets the function that lists the service's own open ports. `synod doctor` has the other nodes
    /// connect to them.
    pub fn with_ports(
        self,
        ports: impl Fn() -> Vec<AnnouncedPort> + Send + Sync + 'static,
    ) -> Self {
        Self { ports: Arc::new(ports), ..self }
    }

    /// A node that joins hosts every service, also those that its cluster does not have.
    pub(crate) fn is_founded(&self) -> bool {
        !self.service.status().log.members.is_empty()
    }

    /// Whether the service has answered a linearizable read since the node started.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.readiness.0.borrow().has_answered
    }

    fn ask(&self) {
        self.readiness.ask(Instant::now(), |probe| self.service.ask(probe));
    }

    /// Repeats the probe if one is unanswered. An idle service is not probed.
    pub fn ask_again(&self) {
        if self.readiness.is_pending() {
            self.ask();
        }
    }

    /// Starts a probe and returns the last known readiness without waiting. A full service counts
    /// as ready.
    pub fn is_ready(&self) -> bool {
        self.ask();
        matches!(self.unready(), None | Some(Unready::Full(_)))
    }

    /// The last known reason why the service is not ready.
    pub(crate) fn unready(&self) -> Option<Unready> {
        let Status { leader, applied, commit, .. } = self.service.status().log;
        if let Some(unfit) = self.health().verdict() {
            Some(Unready::Unfit(unfit))
        } else if leader.is_none() {
            // The verdict waits for the end of an election, but no probe can succeed before it.
            Some(Unready::Unfit(Unfit::NoLeader))
        } else if !self.readiness.0.borrow().answers(Instant::now()) {
            Some(Unready::Behind { applied, commit })
        } else {
            self.service.is_full().map(Unready::Full)
        }
    }

    /// Probes now, and returns the reason why the service is not ready.
    pub(crate) async fn check_readiness(&self) -> Option<Unready> {
        self.ask();
        if !matches!(self.unready(), Some(Unready::Unfit(_))) {
            self.settled().await;
        }
        self.unready()
    }

    /// Probes until one is answered or the timeout passes.
    async fn settled(&self) {
        let mut state = self.readiness.0.subscribe();
        let answered = async {
            while timeout(RETRY_PAUSE, state.wait_for(|state| state.since.is_none())).await.is_err()
            {
                self.ask();
            }
        };
        drop(timeout(PROBE_TIMEOUT, answered).await);
    }
}

/// The probe state of a service. At most one probe is in flight.
#[derive(Clone, Debug, Default)]
struct Readiness(Arc<watch::Sender<ProbeState>>);

/// A readiness probe in flight. Dropping it counts as a failure.
#[derive(Debug)]
pub struct ReadinessProbe {
    readiness: Readiness,
    is_answered: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct ProbeState {
    has_answered: bool,
    is_in_flight: bool,
    /// The time of the first probe since the last answer.
    since: Option<Instant>,
}

impl ProbeState {
    fn answers(&self, now: Instant) -> bool {
        self.has_answered
            && self.since.is_none_or(|since| now.duration_since(since) < PROBE_TIMEOUT)
    }
}

impl Readiness {
    /// Starts a probe through `ask`, unless one is in flight.
    fn ask(&self, now: Instant, ask: impl FnOnce(ReadinessProbe)) {
        let is_new = self.0.send_if_modified(|state| {
            state.since.get_or_insert(now);
            !std::mem::replace(&mut state.is_in_flight, true)
        });
        if is_new {
            ask(ReadinessProbe { readiness: self.clone(), is_answered: false });
        }
    }

    /// Whether a probe is unanswered, or none has ever succeeded.
    fn is_pending(&self) -> bool {
        let state = *self.0.borrow();
        !state.has_answered || state.since.is_some()
    }
}

impl ReadinessProbe {
    /// Marks the probe as answered.
    pub fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for ReadinessProbe {
    fn drop(&mut self) {
        self.readiness.0.send_modify(|state| {
            state.is_in_flight = false;
            if self.is_answered {
                (state.has_answered, state.since) = (true, None);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_probe_is_in_flight_at_a_time() {
        let (readiness, now) = (Readiness::default(), Instant::now());
        let mut probes = Vec::new();
        readiness.ask(now, |probe| probes.push(probe));
        readiness.ask(now, |_| panic!("a probe is in flight"));
        drop(probes.pop().expect("a probe was started"));
        assert!(readiness.is_pending());
        readiness.ask(now, |probe| probes.push(probe));
        probes.pop().expect("a second probe was started").answered();
        assert!(!readiness.is_pending());
    }

    #[test]
    fn a_node_is_ready_from_its_first_answer_until_a_probe_times_out() {
        let (readiness, begin) = (Readiness::default(), Instant::now());
        let answers = |after: Duration| readiness.0.borrow().answers(begin + after);
        let mut probe = None;
        assert!(!answers(Duration::ZERO));
        readiness.ask(begin, ReadinessProbe::answered);
        assert!(answers(2 * PROBE_TIMEOUT), "no probe was started since");
        readiness.ask(begin, |started| probe = Some(started));
        assert!(answers(PROBE_TIMEOUT / 2) && !answers(PROBE_TIMEOUT));
        drop(probe.take());
        readiness.ask(begin + PROBE_TIMEOUT, |started| probe = Some(started));
        assert!(!answers(PROBE_TIMEOUT), "a failed probe is not an answer");
        probe.take().expect("a second probe was started").answered();
        assert!(answers(PROBE_TIMEOUT));
    }
}
