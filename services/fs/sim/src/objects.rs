//! The editor as a client of S3. It goes on to edit each new object, as a mount may.

use synod_fs_namespace::inode::{InodeAnswer, InodeQuery, NEWEST_DELETION, Op};
use synod_fs_namespace::objects::{
    Attributes, Body, Condition, Key, ObjectAnswer, ObjectOp, ObjectQuery, Put,
};
use synod_fs_namespace::{Answer, InodeId, Query};

use crate::checker::{CELLS, cell};
use crate::disk::SIZES;
use crate::editor::{Edited, Editor, LAYOUT};

fn key() -> Key {
    Key { bucket: "/bucket".parse().expect("the path is valid"), name: "key".into() }
}

fn op(op: ObjectOp) -> Op {
    Op::Object(op.into())
}

impl Editor {
    pub(crate) async fn make_bucket(&mut self) {
        // The master refuses this until it has enabled the level before.
        let enable = if self.world.wants_level_6 { Op::EnableLevel6 } else { Op::EnableObjects };
        while self.perform(enable.clone()).await.is_none() && !self.world.is_calm.get() {
            self.world.sleep_ms(500).await;
        }
        self.perform(op(ObjectOp::MakeBucket(key().bucket, String::new(), Attributes::new())))
            .await;
    }

    /// A draft with these bytes; `None` if a step has failed.
    pub(crate) async fn draft(&mut self, bytes: &[u8]) -> Option<InodeId> {
        let made = self.perform(op(ObjectOp::Draft(LAYOUT, None))).await?;
        let mut draft = Edited::new(made.stats[0].status.id, Vec::new());
        for piece in bytes.chunks(SIZES.transfer_bytes as usize) {
            let offset = draft.contents.len() as u32;
            self.write_at(&mut draft, 0, offset, piece.to_vec().into()).await.ok()?;
        }
        Some(draft.id)
    }

    /// Asks for the object. Returns `None` if the query has failed.
    async fn get(&self) -> Option<ObjectAnswer> {
        let query = Query::Inode(InodeQuery::Object(ObjectQuery::Get(key(), false).into()));
        let Ok(Answer::Inode(Ok(answer))) = self.client.query(query).await else { return None };
        let InodeAnswer::Object(answer) = *answer else {
            unreachable!("a query has the answer of its name")
        };
        Some(answer)
    }

    /// Expires `file` if it is the object, and undeletes it. Returns whether it still has a name.
    pub(crate) async fn undelete(&mut self, file: &Edited) -> bool {
        let Some(ObjectAnswer::Get(_, Some(old))) = self.get().await else { return true };
        let expiry = ObjectOp::Remove(key(), vec![Condition::StoredBy(old.summary.stored_ms)]);
        if old.opened.stat.status.id != file.id || self.perform(op(expiry)).await.is_none() {
            return true;
        }
        // This fails once the trash has dropped the file.
        let path = key().bucket.join(&key().name).expect("the name is valid");
        let undelete = Op::Undelete { path: path.clone(), number: NEWEST_DELETION, to: path };
        let restored = self.perform(undelete).await.map(|outcome| outcome.stats[0].status.id);
        self.world.cover(restored == Some(file.id), "object undeleted");
        restored == Some(file.id)
    }

    /// Tries to store an object, which then replaces `file`.
    pub(crate) async fn put(&mut self, file: &mut Edited) {
        let Some(ObjectAnswer::Get(_, old)) = self.get().await else { return };
        let (body, contents, point) = match (self.world.below(4), &old) {
            (0, Some(old)) if old.opened.stat.status.id == file.id => (
                Body::Copy(file.id, old.summary.etag.clone()),
                file.contents.clone(),
                Some("object copied"),
            ),
            (1, _) => {
                let parts = [self.random_contents(), self.random_contents()];
                let Some(body) = self.upload(&parts).await else { return };
                (body, parts.concat(), Some("parts joined"))
            }
            _ => {
                let contents = self.random_contents();
                (Body::Bytes(LAYOUT, contents.clone().into()), contents, None)
            }
        };

        let is_due_to_fail = old.is_some() && self.world.below(4) == 0;
        let condition = match old.filter(|_| !is_due_to_fail) {
            Some(_) => Condition::Exists,
            None => Condition::Absent,
        };
        let put = |body| {
            let attributes = Attributes::new();
            let conditions = vec![condition];
            let put = Put { key: key(), body, owner: String::new(), attributes, conditions };
            op(ObjectOp::Put(put.into()))
        };
        let stored = match body {
            Body::Bytes(_, bytes) if self.world.wants_level_7 && self.world.below(3) > 0 => {
                self.stage(&bytes, |draft| put(Body::Draft(draft))).await
            }
            body => self.perform(put(body)).await,
        };
        self.world.cover(is_due_to_fail, "condition failed");
        let Some(stored) = stored else { return };
        let detail = || "a put that required a free key has replaced an object".into();
        self.world.checker.borrow_mut().require(
            !is_due_to_fail,
            "A Put Obeys Its Condition",
            detail,
        );
        point.into_iter().for_each(|point| self.world.cover(true, point));
        *file = Edited::new(stored.stats[0].status.id, contents);
    }

    fn random_contents(&self) -> Vec<u8> {
        cell(self.world.next_number()).repeat(1 + self.world.below(CELLS.into()) as usize)
    }

    async fn upload(&mut self, contents: &[Vec<u8>]) -> Option<Body> {
        let upload = self
            .perform(op(ObjectOp::BeginUpload(key(), String::new(), Attributes::new())))
            .await?
            .number;
        let mut parts = Vec::new();
        for (number, bytes) in (1..).zip(contents) {
            let draft = self.draft(bytes).await?;
            self.perform(op(ObjectOp::PutPart(key(), upload, number, draft, Attributes::new())))
                .await?;
            parts.push((number, draft));
        }
        Some(Body::Parts(upload, parts))
    }
}
