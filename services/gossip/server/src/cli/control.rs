//! The control port of a member: TCP on loopback, one request for each connection, in lines of JSON.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::{KeyFile, Member, Mesh};
use serde::{Deserialize, Serialize};
use synod_cli::backlog::WARN_AFTER;
use synod_net::control::{Channel, Encoding, Protocol, check_user};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

pub(crate) const PROTOCOL: Protocol = Protocol {
    encoding: Encoding::JsonLines,
    // Room for a request with the largest fact, every byte escaped.
    max_bytes: 8192,
    timeout: Duration::from_secs(5),
};
const MAX_CONNECTIONS: usize = 256;

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Members,
    Watch,
    Publish {
        key: String,
        value: Option<String>,
    },
    Forget {
        name: String,
    },
    /// The line before the request, if the command has a key.
    Token([u8; 32]),
}

/// A line of the reply: any number of `Member` lines, then `Done` or `Refused`.
#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Member(Member),
    Done,
    Refused(String),
}

/// The tokens that prove knowledge of a key, that of the active key first. They do not reveal it.
pub(crate) fn tokens(key: &KeyFile) -> Vec<[u8; 32]> {
    key.derive("gossip control")
}

/// A closed group requires its key here too.
fn check_token(key: Option<&KeyFile>, token: Option<[u8; 32]>) -> io::Result<()> {
    // The comparison has no early exit, so its duration does not reveal the token.
    let is_same = |one: [u8; 32], other: [u8; 32]| {
        one.iter().zip(other).fold(0, |bits, (left, right)| bits | (left ^ right)) == 0
    };
    let fault = match (key, token) {
        (None, None) => return Ok(()),
        (Some(key), Some(token)) if tokens(key).into_iter().any(|own| is_same(own, token)) => {
            return Ok(());
        }
        (Some(_), Some(_)) => "the member uses another key",
        (Some(_), None) => "the member uses a key: give the same --key-file",
        (None, Some(_)) => "the member uses no key: leave out --key-file",
    };
    Err(io::Error::other(format!("{fault}; nothing was changed")))
}

pub(crate) async fn serve(
    listener: TcpListener,
    mesh: Mesh,
    key: Option<KeyFile>,
    stall_timeout: Option<Duration>,
) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let (stream, _) = synod_net::accept(&listener).await;
        let (mesh, permit) = (mesh.clone(), Arc::clone(&connections).try_acquire_owned());
        let key = key.clone();
        tokio::spawn(async move {
            let mut channel = Channel::new(stream, PROTOCOL);
            let answered = match &permit {
                Ok(_) => answer(&mut channel, &mesh, key.as_ref(), stall_timeout).await,
                Err(_) => Err(io::Error::other(format!(
                    "{MAX_CONNECTIONS} commands are connected already; try again"
                ))),
            };
            let last =
                answered.map_or_else(|error| Reply::Refused(error.to_string()), |()| Reply::Done);
            // The client may have gone, or may not be reading.
            channel.send(&last).await.ok();
        });
    }
}

async fn answer(
    channel: &mut Channel<TcpStream>,
    mesh: &Mesh,
    key: Option<&KeyFile>,
    stall_timeout: Option<Duration>,
) -> io::Result<()> {
    // Other users of the machine are refused even if they have the group's key.
    let admitted = check_user(channel.stream_mut(), "the member");
    let (token, request) = match channel.receive_due().await? {
        Request::Token(token) => (Some(token), channel.receive_due().await?),
        request => (None, request),
    };
    admitted.map_err(|refusal| io::Error::other(format!("{refusal}; nothing was changed")))?;
    check_token(key, token)?;

    match request {
        Request::Token(_) => Err(io::Error::other("a request was expected after the token")),
        Request::Forget { name } => mesh.forget(name).await.map_err(io::Error::other),
        Request::Publish { key, value: Some(value) } => {
            mesh.set(key, value).await.map_err(io::Error::other)
        }
        Request::Publish { key, value: None } => {
            // The reply is the local member as it was, which shows whether it had the fact.
            let mut members = mesh.members().await.map_err(io::Error::other)?.into_iter();
            let own =
                members.find(|member| member.address == mesh.address() && member.health.is_live());
            mesh.unset(key).await.map_err(io::Error::other)?;
            let Some(own) = own else { return Ok(()) };
            channel.send(&Reply::Member(own)).await
        }
        Request::Members => {
            for member in mesh.members().await.map_err(io::Error::other)? {
                send(channel.stream_mut(), member, stall_timeout).await?;
            }
            Ok(())
        }
        Request::Watch => {
            let mut watch = mesh.watch_complete().await.map_err(io::Error::other)?;
            loop {
                let member = tokio::select! {
                    member = watch.next() => member.map_err(io::Error::other)?,
                    () = channel.closed() => return Ok(()),
                };
                send(channel.stream_mut(), member, stall_timeout).await?;
            }
        }
    }
}

/// Sends a member to a command. Names a command that takes nothing, and fails after `stall_timeout`.
async fn send(
    writer: &mut TcpStream,
    member: Member,
    stall_timeout: Option<Duration>,
) -> io::Result<()> {
    let line = PROTOCOL.encode(&Reply::Member(member));
    let mut rest = &line[..];
    let mut stalled = Duration::ZERO;
    while !rest.is_empty() {
        let wait = stall_timeout.map_or(WARN_AFTER, |limit| (limit - stalled).min(WARN_AFTER));
        if let Ok(written) = tokio::time::timeout(wait, writer.write(rest)).await {
            rest = &rest[written?..];
            stalled = Duration::ZERO;
            continue;
        }

        stalled += wait;
        let reader = writer.peer_addr()?;
        if Some(stalled) == stall_timeout {
            let what = format!("took nothing for {stalled:?}, and was dropped (--stall-timeout)");
            tracing::warn!("the command at {reader} {what}");
            return Err(io::Error::other(format!("this command {what}")));
        }
        if stalled == WARN_AFTER {
            tracing::warn!("the command at {reader} has taken nothing for {stalled:?}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_command_that_takes_nothing_is_dropped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _unread = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        let facts = json!({ "long": "x".repeat(100_000) });
        let fields = json!({ "name": "a", "address": "127.0.0.1:1", "health": "alive", "incarnation": 0, "facts": facts });
        let member: Member = serde_json::from_value(fields).unwrap();

        let timeout = Some(Duration::from_millis(50));
        let error = loop {
            if let Err(error) = send(&mut stream, member.clone(), timeout).await {
                break error;
            }
        };
        assert!(error.to_string().contains("took nothing for 50ms"), "{error}");
    }
}
