//! The relay's choice of the replica that restarts the guest.

use synod_engine::{NodeId, SmallMap};

use super::choice::{Evidence, Summary};
use super::{Options, stale};

/// Rounds of the mesh for which further logs are awaited once the last primary's has been reported.
/// After a power loss, a backup's log may be the longer one.
const SETTLE_ROUNDS: u32 = 10;
/// Rounds for which further logs are awaited in a forced restart that lacks the last primary's log.
const FORCED_SETTLE_ROUNDS: u32 = 100;

pub(crate) struct Election {
    name: String,
    evidence: Evidence,
    is_forced: bool,
    must_rewind: bool,
    /// Whether the machine runs on one host, so that the first report is the only one.
    is_local: bool,
    logs: SmallMap<NodeId, Vec<Summary>>,
    /// Rounds since the last replica first reported.
    quiet_rounds: u32,
    /// The objection that was last printed.
    objection: Option<String>,
    /// The replica that restarts the guest, and the log that it continues.
    pub(crate) chosen: Option<(NodeId, Summary)>,
}

impl Election {
    pub(super) fn new(name: String, evidence: Evidence, options: &Options, is_local: bool) -> Self {
        let (logs, quiet_rounds) = (SmallMap::new(), 0);
        Self {
            name,
            evidence,
            is_forced: options.is_forced,
            must_rewind: options.is_before_failure,
            is_local,
            logs,
            quiet_rounds,
            objection: None,
            chosen: None,
        }
    }

    /// The reason why the restart waits for more machines, if it does.
    pub(crate) fn waits_because(&self) -> Option<String> {
        self.objection.clone().filter(|_| self.chosen.is_none())
    }

    pub(crate) fn report(&mut self, replica: NodeId, mut logs: Vec<Summary>) {
        logs.retain(|log| !self.evidence.is_void(log));
        if self.logs.insert(replica, logs).is_none() {
            self.quiet_rounds = 0;
        }
    }

    /// Chooses among the linked replicas when it is time. Returns a line for the user.
    pub(crate) fn round(&mut self, linked: &[NodeId]) -> Option<String> {
        self.logs.retain(|replica, _| linked.contains(replica));
        self.quiet_rounds += 1;
        let logs = self.logs.iter().flat_map(|(id, logs)| logs.iter().map(move |log| (*id, log)));
        let objection =
            self.evidence.objection(&logs.clone().map(|(_, log)| log).collect::<Vec<_>>());
        let is_due = match &objection {
            _ if self.is_local => true,
            None => self.quiet_rounds >= SETTLE_ROUNDS,
            Some(_) => self.is_forced && self.quiet_rounds >= FORCED_SETTLE_ROUNDS,
        };
        if is_due {
            let (replica, best) = logs.max_by_key(|(_, log)| log.rank())?;
            let mut chosen = best.clone();
            chosen.must_rewind = self.must_rewind;
            self.chosen = Some((replica, chosen));
            let doubt = objection.map(|why| format!(", although {why}")).unwrap_or_default();
            return Some(format!("replica {} replays {}{doubt}", replica.0, best.path.display()));
        }
        if self.logs.is_empty() || self.is_forced || objection == self.objection {
            return None;
        }
        self.objection = objection;
        Some(format!(
            "waiting for more machines to join, because {}",
            stale(&self.name, self.objection.as_ref()?)
        ))
    }
}
