//! The published results of the comparisons, and their metrics.

use std::path::PathBuf;
use std::time::Instant;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use synod_engine::SmallMap;
use synod_replica::comparison::Standing;
use tokio::sync::watch;

use super::Input;
use super::kept::Kept;
use crate::api::groups::GroupSlot;
use crate::core::inbox::Control;
use crate::{AnySeed, NodeControl};

/// The comparisons of one replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Comparison {
    pub service: String,
    /// The last result.
    pub standing: Standing,
    /// The time of the last result.
    pub judged: Option<Instant>,
    /// The time at which the replica was last replaced.
    pub replaced: Option<Instant>,
    /// The start of the last attempt that has ended, with or without a result.
    attempted: Option<Instant>,
    kept: Kept,
}

impl Comparison {
    /// The files with the states that differed when they were replaced. Each is an alarm, until an
    /// operator removes it.
    pub fn kept_states(&self) -> Vec<PathBuf> {
        self.kept.files_for_status()
    }

    /// The reason why the state cannot be kept, if that prevents its replacement.
    pub fn keep_failure(&self) -> Option<String> {
        self.kept.failure()
    }
}

/// The comparisons of all groups that have a digest.
#[derive(Default)]
pub(crate) struct Board {
    groups: watch::Sender<SmallMap<GroupSlot, Comparison>>,
    comparisons: Counter,
    replacements: Counter,
    differing: Gauge,
    disputed: Gauge,
}

impl Board {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let board = Self::default();
        let help = "Comparisons of this node's replicas that had a result";
        registry.register("synod_replica_comparisons", help, board.comparisons.clone());
        let help = "Replicas that were replaced from a majority";
        registry.register("synod_replicas_replaced", help, board.replacements.clone());
        let help = "Replicas that differ from a majority, and are being replaced";
        registry.register("synod_replicas_differing", help, board.differing.clone());
        let help = "Replicas that differ from others while no majority agrees";
        registry.register("synod_replicas_disputed", help, board.disputed.clone());
        board
    }

    pub(super) fn add(&self, slot: GroupSlot, seed: &AnySeed, recorded: Standing, kept: Kept) {
        let service = seed.names.clone().map_or(seed.group.to_string(), |(service, _)| service);
        let standing = Standing::Unknown;
        let new =
            Comparison { service, standing, judged: None, replaced: None, attempted: None, kept };
        self.groups.send_modify(|groups| drop(groups.insert(slot, new)));
        self.update(slot, |comparison| comparison.standing = recorded);
    }

    pub(crate) fn get(&self, slot: GroupSlot) -> Option<Comparison> {
        self.groups.borrow().get(&slot).cloned()
    }

    pub(super) fn service(&self, slot: GroupSlot) -> String {
        self.groups.borrow()[&slot].service.clone()
    }

    pub(crate) fn standing(&self, slot: GroupSlot) -> Option<Standing> {
        self.groups.borrow().get(&slot).map(|comparison| comparison.standing.clone())
    }

    pub(super) fn is_disputed(&self, slot: GroupSlot) -> bool {
        matches!(self.standing(slot), Some(Standing::Disputed(_)))
    }

    pub(super) fn judged(&self, slot: GroupSlot, standing: Standing) {
        self.comparisons.inc();
        self.update(slot, |comparison| {
            comparison.standing = standing;
            comparison.judged = Some(Instant::now());
        });
    }

    pub(super) fn replaced(&self, slot: GroupSlot) {
        self.replacements.inc();
        self.update(slot, |comparison| {
            comparison.standing = Standing::Unknown;
            comparison.replaced = Some(Instant::now());
        });
    }

    pub(super) fn end_dispute(&self, slot: GroupSlot) {
        if self.is_disputed(slot) {
            self.update(slot, |comparison| comparison.standing = Standing::Unknown);
        }
    }

    pub(super) fn attempted(&self, slot: GroupSlot, began: Instant) {
        self.update(slot, |comparison| {
            comparison.attempted = comparison.attempted.max(Some(began));
        });
    }

    fn update(&self, slot: GroupSlot, change: impl FnOnce(&mut Comparison)) {
        let gauge = |standing: &Standing| match standing {
            Standing::Differs => Some(&self.differing),
            Standing::Disputed(_) => Some(&self.disputed),
            Standing::Unknown | Standing::Agrees => None,
        };
        self.groups.send_modify(|groups| {
            let comparison = groups.get_mut(&slot).expect("the group is compared");
            let before = gauge(&comparison.standing);
            change(comparison);

            // The gauge rises first, so that a scrape in between does not see a lasting alarm end.
            gauge(&comparison.standing).map(Gauge::inc);
            before.map(Gauge::dec);
        });
    }
}

impl NodeControl {
    /// The comparisons of the service `name`, if it has a digest.
    pub fn comparison(&self, name: &str) -> Option<Comparison> {
        self.board.groups.borrow().values().find(|group| group.service == name).cloned()
    }

    /// Has the replicas of all groups compared now. Completes when each comparison has ended or has
    /// turned out to be impossible, and never on a stopped node.
    pub async fn compare(&self) {
        let asked = Instant::now();
        self.inbox.control(Control::Compare(Input::Asked(asked)));
        let mut groups = self.board.groups.subscribe();
        let ended = groups.wait_for(|all| all.values().all(|group| group.attempted >= Some(asked)));
        drop(ended.await.expect("this handle keeps the sender"));
    }
}
