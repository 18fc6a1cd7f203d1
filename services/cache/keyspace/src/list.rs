//! The value of a list key.

use std::collections::VecDeque;

use crate::entry::allocated;

/// One end of a list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Front,
    Back,
}

/// A list that knows its memory.
#[derive(Default)]
pub(crate) struct List {
    items: VecDeque<Box<[u8]>>,
    item_bytes: usize,
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.item_bytes + allocated(self.items.capacity() * size_of::<Box<[u8]>>())
    }

    pub(crate) fn range(
        &self,
        range: std::ops::Range<usize>,
    ) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.items.range(range).map(|item| &**item)
    }

    pub(crate) fn push(&mut self, end: End, item: &[u8]) {
        self.item_bytes += allocated(item.len());
        match end {
            End::Front => self.items.push_front(item.into()),
            End::Back => self.items.push_back(item.into()),
        }
    }

    /// Removes up to `count` items.
    pub(crate) fn pop(&mut self, end: End, count: usize) {
        let count = count.min(self.len());
        let start = if end == End::Front { 0 } else { self.len() - count };
        for item in self.items.drain(start..start + count) {
            self.item_bytes -= allocated(item.len());
        }
    }

    /// Gives memory back if most of it is unused.
    pub(crate) fn shrink(&mut self) {
        if self.len() < self.items.capacity() / 4 {
            self.items.shrink_to(2 * self.len());
        }
    }
}
