//! In-flight requests, indexed by the id that the server repeats in its reply.

/// An in-flight value, with the stream offset at which its request ends.
#[derive(Debug)]
pub(crate) struct Sent<T> {
    pub(crate) what: T,
    pub(crate) ends_at: u64,
}

/// Values by id. Slots are reused but ids are not, so a late reply matches nothing.
#[derive(Debug)]
pub(crate) struct Table<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Slot<T> {
    uses: u32,
    sent: Option<Sent<T>>,
}

impl<T> Table<T> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The id that the next insert will have.
    pub(crate) fn next_id(&self) -> u64 {
        match self.free.last() {
            Some(&slot) => id(slot, self.slots[slot as usize].uses),
            None => id(self.slots.len() as u32, 0),
        }
    }

    /// Inserts a value under [`next_id`](Self::next_id).
    pub(crate) fn insert(&mut self, what: T, ends_at: u64) {
        let sent = Some(Sent { what, ends_at });
        match self.free.pop() {
            Some(slot) => self.slots[slot as usize].sent = sent,
            None => self.slots.push(Slot { uses: 0, sent }),
        }
    }

    pub(crate) fn take(&mut self, id: u64) -> Option<Sent<T>> {
        let (entry, uses) = (id as u32, (id >> 32) as u32);
        let slot = self.slots.get_mut(entry as usize).filter(|slot| slot.uses == uses)?;
        let sent = slot.sent.take()?;
        slot.uses = slot.uses.wrapping_add(1);
        self.free.push(entry);
        Some(sent)
    }

    /// Takes out everything that `gone` selects.
    pub(crate) fn drain(&mut self, mut gone: impl FnMut(&T) -> bool) -> Vec<Sent<T>> {
        let selected = |(entry, slot): (usize, &Slot<T>)| {
            let sent = slot.sent.as_ref()?;
            gone(&sent.what).then(|| id(entry as u32, slot.uses))
        };
        let ids: Vec<u64> = self.slots.iter().enumerate().filter_map(selected).collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().filter_map(|slot| slot.sent.as_ref()).map(|sent| &sent.what)
    }
}

fn id(slot: u32, uses: u32) -> u64 {
    u64::from(uses) << 32 | u64::from(slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_finds_its_value_once() {
        let mut table = Table::new();
        let first = table.next_id();
        table.insert("first", 10);
        let second = table.next_id();
        table.insert("second", 20);
        assert_eq!(table.take(first).map(|sent| (sent.what, sent.ends_at)), Some(("first", 10)));
        let third = table.next_id();
        table.insert("third", 30);
        assert!(table.take(first).is_none(), "its place is used again, its id is not");
        assert_eq!(table.len(), 2);
        assert_eq!(table.drain(|what| *what == "third").len(), 1);
        assert!(table.take(third).is_none() && table.take(second).is_some());
        assert_eq!((table.len(), table.iter().count()), (0, 0));
    }
}
