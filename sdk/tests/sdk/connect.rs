//! The first connection of the key-value client.

use std::time::Duration;

use synod_sdk::client::kv::Client;
use synod_sdk::{Cluster, ErrorKind};
use tokio::net::TcpListener;

use crate::group::{TIMEOUT, free_address};

#[tokio::test]
async fn a_client_retries_a_node_that_does_not_serve_yet() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::new([listener.local_addr().unwrap().to_string()]).with_timeout(TIMEOUT);
    let close_three = async {
        for _ in 0..3 {
            listener.accept().await.unwrap();
        }
    };
    tokio::select! {
        connected = Client::connect(&cluster) => panic!("{:?}", connected.err()),
        () = close_three => {}
    }
}

#[tokio::test]
async fn a_closed_port_is_unavailable_and_a_malformed_address_is_refused() {
    let closed = Cluster::new([free_address()]).with_timeout(Duration::from_millis(200));
    assert_eq!(Client::connect(&closed).await.err().unwrap().kind(), ErrorKind::Unavailable);
    for addresses in [vec![], vec!["127.0.0.1"]] {
        let wrong = Cluster::new(addresses).with_timeout(TIMEOUT);
        assert_eq!(Client::connect(&wrong).await.err().unwrap().kind(), ErrorKind::Refused);
    }
}
