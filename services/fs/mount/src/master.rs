//! The mount's session with the master, through which all its requests pass.

use std::sync::Arc;
use std::time::Instant;

use fuser::Errno;
use synod_fs_client::inode::{Op, Outcome, ReservationId, SessionId};
use synod_fs_client::staging::StagedContents;
use synod_fs_client::{Client, Session};

use crate::errno::{Result, errno};
use crate::nodes::Nodes;
use crate::reservation::Reservation;

/// Hands out clients, and performs operations.
///
/// - Every client is bound to the session. A soft mount gets none while the cluster is unreachable.
/// - The nodes and the reservation have learnt an outcome before the caller gets it.
pub(crate) struct Master {
    session: Session,
    client: Client,
    is_hard: bool,
    nodes: Arc<Nodes>,
    reservation: Arc<Reservation>,
}

impl Master {
    pub(crate) fn new(
        session: Session,
        is_hard: bool,
        nodes: Arc<Nodes>,
        reservation: Arc<Reservation>,
    ) -> Self {
        Self { client: session.client(None), session, is_hard, nodes, reservation }
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// Whether requests wait through an outage.
    pub(crate) fn is_hard(&self) -> bool {
        self.is_hard
    }

    /// The client. Fails at once while the cluster is known to be unreachable.
    pub(crate) fn client(&self) -> Result<&Client> {
        if !self.is_hard && self.session.is_cut_off() { Err(Errno::EIO) } else { Ok(&self.client) }
    }

    /// Like `client`, for changes that rely on the locks of the session `held`, if there is one.
    pub(crate) fn client_in(&self, held: Option<SessionId>) -> Result<Client> {
        self.client().map(|_| self.session.client(held))
    }

    /// Performs an operation, and learns the attributes in its outcome. See `client_in` for `held`.
    pub(crate) async fn perform(&self, held: Option<SessionId>, op: Op) -> Result<Outcome> {
        self.try_perform(held, op, None).await?.map_err(errno)
    }

    /// Like `perform`, for a caller that handles some of the client's errors. The file of the
    /// operation gets the `staged` contents.
    pub(crate) async fn try_perform(
        &self,
        held: Option<SessionId>,
        op: Op,
        staged: Option<StagedContents>,
    ) -> Result<std::result::Result<Outcome, synod_fs_client::Error>> {
        let (asked_at, reservation) = (Instant::now(), self.reservation.id());
        let is_make = matches!(op, Op::Make(_) | Op::MakeAt(..));
        let own = self.reservation.is_allowed().then_some(reservation);
        let outcome = match staged {
            Some(staged) => staged.commit(own, op).await,
            None => self.client_in(held)?.perform_under(own, op).await,
        };
        let Ok(outcome) = outcome else { return Ok(outcome) };
        for stat in &outcome.stats {
            if let Some(node) = self.nodes.known(stat.status.id) {
                node.view().learn_change(stat.clone(), asked_at);
            }
        }
        // A command that has arrived after the release has begun its reservation again.
        if is_make
            && !self.reservation.follow(reservation, &outcome, asked_at)
            && outcome.is_granted
        {
            self.release(reservation).await;
        }
        Ok(Ok(outcome))
    }

    pub(crate) async fn release(&self, id: ReservationId) {
        // If this fails, the reservation ends with its timeout.
        if let Ok(client) = self.client() {
            client.perform_under(Some(id), Op::Release).await.ok();
        }
    }
}
