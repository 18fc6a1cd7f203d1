//! The founding that a node belongs to. [`synod_founding`] makes the decisions.
//!
//! Next: [`request`], which permits a founding; [`file`], which stores the state; [`agreement`], which
//! chooses an id; [`links`], which checks it between peers; [`stand_in`], which answers during a slow start.

pub(crate) mod agreement;
mod file;
pub(crate) mod links;
mod request;
pub(crate) mod stand_in;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_consensus::Membership;
use synod_engine::{FoundingId, NodeId, SmallMap, Sound};
use synod_founding::{Founder, Stage, State};
use synod_io::sync::lock;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{AnySeed, Endpoints, Identity, IdentityError, NodeConfig, SealedFile};

/// Time for which a peer of another founding is reported. A running one is dialled more often.
const FOREIGN_TIMEOUT: Duration = Duration::from_secs(10);

/// A view of the founding that a node belongs to. For synod's own crates.
#[derive(Clone, Debug)]
pub struct Founding(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The node's directory. `None` if the node takes no part in foundings.
    dir: Option<PathBuf>,
    /// The members at the start of the node.
    members: Arc<Membership>,
    /// See [`NodeConfig::founds_when_empty`].
    founds_when_empty: bool,
    /// Whether the node could propose a founding at its last attempt.
    may_propose: AtomicBool,
    /// Locked while the file is written, so only threads that may block use it. `None` once the
    /// directory is released.
    founder: Mutex<Option<Founder>>,
    stage: watch::Sender<Stage>,
    witness: Mutex<Option<NodeId>>,
    foreign: Mutex<SmallMap<NodeId, (FoundingId, Instant)>>,
}

/// The view of a node that takes no part in foundings.
impl Default for Founding {
    fn default() -> Self {
        Self::new(None, Arc::default(), State::new(Stage::Unnamed))
    }
}

impl Founding {
    fn new(config: Option<&NodeConfig>, members: Arc<Membership>, state: State) -> Self {
        let dir = config.map(|config| config.dir.clone());
        let founds_when_empty = config.is_some_and(|config| config.founds_when_empty);
        let may_propose = founds_when_empty || dir.as_deref().is_some_and(Self::is_requested);
        Self(Arc::new(Shared {
            dir,
            members,
            founds_when_empty,
            may_propose: may_propose.into(),
            founder: Mutex::new(Some(Founder::new(state, Sound))),
            stage: watch::Sender::new(state.stage),
            witness: Mutex::default(),
            foreign: Mutex::default(),
        }))
    }

    /// Reads the state of the directory, or marks a founder's new one as pending. This must come
    /// before the identity records a log: a log without the file is from an earlier release.
    pub(crate) fn open(
        config: &NodeConfig,
        identity: &Identity,
        seeds: &[AnySeed],
        endpoints: &Endpoints,
    ) -> Result<Self, IdentityError> {
        let dir = &config.dir;
        let failed = |error| IdentityError::unread(dir.join(file::NAME), error);
        let mut members = seeds[0].log.status().map(|status| status.members).unwrap_or_default();
        // An empty log takes its first voters, the configured nodes, only when its engine starts.
        if members.is_empty() && !identity.incarnation.is_newcomer() {
            let peers = config.peers.keys().chain(endpoints.peers.keys()).copied();
            members = Arc::new(Membership::founded_by(&peers.chain([config.node]).collect()));
        }
        let is_new = !identity.had_log() && !identity.is_repaired();
        // An earlier release may have linked or repaired a pending directory.
        let may_found =
            members.contains(config.node) && !identity.has_met_peers() && !identity.is_repaired();

        let state = match file::read(dir).map_err(failed)? {
            // Two such founders would serve empty logs under the old id.
            Some(State { stage: Stage::Founded(id), .. })
                if is_new && !identity.incarnation.is_newcomer() =>
            {
                let why = format!("the directory belongs to founding {id}, but its log is gone");
                return Err(IdentityError::Damaged { file: dir.clone(), why });
            }
            Some(mut state) => {
                file::refresh(dir);
                if state.stage == Stage::Pending && !may_found {
                    state.stage = Stage::Unnamed;
                }
                state
            }
            None if is_new && may_found => {
                let state = State::new(Stage::Pending);
                file::write(dir, state).map_err(failed)?;
                state
            }
            None => State::new(Stage::Unnamed),
        };

        // A crash may have come between the founding and the deletion of its request.
        if state.stage != Stage::Pending {
            request::withdraw(dir);
        }
        Ok(Self::new(Some(config), members, state))
    }

    /// The founding of the data directory `dir`, if it has one.
    pub fn stored(dir: &Path) -> io::Result<Option<FoundingId>> {
        Ok(file::read(dir)?.and_then(|state| state.stage.id()))
    }

    /// Gives the stopped node in `dir` the founding `id`. Fails if it has another.
    pub(crate) fn inherit(dir: &Path, id: FoundingId) -> io::Result<()> {
        file::write(dir, State::new(Stage::Founded(id)))
    }

    /// Lets the restored only member in `dir` start although its configured peers belong to the lost cluster.
    pub fn waive(dir: &Path) -> io::Result<()> {
        file::write(dir, State::new(Stage::Unnamed))
    }

    /// Removes the founding of the stopped node in `dir`.
    pub(crate) fn forget(dir: &Path) -> io::Result<()> {
        SealedFile::of_log(dir, file::NAME).remove()
    }

    /// Whether `dir` has taken part in a founding, which no earlier release does.
    pub(crate) fn has_file(dir: &Path) -> bool {
        !matches!(file::read(dir), Ok(None))
    }

    /// Whether the node in `dir` was still pending when it stopped.
    pub(crate) fn was_pending(dir: &Path) -> bool {
        matches!(file::read(dir), Ok(Some(State { stage: Stage::Pending, .. })))
    }

    /// The id, which never changes once it is known. A cluster of an earlier release has none
    /// until all members are upgraded.
    pub fn id(&self) -> Option<FoundingId> {
        self.stage().id()
    }

    /// Waits until the id is known.
    pub async fn named(&self) -> FoundingId {
        let mut stage = self.watch();
        let named = stage.wait_for(|stage| stage.id().is_some()).await;
        named.ok().and_then(|stage| stage.id()).expect("this view holds the sender")
    }

    /// Whether the node has a new directory, and has neither founded nor joined a cluster.
    pub fn is_pending(&self) -> bool {
        self.stage() == Stage::Pending
    }

    /// Whether the node is pending, knows of no cluster, and was not told to found one.
    pub fn awaits_request(&self) -> bool {
        self.is_pending() && !self.0.may_propose.load(Relaxed) && lock(&self.0.witness).is_none()
    }

    /// The reason why a pending node founds nothing, with advice.
    pub fn obstacle(&self) -> Option<String> {
        let dir = self.0.dir.as_ref()?.display();
        let Some(NodeId(witness)) = *lock(&self.0.witness) else {
            return self.awaits_request().then(|| {
                format!(
                    "{dir} is new, and nobody has told this node in the last hour to found a cluster; \
                     if a volume is missing, put it back; a new or emptied node must join as a new \
                     member; only for a new cluster, use `synod node --found` on one node, or \
                     `Node::found` in Rust"
                )
            });
        };
        Some(format!(
            "{dir} is new, but node {witness} belongs to an existing cluster, so this node founds \
             no other; if a volume is missing, put it back; a new or emptied node must join as a \
             new member; to start over, stop all nodes and empty all their directories"
        ))
    }

    /// Keeps a pending node from founding a cluster, until `peer` answers as a new node. This is for
    /// a peer that has a past in this cluster, but cannot run.
    pub async fn add_witness(&self, peer: NodeId) {
        // This writes no file, and so fails only if the node stops.
        self.update(move |founder| founder.add_witness(peer)).await.ok();
    }

    /// The peers that answer with another founding.
    pub fn foreign(&self) -> Vec<(NodeId, FoundingId)> {
        let mut foreign = lock(&self.0.foreign);
        foreign.retain(|_, (_, seen)| seen.elapsed() < FOREIGN_TIMEOUT);
        foreign.iter().map(|(peer, (id, _))| (*peer, *id)).collect()
    }

    /// Records the stage that `peer` has claimed. Returns whether that is another founding.
    pub(crate) fn observe(&self, peer: NodeId, stage: Stage) -> bool {
        let other = stage.id().filter(|id| self.id().is_some_and(|own| own != *id));
        let mut foreign = lock(&self.0.foreign);
        foreign.retain(|node, (_, seen)| *node != peer && seen.elapsed() < FOREIGN_TIMEOUT);
        if foreign.len() < synod_consensus::MAX_MEMBERS {
            foreign.extend(other.map(|id| (peer, (id, Instant::now()))));
        }
        other.is_some()
    }

    pub(crate) fn stage(&self) -> Stage {
        *self.0.stage.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Stage> {
        self.0.stage.subscribe()
    }

    fn is_enabled(&self) -> bool {
        self.0.dir.is_some()
    }

    /// Runs `change` on another thread, and returns its result once the new state is durable.
    async fn update<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Founder) -> T + Send + 'static,
    ) -> io::Result<T> {
        let shared = self.0.clone();
        let updated = synod_io::task::spawn_blocking(move || {
            let mut current = lock(&shared.founder);
            let current = current.as_mut().ok_or_else(|| io::Error::other("the node stops"))?;
            let mut next = current.clone();
            // The request may come at any time while the node waits.
            let requested_in = shared.dir.as_deref().filter(|dir| Self::is_requested(dir));
            next.is_requested = shared.founds_when_empty || requested_in.is_some();
            next.is_restored = requested_in.is_some_and(request::is_restored);
            let result = change(&mut next);
            shared.store(current.state, next.state)?;

            // Without its request, a pending restored node would vote as an empty one.
            let keeps_request = next.is_restored && next.state.stage == Stage::Pending;
            if let Some(dir) = requested_in.filter(|_| next.knows_cluster() && !keeps_request) {
                request::withdraw(dir);
            }
            shared.may_propose.store(next.is_requested, Relaxed);
            *lock(&shared.witness) = next.witness();
            *current = next;
            Ok(result)
        });
        updated.await.map_err(io::Error::other)?
    }

    /// Waits for a running write and forbids further ones. Called before the directory is unlocked.
    pub(crate) fn close(&self) {
        *lock(&self.0.founder) = None;
    }
}

impl Shared {
    /// Makes a changed state durable, and publishes its stage.
    fn store(&self, before: State, after: State) -> io::Result<()> {
        if before == after {
            return Ok(());
        }
        assert!(before.stage.id().is_none(), "a founded node never changes");

        let dir = self.dir.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        match file::write(dir, after) {
            // A member with a full disk must keep its links. It learns the id again after a restart.
            Err(error)
                if error.kind() == io::ErrorKind::StorageFull
                    && before.stage == Stage::Unnamed
                    && after.stage != before.stage =>
            {
                warn!("{} could not be written: {error}", file::NAME);
            }
            written => written?,
        }

        if let Some(id) = after.stage.id() {
            info!(%id, "the node belongs to a founding");
        }
        if after.stage != before.stage {
            self.stage.send_replace(after.stage);
        }
        Ok(())
    }
}
