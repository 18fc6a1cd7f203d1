//! Staging: a new file gets its contents and its name in one command. Needs feature level 7.
//!
//! A client holds a [`Spare`]: an empty draft with the lease of its first chunk. It has the chain
//! prepare the contents, and then sends the commit together with the operation that takes the draft.
//! The answer has the next spare, so the next file waits for no lease either.
//!
//! The rules of `writes` hold unchanged. The client only takes the place of the primary, for the one
//! round of that lease.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::chunks::{Commit, Handle, Lease};
use crate::features::Feature;
use crate::inode::{InodeError, Make, Op, Outcome, ReservationId, Subject, Update};
use crate::objects::{Body, ObjectOp};
use crate::tables::LEASE_MS;
use crate::{Done, InodeId, Layout, Namespace};

/// An empty draft, and the lease of its first chunk. Both expire after a minute.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Spare {
    pub draft: InodeId,
    /// The lease, whose base is the empty chunk.
    pub lease: Lease,
}

/// Contents that the whole chain of a [`Spare`] has prepared, and their destination.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Staged {
    /// The spare's draft. It is used up, whatever the result.
    pub draft: InodeId,
    /// The prepared state.
    pub commit: Commit,
    /// The operation that takes the contents.
    pub destination: Destination,
}

/// The kinds of [`Op`] that take staged contents, each with its time of change if it has one. `Op`
/// itself would let a request nest without a limit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Destination {
    /// A new file.
    Make(Box<Make>, Option<u64>),
    /// A file that is empty so far.
    Update(Subject, Box<Update>, Option<u64>),
    /// A put or a part that names the draft.
    Object(Box<ObjectOp>),
}

impl TryFrom<Op> for Destination {
    type Error = InodeError;

    fn try_from(op: Op) -> Result<Self, InodeError> {
        Ok(match op {
            Op::Make(make) => Self::Make(make, None),
            Op::MakeAt(make, changed_ms) => Self::Make(make, Some(changed_ms)),
            Op::Update(subject, update) => Self::Update(subject, update, None),
            Op::UpdateAt(subject, update, changed_ms) => {
                Self::Update(subject, update, Some(changed_ms))
            }
            Op::Object(op) => Self::Object(op),
            _ => return Err(InodeError::WrongKind),
        })
    }
}

impl From<Destination> for Op {
    fn from(destination: Destination) -> Self {
        match destination {
            Destination::Make(make, None) => Self::Make(make),
            Destination::Make(make, Some(changed_ms)) => Self::MakeAt(make, changed_ms),
            Destination::Update(subject, update, None) => Self::Update(subject, update),
            Destination::Update(subject, update, Some(changed_ms)) => {
                Self::UpdateAt(subject, update, changed_ms)
            }
            Destination::Object(op) => Self::Object(op),
        }
    }
}

impl Op {
    /// The change of objects that the operation makes, by itself or with staged contents.
    pub fn object_op(&self) -> Option<&ObjectOp> {
        match self {
            Self::Object(op) => Some(op),
            Self::Stage(request) => match &request.staged.as_ref()?.destination {
                Destination::Object(op) => Some(op),
                Destination::Make(..) | Destination::Update(..) => None,
            },
            _ => None,
        }
    }
}

/// Uses a spare, asks for one, or does both.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StageRequest {
    /// The contents to commit. After [`InodeError::NoRoom`], write them as usual.
    pub staged: Option<Staged>,
    /// The layout of the spare to return.
    pub next: Option<Layout>,
    /// Servers that the spare's chain should do without, if it can.
    pub avoid: Vec<NodeId>,
}

impl Namespace {
    pub(crate) fn stage(
        &mut self,
        reservation: Option<ReservationId>,
        request: StageRequest,
    ) -> Done {
        let StageRequest { staged, next, avoid } = request;
        if !self.context.has(Feature::Staging) {
            return Done::Inode(Err(InodeError::NotUpgraded));
        }

        let mut outcome = Ok(Box::default());
        if let Some(staged) = staged {
            let draft = staged.draft;
            outcome = self.take_staged(reservation, staged).map(Box::new);
            // This does nothing to a draft that has become an object or a part.
            self.discard_draft(draft);
        }
        Done::Staged(outcome, next.and_then(|layout| self.make_spare(layout, &avoid)))
    }

    /// Returns `None` without a good chain. The client then writes as usual.
    fn make_spare(&mut self, layout: Layout, avoid: &[NodeId]) -> Option<Box<Spare>> {
        layout.check().ok()?;
        self.tree.check_room().ok()?;
        let draft = self.tree.add_nameless(layout, &mut self.context);
        self.objects.keep_draft(draft, self.context.uptime_ms() + LEASE_MS);

        // A drain waits for the leases on its servers, and an unused one lasts a minute.
        let lease = self.lease_slot((draft, 0), layout, avoid).ok();
        let lease =
            lease.filter(|lease| !lease.chain.iter().any(|id| self.servers.is_draining(*id)));
        if lease.is_none() {
            self.discard_draft(draft);
        }
        Some(Box::new(Spare { draft, lease: *lease? }))
    }

    fn take_staged(
        &mut self,
        reservation: Option<ReservationId>,
        staged: Staged,
    ) -> Result<Outcome, InodeError> {
        let Staged { draft, commit, mut destination } = staged;
        let layout = self.commit_to_spare(draft, &commit).ok_or(InodeError::NoRoom)?;

        let update = match &mut destination {
            Destination::Object(op) if takes_draft(op, draft) => {
                // The server checks other puts before the log, where this draft was still empty.
                if self.has_limited_uploads() && self.exceeds_quota(op) {
                    return Err(InodeError::OverQuota);
                }
                return self.perform(reservation, destination.into());
            }
            Destination::Make(make, _) if make.layout == layout => &mut make.update,
            Destination::Update(subject, update, _) => {
                // Another client may have written to the file, and its bytes must stay.
                let file = &self.tree[self.tree.subject(subject)?];
                if file.size > 0 || file.layout != Some(layout) {
                    return Err(InodeError::NoRoom);
                }
                &mut **update
            }
            _ => return Err(InodeError::NoRoom),
        };
        if update.size.is_some() || update.contents.is_some() {
            return Err(InodeError::NoRoom);
        }

        // As a hole of this length, the contents pass the checks of quotas and kinds, and end the
        // leases of the file's other writers.
        update.size = Some(commit.length.into());
        let outcome = self.perform(reservation, destination.into())?;
        self.move_first_chunk(draft, outcome.stats[0].status.id, commit.handle);
        Ok(outcome)
    }

    /// Returns the draft's layout, or `None` unless this is the first commit of its current lease.
    fn commit_to_spare(&mut self, draft: InodeId, commit: &Commit) -> Option<Layout> {
        let inode = self.draft(draft).ok()?;
        let layout = inode.layout?;
        let is_first = inode.size == 0
            && commit.length > 0
            && commit.writes.is_empty()
            && self.leases.writing((draft, 0)) == Some(commit.handle)
            && !self.chunks.contains(commit.handle);
        if !is_first {
            return None;
        }

        self.commit(commit).ok()?;
        self.tree.set_length(draft, commit.length.into(), &self.context);
        Some(layout)
    }

    fn move_first_chunk(&mut self, draft: InodeId, file: InodeId, handle: Handle) {
        self.leases.revoke_within(draft, 0..=0);
        let moved = self.chunks.in_slot((draft, 0));
        assert_eq!(moved, Some(handle), "the commit has put the chunk into the draft");

        // An empty file has a chunk after a write of no bytes.
        self.release_chunks(file);
        self.chunks.move_slot((draft, 0), (file, 0));
    }
}

fn takes_draft(op: &ObjectOp, draft: InodeId) -> bool {
    match op {
        ObjectOp::Put(put) => matches!(put.body, Body::Draft(id) if id == draft),
        ObjectOp::PutPart(_, _, _, id, _) => *id == draft,
        _ => false,
    }
}
