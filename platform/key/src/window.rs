//! The sliding window that accepts each counter of a session once.

const WORDS: u32 = 16;

/// A counter that is this far behind the highest one is refused. One word of the ring is in use
/// only in part (RFC 6479).
const SPAN: u32 = (WORDS - 1) * u64::BITS;

pub(crate) struct Window {
    /// The lowest counter that may still be accepted.
    floor: u32,
    highest: u32,
    /// The value of `highest` at the last call of [`Window::age`].
    aged: u32,
    seen: [u64; WORDS as usize],
}

impl Window {
    pub(crate) fn starting_at(floor: u32) -> Self {
        Self { floor, highest: floor, aged: floor, seen: [0; WORDS as usize] }
    }

    /// Records an authenticated counter. Returns false if it was seen before or is too old.
    pub(crate) fn accept(&mut self, counter: u32) -> bool {
        if counter < self.floor || self.highest.saturating_sub(counter) >= SPAN {
            return false;
        }
        let word = counter / u64::BITS;
        for reused in (self.highest / u64::BITS + 1..=word).take(WORDS as usize) {
            self.seen[(reused % WORDS) as usize] = 0;
        }
        self.highest = self.highest.max(counter);

        let bits = &mut self.seen[(word % WORDS) as usize];
        let bit = 1 << (counter % u64::BITS);
        let is_new = *bits & bit == 0;
        *bits |= bit;
        is_new
    }

    /// Closes the gaps that were open at the last call. In a quiet session, a lost datagram could
    /// otherwise be delivered hours later.
    pub(crate) fn age(&mut self) {
        self.floor = std::mem::replace(&mut self.aged, self.highest);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_window_agrees_with_a_set() {
        let mut window = Window::starting_at(500);
        let mut seen = BTreeSet::new();
        let mut highest = 500;
        let mut state = 1_u64;
        for _ in 0..50_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let step = (state >> 33) as u32;
            let jump = if step.is_multiple_of(997) { 3_000 } else { 0 };
            let counter = (highest + jump + step % 1_100).saturating_sub(1_080);
            let expected = counter >= 500 && counter + SPAN > highest && seen.insert(counter);
            assert_eq!(window.accept(counter), expected, "{counter} at {highest}");
            highest = highest.max(counter);
        }
    }

    #[test]
    fn gaps_close_with_time() {
        let mut window = Window::starting_at(0);
        assert!(window.accept(5));
        window.age();
        assert!(window.accept(3));
        window.age();
        assert!(!window.accept(4) && !window.accept(5) && window.accept(6));
    }
}
