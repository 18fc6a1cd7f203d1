//! Sends the clients of both modes away while the node has a fault.

use std::sync::Arc;
use std::time::Duration;

use synod_io::sync::lock;
use synod_runtime::Unfit;
use tokio::time::sleep;

use crate::connection::PortKind;
use crate::front::Front;

/// Interval between checks while a fault lasts, because another one may take its place.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Front {
    /// The fault that closes a port of this kind.
    pub(crate) fn fault_at(&self, port: PortKind) -> Option<Unfit> {
        // The sharded cache needs no disk, and must not stop with one that all nodes share.
        let is_harmless = |fault| match port {
            PortKind::Cluster | PortKind::Plain => {
                matches!(fault, Unfit::DiskHung | Unfit::OutOfRoom)
            }
            PortKind::Durable => false,
            // A sentinel uses no data, and its subscribers must learn of the next leader.
            PortKind::Sentinel => fault != Unfit::Gated,
        };
        self.health.fault().filter(|fault| !is_harmless(*fault))
    }

    /// Closes the connections that were open before a fault, with their subscriptions and blocked
    /// commands. Never returns.
    pub(crate) async fn close_on_faults(self: Arc<Self>) {
        loop {
            self.health.failed().await;
            for client in lock(&self.clients).values() {
                if self.fault_at(client.port).is_some() {
                    client.mailbox.close();
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
