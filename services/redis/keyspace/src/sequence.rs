//! A sequence that inserts, removes and finds items by position in logarithmic time.
//!
//! The sequence is a B-tree whose nodes count their items. A sorted set keeps its order in one, and a stream its
//! blocks.

use std::ops::Range;

/// A node with more items or children is split.
const MAX_WIDTH: usize = 64;

enum Content<T> {
    Items(Vec<T>),
    /// No child is empty.
    Children(Vec<Sequence<T>>),
}

pub(crate) struct Sequence<T> {
    len: usize,
    content: Content<T>,
}

impl<T> Default for Sequence<T> {
    fn default() -> Self {
        Self::of(Content::Items(Vec::new()))
    }
}

/// The child that has `position`, and the position within it. The end belongs to the last child.
fn locate<T>(children: &[Sequence<T>], mut position: usize) -> (usize, usize) {
    let mut index = 0;
    while index + 1 < children.len() && position >= children[index].len {
        position -= children[index].len;
        index += 1;
    }
    (index, position)
}

impl<T> Sequence<T> {
    fn of(content: Content<T>) -> Self {
        let len = match &content {
            Content::Items(items) => items.len(),
            Content::Children(children) => children.iter().map(Self::len).sum(),
        };
        Self { len, content }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn width(&self) -> usize {
        match &self.content {
            Content::Items(items) => items.len(),
            Content::Children(children) => children.len(),
        }
    }

    /// The items of the leaf that has `position`, and the position within them.
    fn leaf(&self, position: usize) -> (&[T], usize) {
        match &self.content {
            Content::Items(items) => (items, position),
            Content::Children(children) => {
                let (index, position) = locate(children, position);
                children[index].leaf(position)
            }
        }
    }

    pub(crate) fn get(&self, position: usize) -> &T {
        let (items, position) = self.leaf(position);
        &items[position]
    }

    pub(crate) fn get_mut(&mut self, position: usize) -> &mut T {
        match &mut self.content {
            Content::Items(items) => &mut items[position],
            Content::Children(children) => {
                let (index, position) = locate(children, position);
                children[index].get_mut(position)
            }
        }
    }

    /// The items at `positions`, from the last one on if `is_reversed`.
    pub(crate) fn range(
        &self,
        mut positions: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = &T> {
        let mut leaf: (&[T], usize) = (&[], 0);
        std::iter::from_fn(move || {
            let position = if is_reversed { positions.next_back() } else { positions.next() }?;
            if !(leaf.1..leaf.1 + leaf.0.len()).contains(&position) {
                let (items, within) = self.leaf(position);
                leaf = (items, position - within);
            }
            Some(&leaf.0[position - leaf.1])
        })
    }

    /// The number of items for which `is_before` holds. These must precede all others.
    pub(crate) fn partition_point(&self, is_before: &impl Fn(&T) -> bool) -> usize {
        match &self.content {
            Content::Items(items) => items.partition_point(is_before),
            Content::Children(children) => {
                let begun = children.partition_point(|child| is_before(child.get(0)));
                children[..begun].split_last().map_or(0, |(last, whole)| {
                    whole.iter().map(Self::len).sum::<usize>() + last.partition_point(is_before)
                })
            }
        }
    }

    pub(crate) fn insert(&mut self, position: usize, item: T) {
        if let Some(right) = self.insert_below(position, item) {
            *self = Self::of(Content::Children(vec![std::mem::take(self), right]));
        }
    }

    /// Returns the second half of this node if it was split.
    fn insert_below(&mut self, position: usize, item: T) -> Option<Self> {
        self.len += 1;
        match &mut self.content {
            Content::Items(items) => items.insert(position, item),
            Content::Children(children) => {
                let (index, position) = locate(children, position);
                if let Some(right) = children[index].insert_below(position, item) {
                    children.insert(index + 1, right);
                }
            }
        }
        (self.width() >= MAX_WIDTH).then(|| {
            let right = Self::of(match &mut self.content {
                Content::Items(items) => Content::Items(items.split_off(MAX_WIDTH / 2)),
                Content::Children(children) => Content::Children(children.split_off(MAX_WIDTH / 2)),
            });
            self.len -= right.len;
            right
        })
    }

    pub(crate) fn remove(&mut self, position: usize) -> T {
        let item = self.remove_below(position);
        while let Content::Children(children) = &mut self.content
            && children.len() <= 1
        {
            *self = children.pop().unwrap_or_default();
        }
        item
    }

    fn remove_below(&mut self, position: usize) -> T {
        self.len -= 1;
        let children = match &mut self.content {
            Content::Items(items) => return items.remove(position),
            Content::Children(children) => children,
        };
        let (index, position) = locate(children, position);
        let item = children[index].remove_below(position);

        // Merging narrow neighbours keeps the memory in proportion to the items.
        let right = index.max(1);
        if children[index].len == 0 {
            children.remove(index);
        } else if children
            .get(right)
            .is_some_and(|next| children[right - 1].width() + next.width() <= MAX_WIDTH / 2)
        {
            let next = children.remove(right);
            children[right - 1].append(next);
        }
        item
    }

    fn append(&mut self, other: Self) {
        self.len += other.len;
        match (&mut self.content, other.content) {
            (Content::Items(items), Content::Items(more)) => items.extend(more),
            (Content::Children(children), Content::Children(more)) => children.extend(more),
            _ => unreachable!("all leaves have the same depth"),
        }
    }
}
