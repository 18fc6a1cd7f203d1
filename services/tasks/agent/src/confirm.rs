//! The port at which other machines ask whether an address still belongs to an app.

use std::num::NonZeroU16;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use synod_io::file::write_atomically;
use synod_io::random;
use synod_tasks_client::confirm::answer;
use synod_tasks_core::AgentInfo;
use synod_tasks_core::routes::{Holders, Table};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::config::loopback;
use crate::forward::{self, Sharing};

/// A smaller range of ports for tasks gives none up.
const MIN_RANGE: usize = 10;
const MAX_CONNECTIONS: usize = 512;

/// Opens the `configured` port, or else one that stays the same across restarts, because old routes
/// name it.
pub(crate) fn bind(
    home: &Path,
    info: &AgentInfo,
    configured: Option<NonZeroU16>,
) -> io::Result<std::net::TcpListener> {
    let bind = |port| forward::bind(loopback(&info.hostname), port, Sharing::Never)?.into_std();
    if let Some(port) = configured {
        let explain = |error| io::Error::other(format!("cannot open confirm_port {port}: {error}"));
        return bind(port.get()).map_err(explain);
    }

    // Firewalls already pass the ports of tasks, and apps are least likely to need the highest.
    let last = info.resources.ports().skip(MIN_RANGE - 1).last();
    let last = last.and_then(|port| u16::try_from(port).ok());
    let file = home.join("confirm_port");
    let saved = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    // The fallback ports are above Linux's ephemeral range, so no outgoing connection takes them.
    let others = (0..100).map(|_| 61_000 + (random::u64() % 4_500) as u16);
    let listener = last.into_iter().chain(saved).chain(others).find_map(|port| bind(port).ok());
    let listener = listener.ok_or_else(|| io::Error::other("no port is free; set confirm_port"))?;

    let port = listener.local_addr()?.port();
    if Some(port) != last && Some(port) != saved {
        tracing::warn!(
            port,
            "other machines must reach this port to use this agent's apps; confirm_port sets it"
        );
        write_atomically(&file, port.to_string().as_bytes())?;
    }
    Ok(listener)
}

/// Answers from the agent's latest state. Never returns.
pub(crate) async fn serve(
    listener: TcpListener,
    holders: watch::Receiver<Holders>,
    table: watch::Receiver<Arc<Table>>,
) {
    synod_net::serve(listener, MAX_CONNECTIONS, move |stream| {
        let (holders, table) = (holders.clone(), table.clone());
        answer(stream, move |claim| holders.borrow().confirms(claim, &table.borrow()))
    })
    .await;
}
