//! WebHDFS, request by request. `clients.py` and `hadoop.py` in `tests/fs` run real clients of HDFS.

mod operations;

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;
use synod_fs_client::working::UPLOAD_PREFIX;
use synod_fs_client::{Change, Client};

use super::{ALL, path, read, start};
use crate::cluster::{Cluster, until};
use crate::serving::counter_of;

/// The status and the body, after a redirect if there is one.
fn follow(method: &str, url: &str, body: &str) -> (u16, String) {
    let (host, rest) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let sent = if rest.contains("data=true") { body } else { "" };
    let (mut stream, mut page) = (TcpStream::connect(host).unwrap(), String::new());
    write!(
        stream,
        "{method} /{rest} HTTP/1.0\r\nhost: {host}\r\ncontent-length: {}\r\n\r\n{sent}",
        sent.len()
    )
    .unwrap();
    stream.read_to_string(&mut page).unwrap();
    let (head, answer) = page.split_once("\r\n\r\n").unwrap();
    match head[9..12].parse().unwrap() {
        307 => {
            assert!(head.is_ascii(), "Java reads headers as Latin-1: {head}");
            follow(method, head.lines().find_map(|it| it.strip_prefix("location: ")).unwrap(), body)
        }
        status => (status, answer.into()),
    }
}

pub(crate) fn call(cluster: &Cluster, method: &str, rest: &str, body: &str) -> (u16, String) {
    follow(method, &format!("http://{}/webhdfs/v1{rest}", cluster.https[0]), body)
}

pub(crate) fn json(cluster: &Cluster, method: &str, rest: &str) -> (u16, Value) {
    let (status, body) = call(cluster, method, rest, "");
    (status, serde_json::from_str(&body).unwrap())
}

/// Sends each method, target and body, and expects the status and a part of the answer.
fn check(cluster: &Cluster, rows: &[(&str, &str, &str, u16, &str)]) {
    for (method, rest, body, status, expected) in rows {
        let answer = call(cluster, method, rest, body);
        assert!(answer.0 == *status && answer.1.contains(expected), "{method} {rest}: {answer:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn operations_and_their_failures_look_as_in_hdfs() {
    let (cluster, client) = start(3, "").await;
    let blocks = "x".repeat(300_000);
    let rows = [
        ("PUT", "/d/f?op=CREATE&user.name=ann&unknown=1", "hello", 201, ""),
        ("PUT", "/d/f?op=CREATE", "", 403, "FileAlreadyExistsException"),
        ("PUT", "/d/f/g?op=MKDIRS", "", 403, "ParentNotDirectoryException"),
        ("PUT", "/d?op=CREATESNAPSHOT&snapshotname=s", "", 403, "not a snapshottable"),
        ("PUT", "/d?op=ALLOWSNAPSHOT", "", 200, ""),
        ("PUT", "/d?op=CREATESNAPSHOT&snapshotname=s", "", 200, "/d/.snapshot/s"),
        ("POST", "/d/f?op=APPEND", ", world", 200, ""),
        ("GET", "/d/f?op=open&offset=4&length=4", "", 200, "o, w"),
        ("GET", "/d/f?op=OPEN&offset=13", "", 403, "out of the range"),
        ("GET", "/d/f?op=OPEN&offset=-1", "", 400, "IllegalArgumentException"),
        ("GET", "/d/f?op=OPEN&noredirect=true", "", 200, "\"Location\""),
        ("GET", "/d/.snapshot/s/f?op=GETFILESTATUS", "", 200, "\"length\":5,"),
        ("GET", "/d?op=LISTSTATUS_BATCH", "", 200, "\"owner\":\"ann\""),
        ("GET", "/d?op=OPEN", "", 404, "not a file"),
        ("GET", "/x?op=LISTSTATUS", "", 404, "FileNotFoundException"),
        ("GET", "/d/%2e%2e?op=LISTSTATUS", "", 400, "IllegalArgumentException"),
        ("GET", "/d?op=DELETE", "", 400, "UnsupportedOperationException"),
        ("DELETE", "/d?op=DELETESNAPSHOT&snapshotname=s", "", 200, ""),
        ("DELETE", "/d?op=DELETE", "", 403, "PathIsNotEmptyDirectoryException"),
        ("PUT", "/d?op=RENAME&destination=/d/e", "", 200, "false"),
        ("PUT", "/d/f?op=RENAME&destination=/1%25+a%2Bb%0A", "", 200, "true"),
        ("GET", "/1%25%20a+b%0A?op=OPEN", "", 200, "hello, world"),
        ("PUT", "/city=München?op=CREATE&user.name=jörg", "rows", 201, ""),
        ("GET", "/city=M%C3%BCnchen?op=GETFILESTATUS", "", 200, "jörg"),
        ("GET", "/city=München?op=OPEN&noredirect=true", "", 200, "M%C3%BCnchen"),
        ("GET", "/?op=GETSERVERDEFAULTS", "", 200, "\"trashInterval\":0"),
        ("PUT", "/d/.snapshot/f?op=CREATE", "", 400, "reserved"),
        ("PUT", "/e/.snapshot?op=MKDIRS", "", 400, "reserved"),
        ("PUT", "/blocks?op=CREATE&blocksize=65536&replication=1", &blocks, 201, ""),
    ];
    check(&cluster, &rows);
    assert_eq!(read(&client, "/1% a+b\n").await.unwrap(), b"hello, world");

    let chunks = client.open(&path("/blocks")).await.unwrap().chunks(ALL).await.unwrap();
    let (_, answer) = json(&cluster, "GET", "/blocks?op=GETFILEBLOCKLOCATIONS");
    let blocks = answer["BlockLocations"]["BlockLocation"].as_array().unwrap();
    assert_eq!(blocks.len(), 5);
    for (block, (offset, chunk)) in blocks.iter().zip(chunks) {
        let node = 1 + cluster.https.iter().position(|http| block["names"][0] == **http).unwrap();
        assert_eq!(block["offset"], offset);
        assert!(cluster.path(&format!("node{node}/chunks/{}.chunk", chunk.handle)).exists());
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_step_of_opening_a_small_file_asks_the_master_once() {
    let (cluster, _) = start(1, "").await;
    let reads_of = |work: &dyn Fn()| {
        let count = || counter_of(&cluster, 1, "synod_reads_total").unwrap();
        let before = count();
        work();
        count() - before
    };
    let of_metrics = (0..20).map(|_| reads_of(&|| {})).min().unwrap();

    let open = || assert_eq!(call(&cluster, "GET", "/f?op=OPEN&offset=1&length=3", "").1, "ell");
    let is_within = async || {
        // A new file is still in the master's log.
        assert_eq!(call(&cluster, "PUT", "/f?op=CREATE&overwrite=true", "hello").0, 201);
        (reads_of(&open) <= of_metrics + 2).then_some(())
    };
    until("no background work adds to the two reads", is_within).await;
}

/// Sends the first four of eight bytes, and waits until the draft exists.
async fn begin_upload(cluster: &Cluster, client: &Client, name: &str) -> TcpStream {
    let mut stream = TcpStream::connect(&cluster.https[0]).unwrap();
    let target = format!("/webhdfs/v1{name}?op=CREATE&overwrite=true&data=true");
    write!(stream, "PUT {target} HTTP/1.0\r\nhost: synod\r\ncontent-length: 8\r\n\r\nhalf")
        .unwrap();
    let has_draft = async || {
        let entries = client.list(&path(name).parent()).await.ok()?;
        entries.iter().any(|(name, _)| name.starts_with(UPLOAD_PREFIX)).then_some(())
    };
    until("the upload has begun", has_draft).await;
    stream
}

/// Sends the other four bytes, and returns the response.
fn finish_upload(mut stream: TcpStream) -> String {
    let mut page = String::new();
    stream.write_all(b"done").unwrap();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_second_writer_is_refused_and_the_first_goes_on() {
    let (cluster, client) = start(3, "").await;
    assert_eq!(call(&cluster, "PUT", "/other?op=CREATE", "other").0, 201);
    assert_eq!(call(&cluster, "PUT", "/f?op=CREATE", "old").0, 201);
    let stream = begin_upload(&cluster, &client, "/f").await;
    let _other_stream = begin_upload(&cluster, &client, "/d/new").await;
    for (method, rest) in [
        ("POST", "/f?op=APPEND&noredirect=true"),
        ("POST", "/f?op=APPEND&data=true"),
        ("PUT", "/f?op=CREATE&overwrite=true&noredirect=true"),
        ("PUT", "/f?op=CREATE&overwrite=true&data=true"),
        ("PUT", "/d/new?op=CREATE&noredirect=true"),
        ("PUT", "/d/new?op=CREATE&data=true"),
        ("POST", "/f?op=TRUNCATE&newlength=0"),
        ("POST", "/other?op=CONCAT&sources=/f"),
    ] {
        let answer = follow(method, &format!("http://{}/webhdfs/v1{rest}", cluster.https[1]), "");
        assert!(answer.0 == 403 && answer.1.contains("AlreadyBeingCreated"), "{rest}: {answer:?}");
    }
    let page = finish_upload(stream);
    assert!(page.contains(" 201 "), "{page}");
    // The locks are free once the answers have arrived.
    assert_eq!(call(&cluster, "POST", "/other?op=CONCAT&sources=/f", "").0, 200);
    assert_eq!(read(&client, "/other").await.unwrap(), b"otherhalfdone");

    let mut stream = TcpStream::connect(&cluster.https[1]).unwrap();
    let head = "HTTP/1.0\r\nhost: synod\r\ncontent-length: 8\r\n\r\n";
    write!(stream, "POST /webhdfs/v1/other?op=APPEND&data=true {head}half").unwrap();
    let answers = async |status| {
        (call(&cluster, "POST", "/other?op=APPEND&noredirect=true", "").0 == status).then_some(())
    };
    until("an APPEND holds the lock", async || answers(403).await).await;
    drop(stream);
    until("the broken APPEND has freed the lock", async || answers(200).await).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_upload_fails_if_its_directory_is_deleted_or_moved() {
    let (cluster, client) = start(1, "").await;
    let delete = || Change::Delete { recursive: true };
    for (changes, statuses) in [
        (vec![delete()], &[" 404 "][..]),
        // The write fails, or the opening of the draft if the purge comes before that.
        (vec![delete(), Change::Purge], &[" 403 ", " 404 "]),
        (vec![Change::Rename { to: path("/moved"), replace: false }], &[" 404 "]),
    ] {
        let stream = begin_upload(&cluster, &client, "/d/f").await;
        for change in changes {
            client.change(&path("/d"), change).await.unwrap();
        }
        let page = finish_upload(stream);
        assert!(statuses.iter().any(|status| page.contains(status)), "{page}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn readers_get_the_old_file_or_none_until_an_upload_is_whole() {
    let (mut cluster, client) = start(1, "").await;
    assert_eq!(call(&cluster, "PUT", "/old/f?op=CREATE&permission=640", "precious").0, 201);
    let begin_both = async |cluster: &Cluster| {
        let old = begin_upload(cluster, &client, "/old/f").await;
        [old, begin_upload(cluster, &client, "/new/f").await]
    };
    let unchanged = [
        ("GET", "/old/f?op=OPEN", "", 200, "precious"),
        ("GET", "/new/f?op=OPEN", "", 404, ""),
        ("GET", "/new?op=LISTSTATUS", "", 200, "[]"),
    ];

    // The client breaks off.
    let streams = begin_both(&cluster).await;
    check(&cluster, &unchanged);
    drop(streams);
    let is_clean = async || {
        let mut left = client.list(&path("/new")).await.ok()?;
        left.extend(client.list(&path("/old")).await.ok()?);
        let is_free = ["old", "new"].iter().all(|name| {
            let create = format!("/{name}/f?op=CREATE&overwrite=true&noredirect=true");
            call(&cluster, "PUT", &create, "").0 == 200
        });
        (left.len() == 1 && is_free).then_some(())
    };
    until("the drafts and the locks are gone", is_clean).await;
    check(&cluster, &unchanged);

    // The uploads end. The replacement is as closed as the old file.
    for stream in begin_both(&cluster).await {
        assert!(finish_upload(stream).contains(" 201 "));
    }
    let finished = [
        ("GET", "/old/f?op=OPEN", "", 200, "halfdone"),
        ("GET", "/old/f?op=GETFILESTATUS", "", 200, r#""permission":"640""#),
        ("GET", "/new/f?op=GETFILESTATUS", "", 200, r#""permission":"644""#),
        ("PUT", "/old/f?op=CREATE&overwrite=true&permission=666", "precious", 201, ""),
        ("GET", "/old/f?op=GETFILESTATUS", "", 200, r#""permission":"640""#),
        ("DELETE", "/new/f?op=DELETE", "", 200, "true"),
    ];
    check(&cluster, &finished);

    // The node dies.
    let _streams = begin_both(&cluster).await;
    cluster.kill(1);
    cluster.run(1);
    until("the node serves", async || read(&client, "/old/f").await.ok()).await;
    check(&cluster, &unchanged);
}
