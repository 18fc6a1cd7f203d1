//! The commands of a connection in the sharded mode.
//!
//! | commands | module |
//! |---|---|
//! | on keys of one slot | `data` |
//! | scripts | `script` |
//! | that wait for a key | `blocking` |
//! | on all keys of the host | `keyless` |
//! | `EXEC`, `WATCH`, `UNWATCH` | `transaction` |
//! | `PUBLISH`, `PUBSUB`, `CONFIG`, `INFO` | `hosts` |
//! | `CLUSTER` | `cluster` |

mod blocking;
mod cluster;
mod data;
mod hosts;
mod keyless;
mod script;
mod transaction;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Reply, parse_i64};

pub(crate) use self::blocking::Waiters;
pub(crate) use self::cluster::endpoint;
pub(crate) use self::data::Refusal;
use self::transaction::Watches;
use crate::access::is_word;
use crate::client::{Client, NOT_AN_INTEGER, subcommand};
use crate::connection::{PortKind, Step};
use crate::host::{Host, View};
use crate::replication::Ticket;
use crate::shard::Shard;

/// Whether a connection carries the requests of another node's plain port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Forwarding {
    No,
    Running,
    /// A request was refused. Later ones are refused too, so that their retries stay in order.
    Stopped,
}

/// A client, and its state on this host's shards.
pub(crate) struct Session {
    pub host: Arc<Host>,
    /// The layout under which a plain port is gathering the replies of all hosts.
    pub required_layout: Option<u64>,
    client: Client,
    forwarding: Forwarding,
    /// The reason why the current request waits for its shard.
    refusal: Refusal,
    /// The command that has just found nothing to take.
    blocked: Option<synod_redis_keyspace::Blocked>,
    watches: Watches,
    /// The positions that replicas must reach before the unsent replies may leave.
    held: Vec<(Arc<Shard>, Ticket)>,
    /// The position of the connection's last write on each shard, for `WAIT`.
    written: Vec<(Arc<Shard>, Ticket)>,
    /// Whether the connection runs the current read again if its reply has no room.
    pub may_repeat: bool,
}

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl DerefMut for Session {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.client
    }
}

impl Session {
    pub(crate) fn new(host: &Arc<Host>, client: Client) -> Self {
        Self {
            host: host.clone(),
            required_layout: None,
            client,
            forwarding: Forwarding::No,
            refusal: Refusal::Down,
            blocked: None,
            watches: Watches::default(),
            held: Vec::new(),
            written: Vec::new(),
            may_repeat: false,
        }
    }

    /// Runs a command that needs no shard, without waiting for other hosts. Returns false for any other.
    pub(crate) fn run_simple(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> bool {
        let reply = &mut Reply::new(out, self.protocol);
        match command.id {
            Id::Select => self.select(args[1], reply),
            Id::Swapdb => reply.error("ERR SWAPDB is not allowed in cluster mode"),
            // `UNWATCH` arrives here only within a transaction, whose end removes the watches.
            Id::Unwatch => reply.ok(),
            // Within a transaction, no replica can have its writes yet.
            Id::Wait => reply.integer(0),
            Id::Client if self.run_for_nodes(args, reply) => {}
            Id::Cluster if self.port == PortKind::Cluster => cluster::run(&self.host, args, reply),
            Id::Config => drop(self.config(args, reply)),
            Id::Info => self.info(&self.facts(&[]), args, reply),
            Id::Publish | Id::Spublish => reply.integer(self.host.publish(command, args) as i64),
            Id::Pubsub => self.describe_listeners(&[], args, reply),
            _ => return self.client.run_simple(command, args, out),
        }
        true
    }

    fn select(&mut self, index: &[u8], reply: &mut Reply<'_>) {
        match (parse_i64(index), self.port) {
            (Some(0), _) => reply.ok(),
            (None, _) => reply.error(NOT_AN_INTEGER),
            (_, PortKind::Cluster) => reply.error("ERR SELECT is not allowed in cluster mode"),
            _ => {
                // Some libraries ignore the error, and would then use or flush database 0.
                self.is_closing = true;
                let advice = self.host.durable_advice();
                reply.error(&format!(
                    "ERR DB index is out of range: the sharded cache has only database 0; {advice}"
                ));
            }
        }
    }

    /// Runs the subcommands of `CLIENT` that concern other nodes. Returns false for the others.
    fn run_for_nodes(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) -> bool {
        let is_from_node = self.port == PortKind::Cluster && self.access.is_trusted_as_node();
        match (subcommand(args).as_str(), &args[2..]) {
            ("kill", [option, kind])
                if is_word(option, "type")
                    && (is_word(kind, "replica") || is_word(kind, "slave")) =>
            {
                reply.integer(crate::replication::disconnect_replicas(&self.host) as i64);
            }
            _ if !is_from_node => return false,
            ("restrict", options) => match self.access.restrict(options) {
                Some(()) => reply.ok(),
                None => reply.error("ERR syntax error"),
            },
            ("forward", layout @ ([] | [_])) => {
                self.stop_counting();
                let own = layout.first().map(|_| crate::plain::layout(&self.host.picture()));
                let agrees = own.is_none_or(|own| layout[0] == own.to_string().as_bytes());
                self.required_layout = own;
                self.forwarding = if agrees { Forwarding::Running } else { Forwarding::Stopped };
                // The link may now carry another client's commands.
                self.written.clear();
                // The following commands need a view that is as new as the compared layout.
                self.was_slow |= !layout.is_empty();
                reply.ok();
            }
            ("deliver", [kind, channel, message]) => {
                reply.integer(self.host.deliver(kind, channel, message) as i64);
            }
            ("listeners", []) => self.list_listeners(reply),
            _ => return false,
        }
        true
    }

    /// Runs or queues a command that does not go straight to a shard.
    #[inline(never)]
    pub(crate) fn run_other(
        &mut self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Step {
        let is_plain = self.port == PortKind::Plain;
        match command.id {
            _ if self.frame_transaction(command, out) => {}
            Id::Exec | Id::Discard | Id::Reset if is_plain => return Step::Slow,
            Id::Exec => return self.exec(view, out),
            Id::Discard => {
                self.end_transaction();
                Reply::new(out, self.protocol).ok();
            }
            Id::Reset => {
                self.end_transaction();
                self.unsubscribe_all(|_, _, _| ());
                self.reset(out);
            }
            _ if self.queue.is_some() && command.id != Id::Quit => {
                self.route_and_enqueue(view, command, args, out);
            }
            Id::Auth | Id::Hello | Id::Wait => return Step::Slow,
            Id::Unwatch | Id::Publish | Id::Spublish | Id::Pubsub | Id::Config | Id::Info
                if is_plain =>
            {
                return Step::Slow;
            }
            _ if command.name.ends_with("subscribe") => {
                self.subscribe(command, args, |_, _, _| (), out);
            }
            _ => {
                if command.id == Id::Unwatch {
                    self.unwatch_local();
                }
                self.was_slow = matches!(command.id, Id::Info | Id::Config);
                assert!(self.run_simple(command, args, out), "{} has no handler", command.name);
            }
        }
        Step::Done
    }
}
