//! The master of the GFS model: the namespace with its locks, leases, copy-on-write and recovery.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::{Instant, NodeId, SmallSet, Without};

use super::Rules;
use super::message::{Handle, Id, Message, Outcome, Query, primary};
use super::node::{Context, Record, SERVERS, Timer};

/// The file that takes writes, and the one that takes record appends.
pub(super) const TABLE: &str = "/live/user/table";
pub(super) const LOG: &str = "/live/user/log";

pub(super) const LEASE: Duration = Duration::from_secs(60);
/// Interval at which unanswered orders to chunkservers are repeated.
const RESEND: Duration = Duration::from_secs(3);
/// Limits that keep the picture readable.
const MAX_FILES: usize = 10;
const MAX_CHUNKS: Handle = 8;

/// The master's durable state. Directories exist only as prefixes of paths (§4.1).
#[derive(Clone, Debug)]
pub(super) struct Namespace {
    pub(super) files: BTreeMap<String, Vec<Handle>>,
    last_handle: Handle,
    /// The end of each lease. It is durable, so that a restarted master can still revoke.
    leases: BTreeMap<Handle, Instant>,
}

#[derive(Clone, Debug)]
pub(super) struct Master {
    rules: Without,
    pub(super) namespace: Namespace,
    /// The requests that hold their locks or wait for them, in the order of arrival.
    queue: Vec<Pending>,
    /// The servers of each chunk that was written. They are not logged, because only a server
    /// knows what its disk still has (§2.6.2).
    locations: BTreeMap<Handle, SmallSet<NodeId>>,
    /// The servers that have not reported their chunks since the master's restart.
    unreported: SmallSet<NodeId>,
}

#[derive(Clone, Debug)]
struct Pending {
    id: Id,
    query: Query,
    has_locks: bool,
    /// Whether orders to chunkservers are under way.
    has_ordered: bool,
    /// The new chunk of a copy-on-write, and the servers that have made it.
    copy: Option<(Handle, SmallSet<NodeId>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lock {
    Read,
    Write,
}

/// The locks of a request: a read lock on each directory above a path, and a write lock on the
/// path itself (§4.1).
fn locks(query: &Query) -> Vec<(&str, Lock)> {
    let paths: Vec<&str> = match query {
        Query::Locate { path, .. } => vec![path],
        Query::Create(path) => vec![path],
        Query::Snapshot { from, to } => vec![from, to],
    };
    let of_path =
        |path: &'_ str| path.match_indices('/').skip(1).map(|(end, _)| end).collect::<Vec<_>>();
    let mut locks = Vec::new();
    for path in paths {
        locks.extend(of_path(path).into_iter().map(|end| (&path[..end], Lock::Read)));
        locks.push((path, Lock::Write));
    }
    locks
}

/// The path on which the locks of two requests conflict, if any.
fn conflict<'a>(one: &'a Query, other: &Query) -> Option<&'a str> {
    let theirs = locks(other);
    let conflicts = |(path, lock): &(&str, Lock)| {
        theirs.iter().any(|(same, their)| same == path && [lock, their].contains(&&Lock::Write))
    };
    locks(one).into_iter().find(conflicts).map(|(path, _)| path)
}

/// The rest of `path` if it is `tree` or lies below it.
fn below<'a>(path: &'a str, tree: &str) -> Option<&'a str> {
    path.strip_prefix(tree).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Namespace {
    /// The number of files that contain a chunk.
    pub(super) fn references(&self, handle: Handle) -> usize {
        self.files.values().filter(|handles| handles.contains(&handle)).count()
    }

    /// Whether a file or a directory has this path, or a file is above it.
    fn is_taken(&self, path: &str) -> bool {
        self.files.keys().any(|file| below(file, path).or(below(path, file)).is_some())
    }

    fn new_handle(&mut self) -> Result<Handle, &'static str> {
        if self.last_handle == MAX_CHUNKS {
            return Err("the model has no more chunks");
        }
        self.last_handle += 1;
        Ok(self.last_handle)
    }
}

impl Master {
    pub(super) fn new(rules: Without) -> Self {
        let files = [(TABLE.into(), vec![1]), (LOG.into(), vec![2])].into();
        let namespace = Namespace { files, last_handle: 2, leases: BTreeMap::new() };
        let (queue, locations, unreported) = Default::default();
        Self { rules, namespace, queue, locations, unreported }
    }

    /// Replays a record of the operation log. A master without any record has never granted a
    /// lease, so no server has a chunk to report.
    pub(super) fn replay(&mut self, namespace: Namespace) {
        self.namespace = namespace;
        self.unreported = SERVERS.into();
    }

    pub(super) fn start(&self, context: &mut Context<'_>) {
        if !self.unreported.is_empty() {
            context.emit("replayed its operation log, which has no locations of chunks".into());
            // The links are not open yet, so the timer sends the first polls.
            context.set_timer(Timer::Timeout, Duration::ZERO);
        }
    }

    pub(super) fn view(&self, now: Duration) -> Value {
        let leases =
            self.namespace.leases.iter().filter(|(_, until)| Instant::START + now < **until);
        let leases = leases.map(|(handle, _)| (handle, primary(*handle)));
        let requests = self.queue.iter().map(|Pending { query, has_locks, .. }| {
            let paths = |wanted| -> Vec<_> {
                locks(query)
                    .into_iter()
                    .filter(|(_, lock)| *lock == wanted)
                    .map(|(path, _)| path)
                    .collect()
            };
            json!({
                "request": query.to_string(), "has_locks": has_locks,
                "read": paths(Lock::Read), "write": paths(Lock::Write),
            })
        });
        json!({
            "role": "master",
            "files": self.namespace.files,
            "leases": leases.collect::<BTreeMap<_, _>>(),
            "locations": self.locations,
            "requests": requests.collect::<Vec<_>>(),
        })
    }

    pub(super) fn receive(&mut self, context: &mut Context<'_>, from: NodeId, message: Message) {
        match message {
            Message::Ask(id, query) => self.enqueue(context, id, query),
            Message::Revoked(handle) => {
                // A late confirmation must not end a lease that was granted after its snapshot.
                let mut queue = self.queue.iter();
                if queue.any(|it| it.has_ordered && matches!(it.query, Query::Snapshot { .. })) {
                    self.namespace.leases.remove(&handle);
                }
            }
            Message::Copied(handle) => {
                let mut copies = self.queue.iter_mut().filter_map(|pending| pending.copy.as_mut());
                if let Some((_, servers)) = copies.find(|(new, _)| *new == handle) {
                    servers.insert(from);
                }
            }
            Message::Report(handles) => {
                context.emit(format!("learned that {from} has the chunks {handles:?}"));
                self.unreported.remove(&from);
                for handle in handles {
                    self.locations.entry(handle).or_default().insert(from);
                }
            }
            _ => {}
        }
        self.advance(context);
    }

    pub(super) fn timeout(&mut self, context: &mut Context<'_>) {
        self.unreported.iter().for_each(|server| context.send(*server, Message::Poll));
        self.queue.iter_mut().for_each(|pending| pending.has_ordered = false);
        self.advance(context);
    }

    fn enqueue(&mut self, context: &mut Context<'_>, id: Id, query: Query) {
        // A further attempt keeps the place and the locks of the first.
        if let Some(known) = self.queue.iter_mut().find(|known| known.id.request == id.request) {
            known.id = id;
            return;
        }
        if let Some(path) = self.queue.iter().find_map(|earlier| conflict(&query, &earlier.query)) {
            context.emit(format!("let the request to {query} wait for the lock on {path}"));
        }
        self.queue.push(Pending { id, query, has_locks: false, has_ordered: false, copy: None });
    }

    /// Continues every request that conflicts with no earlier one. That order rules out deadlocks.
    fn advance(&mut self, context: &mut Context<'_>) {
        for mut pending in std::mem::take(&mut self.queue) {
            pending.has_locks =
                self.queue.iter().all(|it| conflict(&pending.query, &it.query).is_none());
            let answer = match pending.query.clone() {
                _ if !pending.has_locks => Ok(None),
                // A mutation goes to every replica, so the master must know of all of them.
                Query::Locate { .. } if !self.unreported.is_empty() => Ok(None),
                Query::Locate { path, full } => self.locate(context, &mut pending, path, full),
                Query::Snapshot { from, to } => self.snapshot(context, &mut pending, &from, &to),
                Query::Create(path) => self.create(context, pending.id, path),
            };
            let refusal = |reason| Some(Message::Reply(pending.id, Outcome::Refused(reason)));
            match answer.unwrap_or_else(refusal) {
                Some(message) => {
                    context.persist(Record::Namespace(self.namespace.clone()));
                    context.send(pending.id.client, message);
                }
                None => self.queue.push(pending),
            }
        }

        if self.queue.is_empty() && self.unreported.is_empty() {
            context.cancel_timer(Timer::Timeout);
        } else {
            context.set_timer(Timer::Timeout, RESEND);
        }
    }

    /// Step 2. Returns `None` while the chunkservers copy a shared chunk.
    fn locate(
        &mut self,
        context: &mut Context<'_>,
        pending: &mut Pending,
        path: &str,
        full: Option<Handle>,
    ) -> Answer {
        let mut handles = self.namespace.files[path].clone();
        let mut handle = handles.pop().expect("the table and the log have a chunk");
        if full == Some(handle) {
            handles.push(handle);
            handle = self.namespace.new_handle()?;
            context.emit(format!("added chunk {handle} to {path}"));
        }

        // A mutation under a lease that is still valid needs no master, so no copy can precede it.
        let is_leased =
            self.namespace.leases.get(&handle).is_some_and(|until| context.now() < *until);
        if self.namespace.references(handle) > 1 && !is_leased {
            let (new, servers) = match pending.copy.take() {
                Some(copy) => copy,
                None => (self.namespace.new_handle()?, SmallSet::new()),
            };
            if servers.len() < SERVERS.len() {
                if !std::mem::replace(&mut pending.has_ordered, true) {
                    context.persist(Record::Namespace(self.namespace.clone()));
                    for server in SERVERS.into_iter().filter(|server| !servers.contains(server)) {
                        context.send(server, Message::Copy { from: handle, to: new });
                    }
                    context.emit(format!(
                        "saw that a snapshot shares chunk {handle}, and ordered a copy"
                    ));
                }
                pending.copy = Some((new, servers));
                return Ok(None);
            }
            handle = new;
        }

        handles.push(handle);
        self.namespace.files.insert(path.into(), handles);
        self.locations.insert(handle, SERVERS.into());
        let until = context.now() + LEASE;
        self.namespace.leases.insert(handle, until);
        context.persist(Record::Namespace(self.namespace.clone()));
        context.send(primary(handle), Message::Grant { handle, until });
        context.emit(format!("named {} as the primary of chunk {handle}", primary(handle)));
        Ok(Some(Message::Located(pending.id, handle)))
    }

    /// Copies the metadata of a file or a tree (§3.4). Returns `None` while leases are revoked.
    fn snapshot(
        &mut self,
        context: &mut Context<'_>,
        pending: &mut Pending,
        from: &str,
        to: &str,
    ) -> Answer {
        let files = self.namespace.files.iter();
        let copies: Vec<(String, Vec<Handle>)> = files
            .filter_map(|(path, handles)| {
                Some((format!("{to}{}", below(path, from)?), handles.clone()))
            })
            .collect();
        if copies.is_empty() || self.namespace.is_taken(to) {
            return Err("the source is missing, or the target exists");
        }
        if self.namespace.files.len() + copies.len() > MAX_FILES {
            return Err("the model has no room for more files");
        }

        // Without its lease, the next mutation must ask the master, which copies the chunk first.
        let now = context.now();
        let is_leased =
            |handle: &&Handle| self.namespace.leases.get(handle).is_some_and(|until| now < *until);
        let leased: Vec<_> =
            copies.iter().flat_map(|(_, handles)| handles).filter(is_leased).collect();
        if self.rules.snapshot_revokes_leases() && !leased.is_empty() {
            if !std::mem::replace(&mut pending.has_ordered, true) {
                for handle in leased {
                    context.send(primary(*handle), Message::Revoke(*handle));
                }
                context.emit(format!("locked {from} and {to}, and began to revoke leases"));
            }
            return Ok(None);
        }

        self.namespace.files.extend(copies);
        context.emit(format!("copied the metadata of {from} to {to}; both now share their chunks"));
        Ok(Some(Message::Reply(pending.id, Outcome::Done)))
    }

    fn create(&mut self, context: &mut Context<'_>, id: Id, path: String) -> Answer {
        if self.namespace.is_taken(&path) {
            return Err("the path exists");
        }
        if self.namespace.files.len() == MAX_FILES {
            return Err("the model has no room for more files");
        }
        context.emit(format!("created {path}"));
        self.namespace.files.insert(path, Vec::new());
        Ok(Some(Message::Reply(id, Outcome::Done)))
    }
}

/// The answer to a request, `None` if the request must wait, or the reason for refusing it.
type Answer = Result<Option<Message>, &'static str>;
