//! The control port of a member: TCP on loopback, one request for each connection, in lines of JSON.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_gossip_server::{KeyFile, Member, Mesh};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Timeout on either side for an expected line.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Room for the largest fact with every byte escaped.
const MAX_REQUEST_BYTES: u64 = 8192;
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

pub(crate) fn line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("requests and replies have only text as keys");
    line.push(b'\n');
    line
}

/// The tokens that prove knowledge of a key, that of the active key first. They do not reveal it.
pub(crate) fn tokens(key: &KeyFile) -> Vec<[u8; 32]> {
    key.derive("gossip control")
}

/// Every local user can reach the port, so a closed group requires its key here too.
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

pub(crate) async fn serve(listener: TcpListener, mesh: Mesh, key: Option<KeyFile>) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let (mut stream, _) = synod_net::accept(&listener).await;
        let (mesh, permit) = (mesh.clone(), Arc::clone(&connections).try_acquire_owned());
        let key = key.clone();
        tokio::spawn(async move {
            let answered = match &permit {
                Ok(_) => answer(&mut stream, &mesh, key.as_ref()).await,
                Err(_) => Err(io::Error::other(format!(
                    "{MAX_CONNECTIONS} commands are connected already; try again"
                ))),
            };
            let last =
                answered.map_or_else(|error| Reply::Refused(error.to_string()), |()| Reply::Done);
            // The client may have gone.
            stream.write_all(&line(&last)).await.ok();
        });
    }
}

async fn read_request(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Request> {
    let mut line = String::new();
    tokio::time::timeout(TIMEOUT, reader.read_line(&mut line)).await??;
    Ok(serde_json::from_str(&line)?)
}

async fn answer(stream: &mut TcpStream, mesh: &Mesh, key: Option<&KeyFile>) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader.take(MAX_REQUEST_BYTES));
    let (token, request) = match read_request(&mut reader).await? {
        Request::Token(token) => (Some(token), read_request(&mut reader).await?),
        request => (None, request),
    };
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
            writer.write_all(&line(&Reply::Member(own))).await
        }
        Request::Members => {
            for member in mesh.members().await.map_err(io::Error::other)? {
                writer.write_all(&line(&Reply::Member(member))).await?;
            }
            Ok(())
        }
        Request::Watch => {
            let mut watch = mesh.watch().await.map_err(io::Error::other)?;
            loop {
                let member = tokio::select! {
                    member = watch.next() => member.map_err(io::Error::other)?,
                    _ = reader.read_u8() => return Ok(()),
                };
                writer.write_all(&line(&Reply::Member(member))).await?;
            }
        }
    }
}
