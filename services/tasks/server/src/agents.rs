//! The links of agents, and the reading of logs through them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use synod_http::{Caller, refuse, serve_upgraded};
use synod_io::random;
use synod_io::sync::lock;
use synod_tasks_client::link::{
    Down, FOLLOWS_MASTERS, PROTOCOL, Piece, Read, Reader, Up, Writer, halves,
};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{AgentId, Link, ToMaster};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::pump::{Front, Session};
use crate::request::AtMaster;

pub(crate) const MAX_LINKS: usize = 20_000;
/// Idle timeout of a link. Agents ping every second, and the master closes the links of known
/// agents sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum log reads in flight per agent. Further ones wait.
const MAX_READS: usize = 8;
const READ_TIMEOUT: Duration = Duration::from_secs(4);

type Reply = oneshot::Sender<Result<Piece, String>>;

/// The queue of log reads for each link.
#[derive(Default)]
pub(crate) struct Readers(Mutex<HashMap<u64, mpsc::Sender<(Read, Reply)>>>);

/// Removes a link from the [`Readers`] when dropped.
struct Registration<'a>(&'a Readers, Link);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let Self(readers, link) = self;
        lock(&readers.0).remove(&link.0);
    }
}

impl Readers {
    fn register(&self, link: Link, reads: mpsc::Sender<(Read, Reply)>) -> Registration<'_> {
        lock(&self.0).insert(link.0, reads);
        Registration(self, link)
    }

    /// `None` if the agent does not answer.
    pub(crate) async fn read(&self, link: Link, read: Read) -> Option<Result<Piece, String>> {
        let (sender, (reply, answer)) = (lock(&self.0).get(&link.0)?.clone(), oneshot::channel());
        let asking = async {
            sender.send((read, reply)).await.ok()?;
            answer.await.ok()
        };
        timeout(READ_TIMEOUT, asking).await.ok()?
    }
}

/// The address from which each connected agent has registered, with the link that did so.
#[derive(Default)]
pub(crate) struct AgentIps(Mutex<BTreeMap<AgentId, (Link, IpAddr)>>);

impl AgentIps {
    pub(crate) fn get(&self, agent: &AgentId) -> Option<IpAddr> {
        lock(&self.0).get(agent).map(|(_, ip)| *ip)
    }

    /// Records an address until the result is dropped.
    fn record(&self, agent: &AgentId, link: Link, ip: IpAddr) -> RecordedIp<'_> {
        lock(&self.0).insert(agent.clone(), (link, ip.to_canonical()));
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
        if ips.get(&self.agent).is_some_and(|(link, _)| *link == self.link) {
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
    async fn next(&self, reads: &mut mpsc::Receiver<(Read, Reply)>) -> Option<(u64, Read)> {
        while lock(&self.replies).len() >= MAX_READS {
            self.answered.notified().await;
        }
        let ((read, reply), number) = (reads.recv().await?, random::u64());
        lock(&self.replies).insert(number, reply);
        Some((number, read))
    }

    fn answer(&self, number: u64, piece: Result<Piece, String>) {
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
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        let why = format!("this route is for agents that use the protocol {PROTOCOL}");
        return (headers, refuse(StatusCode::UPGRADE_REQUIRED, why)).into_response();
    }
    let Ok(permit) = front.links.clone().try_acquire_owned() else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "the master has too many agents");
    };
    let follows = request.uri().query() == Some(FOLLOWS_MASTERS);
    let stopping = visit.stopping();
    serve_upgraded(request, move |upgraded| async move {
        let ((reader, writer), mut session) = (halves(upgraded), front.open(true));
        let (link, pending, (sender, reads)) =
            (session.link, PendingReads::default(), mpsc::channel(1));
        let _registration = front.readers.register(link, sender);
        let ended = tokio::select! {
            ended = receive_frames(&front, link, caller.address(), reader, &pending) => ended,
            ended = send_frames(&mut session, writer, reads, &pending, front.masters.subscribe(), follows) => ended,
            () = stopping => Ok(()),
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
    mut reader: Reader,
    pending: &PendingReads,
) -> io::Result<()> {
    let mut recorded_ip = None;
    loop {
        match timeout(IDLE_TIMEOUT, reader.receive()).await?? {
            Up::Message(message) => {
                if let ToMaster::Register(agent) = &message {
                    recorded_ip.get_or_insert_with(|| front.agent_ips.record(&agent.id, link, ip));
                }
                front.send(Input::Agent(link, message)).await;
            }
            Up::Piece(number, piece) => pending.answer(number, piece),
        }
    }
}

async fn send_frames(
    session: &mut Session,
    mut writer: Writer,
    mut reads: mpsc::Receiver<(Read, Reply)>,
    pending: &PendingReads,
    mut masters: watch::Receiver<Vec<String>>,
    follows: bool,
) -> io::Result<()> {
    masters.mark_changed();
    loop {
        let message = tokio::select! {
            output = session.next() => match output {
                Some(Output::Agent(message)) => Down::Message(message),
                _ => return Ok(()),
            },
            Some((number, read)) = pending.next(&mut reads) => Down::Read(number, read),
            Ok(()) = masters.changed(), if follows => Down::Masters(masters.borrow().clone()),
        };
        if !writer.push(&message) || !session.has_more() {
            writer.flush().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use synod_tasks_core::ContainerId;

    use super::*;

    #[test]
    fn a_read_that_waits_for_room_goes_as_soon_as_another_is_answered() {
        let (pending, (sender, mut reads)) =
            (PendingReads::default(), mpsc::channel(MAX_READS + 1));
        let read = Read { container: ContainerId(1), is_stderr: false, offset: 0 };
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
