//! The directories that mounts have [reserved](ReservationId). They expire by the ticks in the log.
//!
//! 1. A reserved directory belongs to one reservation, which exists and lists it.
//! 2. A reservation has at most [`MAX_RESERVED_DIRECTORIES`] directories.

use alloc::vec::Vec;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use super::mounts::{MAX_SESSIONS, SLACK_MS};
use crate::InodeId;
use crate::inode::{MAX_RESERVED_DIRECTORIES, RESERVATION_MS, ReservationId};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reservation {
    until_ms: u64,
    /// Whether another client waits, so that the reservation is not extended.
    is_recalled: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Reservations {
    reservations: OrdMap<ReservationId, Reservation>,
    reserved: OrdMap<InodeId, ReservationId>,
    /// The inverse of `reserved`.
    directories: OrdMap<ReservationId, Vector<InodeId>>,
}

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.reservations.is_empty()
    }

    pub(crate) fn is_reserved(&self, directory: InodeId) -> bool {
        self.reserved.contains_key(&directory)
    }

    /// Extends a reservation, and adds a new `directory` to it. Returns whether that was possible.
    pub(crate) fn reserve(
        &mut self,
        id: ReservationId,
        directory: Option<InodeId>,
        uptime_ms: u64,
    ) -> bool {
        let is_possible = match self.reservations.get(&id) {
            Some(reservation) => {
                let count = self.directories.get(&id).map_or(0, Vector::len);
                !reservation.is_recalled && count < MAX_RESERVED_DIRECTORIES
            }
            None => directory.is_some() && self.reservations.len() < MAX_SESSIONS,
        };
        if is_possible {
            let until_ms = uptime_ms + RESERVATION_MS + SLACK_MS;
            self.reservations.insert(id, Reservation { until_ms, is_recalled: false });
            directory.into_iter().for_each(|directory| self.restore_reserved(directory, id));
        }
        is_possible
    }

    /// Recalls the reservations of others than `own` on these inodes. Returns whether there are any.
    pub(crate) fn recall(&mut self, inodes: &[InodeId], own: Option<ReservationId>) -> bool {
        let holders = inodes.iter().filter_map(|id| self.reserved.get(id).copied());
        let others: Vec<_> = holders.filter(|holder| Some(*holder) != own).collect();
        for holder in &others {
            self.reservations[holder].is_recalled = true;
        }
        !others.is_empty()
    }

    pub(crate) fn release(&mut self, id: ReservationId) {
        self.reservations.remove(&id);
        for directory in self.directories.remove(&id).unwrap_or_default() {
            self.reserved.remove(&directory);
        }
    }

    pub(crate) fn expire(&mut self, uptime_ms: u64) {
        for (id, reservation) in &self.reservations.clone() {
            if uptime_ms > reservation.until_ms {
                self.release(*id);
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ReservationId, &Reservation)> {
        self.reservations.iter()
    }

    pub(crate) fn reserved(&self) -> impl Iterator<Item = (&InodeId, &ReservationId)> {
        self.reserved.iter()
    }

    pub(crate) fn restore(&mut self, id: ReservationId, reservation: Reservation) {
        self.reservations.insert(id, reservation);
    }

    pub(crate) fn restore_reserved(&mut self, directory: InodeId, id: ReservationId) {
        self.reserved.insert(directory, id);
        self.directories.entry(id).or_default().push_back(directory);
    }

    pub(crate) fn assert_invariants(&self) {
        for (id, directories) in &self.directories {
            assert!(self.reservations.contains_key(id));
            assert!(directories.len() <= MAX_RESERVED_DIRECTORIES);
            assert!(directories.iter().all(|directory| self.reserved[directory] == *id));
        }
        assert_eq!(self.directories.values().map(Vector::len).sum::<usize>(), self.reserved.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recalled_reservation_is_not_extended() {
        let mut reservations = Reservations::default();
        let (id, directory) = (ReservationId(1), InodeId(5));
        assert!(!reservations.reserve(id, None, 0) && reservations.reserve(id, Some(directory), 0));
        assert!(!reservations.recall(&[directory], Some(id)) && reservations.reserve(id, None, 0));
        assert!(reservations.recall(&[directory], None) && !reservations.reserve(id, None, 1));
        reservations.assert_invariants();

        reservations.expire(RESERVATION_MS + SLACK_MS + 1);
        assert!(reservations.is_empty() && !reservations.is_reserved(directory));
    }
}
