//! The state of a connection, and the dispatch of its requests.
//!
//! | commands | module |
//! |---|---|
//! | on keys of one slot, and scripts | `data` |
//! | on all keys of the host | `keyless` |
//! | `MULTI`, `EXEC`, `DISCARD`, `WATCH`, `UNWATCH` | `transaction` |
//! | `AUTH`, `HELLO` | `login` |
//! | `CLIENT`, `CLUSTER`, `CONFIG`, `COMMAND`, `INFO` | the module of that name |

mod client;
mod cluster;
mod command;
mod config;
mod data;
mod info;
mod keyless;
mod login;
mod transaction;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use synod_cache_keyspace::{Command, Id, Kind, Protocol, Reply, parse_i64};
use synod_http::{Caller, Origin};
use synod_io::sync::lock;
use synod_tls::Stream;

pub(crate) use self::client::ClientInfo;
pub(crate) use self::data::Refusal;
use self::transaction::{Queue, Watches};
use crate::access::Access;
use crate::connection::PortKind;
use crate::host::{Host, View};
use crate::plain::Proxy;
use crate::replication::Ticket;
use crate::shard::Shard;

/// The version of Redis whose behaviour the commands follow. Clients choose features by it.
const REDIS_VERSION: &str = "7.2.4";

/// The result of [`Session::dispatch`]. Except for `Done`, the request has had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Done,
    /// The request needs [`Session::run_slow`].
    Slow,
    /// The request can run once the replies to forwarded requests have arrived.
    AfterForwarded,
    /// The request's shard may be available soon.
    Unavailable(Refusal),
}

/// Whether a connection carries the requests of another node's plain port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Forwarding {
    No,
    Running,
    /// A request was refused. Later ones are refused too, so that their retries stay in order.
    Stopped,
}

/// The state of a connection.
pub(crate) struct Session {
    pub host: Arc<Host>,
    pub protocol: Protocol,
    /// Whether the connection ends after the replies so far.
    pub is_closing: bool,
    /// Whether the last request may have taken long, so that the batch should end.
    pub was_slow: bool,
    /// The layout under which a plain port is gathering the replies of all hosts.
    pub required_layout: Option<u64>,
    id: u64,
    port: PortKind,
    origin: Origin,
    access: Access,
    forwarding: Forwarding,
    /// The commands since `MULTI`.
    queue: Option<Queue>,
    watches: Watches,
    /// The positions that replicas must reach before the unsent replies may leave.
    held: Vec<(Arc<Shard>, Ticket)>,
    /// The position of the connection's last write on each shard, for `WAIT`.
    written: Vec<(Arc<Shard>, Ticket)>,
}

impl Session {
    pub(crate) fn new(
        host: &Arc<Host>,
        port: PortKind,
        stream: &Stream,
        caller: Option<Caller>,
    ) -> Self {
        let id = host.stats.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let access = Access::new(caller);
        lock(&host.clients).insert(id, ClientInfo::new(stream.socket(), access.user()));
        Self {
            host: host.clone(),
            protocol: Protocol::Resp2,
            is_closing: false,
            was_slow: false,
            required_layout: None,
            id,
            port,
            origin: Origin::of(stream),
            access,
            forwarding: Forwarding::No,
            queue: None,
            watches: Watches::default(),
            held: Vec::new(),
            written: Vec::new(),
        }
    }

    /// Reloads the user's rights, and returns the view for the requests that have arrived.
    pub(crate) fn begin_batch(&mut self) -> View {
        self.access.refresh();
        self.host.view()
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.access.is_authenticated()
    }

    /// The command that limits another node's connection to this user's rights, if they are limited.
    pub(crate) fn restriction(&self) -> Option<Vec<Vec<u8>>> {
        self.access.restriction()
    }

    /// The memory that the client's requests keep in this session.
    pub(crate) fn bytes(&self) -> usize {
        self.transaction_bytes() + self.access.bytes()
    }

    /// Checks and runs one request. `proxy` exists at the plain port.
    #[inline]
    pub(crate) fn dispatch(
        &mut self,
        view: &View,
        args: &[&[u8]],
        proxy: Option<&mut Proxy>,
        out: &mut Vec<u8>,
    ) -> Step {
        let Some(name) = args.first() else { return Step::Done };
        let found = Command::find(name);
        let accepted = found.filter(|command| {
            command.accepts(args.len())
                && (self.is_authenticated()
                    || matches!(command.id, Id::Auth | Id::Hello | Id::Quit))
                && self.access.allows(command, args)
        });
        let needs_shard = self.queue.is_none() && accepted.is_some_and(needs_shard);
        match (accepted, proxy) {
            (_, Some(proxy)) if needs_shard => proxy.push(self, args, out),
            (_, Some(proxy)) if proxy.is_pending() => return Step::AfterForwarded,
            (None, _) => self.reject(found, args, out),
            (Some(command), None) if needs_shard && command.id != Id::Wait => {
                let result = self.run_on_data(view, command, args, out);
                return self.conclude(view, result, out);
            }
            (Some(command), _) => return self.run_other(view, command, args, out),
        }
        Step::Done
    }

    /// Runs a request for which [`dispatch`](Self::dispatch) returned [`Step::Slow`].
    pub(crate) async fn run_slow(
        &mut self,
        args: &[&[u8]],
        proxy: Option<&mut Proxy>,
        out: &mut Vec<u8>,
    ) {
        match (Command::find(args[0]).map(|command| command.id), proxy) {
            (Some(Id::Auth), _) => self.auth(args, out).await,
            (Some(Id::Hello), _) => self.hello(args, out).await,
            (Some(Id::Wait), _) => self.wait_local(args, out).await,
            (Some(id), Some(proxy)) => self.end_proxied_transaction(id, proxy, out).await,
            (id, _) => unreachable!("{id:?} is not slow"),
        }
    }

    /// Runs a command that needs no shard and never waits. Returns `false` for any other.
    pub(crate) fn run_simple(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> bool {
        let Some(command) = Command::find(args[0]) else { return false };
        let reply = &mut Reply::new(out, self.protocol);
        match (command.id, args) {
            (Id::Ping, [_]) => reply.simple("PONG"),
            (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
            (Id::Ping | Id::Echo, _) => reply.wrong_arity(command.name),
            (Id::Time, _) => {
                let now = synod_io::clock::now();
                reply.array(2);
                reply.bulk(now.as_secs().to_string().as_bytes());
                reply.bulk(now.subsec_micros().to_string().as_bytes());
            }
            (Id::Select, [_, index]) => match (parse_i64(index), self.port) {
                (Some(0), _) => reply.ok(),
                (None, _) => reply.error(NOT_AN_INTEGER),
                (_, PortKind::Cluster) => reply.error("ERR SELECT is not allowed in cluster mode"),
                (_, PortKind::Plain) => {
                    reply.error("ERR DB index is out of range: the cache has only database 0");
                }
            },
            // No replica is announced and no `ASK` is sent, so these modes change nothing. `UNWATCH`
            // arrives here only within a transaction, whose end removes the watches.
            (Id::Readonly | Id::Readwrite | Id::Asking | Id::Unwatch, _) => reply.ok(),
            // Within a transaction, no replica can have its writes yet.
            (Id::Wait, _) => reply.integer(0),
            (Id::Client, _) => self.client(args, reply),
            (Id::Cluster, _) => cluster::run(&self.host, self.port, args, reply),
            (Id::Command, _) => command::run(args, reply),
            (Id::Config, _) => config::run(&self.host, self.port, args, reply),
            (Id::Info, _) => info::run(&self.host, self.port, args, reply),
            _ => return false,
        }
        true
    }

    /// Runs or queues a command that does not go straight to a shard.
    #[inline(never)]
    fn run_other(
        &mut self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Step {
        let (is_queuing, is_plain) = (self.queue.is_some(), self.port == PortKind::Plain);
        let reply = &mut Reply::new(out, self.protocol);
        match command.id {
            Id::Quit => {
                self.is_closing = true;
                reply.ok();
            }
            Id::Multi if is_queuing => {
                self.fail_transaction();
                reply.error("ERR MULTI calls can not be nested");
            }
            Id::Multi => {
                self.queue = Some(Queue::default());
                reply.ok();
            }
            Id::Exec if !is_queuing => reply.error("ERR EXEC without MULTI"),
            Id::Discard if !is_queuing => reply.error("ERR DISCARD without MULTI"),
            Id::Exec | Id::Discard if is_plain => return Step::Slow,
            Id::Exec => return self.exec(view, out),
            Id::Discard => {
                self.end_transaction();
                reply.ok();
            }
            Id::Watch => reply.error("ERR WATCH inside MULTI is not allowed"),
            _ if is_queuing => self.enqueue(view, command, args, out),
            Id::Auth | Id::Hello | Id::Wait => return Step::Slow,
            Id::Unwatch if is_plain => return Step::Slow,
            Id::Unwatch => {
                self.unwatch_local();
                reply.ok();
            }
            _ => {
                self.was_slow = matches!(command.id, Id::Info | Id::Config);
                assert!(self.run_simple(args, out), "{} has no handler", command.name);
            }
        }
        Step::Done
    }

    /// Answers a request that is unknown, malformed or not allowed.
    #[cold]
    fn reject(&mut self, command: Option<&Command>, args: &[&[u8]], out: &mut Vec<u8>) {
        self.fail_transaction();
        let reply = &mut Reply::new(out, self.protocol);
        match command {
            None => reply.unknown_command(args),
            Some(command) if !command.accepts(args.len()) => reply.wrong_arity(command.name),
            Some(command) => {
                let denial = self.access.check(command, args).err();
                reply.error(denial.as_deref().unwrap_or("NOAUTH Authentication required."));
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        lock(&self.host.clients).remove(&self.id);
    }
}

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// Whether a command runs on shards, or on the script cache that their hosts have.
#[inline]
fn needs_shard(command: &Command) -> bool {
    match command.id {
        Id::Ping | Id::Echo | Id::Time => false,
        Id::Watch | Id::Wait => true,
        _ => command.kind != Kind::Server,
    }
}

/// An argument as it is shown in an error reply.
fn shown(argument: &[u8]) -> impl std::fmt::Display {
    argument[..argument.len().min(128)].escape_ascii()
}

/// The subcommand of `args` in lower case. An overlong one is cut, and matches nothing.
fn subcommand(args: &[&[u8]]) -> String {
    args.get(1).map_or_else(String::new, |word| shown(word).to_string().to_ascii_lowercase())
}
