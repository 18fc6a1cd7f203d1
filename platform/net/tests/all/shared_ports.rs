//! Connections move between the ports of a node according to their first bytes.

use synod_net::{Arrival, Port, PortProtocol, SharedPorts};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A frame of kind 1 with this payload, and without a valid checksum.
fn hello(payload: &[u8]) -> Vec<u8> {
    let length = (14 + payload.len() as u32).to_le_bytes();
    [&length[..], &[0; 8], &[1, 1, 0, 0, 0, 0], payload].concat()
}

/// Connects on loopback, and sends `bytes` one at a time. Returns both ends.
async fn arrive(bytes: &[u8]) -> (Arrival, tokio::task::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let bytes = bytes.to_vec();
    let answer = tokio::spawn(async move {
        client.set_nodelay(true).unwrap();
        for byte in bytes {
            client.write_all(&[byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        client.shutdown().await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    });
    (Arrival::Accepted(listener.accept().await.unwrap().0.into()), answer)
}

#[tokio::test]
async fn a_connection_reaches_the_listener_of_its_protocol_with_all_its_bytes() {
    let (ports, any) = (SharedPorts::default(), [0, 0, 0, 0].into());
    let (mut http, mut native) =
        (ports.register(Port::Http, any), ports.register(Port::Client, any));
    for (bytes, wanted) in [
        (b"DELETE /kv/a HTTP/1.1\r\n\r\n".to_vec(), Some(Port::Http)),
        (hello(&[5, 0]), Some(Port::Client)),
        (b"AUTH\x03\x00abc".to_vec(), Some(Port::Client)),
        (hello(b"synod/p2\x06\x00"), None),
        (b"GE".to_vec(), None),
        (b"SSH-2.0\r\n".to_vec(), None),
    ] {
        for port in [Port::Client, Port::Http, Port::Peer] {
            let kept = ports.route(port, arrive(&bytes).await.0).await;
            let mut arrival = match wanted.filter(|wanted| *wanted != port) {
                Some(Port::Http) => http.try_recv().unwrap(),
                Some(_) => native.try_recv().unwrap(),
                None => kept.unwrap(),
            };
            let mut received = Vec::new();
            arrival.stream().read_to_end(&mut received).await.unwrap();
            assert_eq!(received, bytes, "at {port:?}");
        }
    }
}

#[tokio::test]
async fn http_that_is_bound_to_another_ip_address_stays_private() {
    let ports = SharedPorts::default();
    let mut http = ports.register(Port::Http, [127, 0, 0, 2].into());
    for port in [Port::Client, Port::Peer] {
        let (arrival, answer) = arrive(b"GET / HTTP/1.1\r\n\r\n").await;
        assert!(ports.route(port, arrival).await.is_none() && http.try_recv().is_err());
        assert!(answer.await.unwrap().starts_with("HTTP/1.1 421"));
    }
}

#[tokio::test]
async fn a_claim_holds_only_at_its_ports() {
    static CACHE: PortProtocol =
        PortProtocol { ports: &[Port::Peer], starts: &["SYNCACHE"], except: &[] };
    let ports = SharedPorts::default();
    let mut cache = ports.register(Port::Claimed(&CACHE), [0, 0, 0, 0].into());
    for (port, start, is_for_cache) in [
        (Port::Peer, "SYNCACHE", true),
        (Port::Peer, "SYNCHRONY", false),
        (Port::Client, "SYNCACHE", false),
        (Port::Http, "SYNCACHE", false),
    ] {
        let kept = ports.route(port, arrive(start.as_bytes()).await.0).await;
        assert_eq!((cache.try_recv().is_ok(), kept.is_some()), (is_for_cache, !is_for_cache));
    }
}

#[tokio::test]
async fn a_claim_takes_its_routes_except_those_that_a_port_keeps() {
    static ETCD: PortProtocol = PortProtocol {
        ports: &[Port::Client, Port::Http],
        starts: &["PRI * HTTP/2", "POST /v3", "GET /health ", "GET /readyz "],
        except: &[(Port::Http, "GET /readyz ")],
    };
    let (ports, any) = (SharedPorts::default(), [0, 0, 0, 0].into());
    let (mut http, mut etcd) =
        (ports.register(Port::Http, any), ports.register(Port::Claimed(&ETCD), any));
    for (port, start, is_for_etcd) in [
        (Port::Client, "PRI * HTTP/2.0", true),
        (Port::Http, "POST /v3beta/kv/put HTTP/1.1", true),
        (Port::Client, "GET /health HTTP/1.1", true),
        (Port::Client, "GET /healthz HTTP/1.1", false),
        (Port::Client, "GET /readyz HTTP/1.1", true),
        (Port::Http, "GET /readyz HTTP/1.1", false),
    ] {
        let kept = ports.route(port, arrive(start.as_bytes()).await.0).await;
        let stays_http = kept.is_some() || http.try_recv().is_ok();
        assert_eq!((etcd.try_recv().is_ok(), stays_http), (is_for_etcd, !is_for_etcd), "{start}");
    }
}
