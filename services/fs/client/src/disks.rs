//! Requests of operators: the space and state of chunk servers, and checks of files.

use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_fs_namespace::chunks::{Chunk, Fault};
pub use synod_fs_namespace::disks::{
    Check, DamagedFile, DiskState, Kept, Profile, ServerSpace, Space, Totals, is_disk,
};
use synod_fs_namespace::disks::{DiskAnswer, DiskCommand, DiskQuery};
use synod_fs_namespace::{Answer, Command, Done, Query, Response};
pub use synod_fs_namespace::{Drain, Load};

use crate::wire::Request;
use crate::{Client, Error, File, Path};

/// Size of the reads that verify a copy.
const VERIFY_BYTES: u32 = 1 << 20;

impl Client {
    /// The capacity, load and state of each chunk server.
    pub async fn space(&self) -> Result<Space, Error> {
        match self.query_disks(DiskQuery::Space).await? {
            DiskAnswer::Space(space) => Ok(space),
            _ => Err(Error::unexpected()),
        }
    }

    /// The files at or below `path` that lack copies, as far as the master knows. The result has
    /// all pages.
    pub async fn check(&self, path: &Path) -> Result<Check, Error> {
        let (mut damaged, mut skip) = (Vec::new(), 0);
        loop {
            let answer = self.query_disks(DiskQuery::Check(path.clone(), skip)).await?;
            let DiskAnswer::Check(mut page) = answer else { return Err(Error::unexpected()) };
            damaged.append(&mut page.damaged);
            let Some(next) = page.next else {
                page.damaged = damaged;
                return Ok(page);
            };
            skip = next;
        }
    }

    /// The work that is left before `servers` can be removed. `None` for the few seconds in which
    /// it is unclear whether another server is running.
    pub async fn departure(&self, servers: &SmallSet<NodeId>) -> Result<Option<Drain>, Error> {
        match self.query_disks(DiskQuery::Departure(servers.clone())).await? {
            DiskAnswer::Departure(drain) => Ok(drain),
            _ => Err(Error::unexpected()),
        }
    }

    /// Sets the state of all `disks`, or of none if one is unknown. [`DiskState::Removed`] fails with
    /// [`Error::Denied`] if the disks hold last copies, which [`departure`](Self::departure) lists.
    pub async fn set_disks(&self, disks: &SmallSet<NodeId>, state: DiskState) -> Result<(), Error> {
        self.change_disks(DiskCommand::Set(disks.clone(), state)).await
    }

    /// Removes `disks`, and accepts the loss of data that only they hold.
    pub async fn abandon_disks(&self, disks: &SmallSet<NodeId>) -> Result<(), Error> {
        self.change_disks(DiskCommand::Abandon(disks.clone())).await
    }

    /// The replicas that running servers keep because the master cannot account for their deletion.
    pub async fn unaccounted(&self) -> Result<SmallMap<NodeId, Kept>, Error> {
        self.query_unaccounted(DiskQuery::Unaccounted).await
    }

    /// Asks the servers to delete the replicas that [`unaccounted`](Self::unaccounted) has `shown`.
    /// Returns those that are not deleted yet.
    pub async fn release_unaccounted(
        &self,
        shown: &SmallMap<NodeId, Kept>,
    ) -> Result<SmallMap<NodeId, Kept>, Error> {
        self.query_unaccounted(DiskQuery::Release(shown.clone())).await
    }

    async fn query_unaccounted(&self, query: DiskQuery) -> Result<SmallMap<NodeId, Kept>, Error> {
        match self.query_disks(query).await? {
            DiskAnswer::Unaccounted(servers) => Ok(servers),
            _ => Err(Error::unexpected()),
        }
    }

    async fn change_disks(&self, command: DiskCommand) -> Result<(), Error> {
        let id = self.begin_request();
        let request = Request::Command(Command::Disk(id, command));
        let response: Response = self.links().master(&request, self.timeout()).await?;
        self.end_request(id);
        let Done::Disk(_) = response? else { return Err(Error::unexpected()) };
        Ok(())
    }

    async fn query_disks(&self, query: DiskQuery) -> Result<DiskAnswer, Error> {
        match self.links().query(Query::Disk(query), self.timeout()).await? {
            Answer::Disk(answer) => Ok(answer),
            _ => Err(Error::unexpected()),
        }
    }
}

impl File {
    /// Reads all of `holder`'s copy of a chunk of this file, so that the holder compares it with its
    /// checksums. A holder that finds damage also reports it to the master.
    pub async fn verify_copy(&self, chunk: &Chunk, holder: NodeId) -> Result<(), Fault> {
        for start in (0..chunk.length).step_by(VERIFY_BYTES as usize) {
            let range = start..chunk.length.min(start + VERIFY_BYTES);
            let length = range.len();
            let read = Request::Read(chunk.handle, chunk.stamp, range).within(self.path.as_deref());
            self.client.links().read_from(holder, &read, length).await?;
        }
        Ok(())
    }
}
