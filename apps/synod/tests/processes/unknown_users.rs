//! Callers whose user the kernel cannot name: those outside a user namespace, and browsers with a link.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::fchown;
use std::process::{Command, Stdio};

use synod_io::process::KillOnDrop;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use crate::cluster::{Cluster, run, synod_of};
use crate::workers::is_root;

const OTHER_USER: u32 = 65_533;

/// Sends a request from a socket of another user, and returns the whole response.
async fn send_as_other_user(address: &str, line: &str, headers: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    fchown(&socket, Some(OTHER_USER), None).unwrap();
    let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
    let request = format!("{line} HTTP/1.0\r\nhost: {address}\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn the_uid_of_unmapped_users_identifies_nobody() {
    if !is_root() {
        return;
    }
    let cluster = Cluster::make(1, "");
    let in_namespace = |uid: u32, words: &str| -> Command {
        let mut command = synod_of("unshare".as_ref(), &cluster.path(""));
        command.arg(format!("--map-user={uid}")).arg(env!("CARGO_BIN_EXE_synod"));
        command.args(words.split(' '));
        command
    };

    let mut lab = in_namespace(65_534, "lab --no-open --port 0");
    let mut lab = KillOnDrop(lab.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let url = BufReader::new(lab.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let response = send_as_other_user(address, "GET /", "").await;
    assert!(response.contains(" 403 ") && response.contains("does not map"), "{response}");

    for (uid, local_users) in [(65_534, ""), (1_000, "65534")] {
        let mut node = in_namespace(uid, "node --check --config node1.toml");
        let ran = run(node.env("SYNOD_LOCAL_USERS", local_users));
        let names_uid = [&ran.out, &ran.err].iter().any(|text| text.contains("uid 65534, which"));
        assert!(ran.code != Some(0) && names_uid, "{ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn only_the_owner_gets_a_link_and_only_its_path_with_its_cookie_admits() {
    if !is_root() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let send = async |line: &str, headers: &str| {
        send_as_other_user(&cluster.https[0], line, headers).await
    };

    // Only a terminal gets the link.
    let mut terminal = synod_of("script".as_ref(), &cluster.path(""));
    terminal.env("SHELL", "/bin/sh").env("PROGRAM", env!("CARGO_BIN_EXE_synod"));
    terminal.args(["-qec", r#""$PROGRAM" ui --cluster cluster.toml --no-open"#, "/dev/null"]);
    let printed = run(&mut terminal).out;
    let token = printed.split_once("?token=").unwrap().1.split_whitespace().next().unwrap();

    let redirect = send(&format!("GET /status?token={token}"), "").await;
    let header = |name| redirect.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let page = format!("GET {}", header("location: "));
    let cookie = format!("cookie: {}\r\n", header("set-cookie: ").split(';').next().unwrap());
    for (line, headers, status) in [
        (&*page, &*cookie, "200"),
        (&page, "", "403"),
        (&page, &format!("{cookie}sec-fetch-site: same-site\r\norigin: null\r\n"), "403"),
        ("GET /status", &cookie, "403"),
        ("GET /status?token=0", "", "403"),
        ("POST /console/token", "", "403"),
    ] {
        let response = send(line, headers).await;
        assert_eq!(&response[9..12], status, "{line} {headers}: {response}");
    }
    assert!(!cluster.log(1).contains(token));
}
