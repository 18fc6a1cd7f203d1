//! The registry as a state machine, and the master as the duties of its leader.
//!
//! The server passes inputs to the duties and receives their outputs. The driver releases an output
//! only after it has confirmed leadership, so a deposed leader sends nothing. The master changes its
//! own copy of the registry at once and proposes the changes. Each proposal names its predecessor.
//! Lost, repeated or reordered proposals therefore apply once and in order, and those of another
//! master do not apply.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{Malformed, decode, encode, to_vec};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::{Instant, Without};
use synod_replica::{Duties, InteractiveDuties, Orders};

use crate::master::{Input, Master, Output};
use crate::options::Extras;
use crate::registry::{AllExtras, AllKept, AllLimits, Change, Extension};
use crate::{App, Cluster, FileCommand, FileStore, Link, PieceStorage, Registry};

const CHUNK_BYTES: usize = 256 << 10;

/// The timeouts that a node applies while it is the master.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// Time without a message after which an agent is unreachable. Schedulers get twice this time
    /// to find a new master.
    pub unreachable_ms: u64,
    /// Time after which an unreachable agent is declared gone.
    pub gone_ms: u64,
    /// Time after which an unanswered offer is rescinded.
    pub offer_ms: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { unreachable_ms: 15_000, gone_ms: 300_000, offer_ms: 5_000 }
    }
}

/// Identifies a proposal: the incarnation of its master, and a sequence number within that
/// incarnation.
pub(crate) type Mark = (u64, u64);

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Begin(Epoch),
    Write { epoch: Epoch, after: Mark, mark: Mark, changes: Vec<Change> },
}

impl Command {
    pub(crate) fn encoded(&self) -> Bytes {
        to_vec(self).into()
    }
}

/// One node's copy of the registry.
#[derive(Clone, Debug)]
pub struct Replicated {
    pub(crate) policy: Policy,
    rules: Without,
    pub(crate) epoch: Epoch,
    /// The last proposal that was applied.
    pub(crate) mark: Mark,
    pub(crate) registry: Arc<Registry>,
    files: Arc<FileStore>,
}

impl Replicated {
    pub fn new(policy: Policy) -> Self {
        let rules = Without::default();
        let (registry, files) = Default::default();
        Self { policy, rules, epoch: Epoch::default(), mark: (0, 0), registry, files }
    }

    /// Disables rules of the master, for simulations and tests.
    pub fn with_rules(self, rules: Without) -> Self {
        Self { rules, ..self }
    }

    pub(crate) fn rules(&self) -> Without {
        self.rules
    }

    /// Keeps the contents of submitted files in `storage`, instead of in memory. The state must be empty.
    pub fn with_storage(self, storage: Arc<dyn PieceStorage>) -> Self {
        Self { files: Arc::new(FileStore::with_storage(storage)), ..self }
    }

    /// The files that were submitted for apps.
    pub fn files(&self) -> &Arc<FileStore> {
        &self.files
    }

    /// The committed registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The committed registry, which stays as it is. A later change gives another pointer.
    pub fn shared_registry(&self) -> Arc<Registry> {
        self.registry.clone()
    }

    /// Makes the registry of a backup that of a new cluster, whose tasks are numbered beyond `launches`.
    ///
    /// Agents and frameworks belong to the old cluster. Apps are kept without instances: a restore, which may be a trial on
    /// any machine, must start no program. Each app remembers its [former count](App::former_instances).
    pub fn resume_beyond(&mut self, launches: u64) {
        let Registry { weights, quotas, mut apps, launches: before, left_volumes, .. } =
            (*self.registry).clone();
        for app in apps.values_mut() {
            let deployment = app.deployment.clone();
            // Volumes are not in backups. Their instances wait for them, rather than start empty.
            let mut extras = (*app.extras).clone();
            extras.runs.instances = 0;
            extras.kept.former_instances = app.instances_to_resume();
            *app = Arc::new(App {
                deployment,
                extras: extras.into(),
                ..App::new(app.spec.clone(), 0)
            });
        }
        let launches = launches.max(before);
        let empty = Registry::default();
        self.registry = Arc::new(Registry {
            weights,
            quotas,
            apps,
            launches,
            // In a snapshot, the former counts follow these parts, which an old backup lacks.
            is_extended: true,
            has_extras: true,
            left_volumes,
            ..empty
        });
    }
}

impl Default for Replicated {
    fn default() -> Self {
        Self::new(Policy::default())
    }
}

impl StateMachine for Replicated {
    type Response = ();
    /// A query only shows whether the node keeps up. Requests go to the [`Duty`].
    type Query = ();
    type Answer = ();
    type Frozen = (Arc<FileStore>, Epoch, Mark, Arc<Registry>);

    fn apply(&mut self, _: Index, command: &[u8]) {
        if let Some((command, contents)) = FileCommand::decoded(command) {
            return Arc::make_mut(&mut self.files).apply(command, contents);
        }
        match decode(command) {
            Ok(Command::Begin(epoch)) => self.epoch = self.epoch.max(epoch),
            Ok(Command::Write { epoch, after, mark, changes })
                if (epoch, after) == (self.epoch, self.mark) =>
            {
                let registry = Arc::make_mut(&mut self.registry);
                changes.into_iter().for_each(|change| registry.apply(change));
                self.mark = mark;
            }
            Ok(Command::Write { .. }) | Err(_) => {}
        }
    }

    fn read(&self, (): &()) {}

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.files.memory_bytes() + self.registry.memory_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        FileCommand::decoded(command).map_or(0, |(command, _)| self.files.growth_bytes(&command))
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        // The master's writes form a chain, so none may be refused. It needs them to end tasks.
        FileCommand::decoded(command)
            .is_none_or(|(command, _)| matches!(command, FileCommand::Remove { .. }))
    }

    fn freeze(&self) -> Self::Frozen {
        (self.files.clone(), self.epoch, self.mark, self.registry.clone())
    }

    fn chunks(frozen: &Self::Frozen) -> impl Iterator<Item = Bytes> {
        let mut bytes = Vec::new();
        let (files, epoch, mark, registry) = frozen;
        encode(&(epoch, mark, registry), &mut bytes);
        registry.extension().iter().for_each(|extension| encode(extension, &mut bytes));
        registry.extras().iter().for_each(|extras| encode(extras, &mut bytes));
        // Empty parts at the end are left out, so that the release before a part can read the snapshot.
        let limits: AllLimits = registry.parts(Extras::limits);
        let kept: AllKept = registry.parts(|extras| extras.kept.clone());
        if !kept.is_empty() {
            encode(&(limits, kept), &mut bytes);
        } else if !limits.is_empty() {
            encode(&limits, &mut bytes);
        }
        let mut rest = Bytes::from(bytes);
        files.chunks().chain(core::iter::from_fn(move || {
            (!rest.is_empty()).then(|| rest.split_to(rest.len().min(CHUNK_BYTES)))
        }))
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let mut chunks = chunks.peekable();
        let files = Arc::new(self.files.restore(&mut chunks));
        let bytes: Vec<u8> = chunks.flatten().collect();
        let (epoch, mark, registry) =
            decode_snapshot(&bytes).map_err(|error| RestoreError(error.to_string()))?;
        Ok(Self { epoch, mark, registry, files, ..*self })
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}

/// Decodes a snapshot of feature level 8, 6, 5 or 2, or of the first release.
fn decode_snapshot(bytes: &[u8]) -> Result<(Epoch, Mark, Arc<Registry>), Malformed> {
    type Level5 = (Epoch, Mark, Registry, Extension, AllExtras);
    let decoded = decode::<(Level5, AllLimits, AllKept)>(bytes)
        .or_else(|_| decode(bytes).map(|(level_5, limits)| (level_5, limits, Vec::new())))
        .or_else(|_| decode(bytes).map(|level_5| (level_5, Vec::new(), Vec::new())));
    if let Ok(((epoch, mark, mut registry, extension, extras), limits, kept)) = decoded {
        registry.restore_extension(extension);
        registry.restore_extras(extras);
        limits.into_iter().for_each(|(name, limits)| registry.apply(Change::Limits(name, limits)));
        kept.into_iter().for_each(|(name, kept)| registry.apply(Change::Kept(name, kept)));
        return Ok((epoch, mark, Arc::new(registry)));
    }
    decode(bytes).or_else(|_| {
        let (epoch, mark, mut registry, extension): (_, _, Registry, Extension) = decode(bytes)?;
        registry.restore_extension(extension);
        Ok((epoch, mark, Arc::new(registry)))
    })
}

/// A message from the server to the [`Duty`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum DutyInput {
    /// The times that this node's earlier masters would have now, by incarnation. Precedes `Start`.
    EarlierClocks(BTreeMap<u64, u64>),
    /// Starts a master without links. This precedes all inputs in each run of the duties, which
    /// have neither randomness nor a wall clock of their own.
    Start {
        /// A random number that identifies the master and seeds the ids that it generates.
        incarnation: u64,
        /// The current time, in milliseconds since 1970.
        now_ms: u64,
    },
    Master(Input),
}

/// The leader's duties, which run the master. When a run of the duties ends, the server must close
/// all links.
pub struct Duty {
    master: Option<Master>,
    /// The master's start on the monotonic clock, and in milliseconds since 1970.
    started: Option<(Instant, u64)>,
    /// See [`DutyInput::EarlierClocks`].
    earlier_clocks: BTreeMap<u64, u64>,
    /// The inputs of the current batch.
    inputs: Vec<Input>,
    /// The delay with which the timer was set. `None` once it has fired.
    timer_ms: Option<u64>,
}

impl Duty {
    /// The master's view, for simulations. Unlike the answer to [`Input::Look`], it may show
    /// changes that are not committed, and it may be that of a deposed leader.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.master.as_ref().map(Master::cluster)
    }

    /// Checks the invariants of the master's parts, for simulations. This reads all tasks.
    pub fn assert_invariants(&self) {
        if let Some(master) = &self.master {
            master.assert_invariants();
        }
    }
}

impl Duties<Replicated> for Duty {
    /// The only timer causes a flush, in which the master checks its deadlines.
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Command::Begin(epoch).encoded())
    }

    fn has_begun(state: &Replicated, epoch: Epoch) -> bool {
        state.epoch == epoch
    }

    fn start(_: &Replicated, _: &mut Orders<()>) -> Self {
        Self {
            master: None,
            started: None,
            earlier_clocks: BTreeMap::new(),
            inputs: Vec::new(),
            timer_ms: None,
        }
    }

    fn applied(&mut self, (): &(), _: &mut Orders<()>) {}

    fn fired(&mut self, _: &Replicated, (): (), _: &mut Orders<()>) {
        self.timer_ms = None;
    }
}

impl InteractiveDuties<Replicated> for Duty {
    type Input = DutyInput;
    type Output = (Link, Output);

    /// One batch may launch 10,000 instances and report each to 512 subscribed operators.
    const MAX_OUTPUTS: usize = 1 << 23;

    fn receive(&mut self, state: &Replicated, input: DutyInput, orders: &mut Orders<()>) {
        match input {
            DutyInput::EarlierClocks(clocks) => self.earlier_clocks = clocks,
            DutyInput::Start { incarnation, now_ms } => {
                assert!(self.master.is_none(), "a run of the duties starts one master");
                let (last_writer, _) = state.mark;
                let previous_ms = self.earlier_clocks.get(&last_writer).copied();
                self.master = Some(Master::new(state, incarnation, now_ms, previous_ms));
                self.started = Some((orders.now(), now_ms));
            }
            DutyInput::Master(input) => {
                assert!(self.master.is_some(), "the master starts before its first input");
                self.inputs.push(input);
            }
        }
    }

    fn flush(
        &mut self,
        state: &Replicated,
        orders: &mut Orders<()>,
        outputs: &mut Vec<(Link, Output)>,
    ) {
        let (Some(master), Some((start, start_ms))) = (&mut self.master, self.started) else {
            return;
        };
        let now_ms = start_ms + orders.now().since(start).as_millis() as u64;
        let inputs = take(&mut self.inputs);
        match master.process(state.mark, now_ms, &inputs, |command| orders.propose(command)) {
            Some(ready) => outputs.extend(ready),
            None => return orders.restart(),
        }

        // A master that gets work must not wait for the long timer of an idle one.
        let interval_ms = master.tick_interval_ms();
        if self.timer_ms.is_none_or(|timer_ms| interval_ms < timer_ms) {
            self.timer_ms = Some(interval_ms);
            orders.set_timer((), Duration::from_millis(interval_ms));
        }
    }
}
