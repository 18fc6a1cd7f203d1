//! Accepts clients at the main port, and moves that port when `reconfig` changes this server's line.
//! The ports between servers move by a [`Mover`].

use std::sync::Arc;
use std::time::Duration;

use synod_error::ErrorMessage;
use synod_io::sync::lock;
use synod_zookeeper_core::Mode;
use synod_zookeeper_core::ensemble::{Ensemble, Member, node_id};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;

use crate::connection::Port;
use crate::host::{Host, open};
use crate::moves::Mover;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Connections outlive their listener, as in ZooKeeper.
pub(crate) async fn serve(host: Arc<Host>, listener: TcpListener) {
    let bound = listener.local_addr();
    let mut accepting = accept(&host, listener);
    let listed = host.settings.ensemble().filter(|_| host.settings.reconfig);
    let (Some(listed), Ok(mut bound)) = (listed, bound) else { return };

    let Some((id, at_start)) = own_line(&host, &listed) else { return };
    let mut current = at_start.client.clone();
    let mut mover = Mover::new(host.clone(), id, at_start);
    loop {
        sleep(CHECK_INTERVAL).await;
        // A server that replays its log passes through earlier lists.
        let is_serving = *host.mode.borrow() == Mode::Serving;
        let stored = Ensemble::of(&host.shared.lock().server.state().tree);
        let Some((_, own)) = own_line(&host, &stored).filter(|_| is_serving) else { continue };
        mover.follow(&stored, current.clone()).await;
        let Some(wanted) = own.client.as_ref().filter(|_| own.client != current) else {
            lock(&host.unmoved).take();
            continue;
        };

        // The wildcard keeps the families of addresses that it has.
        let address = match wanted.strip_prefix("0.0.0.0") {
            Some(port) if bound.is_ipv6() && bound.ip().is_unspecified() => format!("[::]{port}"),
            _ => wanted.clone(),
        };
        let mut opened = listen(address.clone()).await;
        if opened.is_err() && address.ends_with(&format!(":{}", bound.port())) {
            // The old listener may be in the way. It returns if the new address still fails.
            accepting.abort();
            (&mut accepting).await.ok();
            opened = listen(address).await;
            if opened.is_err()
                && let Ok(old) = listen(bound.to_string()).await
            {
                accepting = accept(&host, old);
            }
        }

        match opened {
            Ok(listener) => {
                tracing::info!(
                    address = wanted,
                    "zookeeper: listening where `reconfig` has listed this server"
                );
                bound = listener.local_addr().unwrap_or(bound);
                std::mem::replace(&mut accepting, accept(&host, listener)).abort();
                *lock(&host.announced) = own.reachable_client();
                current = own.client;
            }
            Err(why) => {
                if lock(&host.unmoved).replace(why.clone()).is_none() {
                    tracing::error!("zookeeper: the port stays at {bound}: {why}");
                }
                sleep(8 * CHECK_INTERVAL).await;
            }
        }
    }
}

fn own_line(host: &Host, ensemble: &Ensemble) -> Option<(u64, Member)> {
    let own = ensemble.members.iter().find(|(id, _)| node_id(**id) == host.file.id());
    own.map(|(id, line)| (*id, line.clone()))
}

async fn listen(address: String) -> Result<TcpListener, ErrorMessage> {
    // Looking up a name must not delay the clients of this thread.
    let listener = spawn_blocking(move || open(&address)).await.map_err(ErrorMessage::new)??;
    let registered = listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener));
    registered.map_err(ErrorMessage::new)
}

fn accept(host: &Arc<Host>, listener: TcpListener) -> JoinHandle<()> {
    let port = Port { host: host.clone(), tls: host.settings.tls };
    let slots = host.slots.clone();
    tokio::spawn(async move { synod_http::accept(listener, &slots, port).await })
}
