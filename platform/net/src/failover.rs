//! Tries the servers of a cluster in turn, until one serves a request.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{Error, Outcome};

/// Maximum number of redirects in a row. Two servers may name each other during an election.
const MAX_REDIRECTS: usize = 2;
/// Pause after a server may have crashed. The others notice that meanwhile, so the next attempt does
/// not meet the same crash.
const CRASH_PAUSE: Duration = Duration::from_millis(100);

/// The retry policy of one call.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    timeout: Option<Duration>,
    pause: Duration,
    is_repeatable: bool,
}

impl Retry {
    /// Tries each server once.
    pub const ONE_ROUND: Self = Self { timeout: None, pause: Duration::ZERO, is_repeatable: false };

    /// Tries all servers in rounds that are `pause` apart. No attempt starts after `timeout`, but
    /// a running attempt is not interrupted: it needs a timeout of its own.
    pub const fn within(timeout: Duration, pause: Duration) -> Self {
        Self { timeout: Some(timeout), pause, is_repeatable: false }
    }

    /// Sets whether the request may take effect twice. If so, it is also retried after
    /// [`Outcome::Unknown`], until a second server has broken off while it had the request. The
    /// request may be the cause, and must not end one leader after another. The default is `false`.
    pub const fn repeatable(self, is_repeatable: bool) -> Self {
        Self { is_repeatable, ..self }
    }
}

/// The addresses of a cluster's servers, and the order in which to try them. The last server that
/// succeeded comes first, and servers that failed come last. Concurrent calls share the order.
#[derive(Debug)]
pub struct Failover(Mutex<Order>);

#[derive(Clone, Debug)]
struct Order {
    /// The last server that succeeded. After a redirect, it may be missing from `addresses`.
    preferred: Option<String>,
    addresses: Vec<String>,
}

impl Order {
    fn round(&self) -> Vec<String> {
        let others = self.addresses.iter().filter(|other| Some(*other) != self.preferred.as_ref());
        self.preferred.iter().chain(others).cloned().collect()
    }

    fn demote(&mut self, address: &str) {
        self.preferred.take_if(|preferred| preferred == address);
        if let Some(index) = self.addresses.iter().position(|other| other == address) {
            self.addresses[index..].rotate_left(1);
        }
    }
}

impl Failover {
    /// Starts with `addresses` (`host:port`) in the given order.
    pub fn new(addresses: Vec<String>) -> Self {
        Self(Mutex::new(Order { preferred: None, addresses }))
    }

    /// Moves the last server that succeeded to the end of the order.
    pub fn forget_preferred(&self) {
        let mut order = self.order();
        if let Some(preferred) = order.preferred.take() {
            order.demote(&preferred);
        }
    }

    /// Calls `attempt` with one address after another until it succeeds, following redirects.
    ///
    /// A refusal ends the call only at the end of its round, because the refusing server may be
    /// out of date, for example about a new password.
    ///
    /// # Errors
    /// The last error with [`Outcome::Unknown`] if there was one, because that attempt may still
    /// take effect. Otherwise the last refusal, or else the last error.
    pub async fn run<T, F: Future<Output = Result<T, Error>>>(
        &self,
        retry: Retry,
        mut attempt: impl FnMut(String) -> F,
    ) -> Result<T, Error> {
        let start = Instant::now();
        let is_late = |delay| retry.timeout.is_some_and(|limit| start.elapsed() + delay >= limit);
        let mut worst = Error::new(Outcome::NotSent, "", "no server address is known");
        let mut first_lost: Option<Box<str>> = None;
        loop {
            let round = self.order().round();
            let mut is_last_round = round.is_empty() || retry.timeout.is_none();
            for first in round {
                let mut next = Some(first);
                for _ in 0..=MAX_REDIRECTS {
                    let Some(address) = next.take() else { break };
                    let mut error = match attempt(address.clone()).await {
                        Ok(value) => {
                            self.order().preferred = Some(address);
                            return Ok(value);
                        }
                        Err(error) => error,
                    };
                    self.order().demote(&address);
                    next = error.redirect.take();
                    let outcome = error.outcome;
                    let lost_server = error.lost_server.clone();
                    if severity(outcome) >= severity(worst.outcome) {
                        worst = error;
                    }
                    if outcome == Outcome::Unknown && !retry.is_repeatable
                        || is_late(Duration::ZERO)
                    {
                        return Err(worst);
                    }
                    match (&first_lost, lost_server) {
                        (None, Some(server)) => {
                            first_lost = Some(server);
                            sleep(CRASH_PAUSE).await;
                        }
                        // Behind a proxy, one dead server cuts off every attempt that reaches it.
                        (Some(earlier), Some(server)) if *earlier != server => {
                            worst.reason +=
                                "; two servers were lost, so the request is not repeated";
                            return Err(worst);
                        }
                        _ => {}
                    }
                    is_last_round |= matches!(outcome, Outcome::Denied | Outcome::Refused);
                }
            }
            if is_last_round || is_late(retry.pause) {
                return Err(worst);
            }
            sleep(retry.pause).await;
        }
    }

    fn order(&self) -> MutexGuard<'_, Order> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for Failover {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.order().clone()))
    }
}

/// Ranks outcomes. A call reports its last error of the highest rank.
fn severity(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::NotSent | Outcome::Unavailable => 0,
        Outcome::Denied | Outcome::Refused => 1,
        Outcome::Unknown => 2,
    }
}
