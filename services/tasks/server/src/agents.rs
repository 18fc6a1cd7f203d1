//! The links of agents, and the requests that go through them, such as for logs.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use synod_error::ErrorMessage;
use synod_http::{Caller, agree_on_upgrade, refuse, serve_upgraded};
use synod_io::random;
use synod_io::sync::lock;
use synod_tasks_client::link::{
    Down, HELLO, PROTOCOL, Piece, Read, Reader, Up, Writer, halves, is_older_agent,
};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{AgentId, ContainerId, Link, Replicated, Text, ToAgent, ToMaster};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::timeout;

use crate::pump::{Front, Session};
use crate::request::AtMaster;
use crate::secrets::{bind_agent, joined_agent};

pub(crate) const MAX_LINKS: usize = 20_000;
/// Idle timeout of a link. Agents ping every second, and the master closes the links of known
/// agents sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum requests in flight per agent. Further ones wait.
const MAX_READS: usize = 8;
const READ_TIMEOUT: Duration = Duration::from_secs(4);

type Reply = oneshot::Sender<Result<Piece, ErrorMessage>>;

/// A request that an agent answers with a [`Piece`].
#[derive(Clone, Copy)]
pub(crate) enum AgentRequest {
    Read(Read),
    /// Reads the times of a log's output from this time on.
    Times(Read, u64),
    Measure,
    /// Joins the session with this ticket.
    Exec(ContainerId, u64),
}

impl AgentRequest {
    fn numbered(self, number: u64) -> Down {
        match self {
            Self::Read(read) => Down::Read { number, read },
            Self::Times(read, since_ms) => Down::Times { number, read, since_ms },
            Self::Measure => Down::Measure { number },
            Self::Exec(container, ticket) => Down::Exec { number, container, ticket },
        }
    }
}

/// The queue of requests for each link.
#[derive(Default)]
pub(crate) struct Readers(Mutex<HashMap<u64, mpsc::Sender<(AgentRequest, Reply)>>>);

/// Removes a link from the [`Readers`] when dropped.
struct Registration<'a>(&'a Readers, Link);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let Self(readers, link) = self;
        lock(&readers.0).remove(&link.0);
    }
}

impl Readers {
    fn register(&self, link: Link, reads: mpsc::Sender<(AgentRequest, Reply)>) -> Registration<'_> {
        lock(&self.0).insert(link.0, reads);
        Registration(self, link)
    }

    /// `None` if the agent does not answer.
    pub(crate) async fn ask(
        &self,
        link: Link,
        read: AgentRequest,
    ) -> Option<Result<Piece, ErrorMessage>> {
        let (sender, (reply, answer)) = (lock(&self.0).get(&link.0)?.clone(), oneshot::channel());
        let asking = async {
            sender.send((read, reply)).await.ok()?;
            answer.await.ok()
        };
        timeout(READ_TIMEOUT, asking).await.ok()?
    }
}

/// The address from which each link of an agent has registered.
#[derive(Default)]
pub(crate) struct AgentIps(Mutex<BTreeMap<AgentId, Vec<(Link, IpAddr)>>>);

impl AgentIps {
    /// The address of the agent's oldest link. The master admits a newer one only by closing that.
    pub(crate) fn get(&self, agent: &AgentId) -> Option<IpAddr> {
        lock(&self.0).get(agent)?.first().map(|(_, ip)| *ip)
    }

    /// Records an address until the result is dropped.
    fn record(&self, agent: &AgentId, link: Link, ip: IpAddr) -> RecordedIp<'_> {
        lock(&self.0).entry(agent.clone()).or_default().push((link, ip.to_canonical()));
        RecordedIp { ips: self, agent: agent.clone(), link }
    }
}

struct RecordedIp<'a> {
    ips: &'a AgentIps,
    agent: AgentId,
    link: Link,
}

impl Drop for RecordedIp<'_> {
    fn drop(&mut self) {
        let mut ips = lock(&self.ips.0);
        let Some(links) = ips.get_mut(&self.agent) else { return };
        links.retain(|(link, _)| *link != self.link);
        if links.is_empty() {
            ips.remove(&self.agent);
        }
    }
}

/// The reads that one agent has not answered yet.
#[derive(Default)]
struct PendingReads {
    replies: Mutex<HashMap<u64, Reply>>,
    answered: Notify,
}

impl PendingReads {
    /// The next read, once there is room for it, and its number. Safe to cancel.
    async fn next(
        &self,
        reads: &mut mpsc::Receiver<(AgentRequest, Reply)>,
    ) -> Option<(u64, AgentRequest)> {
        while lock(&self.replies).len() >= MAX_READS {
            self.answered.notified().await;
        }
        let ((read, reply), number) = (reads.recv().await?, random::u64());
        lock(&self.replies).insert(number, reply);
        Some((number, read))
    }

    fn answer(&self, number: u64, piece: Result<Piece, ErrorMessage>) {
        if let Some(reply) = lock(&self.replies).remove(&number) {
            // The requester may have timed out.
            reply.send(piece).ok();
            self.answered.notify_one();
        }
    }
}

pub(crate) async fn upgrade(
    AtMaster(front, visit): AtMaster,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    let (version, headers) = match agree_on_upgrade(request.headers(), PROTOCOL, HELLO, "agents") {
        Ok(agreed) => agreed,
        Err(refusal) => return refusal,
    };
    if is_older_agent(version, request.uri()) {
        let why = "the agent is too old for this master; upgrade it to 0.1.6 or later";
        return (headers, refuse(StatusCode::UPGRADE_REQUIRED, why)).into_response();
    }
    let Ok(permit) = front.links.clone().try_acquire_owned() else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "the master has too many agents");
    };
    // In this route, a joined agent acts as a node. Its own name comes from its connection.
    let holder = match visit.identify(request.headers()).await {
        Ok(caller) => joined_agent(&caller),
        Err(unidentified) => return unidentified.into_response(),
    };
    let stopping = visit.stopping();
    let named = visit.server().founding_named();
    serve_upgraded(request, move |upgraded| async move {
        let Ok(connection) = synod_net::http::upgraded(upgraded) else { return };
        let ((reader, writer), mut session) = (halves(connection, version), front.open(true));
        let (link, pending, (sender, reads)) =
            (session.link, PendingReads::default(), mpsc::channel(1));
        let _registration = front.readers.register(link, sender);
        let ended = tokio::select! {
            ended = receive_frames(&front, link, caller.address(), holder, reader, &pending) => ended,
            ended = send_frames(&front, &mut session, writer, reads, &pending) => ended,
            () = stopping => Ok(()),
            _ = named => Ok(()),
        };
        tracing::debug!(?ended, "the link of an agent has ended");
        drop(permit);
    });
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

async fn receive_frames(
    front: &Arc<Front>,
    link: Link,
    ip: IpAddr,
    holder: Option<Text>,
    mut reader: Reader,
    pending: &PendingReads,
) -> io::Result<()> {
    let mut recorded_ip = None;
    loop {
        match timeout(IDLE_TIMEOUT, reader.receive()).await?? {
            Up::Message(mut message) => {
                if let ToMaster::Register(agent) = &mut message {
                    if let Err(why) = check_registration(front, agent, holder.as_ref()).await? {
                        let refusal = Output::Agent(ToAgent::Refused(why.into()));
                        front.deliver(vec![(link, refusal), (link, Output::Close)]);
                        continue;
                    }
                    recorded_ip.get_or_insert_with(|| front.agent_ips.record(&agent.id, link, ip));
                }
                front.send(Input::Agent(link, message)).await;
            }
            Up::Piece(number, piece) => pending.answer(number, piece.map_err(ErrorMessage::from)),
            Up::Ports { states } => front.forwarding.record(link, states),
        }
    }
}

/// Returns the reason for which an agent is refused, if any. Fails if the node cannot decide now.
async fn check_registration(
    front: &Front,
    agent: &mut Arc<synod_tasks_core::Registration>,
    holder: Option<&Text>,
) -> io::Result<Result<(), &'static str>> {
    // The routes would use the ports of such an agent unconfirmed.
    if agent.info.confirm_port().is_none() {
        return Ok(Err("the agent has no confirm_port"));
    }
    let Some(holder) = holder else { return Ok(Ok(())) };
    let registry = front.group.look(Replicated::shared_registry).await;
    let registry = registry.ok_or_else(|| io::Error::other("the node is busy or stops"))?;
    Ok(bind_agent(&registry, Arc::make_mut(agent), holder))
}

async fn send_frames(
    front: &Front,
    session: &mut Session,
    mut writer: Writer,
    mut reads: mpsc::Receiver<(AgentRequest, Reply)>,
    pending: &PendingReads,
) -> io::Result<()> {
    let (mut masters, mut routes) =
        (front.masters.subscribe(), front.forwarding.routes.subscribe());
    masters.mark_changed();
    routes.mark_changed();
    // An agent that is refused, as one of another cluster is, must open no port.
    let mut is_admitted = false;
    loop {
        let message = tokio::select! {
            output = session.next() => match output {
                Some(Output::Agent(message)) => {
                    is_admitted |= matches!(message, ToAgent::Registered { .. });
                    Down::Message(message)
                }
                _ => return Ok(()),
            },
            Some((number, read)) = pending.next(&mut reads) => read.numbered(number),
            Ok(()) = masters.changed() => Down::Masters { addresses: masters.borrow().clone() },
            Ok(()) = routes.changed(), if is_admitted => {
                let Some(table) = routes.borrow().clone() else { continue };
                Down::Routes { table }
            }
        };
        if !writer.push(&message) || !session.has_more() {
            writer.flush().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_read_that_waits_for_room_goes_as_soon_as_another_is_answered() {
        let (pending, (sender, mut reads)) =
            (PendingReads::default(), mpsc::channel(MAX_READS + 1));
        let read = AgentRequest::Measure;
        (0..=MAX_READS).for_each(|_| sender.try_send((read, oneshot::channel().0)).unwrap());
        let sent =
            (0..MAX_READS).map(|_| pending.next(&mut reads).now_or_never().flatten().unwrap());
        let sent: Vec<_> = sent.collect();

        let mut further = std::pin::pin!(pending.next(&mut reads));
        assert!(further.as_mut().now_or_never().is_none(), "there is no room");
        pending.answer(sent[0].0, Err("no such log".into()));
        assert!(further.now_or_never().flatten().is_some());
    }
}
