//! The watches of one node's connections.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{ConnectionId, Error, EventKind, path};

/// A set of kinds of watches, as bits. One connection can have all of them on one path.
pub(crate) type Kinds = u8;
pub(crate) const DATA: Kinds = 1;
pub(crate) const CHILDREN: Kinds = 2;
pub(crate) const PERSISTENT: Kinds = 4;
pub(crate) const RECURSIVE: Kinds = 8;
/// The kinds that end with their first event.
const ONE_SHOT: Kinds = DATA | CHILDREN;

/// Memory of a watch, beside its path.
const WATCH_BYTES: usize = 160;

/// The kinds that a type of `checkWatches` or `removeWatches` stands for.
pub(crate) fn kinds_of(code: i32) -> Result<Kinds, Error> {
    match code {
        1 => Ok(CHILDREN),
        2 => Ok(DATA),
        3 => Ok(Kinds::MAX),
        4 => Ok(PERSISTENT),
        5 => Ok(RECURSIVE),
        _ => Err(Error::Marshalling),
    }
}

/// The kinds that fire for an event at their own path.
pub(crate) fn fired_by(event: EventKind) -> Kinds {
    match event {
        EventKind::Created | EventKind::DataChanged => DATA | PERSISTENT | RECURSIVE,
        EventKind::Deleted => Kinds::MAX,
        // A recursive watch gets the event of the child itself.
        EventKind::ChildrenChanged => CHILDREN | PERSISTENT,
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_path: BTreeMap<(Arc<str>, ConnectionId), Kinds>,
    by_connection: BTreeMap<ConnectionId, Watched>,
    /// The number of recursive watches. Without any, no event needs a look at its ancestors.
    recursive: usize,
}

#[derive(Debug, Default)]
struct Watched {
    paths: BTreeSet<Arc<str>>,
    bytes: usize,
}

impl Watches {
    pub(crate) fn add(&mut self, connection: ConnectionId, path: &str, kinds: Kinds) {
        self.change(connection, path, |before| before | kinds);
    }

    /// Returns whether there was such a watch.
    pub(crate) fn remove(&mut self, connection: ConnectionId, path: &str, kinds: Kinds) -> bool {
        self.change(connection, path, |before| before & !kinds) & kinds != 0
    }

    pub(crate) fn contains(&self, connection: ConnectionId, path: &str, kinds: Kinds) -> bool {
        self.by_path.get(&(path.into(), connection)).is_some_and(|set| set & kinds != 0)
    }

    /// Returns the previous kinds.
    fn change(&mut self, id: ConnectionId, path: &str, next: impl FnOnce(Kinds) -> Kinds) -> Kinds {
        let key = (Arc::from(path), id);
        let before = self.by_path.get(&key).copied().unwrap_or(0);
        let after = next(before);
        if before == after {
            return before;
        }
        self.recursive += usize::from(after & RECURSIVE != 0);
        self.recursive -= usize::from(before & RECURSIVE != 0);

        let watched = self.by_connection.entry(id).or_default();
        if before == 0 {
            watched.paths.insert(key.0.clone());
            watched.bytes += WATCH_BYTES + path.len();
        }
        if after == 0 {
            watched.paths.remove(path);
            watched.bytes -= WATCH_BYTES + path.len();
            self.by_path.remove(&key);
        } else {
            self.by_path.insert(key, after);
        }
        before
    }

    pub(crate) fn remove_all(&mut self, connection: ConnectionId) {
        for path in self.by_connection.remove(&connection).unwrap_or_default().paths {
            let kinds = self.by_path.remove(&(path, connection)).unwrap_or(0);
            self.recursive -= usize::from(kinds & RECURSIVE != 0);
        }
    }

    fn at(
        &self,
        path: &str,
        kinds: Kinds,
    ) -> impl Iterator<Item = (ConnectionId, Kinds)> + use<'_> {
        let path = Arc::<str>::from(path);
        let all =
            self.by_path.range((path.clone(), ConnectionId(0))..=(path, ConnectionId(u64::MAX)));
        all.map(move |((_, id), set)| (*id, set & kinds)).filter(|(_, set)| *set != 0)
    }

    /// Returns each connection that watches for this event once, and ends its one-shot watches.
    pub(crate) fn fire(&mut self, path: &str, event: EventKind) -> Vec<ConnectionId> {
        if self.by_path.is_empty() {
            return Vec::new();
        }
        let mut fired = Vec::from_iter(self.at(path, fired_by(event)));
        for (connection, kinds) in &fired {
            self.remove(*connection, path, kinds & ONE_SHOT);
        }

        if self.recursive > 0 && event != EventKind::ChildrenChanged {
            for above in path::upwards(path).skip(1) {
                fired.extend(self.at(above, RECURSIVE));
            }
            fired.sort_by_key(|(connection, _)| *connection);
            fired.dedup_by_key(|(connection, _)| *connection);
        }
        fired.into_iter().map(|(connection, _)| connection).collect()
    }

    pub(crate) fn paths_of(&self, connection: ConnectionId) -> impl Iterator<Item = &str> {
        let paths = self.by_connection.get(&connection).into_iter().flat_map(|own| &own.paths);
        paths.map(|path| &**path)
    }

    pub(crate) fn bytes_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, |watched| watched.bytes)
    }

    pub(crate) fn count(&self) -> usize {
        self.by_path.len()
    }
}
