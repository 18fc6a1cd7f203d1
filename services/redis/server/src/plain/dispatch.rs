//! Delivers requests to their hosts in rounds, until each has a reply or its time is over.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;
use synod_redis_core::Picture;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::lane::{self, Outcome, Route};
use super::link::{Answers, Batch, Link, Settings};
use super::split::{Args, Effect, borrow, command};
use super::{Proxy, gather};
use crate::connection::has_left;
use crate::session::Session;

/// Time for which requests wait without any progress. Several failovers fit.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause between two rounds.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(super) const UNAVAILABLE: &[u8] =
    b"-CLUSTERDOWN no primary took the command within 15 s; see `synod cache status`\r\n";

const UNKNOWN: &[u8] =
    b"-UNKNOWN the primary did not answer; the command may or may not have run\r\n";

const NO_MEMORY: &[u8] =
    b"-UNKNOWN the replies exceed the node's buffers; send smaller pipelines\r\n";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Target {
    /// The current primary of a slot.
    Slot(u16),
    Host(NodeId),
    /// A host, and only through the link with this serial number. `None` for this host.
    Path(NodeId, Option<u64>),
}

impl Target {
    fn host(self, picture: &Picture) -> Option<NodeId> {
        match self {
            Self::Slot(slot) => picture.host_of(slot).map(|(node, _)| node),
            Self::Host(node) | Self::Path(node, _) => Some(node),
        }
    }
}

/// A command or a transaction for one host.
pub(super) struct Request {
    target: Target,
    commands: Vec<Args>,
    is_transaction: bool,
    effect: Effect,
    /// Whether an attempt got no reply although it may have changed data.
    is_in_doubt: bool,
    /// The first host that did not answer.
    lost_at: Option<NodeId>,
    reply: Option<Vec<u8>>,
    /// The path on which the reply came.
    pub(super) path: Option<Target>,
}

impl Request {
    pub(super) fn command(target: Target, args: Args) -> Self {
        Self { is_transaction: false, ..Self::transaction(target, vec![args]) }
    }

    pub(super) fn transaction(target: Target, commands: Vec<Args>) -> Self {
        let effect = Effect::of(&commands);
        let (reply, path) = (None, None);
        Self {
            target,
            commands,
            is_transaction: true,
            effect,
            is_in_doubt: false,
            lost_at: None,
            reply,
            path,
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.reply.is_some()
    }

    /// Whether the request did not run.
    pub(super) fn is_refused(&self) -> bool {
        self.reply.is_none() && !self.is_in_doubt
    }

    /// The encoded reply, or an error that says whether the request may have run.
    pub(super) fn reply(&self) -> &[u8] {
        self.reply.as_deref().unwrap_or(if self.is_in_doubt { UNKNOWN } else { UNAVAILABLE })
    }
}

impl Proxy {
    /// Runs rounds until every request has a reply, or none has got one for [`WAIT_TIMEOUT`].
    pub(super) async fn deliver(
        &mut self,
        session: &mut Session,
        requests: &mut [Request],
        socket: &TcpStream,
    ) {
        self.deliver_until(Instant::now() + WAIT_TIMEOUT, session, requests, socket).await;
    }

    /// Delivers a single command with those of other clients, and appends its reply.
    pub(super) async fn deliver_in_lane(
        &mut self,
        session: &mut Session,
        slot: u16,
        route: Route,
        args: Args,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let primary = route.primary;
        let is_write = command(&args).is_write();
        let mut request = match lane::submit(&self.host, route, args, is_write).await {
            Ok(Outcome::Reply(reply)) => {
                if is_write {
                    self.note_write(primary);
                }
                let fits = self.memory.add(reply.len());
                return out.extend_from_slice(if fits { &reply } else { NO_MEMORY });
            }
            Ok(Outcome::NotRun(args)) => Request::command(Target::Slot(slot), args),
            Ok(Outcome::Unknown(args)) => {
                let mut request = Request::command(Target::Slot(slot), args);
                settle_unknown(&mut [&mut request], primary, self.host.picture().map.safe);
                request
            }
            Err(_) => return out.extend_from_slice(UNKNOWN),
        };

        // The lane's attempt counts as the first round, and the rules for later ones apply.
        if !has_left(socket) {
            let requests = std::slice::from_mut(&mut request);
            Box::pin(self.deliver_until(deadline, session, requests, socket)).await;
            self.give_back_links();
        }
        out.extend_from_slice(request.reply());
    }

    async fn deliver_until(
        &mut self,
        deadline: Instant,
        session: &mut Session,
        requests: &mut [Request],
        socket: &TcpStream,
    ) {
        let is_read = |request: &Request| {
            request.effect == Effect::Read && !request.is_transaction && request.reply.is_none()
        };
        let may_wait = requests.iter().all(is_read) && !self.memory.has_overflowed();
        let held_bytes = lock(&self.memory.0).bytes;
        lock(&self.memory.0).may_wait = may_wait;
        self.run_rounds(deadline, session, requests, socket).await;
        lock(&self.memory.0).may_wait = false;

        if may_wait && self.memory.has_overflowed() {
            // All reads are repeated, so that they keep their order and hold no memory meanwhile.
            requests.iter_mut().for_each(|request| request.reply = None);
            self.memory.reduce_to(held_bytes);
            let _turn = self.host.budget.forwarding_turn().await;
            self.run_rounds(Instant::now() + WAIT_TIMEOUT, session, requests, socket).await;
        }
    }

    async fn run_rounds(
        &mut self,
        mut deadline: Instant,
        session: &mut Session,
        requests: &mut [Request],
        socket: &TcpStream,
    ) {
        let mut open = requests.len();
        while open > 0 && Instant::now() < deadline {
            self.round(session, requests, None).await;
            let remaining = requests.iter().filter(|request| request.reply.is_none()).count();
            if std::mem::replace(&mut open, remaining) > remaining {
                deadline = Instant::now() + WAIT_TIMEOUT;
            } else {
                sleep(RETRY_PAUSE).await;
            }
            // The client may have gone on elsewhere, and a late write would undo what it does there.
            if open > 0 && has_left(socket) {
                return;
            }
        }
    }

    /// Sends each request without a reply once. With a `layout`, hosts that see another assignment
    /// of slots to hosts refuse.
    pub(super) async fn round(
        &mut self,
        session: &mut Session,
        requests: &mut [Request],
        layout: Option<u64>,
    ) {
        let (host, picture) = (self.host.clone(), self.host.picture());
        if layout.is_some_and(|layout| layout != gather::layout(&picture)) {
            return;
        }
        let mut queues: SmallMap<NodeId, Vec<&mut Request>> = SmallMap::new();
        for request in requests.iter_mut().filter(|request| request.reply.is_none()) {
            if let Some(node) = request.target.host(&picture) {
                queues.entry(node).or_default().push(request);
            }
        }
        if let Some(queue) = queues.remove(&picture.me) {
            session.required_layout = layout;
            self.run_here(session, picture.me, queue);
            session.required_layout = None;
        }
        let settings = Settings::of(session);
        let (host, settings, memory) = (&host, &settings, &self.memory);
        let mut exchanges = Vec::new();
        for (node, queue) in queues {
            let mut link = self.links.remove(&node);
            link.take_if(|link| link.settings != *settings || link.connection.is_closed());
            exchanges.push(async move {
                let link = match link {
                    Some(link) => link,
                    None => Link::take(host, node, settings).await?,
                };
                let (serial, first) = (link.serial, queue[0].target);
                let (mut batch, targets) = (Batch::new(layout), targets(&queue));
                for request in &queue {
                    batch.push(&request.commands, request.is_transaction);
                }
                let is_replaced = || is_replaced(&host.picture(), node, &targets);
                let answers = match first {
                    Target::Path(_, required) if required != Some(serial) => {
                        Answers { replies: Vec::new(), is_rest_unknown: false, link: Some(link) }
                    }
                    _ => link.send(&batch, memory, is_replaced).await,
                };
                Some((node, serial, queue, answers))
            });
        }
        for (node, serial, mut queue, answers) in join_all(exchanges).await.into_iter().flatten() {
            self.links.extend(answers.link.map(|link| (node, link)));
            let (answered, rest) = queue.split_at_mut(answers.replies.len());
            for (request, reply) in answered.iter_mut().zip(answers.replies) {
                self.complete(request, reply, node, Some(serial));
            }
            if answers.is_rest_unknown && self.memory.has_overflowed() {
                rest.iter_mut().for_each(|request| request.reply = Some(NO_MEMORY.into()));
            } else if answers.is_rest_unknown {
                settle_unknown(rest, node, picture.map.safe);
            }
        }
    }

    /// Runs requests on this host, up to the first that it refuses.
    fn run_here(&mut self, session: &mut Session, me: NodeId, queue: Vec<&mut Request>) {
        for request in queue {
            let mut reply = Vec::new();
            let ran = match request.is_transaction {
                true => session.exec_local(&request.commands, &mut reply),
                false => session.run_local(&borrow(&request.commands[0]), &mut reply),
            };
            if ran.is_err() {
                return;
            }
            let reply = if self.memory.add(reply.len()) { reply } else { NO_MEMORY.into() };
            self.complete(request, reply, me, None);
        }
    }

    fn complete(&mut self, request: &mut Request, reply: Vec<u8>, node: NodeId, link: Option<u64>) {
        (request.reply, request.path) = (Some(reply), Some(Target::Path(node, link)));
        if request.effect != Effect::Read {
            self.note_write(node);
        }
    }

    fn note_write(&mut self, node: NodeId) {
        self.written.entry(node).or_insert_with(|| gather::epochs(&self.host.picture()));
    }
}

fn targets(queue: &[&mut Request]) -> Vec<Target> {
    queue.iter().map(|request| request.target).collect()
}

/// Whether another host has taken over one of the `targets` that were sent to `node`.
fn is_replaced(picture: &Picture, node: NodeId, targets: &[Target]) -> bool {
    targets.iter().any(|target| match target {
        Target::Slot(_) => target.host(picture).is_some_and(|primary| primary != node),
        Target::Host(_) | Target::Path(..) => !gather::primaries(picture).contains(&Some(node)),
    })
}

/// Decides which of the requests that may have run at `host` are sent again. The others fail.
fn settle_unknown(requests: &mut [&mut Request], host: NodeId, is_safe: bool) {
    // A repeated read must not see a write that the client sent after it.
    let mut written_later = BTreeSet::new();
    for request in requests.iter_mut().rev() {
        let may_repeat = match request.effect {
            Effect::Read => !written_later.contains(&request.target),
            Effect::Overwrite => !is_safe,
            Effect::Update => false,
        };
        if request.effect != Effect::Read {
            request.is_in_doubt = true;
            written_later.insert(request.target);
        }

        // A request that two hosts have not survived may be the cause, and must not end a third.
        let is_second_loss = *request.lost_at.get_or_insert(host) != host;
        if !may_repeat || is_second_loss {
            request.reply = Some(UNKNOWN.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each command, with its slot, is sent again after its connection broke.
    fn repeated(commands: &[(u16, &str)], is_safe: bool) -> Vec<bool> {
        let request = |(slot, line): &(u16, &str)| {
            Request::command(Target::Slot(*slot), line.split(' ').map(Vec::from).collect())
        };
        let mut requests: Vec<_> = commands.iter().map(request).collect();
        settle_unknown(&mut Vec::from_iter(&mut requests), NodeId(1), is_safe);
        requests.iter().map(|request| request.reply.is_none()).collect()
    }

    #[test]
    fn a_read_is_not_sent_to_a_third_primary() {
        let mut read = Request::command(Target::Slot(1), vec![b"GET".into(), b"a".into()]);
        let has_ended = [1, 1, 2].map(|host| {
            settle_unknown(&mut [&mut read], NodeId(host), true);
            read.is_finished()
        });
        assert_eq!(has_ended, [false, false, true]);
    }

    #[test]
    fn only_harmless_commands_are_sent_again() {
        let pipeline = [(1, "GET a"), (2, "GET b"), (1, "SET a 1"), (1, "GET a"), (3, "INCR c")];
        assert_eq!(repeated(&pipeline, false), [false, true, true, true, false]);
        assert_eq!(repeated(&pipeline, true), [false, true, false, true, false]);
    }
}
