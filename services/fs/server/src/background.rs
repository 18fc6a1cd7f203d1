//! A chunk server's background tasks. A read that fails here marks its replica as damaged, like any
//! other read, and the next heartbeat reports it.

use std::sync::Arc;
use std::time::Duration;

use synod_chunks::Handle;
use synod_files::wire::{Request, TIMEOUT};
use synod_fs_core::Sizes;
use synod_fs_core::server::primaries;
use synod_fs_core::server::scrub::{Input, Pace, Scrub, Step};
use synod_io::random;
use synod_io::sync::lock;
use synod_namespace::{Answer, Error, Heartbeat, Holdings, Query, Server};
use tokio::time::sleep;

use crate::Store;
use crate::server::Node;

const HEARTBEAT: Duration = Duration::from_millis(250);

impl Node {
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        loop {
            lock(&self.buffers).expire(self.now());
            lock(&self.primaries).expire(self.now());
            if self.store.is_unproven() {
                // The audit is looking for the proof. Until then `doctor` reports the directory.
            } else if let Err(fault) = self.on_disk(Store::probe).await {
                // Without heartbeats this server counts as down, and its chunks are copied elsewhere.
                tracing::error!(%fault, "the directory of chunks cannot be written");
                sleep(TIMEOUT).await;
            } else if self.master.members() > 0 {
                let request = Request::Query(Query::Repairs(self.id, self.heartbeat()));
                let answer = self.client.links().master::<Result<Answer, Error>>(&request, TIMEOUT);
                if let Ok(Ok(Answer::Repairs(leases))) = answer.await {
                    for lease in leases {
                        self.drive(lease, primaries::Input::Repair);
                    }
                }
            }
            sleep(HEARTBEAT).await;
        }
    }

    fn heartbeat(&self) -> Heartbeat {
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let server = Server {
            address: self.address.clone(),
            rack: self.config.rack.as_deref().unwrap_or(host).into(),
            is_up: true,
            is_full: self.store.space.is_full(),
            is_alone: self.master.members() == 1,
        };
        self.store.inventory().heartbeat(server)
    }

    /// While this node leads, reports to its duties which nodes are members, draining or
    /// restarting.
    pub(crate) async fn send_rosters(self: Arc<Self>) {
        loop {
            self.master.send_roster().await;
            sleep(HEARTBEAT).await;
        }
    }

    /// Reads all replicas slowly, to find damage in those that no client reads.
    pub(crate) async fn scrub(self: Arc<Self>) {
        let pause = Duration::from_millis(self.config.scrub_pause_ms).max(HEARTBEAT);
        let pace = Pace { bytes_per_s: self.config.scrub_bytes_per_s, pause };
        let mut scrub = Scrub::new(pace, Sizes::REAL, &self.store.inventory(), random::u64());
        let mut input = Input::Start;
        loop {
            let step = scrub.step(input, &self.store.inventory());
            input = match step {
                Step::Holdings(from) => Input::Holdings(self.holdings(from).await),
                Step::Read(handle, stamp, range) => {
                    let read = self.on_disk(move |store| store.read(handle, stamp, range));
                    Input::Read(read.await.is_ok())
                }
                Step::Pause(pause) => {
                    sleep(pause).await;
                    Input::Ready
                }
            };
        }
    }

    /// Asks the master which chunks this server should hold, until it answers.
    pub(crate) async fn holdings(&self, from: Handle) -> Holdings {
        loop {
            if self.master.members() > 0
                && let Ok(Ok(Answer::Holdings(holdings))) =
                    self.master.query(Query::Holdings(self.id, from)).await
            {
                return holdings;
            }
            sleep(HEARTBEAT).await;
        }
    }
}
