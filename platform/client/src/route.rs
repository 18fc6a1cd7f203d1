//! Chooses the next server to try, among the configured servers and the members learned since. A
//! client therefore survives the replacement of all configured servers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_consensus::MAX_MEMBERS;
use synod_io::sync::lock;

const FIRST_PAUSE: Duration = Duration::from_millis(8);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// Maximum redirects followed without a pause: follower, then leader. More indicate two servers
/// that redirect to each other.
const HINTS_IN_A_ROW: u32 = 2;

/// The servers that a client knows. Its routes share them.
#[derive(Clone, Debug)]
pub(crate) struct Servers {
    given: Arc<[String]>,
    /// The member addresses last received from a server, at most `MAX_MEMBERS`.
    members: Arc<Mutex<Vec<String>>>,
}

impl Servers {
    pub(crate) fn new(given: Vec<String>) -> Self {
        Self { given: given.into(), members: Arc::default() }
    }

    /// Replaces the learned member addresses.
    pub(crate) fn learn(&self, mut members: Vec<String>) {
        members.retain(|address| !self.given.contains(address));
        members.truncate(MAX_MEMBERS);
        *lock(&self.members) = members;
    }

    /// The configured servers, then the learned ones.
    fn all(&self) -> Vec<String> {
        let members = lock(&self.members);
        self.given.iter().chain(members.iter()).cloned().collect()
    }
}

/// The known servers and the latest leader hint.
#[derive(Debug)]
pub(crate) struct Route {
    servers: Servers,
    next: usize,
    hint: Option<String>,
    /// Attempts since the last success.
    attempts: u32,
}

impl Route {
    /// Begins with the first of the servers.
    pub(crate) fn new(servers: Servers) -> Self {
        Self { next: 0, servers, hint: None, attempts: 0 }
    }

    /// Begins with any of the servers.
    pub(crate) fn anywhere(servers: Servers) -> Self {
        let first = (random_share() * servers.all().len() as f64) as usize;
        Self { next: first, servers, hint: None, attempts: 0 }
    }

    /// The servers in the order in which to ask them now: the supposed leader if there is one, then the
    /// others, another one first each time.
    pub(crate) fn next(&mut self) -> Vec<String> {
        let mut servers = self.servers.all();
        if !servers.is_empty() {
            let first = self.next % servers.len();
            servers.rotate_left(first);
        }
        match self.hint.take() {
            Some(hint) => {
                servers.retain(|server| *server != hint);
                servers.insert(0, hint);
            }
            None => self.next = self.next.wrapping_add(1),
        }
        servers
    }

    pub(crate) fn servers(&self) -> &Servers {
        &self.servers
    }

    /// Records a redirect to `leader`, if one was named. Returns the pause before the next attempt.
    pub(crate) fn redirected(&mut self, leader: Option<String>) -> Duration {
        let is_known = leader.is_some();
        self.hint = leader;
        if is_known && self.attempts < HINTS_IN_A_ROW {
            self.attempts += 1;
            return Duration::ZERO;
        }
        self.failed()
    }

    /// Records a failed or lost connection. Returns the pause before the next attempt.
    pub(crate) fn failed(&mut self) -> Duration {
        let pause = FIRST_PAUSE.saturating_mul(1 << self.attempts.min(6)).min(LONGEST_PAUSE);
        self.attempts += 1;
        pause / 2 + pause.mul_f64(random_share()) / 2
    }

    /// The cluster answered a call.
    pub(crate) fn succeeded(&mut self) {
        self.attempts = 0;
    }
}

/// A random number between 0 and 1, for jitter: clients that lost the same leader must not
/// reconnect at once.
fn random_share() -> f64 {
    f64::from(synod_io::random::u64() as u32) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(given: &[&str]) -> Servers {
        Servers::new(given.iter().map(|server| (*server).to_owned()).collect())
    }

    #[test]
    fn a_hint_comes_before_the_servers_in_turn() {
        let mut route = Route::new(servers(&["a", "b"]));
        assert_eq!(route.redirected(Some("c".into())), Duration::ZERO);
        assert_eq!([route.next(), route.next()], [vec!["c", "a", "b"], vec!["a", "b"]]);
        route.redirected(Some("a".into()));
        assert_eq!([route.next(), route.next()], [["a", "b"], ["b", "a"]]);
    }

    #[test]
    fn members_are_asked_in_turn_with_those_that_were_given() {
        let mut route = Route::new(servers(&["a", "b"]));
        route.servers().learn(vec!["b".into(), "c".into()]);
        let turns = [["a", "b", "c"], ["b", "c", "a"], ["c", "a", "b"], ["a", "b", "c"]];
        assert_eq!([(); 4].map(|()| route.next()), turns);
        route.servers().learn((0..1_000).map(|member| member.to_string()).collect());
        assert_eq!(route.next().len(), 2 + MAX_MEMBERS);
        route.servers().learn(vec![]);
        assert_eq!(route.next().len(), 2, "those that were given stay");
    }

    #[test]
    fn servers_that_point_at_each_other_are_not_asked_without_a_pause() {
        let mut route = Route::new(servers(&["a"]));
        let pauses = [(); 4].map(|()| route.redirected(Some("b".into())));
        assert!(pauses[2] > Duration::ZERO && pauses[3] > Duration::ZERO);
        route.succeeded();
        assert_eq!(route.redirected(Some("b".into())), Duration::ZERO);
    }

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let mut route = Route::new(servers(&["a"]));
        let pauses: Vec<_> = (0..40).map(|_| route.failed()).collect();
        assert!(pauses[0] <= FIRST_PAUSE && pauses[39] >= LONGEST_PAUSE / 2);
        assert!(pauses.iter().all(|pause| *pause <= LONGEST_PAUSE));
    }
}
