//! `WATCH` and `EXEC`. A transaction on several slots is refused. With `split_transactions`, it runs
//! as one transaction for each slot.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_engine::NodeId;
use synod_error::{ErrorMessage, bail};
use synod_redis_client::reply;
use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::Id;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::dispatch::{Request, Target};
use super::split::{Args, Merge, Split, command, slots};
use super::{Proxy, is_routed_by_keys};
use crate::session::Session;

/// Timeout of `UNWATCH` on another host. The link is then closed, which also ends the watch.
const UNWATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The keys that a client watches. They share a slot.
#[derive(Clone, Copy)]
pub(super) struct Watch {
    slot: u16,
    /// The connection that holds the watch. `None` if the watch is lost, and `EXEC` must fail.
    path: Option<Target>,
}

impl Watch {
    /// The host whose link holds the watch.
    pub(super) fn host(self) -> Option<NodeId> {
        match self.path? {
            Target::Path(node, _) => Some(node),
            Target::Slot(_) | Target::Host(_) => None,
        }
    }
}

/// The commands of a transaction, by slot.
struct Plan {
    slots: BTreeMap<u16, Vec<Args>>,
    /// For each command of the client, the slots of its pieces.
    merges: Vec<(Merge, Vec<u16>)>,
}

impl Proxy {
    pub(super) async fn watch(
        &mut self,
        session: &mut Session,
        args: Args,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let slots = slots(&args);
        let slot = self.watch.map_or(slots[0], |watch| watch.slot);
        if slots.iter().any(|other| *other != slot) {
            return Reply::new(out, session.protocol).error(&self.cross_slot("WATCH").to_string());
        }
        let mut requests = [Request::command(Target::Slot(slot), args)];
        self.deliver(session, &mut requests, socket).await;
        let path = requests[0].path;
        if self.watch.is_some_and(|watch| watch.path != path) {
            self.unwatch(session).await;
            self.release(session, path).await;
            self.watch = Some(Watch { slot, path: None });
        } else {
            self.watch = Some(Watch { slot, path });
        }
        out.extend_from_slice(requests[0].reply());
    }

    /// Ends the client's watch.
    pub(crate) async fn unwatch(&mut self, session: &mut Session) {
        let path = self.watch.take().and_then(|watch| watch.path);
        self.release(session, path).await;
    }

    async fn release(&mut self, session: &mut Session, path: Option<Target>) {
        match path {
            Some(Target::Path(_, None)) => session.unwatch_local(),
            Some(Target::Path(node, Some(_))) => {
                let Some(mut link) = self.links.remove(&node) else { return };
                let ended = timeout(UNWATCH_TIMEOUT, link.connection.call(&[b"UNWATCH"])).await;
                if ended.is_ok_and(|reply| reply.is_ok_and(|reply| reply == b"+OK\r\n")) {
                    link.give_back(&self.host, node);
                }
            }
            _ => {}
        }
    }

    /// Runs a transaction and ends the client's watch.
    pub(crate) async fn exec(
        &mut self,
        session: &mut Session,
        commands: &[Args],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        match (self.plan_transaction(commands), self.watch) {
            (Ok(plan), Some(watch)) => self.exec_watched(session, plan, watch, out).await,
            (Ok(plan), None) => self.exec_by_slot(session, plan, socket, out).await,
            (Err(message), _) => Reply::new(out, session.protocol).error(&message.to_string()),
        }
        self.unwatch(session).await;
        self.give_back_links();
        self.memory.reduce_to(0);
    }

    /// Sorts the pieces of a transaction by slot, or refuses all of it.
    fn plan_transaction(&self, commands: &[Args]) -> Result<Plan, ErrorMessage> {
        let first = commands.iter().find_map(|args| slots(args).first().copied());
        let home = self.watch.map(|watch| watch.slot).or(first).unwrap_or(0);
        let mut plan = Plan { slots: BTreeMap::new(), merges: Vec::new() };
        for args in commands {
            let command = command(args);
            if !is_routed_by_keys(command.id) && command.id != Id::Wait {
                bail!(
                    "EXECABORT {} concerns all shards, and cannot be part of a transaction",
                    command.name.to_uppercase()
                );
            }
            if !self.memory.add(super::size_when_forwarded(args)) {
                return Err(super::OUT_OF_MEMORY.into());
            }
            let Split { pieces, merge } = self.plan(args.clone())?;
            let mut slots = Vec::new();
            for (slot, args) in pieces {
                slots.push(slot.unwrap_or(home));
                plan.slots.entry(slot.unwrap_or(home)).or_default().push(args);
            }
            plan.merges.push((merge, slots));
        }
        if self.watch.is_some() && plan.slots.keys().any(|slot| *slot != home) {
            return Err(self.cross_slot("WATCH and its transaction"));
        } else if plan.slots.len() > 1 && !self.host.splits_transactions() {
            return Err(self.cross_slot("a transaction"));
        }
        Ok(plan)
    }

    /// Runs a transaction on the connection that holds its watch. If the slot has left that host,
    /// the transaction fails as if a key had changed, and the client tries again.
    async fn exec_watched(
        &mut self,
        session: &mut Session,
        plan: Plan,
        watch: Watch,
        out: &mut Vec<u8>,
    ) {
        let commands = plan.slots.into_values().flatten().collect();
        let mut requests =
            Vec::from_iter(watch.path.map(|path| Request::transaction(path, commands)));
        self.round(session, &mut requests, None).await;
        match requests.first().filter(|request| !request.is_refused()) {
            Some(request) => {
                // A link is given back only after its watch has certainly ended.
                self.watch.take_if(|_| reply::error(request.reply()).is_none());
                out.extend_from_slice(request.reply());
            }
            None => Reply::new(out, session.protocol).null_array(),
        }
    }

    /// Runs one transaction per slot. If one of several fails, its commands get its error.
    async fn exec_by_slot(
        &mut self,
        session: &mut Session,
        plan: Plan,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let slots: Vec<u16> = plan.slots.keys().copied().collect();
        let transaction = |(slot, commands)| Request::transaction(Target::Slot(slot), commands);
        let mut requests: Vec<_> = plan.slots.into_iter().map(transaction).collect();
        self.deliver(session, &mut requests, socket).await;
        let mut out = Reply::new(out, session.protocol);
        if let [request] = &requests[..] {
            return out.raw(request.reply());
        }
        let results = requests.iter().map(Request::reply);
        let results = results.map(|whole| reply::elements(whole).chain(std::iter::repeat(whole)));
        let mut results: BTreeMap<_, _> = slots.into_iter().zip(results).collect();
        out.array(plan.merges.len());
        for (merge, slots) in plan.merges {
            let pieces = slots.iter().filter_map(|slot| results.get_mut(slot)?.next());
            merge.write(&Vec::from_iter(pieces), &mut out);
        }
    }
}
