//! A chunk server's background tasks. A read that fails here marks its replica as damaged, like any
//! other read, and the next heartbeat reports it.

use std::sync::Arc;
use std::time::Duration;

use synod_fs_chunks::Handle;
use synod_fs_core::Sizes;
use synod_fs_core::server::scrub::{Input, Pace, Scrub, Step};
use synod_fs_namespace::{Answer, Holdings, Query};
use synod_io::random;
use tokio::time::sleep;

use crate::heartbeat::HEARTBEAT;
use crate::master::Master;
use crate::server::Node;

impl Master {
    /// While this node leads, reports to its duties which nodes are members, draining or
    /// restarting.
    pub(crate) async fn send_rosters(self: Arc<Self>) {
        loop {
            self.send_roster().await;
            sleep(HEARTBEAT).await;
        }
    }
}

impl Node {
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
            if let Some(Answer::Holdings(holdings)) =
                self.query(Query::Holdings(self.id, from)).await
            {
                return holdings;
            }
            sleep(HEARTBEAT).await;
        }
    }
}
