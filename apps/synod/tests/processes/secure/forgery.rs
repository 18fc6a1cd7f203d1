//! Sessions, files and chunks have numbers that are easily guessed. A user who names those of another gets nothing.

use bytes::BytesMut;
use synod_client::wire::{FromServer, HELLO};
use synod_fs_client::wire::Request;
use synod_fs_client::{Client, Error, Layout, NodeId, Path};
use synod_fs_namespace::{Answer, Query};
use synod_kv_core::message::{Command, Op, Rejected, Response, SessionId};
use synod_kv_core::wire::{Outcome, write_command};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{MINUTE, Secure};
use crate::cluster::until;
use crate::fs::storage::StorageNode;

/// Sends a raw command as this user, and returns the store's response.
async fn command(secure: &Secure, user: &str, command: &Command) -> Response {
    let mut stream = secure.user(user).connect(&secure.0.clients[0]).await.unwrap();
    let (mut output, mut input) = (Vec::new(), BytesMut::new());
    HELLO.write_frame(&mut output);
    write_command(1, command, &mut output);
    stream.write_all(&output).await.unwrap();
    loop {
        match FromServer::read(&mut input).unwrap() {
            Some(FromServer::Reply(reply)) => match reply.outcome {
                Outcome::Written(response) => return response,
                other => panic!("{other:?}"),
            },
            Some(_) => {}
            None => assert!(stream.read_buf(&mut input).await.unwrap() > 0),
        }
    }
}

async fn sessions_are_apart(secure: &Secure) {
    let open = Command::Open { lease_ms: 600_000 };
    let Response::Opened { session: anns, .. } = command(secure, "ann", &open).await else {
        panic!()
    };
    // Root sees the store's own numbers, and Ann's is just before.
    let Response::Opened { session: roots, .. } = command(secure, "root", &open).await else {
        panic!()
    };
    let put = |session, key: &'static str| Command::Write {
        session,
        number: 1,
        answered_below: 1,
        op: Op::Put { key: key.into(), value: "v".into() },
    };
    for guess in (roots.0.saturating_sub(8)..=roots.0).map(SessionId).chain([anns]) {
        assert_eq!(
            command(secure, "bo", &put(guess, "bo/k")).await,
            Response::Rejected(Rejected::NoSession)
        );
        command(secure, "bo", &Command::Close { session: guess }).await;
    }
    assert!(matches!(command(secure, "ann", &put(anns, "ann/k")).await, Response::Written(_)));
    assert_eq!(secure.done("kv get ann/k"), "v\n");
}

/// Makes a file called `name` for each of two users. Returns the chunk server of the first.
async fn files_are_apart(secure: &Secure, name: &str) -> NodeId {
    let client = async |user| {
        secure.user(user).scope(async { Client::new(&secure.0.https, Default::default()) }).await
    };
    let (ann, bo) = (client("ann").await, client("bo").await);
    let [secret, own] =
        ["ann", "bo"].map(|user| format!("/{user}/{name}").parse::<Path>().unwrap());
    let mut chunks = Vec::new();
    for (client, path) in [(&ann, &secret), (&bo, &own)] {
        let layout = Layout { copies: 1, ..Layout::default() };
        let file = until("it is made", async || client.create(path, layout).await.ok()).await;
        file.write(0, "contents").await.unwrap();
        chunks.push(client.open(path).await.unwrap().chunks(0..1).await.unwrap().remove(0).1);
    }
    let within_own = |request: &Request| Request::Within(own.clone(), synod_codec::to_vec(request));
    let chunks_of_secret = Request::Query(Query::Chunks(ann.status(&secret).await.unwrap().id, 0));
    for request in [
        within_own(&chunks_of_secret),
        chunks_of_secret,
        Request::Query(Query::Holdings(chunks[0].holders[0], chunks[0].handle)),
    ] {
        let answer =
            bo.links().master::<Result<Answer, synod_fs_client::Refusal>>(&request, MINUTE).await;
        assert!(matches!(answer, Err(Error::Denied(_))), "{answer:?}");
    }
    assert!(bo.links().read(&chunks[0], 0..8).await.is_err());
    for (chunk, is_read) in chunks.iter().zip([false, true]) {
        let mut connection = bo.links().connect(chunk.holders[0]).await.unwrap();
        let read = within_own(&Request::Read(chunk.handle, chunk.stamp, 0..8));
        // The first byte of the reply distinguishes `Ok` from `Err`. A fault takes one more byte,
        // so it decodes as a `u8`.
        let reply = connection.call::<Result<u64, u8>>(&read).await.unwrap();
        assert_eq!(reply.is_ok(), is_read);
    }
    chunks[0].holders[0]
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_user_gets_nothing_by_the_numbers_of_another() {
    let mut secure = Secure::start(1, r#""kv", "fs""#).await;
    for user in ["ann", "bo"] {
        secure.done(&format!("roles grant {user} read,write kv {user}/"));
        secure.done(&format!("roles grant {user} read,write fs /{user}"));
        secure.done(&format!("users add {user} --role {user}"));
    }
    sessions_are_apart(&secure).await;
    assert_eq!(files_are_apart(&secure, "on-a-member").await, NodeId(1));

    // A storage node has no users, and asks a member about each request.
    let mut command = StorageNode::command(&secure.0, "a", &["disk"]);
    command.envs([("SYNOD_CA", "certs/ca.pem"), ("SYNOD_CERT", "certs/any.pem")]);
    let _storage = StorageNode::spawn(command);
    until("the disk is up", async || secure.done("fs disks").contains(" up ").then_some(())).await;
    secure.0.kill(1);
    std::fs::write(secure.0.path("node1/fs.toml"), "capacity_bytes = 0\n").unwrap();
    secure.0.run(1);
    let is_drained = async || secure.synod("fs df").out.contains("draining").then_some(());
    until("the member takes no chunks", is_drained).await;
    assert_ne!(files_are_apart(&secure, "on-a-disk").await, NodeId(1));

    secure.done("certs revoke bo");
    let is_named =
        async || secure.synod("doctor").out.contains("revocation list of disk").then_some(());
    until("doctor names the disk that was not given the list", is_named).await;
}
