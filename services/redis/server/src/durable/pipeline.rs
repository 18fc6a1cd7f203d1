//! The way of a client's commands to the leader and back.
//!
//! Start at `run_pending`. Next: `Node::submit` in `node.rs`. On the way back, `deliver` appends the
//! replies to the output, which `round` in `connection.rs` writes to the socket.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use synod_redis_durable::{Answer, Commands, ReplyRoom, Request, Response, Work};
use synod_redis_keyspace::command::{Command, Id};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::oneshot::Receiver;
use tokio::time::{sleep, timeout};

use super::node::WINDOW_BYTES;
use super::returns;
use super::session::Session;
use crate::budget::FREE_BYTES;
use crate::client::{Interruption, deadline};
use crate::connection::{departure, has_left, unless_gone};
use crate::plain::borrow;
use crate::wire::End;

/// Time after which a request is not sent again if its client has stopped sending. A client may do
/// so and still read its replies, so the first attempt always has this long.
const DEPARTURE_DELAY: Duration = Duration::from_millis(250);

/// Time for which a request waits for this node to catch up. Several elections fit.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The usual time of a blocking command's first attempt. Any more, as in a failover, counts toward
/// the command's timeout. Workers that blocked in the same batch otherwise also time out together.
const FIRST_ATTEMPT: Duration = Duration::from_millis(100);

/// A request of this size does not wait for the gateway's window.
const SMALL_REQUEST_BYTES: usize = 16 << 10;
/// The most memory that is set aside for a reply only because the previous one was large.
const MAX_EXPECTED_BYTES: usize = 1 << 20;

/// Libraries take this code for a reason to connect again.
pub(super) const NO_LEADER: &str =
    "LOADING this node has reached no leader, and the command has not run; see `synod status`";

const ORPHANED: &str = "LOADING this node was unavailable and the client has closed its side, so the command has not run";

const CUT_OFF: &str = "LOADING this node was cut off from the others, and the command has not run";

/// A request that has no answer yet.
pub(super) struct InFlight {
    pub(super) number: u64,
    pub(super) answer: Receiver<Answer>,
    /// The database in which the request begins, if it may pop items that can be put back.
    pub(super) pops_in: Option<u8>,
}

/// The end of a [call](Session::call).
pub(super) struct Answered {
    pub(super) response: Response,
    pub(super) commands: Commands,
    /// As in [`InFlight`].
    pub(super) pops_in: Option<u8>,
    /// Whether the client has stopped sending, and the request has taken long enough to time out.
    pub(super) has_left: bool,
}

/// Whether running a command twice could do harm.
pub(super) fn may_write(command: &Command) -> bool {
    command.is_write() || command.is_eval() || matches!(command.id, Id::Publish | Id::Spublish)
}

fn has_write(commands: &Commands) -> bool {
    let mut writes = false;
    commands.for_each(&mut |args| writes |= Command::find(args[0]).is_some_and(may_write));
    writes
}

/// Appends replies, without a copy if they are large.
pub(super) fn append(out: &mut Vec<u8>, mut replies: Vec<u8>) {
    if replies.len() <= FREE_BYTES {
        return out.extend(replies);
    }
    replies.reserve_exact(out.len());
    replies.splice(..0, out.drain(..));
    *out = replies;
}

impl Session {
    pub(super) fn room(&self, reserved_bytes: usize) -> ReplyRoom {
        let max_bytes = self.client.front.limits.reply_bytes;
        ReplyRoom { bytes: reserved_bytes.max(FREE_BYTES), max_bytes }
    }

    pub(super) fn request(&self, work: Work, commands: Commands, may_write: bool) -> Request {
        let client = &self.client;
        Request {
            connection: client.id,
            protocol: client.protocol,
            database: self.pending_database.unwrap_or(client.database),
            rights: client.access.rights(),
            may_write,
            work,
            commands,
            room: None,
            is_monitored: client.is_monitored(),
            follows: self.follows,
        }
    }

    fn submit(
        &mut self,
        work: Work,
        commands: Commands,
        may_write: bool,
        reserved_bytes: usize,
    ) -> Result<InFlight, End> {
        // `Node` finds the receiver of an answer by the connection alone.
        assert!(self.in_flight.is_none(), "a connection has one request at a time");

        // The server has cancelled the pops that it had. This one was between two of its requests.
        let may_pop = may_write && commands.may_pop();
        if may_pop && self.cut_offs != self.node.absence.cut_offs() {
            return Err(End::Unavailable(CUT_OFF));
        }

        let mut request = self.request(work, commands, may_write);
        request.room = Some(self.room(reserved_bytes));
        let database = request.database;
        let (number, answer) = self.node.submit(request).ok_or(End::Closed)?;
        let pops_in = (may_pop && matches!(work, Work::Pipeline | Work::Wait)).then_some(database);
        Ok(InFlight { number, answer, pops_in })
    }

    /// Appends the replies of a pipeline. If they have items for a client that is gone, the connection
    /// ends instead of sending them, so that these can be put back.
    fn deliver(
        &mut self,
        answered: Answered,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<Commands, End> {
        let Answered { response, mut commands, pops_in, has_left } = answered;
        if let Some(database) = pops_in {
            let replies = &response.replies;
            self.returns.extend(returns::of_pipeline(&commands, database, replies, out.len()));
        }
        commands.keep_rest(&response);
        append(out, response.replies);

        // A connection that was reset has no peer.
        if !self.returns.is_empty() && (has_left || socket.peer_addr().is_err()) {
            return Err(End::Closed);
        }
        Ok(commands)
    }

    /// Waits until `bytes` more may be on their way between this node and the leader.
    async fn enter_window(
        &mut self,
        bytes: usize,
        socket: &TcpStream,
    ) -> Result<OwnedSemaphorePermit, End> {
        let node = &self.node;
        let permit = node.window.clone().acquire_many_owned(bytes.min(WINDOW_BYTES) as u32);
        let cut_off = async {
            sleep(CATCH_UP_TIMEOUT).await;
            while !node.is_cut_off() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            permit = unless_gone(socket, permit) => permit?.or(Err(End::Closed)),
            () = cut_off => Err(End::Unavailable(NO_LEADER)),
        }
    }

    /// Sends a request, and awaits its response. Without one, the connection ends,
    /// as it does when a Redis server fails.
    pub(super) async fn call(
        &mut self,
        work: Work,
        commands: Commands,
        may_write: bool,
        socket: &TcpStream,
    ) -> Result<Answered, End> {
        // An item that is popped for a client that has left would be lost.
        let absence = &self.node.absence;
        let may_pop = || commands.may_pop();
        if may_write && absence.is_orphaned_pop(&mut self.last_write, socket, may_pop).await {
            return Err(End::Unavailable(ORPHANED));
        }

        // A client that reads large values saves a round trip for each, while memory is plentiful.
        let budget = &self.client.front.budget;
        let mut reserved_bytes = std::mem::take(&mut self.client.reserved_bytes);
        let expects_more = self.expected_bytes > reserved_bytes.max(FREE_BYTES);
        let _charge = (expects_more && self.expected_bytes <= budget.room_bytes()).then(|| {
            reserved_bytes = self.expected_bytes;
            budget.hold(reserved_bytes)
        });

        // All clients of this node share one link, on which large messages would delay small ones.
        let _window = match commands.bytes() + reserved_bytes {
            ..=SMALL_REQUEST_BYTES => None,
            bytes => Some(Box::pin(self.enter_window(bytes, socket)).await?),
        };

        // The session keeps the request, so that its `Drop` can end it if the connection closes.
        let request = self.submit(work, commands, may_write, reserved_bytes)?;
        let InFlight { number, pops_in, .. } = request;
        let answer = &mut self.in_flight.insert(request).answer;
        let (answer, has_left) = tokio::select! {
            biased;
            answer = &mut *answer => (answer, false),
            // The client may go on elsewhere, and a late write would undo what it does there.
            () = departure(socket, DEPARTURE_DELAY) => {
                self.node.drive(|inner, _| inner.server.cancel(number));
                (answer.await, true)
            }
        };
        self.in_flight = None;

        match answer {
            Ok(Answer::Done(response, commands)) => {
                response.script_calls.for_each(&mut |call| {
                    if let Some((&&[database], args)) = call.split_first() {
                        self.client.show_script_call(database, args);
                    }
                });
                self.note_size(&response);
                Ok(Answered { response, commands, pops_in, has_left })
            }
            other => {
                self.client.front.stats.unavailable.fetch_add(1, Ordering::Relaxed);
                match other {
                    Ok(Answer::NotRun) => Err(End::Unavailable(NO_LEADER)),
                    // The write may have run, and an error reply would claim that it has not.
                    _ => Err(End::Closed),
                }
            }
        }
    }

    /// Prepares the memory for the reply after this response.
    pub(super) fn note_size(&mut self, response: &Response) {
        self.client.needed_bytes = response.needed_bytes;
        // The room of an unfinished pipeline doubles, so that its rest takes few requests.
        let bytes = response.replies.len();
        let more_bytes = if response.has_rest() { bytes } else { bytes / 4 };
        self.expected_bytes = (bytes + more_bytes).min(MAX_EXPECTED_BYTES);
    }

    /// Runs the pending commands, and appends the replies of those that have run.
    pub(super) async fn run_pending(
        &mut self,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        // The rest of a pipeline may have waited behind a blocked command.
        if self.client.refresh_rights() && !self.may_run_pending() {
            return Err(End::Closed);
        }

        let commands = std::mem::take(&mut self.pending);
        let began = Instant::now();
        let request_bytes = commands.bytes();
        let mut answered = match self.read_own_keys(commands).await {
            Ok(answered) => answered,
            Err(commands) => self.call(Work::Pipeline, commands, self.may_write, socket).await?,
        };
        let Answered { response, commands, .. } = &mut answered;

        // Only the whole request is timed, so the slow log names its first command.
        if self.client.front.observers.is_slow(began.elapsed()) {
            let mut is_first = true;
            commands.for_each(&mut |args| {
                if std::mem::take(&mut is_first) {
                    self.client.log_slow(args, began.elapsed());
                }
            });
        }

        // A slow first attempt counts toward the timeout. That stays above 0, which is no limit.
        if let Some((timeout_ms @ 1.., _)) = &mut response.blocked
            && response.replies.is_empty()
        {
            let delay_ms = began.elapsed().saturating_sub(FIRST_ATTEMPT).as_millis() as u64;
            *timeout_ms = timeout_ms.saturating_sub(delay_ms).max(1);
        }
        self.pending_database = self.pending_database.and(Some(response.database));
        self.follows = response.continuation;

        // A reply shows that a repeated blocking command has ended.
        self.blocked_until.take_if(|_| !response.replies.is_empty());

        // A response ends at a command that blocks, or when the replies are large. The rest stays
        // pending, and the connection calls again.
        let blocked = response.blocked.take();
        let rest = self.deliver(answered, socket, out)?;
        self.may_write = self.may_write && has_write(&rest);
        // An empty buffer would keep the memory of a large request.
        if !rest.is_empty() || request_bytes <= SMALL_REQUEST_BYTES {
            self.pending = rest;
        }
        self.client.mailbox.set_blocked(blocked.is_some());
        self.blocked = blocked;
        Ok(())
    }

    fn may_run_pending(&self) -> bool {
        let mut is_allowed = true;
        self.pending.for_each(&mut |args| is_allowed &= self.client.accept(args).is_some());
        is_allowed
    }

    /// Waits at the leader until a blocking command succeeds, or must end.
    pub(super) async fn wait(
        &mut self,
        timeout_ms: u64,
        command: Commands,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        // An item that has arrived since the first attempt must not go to a client that has left.
        if has_left(socket) {
            return Err(End::Closed);
        }
        let mut args = Vec::new();
        command.visit(|words, _| {
            args.extend(words.iter().map(|word| word.to_vec()));
            false
        });
        let args = borrow(&args);
        let may_write = args.first().and_then(|name| Command::find(name)).is_some_and(may_write);
        let deadline = self.blocked_until.take().or_else(|| deadline(timeout_ms));
        let request = self.submit(Work::Wait, command, may_write, 0)?;
        let InFlight { number, pops_in, .. } = request;
        let answer = &mut self.in_flight.insert(request).answer;
        let (answer, why) = tokio::select! {
            biased;
            answer = &mut *answer => (answer, None),
            why = self.client.interruption(&args, deadline, socket) => {
                self.node.drive(|inner, _| inner.server.cancel(number));
                (answer.await, Some(why))
            }
        };
        self.in_flight = None;
        self.client.mailbox.set_blocked(false);

        match (answer, why) {
            (Ok(Answer::Done(response, commands)), _) if !response.replies.is_empty() => {
                let has_left = has_left(socket);
                self.deliver(Answered { response, commands, pops_in, has_left }, socket, out)?;
            }
            (Ok(Answer::Done(Response { needed_bytes: Some(bytes), .. }, mut commands)), None) => {
                // The data has arrived, so the command runs as an ordinary one once there is room.
                self.pending.visit(|args, _| {
                    commands.push(args);
                    true
                });
                self.pending = commands;
                self.may_write |= may_write;
                self.blocked_until = deadline;
                self.client.needed_bytes = Some(bytes);
            }
            (
                Ok(Answer::Done(..) | Answer::NotRun),
                Some(why @ (Interruption::Timeout | Interruption::Error(_))),
            ) => {
                self.client.interrupted(&why, out);
            }
            (Ok(Answer::NotRun), None) => return Err(End::Unavailable(NO_LEADER)),
            _ => return Err(End::Closed),
        }
        Ok(())
    }

    /// Waits until this node's copy has every write that was acknowledged before.
    pub(super) async fn catch_up(&mut self) -> Result<(), End> {
        let attempts = async {
            while !self.node.is_current().await {
                sleep(RETRY_PAUSE).await;
            }
        };
        timeout(CATCH_UP_TIMEOUT, attempts).await.or(Err(End::Unavailable(NO_LEADER)))
    }
}
