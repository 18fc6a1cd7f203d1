//! Forwards the single commands of many clients together.
//!
//! Two writes and two reads on a link cost far more than a command. A client that sends one
//! command at a time therefore puts it into a *lane*, which sends the commands of all such clients
//! of its thread to one primary as one batch. A lane makes one attempt. After a refusal or a
//! failure, each client goes on alone, so an unavailable slot delays no other.

use std::cell::RefCell;
use std::sync::Arc;

use synod_engine::NodeId;
use synod_redis_core::{Picture, ShardId};
use synod_redis_keyspace::Kind;
use synod_redis_keyspace::command::{Command, Id};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::link::{Answers, Batch, Link, Settings};
use super::split::Args;
use super::{Memory, size_when_forwarded};
use crate::access::reveals_value;
use crate::host::Host;

/// Maximum memory of a command in a lane. A larger one would delay the others.
const MAX_COMMAND_BYTES: usize = 16 << 10;

/// Maximum number of commands in a batch. The replies to so many writes fit into the memory that
/// a connection has even if the node's budget is exhausted.
const MAX_BATCH: usize = 256;

/// Maximum number of times that a batch lets the thread look for further commands.
const MAX_TURNS: usize = 4;

thread_local! {
    /// The lanes of this data thread whose batch has not left yet. Each has one [`carry`] task.
    static LANES: RefCell<Vec<Lane>> = const { RefCell::new(Vec::new()) };
}

/// The properties that the commands of a lane share.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Route {
    /// A batch may wait for its shard's replica, which must not delay other shards.
    shard: ShardId,
    /// Conditional writes wait for the replica in either mode, which must not delay other commands.
    is_conditional: bool,
    pub(super) primary: NodeId,
    settings: Settings,
}

impl Route {
    /// Returns `None` if the slot has no primary, or has it on this host.
    pub(super) fn to(slot: u16, picture: &Picture, settings: Settings) -> Option<Self> {
        let shard = picture.map.shard_of(slot)?;
        let primary = picture.primary(shard).filter(|primary| *primary != picture.me)?;
        Some(Self { shard, is_conditional: false, primary, settings })
    }
}

pub(super) enum Outcome {
    Reply(Vec<u8>),
    NotRun(Args),
    Unknown(Args),
}

struct Entry {
    args: Args,
    is_write: bool,
    client: oneshot::Sender<Outcome>,
}

struct Lane {
    route: Route,
    entries: Vec<Entry>,
}

/// Whether a command on the keys of one slot may share a batch with those of other clients.
pub(super) fn admits(command: &Command, args: &[&[u8]]) -> bool {
    // A reply that exceeds the node's buffers loses the replies after it. Lost reads are repeated.
    // Writes cannot be, so they go first, and must have short replies.
    let is_counter =
        matches!(command.id, Id::Incr | Id::Incrby | Id::Decr | Id::Decrby | Id::Hincrby);
    let is_harmless = !command.is_write() || is_counter || !reveals_value(command, args);
    is_harmless && command.kind != Kind::Script && size_when_forwarded(args) <= MAX_COMMAND_BYTES
}

/// Queues a command. Must be called on a data thread. A client has at most one command in a lane.
pub(super) fn submit(
    host: &Arc<Host>,
    mut route: Route,
    args: Args,
    is_write: bool,
) -> oneshot::Receiver<Outcome> {
    route.is_conditional = is_write && super::split::command(&args).is_conditional(&args);
    let (client, outcome) = oneshot::channel();
    let entry = Entry { args, is_write, client };
    LANES.with_borrow_mut(|lanes| {
        match lanes.iter_mut().find(|lane| lane.route == route && lane.entries.len() < MAX_BATCH) {
            Some(lane) => lane.entries.push(entry),
            None => {
                lanes.push(Lane { route: route.clone(), entries: vec![entry] });
                synod_io::task::spawn(carry(host.clone(), route));
            }
        }
    });
    outcome
}

/// Lets the oldest lane of a route fill, and sends its batch.
async fn carry(host: Arc<Host>, route: Route) {
    let oldest = |lanes: &[Lane]| {
        lanes.iter().position(|lane| lane.route == route).expect("each task has a lane")
    };

    // A batch waits only while the thread has more commands at hand. It waits for no timer and for
    // no earlier batch, which would add a round trip between distant hosts.
    let mut count = 0;
    for _ in 0..MAX_TURNS {
        let earlier = count;
        count = LANES.with_borrow(|lanes| lanes[oldest(lanes)].entries.len());
        if count == earlier {
            break;
        }
        yield_now().await;
    }

    let lane = LANES.with_borrow_mut(|lanes| lanes.remove(oldest(lanes)));
    send(&host, &route, lane.entries).await;
}

/// Sends a batch, and passes each client its outcome.
async fn send(host: &Host, route: &Route, mut entries: Vec<Entry>) {
    let link = Link::take(host, route.primary, &route.settings).await;
    // A client that has left may have gone on elsewhere, and a late write would undo what it does there.
    entries.retain(|entry| !entry.client.is_closed());
    entries.sort_by_key(|entry| !entry.is_write);

    let mut answers = Answers { replies: Vec::new(), is_rest_unknown: false, link: None };
    let memory = Memory::new(host);
    if let Some(link) = link {
        let mut batch = Batch::new(None);
        entries.iter().for_each(|entry| batch.push(std::slice::from_ref(&entry.args), false));
        let is_replaced =
            || host.picture().primary(route.shard).is_some_and(|primary| primary != route.primary);
        answers = link.send(&batch, &memory, is_replaced).await;
    }
    if let Some(link) = answers.link {
        link.give_back(host, route.primary);
    }

    let mut replies = answers.replies.into_iter();
    for Entry { args, client, .. } in entries {
        let outcome = match replies.next() {
            Some(reply) => Outcome::Reply(reply),
            None if answers.is_rest_unknown => Outcome::Unknown(args),
            None => Outcome::NotRun(args),
        };
        // The client may have left meanwhile.
        client.send(outcome).ok();
    }
}
