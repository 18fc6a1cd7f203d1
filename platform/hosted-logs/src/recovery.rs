//! Recovery from a lost majority: one survivor becomes a cluster of its own, with the most
//! up-to-date copy of each log that any survivor has.

use std::collections::BTreeMap;

use synod_consensus::{Epoch, Index, Member, MemberRole};
use synod_engine::{GroupId, NodeId};
use synod_engines::EngineName;
use synod_runtime::force::ForceError;
use synod_runtime::survivor::{NewLog, Survivor};
use synod_runtime::{Founding, Identity};

use crate::history::History;

/// A recovery that is worked out, and has changed nothing yet.
#[derive(Debug)]
pub struct Recovery<'a> {
    founder: &'a Survivor,
    logs: Vec<NewLog<'a>>,
    /// The choice for each log.
    pub choices: Vec<Choice>,
}

/// The copies of one log, and the result of comparing them.
#[derive(Debug)]
#[non_exhaustive]
pub struct Choice {
    /// The name of the log's service. Directories of the first release name none.
    pub service: Option<String>,
    /// The copy of each survivor that has one.
    pub copies: Vec<LogEnd>,
    /// The recovered log, and the survivor that it is based on.
    pub recovered: LogEnd,
}

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LogEnd {
    pub node: NodeId,
    /// The last term, ballot or epoch.
    pub epoch: Epoch,
    pub index: Index,
}

impl LogEnd {
    fn of(survivor: &Survivor, history: &History) -> Self {
        let (epoch, index) = history.end();
        Self { node: survivor.identity().node, epoch, index }
    }
}

impl<'a> Recovery<'a> {
    /// Plans to make `founder` the only member of a new cluster. The `others` are only read.
    /// Fails if the survivors do not belong together, or one is unusable. Nothing was changed.
    pub fn plan(founder: &'a Survivor, others: &'a [Survivor]) -> Result<Self, ForceError> {
        Self::plan_up_to(founder, others, Index::ZERO)
    }

    /// Like [`plan`](Self::plan), for a state on disk that holds the entries up to `applied`. The log may
    /// lack some of them, so it is cut there, and each new member gets the whole state.
    /// Errors: as [`plan`](Self::plan).
    pub fn plan_up_to(
        founder: &'a Survivor,
        others: &'a [Survivor],
        applied: Index,
    ) -> Result<Self, ForceError> {
        let mut groups = BTreeMap::<_, (Vec<&Survivor>, Vec<History>)>::new();
        for survivor in [founder].into_iter().chain(others) {
            check_cluster(survivor, founder)?;
            for (group, records) in survivor.logs() {
                let history = History::read(engine(survivor, group)?, &records)
                    .map_err(|why| refused(survivor, &format!("has a damaged record: {why}")))?;
                check_stores_log(survivor, &history)?;
                let (holders, copies) = groups.entry(group).or_default();
                holders.push(survivor);
                copies.push(history);
            }
        }

        let voter =
            only_voter(founder, &Vec::from_iter(groups.values().flat_map(|(_, copies)| copies)))?;
        let mut recovery = Self { founder, logs: Vec::new(), choices: Vec::new() };
        for (group, (holders, copies)) in groups {
            let engine = engine(holders[0], group)?;
            let ends = holders.iter().zip(&copies).map(|(holder, copy)| LogEnd::of(holder, copy));
            let ends = ends.collect();
            let (position, mut history) = History::newest(engine, copies);
            if applied > history.base() {
                history.cut(applied, founder.write_empty_snapshot()?);
            }
            let source = holders[position];
            recovery.choices.push(Choice {
                service: source.kind(group).map(|kind| kind.service.clone()),
                copies: ends,
                recovered: LogEnd::of(source, &history),
            });
            let blob = history.snapshot.map(|snapshot| snapshot.blob);
            let records = history.records(engine, &voter);
            recovery.logs.push(NewLog { group, source, blob, records });
        }
        Ok(recovery)
    }

    /// Rewrites the founder's directory. Returns its new identity.
    /// Errors: as [`Survivor::refound`].
    pub fn execute(&self) -> Result<Identity, ForceError> {
        self.founder.refound(&self.logs)
    }
}

pub(crate) fn check_cluster(survivor: &Survivor, founder: &Survivor) -> Result<(), ForceError> {
    let [found, expected] = [survivor, founder].map(|survivor| survivor.cluster().0);
    if found != expected {
        let why = format!("belongs to cluster {found:016x}, not {expected:016x}");
        return Err(refused(survivor, &why));
    }

    // The log of a later founding may look newer, and would replace the real one. An id that cannot
    // be read must not prevent the recovery of a damaged directory.
    match [survivor, founder].map(|survivor| Founding::stored(survivor.dir())) {
        [Ok(Some(found)), Ok(Some(expected))] if found != expected => {
            Err(refused(survivor, &format!("belongs to founding {found}, not {expected}")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_stores_log(survivor: &Survivor, history: &History) -> Result<(), ForceError> {
    let members = history.memberships.last();
    match members.is_some_and(|members| members.is_arbiter(survivor.identity().node)) {
        true => Err(refused(survivor, "belongs to an arbiter, which stores no log")),
        false => Ok(()),
    }
}

pub(crate) fn engine(survivor: &Survivor, group: GroupId) -> Result<EngineName, ForceError> {
    let engine = match survivor.kind(group) {
        Some(kind) => EngineName::named(&kind.log),
        None => EngineName::read(survivor.identity().engine.as_deref()),
    };
    engine.ok_or_else(|| refused(survivor, "was written by an engine that this program lacks"))
}

/// The founder's entry in the new membership, with the addresses under which it was a member.
pub(crate) fn only_voter(founder: &Survivor, histories: &[&History]) -> Result<Member, ForceError> {
    let Identity { node, incarnation, .. } = *founder.identity();
    let is_this_directory = |member: &&Member| match &member.contact {
        Some(contact) => contact.incarnation == incarnation,
        None => !incarnation.is_newcomer(),
    };
    let memberships = histories.iter().flat_map(|history| history.memberships.iter().rev());
    let member = memberships.filter_map(|members| members.member(node)).find(is_this_directory);
    let why = "is in no log's list of members, so another node must start the new cluster";
    let member = member.ok_or_else(|| refused(founder, why))?;

    // The node must be able to elect itself, even if it was a learner or had priority 0.
    Ok(Member { seat: MemberRole::Voter, priority: member.priority.max(1), ..member.clone() })
}

pub(crate) fn refused(survivor: &Survivor, why: &str) -> ForceError {
    ForceError::Refused(format!("{} {why}", survivor.dir().display()))
}
