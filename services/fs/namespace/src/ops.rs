//! The tables that dispatch every [`Op`] and every [`InodeQuery`].
//!
//! Next: `objects/changes.rs` for a put of S3, and `objects.rs` for a get.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use crate::inode::{
    InodeAnswer, InodeError, InodeQuery, Kind, Lock, LockMode, Name, Op, Opened, Outcome,
    ReservationId, Subject,
};
use crate::objects::ObjectOp;
use crate::{Done, Error, InodeId, Namespace, PAGE};

/// The number of chunks whose locations come with an opened file.
const OPENED_CHUNKS: usize = 16;

impl Namespace {
    pub(crate) fn apply_op(&mut self, reservation: Option<ReservationId>, op: Op) -> Done {
        if !self.is_extended {
            return Done::Inode(Err(InodeError::NotUpgraded));
        }
        // Another mount's buffered changes must reach the log first. The server proposes this
        // operation again.
        if !self.mounts.reserved.is_empty() && self.recall(&self.touched_by_op(&op), reservation) {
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

    /// The inodes whose entries `op` may change, or needs to know completely.
    fn touched_by_op(&self, op: &Op) -> Vec<InodeId> {
        let touched = |name: &Name| {
            let entry = self.entry_of(name).ok();
            entry
                .into_iter()
                .flat_map(|entry| [Some(entry.0), self.lookup(entry)])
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
                ObjectOp::Put(put) | ObjectOp::PutCopy(put) => self.way_to(&put.key),
                ObjectOp::Remove(key, _) | ObjectOp::RemoveAndHide(key, _) => self.way_to(key),
                ObjectOp::MakeBucket(path, ..) | ObjectOp::RemoveBucket(path) => {
                    self.touched_by(path).into()
                }
                _ => Vec::new(),
            },
            Op::Stage(request) => {
                let op = request.staged.as_ref().map(|staged| staged.destination.clone().into());
                op.map(|op| self.touched_by_op(&op)).unwrap_or_default()
            }
            Op::Undelete { to, .. } => self.touched_by(to).into(),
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
            self.change_details(changed[0]).changed_ms = changed_ms;
        }

        // The new attributes save the client a query. An inode that the operation has freed has
        // none.
        let remaining = changed.into_iter().filter(|id| self.inodes.contains_key(id));
        outcome.stats = remaining.map(|id| self.stat(id)).collect();
        outcome.number = self.counters.last;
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
                let reservation = reservation.filter(|_| matches!(make.name, Name::In(..)));
                let is_directory = make.kind == Kind::Directory;
                let changed = self.make(*make)?;
                let directory = is_directory.then(|| changed[0]);
                outcome.is_granted = reservation.is_some_and(|id| self.reserve(id, directory));
                changed
            }
            Op::Link(subject, name) => self.add_link(&subject, &name)?,
            Op::Remove { name, is_directory } => self.remove(&name, is_directory, 0)?,
            Op::RemoveBy { name, is_directory, process } => {
                self.remove(&name, is_directory, process)?
            }
            Op::Rename { from, to, replace } => self.move_name(&from, &to, replace)?,
            Op::Update(subject, update) | Op::UpdateAt(subject, update, _) => {
                let id = self.subject(&subject)?;
                self.update(id, *update)?;
                vec![id]
            }
            Op::SetAttribute { subject, name, value, exists } => {
                let id = self.subject(&subject)?;
                self.set_attribute(id, name, value, exists)?;
                vec![id]
            }
            Op::Undelete { path, number, to } => self.restore_deleted(&path, number, &to)?,
            // Unlocking needs no rights, so it must not show the file.
            Op::Lock(Subject::Id(id), lock @ Lock { mode: LockMode::Free, .. }) => {
                self.lock(id, lock)?;
                Vec::new()
            }
            Op::Lock(subject, lock) => {
                let id = self.subject(&subject)?;
                self.lock(id, lock)?;
                outcome.is_granted = self.may_delegate(id, lock.session);
                vec![id]
            }
            Op::Delegate(file, delegation) => {
                outcome.is_granted = self.delegate(self.subject(&file.into())?, delegation);
                Vec::new()
            }
            Op::Return(file, held, locks) => {
                self.take_back(file, held, locks).map(|()| Vec::new())?
            }
            Op::Recall(_) => Vec::new(),
            Op::Renew(renewal) => {
                outcome.is_new_session = self.renew(renewal)?;
                // No client of this release reads the bit. Checkpoints keep each session's last
                // response, so a replay must still set it.
                outcome.is_granted = self.has_level_8();
                Vec::new()
            }
            Op::Release => {
                reservation.into_iter().for_each(|id| self.mounts.release(id));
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

    fn enable(&mut self, op: &Op) {
        if matches!(op, Op::EnableLevel8) {
            self.entry_clock.get_or_insert_default();
            self.set_time(self.counters.now_ms);
            return;
        }
        self.has_objects = true;
        if matches!(op, Op::EnableLevel6) && !self.has_level_6 {
            self.has_level_6 = true;
            self.level_6_since_ms = self.counters.now_ms;
        }
        self.follow_all_quotas();
    }

    pub(crate) fn answer_inode_query(&self, query: &InodeQuery) -> Result<InodeAnswer, InodeError> {
        Ok(match query {
            InodeQuery::Retired1 | InodeQuery::Retired2 | InodeQuery::Retired3 => {
                return Err(Error::Malformed.into());
            }
            InodeQuery::Stat(subject) => InodeAnswer::Stat(self.stat(self.subject(subject)?)),
            InodeQuery::Lookup(name) => {
                InodeAnswer::Lookup(self.lookup(self.entry_of(name)?).map(|id| self.stat(id)))
            }
            InodeQuery::Open(subject) => InodeAnswer::Open(self.open(self.subject(subject)?)),
            InodeQuery::OpenName(name) => {
                InodeAnswer::OpenName(self.lookup(self.entry_of(name)?).map(|id| self.open(id)))
            }
            InodeQuery::Entries(subject, after) => {
                let directory = self.subject(subject)?;
                if !self.inodes[&directory].is_directory() {
                    return Err(Error::NotADirectory.into());
                }
                let parent = self.parents.get(&directory).map_or(directory, |(parent, _)| *parent);
                let page = self.visible(directory, after).take(PAGE);
                let page = page.map(|(name, id)| (name.into(), self.stat(id)));
                InodeAnswer::Entries((parent, page.collect()))
            }
            InodeQuery::Attributes(subject) => {
                InodeAnswer::Attributes(self.attributes(self.subject(subject)?))
            }
            InodeQuery::Snapshotted(subject) => {
                InodeAnswer::Snapshotted(self.snapshotted(self.subject(subject)?))
            }
            InodeQuery::Conflict(subject, lock) => {
                InodeAnswer::Conflict(self.conflict(self.subject(subject)?, lock)?)
            }
            InodeQuery::Recalls(session) => InodeAnswer::Recalls(self.recalled_from(*session)),
            InodeQuery::MayStage => InodeAnswer::MayStage(self.has_level_7() && self.has_level_6),
            InodeQuery::Room { subject, .. } => {
                InodeAnswer::Room(self.room(self.subject(subject)?))
            }
            InodeQuery::Quotas(subject) => {
                InodeAnswer::Quotas(self.quotas_below(self.subject(subject)?))
            }
            InodeQuery::Object(query) => InodeAnswer::Object(self.answer_object_query(query)?),
        })
    }

    pub(crate) fn open(&self, file: InodeId) -> Opened {
        let stat = self.stat(file);
        let chunks = self.page(file, 0, OPENED_CHUNKS);

        // If one logged chunk is the whole file, the reader needs no chunk server.
        let first = chunks.get(&0).filter(|chunk| u64::from(chunk.length) == stat.status.size);
        let contents = first.and_then(|chunk| {
            Some(self.logged(chunk.handle, chunk.stamp)?.slice(..chunk.length as usize))
        });
        Opened { stat, chunks, contents }
    }
}
