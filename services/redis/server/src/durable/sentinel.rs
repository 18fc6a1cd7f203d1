//! The port at which each node answers as a Redis Sentinel.
//!
//! The port is separate from that for data, for three reasons. StackExchange.Redis requires
//! `redis_mode:sentinel` of a sentinel. Most clients send no password to sentinels. And the port has
//! no `PUBLISH`, so nobody can forge an event.
//!
//! | module | job |
//! |---|---|
//! | `commands` | `SENTINEL`, `INFO` and `ROLE` |
//! | `events` | `+switch-master` and the other messages |

mod commands;
mod events;

use std::sync::Arc;

use synod_cluster::config::Setting;
use synod_error::{Context, ErrorMessage};
use synod_http::HttpServer;
use synod_io::sync::lock;
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::{Command, Id};
use tokio::net::TcpStream;

use super::node::Node;
use super::{
    File, NAME, PROFILE, RETRY_PAUSE, SENTINEL, SENTINEL_PORT, announced_address, listen, reachable,
};
use crate::access::{Discovery, is_word};
use crate::client::Client;
use crate::connection::{Backend, Listener, PortKind, Step, unless_gone};
use crate::front::{Front, FrontOptions};
use crate::limits::Limits;
use crate::resp::RequestLimits;
use crate::wire::End;

/// Limits on one client's subscriptions, which keep an anonymous client within the memory that each
/// connection has for free. All of Sentinel's channels together need less.
const MAX_SUBSCRIPTION_BYTES: usize = 24 << 10;
const MAX_CHANNEL_BYTES: usize = 64;

/// Starts the thread of the port. The port is not open yet.
pub(super) fn start(
    node: &Node,
    file: &File,
    http: &HttpServer,
) -> Result<Arc<Front>, ErrorMessage> {
    // Clients may be anonymous, and no request here is large.
    let request = RequestLimits { bytes: 16 << 10, arguments: 40 };
    let options = FrontOptions {
        service: NAME,
        security: http.security().clone(),
        passwords: node.settings.sentinel_passwords(file)?,
        threads: 1,
        max_connections: node.settings.max_connections() as usize,
        limits: Limits { request, ..Limits::default().unauthenticated() },
        account: node.log().memory().account().clone(),
        http: Some(http.clone()),
    };
    Front::start(options).context("cannot start Sentinel's thread")
}

/// Opens the port, and tries again until that succeeds. The port for data does not depend on it.
pub(super) async fn serve(node: Arc<Node>, mut file: File) {
    // The defaults depend on the port for data, which `SENTINEL_PORT` does not have.
    if let Ok([_, own]) = PROFILE.addresses(&file).as_deref() {
        file.set(&Setting::new(NAME, SENTINEL.address_key, own.announced.as_str()));
        file.set(&Setting::new(NAME, SENTINEL.listen_key, own.listen.as_str()));
    }
    node.announcement().sentinel.spawn(events::publish(node.clone()));
    loop {
        let opened = open(&node, &file);
        let is_open = opened.is_ok();
        let previous = lock(&node.directory.sentinel_port).replace(opened.clone());
        match opened {
            Ok(address) => tracing::info!(address, "redis: listening as a sentinel"),
            Err(why) if previous.is_none() => tracing::warn!("redis: no sentinel: {why}"),
            Err(_) => {}
        }
        if is_open {
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn open(node: &Arc<Node>, file: &File) -> Result<String, ErrorMessage> {
    let listeners = listen(file, &SENTINEL_PORT)?;
    let address = announced_address(file, &SENTINEL_PORT, &listeners)?;
    let front = &node.announcement().sentinel;
    for listener in listeners {
        let owner = node.clone();
        let open = move |client| Session::new(&owner, client);
        let listening = Listener { front: front.clone(), kind: PortKind::Sentinel, open };
        front.listen(listener, listening).map_err(ErrorMessage::new)?;
    }
    Ok(reachable(file, &address, node.settings.unannounced_sentinel_listen()))
}

/// A connection at the port.
struct Session {
    node: Arc<Node>,
    client: Client,
}

/// Whether the port has this command of the table.
fn is_served(command: &Command) -> bool {
    matches!(command.id, Id::Auth | Id::Hello | Id::Quit | Id::Client | Id::Ping)
        || matches!(command.id, Id::Info | Id::Role)
        || matches!(command.id, Id::Subscribe | Id::Psubscribe | Id::Unsubscribe | Id::Punsubscribe)
}

impl Session {
    fn new(node: &Arc<Node>, mut client: Client) -> Self {
        // A sentinel's `INFO` has no counters.
        client.stop_counting();
        let is_secure = client.front.security.tls_mode().is_some();
        let needs_login = node.settings.sentinel_needs_login(is_secure) || client.is_stranger();
        client.access.discovery =
            Some(if needs_login { Discovery::ForUsers } else { Discovery::ForAnyone });
        Self { node: node.clone(), client }
    }

    fn run(&mut self, command: &Command, args: &[&[u8]], out: &mut Vec<u8>) -> Step {
        let reply = &mut Reply::new(out, self.client.protocol);
        match command.id {
            Id::Auth | Id::Hello => return Step::Slow,
            Id::Info => self.info(args, reply),
            Id::Role => self.role(reply),
            Id::Subscribe | Id::Psubscribe
                if self.client.bytes() > MAX_SUBSCRIPTION_BYTES
                    || args.iter().any(|name| name.len() > MAX_CHANNEL_BYTES) =>
            {
                reply.error("ERR too many or too long subscriptions for a sentinel");
            }
            _ if command.name.ends_with("subscribe") => {
                self.client.subscribe(command, args, |_, _, _| (), out);
            }
            _ => assert!(self.client.run_simple(command, args, out), "{}", command.name),
        }
        Step::Done
    }
}

impl Backend for Session {
    fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    fn dispatch(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Step {
        let reply = &mut Reply::new(out, self.client.protocol);
        if Command::find(args[0]).is_some_and(is_served) {
            match self.client.accept(args) {
                Some(command) => return self.run(command, args, out),
                None => self.client.reject(args, out),
            }
        } else if !is_word(args[0], "sentinel") {
            reply.unknown_command(args);
        } else if !self.client.access.is_authenticated() {
            reply.error("NOAUTH Authentication required.");
        } else if self.client.is_in_subscribed_mode() {
            reply.error("ERR Can't execute 'sentinel': the client has subscribed");
        } else {
            return Step::Slow;
        }
        Step::Done
    }

    fn is_pending(&self) -> bool {
        false
    }

    async fn finish(&mut self, _: &TcpStream, _: &mut Vec<u8>) -> Result<(), End> {
        unreachable!("a sentinel has no pending requests")
    }

    async fn run_slow(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> Result<(), End> {
        match Command::find(args[0]).map(|command| command.id) {
            Some(Id::Auth) => unless_gone(socket, self.client.auth(args, out)).await,
            Some(Id::Hello) => unless_gone(socket, self.client.hello(args, None, out)).await,
            _ => {
                self.sentinel(args, out).await;
                Ok(())
            }
        }
    }
}
