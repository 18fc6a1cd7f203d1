//! The cluster that a benchmark connects to.

use synod_client::{KvClient, Options};
use synod_harness::workload::Server;
use synod_kit::bench::{Error, Result};

#[derive(Clone, Debug)]
pub struct Servers {
    pub nodes: Vec<Server>,
    pub options: Options,
}

impl Servers {
    /// Connects a new client.
    pub async fn connect(&self) -> Result<KvClient> {
        let kv = KvClient::connect(self.addresses(), self.options.clone()).await;
        kv.map_err(|error| Error::Unreachable(error.to_string()))
    }

    /// The client addresses of the key-value store.
    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }
}
