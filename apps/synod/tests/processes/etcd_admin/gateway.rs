//! The JSON gateway and the health routes, over HTTP/1.

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Members, auth};
use crate::cluster::TIMEOUT;

/// Sends a request with these further header lines. Returns the status, and the unread body.
async fn send(
    port: u16,
    request: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, BufReader<TcpStream>)> {
    let mut stream = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await.ok()?);
    let length = body.len();
    let text = format!(
        "{request} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).await.ok()?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|count| *count > 0)?;
    }
    Some((head.split(' ').nth(1)?.parse().ok()?, stream))
}

pub(super) async fn get(port: u16, path: &str) -> Option<(u16, String)> {
    get_with(port, path, "").await
}

/// Like [`get`], for a caller behind a proxy.
pub(super) async fn get_as_stranger(port: u16, path: &str) -> Option<(u16, String)> {
    get_with(port, path, "x-forwarded-for: 192.0.2.1\r\n").await
}

async fn get_with(port: u16, path: &str, headers: &str) -> Option<(u16, String)> {
    let (status, mut stream) = send(port, &format!("GET {path}"), headers, "").await?;
    let mut body = String::new();
    stream.read_to_string(&mut body).await.ok()?;
    Some((status, body))
}

/// The next object of a body, which may be chunked.
async fn next(body: &mut BufReader<TcpStream>) -> Value {
    loop {
        let mut line = String::new();
        assert!(timeout(TIMEOUT, body.read_line(&mut line)).await.unwrap().unwrap() > 0);
        if line.starts_with('{') {
            return serde_json::from_str(&line).unwrap();
        }
    }
}

async fn post(port: u16, path: &str, headers: &str, body: &str) -> (u16, Value) {
    let (status, mut body) = send(port, &format!("POST {path}"), headers, body).await.unwrap();
    (status, next(&mut body).await)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_gateway_answers_calls_and_streams() {
    let members = Members::start(1).await;
    let port = members.ports[0];
    let stream = async |path: &str, body: &str| {
        send(port, &format!("POST /v3/{path}"), "", body).await.unwrap().1
    };
    let mut watch = stream("watch", r#"{"createRequest": {"key": "eC8x"}}"#).await;
    assert_eq!(next(&mut watch).await["result"]["created"], true);
    let mut observer = stream("election/observe", r#"{"name": "eA=="}"#).await;

    assert_eq!(
        post(port, "/v3beta/lease/grant", "", r#"{"TTL": 600, "ID": "1"}"#).await.1["TTL"],
        "600"
    );
    let mut renewals = stream("lease/keepalive", r#"{"ID": 1} {"ID": 2}"#).await;
    assert_eq!(next(&mut renewals).await["result"]["TTL"], "600");
    assert_eq!(next(&mut renewals).await["result"]["TTL"], Value::Null);

    post(port, "/v3/election/campaign", "", r#"{"name": "eA==", "lease": 1, "value": "dg=="}"#)
        .await;
    let key = json!({
        "key": "eC8x", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "dg==", "lease": "1",
    });
    assert_eq!(next(&mut watch).await["result"]["events"], json!([{ "kv": key }]));
    assert_eq!(next(&mut observer).await["result"]["kv"], key);
    assert_eq!(post(port, "/v3/kv/range", "", r#"{"key": "eC8x"}"#).await.1["kvs"], json!([key]));

    let page = "origin: http://127.0.0.1:1\r\n";
    for (path, headers, body, status, words) in [
        ("/v3/kv/put", "", "", 400, "etcdserver: key is not provided"),
        ("/v3/kv/put", "", "{", 400, "unexpected EOF"),
        ("/v3/kv/put", "", "[]", 400, "EOF"),
        ("/v3/kv/put", "", r#"{"key": 1}"#, 400, "the field key"),
        ("/v3/kv/put", "", r#"{"key": "YQ==", "lease": 9}"#, 404, "lease not found"),
        ("/v3/kv/put", page, r#"{"key": "YQ=="}"#, 403, "web pages"),
        ("/v3/maintenance/downgrade", "", "", 501, "Downgrade is not supported"),
        ("/v3/nothing", "", "", 404, "Not Found"),
    ] {
        let (found, error) = post(port, path, headers, body).await;
        assert!(
            found == status && error["message"].as_str().unwrap().contains(words),
            "{body}: {found} {error}"
        );
    }

    let client = members.client(0).await;
    auth::enable(&client).await;
    let (status, refusal) = post(port, "/v3/lease/keepalive", "", r#"{"ID": 1}"#).await;
    assert_eq!(refusal["error"]["grpc_code"], 3, "{status}");
    let token = format!("authorization: {}\r\n", auth::token(&client, "ann").await);
    assert_eq!(post(port, "/v3/kv/put", &token, r#"{"key": "YQ=="}"#).await.0, 200);
    assert_eq!(post(port, "/v3/kv/put", &token, r#"{"key": "eA=="}"#).await.0, 403);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_health_routes_report_alarms_and_a_lost_leader() {
    let mut members = Members::start(2).await;
    let port = members.ports[0];
    let get = async |path| get(port, path).await.unwrap();
    assert!(get("/version").await.1.contains(r#""etcdcluster":"3.5.0""#));
    assert_eq!(get("/readyz").await, (200, "ok\n".into()));
    post(port, "/v3/maintenance/alarm", "", r#"{"action": "ACTIVATE", "alarm": "CORRUPT"}"#).await;
    assert_eq!(
        get("/health").await,
        (503, r#"{"health":"false","reason":"ALARM CORRUPT"}"#.into())
    );
    assert_eq!(get("/readyz/data_corruption").await.0, 503);
    assert_eq!(get("/readyz?exclude=data_corruption").await.0, 200);

    members.running[1].kill().unwrap();
    let is_leaderless =
        async || get("/health?exclude=CORRUPT").await.1.contains("RAFT NO LEADER").then_some(());
    crate::cluster::until("the member has no leader", is_leaderless).await;
    assert_eq!(get("/health?exclude=CORRUPT&serializable=true").await.0, 200);
    assert_eq!(get("/livez?verbose").await, (200, "[+]serializable_read ok\nok\n".into()));
}
