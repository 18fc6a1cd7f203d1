//! A node's knowledge of the other nodes, from their status messages.

use synod_engine::{NodeId, SmallMap};

use crate::config::TICKS_PER_TIMEOUT;
use crate::{Standing, Status};

/// Ticks of silence after which a node is forgotten.
const FORGET_TICKS: u32 = 4 * TICKS_PER_TIMEOUT;

/// The last status of each node, and the number of ticks since its last message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members(SmallMap<NodeId, (Status, u32)>);

impl Members {
    pub(crate) fn update(&mut self, id: NodeId, status: Status) {
        self.0.insert(id, (status, 0));
    }

    /// Counts another message as a heartbeat. A status may queue behind much data.
    pub(crate) fn refresh(&mut self, id: NodeId) {
        if let Some((_, silent_ticks)) = self.0.get_mut(&id) {
            *silent_ticks = 0;
        }
    }

    /// Marks a node as unresponsive until its next status.
    pub(crate) fn disconnect(&mut self, id: NodeId) {
        if let Some((_, silent_ticks)) = self.0.get_mut(&id) {
            *silent_ticks = (*silent_ticks).max(TICKS_PER_TIMEOUT + 1);
        }
    }

    pub(crate) fn tick(&mut self) {
        self.0.retain(|_, (_, silent_ticks)| {
            *silent_ticks += 1;
            *silent_ticks <= FORGET_TICKS
        });
    }

    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.0.contains_key(&id)
    }

    /// The nodes that sent a message within the failure timeout, by ascending id.
    pub(crate) fn responsive(&self) -> impl Iterator<Item = (NodeId, Status)> {
        let members = self.0.iter().filter(|(_, (_, silent))| *silent <= TICKS_PER_TIMEOUT);
        members.map(|(id, (status, _))| (*id, *status))
    }

    /// The standing of a node, if it is responsive.
    pub(crate) fn standing(&self, id: NodeId) -> Option<Standing> {
        self.responsive().find(|(other, _)| *other == id).map(|(_, status)| status.standing)
    }

    /// Whether a responsive node reports that it cannot serve the guest's own address.
    pub(crate) fn lacks_interface(&self, id: NodeId) -> bool {
        self.responsive().any(|(other, status)| other == id && status.health.interface.is_some())
    }

    /// The first responsive spare that has no fault.
    pub(crate) fn healthy_spare(&self) -> Option<NodeId> {
        let is_fit =
            |status: &Status| status.standing == Standing::Spare && status.health.is_good();
        self.responsive().find(|(_, status)| is_fit(status)).map(|(id, _)| id)
    }

    /// The responsive nodes with this standing, by ascending id.
    pub(crate) fn with(&self, standing: Standing) -> impl Iterator<Item = NodeId> {
        self.responsive().filter(move |(_, status)| status.standing == standing).map(|(id, _)| id)
    }
}
