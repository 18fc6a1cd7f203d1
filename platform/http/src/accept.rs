//! Lets clients in, whatever protocol they speak: each gets a place, or is told that there is none.
//!
//! A client whose host has vanished is noticed by the system, whether it was asked anything or not.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use crate::places::{Place, Places};

/// How long accepting pauses when the process has run out of sockets or memory.
const PAUSE: Duration = Duration::from_millis(100);

/// How often a host is asked whether it is there until it is gone.
const PROBES: u64 = 3;

/// How the clients of one protocol are served. Each connection is a task.
pub trait Protocol: Clone + Send + 'static {
    /// Serves a client until either side leaves, or somebody else [wants](Place::wanted) its place while it
    /// rests. Whoever says nothing at first, or no more, is to be left in bounded time.
    fn serve(self, stream: TcpStream, place: Place) -> impl Future<Output = ()> + Send;

    /// Tells a client that there is no place.
    fn turn_away(self, stream: TcpStream) -> impl Future<Output = ()> + Send;
}

/// Serves whoever connects, for as long as this is polled; connections go on without it.
pub async fn accept(listener: TcpListener, places: &Arc<Places>, protocol: impl Protocol) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => admit(stream, places, protocol.clone()),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client's connection");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Serves who comes, if there is a place or somebody gives way.
fn admit(stream: TcpStream, places: &Arc<Places>, protocol: impl Protocol) {
    if let Some(place) = places.free() {
        tokio::spawn(serve(stream, place, protocol));
        return;
    }
    let Ok(farewell) = places.farewells.clone().try_acquire_owned() else {
        places.refused.inc();
        return;
    };
    let places = places.clone();
    tokio::spawn(async move {
        if let Some(place) = places.take_over().await {
            drop(farewell);
            return serve(stream, place, protocol).await;
        }
        places.refused.inc();
        protocol.turn_away(stream).await;
    });
}

async fn serve(stream: TcpStream, place: Place, protocol: impl Protocol) {
    // Whoever cannot be tuned has gone.
    if tune(&stream, Duration::from_millis(place.silence_ms())).is_ok() {
        protocol.serve(stream, place).await;
    }
}

/// Has small answers sent at once, and the connection broken when nothing was heard of the client's host for as long
/// as `silence`: what it was sent is not acknowledged, or, if there is nothing, it does not answer when it is asked
/// whether it is there.
fn tune(stream: &TcpStream, silence: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    // In whole seconds.
    let every = (silence / PROBES as u32).max(Duration::from_secs(1));
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(every).with_interval(every))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(silence))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::farewell;
    use crate::places::PlaceLimits;

    /// Says which connections were served and how they ended.
    #[derive(Clone)]
    struct Echo;

    impl Protocol for Echo {
        async fn serve(self, mut stream: TcpStream, place: Place) {
            let mut said = [0; 64];
            loop {
                place.rests(true);
                let count = tokio::select! {
                    read = stream.read(&mut said) => read.unwrap_or(0),
                    () = place.wanted() => return farewell(&mut stream, b"wanted").await,
                };
                if count == 0 || stream.write_all(&said[..count]).await.is_err() {
                    return;
                }
            }
        }

        async fn turn_away(self, mut stream: TcpStream) {
            farewell(&mut stream, b"full").await;
        }
    }

    /// A listener with so many places, and where it is.
    async fn serving(limits: PlaceLimits) -> (Arc<Places>, std::net::SocketAddr) {
        let places = Places::new(limits);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shared = places.clone();
        tokio::spawn(async move { accept(listener, &shared, Echo).await });
        (places, address)
    }

    /// What comes back for a word; at the end of the connection, its last words.
    async fn say(stream: &mut TcpStream, word: &str) -> String {
        stream.write_all(word.as_bytes()).await.ok();
        let mut said = [0; 64];
        let count = stream.read(&mut said).await.unwrap_or(0);
        String::from_utf8_lossy(&said[..count]).into_owned()
    }

    #[tokio::test]
    async fn who_comes_when_all_places_are_taken_gets_that_of_one_who_rests() {
        let limits = PlaceLimits { max: 2, min_rest_ms: 0, patience_ms: 1_000, silence_ms: 9_000 };
        let (places, address) = serving(limits).await;
        let mut clients = Vec::new();
        for _ in 0..6 {
            let mut client = TcpStream::connect(address).await.unwrap();
            assert_eq!(say(&mut client, "hello").await, "hello");
            clients.push(client);
        }
        assert_eq!(say(&mut clients[0], "").await, "wanted");
        assert_eq!(say(&mut clients[5], "again").await, "again");
        drop(clients);
        places.all_free().await;
    }

    /// Their hosts vanish: whatever is sent to them is swallowed, and nothing comes back.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn clients_that_vanish_without_a_word_give_back_their_places() {
        const CLIENTS: usize = 64;
        let max = CLIENTS as u32;
        // Nobody rests long enough to give way.
        let limits = PlaceLimits { max, min_rest_ms: 600_000, patience_ms: 100, silence_ms: 1_000 };
        let (places, address) = serving(limits).await;
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let mut client = TcpStream::connect(address).await.unwrap();
            assert_eq!(say(&mut client, "hello").await, "hello");
            clients.push(client);
        }
        let mut late = TcpStream::connect(address).await.unwrap();
        assert_eq!(say(&mut late, "").await, "full");
        /// A packet filter's `ret #0`: it lets none through.
        const NONE: u16 = 0x06;
        for client in &clients {
            SockRef::from(client)
                .attach_filter(&[socket2::SockFilter::new(NONE, 0, 0, 0)])
                .unwrap();
        }
        let begin = Instant::now();
        places.all_free().await;
        assert!(begin.elapsed() < Duration::from_secs(8), "{:?}", begin.elapsed());
        let mut next = TcpStream::connect(address).await.unwrap();
        assert_eq!(say(&mut next, "hello").await, "hello");
    }
}
