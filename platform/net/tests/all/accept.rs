//! The connection limit of the accept loop.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

#[tokio::test]
async fn a_client_beyond_the_limit_waits_until_a_connection_ends() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(synod_net::serve(listener, 1, |mut stream| async move {
        stream.write_u8(7).await?;
        stream.read_u8().await
    }));
    let mut first = TcpStream::connect(address).await.unwrap();
    assert_eq!(first.read_u8().await.unwrap(), 7);
    let mut second = TcpStream::connect(address).await.unwrap();
    assert!(timeout(Duration::from_millis(50), second.read_u8()).await.is_err());
    drop(first);
    assert_eq!(second.read_u8().await.unwrap(), 7);
}
