//! The client's background task. Owns the connection, and handles I/O, timeouts and failover.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use synod_api::wire::{Affiliation, WatchMessage};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::call::Call;
use crate::calls::{CallState, Next};
use crate::connection::{Connection, OpenError};
use crate::crashes::Breaks;
use crate::error::{Reason, Trouble};
use crate::options::Options;
use crate::route::Route;
use crate::search::{Search, SearchTarget};
use crate::seen::Seen;
use crate::watch::WatchError;
use crate::watching::{NewWatch, Watching};
use crate::wire::FromServer;

/// Pause before sending to an overloaded server again.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// Time allowed for closing the session after the last handle is dropped.
const FAREWELL: Duration = Duration::from_secs(1);
/// Maximum calls accepted per batch, so that replies are read in between.
const BATCH: usize = 1_024;
/// Maximum time for which an abandoned call holds its number.
const ABANDONED: Duration = Duration::from_millis(500);
/// Maximum sleep of the driver when no timer is due.
const LONGEST_SLEEP: Duration = Duration::from_secs(3600);

/// A request from a client handle to the driver.
#[derive(Debug)]
pub(crate) enum Ask {
    Call(Call),
    /// Close the session after all calls have ended, then signal `done`.
    Close {
        deadline: Instant,
        done: oneshot::Sender<()>,
    },
    Watch(NewWatch),
    /// Resume a paused watch, whose watcher has drained its backlog.
    Resume(u64),
    /// A watcher is gone.
    Unwatch(u64),
    /// Report why calls or watches are not being served.
    Why(oneshot::Sender<Reason>),
}

pub(crate) struct Driver {
    options: Arc<Options>,
    asks: mpsc::UnboundedReceiver<Ask>,
    calls: CallState,
    watching: Watching,
    target: SearchTarget,
    /// The newest revision that the client has received.
    seen: Arc<Seen>,
    route: Route,
    breaks: Breaks,
    link: Link,
    /// The driver sends nothing before this time.
    paused_until: Instant,
    /// Time of the next deadline check. Never later than the earliest deadline.
    wake: Instant,
    closing: Option<Closing>,
}

struct Closing {
    deadline: Instant,
    done: Option<oneshot::Sender<()>>,
}

enum Link {
    Down { until: Instant },
    Searching(Box<Search>),
    Up(Box<Connection>),
}

enum Event {
    Found(Option<Box<Connection>>),
    Progress(io::Result<()>),
}

impl Driver {
    pub(crate) fn new(
        options: Arc<Options>,
        asks: mpsc::UnboundedReceiver<Ask>,
        seen: Arc<Seen>,
        target: SearchTarget,
        route: Route,
    ) -> Self {
        let now = Instant::now();
        Self {
            calls: CallState::new(options.lease_ms),
            options,
            asks,
            watching: Watching::default(),
            target,
            seen,
            route,
            breaks: Breaks::default(),
            link: Link::Down { until: now },
            paused_until: now,
            wake: now,
            closing: None,
        }
    }

    /// Starts with the connection that `search` found.
    pub(crate) fn connected(mut self, search: Search, connection: Connection) -> Self {
        self.link = Link::Searching(Box::new(search));
        self.on_event(Event::Found(Some(Box::new(connection))));
        self
    }

    /// Runs until the client is closed or all its clones are dropped.
    pub(crate) async fn run(mut self) {
        let mut alarm = pin!(sleep_until(self.wake));
        let mut arrived = Vec::new();
        while self.turn(Instant::now()) {
            if alarm.deadline() != self.wake {
                alarm.as_mut().reset(self.wake);
            }
            tokio::select! {
                event = self.link.event() => self.on_event(event),
                count = self.asks.recv_many(&mut arrived, BATCH), if self.closing.is_none() => {
                    if count == 0 {
                        self.close(Instant::now() + FAREWELL, None);
                    }
                    arrived.drain(..).for_each(|ask| self.on_ask(ask));
                }
                () = &mut alarm => self.look_at_deadlines(Instant::now()),
            }
        }
        self.watching.end(&WatchError::Closed);
        self.calls.close_all(self.link.connection());
        if let Some(done) = self.closing.and_then(|closing| closing.done) {
            done.send(()).ok();
        }
    }

    /// Does all work that needs no waiting. Returns false when the driver should exit.
    fn turn(&mut self, now: Instant) -> bool {
        // A server that was empty at its welcome may belong to any founding by now. Sessions and
        // revisions need a connection whose welcome has named the founding.
        if self.link.connection().is_some_and(|open| open.affiliation() == Affiliation::Pending)
            && (self.calls.has_session() || self.seen.revision() > 0)
        {
            self.lost();
        }
        if let Link::Down { until } = self.link {
            if until <= now {
                let (servers, options) = (self.route.next(), self.options.clone());
                self.link = Link::Searching(Box::new(Search::new(self.target, servers, options)));
            } else {
                self.wake_by(until);
            }
        }
        if self.paused_until > now {
            self.wake_by(self.paused_until);
        } else if self.send(now).is_err() {
            self.lost();
        }
        let Some(closing) = &self.closing else { return true };
        let deadline = closing.deadline;
        self.wake_by(deadline);
        !self.calls.is_done() && deadline > now
    }

    fn send(&mut self, now: Instant) -> io::Result<()> {
        let Link::Up(connection) = &mut self.link else { return Ok(()) };
        let was_waiting = self.calls.is_waiting();
        self.calls.send(connection, now);
        self.watching.send(connection, self.seen.revision());
        let mut wake = self.calls.keep_alive(connection, now).unwrap_or(self.wake);
        if self.closing.is_some() {
            self.calls.close(connection);
        }
        if !self.watching.is_empty() && !self.calls.is_waiting() {
            // Only a ping distinguishes a server without events from a dead one.
            let ping_at = connection.last_received + self.options.stall_timeout() / 2;
            if ping_at <= now {
                self.calls.ping(connection);
            } else {
                wake = wake.min(ping_at);
            }
        }
        if !was_waiting && self.calls.is_waiting() {
            connection.last_received = now;
            wake = wake.min(now + self.options.stall_timeout().min(ABANDONED));
        }
        let flushed = connection.flush();
        self.wake_by(wake);
        flushed
    }

    /// Ends timed-out calls, drops a stalled connection, and schedules the next check.
    fn look_at_deadlines(&mut self, now: Instant) {
        self.wake = now + LONGEST_SLEEP;
        self.learn_trouble();
        if let Some(deadline) = self.calls.expire(now) {
            self.wake_by(deadline);
        }
        if let Link::Up(connection) = &self.link
            && self.calls.is_waiting()
        {
            let until = connection.last_received + self.options.stall_timeout();
            if until > now {
                self.wake_by(until.min(now + ABANDONED));
            } else {
                self.lost();
            }
        }
    }

    /// Records the search's problem as the reason for timeouts. An earlier "no leader" takes
    /// precedence over unreachable servers while some server may still answer.
    fn learn_trouble(&mut self) {
        let knew_no_leader = self.calls.why == Reason::Deadline(Trouble::NoLeader);
        if let Link::Searching(search) = &self.link
            && !(knew_no_leader && search.has_no_reply_yet())
            && let Some(trouble) = search.trouble()
        {
            self.calls.why = Reason::Deadline(trouble);
        }
    }

    /// Ends all watches if the credentials are no longer valid, or another cluster has replaced this
    /// one. Watches have no deadline and would wait forever.
    fn end_hopeless_watches(&mut self) {
        let Link::Searching(search) = &self.link else { return };
        if let Some(error) = search.rejection() {
            self.watching.end(&WatchError::Refused(error.to_string()));
        } else if let Some(other) = search.other_cluster() {
            self.watching.end(&WatchError::replaced_by(other));
        }
    }

    fn on_ask(&mut self, ask: Ask) {
        match ask {
            Ask::Call(call) => {
                self.wake_by(call.deadline);
                self.calls.accept(call);
            }
            Ask::Close { deadline, done } => self.close(deadline, Some(done)),
            Ask::Watch(watch) => self.watching.accept(watch),
            Ask::Resume(id) => self.watching.resume(id),
            Ask::Unwatch(id) => self.watching.forget(id, self.link.connection_mut()),
            Ask::Why(reply) => {
                self.learn_trouble();
                // The requester may have dropped the receiver.
                reply.send(self.calls.why.clone()).ok();
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Found(found) => {
                self.calls.why = Reason::Deadline(Trouble::Silence);
                self.learn_trouble();
                match found {
                    Some(connection) => {
                        self.seen.on_connected(&connection);
                        self.calls.on_connected(&connection);
                        let survivor = self.breaks.survivor(connection.welcome.node);
                        self.calls.give_up_suspects(survivor);
                        self.watching.give_up_suspects(survivor);
                        self.link = Link::Up(connection);
                    }
                    None => {
                        self.end_hopeless_watches();
                        self.lost();
                    }
                }
            }
            Event::Progress(Ok(())) => match self.on_input() {
                Ok(Next::GoOn) => {}
                Ok(Next::Pause) => self.paused_until = Instant::now() + BUSY_PAUSE,
                Ok(Next::Leave(leader)) => {
                    let pause = self.route.redirected(leader);
                    self.down(pause);
                }
                Err(_) => self.lost(),
            },
            Event::Progress(Err(_)) => {
                if let Link::Up(connection) = &mut self.link {
                    connection.has_broken = true;
                    self.breaks.record(connection.welcome.node);
                    self.watching.on_broken(connection.welcome.node);
                }
                self.lost();
            }
        }
    }

    /// Handles all received messages. Returns the most severe resulting action.
    fn on_input(&mut self) -> Result<Next, OpenError> {
        let Link::Up(connection) = &mut self.link else { return Ok(Next::GoOn) };
        let mut next = Next::GoOn;
        let now = connection.last_received;
        while let Some(message) = connection.read()? {
            let reply = match message {
                FromServer::Reply(reply) => reply,
                FromServer::Watch(id, update) => {
                    if let WatchMessage::Events { through, .. } = &update {
                        self.seen.raise(*through);
                    }
                    self.watching.on_message(id, update, connection);
                    continue;
                }
                FromServer::Progress(through) => {
                    self.watching.on_progress(through);
                    continue;
                }
                FromServer::Members(addresses) => {
                    self.route.servers().learn(addresses);
                    continue;
                }
                FromServer::Goodbye(goodbye) => return Err(goodbye.into()),
                FromServer::Hello(_) | FromServer::Welcome(_) | FromServer::Admin(_) => {
                    return Err(OpenError::NoWelcome);
                }
            };
            if let Some(revision) = reply.outcome.revision() {
                self.seen.raise(revision);
            }
            match (self.calls.on_reply(reply, now), &next) {
                (Next::GoOn, _) => self.route.succeeded(),
                (Next::Pause, Next::GoOn) => next = Next::Pause,
                (leave @ Next::Leave(Some(_)), _) => next = leave,
                (leave @ Next::Leave(None), Next::GoOn | Next::Pause) => next = leave,
                (Next::Pause | Next::Leave(None), _) => {}
            }
        }
        Ok(next)
    }

    /// Drops the connection after an I/O error, a goodbye or invalid input.
    fn lost(&mut self) {
        let pause = self.route.failed();
        self.down(pause);
    }

    fn down(&mut self, pause: Duration) {
        let link = Link::Down { until: Instant::now() + pause };
        if let Link::Up(connection) = std::mem::replace(&mut self.link, link) {
            self.calls.on_lost(&connection);
            self.watching.on_lost();
        }
    }

    fn close(&mut self, deadline: Instant, done: Option<oneshot::Sender<()>>) {
        self.asks.close();
        while let Ok(ask) = self.asks.try_recv() {
            if let Ask::Call(call) = ask {
                self.calls.accept(call);
            }
        }
        self.closing = Some(Closing { deadline, done });
    }

    fn wake_by(&mut self, at: Instant) {
        self.wake = self.wake.min(at);
    }
}

impl Link {
    fn connection(&self) -> Option<&Connection> {
        match self {
            Self::Up(connection) => Some(connection),
            Self::Down { .. } | Self::Searching(_) => None,
        }
    }

    fn connection_mut(&mut self) -> Option<&mut Connection> {
        match self {
            Self::Up(connection) => Some(connection),
            Self::Down { .. } | Self::Searching(_) => None,
        }
    }

    /// Waits for what happens next. Safe to cancel.
    async fn event(&mut self) -> Event {
        match self {
            Self::Down { .. } => std::future::pending().await,
            Self::Searching(search) => Event::Found(search.found().await.map(Box::new)),
            Self::Up(connection) => Event::Progress(connection.progress().await),
        }
    }
}
