//! The last request of each client, by which repeated requests are recognised.

use alloc::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_consensus::Index;

use crate::{Name, Response};

/// Maximum number of clients whose last request is remembered. Beyond it, the longest-idle client
/// is evicted, and a request that it repeats is applied again.
pub const MAX_CLIENTS: usize = 10_000;

/// A queue, and the id of one of its clients.
pub(crate) type Client = (Name, u64);

/// A client's last request, with its response and log index.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Last {
    pub(crate) number: u64,
    pub(crate) response: Response,
    pub(crate) index: Index,
}

#[derive(Clone, Default)]
pub(crate) struct Clients {
    requests: OrdMap<Client, Last>,
    /// The clients by the index of their last request, so that eviction needs no scan.
    by_age: OrdSet<(Index, Client)>,
}

impl Clients {
    pub(crate) fn requests(&self) -> &OrdMap<Client, Last> {
        &self.requests
    }

    /// Stores a client's last request. A new client evicts the longest-idle one if there is no room.
    pub(crate) fn record(&mut self, client: Client, mut last: Last) {
        // The description would stay in memory after the task is done.
        if let Response::Offered(offer) = &mut last.response {
            offer.work = Arc::default();
        }

        if let Some(previous) = self.requests.get(&client) {
            self.by_age.remove(&(previous.index, client.clone()));
        } else if self.requests.len() >= MAX_CLIENTS
            && let Some((_, idle)) = self.by_age.remove_min()
        {
            self.requests.remove(&idle);
        }
        self.by_age.insert((last.index, client.clone()));
        self.requests.insert(client, last);
    }
}
