//! A proxy for one client's connection, which loses the replies from a certain request on.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use synod_io::socket::Transport;
use synod_tls::{PlainAccess, Source};

/// Forwards the first connection to the returned address to `server`. Once the client has sent
/// `marker`, nothing comes back to it. The proxy ends with that connection.
pub(crate) fn start(server: &str, marker: &'static str) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let server = server.to_owned();
    // A failure looks like a broken connection to the client, and the story sees its consequences.
    thread::spawn(move || relay(&accept_owner(&listener)?, &TcpStream::connect(server)?, marker));
    Ok(address)
}

/// Skips other users of the machine, whom the server would take for the user of this process.
fn accept_owner(listener: &TcpListener) -> io::Result<TcpStream> {
    let own = listener.local_addr()?;
    loop {
        let (client, from) = listener.accept()?;
        if PlainAccess::current().admit(|| Source::between(Transport::Tcp, own, from)).is_ok() {
            return Ok(client);
        }
    }
}

fn relay(client: &TcpStream, server: &TcpStream, marker: &str) -> io::Result<()> {
    let is_dropping = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut sent = Vec::new();
            copy(client, server, |bytes| {
                sent.extend_from_slice(bytes);
                is_dropping
                    .store(String::from_utf8_lossy(&sent).contains(marker), Ordering::SeqCst);
                true
            })
        });
        copy(server, client, |_| !is_dropping.load(Ordering::SeqCst))
    })
}

/// Copies the pieces that `passes` accepts, and then closes the receiver's connection.
fn copy(
    mut from: &TcpStream,
    mut to: &TcpStream,
    mut passes: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if passes(&buffer[..count]) && to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    to.shutdown(Shutdown::Both)
}
