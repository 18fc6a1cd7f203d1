//! The state of a connection in either mode, and the commands that concern only it or its node.
//!
//! | commands | module |
//! |---|---|
//! | `AUTH`, `HELLO` | `login` |
//! | `CLIENT` | `list` |
//! | `MULTI`, `DISCARD` | `queue` |
//! | `SUBSCRIBE` and its relatives | `subscriptions` |
//! | `MONITOR`, `SLOWLOG` | `observers` |
//! | `COMMAND`, `CONFIG`, `INFO`, `LATENCY` | the module of that name |

mod command;
pub(crate) mod config;
pub(crate) mod info;
mod latency;
mod list;
mod login;
mod observers;
mod queue;
mod subscriptions;
pub(crate) mod tally;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_http::{Caller, Origin};
use synod_io::sync::lock;
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, Protocol, Reply};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::list::ClientInfo;
pub(crate) use self::login::Passwords;
pub(crate) use self::observers::Observers;
pub(crate) use self::queue::{Queue, WATCH_BYTES, discarded};
use self::subscriptions::Subscriptions;
use self::tally::Tally;
use crate::access::Access;
use crate::connection::{PortKind, departure};
use crate::front::Front;
use crate::mailbox::{Mailbox, Unblock};

/// The version of Redis whose behaviour the commands follow. Clients choose features by it.
const REDIS_VERSION: &str = "7.2.4";

pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Interruption {
    Timeout,
    Error(String),
    Gone,
}

pub(crate) struct Client {
    pub front: Arc<Front>,
    pub id: u64,
    pub port: PortKind,
    pub protocol: Protocol,
    pub database: u8,
    pub access: Access,
    pub mailbox: Arc<Mailbox>,
    /// The commands since `MULTI`.
    pub queue: Option<Queue>,
    /// The memory of the watched keys.
    pub watch_bytes: usize,
    /// Whether the connection ends after the replies so far.
    pub is_closing: bool,
    /// Whether the last request may have taken long, so that the batch should end.
    pub was_slow: bool,
    /// The size of the reply for which the next request waits. The connection sets that memory aside.
    pub needed_bytes: Option<usize>,
    /// The memory that is set aside for the next reply.
    pub reserved_bytes: usize,
    /// The number of the next requests that get no reply: 0, 1 or unlimited.
    muted_requests: u64,
    origin: Origin,
    subscriptions: Subscriptions,
    tally: Tally,
    is_monitor: bool,
    has_sent_password: bool,
}

impl Client {
    pub(crate) fn new(
        front: &Arc<Front>,
        port: PortKind,
        socket: &TcpStream,
        origin: Origin,
        caller: Option<Caller>,
    ) -> Self {
        // Behind a load balancer, `CLIENT KILL ID` may reach another node. The id then matches nobody.
        let id = (front.run_id >> 44 << 32)
            + front.stats.connections.fetch_add(1, Ordering::Relaxed)
            + 1;
        if let Some(caller) = &caller {
            origin.report_user(caller.name());
        }
        let access = Access::new(front.service, caller);
        let mailbox = Arc::new(Mailbox::new(&front.budget));
        lock(&front.clients)
            .insert(id, ClientInfo::new(socket, port, access.user(), mailbox.clone()));
        Self {
            front: front.clone(),
            id,
            port,
            protocol: Protocol::Resp2,
            database: 0,
            access,
            mailbox,
            queue: None,
            watch_bytes: 0,
            is_closing: false,
            was_slow: false,
            needed_bytes: None,
            reserved_bytes: 0,
            muted_requests: 0,
            origin,
            subscriptions: Subscriptions::default(),
            tally: Tally::new(front.counters.table_of_this_thread()),
            is_monitor: false,
            has_sent_password: false,
        }
    }

    /// The kind of server that the port presents.
    fn mode(&self) -> &'static str {
        match self.port {
            PortKind::Cluster => "cluster",
            PortKind::Plain | PortKind::Durable => "standalone",
            PortKind::Sentinel => "sentinel",
        }
    }

    pub(crate) fn address(&self) -> std::net::IpAddr {
        self.origin.address()
    }

    /// Whether other tasks may have messages for the client.
    #[inline]
    pub(crate) fn is_listening(&self) -> bool {
        self.is_monitor || !self.subscriptions.is_empty()
    }

    /// Whether messages wait to be sent.
    pub(crate) fn has_backlog(&self) -> bool {
        self.is_listening() && !self.mailbox.is_empty()
    }

    /// Whether `CLIENT REPLY` may suppress the next reply.
    #[inline]
    pub(crate) fn is_muted(&self) -> bool {
        self.muted_requests > 0
    }

    /// Whether the reply to this request must be dropped. Confirmations of subscriptions never are.
    #[cold]
    pub(crate) fn mutes(&mut self, args: &[&[u8]]) -> bool {
        self.muted_requests -= 1;
        let command = args.first().and_then(|name| Command::find(name));
        !command.is_some_and(|command| {
            command.id == Id::Reset
                || command.name.ends_with("subscribe")
                || (command.id == Id::Client && subcommand(args) == "reply")
        })
    }

    #[inline]
    pub(crate) fn note_activity(&self) {
        self.mailbox.last_active_s.store(self.front.started.elapsed().as_secs(), Ordering::Relaxed);
    }

    /// Reloads the user's rights, and passes on the messages that these allow.
    #[inline]
    pub(crate) fn refresh(&mut self, out: &mut Vec<u8>) {
        self.refresh_rights();
        if self.is_listening() && !self.is_closing {
            self.mailbox.take(out, crate::wire::OUTPUT_BYTES);
        }
    }

    /// Returns whether the rights may have changed.
    #[inline]
    pub(crate) fn refresh_rights(&mut self) -> bool {
        let has_changed = self.access.refresh();
        self.is_closing |= has_changed && !self.may_keep_listening();
        has_changed
    }

    fn may_keep_listening(&self) -> bool {
        (!self.is_monitor || self.access.is_unlimited()) && self.may_keep_subscriptions()
    }

    /// The memory that the client's requests keep.
    pub(crate) fn bytes(&self) -> usize {
        self.transaction_bytes() + self.access.bytes() + self.subscriptions.bytes
    }

    /// The command, unless it must be [rejected](Self::reject).
    #[inline]
    pub(crate) fn accept(&self, args: &[&[u8]]) -> Option<&'static Command> {
        Command::find(args[0]).filter(|command| {
            self.mailbox.last_command.store(command.index(), Ordering::Relaxed);
            command.accepts(args.len())
                && (self.access.is_authenticated() || command.flags.contains(Flags::NO_AUTH))
                && self.access.allows(command, args)
                && !self.is_confined(command)
        })
    }

    /// Answers a request that is unknown, malformed or not allowed.
    #[cold]
    pub(crate) fn reject(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        self.fail_transaction();
        let start = out.len();
        let reply = &mut Reply::new(out, self.protocol);
        match Command::find(args[0]) {
            None => {
                self.mailbox.last_command.store(usize::MAX, Ordering::Relaxed);
                reply.unknown_command(args);
            }
            Some(command) if !command.accepts(args.len()) => reply.wrong_arity(command.name),
            Some(command) if self.is_confined(command) => reply.error(&format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                command.name
            )),
            Some(command) => {
                let denial = self.access.check(command, args).err().map(String::from);
                reply.error(denial.as_deref().unwrap_or("NOAUTH Authentication required."));
            }
        }
        self.note_rejection(&out[start..]);
    }

    /// Runs a command that needs no data and never waits. Returns false for any other.
    pub(crate) fn run_simple(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> bool {
        let reply = &mut Reply::new(out, self.protocol);
        match (command.id, args) {
            (Id::Ping, [_] | [_, _]) if self.is_in_subscribed_mode() => {
                reply.array(2);
                reply.bulk(b"pong");
                reply.bulk(args.get(1).copied().unwrap_or_default());
            }
            (Id::Ping, [_]) => reply.simple("PONG"),
            (Id::Ping | Id::Echo, [_, message]) => reply.bulk(message),
            (Id::Ping | Id::Echo, _) => reply.wrong_arity(command.name),
            (Id::Time, _) => {
                let now = synod_io::clock::now();
                reply.array(2);
                reply.bulk(now.as_secs().to_string().as_bytes());
                reply.bulk(now.subsec_micros().to_string().as_bytes());
            }
            (Id::Quit, _) => {
                self.is_closing = true;
                reply.ok();
            }
            // Every port of the sharded cache takes writes, and no replica is announced.
            (Id::Role, _) => {
                reply.array(3);
                reply.bulk(b"master");
                reply.integer(0);
                reply.array(0);
            }
            // `ASK` is never sent, so these modes change nothing.
            (Id::Readonly | Id::Readwrite | Id::Asking, _) => reply.ok(),
            (Id::Cluster, _) if self.port != PortKind::Cluster => {
                reply.error("ERR This instance has cluster support disabled");
            }
            (Id::Client, _) => self.client(args, reply),
            (Id::Command, _) => command::run(args, reply),
            (Id::Latency, _) => latency::run(&self.front.counters, args, reply),
            (Id::Slowlog, _) => self.front.observers.slowlog(args, reply),
            (Id::Monitor, _) => {
                self.set_monitor(true);
                reply.ok();
            }
            _ => return false,
        }
        true
    }

    /// Runs `RESET`, after the watches and subscriptions have ended.
    pub(crate) fn reset(&mut self, out: &mut Vec<u8>) {
        (self.queue, self.database, self.muted_requests) = (None, 0, 0);
        self.set_monitor(false);
        self.set_protocol(Protocol::Resp2);
        self.log_out();
        self.update_info(|info| info.name.clear());
        self.publish_info();
        Reply::new(out, self.protocol).simple("RESET");
    }

    /// Waits until a blocked command must end without a result.
    pub(crate) async fn interruption(
        &mut self,
        args: &[&[u8]],
        deadline: Option<Instant>,
        socket: &TcpStream,
    ) -> Interruption {
        self.tally.stop_clock();
        loop {
            let timeout = async {
                match deadline {
                    Some(deadline) => sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = timeout => return Interruption::Timeout,
                () = departure(socket, Duration::ZERO) => return Interruption::Gone,
                how = self.mailbox.unblocked() => return match how {
                    Unblock::Timeout => Interruption::Timeout,
                    Unblock::Error => Interruption::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into()),
                },
                () = self.access.changed() => {}
            }
            // The wait has its command, which the client may no longer be allowed to run.
            self.refresh_rights();
            if let Some(Err(denial)) =
                Command::find(args[0]).map(|command| self.access.check(command, args))
            {
                return Interruption::Error(denial.into());
            }
        }
    }

    /// Writes the reply of a blocked command that has ended without a result.
    pub(crate) fn interrupted(&mut self, why: &Interruption, out: &mut Vec<u8>) {
        match why {
            Interruption::Timeout => Reply::new(out, self.protocol).null_array(),
            Interruption::Error(error) => Reply::new(out, self.protocol).error(error),
            Interruption::Gone => self.is_closing = true,
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.set_monitor(false);
        self.unsubscribe_all(|_, _, _| ());
        lock(&self.front.clients).remove(&self.id);
    }
}

/// The time at which a wait with this timeout ends. 0 is no limit.
pub(crate) fn deadline(timeout_ms: u64) -> Option<Instant> {
    Instant::now().checked_add(Duration::from_millis(timeout_ms)).filter(|_| timeout_ms > 0)
}

/// An argument as it is shown in an error reply.
pub(crate) fn shown(argument: &[u8]) -> impl std::fmt::Display {
    argument[..argument.len().min(128)].escape_ascii()
}

/// The subcommand of `args` in lower case. An overlong one is cut, and matches nothing.
pub(crate) fn subcommand(args: &[&[u8]]) -> String {
    args.get(1).map_or_else(String::new, |word| shown(word).to_string().to_ascii_lowercase())
}
