//! The tables that dispatch every [`Op`] and every [`InodeQuery`].
//!
//! Next: `objects/changes.rs` for a put of S3, and `reads.rs` for a get.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use crate::features::Feature;
use crate::inode::{
    InodeAnswer, InodeError, InodeQuery, Kind, Lock, LockMode, Name, Op, Outcome, Renewal,
    ReservationId, SessionId, Subject,
};
use crate::objects::{ObjectOp, lookup};
use crate::{Done, Error, InodeId, Namespace, PAGE};

impl Namespace {
    pub(crate) fn apply_op(&mut self, reservation: Option<ReservationId>, op: Op) -> Done {
        if !self.context.has(Feature::Inodes) {
            return Done::Inode(Err(InodeError::NotUpgraded));
        }
        // Another mount's buffered changes must reach the log first. The server proposes this
        // operation again.
        if !self.reservations.is_empty()
            && self.reservations.recall(&self.touched_by_op(&op), reservation)
        {
            return Done::Reserved;
        }
        if self.recall_delegation(&op) {
            return Done::Reserved;
        }
        match op {
            Op::Stage(request) => self.stage(reservation, *request),
            op => Done::Inode(self.perform(reservation, op).map(Box::new)),
        }
    }

    /// Recalls the delegation that is in the way of `op`. Returns whether `op` must wait for it.
    fn recall_delegation(&mut self, op: &Op) -> bool {
        let (subject, lock) = match op {
            Op::Lock(subject, lock) => (subject, Some(lock)),
            Op::Recall(subject) => (subject, None),
            _ => return false,
        };
        self.tree
            .subject(subject)
            .is_ok_and(|file| self.locks.recall(file, lock, self.context.uptime_ms()))
    }

    /// The inodes whose entries `op` may change, or needs to know completely.
    fn touched_by_op(&self, op: &Op) -> Vec<InodeId> {
        let touched = |name: &Name| {
            let entry = self.tree.entry_of(name).ok();
            entry
                .into_iter()
                .flat_map(|entry| [Some(entry.0), self.tree.lookup(entry)])
                .flatten()
                .collect()
        };
        match op {
            Op::Make(make) | Op::MakeAt(make, _) => touched(&make.name),
            Op::Link(_, name)
            | Op::Remove { name, .. }
            | Op::RemoveBy { name, .. }
            | Op::Rename { to: name, .. } => touched(name),
            Op::Object(op) => match &**op {
                ObjectOp::Put(put) | ObjectOp::PutCopy(put) => lookup::way_to(&self.tree, &put.key),
                ObjectOp::Remove(key, _) | ObjectOp::RemoveAndHide(key, _) => {
                    lookup::way_to(&self.tree, key)
                }
                ObjectOp::MakeBucket(path, ..) | ObjectOp::RemoveBucket(path) => {
                    self.tree.touched_by(path).into()
                }
                _ => Vec::new(),
            },
            Op::Stage(request) => {
                let op = request.staged.as_ref().map(|staged| staged.destination.clone().into());
                op.map(|op| self.touched_by_op(&op)).unwrap_or_default()
            }
            Op::Undelete { to, .. } => self.tree.touched_by(to).into(),
            Op::Update(..)
            | Op::SetAttribute { .. }
            | Op::Lock(..)
            | Op::Delegate(..)
            | Op::Return(..)
            | Op::Recall(_)
            | Op::Renew(_)
            | Op::UpdateAt(..)
            | Op::EnableObjects
            | Op::EnableLevel6
            | Op::EnableLevel8
            | Op::Pack(_)
            | Op::Release => Vec::new(),
        }
    }

    pub(crate) fn perform(
        &mut self,
        reservation: Option<ReservationId>,
        op: Op,
    ) -> Result<Outcome, InodeError> {
        let mut outcome = Outcome::default();
        let changed_ms = match op {
            Op::MakeAt(_, changed_ms) | Op::UpdateAt(_, _, changed_ms) => Some(changed_ms),
            _ => None,
        };
        let changed = self.dispatch(reservation, op, &mut outcome)?;
        if let Some(changed_ms) = changed_ms {
            self.tree.set_changed(changed[0], changed_ms);
        }

        // The new attributes save the client a query. An inode that the operation has freed has
        // none.
        let remaining = changed.into_iter().filter(|id| self.tree.contains(*id));
        outcome.stats = remaining.map(|id| self.stat(id)).collect();
        outcome.number = self.context.last_number();
        Ok(outcome)
    }

    /// Returns the inodes that the operation has changed, and sets the flags of its `outcome`.
    fn dispatch(
        &mut self,
        reservation: Option<ReservationId>,
        op: Op,
        outcome: &mut Outcome,
    ) -> Result<Vec<InodeId>, InodeError> {
        let changed = match op {
            Op::Make(make) | Op::MakeAt(make, _) => {
                // Only a caller with rights to all directories may make others wait.
                let may_reserve = matches!(make.name, Name::In(..));
                let is_directory = make.kind == Kind::Directory;
                let changed = self.make(*make)?;
                let directory = is_directory.then(|| changed[0]);
                outcome.is_granted = may_reserve
                    && reservation.is_some_and(|id| {
                        self.reservations.reserve(id, directory, self.context.uptime_ms())
                    });
                changed
            }
            Op::Link(subject, name) => self.add_link(&subject, &name)?,
            Op::Remove { name, is_directory } => self.remove(&name, is_directory, 0)?,
            Op::RemoveBy { name, is_directory, process } => {
                self.remove(&name, is_directory, process)?
            }
            Op::Rename { from, to, replace } => self.move_name(&from, &to, replace)?,
            Op::Update(subject, update) | Op::UpdateAt(subject, update, _) => {
                let id = self.tree.subject(&subject)?;
                self.update(id, *update)?;
                vec![id]
            }
            Op::SetAttribute { subject, name, value, exists } => {
                let id = self.tree.subject(&subject)?;
                self.tree.set_attribute(id, name, value, exists, &self.context)?;
                vec![id]
            }
            Op::Undelete { path, number, to } => self.undelete().restore(&path, number, &to)?,
            // Unlocking needs no rights, so it must not show the file.
            Op::Lock(Subject::Id(id), lock @ Lock { mode: LockMode::Free, .. }) => {
                self.lock(id, lock)?;
                Vec::new()
            }
            Op::Lock(subject, lock) => {
                let id = self.tree.subject(&subject)?;
                self.lock(id, lock)?;
                outcome.is_granted = self.takes_delegations(lock.session)
                    && self.locks.may_delegate(id, lock.session);
                vec![id]
            }
            Op::Delegate(file, delegation) => {
                self.tree.subject(&file.into())?;
                outcome.is_granted = self.takes_delegations(delegation.session)
                    && self.locks.delegate(file, delegation);
                Vec::new()
            }
            Op::Return(file, held, locks) => {
                self.locks.take_back(file, held, locks).map(|()| Vec::new())?
            }
            Op::Recall(_) => Vec::new(),
            Op::Renew(renewal) => {
                outcome.is_new_session = self.renew(renewal)?;
                // No client of this release reads the bit. Checkpoints keep each session's last
                // response, so a replay must still set it.
                outcome.is_granted = self.context.has(Feature::Delegations);
                Vec::new()
            }
            Op::Release => {
                reservation.into_iter().for_each(|id| self.reservations.release(id));
                Vec::new()
            }
            Op::EnableObjects | Op::EnableLevel6 | Op::EnableLevel8 => {
                self.enable(&op);
                Vec::new()
            }
            Op::Object(op) => self.change_objects(*op)?,
            Op::Pack(op) => self.change_packs(*op).map(|()| Vec::new())?,
            Op::Stage(_) => unreachable!("`apply_op` takes it, and it is no destination"),
        };
        Ok(changed)
    }

    fn lock(&mut self, file: InodeId, lock: Lock) -> Result<(), InodeError> {
        self.locks.check(&lock, self.mounts.contains(lock.session))?;
        self.locks.lock(file, lock, self.context.uptime_ms())
    }

    fn takes_delegations(&self, session: SessionId) -> bool {
        self.context.has(Feature::Delegations) && self.mounts.contains(session)
    }

    /// Returns whether the session is new.
    fn renew(&mut self, renewal: Renewal) -> Result<bool, InodeError> {
        let is_new = !self.mounts.contains(renewal.session);
        if renewal.timeout_ms == 0 {
            self.end_session(renewal.session);
        } else {
            self.mounts.renew(renewal, self.context.uptime_ms())?;
        }
        Ok(is_new)
    }

    fn enable(&mut self, op: &Op) {
        let now_ms = self.context.now_ms();
        if matches!(op, Op::EnableLevel8) {
            self.context.enable(Feature::EntryClock);
            // This entry is the first whose time the clock records.
            self.context.set_time(now_ms);
            return;
        }
        self.context.enable(Feature::Objects);
        if matches!(op, Op::EnableLevel6) && !self.context.has(Feature::Arrivals) {
            self.context.enable(Feature::Arrivals);
            self.tree.begin_arrivals(now_ms);
        }
        self.tree.follow_all_quotas(&self.context);
    }

    pub(crate) fn answer_inode_query(&self, query: &InodeQuery) -> Result<InodeAnswer, InodeError> {
        Ok(match query {
            InodeQuery::Retired1 | InodeQuery::Retired2 | InodeQuery::Retired3 => {
                return Err(Error::Malformed.into());
            }
            InodeQuery::Stat(subject) => InodeAnswer::Stat(self.stat(self.tree.subject(subject)?)),
            InodeQuery::Lookup(name) => InodeAnswer::Lookup(
                self.tree.lookup(self.tree.entry_of(name)?).map(|id| self.stat(id)),
            ),
            InodeQuery::Open(subject) => InodeAnswer::Open(self.open(self.tree.subject(subject)?)),
            InodeQuery::OpenName(name) => InodeAnswer::OpenName(
                self.tree.lookup(self.tree.entry_of(name)?).map(|id| self.open(id)),
            ),
            InodeQuery::Entries(subject, after) => {
                let directory = self.tree.subject(subject)?;
                if !self.tree[directory].is_directory() {
                    return Err(Error::NotADirectory.into());
                }
                let parent = self.tree.parent(directory).map_or(directory, |(parent, _)| parent);
                let page = self.tree.visible(directory, after).take(PAGE);
                let page = page.map(|(name, id)| (name.into(), self.stat(id)));
                InodeAnswer::Entries((parent, page.collect()))
            }
            InodeQuery::Attributes(subject) => {
                InodeAnswer::Attributes(self.tree.attributes(self.tree.subject(subject)?))
            }
            InodeQuery::Snapshotted(subject) => {
                InodeAnswer::Snapshotted(self.tree.snapshotted(self.tree.subject(subject)?))
            }
            InodeQuery::Conflict(subject, lock) => {
                let file = self.tree.subject(subject)?;
                InodeAnswer::Conflict(self.locks.conflict(file, lock, self.context.uptime_ms())?)
            }
            InodeQuery::Recalls(session) => {
                InodeAnswer::Recalls(self.locks.recalled_from(*session))
            }
            InodeQuery::MayStage => InodeAnswer::MayStage(
                self.context.has(Feature::Staging) && self.context.has(Feature::Arrivals),
            ),
            InodeQuery::Room { subject, .. } => {
                InodeAnswer::Room(self.limits().room(self.tree.subject(subject)?))
            }
            InodeQuery::Quotas(subject) => {
                InodeAnswer::Quotas(self.quotas_below(self.tree.subject(subject)?))
            }
            InodeQuery::Object(query) => InodeAnswer::Object(self.answer_object_query(query)?),
        })
    }
}
