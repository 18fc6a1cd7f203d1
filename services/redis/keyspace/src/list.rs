//! The value of a list key.

use std::collections::VecDeque;

use crate::entry::allocated;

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
    /// The number of items that were ever added or removed.
    changes: usize,
}

impl List {
    /// A list of empty items.
    pub(crate) fn blank(length: usize) -> Self {
        Self { items: vec![Box::default(); length].into(), ..Self::default() }
    }

    pub(crate) fn changes(&self) -> usize {
        self.changes
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.item_bytes + allocated(self.items.capacity() * size_of::<Box<[u8]>>())
    }

    pub(crate) fn range(
        &self,
        range: std::ops::Range<usize>,
    ) -> impl DoubleEndedIterator<Item = &[u8]> + ExactSizeIterator {
        self.items.range(range).map(|item| &**item)
    }

    pub(crate) fn push(&mut self, end: End, item: &[u8]) {
        self.item_bytes += allocated(item.len());
        self.changes += 1;
        match end {
            End::Front => self.items.push_front(item.into()),
            End::Back => self.items.push_back(item.into()),
        }
    }

    /// Removes up to `count` items.
    pub(crate) fn pop(&mut self, end: End, count: usize) {
        let count = count.min(self.len());
        let start = if end == End::Front { 0 } else { self.len() - count };
        self.splice(start, count, &[]);
    }

    /// Replaces up to `count` items from `start` on.
    pub(crate) fn splice(&mut self, start: usize, count: usize, new: &[&[u8]]) {
        let start = start.min(self.len());
        let end = start + count.min(self.len() - start);
        let overwritten = new.len().min(end - start);
        self.item_bytes += new.iter().map(|item| allocated(item.len())).sum::<usize>();
        self.item_bytes -= self.range(start..end).map(|item| allocated(item.len())).sum::<usize>();
        self.changes += (end - start).abs_diff(new.len());

        for (old, item) in self.items.range_mut(start..end).zip(new) {
            *old = (*item).into();
        }
        self.items.drain(start + overwritten..end);
        if new.len() > overwritten {
            let tail = self.len() - end;
            self.items.rotate_right(tail);
            self.items.extend(new[overwritten..].iter().map(|item| Box::from(*item)));
            self.items.rotate_left(tail);
        }
    }

    /// Removes the items at ascending `positions`, in one pass.
    pub(crate) fn remove_at(&mut self, positions: impl Iterator<Item = usize>) {
        let (mut positions, mut all) = (positions.peekable(), 0..);
        self.items.retain(|item| {
            let position = all.next();
            let is_removed = positions.next_if(|next| Some(*next) == position).is_some();
            if is_removed {
                self.item_bytes -= allocated(item.len());
                self.changes += 1;
            }
            !is_removed
        });
    }

    /// The inverse of [`Self::remove_at`], if all removed items were `item`.
    pub(crate) fn insert_at(&mut self, positions: impl Iterator<Item = usize>, item: &[u8]) {
        let (positions, mut end) = (Vec::from_iter(positions), self.len());
        for _ in &positions {
            self.push(End::Back, item);
        }
        // The new items that still lack their place follow `end`, and move forward together.
        for (earlier, position) in positions.into_iter().enumerate().rev() {
            let start = end.min(position - earlier);
            (start..end).rev().for_each(|old| self.items.swap(old, old + earlier + 1));
            end = start;
        }
    }

    /// Gives memory back if most of it is unused.
    pub(crate) fn shrink(&mut self) {
        if self.len() < self.items.capacity() / 4 {
            self.items.shrink_to(2 * self.len());
        }
    }
}
