//! Storage nodes, job workers and agents without TLS, and the callers and masters that they refuse.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::fchown;
use std::process::Command;

use synod_fs_client::wire::{Action, Authorization, Inquiry, PROTOCOL, Presented, ROUTE, Request};
use synod_fs_client::{Client, Options};
use synod_io::process::KillOnDrop;
use synod_tls::{Relation, Source};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::cluster::{Cluster, TIMEOUT, run, until, words};
use crate::fs::healthy;
use crate::fs::storage::StorageNode;

const OTHER_USER: u32 = 65_533;
const OPEN: &str = "services = ['kv', 'fs', 'jobs', 'tasks']\ninsecure = true";

/// The settings of an `insecure` node whose files S3's keys guard.
fn guarded() -> String {
    let head = "services = ['kv', 'fs', 'jobs', 's3']\ninsecure = true";
    format!("{head}\ntrusted_hosts = ['192.0.2.9']\ns3.listen = '127.0.0.1:0'\n{}", crate::s3::KEYS)
}

pub(crate) fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        synod_skip::skipped("needs root");
    }
    is_root
}

/// Starts a process, and returns it with the first line of its log that has `text`.
async fn start_until(cluster: &Cluster, mut command: Command, text: &str) -> (KillOnDrop, String) {
    let log = cluster.path("process.log");
    let child = KillOnDrop(command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    let find = async || {
        let log = fs::read_to_string(&log).unwrap();
        log.split_inclusive('\n')
            .find(|line| line.contains(text) && line.ends_with('\n'))
            .map(Into::into)
    };
    (child, until(text, find).await)
}

/// The status with which a chunk server answers a request for its protocol.
async fn connect_status(address: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let upgrade = format!("connection: upgrade\r\nupgrade: {PROTOCOL}\r\n");
    let request = format!("GET {ROUTE} HTTP/1.1\r\nhost: 127.0.0.1\r\n{upgrade}{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.unwrap();
    String::from_utf8_lossy(&start["HTTP/1.1 ".len()..]).into()
}

#[test]
#[ignore = "ci: starts real processes"]
fn addresses_beyond_loopback_are_refused_before_anything_is_written() {
    let cluster = Cluster::make(1, "");
    let everywhere = cluster.https[0].replace("127.0.0.1", "0.0.0.0");
    fs::create_dir(cluster.path("dir")).unwrap();
    for line in [
        "fs serve --disk dir --listen 0.0.0.0:0",
        &format!("fs serve --disk dir --cluster {everywhere} --check"),
        &format!("tasks agent --dir dir --cluster {everywhere}"),
        "job worker --dir dir --host 0.0.0.0",
        // A worker listens on all addresses if its host is not one of this machine.
        "job worker --dir dir --host 192.0.2.1",
    ] {
        let ran = run(cluster.command(&words(line)).env_remove("SYNOD_INSECURE"));
        assert!(ran.code == Some(2) && ran.err.contains("--insecure"), "{line}: {ran:?}");
        assert!(fs::read_dir(cluster.path("dir")).unwrap().next().is_none(), "{line}");
    }
    let ran = cluster.synod(&words("fs serve --disk dir --listen 0.0.0.0:0 --check --insecure"));
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stranger_gets_chunks_only_if_all_are_insecure_and_no_key_guards_them() {
    for (settings, is_disk_insecure, expected) in [
        (OPEN, true, ["101", "101"]),
        (OPEN, false, ["101", "403"]),
        ("services = ['kv', 'fs']", true, ["403", "403"]),
        (&guarded(), true, ["403", "403"]),
    ] {
        let cluster = Cluster::start_with(1, settings).await;
        let mut command = StorageNode::command(&cluster, "a", &["disk"]);
        command.args(is_disk_insecure.then_some("--insecure"));
        let _disk = StorageNode::spawn(command);
        let client = Client::new(&cluster.https, Options::default());
        healthy(&client, 2).await;

        // The member comes first.
        for (server, expected) in client.servers().await.unwrap().values().zip(expected) {
            let is_served =
                async || (connect_status(&server.address, "").await == "101").then_some(());
            until("the owner is served", is_served).await;
            let status = connect_status(&server.address, "x-forwarded-for: 192.0.2.1\r\n").await;
            assert_eq!(status, expected, "{settings}: {server:?}");
        }
        let put = cluster.synod_with_long_timeout(&words("fs put cluster.toml /file --copies 2"));
        assert_eq!(put.code, Some(0), "{put:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_knows_the_callers_of_a_storage_node_by_their_machines() {
    let cluster = Cluster::start_with(1, &guarded()).await;
    let client = Client::new(&cluster.https, Options::default());
    for (source, relation, is_served) in [
        (Source::User(OTHER_USER), Relation::Owner, true),
        (Source::User(OTHER_USER), Relation::Stranger, false),
        (Source::Host([192, 0, 2, 9].into()), Relation::Stranger, true),
        (Source::Host([192, 0, 2, 1].into()), Relation::Stranger, false),
    ] {
        let caller = Presented::anonymous(source, relation);
        let inquiry = Inquiry { caller, revoked: 0, action: Action::Connect };
        match client.links().master(&Request::Authorize(inquiry.into()), TIMEOUT).await.unwrap() {
            Authorization::Denied(why) => {
                assert!(!is_served && why.contains("trusted_hosts"), "{why}");
            }
            verdict => assert!(is_served && verdict == Authorization::Unrestricted, "{source}"),
        }
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn another_user_gets_map_output_only_if_it_may_read_the_files() {
    if !is_root() {
        return;
    }
    let is_served = async |worker: SocketAddr, uid| {
        let socket = TcpSocket::new_v4().unwrap();
        fchown(&socket, Some(uid), None).unwrap();
        let mut stream = socket.connect(worker).await.unwrap();
        // A request for the first segment of a job that does not exist, after its length.
        stream.write_all(&[6, 0, 0, 0, 0, 0, 0]).await.is_ok() && stream.read_u64().await.is_ok()
    };

    for (settings, flags, expected) in [
        (OPEN, "", false),
        (OPEN, " --insecure", true),
        (&guarded(), " --insecure", false),
        (&guarded(), &format!(" --local-users {OTHER_USER}"), true),
    ] {
        let cluster = Cluster::start_with(1, settings).await;
        let command = cluster.command(&words(&format!("job worker --dir worker{flags}")));
        let (_worker, line) = start_until(&cluster, command, "serves map output").await;
        let worker = line.split_whitespace().last().unwrap().parse().unwrap();
        assert!(is_served(worker, 0).await);
        assert_eq!(is_served(worker, OTHER_USER).await, expected, "{settings}{flags}");
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn agents_and_job_workers_take_no_orders_from_another_user() {
    if !is_root() {
        return;
    }
    let cluster = Cluster::start_with(1, OPEN).await;

    // The relay looks like a master that runs as the other user.
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = relay.local_addr().unwrap();
    let node: SocketAddr = cluster.https[0].parse().unwrap();
    tokio::spawn(synod_net::serve(relay, 64, move |mut caller| async move {
        fchown(&caller, Some(OTHER_USER), None)?;
        copy_bidirectional(&mut caller, &mut TcpStream::connect(node).await?).await
    }));

    let refusal = format!("the server is the local user {OTHER_USER}");
    for line in ["tasks agent --dir agent", "job worker --dir worker"] {
        let command = cluster.command(&words(&format!("{line} --cluster {address}")));
        start_until(&cluster, command, &refusal).await;
    }

    // The setting must reach the agent's inner process.
    let line = format!("tasks agent --dir named --cluster {address} --local-users {OTHER_USER}");
    let _agent = start_until(&cluster, cluster.command(&words(&line)), "the agent runs").await;
    let is_admitted = async || cluster.path("named/agent/founding").exists().then_some(());
    until("the agent has registered", is_admitted).await;
}
