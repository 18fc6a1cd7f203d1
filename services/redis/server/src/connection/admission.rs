//! Decides whether a new connection is served, and as which caller.

use synod_http::{Caller, Origin, Unidentified};
use synod_rights::{Kind, Names};
use synod_tls::{Mode, Refused, Stream, send_and_close};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::Passwords;
use crate::front::Front;

/// Makes the TLS handshake if the client starts one, and identifies a client that needs no `AUTH`.
pub(super) async fn admit(front: &Front, socket: TcpStream) -> Option<(Stream, Option<Caller>)> {
    let is_open = front.security.tls_mode() != Some(Mode::Require);
    if is_open {
        // A pool may open a connection long before it sends a command.
        socket.readable().await.ok()?;
    }
    let mut stream = match timeout(front.limits.stall_timeout, front.security.accept(socket)).await
    {
        Ok(Ok(stream)) => stream,
        Ok(Err(Refused::Plain(socket))) if matches!(front.passwords, Passwords::OfUsers) => {
            socket.into()
        }
        Ok(Err(Refused::Plain(mut socket))) => {
            let error = b"-ERR this port speaks TLS only: use rediss:// or --tls\r\n";
            send_and_close(&mut socket, error).await;
            return None;
        }
        Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => return None,
    };

    // The server sends nothing after a handshake of TLS 1.3, so Linux would acknowledge its last
    // message only after 40 ms. A client with Nagle's algorithm holds its first command until then.
    #[cfg(target_os = "linux")]
    if stream.is_secure() {
        socket2::SockRef::from(stream.socket()).set_tcp_quickack(true).ok();
    }

    if (!is_open || matches!(front.passwords, Passwords::Shared { .. }))
        && stream.certificate().is_none()
    {
        return Some((stream, None));
    }
    match front.security.identify(&Origin::of(&stream), None).await {
        // Another member may have a password that this node's settings lack.
        Ok(caller) if caller.is_stranger() => {
            match caller.may(Kind::Read.on(front.service, Names::All)) {
                Ok(()) => Some((stream, Some(caller))),
                Err(denial) => {
                    send_and_close(&mut stream, format!("-DENIED {denial}\r\n").as_bytes()).await;
                    None
                }
            }
        }
        Ok(caller) => Some((stream, Some(caller))),
        Err(Unidentified::Denied(_)) => Some((stream, None)),
        // The users of a cluster that is being secured may still log in.
        Err(Unidentified::Stranger(_))
            if stream.is_secure() || matches!(front.passwords, Passwords::OfUsers) =>
        {
            Some((stream, None))
        }
        // Clients know this code from the protected mode of Redis.
        Err(Unidentified::Stranger(why)) => {
            send_and_close(&mut stream, format!("-DENIED {why}\r\n").as_bytes()).await;
            None
        }
        Err(error @ Unidentified::NotYet) => {
            send_and_close(&mut stream, format!("-LOADING {error}\r\n").as_bytes()).await;
            None
        }
    }
}
