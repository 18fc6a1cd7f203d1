//! Passes the fault of a node to its agent, which then takes no tasks.
//!
//! The disk may hang, so no file can carry the news. The agent's standard output is a socket instead.
//! Each line on it names the fault, and an empty line ends it.

use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net;

use synod_runtime::Health;
use synod_tasks_core::Text;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;

fn register(socket: net::UnixStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

pub(crate) type Faults = watch::Receiver<Option<String>>;

/// Publishes each change of `health`.
pub(crate) async fn follow(health: &Health, faults: watch::Sender<Option<String>>) -> Infallible {
    loop {
        let fault = health.failed().await;
        faults.send_replace(Some(format!("its node does not serve: {fault}")));
        health.recovered().await;
        faults.send_replace(None);
    }
}

/// The supervisor's part: writes each change of `faults` to `socket`.
pub(crate) async fn send(faults: &mut Faults, socket: net::UnixStream) -> Infallible {
    let changes = async {
        let mut socket = register(socket)?;
        loop {
            let line = format!("{}\n", faults.borrow_and_update().as_deref().unwrap_or_default());
            socket.write_all(line.as_bytes()).await?;
            faults.changed().await.map_err(io::Error::other)?;
        }
    };

    // An error means that the agent has ended, which the supervisor sees for itself.
    let _: io::Result<Infallible> = changes.await;
    std::future::pending().await
}

/// The agent's part: follows the fault of its node.
pub(crate) fn receive() -> watch::Receiver<Option<Text>> {
    let (sender, fault) = watch::channel(None);
    synod_io::task::spawn(async move {
        let socket = io::stdout().as_fd().try_clone_to_owned().and_then(|own| register(own.into()));
        let Ok(socket) = socket else { return };
        let mut lines = BufReader::new(socket).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            sender.send_replace((!line.is_empty()).then(|| line.into()));
        }
    });
    fault
}
