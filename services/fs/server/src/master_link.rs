//! A chunk server's way to the master.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use synod_engine::NodeId;
use synod_fs_client::wire::{Request, TIMEOUT};
use synod_fs_client::{Client, Error, Links};
use synod_fs_namespace::chunks::Handle;
use synod_fs_namespace::{Answer, Holdings, Query};
use synod_io::task::next_tick;
use synod_runtime::Unfit;
use tokio::time::{sleep, timeout};

use crate::heartbeat::HEARTBEAT;
use crate::master::Master;

/// Time after which a member that believes that it leads asks the others.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(3);
/// With a shorter `silence_ms`, the operator wants quick reactions, and no task slows down.
const MIN_SILENCE_MS: u64 = 5_000;

/// Reaches the master through a member's own copy, or over the network.
///
/// Queries are linearizable on both ways. A request is tried locally only on the leader.
#[derive(Clone)]
pub(crate) struct MasterLink {
    /// `None` on a disk of a storage node.
    local: Option<Arc<Master>>,
    client: Client,
    may_slow_down: bool,
}

impl MasterLink {
    pub(crate) fn new(local: Option<Arc<Master>>, client: Client, silence_ms: u64) -> Self {
        Self { local, client, may_slow_down: silence_ms >= MIN_SILENCE_MS }
    }

    /// A member's copy of the master.
    pub(crate) fn local(&self) -> Option<&Master> {
        self.local.as_deref()
    }

    pub(crate) fn links(&self) -> &Links {
        self.client.links()
    }

    /// Sends a linearizable query to the master. Returns `None` if it gets no answer.
    pub(crate) async fn query(&self, query: Query) -> Option<Answer> {
        match self.local() {
            Some(master) if master.members() == 0 => None,
            Some(master) => master.query(query).await.ok()?.ok(),
            None => self.links().query(query, TIMEOUT).await.ok(),
        }
    }

    /// Sends a request to the master. A member that leads tries `locally` first, which saves a
    /// round trip. The request must be safe to repeat.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        request: &Request,
        locally: impl Future<Output = Option<T>>,
    ) -> Result<T, Error> {
        let started_at = Instant::now();
        if self.local().is_some_and(Master::leads)
            && let Ok(Some(reply)) = timeout(LOCAL_TIMEOUT, locally).await
        {
            return Ok(reply);
        }
        self.links().master(request, TIMEOUT.saturating_sub(started_at.elapsed())).await
    }

    /// Whether a fault keeps new chunks off this server. A full one has its own limit, and must stay a
    /// holder of the chunks that it has.
    pub(crate) fn is_out_of_service(&self) -> bool {
        let fault = self.local().and_then(|master| master.group.health().fault());
        fault.is_some_and(|fault| fault != Unfit::OutOfRoom)
    }

    /// Asks the master which chunks `server` should hold, until it answers.
    pub(crate) async fn holdings(&self, server: NodeId, from: Handle) -> Holdings {
        loop {
            if let Some(Answer::Holdings(holdings)) =
                self.query(Query::Holdings(server, from)).await
            {
                return holdings;
            }
            sleep(HEARTBEAT).await;
        }
    }

    /// Sleeps for `busy`. On a member with a quiet log, sleeps until the next multiple of `quiet`.
    pub(crate) async fn pause(&self, busy: Duration, quiet: Duration) {
        let (Some(master), true) = (self.local(), self.may_slow_down) else {
            return sleep(busy).await;
        };
        let mut leaders = master.group.leader_changes();
        leaders.mark_unchanged();
        if !master.is_quiet() {
            return sleep(busy).await;
        }

        // A new leader knows nothing about the servers until they report.
        tokio::select! {
            () = next_tick(quiet) => {}
            Ok(()) = leaders.changed() => {}
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use futures_util::FutureExt;
    use synod_fs_client::Options;

    use super::*;

    /// The link of a disk that knows no member.
    pub(crate) fn alone() -> MasterLink {
        MasterLink::new(None, Client::new([""; 0], Options::default()), MIN_SILENCE_MS)
    }

    #[tokio::test]
    async fn a_disk_never_answers_for_the_master_and_never_slows_down() {
        let link = alone();
        let asked = link.ask(&Request::DiskSpace, async { Some(7) }).now_or_never();
        assert!(!matches!(asked, Some(Ok(7))) && !link.is_out_of_service());
        link.pause(Duration::ZERO, Duration::from_hours(1)).await;
    }
}
