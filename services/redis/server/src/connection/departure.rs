//! Notices that a client has left while its request waits.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::wire::End;

/// Time after which a waiting request ends if its client has stopped sending. A client may do so
/// and still read its replies.
const DEPARTURE_DELAY: Duration = Duration::from_secs(1);
/// Interval between checks of a socket that has unread requests.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the client has closed its sending side, as far as this thread has noticed.
pub(crate) fn has_left(socket: &TcpStream) -> bool {
    let state = tokio::task::unconstrained(socket.ready(Interest::READABLE)).now_or_never();
    state.is_some_and(|state| !state.is_ok_and(|state| !state.is_read_closed()))
}

/// Returns once `delay` has passed and the client has closed its sending side.
pub(crate) async fn departure(socket: &TcpStream, delay: Duration) {
    if !delay.is_zero() {
        sleep(delay).await;
    }
    // Unread requests keep the socket ready, so their end cannot be awaited.
    while socket.ready(Interest::READABLE).await.is_ok_and(|state| !state.is_read_closed()) {
        let peek = || socket2::SockRef::from(socket).peek(&mut [std::mem::MaybeUninit::uninit()]);
        if socket.try_io(Interest::READABLE, peek).is_ok() {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Awaits `work`, unless it takes long and the client closes the connection meanwhile.
pub(crate) async fn unless_gone<T>(
    socket: &TcpStream,
    work: impl Future<Output = T>,
) -> Result<T, End> {
    tokio::select! {
        biased;
        result = work => Ok(result),
        () = departure(socket, DEPARTURE_DELAY) => Err(End::Closed),
    }
}
