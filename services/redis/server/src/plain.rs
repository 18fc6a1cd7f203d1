//! The plain port, which looks like a single Redis server. Each connection has a [`Proxy`], which
//! runs commands on this host's primaries and forwards the others to the cluster ports of their hosts.
//!
//! | module | job |
//! |---|---|
//! | `split` | cuts a command into pieces of one slot, and merges their replies |
//! | `dispatch` | delivers pieces to their primaries, and retries during failovers and moves |
//! | `lane` | sends the single commands of many clients as one batch |
//! | `link`, `pool` | the connections to other hosts, which clients take turns with |
//! | `blocking` | the commands that wait for a key |
//! | `gather` | the commands that concern all hosts |
//! | `transaction` | `WATCH` and `EXEC` |
//!
//! # Invariants
//!
//! 1. Replies leave in the order of the commands.
//! 2. The commands of one slot run in their order. After a host has refused one command of a batch,
//!    it refuses the rest, so no retry is overtaken.
//! 3. A write that may have run is sent again only outside safe mode, and only if it is an
//!    unconditional overwrite. Every other one is answered with `UNKNOWN`.

mod blocking;
mod dispatch;
mod gather;
mod lane;
mod link;
mod pool;
mod split;
mod transaction;

use std::sync::{Arc, Mutex};

use synod_engine::{NodeId, SmallMap};
use synod_error::{ErrorMessage, message};
use synod_io::sync::lock;
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::{Command, Id};
use tokio::net::TcpStream;

use crate::budget::Charge;
use crate::host::{Host, View};
use crate::session::{Refusal, Session};
use dispatch::{Request, Target};
pub(crate) use gather::layout;
use lane::Route;
pub(crate) use link::{Link, Settings};
pub(crate) use pool::{Pool, serve_links};
pub(crate) use split::borrow;
use split::{Args, Merge, Split, SplitError, command};
use transaction::Watch;

/// The reply of the cluster port to a forwarded command that did not run. It is a blob error,
/// which no command and no script can produce.
pub(crate) const REFUSED: &[u8] = b"!7\r\nREFUSED\r\n";

/// The memory that an argument takes besides its bytes, while it is queued and split.
const ARGUMENT_OVERHEAD_BYTES: usize = 96;

/// The number of commands of a pipeline that run before the size of their replies is known.
const FIRST_WINDOW: usize = 16;

/// The size of the replies that later windows aim at.
const WINDOW_BYTES: usize = 1 << 20;

const OUT_OF_MEMORY: &str =
    "OOM the buffers of the node's connections are full; send smaller pipelines";

/// The memory of the requests and replies that a proxy holds.
struct Memory(Mutex<Usage>);

struct Usage {
    charge: Charge,
    bytes: usize,
    has_overflowed: bool,
    /// Whether the requests can be repeated, so that their replies must stay within the share.
    may_wait: bool,
}

impl Memory {
    fn new(host: &Host) -> Self {
        Self(Mutex::new(Usage {
            charge: host.budget.charge(),
            bytes: 0,
            has_overflowed: false,
            may_wait: false,
        }))
    }

    /// Counts more memory, unless that would exceed the node's budget.
    fn add(&self, bytes: usize) -> bool {
        let usage = &mut *lock(&self.0);
        let fits = match usage.may_wait {
            true => usage.charge.set_within_share(usage.bytes + bytes),
            false => usage.charge.set(usage.bytes + bytes),
        };
        match fits {
            true => usage.bytes += bytes,
            false => usage.has_overflowed = true,
        }
        fits
    }

    fn reduce_to(&self, bytes: usize) {
        let usage = &mut *lock(&self.0);
        usage.charge.set(bytes);
        (usage.bytes, usage.has_overflowed) = (bytes, false);
    }

    fn has_overflowed(&self) -> bool {
        lock(&self.0).has_overflowed
    }
}

/// The state of one connection to the plain port.
pub(crate) struct Proxy {
    host: Arc<Host>,
    /// The commands without a reply so far. `None` stands for one that did not fit into memory.
    pending: Vec<Option<Args>>,
    /// The slot of the pending command, if there is only one and it may go through a [`lane`].
    lane_slot: Option<u16>,
    /// The number of pending commands that run together.
    window: usize,
    memory: Memory,
    /// The links that this client has taken from the pool.
    links: SmallMap<NodeId, Link>,
    /// The hosts that have taken writes, each with the [epochs](gather::epochs) at the first. `WAIT` asks them.
    written: SmallMap<NodeId, u64>,
    watch: Option<Watch>,
}

impl Proxy {
    pub(crate) fn new(host: &Arc<Host>) -> Self {
        Self {
            host: host.clone(),
            pending: Vec::new(),
            lane_slot: None,
            window: FIRST_WINDOW,
            memory: Memory::new(host),
            links: SmallMap::new(),
            written: SmallMap::new(),
            watch: None,
        }
    }

    /// Runs a command at once if this host can, and otherwise keeps it for [`finish`](Self::finish).
    pub(crate) fn push(
        &mut self,
        session: &mut Session,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) {
        self.lane_slot = None;
        if !self.is_pending()
            && is_routed_by_keys(command.id)
            // A script without keys would run here even if this host leads no shard.
            && command.key_positions(args).next().is_some()
        {
            match session.run_on_data(view, command, args, out) {
                Ok(()) => {
                    if command.is_write() || command.is_eval() {
                        self.written.insert(view.picture.me, 0);
                    }
                    return;
                }
                Err(Refusal::Moved { slot }) if lane::admits(command, args) => {
                    self.lane_slot = Some(slot);
                }
                Err(_) => {}
            }
        }
        let copy = || args.iter().map(|arg| arg.to_vec()).collect();
        self.pending.push(self.memory.add(size_when_forwarded(args)).then(copy));
    }

    pub(crate) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Runs the next window of pending commands and appends their replies. The caller sends these
    /// before it calls again, so that a pipeline of large replies needs little memory.
    pub(crate) async fn finish(
        &mut self,
        session: &mut Session,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        if let Some(slot) = self.lane_slot.take()
            && let Some(route) = Route::to(slot, &self.host.picture(), Settings::of(session))
            && let Some(args) = self.pending[0].take()
        {
            self.pending.clear();
            self.deliver_in_lane(session, slot, route, args, socket, out).await;
            self.memory.reduce_to(0);
        } else {
            // The box keeps this large future from being copied for each single command.
            Box::pin(self.run_window(session, socket, out)).await;
        }
    }

    async fn run_window(&mut self, session: &mut Session, socket: &TcpStream, out: &mut Vec<u8>) {
        let (count, start) = (self.window.min(self.pending.len()), out.len());
        let mut pipeline = Vec::new();
        for args in Vec::from_iter(self.pending.drain(..count)) {
            match args {
                None => pipeline.push(Err(OUT_OF_MEMORY.into())),
                Some(args) if is_routed_by_keys(command(&args).id) => {
                    pipeline.push(self.plan(args));
                }
                Some(args) => {
                    self.run_pipeline(session, std::mem::take(&mut pipeline), socket, out).await;
                    match command(&args).id {
                        Id::Watch => self.watch(session, args, socket, out).await,
                        Id::Wait => self.wait(session, &args, out).await,
                        Id::Script => self.script(session, args, socket, out).await,
                        Id::Scan => self.scan(session, args, socket, out).await,
                        _ => self.gather(session, args, socket, out).await,
                    }
                }
            }
        }
        self.run_pipeline(session, pipeline, socket, out).await;
        self.give_back_links();
        let fitting = count * WINDOW_BYTES / (out.len() - start).max(1);
        self.window = if self.is_pending() { fitting.clamp(1, 4 * count) } else { FIRST_WINDOW };
        self.memory
            .reduce_to(self.pending.iter().flatten().map(|args| size_when_forwarded(args)).sum());
    }

    /// Returns the links to the pool, except one that holds the client's watch.
    fn give_back_links(&mut self) {
        let watched = self.watch.and_then(Watch::host);
        for (node, link) in self.links.extract_if(|node, _| Some(*node) != watched) {
            link.give_back(&self.host, node);
        }
    }

    /// Splits a command. A script travels as source, because its primary may have restarted since
    /// the client loaded it.
    fn plan(&self, mut args: Args) -> Result<Split, ErrorMessage> {
        match command(&args).id {
            Id::Eval | Id::EvalRo => self.host.scripts.insert(&args[1]),
            id @ (Id::Evalsha | Id::EvalshaRo) => {
                if let Some(source) = self.host.scripts.source(&args[1]) {
                    if !self.memory.add(2 * source.len()) {
                        return Err(OUT_OF_MEMORY.into());
                    }
                    (args[0], args[1]) = (
                        if id == Id::Evalsha { "EVAL" } else { "EVAL_RO" }.into(),
                        source.to_vec(),
                    );
                }
            }
            _ => {}
        }
        split::split(args).map_err(|error| match error {
            SplitError::KeyWithoutValue => {
                message!("ERR wrong number of arguments for 'mset' command")
            }
            SplitError::CrossSlot(name) => self.cross_slot(&name.to_uppercase()),
        })
    }

    /// The error reply for keys that must share a slot.
    fn cross_slot(&self, subject: &str) -> ErrorMessage {
        message!(
            "CROSSSLOT the keys of {subject} must be in one slot; give them the same hash tag, as in \
             {{user1}}:a and {{user1}}:b, or {}",
            self.host.durable_advice()
        )
    }

    /// Runs commands on all their hosts at once. An `Err` is the error reply of its command.
    async fn run_pipeline(
        &mut self,
        session: &mut Session,
        pipeline: Vec<Result<Split, ErrorMessage>>,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let (mut requests, mut merges) = (Vec::new(), Vec::<Result<(Merge, _), _>>::new());
        for planned in pipeline {
            merges.push(planned.map(|Split { pieces, merge }| {
                let start = requests.len();
                for (slot, args) in pieces {
                    // Any primary can run a command without keys.
                    requests.push(Request::command(Target::Slot(slot.unwrap_or(0)), args));
                }
                (merge, start..requests.len())
            }));
        }
        self.deliver(session, &mut requests, socket).await;
        let replies: Vec<_> = requests.iter().map(Request::reply).collect();
        let mut out = Reply::new(out, session.protocol);
        for merge in merges {
            match merge {
                Ok((merge, pieces)) => merge.write(&replies[pieces], &mut out),
                Err(message) => out.error(&message.to_string()),
            }
        }
    }
}

/// Whether a command concerns only the slots of its keys, and leaves no state in the proxy.
fn is_routed_by_keys(id: Id) -> bool {
    use Id::{Dbsize, Flushall, Flushdb, Keys, Randomkey, Scan, Script, Wait, Watch};
    !matches!(id, Dbsize | Flushall | Flushdb | Keys | Randomkey | Scan | Script | Wait | Watch)
}

/// The memory of a command that is held as arguments and in its encoding.
fn size_when_forwarded(args: &[impl AsRef<[u8]>]) -> usize {
    args.iter().map(|arg| 2 * arg.as_ref().len() + ARGUMENT_OVERHEAD_BYTES).sum()
}
