//! The HTTP client against scripted servers, and the background server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_net::http::{
    BackgroundServer, Client, Page, Request, Response, StatusCode, Timeouts, header, link,
};
use synod_net::{Error, Outcome};
use synod_tls::{Connector, Source};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};

const LONG: Duration = Duration::from_secs(60);
const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";
/// In place of a response: closes the connection.
const CLOSE: &str = "close";

/// For each request that a server received, the number of its connection.
type Received = Arc<Mutex<Vec<usize>>>;

/// Starts a server that answers requests without a body with `responses`, in order.
async fn scripted(responses: &[&str]) -> (String, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, received) = (listener.local_addr().unwrap().to_string(), Received::default());
    let responses: Vec<String> = responses.iter().map(ToString::to_string).collect();
    let log = received.clone();
    tokio::spawn(async move {
        let mut responses = responses.iter();
        for number in 0.. {
            let mut lines = BufReader::new(synod_net::accept(&listener).await.0).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    log.lock().unwrap().push(number);
                    let Some(response) = responses.next().filter(|text| *text != CLOSE) else {
                        break;
                    };
                    lines.get_mut().write_all(response.as_bytes()).await.unwrap();
                }
            }
        }
    });
    (address, received)
}

fn client(timeout: Duration) -> Client {
    Client::new(Connector::default(), Timeouts::new(LONG, timeout).keep_idle(LONG))
}

async fn respond_with(response: &str) -> Result<Response, Error> {
    client(LONG).send(&scripted(&[response]).await.0, &Request::get("/")).await
}

#[tokio::test]
async fn a_request_that_a_reused_connection_loses_is_not_sent_again() {
    let (address, received) = scripted(&[OK, CLOSE, OK]).await;
    let (client, request) = (client(LONG), Request::get("/"));
    let body = client.send(&address, &request).await.unwrap().bytes(5).await.unwrap();
    assert_eq!(body, "hello");
    // The connection returns to the pool in a task of its own.
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(client.send(&address, &request).await.unwrap_err().outcome, Outcome::Unknown);
    assert_eq!(*received.lock().unwrap(), [0, 0]);
}

#[tokio::test]
async fn failures_before_the_request_is_sent_differ_from_those_after() {
    let not_listening = TcpSocket::new_v4().unwrap();
    not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (address, request) = (not_listening.local_addr().unwrap().to_string(), Request::get("/"));
    assert_eq!(client(LONG).send(&address, &request).await.unwrap_err().outcome, Outcome::NotSent);
    let malformed = client(LONG).send(&address, &Request::get("/a b")).await.unwrap_err();
    assert_eq!(malformed.outcome, Outcome::Refused);
    let (silent, _) = scripted(&[""]).await;
    let error = client(Duration::from_millis(300)).send(&silent, &request).await.unwrap_err();
    assert_eq!((error.outcome, &*error.reason), (Outcome::Unknown, "no answer in time"));
    let error = respond_with("SSH-2.0\r\n\r\n").await.unwrap_err();
    assert!(error.reason.contains("address for HTTP?"), "{error}");
    assert_eq!(error.outcome, Outcome::NotSent, "a server of another protocol executes nothing");
}

#[tokio::test]
async fn a_status_becomes_an_outcome_with_the_reason_of_the_server() {
    let refusal = r#"{"error":"no \"x\"\n; nothing was changed"}"#;
    for (status, body, outcome, reason) in [
        (403, refusal, Outcome::Refused, "no \"x\" "),
        (503, "busy", Outcome::Unavailable, "503 Service Unavailable"),
        (504, "", Outcome::Unknown, "504 Gateway Timeout"),
        (507, "", Outcome::Refused, "507 Insufficient Storage"),
    ] {
        let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let error = respond_with(&text).await.unwrap().success().await.unwrap_err();
        assert_eq!((error.outcome, &*error.reason), (outcome, reason));
    }
    let redirect = respond_with("HTTP/1.1 307 X\r\nlocation: //leader:1/a\r\n\r\n").await.unwrap();
    assert_eq!(redirect.into_error().await.redirect.as_deref(), Some("leader:1"));
}

#[tokio::test]
async fn a_body_beyond_the_limit_is_an_error() {
    let error = respond_with(OK).await.unwrap().bytes(4).await.unwrap_err();
    assert_eq!(error.reason, "the response is longer than 4 bytes");
}

#[tokio::test]
async fn an_upgrade_keeps_the_bytes_that_arrive_with_the_response() {
    let response = "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: test\r\n\r\n\x02hi";
    let (address, _) = scripted(&[response]).await;
    let response = client(LONG).send(&address, &Request::get("/").upgrade("test")).await.unwrap();
    let mut connection = response.upgrade().await.unwrap();
    assert_eq!(connection.receive(crate::framed::parse).await.unwrap(), b"hi");
}

#[tokio::test]
async fn a_background_server_answers_until_it_is_dropped() {
    let server = BackgroundServer::start("127.0.0.1:0".parse().unwrap(), |request| Page {
        status: StatusCode::OK,
        content_type: "text/plain",
        body: format!("{} {:?}", request.uri, request.headers["host"]),
    });
    let (server, request) = (server.unwrap(), Request::get("/a?b"));
    let (address, client) = (server.address().to_string(), client(LONG));
    let response = client.send(&address, &request).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/plain");
    assert_eq!(response.bytes(100).await.unwrap(), format!("/a?b {address:?}"));
    drop(server);
    assert!(client.send(&address, &request).await.is_err());
}

#[tokio::test]
async fn a_server_refuses_a_request_that_a_proxy_has_passed_on() {
    let server = BackgroundServer::start("127.0.0.1:0".parse().unwrap(), |_| Page {
        status: StatusCode::OK,
        content_type: "text/plain",
        body: "private".into(),
    });
    let server = server.unwrap();
    let request = Request::get("/").header(header::FORWARDED, "for=192.0.2.1");
    let response = client(LONG).send(&server.address().to_string(), &request).await.unwrap();
    assert_eq!(response.status(), StatusCode::FORBIDDEN);
    let body = response.bytes(1_000).await.unwrap();
    assert!(String::from_utf8_lossy(&body).contains("behind a proxy"), "{body:?}");
}

#[test]
fn a_link_admits_only_with_its_path_and_its_cookie() {
    let request = |path: &str, cookie: &str| {
        hyper::Request::get(path).header(header::COOKIE, cookie).body(()).unwrap()
    };
    let own = Source::User(synod_io::socket::own_uid());
    let opening = request(&format!("/a?token={}", link::token()), "");
    let redirect = link::open(&opening, own).unwrap();
    assert_eq!(redirect.headers()[header::LOCATION], "/a");
    assert!(!redirect.headers().contains_key(header::SET_COOKIE));
    for wrong in ["/a", "/a?token=", "/a?token=0"] {
        assert!(link::open(&request(wrong, ""), Source::Unknown).is_none(), "{wrong}");
    }

    let redirect = link::open(&opening, Source::Unknown).unwrap();
    let [page, set_cookie] = [header::LOCATION, header::SET_COOKIE]
        .map(|name| redirect.headers()[name].to_str().unwrap());
    let (cookie, attributes) = set_cookie.split_once("; ").unwrap();
    assert!(attributes.starts_with(&format!("Path={}; HttpOnly", page.strip_suffix('a').unwrap())));
    assert!(page.len() > 16 && !page.contains(&link::token()));

    let with_query = format!("{page}?b");
    for (path, cookie, source, route) in [
        (&*with_query, &*format!("synod-link=0; {cookie}"), Some(own), "/a?b"),
        (page, "synod-link=0", None, "/a"),
        ("/a", cookie, None, "/a"),
        ("/link-list", cookie, None, "/link-list"),
    ] {
        let mut request = request(path, cookie);
        assert_eq!(link::enter(&mut request), source, "{path} {cookie}");
        assert_eq!(request.uri(), route);
    }
}
