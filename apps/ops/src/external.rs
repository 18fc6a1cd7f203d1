//! A backup's copy of a service whose data is outside the replicated log.

use serde_json::{Map, Value};
use synod_cli::target::Target;
use synod_error::ErrorMessage;
use synod_host::{SERVICES, Service};
use synod_http::backup::external::{ExternalData, Transfer};
use synod_tls::Connector;

use crate::args::node_timeout;
use crate::survey::Survey;

pub(crate) struct ServiceCopy {
    pub(crate) name: &'static str,
    data: ExternalData,
    items: u64,
    bytes: u64,
}

impl ServiceCopy {
    /// An empty copy, if this program has such a service.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let service = Service::named(name)?;
        Some(Self { name: service.name, data: service.external_data()?, items: 0, bytes: 0 })
    }

    /// The names of all services that have a copy.
    pub(crate) fn names() -> Vec<&'static str> {
        let external = SERVICES.iter().filter(|service| service.external_data().is_some());
        external.map(|service| service.name).collect()
    }

    pub(crate) fn connect(&self, target: &Target, survey: &Survey) -> Box<dyn Transfer> {
        let nodes: Vec<_> = survey.nodes.iter().map(|node| node.address.clone()).collect();
        (self.data.connect)(&nodes, node_timeout(target))
    }

    /// Like [`connect`](Self::connect), also while the service refuses clients for lack of this copy.
    pub(crate) fn connect_for_restore(
        &self,
        target: &Target,
        survey: &Survey,
    ) -> Box<dyn Transfer> {
        Connector::current().for_restore().sync_scope(|| self.connect(target, survey))
    }

    /// Adds a chunk to the counts. Fails if the chunk cannot be written back.
    pub(crate) fn count(&mut self, chunk: &[u8]) -> Result<(), ErrorMessage> {
        let (items, bytes) = (self.data.count)(chunk)?;
        self.items += items;
        self.bytes += bytes;
        Ok(())
    }

    pub(crate) fn facts(&self) -> Map<String, Value> {
        let counts = [(self.data.items, self.items), ("bytes", self.bytes)];
        counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect()
    }
}
