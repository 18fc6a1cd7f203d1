//! The requests that one node answers alone. A watch is set in the same step as its read, so no
//! change can fall between the two.
//!
//! Next: `answer_reads` in `server/queue.rs` frames the answer, and the driver sends it.

use alloc::borrow::Cow;
use alloc::format;
use alloc::vec::Vec;

use crate::ensemble::Listing;
use crate::jute::Writer;
use crate::response::{begin_part, end_parts, write_failed_part};
use crate::watches::{CHILDREN, DATA, PERSISTENT, RECURSIVE, Watches, kinds_of};
use crate::{
    Acl, CONFIG, ConnectionId, Error, EventKind, Identity, Node, Request, Tree, WatchLists, acl,
};

/// Maximum size of the answer to a read-only `multi`, which could name one large node many times.
const MAX_MULTI_BYTES: usize = 16 << 20;

/// A connection's view of the tree.
pub(crate) struct Reading<'a> {
    pub(crate) tree: &'a Tree,
    pub(crate) watches: &'a mut Watches,
    pub(crate) connection: ConnectionId,
    pub(crate) session: i64,
    pub(crate) identities: &'a [Identity],
    /// The connection's output, for the events that precede an answer.
    pub(crate) events: &'a mut Vec<u8>,
    pub(crate) restored_watches_catch_up: bool,
    /// A larger answer is discarded and its read repeated later, so it must set no watch.
    pub(crate) max_answer_bytes: usize,
    pub(crate) listing: Listing,
}

impl<'a> Reading<'a> {
    /// Runs a request, and appends the body of its answer.
    pub(crate) fn run(&mut self, request: &Request<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
        let tree = self.tree;
        let connection = self.connection;
        match *request {
            Request::Exists { path, .. } if path.contains('\0') => return Err(Error::BadArguments),
            Request::Exists { path, watch } => {
                // This is the only read that also watches a missing node.
                if watch {
                    self.watches.add(connection, path, DATA);
                }
                self.find(path)?.stat().write(out);
            }
            Request::GetData { path, watch } => {
                let node = self.readable(path)?;
                node.stat().write(out.buffer(node.data.as_deref()));
                if watch && out.len() <= self.max_answer_bytes {
                    self.watches.add(connection, path, DATA);
                }
            }
            Request::GetChildren { path, watch, with_stat } => {
                let node = self.readable(path)?;
                out.texts(tree.children(path).map(|(name, _)| name));
                if with_stat {
                    node.stat().write(out);
                }
                if watch && out.len() <= self.max_answer_bytes {
                    self.watches.add(connection, path, CHILDREN);
                }
            }
            Request::GetAcl { path } => self.get_acl(&*self.find(path)?, out)?,
            Request::GetAllChildrenNumber { path } => {
                self.readable(path)?;
                out.int(tree.descendants(path).count() as i32);
            }
            Request::GetEphemerals { prefix } => {
                let prefix = if matches!(prefix.trim(), "" | "/") { "" } else { prefix };
                let paths = tree.ephemerals_of(self.session).map(|path| &**path);
                out.texts(paths.filter(|path| path.starts_with(prefix)));
            }
            Request::MultiRead(ref parts) => self.multi(parts, out)?,
            Request::AddWatch { path, mode: mode @ (0 | 1) } => {
                self.watches.add(connection, path, if mode == 0 { PERSISTENT } else { RECURSIVE });
                // Java's client expects a second error code as the body.
                out.int(0);
            }
            Request::AddWatch { .. } => return Err(Error::Marshalling),
            Request::CheckWatches { path, kind } => {
                let is_set = self.watches.contains(connection, path, kinds_of(kind)?);
                is_set.then_some(()).ok_or(Error::NoWatcher)?;
            }
            Request::RemoveWatches { path, kind } => {
                let was_set = self.watches.remove(connection, path, kinds_of(kind)?);
                was_set.then_some(()).ok_or(Error::NoWatcher)?;
            }
            Request::SetWatches { last_zxid, ref lists } => self.restore_watches(last_zxid, lists),
            Request::WhoAmI => {
                out.list(self.identities, |out, Identity { scheme, id }| {
                    let name = if scheme == "digest" { id.split(':').next() } else { None };
                    out.text(scheme).text(name.unwrap_or(id));
                });
            }
            Request::Ping => {}
            _ => return Err(Error::Unimplemented),
        }
        Ok(())
    }

    /// A node as clients see it.
    fn find(&self, path: &str) -> Result<Cow<'a, Node>, Error> {
        let mut node = Cow::Borrowed(self.tree.find(path)?);
        if path == CONFIG
            && let Some(text) = self.listing.text(self.tree)
        {
            node.to_mut().data = Some(text.into_bytes().into());
        }
        Ok(node)
    }

    fn readable(&self, path: &str) -> Result<Cow<'a, Node>, Error> {
        let node = self.find(path)?;
        acl::check(node.acl(), Acl::READ, self.identities).map(|()| node)
    }

    fn get_acl(&self, node: &Node, out: &mut Vec<u8>) -> Result<(), Error> {
        acl::check(node.acl(), Acl::READ | Acl::ADMIN, self.identities)?;

        // A digest is an unsalted hash of a password, so only administrators of the node see it.
        let mut shown = node.acl().to_vec();
        if acl::check(node.acl(), Acl::ADMIN, self.identities).is_err() {
            for entry in shown.iter_mut().filter(|entry| entry.identity.scheme == "digest") {
                let id = &mut entry.identity.id;
                *id = format!("{}:x", id.split(':').next().unwrap_or_default());
            }
        }
        Acl::write_list(&shown, out);
        node.stat().write(out);
        Ok(())
    }

    /// Each part succeeds or fails alone, and sets no watch.
    fn multi(&mut self, parts: &[Request<'_>], out: &mut Vec<u8>) -> Result<(), Error> {
        for part in parts {
            let mut part = part.clone();
            if let Request::GetData { watch, .. } | Request::GetChildren { watch, .. } = &mut part {
                *watch = false;
            }
            let start = out.len();
            begin_part(part.op(), out);
            if let Err(error) = self.run(&part, out) {
                out.truncate(start);
                write_failed_part(error as i32, out);
            }
            if out.len() > MAX_MULTI_BYTES {
                return Err(Error::Marshalling);
            }
        }
        end_parts(out);
        Ok(())
    }

    /// Sets the watches that the client had on its previous connection.
    fn restore_watches(&mut self, last_zxid: i64, lists: &WatchLists<'_>) {
        // The positions in `WatchLists`.
        const ON_DATA: usize = 0;
        const ON_CREATION: usize = 1;
        const ON_CHILDREN: usize = 2;

        let kinds = [DATA, DATA, CHILDREN, PERSISTENT, RECURSIVE];
        for (list, (paths, kind)) in lists.iter().zip(kinds).enumerate() {
            for path in paths {
                // The client has received every event up to the zxid of its last answer. As in
                // ZooKeeper, persistent watches get no events for the time without a connection.
                let missed = match (list, self.tree.get(path)) {
                    (ON_DATA | ON_CHILDREN, None) => Some(EventKind::Deleted),
                    (ON_DATA, Some(node)) if node.mzxid > last_zxid => Some(EventKind::DataChanged),
                    (ON_CREATION, Some(_)) => Some(EventKind::Created),
                    (ON_CHILDREN, Some(node)) if node.pzxid > last_zxid => {
                        Some(EventKind::ChildrenChanged)
                    }
                    _ => None,
                };
                match missed.filter(|_| self.restored_watches_catch_up) {
                    Some(event) => event.write(path, self.events),
                    None => self.watches.add(self.connection, path, kind),
                }
            }
        }
    }
}

/// An estimate of the size of the answer to a read.
pub(crate) fn answer_bytes(tree: &Tree, request: &Request<'_>) -> usize {
    match request {
        Request::GetData { path, .. } => tree.get(path).map_or(0, |node| node.bytes().len()),
        Request::GetChildren { path, .. } => {
            tree.children(path).map(|(name, _)| 4 + name.len()).sum()
        }
        Request::MultiRead(_) | Request::GetEphemerals { .. } => MAX_MULTI_BYTES,
        _ => 0,
    }
}
