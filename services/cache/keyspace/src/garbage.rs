//! Dropped slots and large values, which are freed in steps.

use crate::entry::{Entry, Object};
use crate::list::End;
use crate::table::Table;

/// Hashes and lists with at most this many items are freed at once.
const SMALL_ITEMS: usize = 64;

#[derive(Default)]
pub(crate) struct Garbage(Vec<Object>);

impl Garbage {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add_table(&mut self, table: Table) {
        self.0.push(Object::Hash(table));
    }

    /// Frees `entry` now or later. Returns the number of items that were freed now.
    pub(crate) fn add(&mut self, mut entry: Entry) -> usize {
        let items = match entry.object_mut() {
            Some(Object::Hash(fields)) => fields.len(),
            Some(Object::List(list)) => list.len(),
            Some(Object::Text(_)) | None => 0,
        };
        if items <= SMALL_ITEMS {
            return 1 + items;
        }
        self.0.extend(entry.take_object());
        1
    }

    /// Frees about `budget` items.
    pub(crate) fn free(&mut self, budget: usize) {
        let mut freed = 0;
        while freed < budget {
            freed += 1;
            match self.0.last_mut() {
                None => return,
                Some(Object::List(list)) if list.len() > SMALL_ITEMS => {
                    list.pop(End::Back, SMALL_ITEMS);
                    freed += SMALL_ITEMS;
                }
                Some(Object::Hash(table)) => match table.drain_bucket() {
                    Some(mut chain) => {
                        while let Some(mut entry) = chain {
                            chain = entry.next_mut().take();
                            freed += self.add(entry);
                        }
                    }
                    None => drop(self.0.pop()),
                },
                Some(Object::List(_) | Object::Text(_)) => drop(self.0.pop()),
            }
        }
    }
}
