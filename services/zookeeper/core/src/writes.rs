//! The requests that change the tree. Clients depend on which error comes first, so the order of the
//! checks is that of ZooKeeper's `PrepRequestProcessor`.
//!
//! Next: `tree.rs` stores the nodes. Back in `server/apply.rs`, the changes fire watches, and the
//! client gets its answer.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::command::Batch;
use crate::ensemble::Ensemble;
use crate::jute::Writer;
use crate::quota::Usage;
use crate::response::{begin_part, end_parts, write_failed_part};
use crate::tree::MAX_TTL_MS;
use crate::{Acl, Create, Error, EventKind, Node, Op, Owner, Request, Tree, acl, path};

/// A change of one node, for the watches.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) kind: EventKind,
    pub(crate) path: String,
    pub(crate) acl: Arc<[Acl]>,
}

/// The changes under one zxid.
pub(crate) struct Transaction<'a> {
    pub(crate) tree: &'a mut Tree,
    pub(crate) zxid: i64,
    pub(crate) time_ms: i64,
    pub(crate) changes: &'a mut Vec<Change>,
}

/// Returns the next version. A client that expects -1 accepts any.
fn check_version(current: i32, expected: i32) -> Result<i32, Error> {
    if expected == -1 || expected == current {
        Ok(current.wrapping_add(1))
    } else {
        Err(Error::BadVersion)
    }
}

/// The owner that the mode asks for. A negative time to live counts as none.
fn owner(create: &Create<'_>, session: i64) -> Result<Owner, Error> {
    match (create.flags, create.ttl_ms.unwrap_or(-1)) {
        (Create::PERSISTENT | Create::PERSISTENT_SEQUENTIAL, ..0) => Ok(Owner::NONE),
        (Create::EPHEMERAL | Create::EPHEMERAL_SEQUENTIAL, ..0) => Ok(Owner(session)),
        (Create::CONTAINER, ..0) => Ok(Owner::CONTAINER),
        (
            Create::PERSISTENT_WITH_TTL | Create::PERSISTENT_SEQUENTIAL_WITH_TTL,
            ttl_ms @ 1..=MAX_TTL_MS,
        ) => Ok(Owner::ttl(ttl_ms)),
        _ => Err(Error::BadArguments),
    }
}

impl Transaction<'_> {
    /// Runs a request of `batch`, and appends the body of its answer. A failure changes nothing.
    pub(crate) fn run(
        &mut self,
        request: &Request<'_>,
        batch: &Batch<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let caller = &batch.identities;
        match *request {
            Request::Create(ref create) => self.create(create, batch, out)?,
            Request::Delete { path, version } => {
                if path::is_system(path) {
                    return Err(Error::BadArguments);
                }
                // The right to delete a node is in the ACL of its parent.
                let parent = self.tree.find(path::checked_parent(path)?)?;
                acl::check(parent.acl(), Acl::DELETE, caller)?;
                check_version(self.tree.find(path)?.version, version)?;
                self.remove(path)?;
            }
            Request::SetData { path, data, version } => {
                path::validate(path)?;
                let node = self.tree.find(path)?;
                acl::check(node.acl(), Acl::WRITE, caller)?;
                // The members follow this node, so only `reconfig` may change it.
                if path == path::CONFIG {
                    return Err(Error::BadArguments);
                }
                let bytes = data.unwrap_or_default().len() as i64 - node.bytes().len() as i64;
                if batch.enforces_quotas {
                    self.tree.check_quota(path, Usage { count: 0, bytes })?;
                }
                let version = check_version(node.version, version)?;
                self.set_data(path, data, version, out);
                self.tree.count_in_quota(path, Usage { count: 0, bytes });
            }
            Request::SetAcl { path, ref acl, version } => {
                path::validate(path)?;
                let acl = acl::resolve(acl, caller)?;
                let node = self.tree.find(path)?;
                acl::check(node.acl(), Acl::ADMIN, caller)?;
                self.tree.set_acl(path, &acl, check_version(node.aversion, version)?);
                self.tree.find(path)?.stat().write(out);
            }
            Request::Check { path, version } => {
                path::validate(path)?;
                let node = self.tree.find(path)?;
                acl::check(node.acl(), Acl::READ, caller)?;
                check_version(node.version, version)?;
            }
            Request::Multi(ref parts) => self.multi(parts, batch, out),
            Request::Reconfig { joining, leaving, members, version } => {
                let unreachable = batch.unreachable.as_ref().ok_or(Error::ReconfigDisabled)?;
                let current = Ensemble::of(self.tree);
                if version != -1 && version != current.version {
                    return Err(Error::BadVersion);
                }
                let next = current.reconfigured([joining, leaving, members], unreachable)?;
                acl::check(self.tree.find(path::CONFIG)?.acl(), Acl::WRITE, caller)?;
                self.set_ensemble(next, out);
            }
            _ => return Err(Error::Unimplemented),
        }
        Ok(())
    }

    fn create(
        &mut self,
        create: &Create<'_>,
        batch: &Batch<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let owner = owner(create, batch.session)?;
        let parent_path = path::checked_parent(create.path)?;
        let acl = acl::resolve(&create.acl, &batch.identities)?;
        let parent = self.tree.find(parent_path)?;
        acl::check(parent.acl(), Acl::CREATE, &batch.identities)?;

        // The path is validated with its number, so `/parent/` is valid for a sequential node.
        let mut path = String::from(create.path);
        if create.is_sequential() {
            path += &format!("{:010}", parent.created);
        }
        path::validate(&path)?;
        if self.tree.get(&path).is_some() {
            return Err(Error::NodeExists);
        }
        if parent.owner().session().is_some() {
            return Err(Error::NoChildrenForEphemerals);
        }
        let usage = Usage { count: 1, bytes: create.data.unwrap_or_default().len() as i64 };
        if batch.enforces_quotas {
            self.tree.check_quota(&path, usage)?;
        }

        // All checks have passed. A single request has no undo, so nothing may fail from here on.
        let node = Node::new(create.data, owner, self.zxid, self.time_ms);
        out.text(&path);
        if create.with_stat {
            node.stat().write(out);
        }
        let is_inserted = self.tree.insert(&path, node, &acl);
        assert!(is_inserted, "the parent exists, and the node does not");
        self.tree.count_in_quota(&path, usage);
        let acl = self.tree.find(&path)?.acl().clone();
        self.changes.push(Change { kind: EventKind::Created, path, acl });
        self.change_children(parent_path, 1);
        Ok(())
    }

    /// Deletes a node without any check of the caller.
    pub(crate) fn remove(&mut self, path: &str) -> Result<(), Error> {
        let node = self.tree.remove(path).ok_or(Error::NotEmpty)?;
        self.tree.count_in_quota(path, Usage { count: -1, bytes: -(node.bytes().len() as i64) });
        let acl = node.acl().clone();
        self.changes.push(Change { kind: EventKind::Deleted, path: path.into(), acl });
        self.change_children(path::checked_parent(path)?, 0);
        Ok(())
    }

    fn change_children(&mut self, path: &str, created: i32) {
        let acl = self.tree.update(path, |node| {
            node.created = node.created.wrapping_add(created);
            node.pzxid = self.zxid;
            node.acl().clone()
        });
        let acl = acl.expect("the parent of every node exists");
        self.changes.push(Change { kind: EventKind::ChildrenChanged, path: path.into(), acl });
    }

    /// Replaces the data of an existing node, and appends its new `Stat`.
    fn set_data(&mut self, path: &str, data: Option<&[u8]>, version: i32, out: &mut Vec<u8>) {
        let acl = self.tree.update(path, |node| {
            node.data = data.map(Into::into);
            node.version = version;
            node.mzxid = self.zxid;
            node.mtime = self.time_ms;
            node.stat().write(out);
            node.acl().clone()
        });
        let acl = acl.expect("the caller has found the node");
        self.changes.push(Change { kind: EventKind::DataChanged, path: path.into(), acl });
    }

    /// Stores the list of servers with this zxid as its version, and appends it with its `Stat`.
    pub(crate) fn set_ensemble(&mut self, mut ensemble: Ensemble, out: &mut Vec<u8>) {
        ensemble.version = self.zxid;
        let text = format!("{ensemble}");
        self.set_data(path::CONFIG, Some(text.as_bytes()), -1, out.text(&text));
    }

    /// A failed transaction is a successful request: its parts carry the error.
    fn multi(&mut self, parts: &[Request<'_>], batch: &Batch<'_>, out: &mut Vec<u8>) {
        // A failure clears both buffers, which must not discard anything of another request.
        assert!(out.is_empty() && self.changes.is_empty(), "a `multi` is never a part of another");

        // The copy shares its nodes with the tree, and takes constant time.
        let before = self.tree.clone();
        for (position, part) in parts.iter().enumerate() {
            // Clients know only two codes for the result of a creation.
            let has_stat = matches!(part, Request::Create(Create { with_stat: true, .. }));
            begin_part(if has_stat { Op::Create2 } else { part.op() }, out);
            let Err(error) = self.run(part, batch, out) else { continue };

            // The earlier parts are undone, and must not fire watches.
            *self.tree = before;
            self.changes.clear();
            out.clear();
            (0..position).for_each(|_| write_failed_part(0, out));
            write_failed_part(error as i32, out);
            for _ in position + 1..parts.len() {
                write_failed_part(Error::RuntimeInconsistency as i32, out);
            }
            break;
        }
        end_parts(out);
    }
}

/// Whether a request would make the tree larger.
pub(crate) fn grows(tree: &Tree, request: &Request<'_>) -> bool {
    match request {
        Request::Create(_) | Request::SetAcl { .. } => true,
        Request::SetData { path, data, .. } => {
            tree.get(path).is_some_and(|node| node.bytes().len() < data.unwrap_or_default().len())
        }
        Request::Multi(parts) => parts.iter().any(|part| grows(tree, part)),
        _ => false,
    }
}
