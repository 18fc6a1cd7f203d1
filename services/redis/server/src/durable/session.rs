//! A connection of the durable mode. Commands on data are sent together, and the others run at once.
//!
//! Start at `dispatch`, which collects commands, and `finish`, which sends them as one request.
//! Next: `pipeline.rs`, and `reads.rs` if all commands only read.

use std::ops::Range;
use std::sync::Arc;

use synod_redis_client::reply;
use synod_redis_durable::{Answer, Channel, Commands, Work, parse_database};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Kind, Reply};
use tokio::net::TcpStream;

use super::local;
use super::node::Node;
use super::pipeline::{Answered, InFlight, append, may_write};
use super::returns::{self, Return};
use crate::client::{Client, WATCH_BYTES, subcommand};
use crate::connection::{Backend, Step};
use crate::plain::borrow;
use crate::wire::End;

/// A request takes no further command once it has this size.
const REQUEST_BYTES: usize = 64 << 10;

pub(crate) struct Session {
    pub(super) node: Arc<Node>,
    pub(super) client: Client,
    /// The commands for the leader that have not run.
    pub(super) pending: Commands,
    /// Whether one of these may write.
    pub(super) may_write: bool,
    /// Whether this node has caught up with the log since these arrived, and since the last write.
    pub(super) has_caught_up: bool,
    /// The request to the leader of which these are the rest, if any.
    pub(super) follows: Option<u64>,
    /// The database in which these begin, if a `SELECT` among them has changed that of the client.
    pub(super) pending_database: Option<u8>,
    /// The `SUBSCRIBE`s and their relatives that have not run. No other command is pending with them.
    subscribing: Commands,
    /// The command before the pending ones that waits for a key, with its timeout.
    pub(super) blocked: Option<(u64, Commands)>,
    /// The deadline of a blocking command that is repeated because its reply had no room.
    pub(super) blocked_until: Option<tokio::time::Instant>,
    pub(super) in_flight: Option<InFlight>,
    /// The inverses of the pops whose replies are in the output.
    pub(super) returns: Vec<Return>,
    /// The node's count of partitions when the pending commands were received.
    pub(super) cut_offs: u64,
    /// The time of the last request that may write, or else of the connection's start.
    pub(super) last_write: tokio::time::Instant,
    /// A guess at the size of the next reply.
    pub(super) expected_bytes: usize,
    /// The number of keys that the client has asked the leader to watch.
    watches: u64,
    /// Whether the client has ever watched a key.
    has_watched: bool,
}

/// Makes the leader log all messages for as long as this value exists.
struct ExpectedSubscriber(Arc<Node>);

impl ExpectedSubscriber {
    fn new(node: &Arc<Node>) -> Self {
        node.drive(|inner, _| inner.server.begin_subscribing());
        Self(node.clone())
    }
}

impl Drop for ExpectedSubscriber {
    fn drop(&mut self) {
        if !self.0.is_stopped() {
            self.0.drive(|inner, _| inner.server.end_subscribing());
        }
    }
}

fn is_for_leader(command: &Command) -> bool {
    match command.id {
        Id::Ping | Id::Echo | Id::Time => false,
        Id::Watch | Id::Publish | Id::Spublish | Id::Pubsub | Id::Swapdb => true,
        _ => command.kind != Kind::Server,
    }
}

fn queued_command(args: &[Vec<u8>]) -> &'static Command {
    Command::find(&args[0]).expect("only known commands are queued")
}

impl Session {
    pub(super) fn new(node: &Arc<Node>, client: Client) -> Self {
        node.note_client();
        Self {
            node: node.clone(),
            client,
            pending: Commands::default(),
            may_write: false,
            has_caught_up: false,
            follows: None,
            pending_database: None,
            subscribing: Commands::default(),
            blocked: None,
            blocked_until: None,
            in_flight: None,
            returns: Vec::new(),
            cut_offs: 0,
            last_write: tokio::time::Instant::now(),
            expected_bytes: 0,
            watches: 0,
            has_watched: false,
        }
    }

    pub(super) fn unwatch(&mut self) {
        if self.take_watches() > 0 {
            self.node.drive(|inner, _| inner.server.unwatch(self.client.id));
        }
    }

    fn take_watches(&mut self) -> u64 {
        if std::mem::take(&mut self.client.watch_bytes) > 0 {
            self.client.publish_info();
        }
        std::mem::take(&mut self.watches)
    }

    /// Passes changes of the node's subscribers to the leader, which counts them.
    fn listen(&self) -> impl FnMut(Channel, &[u8], u64) + use<> {
        let node = self.node.clone();
        move |kind, name, count| node.drive(|inner, _| inner.server.listen(kind, name, count))
    }

    /// Takes a command that follows pending ones, and is no plain command on data. Each command that
    /// waits for them instead costs the client a commit.
    #[inline(never)]
    fn join_pending(&mut self, command: &'static Command, args: &[&[u8]]) -> Step {
        let is_queuing = self.client.queue.is_some();
        let bytes = self.pending.bytes()
            + self.subscribing.bytes()
            + args.iter().map(|arg| arg.len()).sum::<usize>();
        if bytes > REQUEST_BYTES {
            return Step::AfterPending;
        } else if self.pending.is_empty() && command.name.ends_with("subscribe") && !is_queuing {
            self.subscribing.push(args);
            return Step::Done;
        } else if self.pending.is_empty() {
            return Step::AfterPending;
        }

        // These commands neither depend on the pending ones nor affect them, so they can run early.
        let runs_early = match command.id {
            Id::Exec => self.has_small_transaction(),
            Id::Discard | Id::Reset | Id::Quit => false,
            _ if is_queuing => true,
            Id::Multi | Id::Watch | Id::Ping | Id::Echo => true,
            Id::Client => ["setname", "setinfo", "getname", "id"].contains(&&*subcommand(args)),
            _ => false,
        };
        if runs_early {
            let mut replies = Vec::new();
            let step = self.run_other(command, args, &mut replies);
            if !replies.is_empty() {
                self.pending.push_replies(&replies);
            }
            return step;
        }

        // These commands must take effect at their place among the pending ones.
        match command.id {
            Id::Unwatch => _ = self.take_watches(),
            Id::Select => {
                let Ok(database) = parse_database(args[1]) else { return Step::AfterPending };
                self.pending_database.get_or_insert(self.client.database);
                self.select(database);
            }
            _ => return Step::AfterPending,
        }
        self.pending.push(args);
        Step::Done
    }

    /// Whether the open transaction can be a part of a pipeline: the leader runs all of it.
    fn has_small_transaction(&self) -> bool {
        self.client.queue.as_ref().is_some_and(|queue| {
            queue.commands.iter().flatten().map(Vec::len).sum::<usize>() <= REQUEST_BYTES
                && queue.commands.iter().all(|args| is_for_leader(queued_command(args)))
                && self.client.check_queue(queue).is_ok()
        })
    }

    fn push_transaction(&mut self) {
        let queue = self.client.queue.take().expect("a transaction is open");
        let mut commands = Commands::default();
        for args in &queue.commands {
            commands.push(args);
            self.may_write |= may_write(queued_command(args));
        }
        let watches = self.take_watches();
        self.pending.push_transaction(watches, &commands);
    }

    /// Runs or queues a command that is no plain command on data.
    #[inline(never)]
    fn run_other(&mut self, command: &'static Command, args: &[&[u8]], out: &mut Vec<u8>) -> Step {
        match command.id {
            _ if self.client.frame_transaction(command, out) => {}
            Id::Exec if self.has_small_transaction() => self.push_transaction(),
            Id::Exec => return Step::Slow,
            Id::Discard => {
                self.client.queue = None;
                self.unwatch();
                Reply::new(out, self.client.protocol).ok();
            }
            Id::Reset => {
                self.unwatch();
                self.client.unsubscribe_all(self.listen());
                self.client.reset(out);
            }
            _ if self.client.queue.is_some() && command.id != Id::Quit => {
                self.client.enqueue(command, args, out);
            }
            Id::Watch => {
                let bytes = args[1..].iter().map(|key| 2 * key.len() + WATCH_BYTES).sum();
                if self.client.has_room(bytes, &mut Reply::new(out, self.client.protocol)) {
                    self.client.watch_bytes += bytes;
                    self.watches += args.len() as u64 - 1;
                    self.has_watched = true;
                    self.client.publish_info();
                    self.pending.push(args);
                }
            }
            _ if local::may_wait(command) => return Step::Slow,
            _ if command.name.ends_with("subscribe") => self.subscribing.push(args),
            _ => self.run_simple(command, args, out),
        }
        Step::Done
    }

    pub(super) fn select(&mut self, database: u8) {
        if std::mem::replace(&mut self.client.database, database) != database {
            self.client.publish_info();
        }
    }

    /// Runs the pending changes of subscriptions. They share their round trips.
    async fn subscribe(&mut self, socket: &TcpStream, out: &mut Vec<u8>) -> Result<(), End> {
        let mut adds = false;
        self.subscribing.for_each(&mut |args| {
            adds |= !args[0].to_ascii_lowercase().ends_with(b"unsubscribe");
        });

        // The leader must stop dropping messages first. Otherwise a new subscriber could get a message
        // that was logged for another one, and miss the next.
        let expected = adds.then(|| ExpectedSubscriber::new(&self.node));
        if adds {
            self.call(Work::Pipeline, Commands::default(), false, socket).await?;
        }

        // The subscriptions start and end after the messages that were published before.
        self.catch_up().await?;
        self.node.drive(|_, _| ());
        let mut replies = Vec::new();
        std::mem::take(&mut self.subscribing).for_each(&mut |args| {
            let command = Command::find(args[0]).expect("only known commands are pending");
            self.client.subscribe(command, args, self.listen(), &mut replies);
        });
        drop(expected);

        // The leader counts them by the time of its next response.
        self.call(Work::Pipeline, Commands::default(), false, socket).await?;
        out.extend(replies);
        Ok(())
    }

    async fn exec(&mut self, socket: &TcpStream, out: &mut Vec<u8>) -> Result<(), End> {
        let queue = self.client.queue.take().expect("a transaction is open");
        if let Err(error) = self.client.check_queue(&queue) {
            self.unwatch();
            Reply::new(out, self.client.protocol).error(&error.to_string());
            return Ok(());
        }

        // `SELECT` is sent too, because it changes the database of the commands after it.
        let is_sent = |command: &Command| is_for_leader(command) || command.id == Id::Select;
        let mut commands = Commands::default();
        let mut writes = false;
        for args in queue.commands.iter().filter(|args| is_sent(queued_command(args))) {
            commands.push(args);
            writes |= may_write(queued_command(args));
        }

        let work = Work::Transaction(self.watches);
        let Answered { response, .. } = self.call(work, commands, writes, socket).await?;
        if response.needed_bytes.is_some() {
            // The connection runs `EXEC` again once the reply has room.
            self.client.queue = Some(queue);
            return Ok(());
        }
        self.take_watches();
        self.select(response.database);

        // The reply is complete if the leader has run every command, or none.
        if reply::array(&response.replies).is_none_or(|(count, _)| count == queue.commands.len()) {
            append(out, response.replies);
            return Ok(());
        }

        // The commands on this node run afterwards. Their replies take their places.
        Reply::new(out, self.client.protocol).array(queue.commands.len());
        let mut replies = reply::elements(&response.replies);
        let max_bytes = response.replies.len() + self.client.front.limits.transaction_output_bytes;
        for args in &queue.commands {
            match queued_command(args) {
                command if is_sent(command) => out.extend(replies.next().ok_or(End::Closed)?),
                _ if out.len() > max_bytes => {
                    Reply::new(out, self.client.protocol)
                        .error("ERR the command has not run: the replies are too large");
                }
                command => self.run_queued(command, &borrow(args), socket, out).await?,
            }
        }
        Ok(())
    }
}

impl Backend for Session {
    fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    fn begin_batch(&mut self) {
        self.cut_offs = self.node.absence.cut_offs();
    }

    fn end_output(&mut self, undelivered: Range<usize>) {
        self.returns.retain(|popped| undelivered.contains(&popped.position));
    }

    #[inline]
    fn dispatch(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Step {
        match self.client.accept(args) {
            Some(command)
                if self.client.queue.is_none()
                    && command.id != Id::Watch
                    && is_for_leader(command)
                    && self.subscribing.is_empty()
                    && self.pending.bytes() < REQUEST_BYTES =>
            {
                // The command only joins the request, so that a whole pipeline costs one commit
                // or one confirmation.
                self.pending.push(args);
                self.may_write |= may_write(command);
            }
            Some(command) if self.is_pending() => return self.join_pending(command, args),
            // The error reply must follow the replies of the pending commands.
            None if self.is_pending() => return Step::AfterPending,
            Some(command) => return self.run_other(command, args, out),
            None => self.client.reject(args, out),
        }
        Step::Done
    }

    fn is_pending(&self) -> bool {
        !self.pending.is_empty() || self.blocked.is_some() || !self.subscribing.is_empty()
    }

    fn prefers_long_batches(&self) -> bool {
        true
    }

    async fn finish(&mut self, socket: &TcpStream, out: &mut Vec<u8>) -> Result<(), End> {
        match self.blocked.take() {
            Some((timeout_ms, command)) => self.wait(timeout_ms, command, socket, out).await?,
            None if self.subscribing.is_empty() => self.run_pending(socket, out).await?,
            None => self.subscribe(socket, out).await?,
        }
        if !self.is_pending() {
            self.pending_database = None;
            self.has_caught_up = false;
        }
        Ok(())
    }

    async fn run_slow(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        let command = Command::find(args[0]).expect("only known commands are slow");
        match command.id {
            Id::Exec => self.exec(socket, out).await,
            _ => self.run_waiting(command, args, socket, out).await,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.node.is_stopped() {
            return;
        }
        let connection = self.client.id;
        let in_flight = self.in_flight.take();
        match in_flight {
            // The pop may have run, so its answer is still needed.
            Some(InFlight { number, pops_in: Some(_), .. }) => {
                self.node.drive(|inner, _| inner.server.cancel(number));
            }
            Some(InFlight { number, .. }) => self.node.abandon(connection, number),
            None => {}
        }
        // The leader may still have the watches of a pending transaction, which `watches` has lost.
        if self.has_watched {
            self.node.drive(|inner, _| inner.server.unwatch(self.client.id));
        }
        self.client.unsubscribe_all(self.listen());

        let mut returns = std::mem::take(&mut self.returns);
        if in_flight.is_some() || !returns.is_empty() {
            let node = self.node.clone();
            self.client.front.spawn(async move {
                if let Some(InFlight { answer, pops_in: Some(database), .. }) = in_flight
                    && let Ok(Answer::Done(response, commands)) = answer.await
                {
                    returns.extend(returns::of_pipeline(&commands, database, &response.replies, 0));
                }
                node.put_back(connection, returns).await;
            });
        }
    }
}
