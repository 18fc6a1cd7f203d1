//! The header of the PROXY protocol, which gives a server the address of its client.
//!
//! Version 1 is used, because some servers, such as gunicorn, read no other.
//! <https://www.haproxy.org/download/2.6/doc/proxy-protocol.txt>

use std::io;
use std::net::SocketAddr;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// Begins `stream` with the header for a connection from `client` to `server`.
pub(crate) async fn send(
    stream: &mut TcpStream,
    client: SocketAddr,
    server: SocketAddr,
) -> io::Result<()> {
    stream.write_all(header(client, server).as_bytes()).await
}

fn header(client: SocketAddr, server: SocketAddr) -> String {
    // A listener on all addresses sees the clients of IPv4 as ::ffff:a.b.c.d.
    let [from, to] = [client, server].map(|address| address.ip().to_canonical());
    let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {from} {to} {} {}\r\n", client.port(), server.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_has_the_family_that_the_client_uses() {
        for (client, server, expected) in [
            (
                "[::ffff:10.0.0.9]:5",
                "[::ffff:10.0.0.1]:80",
                "PROXY TCP4 10.0.0.9 10.0.0.1 5 80\r\n",
            ),
            ("[fe80::9%2]:5", "[fe80::1%2]:80", "PROXY TCP6 fe80::9 fe80::1 5 80\r\n"),
        ] {
            assert_eq!(header(client.parse().unwrap(), server.parse().unwrap()), expected);
        }
    }
}
