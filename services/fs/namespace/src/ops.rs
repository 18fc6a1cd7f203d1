//! The tables that dispatch every [`Op`] and every [`InodeQuery`].

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use synod_fs_chunks::Rules;

use crate::inode::{
    InodeAnswer, InodeError, InodeQuery, Kind, Lock, LockMode, Name, Op, Opened, Outcome,
    ReservationId, SessionId, Subject,
};
use crate::{Done, Error, InodeId, Namespace, PAGE};

/// The number of chunks whose locations come with an opened file.
const OPENED_CHUNKS: usize = 16;

impl<R: Rules> Namespace<R> {
    pub(crate) fn apply_op(&mut self, reservation: Option<ReservationId>, op: Op) -> Done {
        if !self.is_extended {
            return Done::Inode(Err(InodeError::NotUpgraded));
        }
        if !self.mounts.reserved.is_empty() && self.recall(&self.touched_by_op(&op), reservation) {
            return Done::Reserved;
        }
        Done::Inode(self.perform(reservation, op).map(Box::new))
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
            Op::Make(make) => touched(&make.name),
            Op::Link(_, name) | Op::Remove { name, .. } | Op::Rename { to: name, .. } => {
                touched(name)
            }
            Op::Undelete { to, .. } => self.touched_by(to).into(),
            Op::Update(..)
            | Op::SetAttribute { .. }
            | Op::Lock(..)
            | Op::Renew(_)
            | Op::Release => Vec::new(),
        }
    }

    fn perform(
        &mut self,
        reservation: Option<ReservationId>,
        op: Op,
    ) -> Result<Outcome, InodeError> {
        let mut outcome = Outcome::default();
        let changed = match op {
            Op::Make(make) => {
                // Only a caller with rights to all directories may make others wait.
                let reservation = reservation.filter(|_| matches!(make.name, Name::In(..)));
                let is_directory = make.kind == Kind::Directory;
                let changed = self.make(*make)?;
                let directory = is_directory.then(|| changed[0]);
                outcome.is_reserved = reservation.is_some_and(|id| self.reserve(id, directory));
                changed
            }
            Op::Link(subject, name) => self.add_link(&subject, &name)?,
            Op::Remove { name, is_directory } => self.remove(&name, is_directory)?,
            Op::Rename { from, to, replace } => self.move_name(&from, &to, replace)?,
            Op::Update(subject, update) => {
                let id = self.subject(&subject)?;
                self.update(id, *update)?;
                vec![id]
            }
            Op::SetAttribute { subject, name, value, exists } => {
                let id = self.subject(&subject)?;
                self.set_attribute(id, name, value, exists)?;
                vec![id]
            }
            Op::Undelete { path, number, to } => vec![self.restore_deleted(&path, number, &to)?],
            // Unlocking needs no rights, so it must not show the file.
            Op::Lock(Subject::Id(id), lock @ Lock { mode: LockMode::Free, .. }) => {
                self.lock(id, lock)?;
                Vec::new()
            }
            Op::Lock(subject, lock) => {
                let id = self.subject(&subject)?;
                self.lock(id, lock)?;
                vec![id]
            }
            Op::Renew(renewal) => {
                outcome.is_new_session = self.renew(renewal)?;
                Vec::new()
            }
            Op::Release => {
                reservation.into_iter().for_each(|id| self.mounts.release(id));
                Vec::new()
            }
        };
        let remaining = changed.into_iter().filter(|id| self.inodes.contains_key(id));
        outcome.stats = remaining.map(|id| self.stat(id)).collect();
        outcome.number = self.counters.last;
        Ok(outcome)
    }

    pub(crate) fn answer_inode_query(&self, query: &InodeQuery) -> Result<InodeAnswer, InodeError> {
        Ok(match query {
            InodeQuery::IsExtended => InodeAnswer::IsExtended(self.is_extended),
            InodeQuery::Stat(subject) => InodeAnswer::Stat(self.stat(self.subject(subject)?)),
            InodeQuery::Lookup(name) => {
                InodeAnswer::Lookup(self.lookup(self.entry_of(name)?).map(|id| self.stat(id)))
            }
            InodeQuery::Open(subject) => InodeAnswer::Open(self.open(self.subject(subject)?)),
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
                let held = self.conflict(self.subject(subject)?, lock);
                // The id of a session is enough to end it, so it is withheld.
                InodeAnswer::Conflict(held.map(|held| Lock { session: SessionId(0), ..held }))
            }
        })
    }

    fn open(&self, file: InodeId) -> Opened {
        let (stat, chunks) = (self.stat(file), self.page(file, 0, OPENED_CHUNKS));
        let first = chunks.get(&0).filter(|chunk| u64::from(chunk.length) == stat.status.size);
        let contents = first.and_then(|chunk| {
            Some(self.logged(chunk.handle, chunk.stamp)?.slice(..chunk.length as usize))
        });
        Opened { stat, chunks, contents }
    }
}
