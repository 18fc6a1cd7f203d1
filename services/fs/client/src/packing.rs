//! Sends the first write of an empty file through the master's log, from where it moves into a pack.
//!
//! The master takes contents only for a file that is empty, and then revokes its leases. Of several
//! clients that write at once, one therefore comes first, and the others write as usual.
//!
//! Next: `namespace/src/tables/chunks/logged.rs`.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::inode::{MAX_CONTENTS_BYTES, Op, Update};
use synod_fs_namespace::{Command, Done};

use crate::wire::Request;
use crate::{Error, File};

impl File {
    /// If the file is empty, a first write or append of up to 64 KiB travels in one command, and later
    /// shares a chunk with other small files. A further write gives the file a chunk of its own.
    #[must_use]
    pub fn packing(mut self) -> Self {
        self.may_pack = Arc::new(AtomicBool::new(self.length() == 0));
        self
    }

    /// Gives an empty file its `contents`. Returns `false` if they must be written as usual.
    pub(crate) async fn pack(&self, contents: &Bytes) -> Result<bool, Error> {
        if contents.len() > MAX_CONTENTS_BYTES || !self.may_pack.swap(false, Relaxed) {
            return Ok(false);
        }

        let id = self.client.begin_request();
        let is_packed = match self.send_contents(id, contents.clone()).await {
            Ok(true) => true,
            // A server that lacks memory refuses before the log, so an earlier attempt may still take
            // effect. Empty contents reach the log and always fail there: the master then reports
            // that attempt, or rejects it when it arrives. No record is thus stored twice.
            Ok(false) => self.send_contents(id, Bytes::new()).await?,
            // A denial is returned only if no attempt is in doubt. The usual write reports its own.
            Err(Error::Denied(_)) => false,
            Err(error) => return Err(error),
        };
        self.client.end_request(id);
        Ok(is_packed)
    }

    /// Returns whether the request with this id has taken effect.
    async fn send_contents(&self, id: RequestId, contents: Bytes) -> Result<bool, Error> {
        let mut update = Update::default();
        update.contents = Some(contents);
        let op = Op::Update(self.id.into(), update.into());
        let request = Request::Command(Command::Inode(id, None, op));

        let response = self.client.command(&request, self.client.timeout()).await?;
        let Done::Inode(outcome) = response? else { return Err(Error::unexpected()) };
        Ok(outcome.is_ok())
    }
}
