//! The start of a disk: opens its directory, reaches the cluster, and finds or allocates its id.
//!
//! | the file `owner` names | the disk |
//! |---|---|
//! | a disk of this cluster | keeps its id |
//! | a member of this cluster | gets a new id, and its audit offers the chunks |
//! | another cluster or none, and there are no chunks | gets a new id |
//! | the same, and the founding is this one, or a chunk has a stamp from this master's log | is this cluster's from before a `synod recover`; keeps its id if the master lists it |
//! | the same, without either proof | is refused unchanged |
//!
//! The disk waits, and writes nothing, while its directory is missing or read-only, belongs to another
//! founding, or is empty at the place where the master knows a disk.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use synod_engine::{ClusterId, FoundingId, NodeId, SmallMap};
use synod_error::ErrorMessage;
use synod_fs_client::wire::{Request, TIMEOUT, greet, within};
use synod_fs_client::{Client, Error as ClientError, Options};
use synod_fs_namespace::chunks::{Handle, RequestId};
use synod_fs_namespace::disks::{DiskAnswer, DiskCommand, DiskQuery, is_disk};
use synod_fs_namespace::{Answer, Command, Done, Error, Query, Response, Server};
use synod_io::random;
use synod_io::task::spawn_blocking;
use synod_tls::{Connector, Denial, address};
use tokio::time::sleep;

use super::disk::{Disk, MAX_RETRY_PAUSE};
use super::{StorageOptions, require_writable};
use crate::Store;
use crate::founding::Provenance;
use crate::owner::Owner;
use crate::server::Node;

const GREETING_TIMEOUT: Duration = Duration::from_secs(2);

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, JoinError> {
    let result = spawn_blocking(work).await.map_err(ErrorMessage::new)?;
    result.map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => JoinError::Rejected(error.to_string()),
        _ => JoinError::NotYet(format!("waiting for the volume: {error}")),
    })
}

pub(super) enum JoinError {
    /// A retry would fail too.
    Rejected(String),
    /// The cluster or the volume may come later.
    NotYet(String),
}

impl From<ErrorMessage> for JoinError {
    fn from(why: ErrorMessage) -> Self {
        Self::Rejected(why.to_string())
    }
}

fn unexpected() -> JoinError {
    JoinError::Rejected("the master has given an unexpected answer".into())
}

fn no_cluster(why: impl std::fmt::Display) -> JoinError {
    JoinError::NotYet(format!("waiting for the cluster: {why}"))
}

#[derive(Clone, Copy)]
pub(super) struct Greeting {
    pub(super) cluster: ClusterId,
    founding: Option<FoundingId>,
    /// The local address that reaches the member.
    pub(super) own_ip: IpAddr,
}

fn is_rejection(reason: &str) -> bool {
    matches!(Denial::decode(reason), Some(Denial::Rejected(_)))
}

/// Greets the members in turn, and prefers one whose founding may use the directory.
async fn greet_any(options: &StorageOptions, found: Provenance) -> Result<Greeting, JoinError> {
    let mut foreign = None;
    let mut reasons = Vec::new();
    let mut is_rejected_by_all = !options.members.is_empty();
    for address in &options.members {
        let why = match within(GREETING_TIMEOUT, greet(address)).await {
            Ok((welcome, own_ip, founding)) => {
                let cluster = ClusterId(welcome.cluster);
                if options.cluster.is_none_or(|expected| expected == cluster) {
                    let greeting = Greeting { cluster, founding, own_ip };
                    if found.conflict(founding).is_none() {
                        return Ok(greeting);
                    }
                    foreign.get_or_insert(greeting);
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
    foreign
        .ok_or_else(|| if is_rejected_by_all { JoinError::Rejected(why) } else { no_cluster(why) })
}

impl Disk {
    /// Locks and lists the directory, and changes nothing in it.
    pub(super) async fn open_store(&self) -> Result<Arc<Store>, JoinError> {
        let config = self.config.clone();
        let open = move || require_writable(&config.dir).and_then(|()| Store::lock(&config));
        let founding = self.founding.clone();
        Ok(Arc::new(blocking(open).await?.in_founding(move || founding.get().copied())))
    }

    pub(super) async fn reach_cluster(&self, store: &Store) -> Result<Greeting, JoinError> {
        greet_any(&self.options, store.provenance()).await
    }

    /// Makes the directory a disk of the greeted cluster. Returns its id, and the addresses of members.
    pub(super) async fn join(
        &self,
        Greeting { cluster, founding, .. }: Greeting,
        store: &Arc<Store>,
        address: &str,
    ) -> Result<(NodeId, Vec<String>), JoinError> {
        let mut options = Options::default();
        options.cluster = Some(cluster.0);
        let wanted = Connector::current().named_founding().or(founding.map(|id| id.0));
        // A restore may need this node's disks.
        let connector = Connector::current().with_founding(move || wanted).for_restore();
        let client = connector.sync_scope(|| Client::new(&self.options.members, options));
        let Answer::Servers(servers) = query(&client, Query::Servers).await? else {
            return Err(unexpected());
        };

        // A member that is joining names no founding, but the one that has answered does.
        let founding = client.links().founding();
        let earlier_id = self.earlier_id(cluster, store, &client, &servers).await?;
        self.require_founding(cluster, store, &client).await?;
        let id = if let Some(id) = earlier_id {
            id
        } else {
            self.require_vacant_mount(store, &client, address).await?;
            self.allocate_id(&client).await?
        };

        let store = store.clone();
        let take_over = move || {
            store.require_same_volume()?;
            store.take_over(Some(Owner { cluster, node: id }))
        };
        blocking(take_over).await?;
        if let Some(id) = founding {
            self.founding.get_or_init(|| id);
        }

        let listed = servers.into_iter().filter(|(id, _)| !is_disk(*id));
        let listed = listed.map(|(_, server)| server.address);
        let mut members = self.options.members.clone();
        members.extend(listed.filter(|address| !self.options.members.contains(address)));
        Ok((id, members))
    }

    async fn require_founding(
        &self,
        cluster: ClusterId,
        store: &Arc<Store>,
        client: &Client,
    ) -> Result<(), JoinError> {
        let unused = store.clone();
        blocking(move || unused.free_if_unused(cluster)).await?;
        let found = store.provenance();
        let Some(why) = found.conflict(client.links().founding()) else { return Ok(()) };

        // A storage node of an earlier release records no founding, even in a new cluster.
        if found == Provenance::Unnamed && self.has_known_chunk(store, client).await? {
            store.accept_provenance();
            return Ok(());
        }
        Err(JoinError::NotYet(format!(
            "the disk is not served: {why}; nothing was changed; start the members with their data \
             directories, or give --disk another directory"
        )))
    }

    /// Identifies the place of the directory. The port tells containers on one address apart.
    fn mount(&self, address: &str) -> u64 {
        let dir = std::path::absolute(&self.config.dir).unwrap_or_else(|_| self.config.dir.clone());
        let dir = PathBuf::from_iter(dir.components());
        let port = self.options.listen.map_or(0, |first| first.port());
        synod_codec::hash(format!("{}:{port}{}", address::host(address), dir.display()).as_bytes())
    }

    /// Refuses an empty directory in the place of a known disk: it is that disk's bare mount point.
    async fn require_vacant_mount(
        &self,
        store: &Store,
        client: &Client,
        address: &str,
    ) -> Result<(), JoinError> {
        if client.links().founding().is_none() || store.inventory().counts().0 > 0 {
            return Ok(());
        }
        match query(client, Query::Disk(DiskQuery::DiskAt(self.mount(address)))).await? {
            Answer::Disk(DiskAnswer::DiskAt(None)) => Ok(()),
            Answer::Disk(DiskAnswer::DiskAt(Some(NodeId(id)))) => Err(JoinError::NotYet(format!(
                "waiting for the volume of disk {id}, which was served from this directory; mount \
                 it, or run `synod fs disks remove {id}` if it was replaced for good"
            ))),
            _ => Err(unexpected()),
        }
    }

    /// Records the disk's place at the master, since a storage node has no other volume for that.
    /// In a cluster of an earlier release, first waits for the founding id that the upgrade brings.
    pub(super) async fn record_mount(self: Arc<Self>, node: Arc<Node>) {
        while self.founding.get().is_none() {
            sleep(MAX_RETRY_PAUSE).await;
            let leader = node.client.links().master_address().unwrap_or_default();
            if let Ok((welcome, _, Some(id))) = within(GREETING_TIMEOUT, greet(&leader)).await
                && welcome.cluster == node.cluster.0
                && id.is_upgraded()
            {
                self.founding.get_or_init(|| id);
            }
        }

        // The copy of a running disk is never accepted, and must not take over its record.
        drop(node.standing.subscribe().wait_for(|standing| standing.accepted_at.is_some()).await);
        let id = RequestId { session: random::u64(), number: 1 };
        let mount = DiskCommand::Mount(node.id, self.mount(&node.address));
        let request = Request::Command(Command::Disk(id, mount));
        while ask::<Response>(&node.client, &request).await.is_err() {
            sleep(MAX_RETRY_PAUSE).await;
        }
        tracing::info!(disk = node.id.0, "the master has recorded the directory of the disk");
    }

    /// The id that the disk keeps, if any. Fails if the chunks are not this cluster's.
    async fn earlier_id(
        &self,
        cluster: ClusterId,
        store: &Arc<Store>,
        client: &Client,
        servers: &SmallMap<NodeId, Server>,
    ) -> Result<Option<NodeId>, JoinError> {
        let dir = self.config.dir.clone();
        let owner = blocking(move || Owner::read(&dir)).await?;
        let id = owner.map(|owner| owner.node).filter(|id| is_disk(*id));
        if owner.is_some_and(|owner| owner.cluster == cluster) {
            return Ok(id);
        }
        if store.inventory().page(Handle::default()).is_empty() {
            return Ok(None);
        }
        // `synod recover` draws a new cluster id, but keeps the founding.
        let is_survivor = matches!(store.provenance(), Provenance::Named(id, _) if Some(id) == client.links().founding());
        if is_survivor || self.has_known_chunk(store, client).await? {
            return Ok(id.filter(|id| servers.contains_key(id)));
        }
        let owner = owner.map_or("an unknown cluster".into(), |owner| owner.to_string());
        Err(JoinError::Rejected(format!(
            "it holds the chunks of {owner}, and cluster {:016x} knows none of them; nothing was \
             changed; they may be the last copies, so keep them, and give --disk another directory; \
             if they are from this cluster before a `synod recover`, write this cluster's id into \
             the file `owner`",
            cluster.0
        )))
    }

    async fn has_known_chunk(
        &self,
        store: &Arc<Store>,
        client: &Client,
    ) -> Result<bool, JoinError> {
        let mut from = Some(Handle::default());
        while let Some(start) = from {
            let handles = store.inventory().page(start);
            from = handles.last().and_then(|last| last.0.checked_add(1)).map(Handle);
            let Answer::Located(chunks) = query(client, Query::Locate(handles)).await? else {
                return Err(unexpected());
            };
            let (store, chunks) = (store.clone(), chunks.into_iter().flatten().collect::<Vec<_>>());
            if blocking(move || Ok(store.has_proof(&chunks))).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn allocate_id(&self, client: &Client) -> Result<NodeId, JoinError> {
        let request = Request::Command(Command::Disk(self.allocation, DiskCommand::Add));
        match ask::<Response>(client, &request).await? {
            Ok(Done::Disk(id)) => Ok(id),
            Err(Error::Full) => {
                Err(JoinError::Rejected("the cluster has the most disks possible".into()))
            }
            Ok(_) | Err(_) => Err(unexpected()),
        }
    }
}

async fn query(client: &Client, query: Query) -> Result<Answer, JoinError> {
    let answer: Result<Answer, Error> = ask(client, &Request::Query(query)).await?;
    answer.map_err(|error| JoinError::Rejected(error.to_string()))
}

async fn ask<T: DeserializeOwned>(client: &Client, request: &Request) -> Result<T, JoinError> {
    client.links().master(request, TIMEOUT).await.map_err(|error| match error {
        ClientError::Denied(why) if is_rejection(&why) => JoinError::Rejected(why),
        error => no_cluster(error),
    })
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
        assert!(matches!(greet_any(&options, Provenance::Free).await, Err(JoinError::NotYet(_))));

        options.members = vec![rejecting(), rejecting()];
        assert!(matches!(greet_any(&options, Provenance::Free).await, Err(JoinError::Rejected(_))));
    }
}
