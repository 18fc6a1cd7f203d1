//! The editor stages the contents of its file, as a mount or the S3 server does.

use bytes::Bytes;
use synod_fs_core::client::staging::round;
use synod_fs_namespace::chunks::Payload;
use synod_fs_namespace::inode::{InodeError, Op, Outcome};
use synod_fs_namespace::staging::{Spare, StageRequest, Staged};
use synod_fs_namespace::{Command, Done, InodeId};

use crate::disk::SIZES;
use crate::editor::{Editor, LAYOUT};
use crate::server::{prepare_on, push};

impl Editor {
    /// Performs the operation that `op` builds for a draft with these contents. `None` if nothing was changed.
    pub(crate) async fn stage(
        &mut self,
        contents: &[u8],
        op: impl FnOnce(InodeId) -> Op,
    ) -> Option<Outcome> {
        let world = self.world.clone();
        let spare = match self.take_spare() {
            Some(spare) => spare,
            None => self.send_stage(None).await.ok().and_then(|_| self.take_spare())?,
        };
        let chain = &spare.lease.chain;
        world.checker.borrow_mut().leased(&spare.lease);

        // Only contents in a single piece go to the journal.
        let piece_bytes = [contents.len(), SIZES.transfer_bytes as usize][world.below(2) as usize];
        let mut payloads = Vec::new();
        for piece in contents.chunks(piece_bytes) {
            let buffer = world.next_number().into();
            let bytes = Bytes::copy_from_slice(piece);
            push(&world, chain[0], chain[1..].to_vec(), buffer, bytes).await.ok()?;
            payloads.push(Payload::Pushed { buffer, length: piece.len() as u32 });
        }
        let (mutation, commit) = round(&spare, payloads, world.next_number());
        for &server in chain {
            prepare_on(&world, server, mutation.clone()).await.ok()?;
        }

        let draft = spare.draft;
        let staged = Staged {
            draft,
            commit,
            destination: op(draft).try_into().expect("the operation takes contents"),
        };
        let outcome = self.send_stage(Some(staged)).await;
        world.cover(outcome.is_ok(), "staged contents committed");
        world.cover(outcome == Err(InodeError::NoRoom), "spare refused");
        outcome.ok()
    }

    fn take_spare(&mut self) -> Option<Spare> {
        self.spares.take(LAYOUT, &[], self.world.now())
    }

    async fn send_stage(&mut self, staged: Option<Staged>) -> Result<Outcome, InodeError> {
        let request = StageRequest { staged, next: Some(LAYOUT), avoid: Vec::new() };
        let response = self.command(|id| Command::Inode(id, None, Op::Stage(request.into()))).await;
        let Ok(Done::Staged(outcome, spare)) = response else {
            return Err(InodeError::NotUpgraded);
        };
        if let Some(spare) = spare {
            self.spares.keep(*spare, LAYOUT, self.world.now());
        }
        outcome.map(|outcome| *outcome)
    }
}
