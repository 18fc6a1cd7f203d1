//! The links of agents, and the reading of logs through them.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use synod_node::refuse;
use synod_tasks::Link;
use synod_tasks::master::{Input, Output};
use synod_tasks_client::link::{
    Down, FOLLOWS_MASTERS, PROTOCOL, Piece, Read, Reader, Up, Writer, halves,
};
use synod_tasks_client::random;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::pump::{Front, Session, locked};
use crate::request::AtMaster;

pub(crate) const MAX_LINKS: usize = 20_000;
/// Idle timeout of a link. Agents ping every second, and the master closes the links of known
/// agents sooner.
const SILENCE: Duration = Duration::from_secs(60);
/// Maximum log reads in flight per agent. Further ones wait.
const MAX_READS: usize = 8;
const READ_PATIENCE: Duration = Duration::from_secs(4);

type Reply = oneshot::Sender<Result<Piece, String>>;

/// The queue of log reads for each link.
#[derive(Default)]
pub(crate) struct Readers(Mutex<HashMap<u64, mpsc::Sender<(Read, Reply)>>>);

impl Readers {
    /// `None` if the agent does not answer.
    pub(crate) async fn read(&self, link: Link, read: Read) -> Option<Result<Piece, String>> {
        let (sender, (reply, answer)) = (locked(&self.0).get(&link.0)?.clone(), oneshot::channel());
        let asking = async {
            sender.send((read, reply)).await.ok()?;
            answer.await.ok()
        };
        timeout(READ_PATIENCE, asking).await.ok()?
    }
}

/// The reads that one agent has not answered yet.
#[derive(Default)]
struct Owed {
    replies: Mutex<HashMap<u64, Reply>>,
    answered: Notify,
}

impl Owed {
    /// The next read, once there is room for it, and its number. Safe to cancel.
    async fn next(&self, reads: &mut mpsc::Receiver<(Read, Reply)>) -> Option<(u64, Read)> {
        while locked(&self.replies).len() >= MAX_READS {
            self.answered.notified().await;
        }
        let ((read, reply), number) = (reads.recv().await?, random());
        locked(&self.replies).insert(number, reply);
        Some((number, read))
    }

    fn answer(&self, number: u64, piece: Result<Piece, String>) {
        if let Some(reply) = locked(&self.replies).remove(&number) {
            // The requester may have timed out.
            reply.send(piece).ok();
            self.answered.notify_one();
        }
    }
}

pub(crate) async fn upgrade(AtMaster(front, visit): AtMaster, request: Request) -> Response {
    let headers = [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)];
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        let why = format!("this is for agents that speak {PROTOCOL}");
        return (headers, refuse(StatusCode::UPGRADE_REQUIRED, why)).into_response();
    }
    let Ok(permit) = front.links.clone().try_acquire_owned() else {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, "the master has too many agents");
    };
    let follows = request.uri().query() == Some(FOLLOWS_MASTERS);
    let (upgraded, stopping) = (hyper::upgrade::on(request), visit.stopping());
    tokio::spawn(async move {
        let Ok(upgraded) = upgraded.await else { return };
        let ((reader, writer), mut session) = (halves(upgraded), front.open(true));
        let (link, owed, (sender, reads)) = (session.link, Owed::default(), mpsc::channel(1));
        locked(&front.readers.0).insert(link.0, sender);
        let ended = tokio::select! {
            ended = listen(&front, link, reader, &owed) => ended,
            ended = speak(&mut session, writer, reads, &owed, (front.masters.subscribe(), follows)) => ended,
            () = stopping => Ok(()),
        };
        tracing::debug!(?ended, "the link of an agent has ended");
        locked(&front.readers.0).remove(&link.0);
        drop(permit);
    });
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

async fn listen(front: &Arc<Front>, link: Link, mut reader: Reader, owed: &Owed) -> io::Result<()> {
    loop {
        match timeout(SILENCE, reader.receive()).await?? {
            Up::Message(message) => front.send(Input::Agent(link, message)).await,
            Up::Piece(number, piece) => owed.answer(number, piece),
        }
    }
}

async fn speak(
    session: &mut Session,
    mut writer: Writer,
    mut reads: mpsc::Receiver<(Read, Reply)>,
    owed: &Owed,
    (mut masters, follows): (watch::Receiver<Vec<String>>, bool),
) -> io::Result<()> {
    masters.mark_changed();
    loop {
        let message = tokio::select! {
            output = session.next() => match output {
                Some(Output::Agent(message)) => Down::Message(message),
                _ => return Ok(()),
            },
            Some((number, read)) = owed.next(&mut reads) => Down::Read(number, read),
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
    use synod_tasks::ContainerId;

    use super::*;

    #[test]
    fn a_read_that_waits_for_room_goes_as_soon_as_another_is_answered() {
        let (owed, (sender, mut reads)) = (Owed::default(), mpsc::channel(MAX_READS + 1));
        let read = Read { container: ContainerId(1), is_stderr: false, offset: 0 };
        (0..=MAX_READS).for_each(|_| sender.try_send((read, oneshot::channel().0)).unwrap());
        let sent = (0..MAX_READS).map(|_| owed.next(&mut reads).now_or_never().flatten().unwrap());
        let sent: Vec<_> = sent.collect();

        let mut further = std::pin::pin!(owed.next(&mut reads));
        assert!(further.as_mut().now_or_never().is_none(), "there is no room");
        owed.answer(sent[0].0, Err("no such log".into()));
        assert!(further.now_or_never().flatten().is_some());
    }
}
