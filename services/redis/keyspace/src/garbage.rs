//! Dropped slots and large values, which are freed in steps.

use crate::entry::Entry;
use crate::list::End;
use crate::table::Table;
use crate::value::Object;

/// Values with at most this many items are freed at once.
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
        let items = entry.value().len();
        if items <= SMALL_ITEMS {
            return items;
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
                Some(Object::Sorted(set)) if set.len() > 0 => {
                    set.order.remove(set.len() - 1);
                }
                Some(Object::Sorted(set)) => {
                    let scores = std::mem::take(&mut set.scores);
                    self.0.pop();
                    self.add_table(scores);
                }
                Some(Object::Stream(stream)) if stream.record_count() > 0 => {
                    stream.discard_some();
                }
                Some(Object::Hash(table) | Object::Set(table)) => match table.drain_bucket() {
                    Some(mut chain) => {
                        while let Some(mut entry) = chain {
                            chain = entry.next_mut().take();
                            freed += self.add(entry);
                        }
                    }
                    None => drop(self.0.pop()),
                },
                Some(Object::List(_) | Object::Text(_) | Object::Stream(_)) => drop(self.0.pop()),
            }
        }
    }
}
