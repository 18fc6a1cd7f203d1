//! The start of a disk: opens its directory, reaches the cluster, and finds or allocates its id.
//!
//! | the file `owner` names | the disk |
//! |---|---|
//! | a disk of this cluster | keeps its id |
//! | a member of this cluster | gets a new id, and its audit offers the chunks |
//! | another cluster or none, and there are no chunks | gets a new id |
//! | the same, and a chunk has a stamp from this master's log | is this cluster's from before a `synod recover`; keeps its id if the master lists it |
//! | the same, and no chunk has | is refused unchanged |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use synod_engine::{ClusterId, NodeId};
use synod_error::{ErrorMessage, message};
use synod_fs_chunks::{Handle, RequestId};
use synod_fs_client::wire::{Request, TIMEOUT, greet, within};
use synod_fs_client::{Client, Options};
use synod_fs_namespace::disks::{DiskCommand, is_disk};
use synod_fs_namespace::{Answer, Command, Done, Error, Query, Response, Server};
use synod_io::random;
use synod_io::task::spawn_blocking;
use tokio::time::sleep;

use super::disk::Disk;
use super::require_writable;
use crate::Store;
use crate::owner::Owner;

/// Timeout for one member's greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two attempts to reach the cluster.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const UNEXPECTED: &str = "the master has given an unexpected answer";

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, ErrorMessage> {
    let result = spawn_blocking(work).await.map_err(ErrorMessage::new)?;
    result.map_err(ErrorMessage::new)
}

impl Disk {
    /// Locks and lists the directory, and changes nothing in it.
    pub(super) async fn open_store(&self) -> Result<Arc<Store>, ErrorMessage> {
        let config = self.config.clone();
        let open = move || require_writable(&config.dir).and_then(|()| Store::lock(&config));
        blocking(open).await.map(Arc::new)
    }

    /// Waits for a member's greeting. Returns its cluster, and the local address that reaches it.
    pub(super) async fn reach_cluster(&self) -> (ClusterId, IpAddr) {
        loop {
            let mut reasons = Vec::new();
            for address in &self.options.members {
                let why = match within(GREETING_TIMEOUT, greet(address)).await {
                    Ok((hello, own_ip)) => {
                        let cluster = ClusterId(hello.cluster);
                        if self.options.cluster.is_none_or(|expected| expected == cluster) {
                            return (cluster, own_ip);
                        }
                        "it belongs to another cluster".into()
                    }
                    Err(error) => error.to_string(),
                };
                reasons.push(format!("{address}: {why}"));
            }
            self.set_obstacle(format!("waiting for the cluster: {}", reasons.join("; ")));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes the directory a disk of `cluster`. Returns its id, and the addresses of members.
    pub(super) async fn join(
        &self,
        cluster: ClusterId,
        store: &Arc<Store>,
    ) -> Result<(NodeId, Vec<String>), ErrorMessage> {
        let mut options = Options::default();
        options.cluster = Some(cluster.0);
        let client = Client::new(&self.options.members, options);
        let Answer::Servers(servers) = self.query(&client, Query::Servers).await? else {
            return Err(UNEXPECTED.into());
        };
        let id = match self.earlier_id(cluster, store, &client, &servers).await? {
            Some(id) => id,
            None => self.allocate_id(&client).await?,
        };
        let store = store.clone();
        blocking(move || store.take_over(Some(Owner { cluster, node: id }))).await?;
        let listed = servers.into_iter().filter(|(id, _)| !is_disk(*id));
        let listed = listed.map(|(_, server)| server.address);
        let mut members = self.options.members.clone();
        members.extend(listed.filter(|address| !self.options.members.contains(address)));
        Ok((id, members))
    }

    /// The id that the disk keeps, if any. Fails if the chunks are not this cluster's.
    async fn earlier_id(
        &self,
        cluster: ClusterId,
        store: &Arc<Store>,
        client: &Client,
        servers: &BTreeMap<NodeId, Server>,
    ) -> Result<Option<NodeId>, ErrorMessage> {
        let dir = self.config.dir.clone();
        let owner = blocking(move || Owner::read(&dir)).await?;
        let id = owner.map(|owner| owner.node).filter(|id| is_disk(*id));
        if owner.is_some_and(|owner| owner.cluster == cluster) {
            return Ok(id);
        }
        if store.inventory().page(Handle::default()).is_empty() {
            return Ok(None);
        }
        if self.has_known_chunk(store, client).await? {
            return Ok(id.filter(|id| servers.contains_key(id)));
        }
        let owner = owner.map_or("an unknown cluster".into(), |owner| owner.to_string());
        Err(message!(
            "it holds the chunks of {owner}, and cluster {:016x} knows none of them; nothing was \
             changed; they may be the last copies, so keep them, and give --disk another directory; \
             if they are from this cluster before a `synod recover`, write this cluster's id into \
             the file `owner`",
            cluster.0
        ))
    }

    async fn has_known_chunk(
        &self,
        store: &Arc<Store>,
        client: &Client,
    ) -> Result<bool, ErrorMessage> {
        let mut from = Some(Handle::default());
        while let Some(start) = from {
            let handles = store.inventory().page(start);
            from = handles.last().and_then(|last| last.0.checked_add(1)).map(Handle);
            let Answer::Located(chunks) = self.query(client, Query::Locate(handles)).await? else {
                return Err(UNEXPECTED.into());
            };
            let (store, chunks) = (store.clone(), chunks.into_iter().flatten().collect::<Vec<_>>());
            if blocking(move || Ok(store.has_proof(&chunks))).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn allocate_id(&self, client: &Client) -> Result<NodeId, ErrorMessage> {
        let id = RequestId { session: random::u64(), number: 1 };
        let request = Request::Command(Command::Disk(id, DiskCommand::Add));
        match self.ask::<Response>(client, &request).await {
            Ok(Done::Disk(id)) => Ok(id),
            Err(Error::Full) => Err("the cluster has the most disks possible".into()),
            Ok(_) | Err(_) => Err(UNEXPECTED.into()),
        }
    }

    async fn query(&self, client: &Client, query: Query) -> Result<Answer, ErrorMessage> {
        let answer: Result<Answer, Error> = self.ask(client, &Request::Query(query)).await;
        answer.map_err(ErrorMessage::new)
    }

    /// Sends a request until the master answers, or the node stops. A disk may start long before its
    /// cluster, and an operator can lift even a denial meanwhile. `/readyz` shows the last error.
    async fn ask<T: DeserializeOwned>(&self, client: &Client, request: &Request) -> T {
        loop {
            match client.links().master(request, TIMEOUT).await {
                Ok(answer) => return answer,
                Err(error) => self.set_obstacle(format!("waiting for the cluster: {error}")),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
