//! Blocking commands at the plain port. Each waits at its primary, on a link of its own.

use std::time::Duration;

use synod_redis_client::reply;
use synod_redis_keyspace::Reply;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::dispatch::{RETRY_PAUSE, UNAVAILABLE, WAIT_TIMEOUT};
use super::link::{Link, Settings};
use super::{Proxy, REFUSED};
use crate::session::Session;

/// Interval between checks whether the slot has another primary.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

impl Proxy {
    /// Runs a blocking command. After a failover or a move it starts again, with its whole timeout.
    pub(crate) async fn block(
        &mut self,
        session: &mut Session,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let slot = match self.plan(args.iter().map(|arg| arg.to_vec()).collect()) {
            Ok(split) => split.pieces[0].0.unwrap_or(0),
            Err(error) => return Reply::new(out, session.protocol).error(&error.to_string()),
        };
        let settings = Settings::of(session);
        let attempts = async {
            let mut deadline = Instant::now() + WAIT_TIMEOUT;
            while Instant::now() < deadline {
                let began = Instant::now();
                if let Some(reply) = self.attempt(slot, &settings, args).await {
                    return reply;
                }
                // Only the time without a primary counts.
                if began.elapsed() > CHECK_INTERVAL && self.host.pool.failures().is_empty() {
                    deadline = Instant::now() + WAIT_TIMEOUT;
                }
                sleep(RETRY_PAUSE).await;
            }
            UNAVAILABLE.into()
        };
        // Dropping the link ends the wait at the primary.
        tokio::select! {
            biased;
            reply = attempts => out.extend(reply),
            why = session.interruption(args, None, socket) => session.interrupted(&why, out),
        }
    }

    async fn attempt(&self, slot: u16, settings: &Settings, args: &[&[u8]]) -> Option<Vec<u8>> {
        let primary = || self.host.picture().host_of(slot).map(|(node, _)| node);
        let node = primary()?;
        let mut link = Link::take(&self.host, node, settings).await?;
        let call = async {
            let preamble = link.connection.call(&[b"CLIENT", b"FORWARD"]).await.ok()?;
            reply::error(&preamble).is_none().then_some(())?;
            link.connection.call(args).await.ok()
        };
        // A primary that still runs ends the wait by itself, so no item is lost with the link.
        let replaced = async {
            let mut checks = 0;
            while checks < 4 {
                sleep(CHECK_INTERVAL).await;
                checks = if primary() == Some(node) { 0 } else { checks + 1 };
            }
        };
        let reply = tokio::select! {
            biased;
            reply = call => reply?,
            () = replaced => return None,
        };
        link.give_back(&self.host, node);
        (reply != REFUSED).then_some(reply)
    }
}
