//! The registry as a state machine, and the master as the duties of its leader.
//!
//! The server passes inputs to the master in batches called [`Turn`]s. Each is a linearizable read,
//! so a deposed leader receives and sends nothing. The master changes its own copy of the registry
//! at once and proposes the changes. Each proposal names its predecessor. Lost, repeated or
//! reordered proposals therefore apply once and in order, and those of another master do not apply.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode};
use synod_consensus::{Epoch, Index, RestoreError, StateMachine};
use synod_engine::Sound;
use synod_replica::{Duties, Orders};

use crate::master::{Master, Told, Turn};
use crate::registry::Change;
use crate::{App, Registry, Rules};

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
        let mut bytes = Vec::new();
        encode(self, &mut bytes);
        bytes.into()
    }
}

/// One node's copy of the registry.
#[derive(Clone, Debug)]
pub struct Replicated<R = Sound> {
    pub(crate) policy: Policy,
    pub(crate) rules: R,
    pub(crate) epoch: Epoch,
    /// The last proposal that was applied.
    pub(crate) mark: Mark,
    pub(crate) registry: Arc<Registry>,
}

impl<R> Replicated<R> {
    /// Creates an empty registry.
    pub fn new(policy: Policy, rules: R) -> Self {
        Self { policy, rules, epoch: Epoch::default(), mark: (0, 0), registry: Arc::default() }
    }

    /// The committed registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Makes the registry of a backup that of a new cluster, whose tasks are numbered beyond `launches`.
    ///
    /// Agents and frameworks belong to the old one. Apps are kept without instances: a restore, which may be a trial on
    /// any machine, must start no program.
    pub fn resume_beyond(&mut self, launches: u64) {
        let Registry { weights, quotas, mut apps, launches: before, .. } = (*self.registry).clone();
        for app in apps.values_mut() {
            *app = Arc::new(App { spec: app.spec.clone(), instances: 0, slots: BTreeMap::new() });
        }
        let launches = launches.max(before);
        self.registry =
            Arc::new(Registry { weights, quotas, apps, launches, ..Registry::default() });
    }
}

impl Default for Replicated {
    fn default() -> Self {
        Self::new(Policy::default(), Sound)
    }
}

impl<R: Rules> StateMachine for Replicated<R> {
    type Response = ();
    /// `None` only asks whether the node keeps up.
    type Query = Option<Arc<Turn>>;
    /// `None` if no master takes the turn. All links must then be closed, and the next turn starts
    /// a new incarnation.
    type Answer = Option<Told>;
    type Frozen = (Epoch, Mark, Arc<Registry>);

    fn apply(&mut self, _: Index, command: &[u8]) {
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

    fn read(&self, _: &Self::Query) -> Option<Told> {
        None
    }

    fn freeze(&self) -> Self::Frozen {
        (self.epoch, self.mark, self.registry.clone())
    }

    fn chunks(frozen: &Self::Frozen) -> impl Iterator<Item = Bytes> {
        let mut bytes = Vec::new();
        encode(frozen, &mut bytes);
        let mut rest = Bytes::from(bytes);
        core::iter::from_fn(move || {
            (!rest.is_empty()).then(|| rest.split_to(rest.len().min(CHUNK_BYTES)))
        })
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let bytes: Vec<u8> = chunks.flatten().collect();
        let (epoch, mark, registry) = decode(&bytes).map_err(|it| RestoreError(it.to_string()))?;
        Ok(Self { epoch, mark, registry, ..*self })
    }
}

/// The leader's duties: it runs the master from the first turn on.
pub struct Duty<R = Sound>(Option<Master<R>>);

impl<R: Rules> Duties<Replicated<R>> for Duty<R> {
    /// No timers: turns carry the time, because only a turn can return the outputs that a timer
    /// would cause.
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(Command::Begin(epoch).encoded())
    }

    fn has_begun(state: &Replicated<R>, epoch: Epoch) -> bool {
        state.epoch == epoch
    }

    fn start(_: &Replicated<R>, _: &mut Orders<()>) -> Self {
        Self(None)
    }

    fn applied(&mut self, (): &(), _: &mut Orders<()>) {}

    fn fired(&mut self, _: &Replicated<R>, (): (), _: &mut Orders<()>) {}

    fn asked(
        &mut self,
        state: &Replicated<R>,
        query: &Option<Arc<Turn>>,
        orders: &mut Orders<()>,
    ) -> Option<Option<Told>> {
        let turn = query.as_ref()?;
        if turn.is_first {
            self.0 = Some(Master::new(state, turn));
        }
        let told = self.0.as_mut()?.turn(state.mark, turn, |command| orders.propose(command));
        self.0.take_if(|_| told.is_none());
        Some(told)
    }
}
