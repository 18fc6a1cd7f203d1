//! A UDP socket that answers from the address that was asked (RFC 2181, 4.1). On a socket that
//! listens on all addresses, the kernel may choose another, and the resolver drops such an answer.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::slice::Chunks;

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Size of a receive buffer. The kernel may join several datagrams of one sender in it.
pub(super) const BUFFER_BYTES: usize = 1 << 16;

pub(super) struct Socket {
    socket: UdpSocket,
    state: UdpSocketState,
}

/// The two ends of a query.
#[derive(Clone, Copy)]
pub(super) struct Route {
    client: SocketAddr,
    asked: Option<IpAddr>,
}

impl Socket {
    pub(super) fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = std::net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, state })
    }

    /// Waits for the next datagrams of one client.
    pub(super) async fn receive<'a>(
        &self,
        buffer: &'a mut [u8],
    ) -> io::Result<(Route, Chunks<'a, u8>)> {
        let mut metas = [RecvMeta::default()];
        let receive =
            || self.state.recv((&self.socket).into(), &mut [IoSliceMut::new(buffer)], &mut metas);
        self.socket.async_io(Interest::READABLE, receive).await?;

        let [meta] = metas;
        let route = Route { client: meta.addr, asked: meta.dst_ip };
        Ok((route, buffer[..meta.len].chunks(meta.stride.max(1))))
    }

    pub(super) async fn answer(&self, route: Route, contents: &[u8]) -> io::Result<()> {
        let transmit = Transmit {
            destination: route.client,
            ecn: None,
            contents,
            segment_size: None,
            src_ip: route.asked,
        };
        let send = || self.state.try_send((&self.socket).into(), &transmit);
        self.socket.async_io(Interest::WRITABLE, send).await
    }
}

// Other systems have only one loopback address.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_comes_from_the_address_that_was_asked() {
        for listen in ["0.0.0.0:0", "[::]:0"] {
            let server = match Socket::bind(listen.parse().unwrap()) {
                Err(_) if listen.starts_with('[') => continue,
                bound => bound.unwrap(),
            };
            let port = server.socket.local_addr().unwrap().port();
            let asked = SocketAddr::from(([127, 0, 0, 2], port));
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(b"query", asked).await.unwrap();

            let mut buffer = vec![0; BUFFER_BYTES];
            let (route, mut queries) = server.receive(&mut buffer).await.unwrap();
            server.answer(route, queries.next().unwrap()).await.unwrap();
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (5, asked), "{listen}");
        }
    }
}
