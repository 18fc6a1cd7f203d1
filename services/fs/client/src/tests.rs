//! Tests of the client against a mock node, which is both master and chunk server.

use std::io;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use synod_engine::SmallMap;
use synod_fs_namespace::{Answer, Query};
use synod_io::sync::lock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::wire::connection::frame_with;
use crate::wire::{Connection, Declined, HELLO, PROTOCOL, Request, Welcome};
use crate::{Client, File, InodeId, Layout, NodeId, Options, Path, Refusal, Server};

mod packing;
mod reads;

const NODE: NodeId = NodeId(1);
const CHUNK_BYTES: u32 = 1 << 16;

/// Sends the bytes that `answer` returns for each request. After `None`, it closes the connection.
pub(crate) async fn serve(
    mut stream: TcpStream,
    answer: impl Fn(Request) -> Option<Vec<u8>>,
) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    let status = "HTTP/1.1 101 Switching Protocols";
    let head = format!("{status}\r\nconnection: upgrade\r\nupgrade: {PROTOCOL}\r\n");
    let head = format!("{head}synod-hello: {HELLO}\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;

    let welcome = Welcome { cluster: 1, node: NODE, leader: None };
    let mut next = Some(frame_with(|out| synod_net::named::encode(&welcome, out)));
    while let Some(bytes) = next {
        stream.write_all(&bytes).await?;
        let mut body = vec![0; stream.read_u32_le().await? as usize];
        let _checksum = stream.read_u64_le().await?;
        stream.read_exact(&mut body).await?;
        next = answer(synod_codec::decode::<Request>(&body).unwrap());
    }
    Ok(())
}

/// The reply of a master to a successful query or command.
pub(crate) fn reply(answer: impl Serialize) -> Vec<u8> {
    Connection::frame(&Ok::<_, Declined>(Ok::<_, Refusal>(answer)))
}

/// Starts a mock node with this state. Returns a client's file of `length` bytes, and the state.
async fn start<S: Send + 'static>(
    state: S,
    answer: fn(&mut S, Request) -> Vec<u8>,
    length: u64,
) -> (File, Arc<Mutex<S>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let client = Client::new([address.clone()], Options::default());
    let server =
        Server { address, rack: String::new(), is_up: true, is_full: false, is_alone: true };

    let state = Arc::new(Mutex::new(state));
    let shared = state.clone();
    let handle = move |request: Request| match request {
        Request::StaleQuery(_) => Some(Connection::frame(&Err::<(), _>(Declined::Unknown))),
        Request::Query(Query::Servers) => {
            Some(reply(Answer::Servers(SmallMap::from([(NODE, server.clone())]))))
        }
        request => Some(answer(&mut lock(&shared), request)),
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, handle.clone()));
        }
    });

    let layout = Layout { copies: 1, chunk_bytes: CHUNK_BYTES };
    (File::new(client, &Path::root(), InodeId(2), layout, length), state)
}
