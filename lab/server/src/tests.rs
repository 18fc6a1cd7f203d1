//! The server, reached through a socket.

mod teaching;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::Server;
use crate::sessions::MAX_SESSIONS;

/// Starts a server that runs until the tests end.
fn start() -> SocketAddr {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let server = runtime.block_on(Server::bind(0)).unwrap();
    let address = server.address;
    assert!(address.ip().is_loopback());
    assert_eq!(
        server.url("open raft; drop n1->*"),
        format!("http://{address}/#open+raft%3B+drop+n1-%3E%2A")
    );
    let files = |path: &str| crate::file(path).map(Into::into);
    std::thread::spawn(move || runtime.block_on(server.serve(synod_lab_systems::all(), files)));
    address
}

/// Returns the status and the body of the response.
fn request(address: SocketAddr, line: &str, headers: &str, body: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(address).unwrap();
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\nConnection: close");
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

#[test]
fn only_the_embedded_files_are_served_and_only_to_the_own_page() {
    let address = start();
    let own = format!("Host: {address}");
    let status = |line, headers: &str| request(address, line, headers, "").0;
    assert_eq!(status("GET /", &own), 200);
    assert_eq!(status("GET /", "Host: localhost:1"), 200);
    assert_eq!(status("GET /", &format!("{own}\r\nX-Forwarded-For: 192.0.2.1")), 403);
    for line in ["GET /../Cargo.toml", "GET /Cargo.toml", "GET /web/index.html"] {
        assert_eq!(status(line, &own), 404, "{line}");
    }
    let api = "POST /api/lab?session=a";
    assert_eq!(status(api, &format!("{own}\r\nOrigin: http://{address}")), 200);
    for origin in ["http://example.org", "null", "http://127.0.0.1:1"] {
        assert_eq!(status(api, &format!("{own}\r\nOrigin: {origin}")), 403, "{origin}");
    }
    for host in ["example.org", "localhost.example.org:80", "127.0.0.1:x"] {
        assert_eq!(status("GET /", &format!("Host: {host}")), 403, "{host}");
    }
    assert_eq!(status("POST /api/lab?session=a-b", &own), 400);
}

#[test]
fn sessions_are_separate_and_the_oldest_is_evicted() {
    let address = start();
    let execute = |session: usize, commands| {
        let line = format!("POST /api/lab?session={session}");
        let (_, body) = request(address, &line, &format!("Host: {address}"), commands);
        serde_json::from_str::<Value>(&body).unwrap()
    };
    assert_eq!(execute(0, "open raft; step 3")["step"], 3);
    assert_eq!(execute(1, "open zab nodes=1")["system"], "zab");
    assert_eq!(execute(0, "step")["step"], 4);
    (2..=MAX_SESSIONS).for_each(|session| drop(execute(session, "state")));
    assert_eq!(execute(0, "state")["step"], 4);
    assert_eq!(execute(1, "state")["error"]["kind"], "closed");
}
