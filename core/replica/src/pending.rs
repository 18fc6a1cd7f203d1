//! A table of pending requests, keyed by token.

use alloc::vec::Vec;

use synod_engine::Token;

/// Tokens are increasing numbers and are never reused. A token's lowest bits select its slot, so
/// lookup needs no search. A number whose slot is still occupied is skipped.
pub(crate) struct Pending<T> {
    /// The slots. Their count is a power of two, and at most half are occupied.
    slots: Vec<Option<(u64, T)>>,
    last: u64,
    waiting: usize,
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), last: 0, waiting: 0 }
    }
}

impl<T> Pending<T> {
    pub(crate) fn len(&self) -> usize {
        self.waiting
    }

    /// Keeps `waiting` under a new token.
    pub(crate) fn insert(&mut self, waiting: T) -> Token {
        self.waiting += 1;
        if self.waiting * 2 > self.slots.len() {
            self.grow();
        }

        // At least half of the slots are free, so this search ends.
        self.last += 1;
        while self.slots[self.slot(self.last)].is_some() {
            self.last += 1;
        }

        let slot = self.slot(self.last);
        self.slots[slot] = Some((self.last, waiting));
        Token(self.last)
    }

    pub(crate) fn remove(&mut self, Token(token): Token) -> Option<T> {
        // The slot may belong to a later request by now, so the whole number is compared.
        let slot = self.slot(token);
        let (_, waiting) = self.slots.get_mut(slot)?.take_if(|(number, _)| *number == token)?;
        self.waiting -= 1;
        Some(waiting)
    }

    /// Removes all requests, in insertion order.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = T> + use<T> {
        let mut slots = core::mem::take(&mut self.slots);
        self.waiting = 0;

        // Sorting the numbers alone keeps the sort independent of `T`, so it is compiled once.
        let mut numbers: Vec<u64> = slots.iter().flatten().map(|(number, _)| *number).collect();
        numbers.sort_unstable();
        let mask = slots.len().wrapping_sub(1);
        numbers.into_iter().filter_map(move |number| Some(slots[number as usize & mask].take()?.1))
    }

    fn slot(&self, number: u64) -> usize {
        number as usize & self.slots.len().wrapping_sub(1)
    }

    /// Doubles the table. Tokens cannot collide: they already differ in fewer low bits.
    fn grow(&mut self) {
        let room = (self.slots.len() * 2).max(8);
        let before = core::mem::take(&mut self.slots);
        self.slots.resize_with(room, || None);
        for (number, waiting) in before.into_iter().flatten() {
            let slot = self.slot(number);
            self.slots[slot] = Some((number, waiting));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn a_token_is_removed_once_and_never_reused() {
        let mut pending = Pending::default();
        assert_eq!(pending.remove(Token(0)), None, "nobody has asked yet");
        let (a, b) = (pending.insert('a'), pending.insert('b'));
        assert_eq!((pending.remove(a), pending.remove(a)), (Some('a'), None));
        let c = pending.insert('c');
        assert_eq!((a, b, c), (Token(1), Token(2), Token(3)));
        assert_eq!((pending.remove(a), pending.len()), (None, 2));
        assert_eq!(pending.remove(Token(u64::MAX)), None, "a name that nobody is given");
        assert_eq!(pending.drain().collect::<Vec<_>>(), ['b', 'c']);
        assert_eq!((pending.remove(b), pending.len()), (None, 0));
        assert_eq!(pending.insert('d'), Token(4), "a token is not used again");
    }

    #[test]
    fn slow_requests_do_not_grow_the_table() {
        let mut pending = Pending::default();
        let slow: Vec<_> = (0..100).map(|n| (pending.insert(n), n)).collect();
        for n in 0..100_000 {
            let token = pending.insert(n);
            assert_eq!(pending.remove(token), Some(n));
        }
        assert_eq!(pending.slots.len(), 256, "twice as many as ever waited, at least");
        for (token, n) in slow {
            assert_eq!(pending.remove(token), Some(n));
        }
        assert_eq!(pending.len(), 0);
    }
}
