//! The ring's record of the keyspaces that have a default time to live.
//!
//! The format of a ring is fixed. Like that of a recovery, the record is therefore the name of a
//! dropped keyspace: `ttl 1=60000 4=500` gives the milliseconds for the keyspaces 1 and 4. A ring
//! has no such record until a keyspace needs it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use crate::{Conflicts, Keyspace, Ring};

/// The start of the record's name. The space keeps it apart from the names of keyspaces.
const PREFIX: &str = "ttl ";

pub(crate) fn is_record(slot: &Keyspace) -> bool {
    slot.name.starts_with(PREFIX)
}

impl Ring {
    /// The time to live, in milliseconds, of values that are written to this keyspace without one.
    pub fn default_ttl_ms(&self, keyspace: &str) -> Option<u64> {
        self.default_ttl_ms_of(self.keyspace(keyspace)?.0)
    }

    pub(crate) fn default_ttl_ms_of(&self, keyspace: u8) -> Option<u64> {
        self.default_ttls().find_map(|(number, ttl_ms)| (number == keyspace).then_some(ttl_ms))
    }

    pub(crate) fn set_default_ttl(&mut self, keyspace: u8, ttl_ms: Option<u64>) {
        if self.default_ttl_ms_of(keyspace) == ttl_ms {
            return;
        }
        let mut ttls = BTreeMap::from_iter(self.default_ttls());
        ttls.remove(&keyspace);
        ttls.extend(ttl_ms.map(|ttl_ms| (keyspace, ttl_ms)));

        let pairs: String = ttls.iter().map(|(number, ms)| format!("{number}={ms} ")).collect();
        let name = format!("{PREFIX}{}", pairs.trim_end());
        match self.keyspaces.iter_mut().find(|slot| is_record(slot)) {
            Some(slot) => slot.name = name,
            None => self.keyspaces.push(Keyspace { name, n: 0, conflicts: Conflicts::Siblings }),
        }
    }

    fn default_ttls(&self) -> impl Iterator<Item = (u8, u64)> {
        let record = self.keyspaces.iter().find_map(|slot| slot.name.strip_prefix(PREFIX));
        record.unwrap_or_default().split(' ').filter_map(|pair| {
            let (number, ttl_ms) = pair.split_once('=')?;
            Some((number.parse().ok()?, ttl_ms.parse().ok()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RingChange;

    fn keyspace(name: &str) -> Keyspace {
        Keyspace { name: name.into(), n: 1, conflicts: Conflicts::Siblings }
    }

    #[test]
    fn a_default_is_fixed_survives_a_recovery_and_ends_with_its_keyspace() {
        let mut ring = Ring { epoch: 1, ..Ring::default() };
        ring.change(RingChange::Create(keyspace("plain"))).unwrap();
        assert_eq!(ring.keyspaces.len(), 1, "a ring without expiry has no record");

        let expiring = |name, ttl_ms| RingChange::CreateExpiring(keyspace(name), ttl_ms);
        for change in [expiring("a", 7), expiring("b", 9), expiring("a", 7)] {
            ring.change(change).unwrap();
        }
        for change in [expiring("a", 8), expiring("plain", 7), RingChange::Create(keyspace("a"))] {
            assert!(ring.change(change).unwrap_err().contains("other settings"));
        }
        assert!(ring.change(expiring("c", 0)).unwrap_err().contains("between 1 ms"));

        let (slot, _) = ring.keyspace("a").unwrap();
        ring.change(RingChange::Drop("a".into())).unwrap();
        ring.round = 2;
        ring.change(RingChange::Create(keyspace("a"))).unwrap();
        assert_eq!(ring.keyspace("a").unwrap().0, slot);

        ring.record_recovery(1);
        ring.reserve_dropped_slots();
        assert_eq!(
            ["plain", "a", "b"].map(|name| ring.default_ttl_ms(name)),
            [None, None, Some(9)]
        );
    }
}
