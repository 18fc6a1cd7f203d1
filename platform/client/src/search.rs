//! Finds a server to connect to: the leader, or any node.
//!
//! Several servers are tried concurrently, so a dead host or a lost packet costs a short delay
//! instead of a timeout. Each welcome names the leader, but only as a hint: a server counts as the
//! leader when it names itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::ClusterId;
use synod_tls::Connector;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::connection::{Connection, OpenError, Pending};
use crate::error::Trouble;
use crate::options::Options;

/// Delay before the next server is tried in parallel. Several times the response time on one
/// continent.
const NEXT_AFTER: Duration = Duration::from_millis(100);
/// Interval between further attempts once all servers have been tried. The kernel resends a lost
/// first packet only after a second, and the leader may have changed.
const AGAIN_AFTER: Duration = Duration::from_millis(250);
/// Time for which a new client keeps looking for the leader after the first welcome. Its reads may
/// not need a leader.
const SETTLED_AFTER: Duration = Duration::from_millis(300);
/// Maximum concurrent connection attempts.
const MOST_AT_A_TIME: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SearchTarget {
    /// The leader, once it is known.
    Leader,
    /// Any server. The client stays with it for as long as it answers.
    Anyone,
}

/// A search under way. Dropping it ends it.
#[derive(Debug)]
pub(crate) struct Search {
    target: SearchTarget,
    options: Arc<Options>,
    servers: Vec<Asked>,
    /// Indexes of the servers not yet tried, in order.
    waiting: VecDeque<usize>,
    /// Round-robin counter for retries after all servers have been tried.
    again: usize,
    attempts: JoinSet<(usize, Result<Connection, OpenError>)>,
    /// The server that others take for the leader.
    leader: Option<usize>,
    /// A fallback connection to a server that is not the leader.
    second_best: Option<Connection>,
    outcome: Outcome,
    began: Instant,
    next_at: Instant,
    until: Instant,
    /// Whether this is the client's first search, which soon settles for any server.
    is_first: bool,
    pending: Pending,
}

/// The progress of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    /// No server has completed the handshake.
    Nobody,
    /// Only non-leaders have completed the handshake.
    SecondBest,
    /// The target was found.
    Found,
}

#[derive(Debug)]
struct Asked {
    address: String,
    /// Whether the server has completed the handshake.
    is_there: bool,
    /// The error of the last attempt, if it failed.
    error: Option<OpenError>,
}

impl Search {
    /// Asks `servers`, the first of them first, for as long as opening a connection may take.
    pub(crate) fn new(target: SearchTarget, servers: Vec<String>, options: Arc<Options>) -> Self {
        let began = Instant::now();
        let until = began + options.open_timeout().min(options.timeout());
        Self {
            target,
            options,
            waiting: (0..servers.len()).collect(),
            servers: servers.into_iter().map(Asked::new).collect(),
            again: 0,
            attempts: JoinSet::new(),
            leader: None,
            second_best: None,
            outcome: Outcome::Nobody,
            began,
            next_at: began,
            until,
            is_first: false,
            pending: Pending::Refuse,
        }
    }

    /// Marks this as a client's first search. It is not retried, so it gets the full call timeout.
    pub(crate) fn first(self) -> Self {
        Self { is_first: true, until: self.began + self.options.timeout(), ..self }
    }

    /// Marks this as the search for a single request.
    pub(crate) fn for_one_request(self) -> Self {
        Self { pending: Pending::Accept, ..self }
    }

    /// Returns a connection to the leader if possible, otherwise to any server, otherwise `None`.
    /// Safe to cancel.
    pub(crate) async fn found(&mut self) -> Option<Connection> {
        loop {
            if self.attempts.is_empty() && self.waiting.is_empty() {
                return self.second_best.take();
            }
            tokio::select! {
                Some(ended) = self.attempts.join_next() => {
                    let (index, result) = match ended {
                        Ok(ended) => ended,
                        Err(panic) => std::panic::resume_unwind(panic.into_panic()),
                    };
                    if let Some(connection) = self.on_ended(index, result) {
                        self.outcome = Outcome::Found;
                        return Some(connection);
                    }
                }
                () = sleep_until(self.until) => return self.second_best.take(),
                () = sleep_until(self.next_at) => self.ask_next(),
            }
        }
    }

    /// The reason why the target has not been found, if known yet.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let is_late = self.began.elapsed() >= NEXT_AFTER;
        let describe = |asked: &Asked, which: &str| {
            let error = asked.error.as_ref().or(is_late.then_some(&OpenError::Timeout))?;
            Some(Trouble::Unreachable(format!("{}{which}: {error}", asked.address)))
        };
        match (self.outcome, self.leader) {
            (Outcome::Found, _) => None,
            (_, Some(leader)) if !self.servers[leader].is_there => {
                describe(&self.servers[leader], ", which leads")
            }
            // No server knows a leader, or the supposed leader denies being one.
            (Outcome::SecondBest, _) => Some(Trouble::NoLeader),
            (Outcome::Nobody, _) => {
                let failed = self.servers.iter().rfind(|asked| asked.error.is_some());
                describe(failed.or(self.servers.first())?, "")
            }
        }
    }

    /// Whether some server may yet be the first to answer.
    pub(crate) fn has_no_reply_yet(&self) -> bool {
        let is_pending = |asked: &Asked| asked.error.is_none();
        self.outcome == Outcome::Nobody && self.servers.iter().any(is_pending)
    }

    /// The id of another cluster that a server reported, if no server of the client's cluster
    /// answered.
    pub(crate) fn other_cluster(&self) -> Option<ClusterId> {
        if self.outcome != Outcome::Nobody {
            return None;
        }
        self.servers.iter().find_map(|asked| asked.error.as_ref()?.other_cluster())
    }

    /// The error of a server that rejected the credentials, if no server accepted them.
    pub(crate) fn rejection(&self) -> Option<&OpenError> {
        let mut errors = self.servers.iter().filter_map(|asked| asked.error.as_ref());
        errors.find(|error| error.is_rejection()).filter(|_| self.outcome == Outcome::Nobody)
    }

    /// The address and error of each server, after a failed search.
    pub(crate) fn into_errors(self) -> Vec<(String, OpenError)> {
        let describe = |asked: Asked| (asked.address, asked.error.unwrap_or(OpenError::Timeout));
        self.servers.into_iter().map(describe).collect()
    }

    fn ask_next(&mut self) {
        if self.attempts.len() >= MOST_AT_A_TIME {
            self.next_at = Instant::now() + AGAIN_AFTER;
            return;
        }
        let index = self.waiting.pop_front().unwrap_or_else(|| {
            self.again += 1;
            (self.again - 1) % self.servers.len()
        });
        let (address, options) = (self.servers[index].address.clone(), self.options.clone());
        let pending = self.pending;
        let attempt = async move {
            let opened = Connection::open(address, &options).await;
            (index, opened.and_then(|connection| connection.check_founding(pending)))
        };
        self.attempts.spawn(Connector::current().scope(attempt));
        let pause = if self.waiting.is_empty() { AGAIN_AFTER } else { NEXT_AFTER };
        self.next_at = Instant::now() + pause;
    }

    /// Handles the result of one attempt. Returns a connection if that ends the search.
    fn on_ended(
        &mut self,
        index: usize,
        result: Result<Connection, OpenError>,
    ) -> Option<Connection> {
        match result {
            Ok(connection) => {
                (self.servers[index].is_there, self.servers[index].error) = (true, None);
                let welcome = &connection.welcome;
                let leads = welcome.leader.as_ref().is_some_and(|it| it.node == welcome.node);
                let leader = welcome.leader.as_ref().and_then(|leader| leader.address.clone());
                let is_here = leader.as_ref() == Some(&connection.address);
                if self.target == SearchTarget::Anyone || leads || is_here {
                    return Some(connection);
                }
                if let Some(leader) = leader {
                    self.turn_to(leader);
                }
                self.outcome = Outcome::SecondBest;
                self.second_best.get_or_insert(connection);
                if self.is_first {
                    self.until = self.until.min(Instant::now() + SETTLED_AFTER);
                }
            }
            Err(error) => self.servers[index].error = Some(error),
        }
        if !self.waiting.is_empty() {
            self.next_at = Instant::now();
        }
        None
    }

    /// Records a leader hint. The server at `address` is tried next, unless it was tried already.
    fn turn_to(&mut self, address: String) {
        let known = self.servers.iter().position(|asked| asked.address == address);
        let index = known.unwrap_or(self.servers.len());
        if known.is_none() {
            self.servers.push(Asked::new(address));
        }
        let waits = self.waiting.iter().position(|waiting| *waiting == index);
        if waits.is_some() || known.is_none() {
            waits.and_then(|at| self.waiting.remove(at));
            self.waiting.push_front(index);
        }
        self.leader = Some(index);
    }
}

impl Asked {
    fn new(address: String) -> Self {
        Self { address, is_there: false, error: None }
    }
}
