//! Composes the parts of a mount.

use std::sync::Arc;
use std::time::Duration;

use synod_fs_client::Session;
use synod_fs_client::inode::SessionId;
use tokio::sync::Semaphore;

use crate::Options;
use crate::callers::Callers;
use crate::delegations::Delegations;
use crate::errno::Result;
use crate::handles::Handles;
use crate::listing::Listings;
use crate::lookups::Lookups;
use crate::master::Master;
use crate::nodes::Nodes;
use crate::owners::Owners;
use crate::requests::Requests;
use crate::reservation::Reservation;
use crate::writer::Writer;

/// Maximum number of blocks of 1 MiB that are read ahead. Further reads fetch only their own bytes.
const MAX_BLOCKS: usize = 256;

/// The parts that all requests share. Its methods are the file system's calls. No part refers to it.
pub(crate) struct Mount {
    pub(crate) options: Options,
    pub(crate) master: Arc<Master>,
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) handles: Arc<Handles>,
    pub(crate) reservation: Arc<Reservation>,
    pub(crate) writer: Writer,
    pub(crate) lookups: Lookups,
    pub(crate) listings: Listings,
    pub(crate) delegations: Delegations,
    pub(crate) requests: Requests,
    pub(crate) callers: Callers,
    pub(crate) owners: Owners,
    pub(crate) blocks: Arc<Semaphore>,
}

impl Mount {
    /// `session` must list the open files of `handles`.
    pub(crate) fn new(
        options: Options,
        session: Session,
        handles: Arc<Handles>,
        nodes: Arc<Nodes>,
        reservation: Arc<Reservation>,
    ) -> Self {
        let master =
            Arc::new(Master::new(session, options.is_hard, nodes.clone(), reservation.clone()));
        let copies = options.layout.copies;
        Self {
            writer: Writer::new(
                master.clone(),
                nodes.clone(),
                handles.clone(),
                reservation.clone(),
                copies,
            ),
            requests: Requests::new(options.is_hard),
            options,
            master,
            nodes,
            handles,
            reservation,
            lookups: Lookups::default(),
            listings: Listings::default(),
            delegations: Delegations::default(),
            callers: Callers::default(),
            owners: Owners::default(),
            blocks: Arc::new(Semaphore::new(MAX_BLOCKS)),
        }
    }

    pub(crate) fn admit(&self, thread: u32) -> Result<Option<SessionId>> {
        self.callers.admit(self.master.session(), thread)
    }

    pub(crate) fn attend<R, T>(
        &self,
        thread: u32,
        reply: R,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = (Option<R>, T)> {
        self.requests.attend(thread, reply, work, move || self.admit(thread) != Ok(None))
    }

    pub(crate) async fn run_background_work(&self) {
        tokio::join!(
            self.end_reservations(),
            self.writer.write_back_by_age(),
            self.delegations.return_recalled(&self.master),
            self.delegations.return_idle(&self.master)
        );
    }

    async fn end_reservations(&self) {
        loop {
            self.reservation.await_end().await;
            // A failure is reported to the file's handles.
            self.writer.send_unsent().await.ok();
            self.master.release(self.reservation.replace()).await;
        }
    }

    /// Writes back all buffered changes. Returns whether that has succeeded, and no file that is still
    /// open has lost changes before. Its program may not have noticed that.
    pub(crate) async fn write_back_all(&self) -> bool {
        if !self.writer.write_back_older(Duration::ZERO).await {
            return false;
        }
        let mut open = self.handles.open_files().into_iter().filter_map(|id| self.nodes.known(id));
        !open.any(|node| node.data.try_lock().is_ok_and(|data| data.has_failed()))
    }
}
