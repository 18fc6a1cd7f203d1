//! Directories and files by their paths.
//!
//! Next: `Links::master` in `links.rs`, which carries each command and query to the master.

use std::io::ErrorKind::PermissionDenied;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap};
use synod_fs_core::client::Sessions;
use synod_fs_namespace::chunks::{BLOCK_BYTES, Fault, RequestId};
use synod_fs_namespace::{Answer, Command, Done, InodeId, PAGE, Query, Response};
use synod_io::random;
use synod_io::sync::lock;

use crate::links::Pending;
use crate::pins::Pins;
use crate::session::Binding;
use crate::staging::Staging;
use crate::wire::{DiskSpace, Request, within};
use crate::{
    Access, Change, Deleted, Error, File, Health, Layout, Links, Path, Refusal, SNAPSHOTS, Server,
    Status, Survey, Usage,
};

/// The settings of a [`Client`]. Start with the default and change fields as needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Timeout, including retries, of one request or one piece of a large read or write. Default:
    /// 30 s.
    pub timeout_ms: u32,
    /// The owner of new files and directories. Default: `synod`.
    pub user: String,
    /// The id of the cluster. Without it, the first that answers is taken.
    pub cluster: Option<u64>,
    /// The chunk server to read from, if it has a copy.
    pub near: Option<NodeId>,
    /// Whether a node may answer from its own state, without a majority. See [`Client::staleness`].
    pub stale_reads: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout_ms: 30_000,
            user: "synod".into(),
            cluster: None,
            near: None,
            stale_reads: false,
        }
    }
}

/// A client of one file system. Clones share its connections, and any number of tasks may use it at once.
#[derive(Clone)]
pub struct Client(Arc<Shared>, Option<Binding>);

struct Shared {
    options: Options,
    links: Links,
    sessions: Mutex<Sessions>,
    pins: Pins,
    staging: Staging,
    staleness: Mutex<Option<Duration>>,
}

/// Checks that a new file at `path` would appear in listings, snapshots and backups.
///
/// # Errors
/// [`Error::ReservedName`] if any name in the path is [`SNAPSHOTS`].
pub fn check_visible(path: &Path) -> Result<(), Error> {
    if path.names().any(|name| name == SNAPSHOTS) { Err(Error::ReservedName) } else { Ok(()) }
}

/// Sends the query of this name, and unwraps the answer of the same name.
macro_rules! ask {
    ($client:expr, $name:ident $(($($argument:expr),+))?) => {
        match $client.query(Query::$name $(($($argument),+))?, None).await? {
            Answer::$name(answer) => answer,
            _ => return Err(Error::unexpected()),
        }
    };
}

impl Client {
    /// A client of the cluster that has nodes at these HTTP addresses, `host:port`. It connects when it
    /// is first used, within a tokio runtime, by the [`Connector`](synod_tls::Connector) that is current now.
    pub fn new(addresses: impl IntoIterator<Item = impl Into<String>>, options: Options) -> Self {
        let addresses = addresses.into_iter().map(Into::into).collect();
        let links = Links::new(addresses, options.cluster, options.near);
        Self(
            Arc::new(Shared {
                options,
                links,
                sessions: Mutex::default(),
                pins: Pins::default(),
                staging: Staging::default(),
                staleness: Mutex::new(Some(Duration::ZERO)),
            }),
            None,
        )
    }

    /// A clone whose commands belong to the session of `binding`.
    pub(crate) fn bound(&self, binding: Option<Binding>) -> Self {
        Self(self.0.clone(), binding)
    }

    /// Sends a command to the master, in this client's session if it has one.
    pub(crate) async fn command(
        &self,
        request: &Request,
        time: Duration,
    ) -> Result<Response, Error> {
        match &self.1 {
            Some(binding) => binding.command(request, time).await,
            None => self.links().master(request, time).await,
        }
    }

    /// Fails if this client is bound to locks that are lost. Waits while they are in doubt.
    pub(crate) async fn check_fence(&self) -> Result<(), Error> {
        let Some(binding) = &self.1 else { return Ok(()) };
        binding.session().await.map(drop)
    }

    /// The status of the file or directory at `path`.
    pub async fn status(&self, path: &Path) -> Result<Status, Error> {
        Ok(ask!(self, Status(path.clone())))
    }

    /// The status at `path`, or `None` if it does not exist.
    pub async fn find(&self, path: &Path) -> Result<Option<Status>, Error> {
        match self.status(path).await {
            Err(Error::Refused(Refusal::NotFound)) => Ok(None),
            status => status.map(Some),
        }
    }

    /// The entries of a directory, in the order of their names.
    pub async fn list(&self, path: &Path) -> Result<Vec<(String, Status)>, Error> {
        let mut entries: Vec<(String, Status)> = Vec::new();
        loop {
            let page = self.list_after(path, entries.last().map_or("", |(name, _)| name)).await?;
            let is_last = page.len() < PAGE;
            entries.extend(page);
            if is_last {
                return Ok(entries);
            }
        }
    }

    /// Up to 500 entries whose names come after `after`.
    async fn list_after(&self, path: &Path, after: &str) -> Result<Vec<(String, Status)>, Error> {
        Ok(ask!(self, Entries(path.clone(), after.into())))
    }

    /// The usage of the tree at `path`.
    pub async fn usage(&self, path: &Path) -> Result<Usage, Error> {
        Ok(ask!(self, Usage(path.clone())))
    }

    /// The restorable deletions at or below `path`, oldest first.
    pub async fn trash(&self, path: &Path) -> Result<Vec<Deleted>, Error> {
        let mut trash: Vec<Deleted> = Vec::new();
        loop {
            let page =
                ask!(self, Trash(path.clone(), trash.last().map_or(0, |last| last.number + 1)));
            if page.is_empty() {
                return Ok(trash);
            }
            trash.extend(page);
        }
    }

    /// The chunk servers.
    pub async fn servers(&self) -> Result<SmallMap<NodeId, Server>, Error> {
        Ok(ask!(self, Servers))
    }

    /// The size and the available space of a chunk server's disk.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the server is down.
    pub async fn disk_space(&self, server: NodeId) -> Result<DiskSpace, Error> {
        let exchange =
            async { self.links().connect(server).await?.call(&Request::DiskSpace).await };
        match within(self.timeout(), exchange).await {
            Ok(Ok(space)) => Ok(space),
            Ok(Err::<_, Fault>(fault)) => Err(Error::Unavailable(fault.to_string())),
            Err(error) if error.kind() == PermissionDenied => Err(Error::Denied(error.to_string())),
            Err(error) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// The replication health of all chunks.
    pub async fn health(&self) -> Result<Health, Error> {
        Ok(ask!(self, Health))
    }

    /// [`health`](Self::health), with the files that are in danger.
    pub async fn survey(&self) -> Result<Survey, Error> {
        Ok(*ask!(self, Survey))
    }

    /// The usage of the trash that was deleted at or below `path`.
    pub async fn trash_usage(&self, path: &Path) -> Result<Usage, Error> {
        Ok(ask!(self, TrashUsage(path.clone())))
    }

    /// Opens a file that exists.
    pub async fn open(&self, path: &Path) -> Result<File, Error> {
        let Status { id, layout, size, .. } = self.status(path).await?;
        Ok(File::new(self.clone(), path, id, layout.ok_or(Refusal::IsADirectory)?, size))
    }

    /// Makes an empty file, and the directories above it. The name must be free.
    pub async fn create(&self, path: &Path, layout: Layout) -> Result<File, Error> {
        self.create_as(path, layout, Access::new(&self.0.options.user, 0o644), false).await
    }

    /// Like `create`, with this owner and mode. With `replace`, an existing file goes to the trash.
    pub async fn create_as(
        &self,
        path: &Path,
        layout: Layout,
        access: Access,
        replace: bool,
    ) -> Result<File, Error> {
        if layout.chunk_bytes < BLOCK_BYTES {
            return Err(Refusal::BadLayout.into());
        }
        let id = self.propose(path, Change::Create { access, layout, replace }).await?;
        Ok(File::new(self.clone(), path, id, layout, 0))
    }

    /// Makes a directory, and those above it, unless it exists.
    pub async fn make_directory(&self, path: &Path) -> Result<(), Error> {
        self.change(path, Change::MakeDirectory(Access::new(&self.0.options.user, 0o755))).await
    }

    /// Renames, deletes, undeletes, takes a snapshot or sets attributes, atomically.
    pub async fn change(&self, path: &Path, change: Change) -> Result<(), Error> {
        self.propose(path, change).await.map(drop)
    }

    /// Upper bound on the age of this client's answers so far. `None` if one came from a node that
    /// has had no contact with a leader since it started. Zero without [`Options::stale_reads`].
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        *lock(&self.0.staleness)
    }

    pub(crate) fn pins(&self) -> &Pins {
        &self.0.pins
    }

    pub(crate) fn staging(&self) -> &Staging {
        &self.0.staging
    }

    /// The client's connections.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.0.links
    }

    async fn propose(&self, path: &Path, change: Change) -> Result<InodeId, Error> {
        let id = self.begin_request();
        let request = Request::Command(Command::Change(id, path.clone(), change));
        let response = self.command(&request, self.timeout()).await?;
        self.end_request(id);
        match response? {
            Done::Changed(inode) => Ok(inode),
            Done::Inode(Err(error)) => Err(error.into()),
            _ => Err(Error::unexpected()),
        }
    }

    /// Whether the client may read from a node that lags.
    pub(crate) fn reads_stale(&self) -> bool {
        self.0.options.stale_reads
    }

    /// Sends a query to the master. `within` names the file for the permission check.
    pub(crate) fn query<'a>(
        &'a self,
        query: Query,
        within: Option<&'a Path>,
    ) -> Pending<'a, Result<Answer, Error>> {
        Box::pin(async move {
            if !self.0.options.stale_reads {
                let request = Request::Query(query).within(within);
                let answer: Result<Answer, Refusal> =
                    self.links().master(&request, self.timeout()).await?;
                return answer.map_err(Error::Refused);
            }

            let request = Request::StaleQuery(query).within(within);
            let (answer, age): (Result<Answer, Refusal>, Option<Duration>) =
                self.links().master(&request, self.timeout()).await?;
            let mut worst = lock(&self.0.staleness);
            *worst = worst.zip(age).map(|(worst, age)| worst.max(age));
            answer.map_err(Error::Refused)
        })
    }

    /// The deadline of an operation that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        self.links().now() + self.timeout()
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.0.options.timeout_ms.into())
    }

    pub(crate) fn begin_request(&self) -> RequestId {
        lock(&self.0.sessions).begin(random::u64)
    }

    /// Frees the session of a request that can no longer take effect.
    pub(crate) fn end_request(&self, id: RequestId) {
        lock(&self.0.sessions).end(id);
    }
}
