//! The state that all requests of a mount share.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use fuser::{Errno, INodeNo, Notifier};
use synod_fs_client::inode::{Kind, Op, Outcome, SessionId, Stat};
use synod_fs_client::staging::StagedContents;
use synod_fs_client::{Client, InodeId, Session};
use synod_io::sync::lock;
use tokio::sync::{Notify, Semaphore, watch};

use crate::Options;
use crate::callers::Callers;
use crate::delegations::Delegations;
use crate::errno::{Result, errno};
use crate::listing::Listing;
use crate::lookups::Lookups;
use crate::node::Node;
use crate::owners::Owners;
use crate::reserved::Reserved;
use crate::space::Allowance;

/// Maximum number of blocks of 1 MiB that are read ahead. Further reads fetch only their own bytes.
const MAX_BLOCKS: usize = 256;
/// Maximum number of files that are written in the background. Further writers wait for the cluster.
const MAX_UPLOADS: usize = 16;

/// The number of handles of each open file.
pub(crate) type OpenFiles = Arc<Mutex<HashMap<InodeId, u32>>>;

pub(crate) struct Mount {
    client: Client,
    pub(crate) session: Session,
    pub(crate) options: Options,
    /// The number of the mounted directory. It changes when another takes the place of a deleted one.
    root: AtomicU64,
    /// Whether the deletion of the mounted directory has been logged.
    pub(crate) is_rootless: AtomicBool,
    /// Whether the user has the right to reserve directories.
    pub(crate) may_reserve: bool,
    /// Whether the user has looked up a name that it may not read.
    pub(crate) is_write_only: AtomicBool,
    pub(crate) lookups: Mutex<Lookups>,
    pub(crate) delegations: Delegations,
    pub(crate) allowance: Mutex<Allowance>,
    /// Whether a write was refused, and none has succeeded since.
    pub(crate) is_refused: AtomicBool,
    /// Whether the mount is being unmounted, so that it would not write a buffer back.
    pub(crate) is_stopping: AtomicBool,
    /// Each node, with the number of lookups that the kernel has not forgotten.
    nodes: Mutex<HashMap<InodeId, (Arc<Node>, u64)>>,
    pub(crate) open_files: OpenFiles,
    pub(crate) listings: Mutex<HashMap<u64, Arc<tokio::sync::Mutex<Listing>>>>,
    /// The files with buffered changes, and the time of the first one.
    pub(crate) dirty: Mutex<HashMap<InodeId, (Arc<Node>, Instant)>>,
    pub(crate) buffered_bytes: AtomicUsize,
    pub(crate) blocks: Arc<Semaphore>,
    pub(crate) uploads: Arc<Semaphore>,
    pub(crate) reserved: Mutex<Reserved>,
    /// Signals that the reservation has begun, or must end.
    pub(crate) reservation_changed: Notify,
    /// The requests that may wait for a lock, each with the signal that interrupts it.
    pub(crate) waiting: Mutex<HashMap<u64, Arc<Notify>>>,
    /// The number of requests that concern locks, and still run although their callers were killed.
    pub(crate) abandoned: watch::Sender<usize>,
    pub(crate) callers: Mutex<Callers>,
    pub(crate) owners: Owners,
    pub(crate) kernel: OnceLock<Notifier>,
    handles: AtomicU64,
}

impl Mount {
    pub(crate) fn new(
        session: Session,
        open_files: OpenFiles,
        options: Options,
        root: Stat,
    ) -> Self {
        let root = Node::new(root, Instant::now());
        Self {
            client: session.client(None),
            session,
            options,
            root: root.id.0.into(),
            is_rootless: false.into(),
            may_reserve: false,
            is_write_only: false.into(),
            lookups: Mutex::default(),
            delegations: Delegations::default(),
            allowance: Mutex::default(),
            is_refused: false.into(),
            is_stopping: false.into(),
            nodes: Mutex::new([(root.id, (root, 1))].into()),
            open_files,
            listings: Mutex::default(),
            dirty: Mutex::default(),
            buffered_bytes: AtomicUsize::new(0),
            blocks: Arc::new(Semaphore::new(MAX_BLOCKS)),
            uploads: Arc::new(Semaphore::new(MAX_UPLOADS)),
            reserved: Mutex::new(Reserved::new()),
            reservation_changed: Notify::new(),
            waiting: Mutex::default(),
            abandoned: watch::Sender::default(),
            callers: Mutex::default(),
            owners: Owners::default(),
            kernel: OnceLock::new(),
            handles: AtomicU64::new(0),
        }
    }

    /// The client. Fails at once while the cluster is known to be unreachable.
    pub(crate) fn client(&self) -> Result<&Client> {
        if !self.options.is_hard && self.session.is_cut_off() {
            Err(Errno::EIO)
        } else {
            Ok(&self.client)
        }
    }

    /// Like `client`, for changes that rely on the locks of the session `held`, if there is one.
    pub(crate) fn client_in(&self, held: Option<SessionId>) -> Result<Client> {
        self.client().map(|_| self.session.client(held))
    }

    pub(crate) fn root(&self) -> InodeId {
        InodeId(self.root.load(Ordering::Relaxed))
    }

    /// Moves the mount to the directory that has taken the path of its deleted root, as after a rollback.
    pub(crate) async fn follow_root(&self) -> Result<Arc<Node>> {
        let (path, asked_at) = (&self.options.root, Instant::now());
        let stat = self.client()?.stat(path).await.map_err(errno)?;
        if stat.kind != Kind::Directory {
            return Err(Errno::ENOTDIR);
        }
        let root = self.remember(stat, asked_at);
        if self.root.swap(root.id.0, Ordering::Relaxed) != root.id.0 {
            tracing::warn!(
                "{path} was deleted, and the mount now shows the directory that took its place"
            );
        }
        Ok(root)
    }

    /// The kernel's number for an inode. The root of a mount always has the number 1.
    pub(crate) fn number(&self, id: InodeId) -> INodeNo {
        if id == self.root() { INodeNo::ROOT } else { INodeNo(id.0) }
    }

    pub(crate) fn id(&self, number: INodeNo) -> InodeId {
        if number == INodeNo::ROOT { self.root() } else { InodeId(number.0) }
    }

    pub(crate) fn node(&self, number: INodeNo) -> Result<Arc<Node>> {
        self.known(self.id(number)).ok_or(Errno::ESTALE)
    }

    pub(crate) fn known(&self, id: InodeId) -> Option<Arc<Node>> {
        lock(&self.nodes).get(&id).map(|(node, _)| node.clone())
    }

    /// Counts a lookup of the inode, which the caller must then report to the kernel.
    pub(crate) fn remember(&self, stat: Stat, asked_at: Instant) -> Arc<Node> {
        match lock(&self.nodes).entry(stat.status.id) {
            Entry::Vacant(entry) => entry.insert((Node::new(stat, asked_at), 1)).0.clone(),
            Entry::Occupied(entry) => {
                let (node, lookups) = entry.into_mut();
                *lookups += 1;
                node.view().learn(stat, asked_at);
                node.clone()
            }
        }
    }

    pub(crate) fn forget(&self, number: INodeNo, count: u64) {
        if let Entry::Occupied(mut entry) = lock(&self.nodes).entry(self.id(number)) {
            entry.get_mut().1 = entry.get().1.saturating_sub(count);
            if entry.get().1 == 0 && number != INodeNo::ROOT {
                entry.remove();
            }
        }
    }

    /// A number for a handle, higher than all earlier ones.
    pub(crate) fn next_handle(&self) -> u64 {
        self.handles.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Performs an operation, and learns the attributes in its outcome. See `client_in` for `held`.
    pub(crate) async fn perform(&self, held: Option<SessionId>, op: Op) -> Result<Outcome> {
        self.try_perform(held, op, None).await?.map_err(errno)
    }

    /// Like `perform`, for a caller that handles some of the client's errors. The file of the
    /// operation gets the `staged` contents.
    pub(crate) async fn try_perform(
        &self,
        held: Option<SessionId>,
        op: Op,
        staged: Option<StagedContents>,
    ) -> Result<std::result::Result<Outcome, synod_fs_client::Error>> {
        let (asked_at, reservation) = (Instant::now(), lock(&self.reserved).id());
        let is_make = matches!(op, Op::Make(_) | Op::MakeAt(..));
        let own = self.may_reserve.then_some(reservation);
        let outcome = match staged {
            Some(staged) => staged.commit(own, op).await,
            None => self.client_in(held)?.perform_under(own, op).await,
        };
        let Ok(outcome) = outcome else { return Ok(outcome) };
        for stat in &outcome.stats {
            if let Some(node) = self.known(stat.status.id) {
                node.view().learn_change(stat.clone(), asked_at);
            }
        }
        if is_make {
            self.follow_reservation(reservation, &outcome, asked_at).await;
        }
        Ok(Ok(outcome))
    }

    /// Makes the kernel ask for the attributes again.
    pub(crate) fn invalidate_attributes(&self, id: InodeId) {
        if let Some(kernel) = self.kernel.get() {
            // This fails only if the kernel has nothing cached.
            kernel.inval_inode(self.number(id), -1, 0).ok();
        }
    }

    /// Makes the kernel drop its pages too. That waits for requests, so the caller must hold no lock.
    pub(crate) async fn invalidate_pages(&self, id: InodeId) {
        let (Some(kernel), number) = (self.kernel.get().cloned(), self.number(id)) else { return };
        tokio::task::spawn_blocking(move || kernel.inval_inode(number, 0, 0)).await.ok();
    }
}
