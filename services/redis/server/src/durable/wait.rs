//! `WAIT`, which counts the followers that have stored the client's writes.

use std::time::Duration;

use synod_redis_keyspace::{Reply, parse_i64};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::node::Node;
use super::session::Session;
use crate::client::{Interruption, NOT_AN_INTEGER, deadline};

/// The pause between questions to the leader doubles within these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The number of replicas, and the timeout in milliseconds.
pub(super) fn parse(args: &[&[u8]]) -> Result<(usize, u64), &'static str> {
    let (wanted, timeout_ms) = parse_i64(args[1]).zip(parse_i64(args[2])).ok_or(NOT_AN_INTEGER)?;
    let timeout_ms = timeout_ms.try_into().or(Err("ERR timeout is negative"))?;
    Ok((wanted.try_into().unwrap_or(0), timeout_ms))
}

impl Node {
    /// Keeps `count` at the number of connected replicas that have all writes which were
    /// acknowledged before the call. Returns once that is `wanted`.
    async fn count_replicas(&self, wanted: usize, count: &mut usize) {
        // The log's published status may be older than the client's last reply. The state is not,
        // once a majority has confirmed it.
        while !self.is_current().await {
            sleep(MAX_PAUSE).await;
        }
        let index = self.lock().server.state().index();

        let mut pause = MIN_PAUSE;
        loop {
            if let Some(view) = self.directory.next_view().await {
                *count = view.connected_replicas().filter(|other| other.offset >= index).count();
            }
            if *count >= wanted {
                return;
            }
            sleep(pause).await;
            pause = MAX_PAUSE.min(2 * pause);
        }
    }
}

impl Session {
    /// Runs `WAIT` outside a transaction.
    pub(super) async fn wait_for_replicas(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let (wanted, timeout_ms) = match parse(args) {
            Ok(parsed) => parsed,
            Err(error) => return Reply::new(out, self.client.protocol).error(error),
        };

        // Every write that the client has seen is on a majority, so the usual `WAIT 1` costs nothing.
        let (certain, mut counted) = (self.node.replicas(), 0);
        if wanted > certain {
            self.client.mailbox.set_blocked(true);
            let interruption = tokio::select! {
                () = self.node.count_replicas(wanted, &mut counted) => None,
                why = self.client.interruption(args, deadline(timeout_ms), socket) => Some(why),
            };
            self.client.mailbox.set_blocked(false);
            if let Some(why) = interruption.filter(|why| *why != Interruption::Timeout) {
                return self.client.interrupted(&why, out);
            }
        }
        Reply::new(out, self.client.protocol).integer(certain.max(counted) as i64);
    }
}
