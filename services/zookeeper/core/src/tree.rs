//! The nodes and their indexes. A copy of the tree takes constant time.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use imbl::{OrdMap, OrdSet};

use crate::jute::{Reader, Writer};
use crate::{Acl, Error, Stat, path, quota};

/// Memory of a node or an index entry, beside its path and data.
pub(crate) const NODE_BYTES: usize = 208;
const INDEX_BYTES: usize = 80;

/// The high bits of the stored owner of a node with a time to live.
const TTL_MARK: i64 = -1 << 56;
pub(crate) const MAX_TTL_MS: i64 = (1 << 40) - 1;

/// The owner of a node, as ZooKeeper stores it: none, a session, or a rule for its removal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Owner(pub i64);

impl Owner {
    /// A node that stays until it is deleted.
    pub const NONE: Self = Self(0);
    /// A node that is removed after its last child.
    pub const CONTAINER: Self = Self(i64::MIN);
    const TTLS: RangeInclusive<Self> = Self(TTL_MARK)..=Self(TTL_MARK | MAX_TTL_MS);

    /// A node that is removed once it has no children, and is unchanged for this time.
    pub fn ttl(ttl_ms: i64) -> Self {
        Self(TTL_MARK | ttl_ms)
    }

    fn ttl_ms(self) -> Option<i64> {
        Self::TTLS.contains(&self).then_some(self.0 & MAX_TTL_MS)
    }

    /// The session of an ephemeral node.
    pub fn session(self) -> Option<i64> {
        (self != Self::NONE && self != Self::CONTAINER && self.ttl_ms().is_none()).then_some(self.0)
    }
}

/// A node. The zxids, times and versions are those of [`Stat`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Node {
    pub data: Option<Box<[u8]>>,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub aversion: i32,
    /// The number of children that were ever created, which is the next sequence number.
    pub created: i32,
    children: i32,
    owner: Owner,
    acl: Arc<[Acl]>,
}

impl Node {
    /// A node that the write `zxid` creates.
    pub fn new(data: Option<&[u8]>, owner: Owner, zxid: i64, time_ms: i64) -> Self {
        Self {
            data: data.map(Box::from),
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            owner,
            ..Self::default()
        }
    }

    /// Decodes the metadata as ZooKeeper's snapshots have it.
    ///
    /// # Errors
    /// If it is cut off.
    pub fn read(data: Option<&[u8]>, input: &mut Reader<'_>) -> Result<Self, Error> {
        Ok(Self {
            data: data.map(Box::from),
            czxid: input.long()?,
            mzxid: input.long()?,
            ctime: input.long()?,
            mtime: input.long()?,
            version: input.int()?,
            created: input.int()?,
            aversion: input.int()?,
            owner: Owner(input.long()?),
            pzxid: input.long()?,
            ..Self::default()
        })
    }

    /// Encodes the metadata as ZooKeeper's snapshots have it.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.long(self.czxid).long(self.mzxid).long(self.ctime).long(self.mtime);
        out.int(self.version).int(self.created).int(self.aversion);
        out.long(self.owner.0).long(self.pzxid);
    }

    pub fn acl(&self) -> &Arc<[Acl]> {
        &self.acl
    }

    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// The node's data, with null as empty.
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    /// The metadata that clients see.
    pub fn stat(&self) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Creations plus deletions, where the deleted children are those that are missing.
            cversion: self.created.wrapping_mul(2).wrapping_sub(self.children),
            aversion: self.aversion,
            ephemeral_owner: self.owner.session().unwrap_or(0),
            data_length: self.bytes().len() as i32,
            num_children: self.children,
            pzxid: self.pzxid,
        }
    }
}

/// All nodes. The methods keep the indexes, and apply none of the rules for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tree {
    /// The key is the path with a NUL in place of its last slash. The children of a node are then
    /// adjacent, and every node comes after its parent.
    nodes: OrdMap<Arc<str>, Arc<Node>>,
    /// The nodes that have an owner.
    owned: OrdSet<(Owner, Arc<str>)>,
    /// Each distinct list, with the number of nodes that share it.
    acls: OrdMap<Arc<[Acl]>, u64>,
    /// The paths that have a quota.
    pub(crate) quotas: OrdSet<Arc<str>>,
    ephemerals: usize,
    data_bytes: usize,
    overhead_bytes: usize,
}

impl Default for Tree {
    fn default() -> Self {
        let mut tree = Self::empty();
        tree.add_system_nodes();
        tree
    }
}

fn key(path: &str) -> Option<String> {
    match path {
        "" | "/" => Some(String::new()),
        _ => path.rsplit_once('/').map(|(parent, name)| [parent, "\0", name].concat()),
    }
}

fn path_of(key: &str) -> String {
    if key.is_empty() { "/".into() } else { key.replacen('\0', "/", 1) }
}

fn acl_bytes(acl: &[Acl]) -> usize {
    INDEX_BYTES + acl.iter().map(|entry| INDEX_BYTES + entry.identity.id.len()).sum::<usize>()
}

impl Tree {
    /// A tree without even a root.
    pub fn empty() -> Self {
        let (nodes, owned, acls, quotas) = Default::default();
        Self { nodes, owned, acls, quotas, ephemerals: 0, data_bytes: 0, overhead_bytes: 0 }
    }

    /// Adds the nodes that every tree has, if they are missing.
    pub fn add_system_nodes(&mut self) {
        let node = Node::new(Some(&[]), Owner::NONE, 0, 0);
        for path in ["/", path::SYSTEM, path::QUOTAS] {
            self.insert(path, node.clone(), &Acl::for_anyone(Acl::ALL));
        }
        self.insert(path::CONFIG, Node { aversion: -1, ..node }, &Acl::for_anyone(Acl::READ));
    }

    pub fn get(&self, path: &str) -> Option<&Node> {
        self.nodes.get(&*key(path)?).map(Arc::as_ref)
    }

    pub(crate) fn find(&self, path: &str) -> Result<&Node, Error> {
        self.get(path).ok_or(Error::NoNode)
    }

    /// Changes the node at `path`, if there is one.
    pub fn update<T>(&mut self, path: &str, change: impl FnOnce(&mut Node) -> T) -> Option<T> {
        let node = Arc::make_mut(self.nodes.get_mut(&*key(path)?)?);
        self.data_bytes -= node.bytes().len();
        let result = change(node);
        self.data_bytes += node.bytes().len();
        Some(result)
    }

    /// Adds a node. Returns false if it exists, its parent does not, or it is a system node with
    /// an owner.
    pub fn insert(&mut self, path: &str, mut node: Node, acl: &[Acl]) -> bool {
        // A node with an owner is deleted some day, and writes rely on the system's nodes.
        if node.owner != Owner::NONE && (path.is_empty() || path::is_system(path)) {
            return false;
        }
        let Some(key) = key(path).filter(|key| !self.nodes.contains_key(&**key)) else {
            return false;
        };
        let parent = path::parent(path).filter(|_| !key.is_empty());
        if parent.is_some_and(|parent| self.update(parent, |node| node.children += 1).is_none()) {
            return false;
        }

        (node.acl, node.children) = (self.share(acl), 0);
        self.data_bytes += key.len() + node.bytes().len();
        self.overhead_bytes += NODE_BYTES;
        if node.owner != Owner::NONE {
            self.owned.insert((node.owner, path.into()));
            self.ephemerals += usize::from(node.owner.session().is_some());
            self.overhead_bytes += INDEX_BYTES + path.len();
        }
        self.quotas.extend(quota::limited_by(path));
        self.nodes.insert(key.into(), Arc::new(node));
        true
    }

    /// Removes a node other than the root, unless it has children.
    pub fn remove(&mut self, path: &str) -> Option<Arc<Node>> {
        let key = key(path).filter(|key| !key.is_empty())?;
        self.nodes.get(&*key).filter(|node| node.children == 0)?;
        let node = self.nodes.remove(&*key)?;
        self.update(path::parent(path)?, |parent| parent.children -= 1);

        self.release(&node.acl);
        self.data_bytes -= key.len() + node.bytes().len();
        self.overhead_bytes -= NODE_BYTES;
        if node.owner != Owner::NONE {
            self.owned.remove(&(node.owner, Arc::from(path)));
            self.ephemerals -= usize::from(node.owner.session().is_some());
            self.overhead_bytes -= INDEX_BYTES + path.len();
        }
        if let Some(limited) = quota::limited_by(path) {
            self.quotas.remove(limited);
        }
        Some(node)
    }

    /// Replaces the list of the node at `path`, if there is one.
    pub fn set_acl(&mut self, path: &str, acl: &[Acl], aversion: i32) {
        let new = self.share(acl);
        let old = self.update(path, |node| {
            node.aversion = aversion;
            core::mem::replace(&mut node.acl, new.clone())
        });
        self.release(&old.unwrap_or(new));
    }

    fn share(&mut self, acl: &[Acl]) -> Arc<[Acl]> {
        let (shared, users) = match self.acls.get_key_value(acl) {
            Some((shared, users)) => (shared.clone(), *users),
            None => {
                self.overhead_bytes += acl_bytes(acl);
                (acl.into(), 0)
            }
        };
        self.acls.insert(shared.clone(), users + 1);
        shared
    }

    fn release(&mut self, acl: &[Acl]) {
        let users = self.acls.get_mut(acl).expect("the list of every node is shared");
        *users -= 1;
        if *users == 0 {
            self.acls.remove(acl);
            self.overhead_bytes -= acl_bytes(acl);
        }
    }

    /// The nodes whose keys begin with `prefix`, with the rest of each key.
    fn with_prefix(&self, prefix: String) -> impl Iterator<Item = (&str, &Node)> {
        let later = self.nodes.range(Arc::<str>::from(&*prefix)..);
        later.map_while(move |(key, node)| Some((key.strip_prefix(&*prefix)?, &**node)))
    }

    /// The names and nodes of the children of `path`, in the order of their names.
    pub fn children(&self, path: &str) -> impl Iterator<Item = (&str, &Node)> + use<'_> {
        self.with_prefix(format!("{}\0", path.trim_end_matches('/')))
    }

    pub(crate) fn descendants(&self, path: &str) -> impl Iterator<Item = &Node> + use<'_> {
        let deeper = self.with_prefix(format!("{}/", path.trim_end_matches('/')));
        self.children(path).chain(deeper).map(|(_, node)| node)
    }

    /// The paths and nodes below `path`, its children first. They start after the path `after`, which
    /// need not exist.
    pub fn below(
        &self,
        path: &str,
        after: &str,
    ) -> impl Iterator<Item = (String, &Node)> + use<'_> {
        let path = path.trim_end_matches('/');
        // No key lies between a key and the same with a further NUL.
        let least = key(after).unwrap_or_default() + "\0";
        let prefixes = [format!("{path}\0"), format!("{path}/")];
        let nodes = prefixes.into_iter().flat_map(move |prefix| {
            let first = Arc::<str>::from(prefix.as_str().max(least.as_str()));
            self.nodes.range(first..).take_while(move |(key, _)| key.starts_with(prefix.as_str()))
        });
        nodes.map(|(key, node)| (path_of(key), &**node))
    }

    /// The nodes after the one at `after`, or all of them. Parents come before their children.
    pub fn nodes(&self, after: Option<&str>) -> impl Iterator<Item = (String, &Node)> + use<'_> {
        let first = Arc::<str>::from(after.and_then(key).unwrap_or_default());
        let nodes = self.nodes.range(first..).skip(after.is_some().into());
        nodes.map(|(key, node)| (path_of(key), &**node))
    }

    /// The distinct access control lists.
    pub fn acls(&self) -> impl Iterator<Item = &Arc<[Acl]>> {
        self.acls.keys()
    }

    /// The nodes whose owners are in this range.
    pub(crate) fn owned_by(
        &self,
        owners: RangeInclusive<Owner>,
    ) -> impl Iterator<Item = &Arc<str>> {
        let later = self.owned.range((*owners.start(), Arc::from(""))..);
        later.map_while(move |(owner, path)| owners.contains(owner).then_some(path))
    }

    pub fn ephemerals_of(&self, session: i64) -> impl Iterator<Item = &Arc<str>> {
        self.owned_by(Owner(session)..=Owner(session))
    }

    /// The containers that have lost their last child, and the nodes whose time to live has ended.
    pub(crate) fn expired(&self, time_ms: i64) -> impl Iterator<Item = &Arc<str>> {
        let has_expired = move |node: &Node| match node.owner.ttl_ms() {
            Some(ttl_ms) => time_ms.saturating_sub(node.mtime) > ttl_ms,
            None => node.created != 0,
        };
        let containers = self.owned_by(Owner::CONTAINER..=Owner::CONTAINER);
        containers.chain(self.owned_by(Owner::TTLS)).filter(move |path| {
            self.get(path).is_some_and(|node| node.children == 0 && has_expired(node))
        })
    }

    /// The number of nodes, with the root and those of the system.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub fn ephemeral_count(&self) -> usize {
        self.ephemerals
    }

    /// The size of all paths and data.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.data_bytes + self.overhead_bytes
    }
}
