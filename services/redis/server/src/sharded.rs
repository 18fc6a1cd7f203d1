//! A connection of the sharded mode: its session, and at the plain port its proxy.

use std::sync::Arc;

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, Kind};
use tokio::net::TcpStream;

use crate::budget::FREE_BYTES;
use crate::client::Client;
use crate::connection::{Backend, PortKind, Step, unless_gone};
use crate::host::{Host, View};
use crate::plain::Proxy;
use crate::session::Session;
use crate::wire::End;

pub(crate) struct Sharded {
    session: Session,
    /// Runs the commands on data at the plain port.
    proxy: Option<Proxy>,
    /// The view for the requests that have arrived together.
    view: View,
}

impl Sharded {
    pub(crate) fn new(host: &Arc<Host>, client: Client) -> Self {
        let proxy = (client.port == PortKind::Plain).then(|| Proxy::new(host));
        Self { session: Session::new(host, client), proxy, view: host.view() }
    }

    /// A shard cannot undo a write, so one whose reply may be large does not start while the buffers
    /// are full.
    #[inline]
    fn must_wait(&self, command: &Command) -> bool {
        let session = &self.session;
        let starts = if session.queue.is_some() {
            command.id == Id::Exec
        } else {
            command.is_eval() || returns_data(command.id)
        };
        starts && session.reserved_bytes == 0 && session.front.budget.room_bytes() == 0
    }

    #[inline]
    fn route(
        &mut self,
        accepted: Option<&'static Command>,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Step {
        let Self { session, proxy, view } = self;
        let on_shard = accepted.filter(|command| session.queue.is_none() && needs_shard(command));
        match (on_shard, proxy) {
            (Some(command), Some(proxy)) if !command.flags.contains(Flags::BLOCKING) => {
                proxy.push(session, view, command, args, out);
            }
            (_, Some(proxy)) if proxy.is_pending() => return Step::AfterPending,
            (Some(_), Some(_)) => return Step::Slow,
            (Some(command), None) if command.id != Id::Wait => {
                return session.run_at_cluster_port(view, command, args, out);
            }
            _ => match accepted {
                Some(command) => return session.run_other(view, command, args, out),
                None => session.reject(args, out),
            },
        }
        Step::Done
    }
}

/// Whether this is a write that replies with stored data.
#[inline]
fn returns_data(id: Id) -> bool {
    matches!(id, Id::Getex | Id::Getdel | Id::Getset | Id::Sort | Id::Spop)
        || matches!(id, Id::Lpop | Id::Rpop | Id::Lmpop | Id::Lmove | Id::Rpoplpush)
        || matches!(id, Id::Blpop | Id::Brpop | Id::Blmpop | Id::Blmove | Id::Brpoplpush)
        || matches!(id, Id::Zpopmin | Id::Zpopmax | Id::Zmpop)
        || matches!(id, Id::Bzpopmin | Id::Bzpopmax | Id::Bzmpop)
        || matches!(id, Id::Xreadgroup | Id::Xclaim | Id::Xautoclaim)
}

impl Backend for Sharded {
    fn client(&mut self) -> &mut Client {
        &mut self.session
    }

    fn begin_batch(&mut self) {
        self.view = self.session.host.view();
    }

    #[inline]
    fn dispatch(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Step {
        let accepted = self.session.accept(args);
        if accepted.is_some_and(|command| self.must_wait(command)) {
            if self.is_pending() {
                return Step::AfterPending;
            }
            self.session.needed_bytes = Some(2 * FREE_BYTES);
            return Step::NeedsRoom;
        }

        let start = out.len();
        self.session.may_repeat = self.session.queue.is_none();
        let step = self.route(accepted, args, out);
        self.session.may_repeat = false;
        if self.session.needed_bytes.is_some() {
            out.truncate(start);
            return Step::NeedsRoom;
        }
        step
    }

    fn is_pending(&self) -> bool {
        self.proxy.as_ref().is_some_and(Proxy::is_pending)
    }

    async fn finish(&mut self, socket: &TcpStream, out: &mut Vec<u8>) -> Result<(), End> {
        let Some(proxy) = &mut self.proxy else { return Ok(()) };
        unless_gone(socket, proxy.finish(&mut self.session, socket, out)).await
    }

    async fn run_slow(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        let Self { session, proxy, .. } = self;
        let command = Command::find(args[0]).expect("only known commands are slow");
        if command.flags.contains(Flags::BLOCKING) {
            match proxy {
                Some(proxy) => proxy.block(session, args, socket, out).await,
                None => session.wait_for_keys(socket, out).await,
            }
            return Ok(());
        }
        let run = async {
            match (command.id, proxy) {
                (Id::Auth, _) => session.auth(args, out).await,
                (Id::Hello, _) => session.hello(args, Some("master"), out).await,
                (Id::Wait, _) => session.wait_local(args, out).await,
                (Id::Exec | Id::Discard | Id::Unwatch | Id::Reset, Some(proxy)) => {
                    session.end_proxied_transaction(command.id, proxy, socket, out).await;
                }
                _ => session.run_on_all_hosts(command, args, out).await,
            }
        };
        unless_gone(socket, run).await
    }

    fn has_held_replies(&self) -> bool {
        self.session.has_held_replies()
    }

    async fn release_replies(&mut self) -> bool {
        self.session.release_replies().await
    }

    fn give_up(&mut self, out: &mut Vec<u8>) {
        self.session.give_up(out);
    }
}

/// Whether a command runs on shards, or on the script cache that their hosts have.
#[inline]
pub(crate) fn needs_shard(command: &Command) -> bool {
    match command.id {
        Id::Ping | Id::Echo | Id::Time => false,
        Id::Watch | Id::Wait => true,
        _ => command.kind != Kind::Server,
    }
}
