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
use synod_fs_client::{Client, Error as ClientError, Options};
use synod_fs_namespace::disks::{DiskCommand, is_disk};
use synod_fs_namespace::{Answer, Command, Done, Error, Query, Response, Server};
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_tls::Denial;
use tokio::time::sleep;

use super::disk::Disk;
use super::{StorageOptions, require_writable};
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

/// The failure of one attempt to reach the cluster.
enum JoinError {
    /// The cluster does not accept this node's credentials. A retry would be denied too.
    Rejected(String),
    /// The cluster may answer later.
    NotYet(String),
}

fn is_rejection(reason: &str) -> bool {
    matches!(Denial::decode(reason), Some(Denial::Rejected(_)))
}

/// Greets the members in turn. Returns the cluster, and the local address that reaches it.
async fn greet_any(options: &StorageOptions) -> Result<(ClusterId, IpAddr), JoinError> {
    let mut reasons = Vec::new();
    let mut is_rejected_by_all = !options.members.is_empty();
    for address in &options.members {
        let why = match within(GREETING_TIMEOUT, greet(address)).await {
            Ok((hello, own_ip)) => {
                let cluster = ClusterId(hello.cluster);
                if options.cluster.is_none_or(|expected| expected == cluster) {
                    return Ok((cluster, own_ip));
                }
                "it belongs to another cluster".into()
            }
            Err(error) => error.to_string(),
        };

        // A single rejection is not final: the address may be that of another cluster.
        is_rejected_by_all &= is_rejection(&why);
        reasons.push(format!("{address}: {why}"));
    }
    let why = reasons.join("; ");
    Err(if is_rejected_by_all { JoinError::Rejected(why) } else { JoinError::NotYet(why) })
}

impl Disk {
    /// Locks and lists the directory, and changes nothing in it.
    pub(super) async fn open_store(&self) -> Result<Arc<Store>, ErrorMessage> {
        let config = self.config.clone();
        let open = move || require_writable(&config.dir).and_then(|()| Store::lock(&config));
        blocking(open).await.map(Arc::new)
    }

    /// Waits for a member's greeting, since a disk may start long before its cluster. Returns the
    /// cluster, and the local address that reaches it.
    pub(super) async fn reach_cluster(&self) -> Result<(ClusterId, IpAddr), ErrorMessage> {
        loop {
            match greet_any(&self.options).await {
                Ok(reached) => return Ok(reached),
                Err(error) => self.wait_after(error).await?,
            }
        }
    }

    /// Pauses before the next attempt, or fails if it cannot succeed. `/readyz` shows the reason.
    async fn wait_after(&self, error: JoinError) -> Result<(), ErrorMessage> {
        match error {
            JoinError::Rejected(why) => return Err(why.into()),
            JoinError::NotYet(why) => self.set_obstacle(format!("waiting for the cluster: {why}")),
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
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
        match self.ask::<Response>(client, &request).await? {
            Ok(Done::Disk(id)) => Ok(id),
            Err(Error::Full) => Err("the cluster has the most disks possible".into()),
            Ok(_) | Err(_) => Err(UNEXPECTED.into()),
        }
    }

    async fn query(&self, client: &Client, query: Query) -> Result<Answer, ErrorMessage> {
        let answer: Result<Answer, Error> = self.ask(client, &Request::Query(query)).await?;
        answer.map_err(ErrorMessage::new)
    }

    /// Sends a request until the master answers or rejects this node, or the node stops.
    async fn ask<T: DeserializeOwned>(
        &self,
        client: &Client,
        request: &Request,
    ) -> Result<T, ErrorMessage> {
        loop {
            let error = match client.links().master(request, TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(ClientError::Denied(why)) if is_rejection(&why) => JoinError::Rejected(why),
                Err(error) => JoinError::NotYet(error.to_string()),
            };
            self.wait_after(error).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Starts a member that answers one request with this error. Returns its address.
    fn member(status: &'static str, reason: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let head = BufReader::new(&stream).lines().map(Result::unwrap);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let body = format!(r#"{{"error":"{reason}"}}"#);
            write!(stream, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        });
        address
    }

    #[tokio::test]
    async fn a_disk_gives_up_only_if_every_member_rejects_it() {
        let rejecting = || member("401 Unauthorized", "permission denied: no certificate");
        let starting = member("503 Service Unavailable", "permission denied for now: no users");

        let members = vec![rejecting(), starting];
        let mut options = StorageOptions { members, ..StorageOptions::default() };
        assert!(matches!(greet_any(&options).await, Err(JoinError::NotYet(_))));

        options.members = vec![rejecting(), rejecting()];
        assert!(matches!(greet_any(&options).await, Err(JoinError::Rejected(_))));
    }
}
