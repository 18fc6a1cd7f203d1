//! A session with the master, under which a client holds locks and keeps deleted files open.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_fs_namespace::inode::{
    InodeError, Lock, LockFamily, LockMode, Op, Outcome, Renewal, SessionId,
};
use synod_fs_namespace::{Command, Done, InodeId, Response};
use synod_io::sync::lock;
use synod_io::{clock, random};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::wire::Request;
use crate::{Client, Error, File};

/// The longest pause between renewals. Deleted files are freed once every session has renewed twice.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// Interval between the checks of a session that is in doubt.
const FENCE_PAUSE: Duration = Duration::from_millis(50);

type OpenFiles = Box<dyn Fn() -> BTreeSet<InodeId> + Send + Sync>;

/// A session that is renewed in the background until it is dropped. It then ends with its timeout.
pub struct Session {
    shared: Arc<Shared>,
    renewals: JoinHandle<()>,
}

struct Shared {
    client: Client,
    timeout: Duration,
    open_files: Option<OpenFiles>,
    /// Whether the session is lost only when the master reports that.
    outlasts_outages: AtomicBool,
    state: Mutex<State>,
    /// Held during a renewal, so that lists of open files arrive in order.
    renewing: tokio::sync::Mutex<()>,
}

/// Makes a client's changes part of a session, so that the master refuses them after its end.
#[derive(Clone)]
pub(crate) struct Binding {
    shared: Arc<Shared>,
    /// The incarnation whose locks the changes rely on. Without one, any incarnation will do.
    held: Option<SessionId>,
}

impl Binding {
    /// The incarnation to which the next change belongs.
    pub(crate) async fn session(&self) -> Result<SessionId, Error> {
        let Some(held) = self.held else { return Ok(lock(&self.shared.state).id) };
        loop {
            match self.shared.holds(held.0) {
                Some(true) => return Ok(held),
                Some(false) => return Err(InodeError::SessionEnded.into()),
                None => sleep(FENCE_PAUSE).await,
            }
        }
    }

    pub(crate) async fn command(
        &self,
        request: &Request,
        time: Duration,
    ) -> Result<Response, Error> {
        let links = self.shared.client.links();
        loop {
            let response = links.master_in(Some(self.session().await?), request, time).await?;
            if response != Ok(Done::SessionEnded) {
                return Ok(response);
            }
            // The refusal may concern an incarnation that had not begun yet, so a renewal decides.
            Box::pin(self.shared.renew()).await?;
        }
    }
}

/// One incarnation of the session.
struct State {
    id: SessionId,
    /// The time until which the master keeps the session for certain; `None` before it begins.
    until: Option<Instant>,
    /// The value of `until` by the wall clock, in milliseconds since 1970.
    until_wall_ms: u64,
    has_failed: bool,
    seen: u64,
    /// The list of open files that the master has.
    listed: Option<BTreeSet<InodeId>>,
}

impl State {
    fn incarnation(&self) -> Option<u64> {
        (Some(Instant::now()) < self.until).then_some(self.id.0)
    }

    fn certain_id(&self, wall_ms: u64) -> Option<SessionId> {
        // The monotonic clock stands still while the machine is suspended.
        self.incarnation().filter(|_| wall_ms < self.until_wall_ms).map(SessionId)
    }
}

impl Session {
    /// Begins a session for locks. It ends if the master receives no renewal for `timeout`.
    pub async fn begin(client: &Client, timeout: Duration) -> Result<Self, Error> {
        Self::start(client, timeout, None).await
    }

    /// Like `begin`. The data of the files that `open_files` lists outlives their deletion. A file
    /// must be listed before the client asks the master to open it.
    pub async fn begin_with_files(
        client: &Client,
        timeout: Duration,
        open_files: impl Fn() -> BTreeSet<InodeId> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::start(client, timeout, Some(Box::new(open_files))).await
    }

    async fn start(
        client: &Client,
        timeout: Duration,
        open_files: Option<OpenFiles>,
    ) -> Result<Self, Error> {
        let (client, state) = (client.bound(None), Mutex::new(State::new()));
        let (outlasts_outages, renewing) = Default::default();
        let shared =
            Arc::new(Shared { client, timeout, open_files, outlasts_outages, state, renewing });
        shared.renew().await?;
        let renewed = shared.clone();
        let renewals = tokio::spawn(async move {
            loop {
                sleep(MAX_PAUSE.min(timeout / 4)).await;
                // After a failure, `incarnation` returns `None` once the session is in doubt.
                renewed.renew().await.ok();
            }
        });
        Ok(Self { shared, renewals })
    }

    /// Keeps the session through an outage of any length, unless the master has ended it. The master's
    /// clock stands still while the whole cluster is down. Fenced writes wait while the session is in doubt.
    pub fn outlast_outages(&self) {
        self.shared.outlasts_outages.store(true, Relaxed);
    }

    /// Whether the locks of this [incarnation](Self::incarnation) are lost for good.
    pub fn has_lost(&self, incarnation: u64) -> bool {
        self.shared.holds(incarnation) == Some(false)
    }

    pub fn id(&self) -> SessionId {
        lock(&self.shared.state).id
    }

    /// A lock of this session on a whole file. Take it with [`Op::Lock`].
    pub fn lock(&self, family: LockFamily, owner: u64, mode: LockMode) -> Lock {
        Lock { session: self.id(), owner, family, mode, first: 0, last: u64::MAX, pid: 0 }
    }

    /// A number that changes when the session's locks are lost; `None` while they are in doubt. A
    /// lock holds if this has the value that it had before the lock was requested.
    pub fn incarnation(&self) -> Option<u64> {
        lock(&self.shared.state).incarnation()
    }

    /// The id, if the master has the session for certain, even after a suspension of this machine.
    /// A step of the wall clock can withhold it until the next renewal, so `None` proves no loss.
    pub fn certain_id(&self) -> Option<SessionId> {
        lock(&self.shared.state).certain_id(clock::now_ms())
    }

    /// A client whose changes belong to this session. If they rely on the locks that are `held` by one
    /// incarnation, they fail once that is over. Otherwise they go on in the next incarnation.
    pub fn client(&self, held: Option<SessionId>) -> Client {
        self.shared.client.bound(Some(Binding { shared: self.shared.clone(), held }))
    }

    /// A copy of `file` that is written by such a [client](Self::client).
    pub fn fence(&self, file: &File, held: Option<SessionId>) -> File {
        let mut file = file.clone();
        file.client = self.client(held);
        file
    }

    /// The [incarnation](Self::incarnation), after a renewal if the session is in doubt.
    pub async fn confirm(&self) -> Result<u64, Error> {
        if let Some(incarnation) = self.incarnation() {
            return Ok(incarnation);
        }
        loop {
            self.shared.renew().await?;
            match self.incarnation() {
                Some(incarnation) => return Ok(incarnation),
                // Another outage has delayed the answer beyond the session's timeout.
                None if self.shared.outlasts_outages.load(Relaxed) => {}
                None => return Err(Error::Unavailable("the master is too slow".into())),
            }
        }
    }

    /// Whether the session has timed out, and the last attempt to begin it again has failed.
    pub fn is_cut_off(&self) -> bool {
        let state = lock(&self.shared.state);
        state.has_failed && Some(Instant::now()) >= state.until
    }

    /// Gives up all locks without a request. The master frees them after the timeout.
    pub fn abandon(&self) {
        *lock(&self.shared.state) = State::new();
    }

    /// Ends the session, and so frees its locks.
    pub async fn end(&self) -> Result<(), Error> {
        self.renewals.abort();
        let renewal = Renewal { session: self.id(), timeout_ms: 0, open: None, seen: u64::MAX };
        self.shared.client.perform(Op::Renew(renewal)).await.map(drop)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}

impl State {
    fn new() -> Self {
        Self {
            id: SessionId(random::u64()),
            until: None,
            until_wall_ms: 0,
            has_failed: false,
            seen: 0,
            listed: None,
        }
    }
}

impl Shared {
    /// Whether the locks of this incarnation hold. `None` until the master has answered that.
    fn holds(&self, incarnation: u64) -> Option<bool> {
        let state = lock(&self.state);
        let holds = state.certain_id(clock::now_ms()) == Some(SessionId(incarnation));
        let may_return = state.id.0 == incarnation
            && (state.incarnation().is_some() || self.outlasts_outages.load(Relaxed));
        (holds || !may_return).then_some(holds)
    }

    async fn renew(&self) -> Result<(), Error> {
        let _renewing = self.renewing.lock().await;
        // A renewal that ends too late is followed by one under a new id.
        if !self.send().await? {
            self.send().await?;
        }
        Ok(())
    }

    /// An incarnation that `has_begun` is renewed only while it lasts. A late renewal would otherwise
    /// begin it again, and let its late changes in.
    async fn request(&self, renewal: Renewal, has_begun: bool) -> Result<Outcome, Error> {
        let (client, id) = (&self.client, self.client.begin_request());
        let session = has_begun.then_some(renewal.session);
        let request = Request::Command(Command::Inode(id, None, Op::Renew(renewal)));
        client.outcome(id, client.links().master_in(session, &request, client.timeout()).await?)
    }

    /// Sends one renewal. Returns whether the session is valid afterwards.
    async fn send(&self) -> Result<bool, Error> {
        let sent_at = Instant::now();
        let sent_wall_ms = clock::now_ms();
        let expires = !self.outlasts_outages.load(Relaxed);
        let (session, has_begun, seen, listed) = {
            let mut state = lock(&self.state);
            // The master may have ended the session. Its id is not used again, so that no lock
            // remains that the client believes to be lost. A failed renewal may have restarted it.
            if (expires || state.has_failed) && state.until.is_none_or(|until| sent_at >= until) {
                *state = State { has_failed: state.has_failed, ..State::new() };
            }
            // After a failure it is unknown which list the master has.
            (state.id, state.until.is_some(), state.seen, state.listed.take())
        };
        let open = self.open_files.as_ref().map(|open_files| open_files());
        let renewal = Renewal {
            session,
            timeout_ms: self.timeout.as_millis().try_into().unwrap_or(u32::MAX),
            open: open.clone().filter(|open| Some(open) != listed.as_ref()),
            seen: if open.is_some() { seen } else { u64::MAX },
        };
        let outcome = self.request(renewal, has_begun).await;
        let mut state = lock(&self.state);
        if outcome == Err(InodeError::SessionEnded.into()) {
            *state = State::new();
            return Ok(false);
        }
        state.has_failed = outcome.is_err();
        let (outcome, now) = (outcome?, Instant::now());
        let has_ended =
            state.until.is_some_and(|until| outcome.is_new_session || expires && now >= until);
        if state.id != session || has_ended {
            *state = State::new();
            return Ok(false);
        }
        (state.until, state.seen, state.listed) =
            (Some(sent_at + self.timeout), outcome.number, open);
        state.until_wall_ms = sent_wall_ms.saturating_add(self.timeout.as_millis() as u64);
        Ok(now < sent_at + self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_that_only_the_wall_clock_shows_puts_the_session_in_doubt() {
        let until = Some(Instant::now() + Duration::from_secs(3_600));
        let state = State { until, until_wall_ms: 10_000, ..State::new() };
        assert_eq!(state.certain_id(9_999), Some(state.id));
        assert_eq!(state.certain_id(10_000), None);
    }
}
